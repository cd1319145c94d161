#!/usr/bin/env bash
# `make bench`: runs the benchmarks in turn, and fails if one does or a figure is beyond its limit.
# PARTS selects some, separated by commas or spaces. BEFORE is a directory of older programs.
# BENCH_PEER names a program that starts another cluster to compare with.
# PEER=kafka makes that Apache Kafka, and adds the part `mirror`.
# peer/comparison.py gets our arguments. Without PEER it runs only the cells whose limits it can check.
# The part `distance` needs root, so it runs only if PARTS names it. It gets our arguments too.
# The driver is peer/load.c, built with Debian's librdkafka-dev (installed if this runs as root).
set -euo pipefail
cd "$(dirname "$0")/../.."
case ${PEER:-} in
    '') ;;
    kafka) export BENCH_PEER=$PWD/chaos-tests/bench/peer/kafka.sh ;;
    *) echo "bench: PEER=$PEER is unknown: the only peer is PEER=kafka" >&2; exit 2 ;;
esac
known=(criterion cluster partitions metadata node dev balancer compaction interference scrub search
    archive groups queues transactions security client page scale peer)
PARTS=${PARTS:-${known[*]} ${PEER:+mirror}}
known+=(mirror distance)
read -ra parts <<<"${PARTS//,/ }"
for part in "${parts[@]:-}"; do
    [[ " ${known[*]} " = *" $part "* ]] || { echo "bench: '$part' is none of: ${known[*]}" >&2; exit 2; }
done
export BIN_DIR=${BIN_DIR:-${CARGO_TARGET_DIR:-target}/release}
scripts=chaos-tests/bench/peer
work=${BENCH_DIR:-.bench}
mkdir -p "$work"

has_librdkafka() { gcc -E -x c - <<<'#include <librdkafka/rdkafka.h>' >/dev/null 2>&1; }
if ! has_librdkafka && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
    apt-get update -qq && apt-get install -y -qq librdkafka-dev >/dev/null
fi

run() { # part [arguments of comparison.py or distance.py]
    local part=$1
    shift
    case $part in
        # One command, so that the two share their dependencies. Selecting the release build's
        # packages would add the test features, and compile every crate again.
        criterion) cargo bench --locked -q -p kuorum-protocol -p kuorum-storage \
            --bench batch --bench log -- --quick --quiet ;;
        cluster) "$BIN_DIR/bench" cluster "$work" ;;
        dev | security) "$BIN_DIR/bench" "$part" --folder "$work/$part" ;;
        interference) $scripts/interference.py ${PEER:+--kafka} ${BEFORE:+--before "$BEFORE"} ;;
        scrub | search) "$scripts/$part.py" ;;
        archive) $scripts/archive.py --rounds 3 --seconds 10 --mb 1200 ;;
        queues) $scripts/queues.py ${PEER:+--kafka} ;;
        client) chaos-tests/bench/client.sh ;;
        page)
            command -v "${CHROMIUM:-chromium}" >/dev/null ||
                { echo "bench: the part 'page' needs Chromium" >&2; return 1; }
            chaos-tests/page/run.sh bench ;;
        peer)
            [ -n "${PEER:-}${BEFORE:-}" ] || set -- --cells own-targets --seconds 10 "$@"
            [ -n "${PEER:-}" ] || set -- --clusters kuorum --cells targets --durability flushed "$@"
            $scripts/comparison.py ${BEFORE:+--before "$BEFORE"} "$@" ;;
        distance) $scripts/distance.py ${PEER:+--kafka} ${BEFORE:+--before "$BEFORE"} "$@" ;;
        scale) $scripts/scale.py ;;
        mirror) $scripts/mirroring.py ;;
        *) CLUSTER_DIR="$work/$part" "$BIN_DIR/bench" "$part" ;;
    esac
}

summary=$'\n| Part | Seconds | Result |\n| --- | --: | --- |'
failed=()
trap 'echo "$summary"' EXIT
# A part that handles Ctrl-C exits normally, and the next one would begin.
trap 'exit 130' INT
for part in "${parts[@]}"; do
    printf '\n## %s\n\n' "$part"
    began=$SECONDS result=ok
    run "$part" "$@" || { result=FAILED; failed+=("$part"); }
    summary+=$'\n'"| $part | $((SECONDS - began)) | $result |"
done
if [ ${#failed[@]} -gt 0 ]; then
    summary+=$'\n\n'"To repeat what failed: make bench PARTS=\"${failed[*]}\""
    exit 1
fi
