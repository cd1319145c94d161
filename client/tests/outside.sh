#!/usr/bin/env bash
# A new project outside the checkout adds the client from git (the last commit) and compiles.
set -euo pipefail
root=$(git -C "$(dirname "$0")" rev-parse --show-toplevel)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

git clone --quiet --bare "file://$root" "$work/kuorum.git"
cargo new --quiet --vcs none "$work/application"
cd "$work/application"
cargo add --quiet --git "file://$work/kuorum.git" kuorum-client --features sled
cargo add --quiet tokio --features macros,rt-multi-thread
cp "$root/client/examples/restarted_producer.rs" src/main.rs
"${CARGO:-cargo}" check --quiet
echo "kuorum-client compiles outside the checkout"
