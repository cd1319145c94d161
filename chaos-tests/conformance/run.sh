#!/usr/bin/env bash
# Other people's Kafka clients against a real local cluster: the newest version of each, and one that many applications still have. Each comes from
# its own registry, into a folder that is not kept. CLIENTS="librdkafka older-java" chooses some; KUORUM_BOOTSTRAP set beforehand uses that cluster
# instead. `truncation`, `mixed-group`, `sticky-group` and `consumer-group` (KIP-848) are stories
# that several clients share; `admin-api` holds the admin API against its own description.
# `matrix` has every client read each kind of topic and commit; MATRIX=sample runs a third of it.
# `compaction` reads a topic that is written, compacted and moved meanwhile.
# `rust` is Kuorum's own client library; it and the three group stories run against Apache Kafka too.
# `mirror` has MirrorMaker 2 copy a topic to a second cluster; it runs only when it is chosen.
# What kills a broker, adds one or changes settings is done to a cluster of this script's own only.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=$(realpath -m "${CONFORMANCE_DIR:-$root/.conformance}")
clients=${CLIENTS:-librdkafka kafka-python java tools franz-go kafkajs rust
    older-librdkafka older-kafka-python older-java older-franz-go older-kafkajs matrix
    mixed-group sticky-group consumer-group connect streams compaction truncation admin-api}
mkdir -p "$work"
export CLUSTER_DIR="$work/cluster" PORT_BASE=${CONFORMANCE_PORT_BASE:-19092} BIN_DIR
# Some clients run in folders of their own.
BIN_DIR=$(realpath -m "${BIN_DIR:-${CARGO_TARGET_DIR:-$root/target}/release}")
cluster() { "$root/deploy/cluster.sh" "$@"; }

# shellcheck disable=SC2086 # a list of names
CONFORMANCE_DIR=$work "$here/install.sh" $clients || exit 1

if [ -z "${KUORUM_BOOTSTRAP:-}" ]; then
    trap 'cluster clean' EXIT
    cluster clean
    SET="log.cleaner.backoff.ms=500" cluster up >/dev/null || exit 1
    eval "$(cluster env)"
    export DATA_DIRS="$work/cluster/broker-1/data" CLUSTER="$root/deploy/cluster.sh"
else
    clients=${clients/truncation/} clients=${clients/compaction/} clients=${clients/admin-api/} clients=${clients/mirror/}
fi
export KUORUM_BOOTSTRAP KUORUM_ADMIN LIBS="$work/jars" KUORUM="$BIN_DIR/kuorum"

passed=0 failed=0 broken=""
for client in $clients; do
    echo "== $client"
    log="$work/$client.out"
    # An older version runs the same story, from folders of its own.
    older=; case $client in older-*) older=older- ;; esac
    case ${client#older-} in
        librdkafka) (cd "$here/python" && "$work/${older}python/bin/python" -B librdkafka.py) ;;
        kafka-python) (cd "$here/python" && "$work/${older}python/bin/python" -B kafka_python.py) ;;
        java) java -cp "$work/${older}jars/*" "$here/java/Conformance.java" ;;
        tools) "$here/tools/tools.sh" ;;
        franz-go) "$work/${older}franz-go" ;;
        kafkajs) (cd "$work/${older}node" && node conformance.js) ;;
        rust) "$BIN_DIR/harness" conformance ;;
        mixed-group) (cd "$here/python" && JAVA_MEMBER="$here/java/GroupMember.java" \
            "$work/python/bin/python" -B mixed_group.py) ;;
        sticky-group) (cd "$here/python" && JAVA_MEMBER="$here/java/GroupMember.java" \
            ASSIGNOR=cooperative-sticky "$work/python/bin/python" -B mixed_group.py) ;;
        consumer-group) (cd "$here/python" && JAVA_MEMBER="$here/java/GroupMember.java" GROUP_PROTOCOL=consumer \
            "$work/python/bin/python" -B mixed_group.py) ;;
        connect) (cd "$here/connect" && JARS="$work/programs-jars" CONNECT_PORT=$((PORT_BASE + 90)) WORK=$work PYTHONPATH="$here/python" \
            "$work/python/bin/python" -B files.py) ;;
        streams) WORK=$work java -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp "$work/programs-jars/*" "$here/java/Streams.java" ;;
        mirror) WORK=$work "$here/mirror/mirror.sh" ;;
        compaction) (cd "$here/python" && JAVA_READER="$here/java/FromTheBeginning.java" "$work/python/bin/python" -B compaction.py) ;;
        truncation) (cd "$here/python" && JAVA_READER="$here/java/Truncation.java" "$work/python/bin/python" -B truncation.py) ;;
        matrix) WORK=$work PYTHONPATH="$here/python" "$work/python/bin/python" -B "$here/matrix/matrix.py" ;;
        admin-api) "$work/admin/bin/python" -B "$here/admin/contract.py" ;;
    esac 2>&1 | tee "$log"
    line=$(grep -E '^[0-9]+ passed, [0-9]+ failed$' "$log" | tail -1)
    if [ -z "$line" ]; then broken+=" $client"; failed=$((failed + 1)); continue; fi
    passed=$((passed + ${line%% *})); rest=${line#*, }; failed=$((failed + ${rest%% *}))
    [ "${rest%% *}" = 0 ] || broken+=" $client"
done
[ -z "$broken" ] || echo "not conforming:$broken"
echo "conformance: $passed passed, $failed failed"
[ "$failed" -eq 0 ]
