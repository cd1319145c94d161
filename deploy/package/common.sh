# shellcheck shell=bash
# What the scripts in this directory share. Each of them takes a directory of finished programs.

checkout=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
# shellcheck disable=SC2034 # The scripts that source this file use it.
all_programs=(kuorum kuorum-server kuorum-broker kuorum-controller)
tools=$(realpath -m "${CARGO_TARGET_DIR:-$checkout/target}/package-tools")
# shellcheck source=deploy/package/architecture.sh
source "$checkout/deploy/package/architecture.sh"

die() { echo "$(basename "$0" .sh): $*" >&2; exit 1; }

need() { # command what-to-install
    command -v "$1" >/dev/null || die "$1 is missing: install $2"
}

need_programs() { # directory program…
    local program
    for program in "${@:2}"; do
        [[ -f $1/$program && -x $1/$program ]] ||
            die "$1/$program is missing: build it, or set FROM to the directory that has it"
    done
}

# ALLOW_DYNAMIC=1 skips the check, to try the packaging without a static build.
need_static() { # advice file…
    local file
    [[ -z ${ALLOW_DYNAMIC:-} ]] || return 0
    need readelf binutils
    for file in "${@:2}"; do
        [[ $(readelf --program-headers "$file") != *INTERP* ]] || die "$file needs shared libraries: $1"
    done
}

version_of() { # directory
    local emulator
    emulator=$(emulator_of "$1/kuorum") && "$emulator" "$1/kuorum" --version | cut -d' ' -f2
}

# The time of the files in archives, so that the same programs give the same bytes.
source_date() {
    echo "${SOURCE_DATE_EPOCH:-$(git -C "$checkout" log -1 --format=%ct 2>/dev/null || date +%s)}"
}

shipped_crates() { # machine format
    cargo tree --manifest-path "$checkout/Cargo.toml" --locked --quiet --edges normal --prefix none --format "$2" \
        --target "$1-unknown-linux-gnu" -p kuorum-cli -p kuorum-server -p kuorum-broker -p kuorum-controller
}

# Lists the crates that the programs are built from, with their versions and licences.
list_dependencies() { # [machine]
    echo "# Statically linked: Rust's standard library (MIT OR Apache-2.0), the GNU C library (LGPL-2.1-or-later),"
    echo "# OpenSSL $(sed -n '/^name = "openssl-src"/{n;s/.*+\(.*\)"/\1/p}' "$checkout/Cargo.lock") (Apache-2.0), and these crates."
    shipped_crates "${1:-$host_machine}" '{p} {l}' |
        sed -E '/^kuorum-/d; /^$/d; s/ \((\*|proc-macro)\)//g' | LC_ALL=C sort -u
    # The Apache License requires passing on a NOTICE file. No other crate has one.
    local crate version
    for crate in apache-avro object_store; do
        version=$(sed -n '/^name = "'"$crate"'"/{n;s/.*"\(.*\)"/\1/p}' "$checkout/Cargo.lock")
        sed 's/^/# /' "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$crate-$version"/NOTICE*
    done
}

# The licences describe static programs, so ALLOW_DYNAMIC=1 leaves them out, unless NOTICES=1.
wants_notices() { [[ -z ${ALLOW_DYNAMIC:-} || ${NOTICES:-} == 1 ]]; }

# Fetches what write_notices needs, for a caller that will have no network.
prepare_notices() {
    list_dependencies "$host_machine" >/dev/null
    ! wants_notices || "$checkout/deploy/package/notices/reports.sh" "$host_machine" >/dev/null
}

# Writes dependencies.txt, licenses/ and sbom.cdx.json.
write_notices() { # name programs directory component=file…
    local machine reports
    machine=$(machine_of "$2/kuorum")
    mkdir -p "$3"
    list_dependencies "$machine" >"$3/dependencies.txt"
    wants_notices || return 0
    need python3 "Python 3"
    reports=$("$checkout/deploy/package/notices/reports.sh" "$machine")
    python3 -B "$checkout/deploy/package/notices/write.py" --reports "$reports" --output "$3" \
        --name "$1" --version "$(version_of "$2")" --date "$(source_date)" \
        "glibc=$(static_library "$machine" libc.a)" "gcc=$(static_library "$machine" libgcc.a)" "${@:4}"
}
