#!/usr/bin/env bash
# The table of `make bench`: criterion for the hot paths, then a real cluster, each figure beside what this machine can do at most.
# Last come consumer groups, transactions, security, the client and the web page, with limits: to miss one is an error. BENCH_PEER names a program that starts another cluster to compare with.
# PEER=kafka makes that Apache Kafka, and adds the tables of peer/mirroring.py.
# peer/comparison.py gets our arguments. Without PEER it runs only the cells that have targets.
# The driver is peer/load.c, built with Debian's librdkafka-dev (installed if this runs as root).
set -euo pipefail
cd "$(dirname "$0")/../.."
case ${PEER:-} in
    '') ;;
    kafka) export BENCH_PEER=$PWD/chaos-tests/bench/peer/kafka.sh ;;
    *) echo "bench: PEER=$PEER is unknown: the only peer is PEER=kafka" >&2; exit 2 ;;
esac
target=${CARGO_TARGET_DIR:-target}
work=${BENCH_DIR:-.bench}
mkdir -p "$work"
missed=0

has_librdkafka() { gcc -E -x c - <<<'#include <librdkafka/rdkafka.h>' >/dev/null 2>&1; }
if ! has_librdkafka && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
    apt-get update -qq && apt-get install -y -qq librdkafka-dev >/dev/null
fi

cargo bench --locked -q -p kuorum-protocol --bench batch -- --quick --quiet
cargo bench --locked -q -p kuorum-storage --bench log -- --quick --quiet
make -s build
"$target/release/bench" cluster "$work"
CLUSTER_DIR="$work/partitions" "$target/release/bench" partitions || missed=1
CLUSTER_DIR="$work/metadata" "$target/release/bench" metadata || missed=1
CLUSTER_DIR="$work/node" "$target/release/bench" node || missed=1
"$target/release/bench" dev --folder "$work/dev" || missed=1
"$target/release/bench" balancer || missed=1
CLUSTER_DIR="$work/compaction" "$target/release/bench" compaction || missed=1
chaos-tests/bench/peer/interference.py --bin "$target/release" ${PEER:+--kafka} || missed=1
chaos-tests/bench/peer/scrub.py --bin "$target/release" || missed=1
chaos-tests/bench/peer/search.py --bin "$target/release" || missed=1
chaos-tests/bench/peer/archive.py --bin "$target/release" || missed=1
CLUSTER_DIR="$work/groups" "$target/release/bench" groups || missed=1
chaos-tests/bench/peer/queues.py --bin "$target/release" ${PEER:+--kafka} || missed=1
CLUSTER_DIR="$work/transactions" "$target/release/bench" transactions || missed=1
"$target/release/bench" security --folder "$work/security" || missed=1
chaos-tests/bench/client.sh || missed=1
if command -v "${CHROMIUM:-chromium}" >/dev/null; then
    chaos-tests/page/run.sh bench || missed=1
else
    echo "bench: Chromium is not installed: the rows of the web page are left out" >&2
    missed=1
fi
[ -n "${PEER:-}" ] || set -- --clusters kuorum --cells targets --durability flushed "$@"
chaos-tests/bench/peer/comparison.py --bin "$target/release" "$@" || missed=1
[ -z "${PEER:-}" ] || chaos-tests/bench/peer/mirroring.py --bin "$target/release" || missed=1
exit $missed
