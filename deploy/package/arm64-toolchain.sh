#!/usr/bin/env bash
# Installs what an x86-64 Debian machine needs to build, package and run the arm64 programs. Run it
# again to get Debian's latest fixes.
set -euo pipefail
# shellcheck source=deploy/package/common.sh
source "$(dirname "$0")/common.sh"

is_cross_arm64 aarch64 || die "this machine is arm64, and needs no cross toolchain"
command -v apt-get >/dev/null || die "this needs Debian: elsewhere, build on an arm64 machine"
need rustc Rust

if ! type aarch64-linux-gnu-gcc qemu-aarch64 &>/dev/null || [[ ! -f /usr/aarch64-linux-gnu/include/stdio.h ]]; then
    as_root=()
    ((EUID == 0)) || as_root=(sudo)
    "${as_root[@]}" apt-get update -qq
    # qemu-user recommends a package that registers it with the kernel, for the whole machine.
    "${as_root[@]}" apt-get install -y -qq --no-install-recommends gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user
fi

target=aarch64-unknown-linux-gnu
[[ -d $(rustc --print target-libdir --target $target) ]] || rustup target add $target ||
    die "rustup cannot add $target: use Debian's rustc-web and libstd-rust-web-dev:arm64 instead"

# These are only unpacked. Installing them would replace this machine's shells and upgrade its C library.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial unpacked
# Run by root, apt downloads as this user.
((EUID != 0)) || chown _apt .
apt=(apt-get -qq -o APT::Architecture=arm64 -o APT::Architectures=arm64
    -o "Dir::State::Lists=$work/lists" -o Dir::State::Status=/dev/null -o "Dir::Cache=$work")
"${apt[@]}" update
packages=(libc6-dev busybox-static bash-static)
"${apt[@]}" download "${packages[@]}"
for package in "${packages[@]}"; do dpkg-deb --raw-extract "$package"_*_arm64.deb "unpacked/$package"; done
mkdir -p "$tools"
rm -rf "$arm64_packages"
mv unpacked "$arm64_packages"
echo "the arm64 toolchain is ready, with" *.deb
