#!/usr/bin/env bash
# `make bench-client`: the Rust client beside librdkafka, on a cluster of its own.
# Arguments go to `bench client compare`; `--megabytes 2 --rounds 1 --events 500` is a quick trial.
set -euo pipefail
cd "$(dirname "$0")/../.."
work=${BENCH_DIR:-.bench}/client
export BIN_DIR=${BIN_DIR:-${CARGO_TARGET_DIR:-target}/release}
export CLUSTER_DIR=$work/cluster PORT_BASE=${BENCH_PORT_BASE:-22692}
unset KUORUM_PROFILE
mkdir -p "$work"

if cc -E -x c - <<<'#include <librdkafka/rdkafka.h>' >/dev/null 2>&1; then
    cc -O2 -Wall -Wextra -o "$work/librdkafka-load" chaos-tests/bench/peer/load.c -lrdkafka -lpthread -lm
    set -- --librdkafka "$work/librdkafka-load" "$@"
else
    echo "bench-client: librdkafka-dev or a C compiler is missing: the comparison is skipped" >&2
fi

clean() { deploy/cluster.sh clean >/dev/null; rm -rf "$work/store"; }
trap clean EXIT
clean
# The logs are kept in memory if 2 GiB are free there, so that the disk decides nothing.
free_kib=$(df -Pk /dev/shm 2>/dev/null | awk 'NR == 2 { print $4 }') || true
if [ -z "${BENCH_DIR:-}" ] && [ "${free_kib:-0}" -ge $((2 << 20)) ]; then
    memory=$(mktemp -d /dev/shm/kuorum-bench.XXXXXX)
    CLUSTER_DIR=$memory/cluster
    trap 'clean; rmdir "$memory"' EXIT
fi
echo "the brokers' logs are in $CLUSTER_DIR"
SET="group.initial.rebalance.delay.ms=0 log.segment.delete.delay.ms=0 ${SET:-}" deploy/cluster.sh up >/dev/null
eval "$(deploy/cluster.sh env)"
export KUORUM_BOOTSTRAP KUORUM_ADMIN
"$BIN_DIR/bench" client compare --store "$work/store" "$@"
