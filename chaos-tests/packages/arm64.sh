#!/usr/bin/env bash
# Checks the arm64 packages and images on an x86-64 machine, under qemu-user. It needs root.
#
#   chaos-tests/packages/arm64.sh ARM64-PROGRAMS X86-64-PROGRAMS
#
# PARTS selects from "packages images cluster". PORT_BASE moves the cluster's ports, and SECURE=0
# runs it without TLS and logins.
set -euo pipefail
# shellcheck source=deploy/package/common.sh
source "$(dirname "$0")/../../deploy/package/common.sh"
# shellcheck source=chaos-tests/packages/contents.sh
source "$checkout/chaos-tests/packages/contents.sh"

(($# == 2)) || die "usage: arm64.sh ARM64-PROGRAMS X86-64-PROGRAMS"
arm64=$(realpath -m "$1") amd64=$(realpath -m "$2")
read -ra parts <<<"${PARTS:-packages images cluster}"
for part in "${parts[@]}"; do
    [[ $part =~ ^(packages|images|cluster)$ ]] || die "PARTS may name packages, images and cluster"
done
[[ $host_machine == x86_64 ]] || die "this needs an x86-64 machine: on arm64, run dist-check and image-check"
need_programs "$arm64" "${all_programs[@]}"
need_programs "$amd64" "${all_programs[@]}"
need_architecture arm64 "${all_programs[@]/#/$arm64/}"
need_architecture amd64 "${all_programs[@]/#/$amd64/}"
emulator=$(emulator_of "$arm64/kuorum")

work=$(mktemp -d)
unset "${!KUORUM_@}" HOSTS SINGLE_NODE ARCHIVE
export ARCH=arm64 CLUSTER_DIR=$work/cluster SECURE=${SECURE:-1} KUORUM_PROFILE_FILE=/dev/null BIN_DIR

cluster() { "$checkout/deploy/cluster.sh" "$@"; }
kuorum() { timeout 120 "$BIN_DIR/kuorum" "$@"; }

finish() {
    local status=$?
    [[ $status == 0 || ! -d $CLUSTER_DIR ]] || cluster logs | tail -n 60 >&2 || true
    cluster clean >/dev/null
    rm -rf "$work"
}
trap finish EXIT
trap 'exit 1' INT TERM

check_packages() { "$checkout/chaos-tests/packages/installed.sh" "$arm64"; }

check_images() {
    local image container root
    need buildah buildah
    # A store of its own leaves this machine's images as they are.
    export CONTAINERS_STORAGE_CONF=$work/storage.conf
    printf '[storage]\ndriver = "vfs"\ngraphroot = "%s"\nrunroot = "%s"\n' "$work"/{images,run} >"$CONTAINERS_STORAGE_CONF"
    BUILDAH_ISOLATION=chroot BUILDER=buildah IMAGE=localhost/kuorum "$checkout/deploy/package/image.sh" "$arm64"
    for image in localhost/kuorum{,-test}:latest-arm64; do
        [[ $(buildah inspect --type image --format '{{.Docker.Architecture}}' "$image") == arm64 ]] ||
            die "$image is not marked as arm64"
        container=$(buildah from --pull-never --arch arm64 "$image")
        root=$(buildah mount "$container")
        check_executables "$image" "$root" aarch64
        "$emulator" "$root/usr/local/bin/kuorum-server" --version >/dev/null
        if [[ $image == *-test:* ]]; then
            check_notices "$image" "$root/usr/share/doc/kuorum" ca-certificates busybox bash
            [[ -L $root/bin/ls ]] || die "$image lacks the commands of busybox"
            "$emulator" "$root/usr/lib/kuorum/bash" -c true
        else
            check_notices "$image" "$root/usr/share/doc/kuorum" ca-certificates
        fi
    done
}

write_records() { # label
    local codec
    for codec in none gzip snappy lz4 zstd; do
        seq -f "$1, $codec, é %g" 500 | tee -a "$work/written" "$work/unread" |
            kuorum produce -t payments --compression "$codec" 2>"$work/log" || die "$1: $(<"$work/log")"
    done
}

read_records() { # label
    kuorum consume -t payments -e | cmp - "$work/written" || die "$1: the records differ from those written"
    kuorum consume -t payments -e --group ledger | cmp - "$work/unread" || die "$1: the group has lost its offset"
    : >"$work/unread"
    echo "$1: all $(wc -l <"$work/written") records are read back, and the group resumes"
}

leader() { kuorum topics describe payments -o json | grep -oP '"leader": ?\K\d+'; }

# Stops the whole cluster, and starts other programs on its data.
reopen() { # label kill|down programs
    write_records "before $1"
    case $2 in
        kill) cluster kill broker 1 broker 2 broker 3 controller 1 controller 2 controller 3 ;;
        down) cluster down ;;
    esac >/dev/null
    BIN_DIR=$3
    cluster up >/dev/null
    read_records "$1"
}

check_cluster() {
    local emulated variables killed elected
    emulated=$(runnable "$arm64" "$work")
    BIN_DIR=$emulated
    cluster up >/dev/null
    mapfile -t variables < <(cluster env)
    export "${variables[@]:?}"
    kuorum topics create payments --partitions 1 --replication-factor 3 >/dev/null

    write_records "before the failover"
    killed=$(leader)
    cluster kill broker "$killed" >/dev/null
    write_records "after the failover"
    elected=$(leader)
    [[ $elected != "$killed" ]] || die "the killed broker $killed still leads"
    read_records "arm64 after a failover from broker $killed to $elected"
    cluster up >/dev/null

    # After a kill the journal is replayed, and after a clean stop the checkpoints are trusted.
    reopen "x86-64 after a kill of arm64" kill "$amd64"
    reopen "arm64 after a kill of x86-64" kill "$emulated"
    reopen "x86-64 after a clean stop of arm64" down "$amd64"
    reopen "arm64 after a clean stop of x86-64" down "$emulated"
}

for part in "${parts[@]}"; do "check_$part"; done
