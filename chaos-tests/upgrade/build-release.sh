#!/usr/bin/env bash
# Builds the programs of an earlier commit from git history: build-release.sh COMMIT DIRECTORY
# They end up in DIRECTORY/debug. Optimising them would take longer than the tests that use them.
set -euo pipefail
commit=$1
directory=$(realpath -m "$2")
cd "$(dirname "$0")/../.."

[ ! -f "$directory/built" ] || [ ! -x "$directory/debug/kuorum" ] || exit 0
git cat-file -e "$commit^{commit}" 2>/dev/null || {
    echo "commit $commit is not in this checkout: run 'git fetch --unshallow', or name its programs with BEFORE=DIRECTORY" >&2
    exit 1
}
mkdir -p "$directory/source"
git archive "$commit" | tar -x -C "$directory/source"
cargo build --locked --manifest-path "$directory/source/Cargo.toml" --target-dir "$directory" \
    -p kuorum-controller -p kuorum-broker -p kuorum-cli --bins
touch "$directory/built"
