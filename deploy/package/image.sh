#!/usr/bin/env bash
# Builds the images IMAGE and IMAGE-test, each tagged `latest` and with the version. If the
# programs are for another architecture than this machine's, the tags end with it: `latest-arm64`.
#
#   deploy/package/image.sh PROGRAMS
#
# IMAGE        the name, kuorum by default
# BUILDER      docker, podman or buildah; by default the first of them that is installed
# EXTRA_FILES  a directory to copy over the root of both images
# CA_BUNDLE, BUSYBOX, STATIC_BASH  where those files are on this machine
set -euo pipefail
# shellcheck source=deploy/package/common.sh
source "$(dirname "$0")/common.sh"
umask 022

(($# == 1)) || die "usage: image.sh PROGRAMS"
from=$1
need_programs "$from" kuorum kuorum-server
machine=$(machine_of "$from/kuorum")
architecture=$(architecture_of "$machine")
need_architecture "${ARCH:-$machine}" "$from"/kuorum{,-server}
image=${IMAGE:-kuorum}
suffix='' platform=()
[[ $machine == "$host_machine" ]] || suffix=-$architecture platform=(--platform "linux/$architecture")
ca_bundle=${CA_BUNDLE:-/etc/ssl/certs/ca-certificates.crt}
if is_cross_arm64 "$machine"; then
    # Newer Debian releases keep these in usr/bin.
    busybox=${BUSYBOX:-$(find "$arm64_packages" -path '*/bin/busybox' 2>/dev/null || true)}
    bash=${STATIC_BASH:-$(find "$arm64_packages" -path '*/bin/bash-static' 2>/dev/null || true)}
    [[ -n $busybox && -n $bash ]] || die "run 'make arm64-toolchain' first, or set BUSYBOX and STATIC_BASH"
else
    busybox=${BUSYBOX:-/bin/busybox}
    bash=${STATIC_BASH:-/bin/bash-static}
fi
strip=$(tool_for "$machine" strip)
builder=${BUILDER:-$(type -P docker podman buildah | sed -n 1p || true)}
[[ -n $builder ]] || die "install docker, podman or buildah"
[[ ${image##*/} != *:* ]] || die "IMAGE=$image has a tag: give the name alone"
[[ -f $ca_bundle ]] || die "$ca_bundle is missing: install ca-certificates, or set CA_BUNDLE"
[[ -z ${EXTRA_FILES:-} || -d $EXTRA_FILES ]] || die "EXTRA_FILES=$EXTRA_FILES is not a directory"
need "$strip" "binutils for $architecture"
need cargo Rust
need_static "use those of 'make static'" "$from"/kuorum{,-server}

context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
root=$context/root
mkdir -p "$root"/{etc,tmp,usr/local/bin,var/lib}
chmod 1777 "$root/tmp"
for program in kuorum kuorum-server; do "$strip" -o "$root/usr/local/bin/$program" "$from/$program"; done
install -D -m 644 "$checkout/LICENSE" "$root/usr/share/doc/kuorum/LICENSE"
# The default bundle is generated, so its package is found by the directory that it is made from.
roots=ca-certificates=${CA_BUNDLE:-/usr/share/ca-certificates/mozilla}
write_notices kuorum "$from" "$root/usr/share/doc/kuorum" "$roots"
# These roots verify the servers of OAuth issuers and of the archive.
install -D -m 644 "$ca_bundle" "$root/etc/ssl/certs/ca-certificates.crt"
printf 'root:x:0:0::/:/sbin/nologin\nkuorum:x:65532:65532::/tmp:/sbin/nologin\n' >"$root/etc/passwd"
printf 'root:x:0:\nkuorum:x:65532:\n' >"$root/etc/group"
# The C library has these two sources built in, so a static program loads nothing to resolve a name.
printf 'passwd: files\ngroup: files\nhosts: files dns\n' >"$root/etc/nsswitch.conf"
[[ -z ${EXTRA_FILES:-} ]] || cp -R "$EXTRA_FILES/." "$root"

# The places where Kafka's images keep data. Group 0 is that of `--user 1000` and of OpenShift.
volumes=(bitnami{,/kafka,/kafka/data} data kafka{,/data,/kafka-logs}
    tmp/{kraft-combined,kafka}-logs var/lib/kafka{,/data})
pack_volumes() { # archive mode
    mkdir -p "${volumes[@]/#/$context/volumes/}"
    tar -C "$context/volumes" -cf "$context/$1" --no-recursion --numeric-owner --owner=65532 \
        --group=0 --mode="$2" --mtime="@$(source_date)" "${volumes[@]}"
}

build() { # stage name
    local command=(build --format docker) # The OCI format has no health check.
    [[ ${builder##*/} != docker ]] || command=(build)
    "$builder" "${command[@]}" "${platform[@]}" --quiet --file "$checkout/deploy/Dockerfile" --target "$1" \
        --label "org.opencontainers.image.version=$version" --tag "$2:$version$suffix" --tag "$2:latest$suffix" \
        "$context" >/dev/null
    echo "built $2:$version$suffix with ${builder##*/}"
}

version=$(version_of "$from")
# Any user may bring a volume of its own, and a node opens its data directory's parent to sync it.
pack_volumes volumes.tar 775
build kuorum "$image"
echo "its files take $(tar -C "$root" -c . | gzip | wc -c | numfmt --to=si --format=%.1fB) compressed"

[[ -x $busybox && -x $bash ]] ||
    die "$image-test needs $busybox and $bash: install busybox-static and bash-static, or set BUSYBOX and STATIC_BASH"
need_static "install busybox-static and bash-static" "$busybox" "$bash"
need_architecture "$machine" "$busybox" "$bash"
EMULATOR=$(emulator_of "$busybox") "$checkout/deploy/test-image/lay-out.sh" "$context/test" "$busybox" "$bash"
write_notices kuorum-test "$from" "$context/test/usr/share/doc/kuorum" "$roots" "busybox=$busybox" "bash=$bash"
# A definition may name the user and the group of its former image.
pack_volumes test-volumes.tar 777
build kuorum-test "$image-test"
# Testcontainers for Node and Python read the tag as a version of Confluent's image.
"$builder" tag "$image-test:$version$suffix" "$image-test:8.0.0$suffix"
