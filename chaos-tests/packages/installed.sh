#!/usr/bin/env bash
# Installs Kuorum into a temporary directory, and runs the README's example there against `kuorum dev`.
#
#   chaos-tests/packages/installed.sh PROGRAMS  from the archive and from the Debian package; needs root
#   chaos-tests/packages/installed.sh --cargo   with `cargo install` from a file:// clone of HEAD
#
# The package is also installed over one with separate programs, which BEFORE=DIRECTORY can supply.
# Programs of another architecture run under qemu-user, and without that upgrade.
set -euo pipefail
# shellcheck source=deploy/package/common.sh
source "$(dirname "$0")/../../deploy/package/common.sh"
# shellcheck source=chaos-tests/packages/contents.sh
source "$checkout/chaos-tests/packages/contents.sh"

(($# == 1)) || die "usage: installed.sh PROGRAMS|--cargo"
programs=$1
work=$(mktemp -d)
trap 'jobs -pr | xargs -r kill || true; wait; rm -rf "$work"' EXIT

# The lines of the README's first section that use a cluster, without repetitions.
sed -n '/^## /,$p' "$checkout/README.md" | sed '2,${/^## /,$d}' |
    awk '/^(kuorum|echo) / && !/^kuorum dev/ && !seen[$0]++' >"$work/example.sh"
grep -q 'kuorum consume' "$work/example.sh" || die "the README's first section no longer has its example"

run_example() { # what bin-directory
    local bin
    bin=$(runnable "$2" "$work")
    local alone=(env -i --chdir="$work" "HOME=$work" "TMPDIR=$work" "PATH=$bin:/usr/bin:/bin") addresses
    local deadline=$((SECONDS + 60)) node
    : >"$work/addresses"
    "${alone[@]}" kuorum dev --port 0 >"$work/addresses" 2>"$work/log" &
    node=$!
    until mapfile -t addresses <"$work/addresses" && ((${#addresses[@]} == 2)); do
        [[ $SECONDS -lt $deadline && -e /proc/$node ]] || die "$1: kuorum dev did not start: $(<"$work/log")"
        sleep 0.1
    done
    "${alone[@]}" "${addresses[@]}" timeout 120 bash -eo pipefail example.sh >"$work/output" 2>&1 ||
        die "$1: the example failed: $(<"$work/output")"
    grep -q '"amount": *50000' "$work/output" || die "$1: the record was not read back: $(<"$work/output")"
    kill "$node"
    wait "$node" || die "$1: kuorum dev did not exit with 0: $(<"$work/log")"
    echo "$1: the README's example runs"
}

# Programs from another build than `make static` may be separate, and are then installed as they are.
need_links() { # what bin-directory
    [[ -L $programs/kuorum-broker ]] || return 0
    [[ $(readlink "$2"/kuorum-{broker,controller}) == $'kuorum-server\nkuorum-server' ]] ||
        die "$1: kuorum-broker and kuorum-controller are not links to kuorum-server"
}

if [[ $1 == --cargo ]]; then
    git clone --quiet "file://$checkout" "$work/clone"
    for crate in client/cli deploy/server; do
        CARGO_TARGET_DIR=$work/target cargo install --locked --root "$work/cargo" --path "$work/clone/$crate"
    done
    rm -rf "$work/clone" "$work/target"
    run_example "cargo install" "$work/cargo/bin"
    exit
fi

((EUID == 0)) || die "run this as root, because the package creates a user in the temporary root"
need man man-db
"$checkout/deploy/package/dist.sh" "$1" "$work/dist"
(cd "$work/dist" && sha256sum --check --quiet SHA256SUMS)
machine=$(machine_of "$1/kuorum")
architecture=$(architecture_of "$machine")
[[ $(dpkg-deb --field "$work"/dist/*.deb Architecture) == "$architecture" ]] || die "the package is not marked as $architecture"

mkdir "$work/archive"
tar -xf "$work"/dist/*-"$machine"-linux.tar.gz -C "$work/archive" --strip-components=1
check_executables archive "$work/archive" "$machine"
check_notices archive "$work/archive/share/doc/kuorum"
diff --recursive --brief --exclude='.*' "$checkout/docs" "$work/archive/share/doc/kuorum/docs" || die "the archive's manual is incomplete"
need_links archive "$work/archive/bin"
run_example archive "$work/archive/bin"
for page in "$work"/archive/share/man/man1/*; do
    warnings=$(man --warnings --local-file "$page" 2>&1 >/dev/null)
    [[ -z $warnings ]] || die "$page: $warnings"
done
[[ $(MANPATH=$work/archive/share/man man kuorum-topics) == *--partitions* ]] || die "kuorum-topics(1) lacks its options"
bash -n "$work/archive/share/bash-completion/completions/kuorum"

# The package's scripts follow DPKG_ROOT, so this machine's users and units stay as they are.
root=$work/root
mkdir -p "$root"/{etc,var/lib/dpkg/updates}
touch "$root"/etc/{passwd,group}
printf 'Package: passwd\nStatus: install ok installed\nVersion: 1\nArchitecture: all\nMulti-Arch: foreign\nMaintainer: -\nDescription: -\n' \
    >"$root/var/lib/dpkg/status"
mkdir "$root/var/lib/dpkg/info"
touch "$root/var/lib/dpkg/info/passwd.list"
# The dpkg of a container is often set to leave documentation out.
in_root() { dpkg --root="$root" --log=/dev/null --force-script-chrootless --path-include='*' "$@" >/dev/null; }
printf '%s\n' "$(dpkg --print-architecture)" "$architecture" >"$root/var/lib/dpkg/arch"
in_root --install "$work"/dist/*.deb
check_executables package "$root" "$machine"
check_notices package "$root/usr/share/doc/kuorum"
for file in deploy/monitoring/{alerts.yml,grafana.json}; do
    cmp "$checkout/$file" "$root/usr/share/doc/kuorum/$file" || die "the package lacks $file"
done
need_links package "$root/usr/bin"
[[ $(stat -c %u "$root/var/lib/kuorum") == "$(grep ^kuorum: "$root/etc/passwd" | cut -d: -f3)" ]] ||
    die "/var/lib/kuorum does not belong to the user kuorum"
for unit in "$root"/lib/systemd/system/kuorum-{server,broker,controller}.service; do
    [[ -x $root$(sed -n 's/^ExecStart=\([^ ]*\).*/\1/p' "$unit") ]] || die "$unit starts a program that is missing"
done
run_example package "$root/usr/bin"
touch "$root/var/lib/kuorum/data" "$root/etc/kuorum/server.properties"
in_root --install "$work"/dist/*.deb
in_root --purge kuorum 2>/dev/null
[[ ! -e $root/usr/bin/kuorum ]] || die "a purge left the programs"
[[ -e $root/var/lib/kuorum/data && -e $root/etc/kuorum/server.properties ]] || die "a purge deleted data or settings"
echo "package: installing it again and purging it keep the data and the settings"

sed -i /^kuorum:/d "$root/etc/passwd"
in_root --install "$work"/dist/*.deb
grep -q ^kuorum: "$root/etc/passwd" || die "no user was created for the existing group kuorum"
in_root --purge kuorum 2>/dev/null
echo "package: it installs where the group kuorum exists without the user"

[[ $machine == "$host_machine" ]] || exit 0
# shellcheck source=chaos-tests/packages/package-upgrade.sh
source "$checkout/chaos-tests/packages/package-upgrade.sh"
check_upgrade "${BEFORE:-$1}" "$work"/dist/*.deb
