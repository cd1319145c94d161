#!/usr/bin/env bash
# Builds the profile `shipped` of the workspace in the current directory, without shared libraries.
#
#   deploy/package/static.sh TARGET CARGO-ARGUMENT…
set -euo pipefail
# shellcheck source=deploy/package/common.sh
source "$(dirname "$0")/common.sh"

(($# >= 1)) || die "usage: static.sh TARGET CARGO-ARGUMENT…"
target=$1
need cargo Rust
rustc --print target-libdir --target "$target" &>/dev/null || die "Rust has no target $target: ARCH is amd64 or arm64"

flags=(-C target-feature=+crt-static)
case $target in
    # Merge identical functions. This needs lld, which Rust uses by default only on x86-64.
    x86_64-*) flags+=(-Clink-arg=-Xlinker -Clink-arg=--icf=all) ;;
    # arm64 kernels have pages of 4, 16 or 64 KiB.
    aarch64-*) flags+=(-Clink-arg=-zmax-page-size=65536) ;;
esac

if is_cross_arm64 "${target%-unknown-linux-gnu}"; then
    if [[ -f $arm64_libc/libc.a ]]; then
        # The cross compiler's own copy of glibc does not get Debian's security fixes.
        flags+=("-Lnative=$arm64_libc" "-Clink-arg=-B$arm64_libc")
    elif [[ -z ${CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER:-} ]]; then
        die "run 'make arm64-toolchain' first, or name your own linker in CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER"
    fi
    export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=${CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER:-aarch64-linux-gnu-gcc}
fi

export RUSTFLAGS="${RUSTFLAGS:-} ${flags[*]}"
export OPENSSL_NO_VENDOR=0 OPENSSL_SRC_PERL=$checkout/deploy/package/configure-openssl.sh
# OpenSSL embeds this as its build date. The commit's date would change the programs with every commit.
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-0}
# Naming the target keeps the flags away from procedural macros, which cannot be linked statically.
exec cargo build --profile shipped --locked --target "$target" "${@:2}"
