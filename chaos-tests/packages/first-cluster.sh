#!/usr/bin/env bash
# Runs the commands of docs/first-cluster.md from a file:// clone of HEAD, and checks what the page
# promises. The page itself is read from the working tree. It needs no privileges.
#
#   chaos-tests/packages/first-cluster.sh      builds with the page's `make dist`, in CARGO_TARGET_DIR if set
#   chaos-tests/packages/first-cluster.sh DIR  takes the four programs from DIR instead
#
# Machine n is a temporary directory and the address 127.0.0.1n; PORT_BASE moves the ports. The
# functions below stand in for sudo, useradd, chown, scp and systemctl, so file ownership is not tested.
set -euo pipefail

die() { echo "first-cluster: $*" >&2; exit 1; }

checkout=$(cd "$(dirname "$0")/../.." && pwd)
built=${1:+$(realpath -m "$1")}
base=${PORT_BASE:-9092}
REPO=file://$checkout
[[ $base =~ ^[1-9][0-9]{0,4}$ ]] && ((base <= 65495)) || die "PORT_BASE must be 1 to 65495"
for program in kuorum{,-server,-broker,-controller}; do
    [[ -z $built || -x $built/$program ]] || die "$built/$program is missing: run 'make build'"
done
if [[ -z $built && -n ${CARGO_TARGET_DIR:-} ]]; then
    CARGO_TARGET_DIR=$(realpath -m "$CARGO_TARGET_DIR")
    # Otherwise cargo would later mistake the clone's build for a build of the edited files.
    git -C "$checkout" diff --quiet HEAD -- '*.rs' '*.toml' Cargo.lock ||
        die "commit your changes to the code first, or unset CARGO_TARGET_DIR"
fi

# The page's commands must not reach a cluster that is already there.
for address in 127.0.0.1{1,2,3}:{$base,$((base + 10)),$((base + 20)),$((base + 30)),$((base + 40))}
do
    perl -MIO::Socket::INET -e \
        'exit !IO::Socket::INET->new(LocalAddr => shift, Listen => 1, ReuseAddr => 1)' "$address" ||
        die "cannot listen on $address: choose another PORT_BASE"
done

work=$(mktemp -d)
exec 3>&2
finish() {
    local status=$? units
    units=$(jobs -p)
    [[ -z $units ]] || kill $units 2>/dev/null || true
    wait
    if ((status == 0)); then
        rm -rf "$work"
    else
        tail -n 30 "$work/output" >&3
        echo "first-cluster: failed; commands and logs are in $work" >&3
    fi
}
trap finish EXIT
trap 'exit 1' INT TERM

# --- one machine ---------------------------------------------------------------------------------

# Moves the paths, addresses and ports in a text to the current machine.
localise() {
    perl -pe '
        BEGIN { ($root, $n, $base) = splice @ARGV }
        s/^N=1$/N=$n/;
        s/^HOST=10\.0\.0\.1$/HOST=10.0.0.$n/;
        s/\b10\.0\.0\.(\d)\b/127.0.0.1$1/g;
        s/:(9[01]\d2)\b/":" . ($1 - 9092 + $base)/ge;
        s{(^|[\s=>"\x27])~?/(?=[\w.])}{$1$root/}g;
    ' "$root" "$machine" "$base"
}

sudo() {
    [[ $1 != -u ]] || shift 2
    "$@"
}

useradd() {
    while [[ $1 != --home-dir ]]; do shift; done
    mkdir "$2"
}

chown() { [[ -e ${!#} ]]; }

# Copies into another machine's directory. Paths in its settings were localised for this machine.
scp() { # options source host:path
    local host=${3%%:*}
    local home=$work/${host: -1}
    local target=$home/${3#*:}
    cp "$1" "$2" "$target"
    [[ -d $target ]] || return 0
    FROM=$root/ TO=$home/ perl -pi -e 's/\Q$ENV{FROM}/$ENV{TO}/' "$target/security.properties"
}

make() {
    local file program
    if [[ -z $built ]]; then
        # With the checkout's modification times, cargo reuses what it has built for the checkout.
        git -C kuorum ls-files -z | while IFS= read -rd '' file; do
            if cmp -s "$checkout/$file" "kuorum/$file"; then touch -r "$checkout/$file" "kuorum/$file"; fi
        done
        command make "$@" DIST_DIR=target/dist 2>&3
    else
        # Unoptimised programs take long to compress, so the archive gets scripts that start them.
        for program in kuorum{,-server,-broker,-controller}; do
            printf '#!/usr/bin/env bash\nexec %q "$@"\n' "$built/$program" >"$work/$program"
            chmod +x "$work/$program"
        done
        ALLOW_DYNAMIC=1 command make "$@" DIST_DIR=target/dist FROM="$work"
    fi
}

setting() { sed -n "s/^$2=//p" "$root/etc/systemd/system/$1.service"; } # unit key

# Runs a unit by its ExecStart, Restart and RestartSec.
supervise() {
    local start
    trap 'kill -KILL $(jobs -p) 2>/dev/null || true; wait; exit' TERM
    read -ra start < <(setting "$1" ExecStart | localise)
    while true; do
        "${start[@]}" &
        echo $! >"$root/$1.pid"
        wait $! || true
        if [[ $(setting "$1" Restart) != always ]]; then return; fi
        sleep "$(setting "$1" RestartSec)"
    done
}

systemctl() {
    local unit
    case "$1 ${2:-}" in
        'daemon-reload ') ;;
        'enable --now') for unit in "${@:3}"; do supervise "$unit" &>"$root/$unit.log" & done ;;
        'kill --signal=KILL') kill -KILL "$(<"$root/$3.pid")" ;;
        *) die "unexpected: systemctl $*" ;;
    esac
}

kuorum() { timeout 60 "$root/usr/local/bin/kuorum" "$@"; }

# --- the page ------------------------------------------------------------------------------------

page=$checkout/docs/first-cluster.md

# Runs a step's code blocks that have this label, in this shell, as a reader would paste them.
run() { # step label
    sed -n "/^## $1\. /,/^## /p" "$page" | sed -n '/^```sh '"$2"'$/,/^```$/{/^```/!p}' |
        localise >"$root/$1-$2.sh"
    [[ -s $root/$1-$2.sh ]] || return 0
    source "$root/$1-$2.sh" &>"$work/output"
}

# Runs a step's blocks for every machine, and then those for one machine on the first.
step() {
    for machine in 1 2 3; do
        root=$work/$machine
        run "$1" every-machine
    done
    machine=1 root=$work/1
    run "$1" one-machine
}

await() {
    local deadline=$((SECONDS + 60))
    until "$@" &>"$work/output"; do
        ((SECONDS < deadline)) || die "not true after 60 s: $*"
        sleep 0.2
    done
}

healthy() { kuorum status && [[ $(kuorum brokers list | grep -cw active) == 3 ]]; }

failed_over() {
    kuorum events --topic payments -o json | grep -E "\"previous_leader\": ?$machine\b"
}

printed() { # times pattern
    [[ $(grep -cE "$2" "$work/output") == "$1" ]] || die "expected $1 line(s) that match: $2"
}

if grep '^```.' "$page" | grep -vE '^```sh (build|every|one)-machine$' >"$work/output"; then
    die "label each code block 'sh build-machine', 'sh every-machine' or 'sh one-machine'"
fi

[[ $(grep -c '^## ' "$page") == 7 ]] || die "the page no longer has the seven steps that this script runs"

mkdir -p "$work"/{1,2,3}/{usr/local,etc/systemd/system,var/lib}
machine=1 root=$work/1
cd "$root"
run 1 build-machine
for number in 1 2 3 4 5; do step "$number"; done
await healthy

step 6
printed 1 '"amount":50000'
if kuorum topics create other --command-config billing.properties &>"$work/output"; then
    die "the application's user could create another topic"
fi
printed 1 TOPIC_AUTHORIZATION_FAILED

step 7
printed 1 '"amount":50000'
printed 1 '"amount":700'
await failed_over
await healthy
echo "first-cluster: three secured nodes started, a leader was killed, no record was lost ($SECONDS s)"
