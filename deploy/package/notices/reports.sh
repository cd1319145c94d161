#!/usr/bin/env bash
# Prints a directory that has what cargo-cyclonedx and cargo-bundle-licenses report about the crates.
# The tools and their reports are kept, so only the first run after a change needs a network.
#
#   deploy/package/notices/reports.sh MACHINE
set -euo pipefail
# shellcheck source=deploy/package/common.sh
source "$(dirname "$0")/../common.sh"

(($# == 1)) || die "usage: reports.sh MACHINE"
target=$1-unknown-linux-gnu
generators=(cargo-cyclonedx@0.5.10 cargo-bundle-licenses@5.0.0)
cd "$checkout"
cargo fetch --locked --quiet
# The tools see the features of the whole workspace, tests included. This is what the programs use.
crates=$(shipped_crates "$1" '{p}')
reports=$tools/reports-$(cat - Cargo.lock <<<"$target ${generators[*]} ${crates//"$checkout"/}" | sha256sum | cut -c1-16)

if [[ ! -d $reports ]]; then
    mkdir -p "$tools"
    work=$(mktemp -d -p "$tools")
    trap 'rm -rf "$work"' EXIT
    PATH=$tools/bin:$PATH
    # Optimising the tools would take longer than they run.
    CARGO_PROFILE_DEV_DEBUG=false cargo install --quiet --locked --debug --root "$tools" \
        --target-dir "$work/build" "${generators[@]}" >&2

    # cargo-cyclonedx writes beside each manifest, so it runs in a copy.
    tar -c --exclude={target,node_modules} Cargo.{toml,lock} broker chaos-tests client controller deploy | tar -xC "$work"
    cd "$work"
    mkdir reports
    cargo-cyclonedx cyclonedx --quiet --format json --spec-version 1.5 --target "$target" >&2
    mv client/cli/*.cdx.json deploy/server/*.cdx.json reports
    # It warns of each text that it cannot identify. crates.py supplies those, or fails.
    RUST_LOG=error cargo-bundle-licenses --format json --output reports/licenses.json >&2
    echo "$crates" >reports/shipped.txt
    mv -T reports "$reports" || [[ -d $reports ]]
fi
echo "$reports"
