#!/usr/bin/env bash
# Other people's Kafka clients against a real local cluster: the newest version of each, and one that many applications still have. Each comes from
# its own registry, into a folder that is not kept. CLIENTS="librdkafka older-java" chooses some; KUORUM_BOOTSTRAP set beforehand uses that cluster
# instead. `truncation`, `mixed-group`, `sticky-group` and `consumer-group` (KIP-848) are stories
# that several clients share; `admin-api` holds the admin API against its own description.
# `matrix` has every client read each kind of topic and commit; MATRIX=sample runs a third of it.
# SAMPLE=n runs nine stories, which n selects.
# `compaction` reads a topic that is written, compacted and moved meanwhile.
# `share-CLIENT` and `share-tools` use share groups; `share-stories` shows what order per key is for.
# `streams-group` is `streams` with group.protocol=streams, a standby, and kafka-streams-groups.
# `streams-moves` moves a streams group through a mirror and a restore, on single nodes of its own.
# `java-examples` runs client/examples/java, and compares the output with docs/java-examples.md.
# `kerberos` starts MIT's KDC and a cluster of its own, and rotates the keytab under Java, kcat and franz-go.
# `monitoring` runs the Grafana board and the alert rules in a real Prometheus.
# `single-sign-on` logs Chromium, `kuorum`, Java and librdkafka in at a real Keycloak.
# `haproxy` puts a real HAProxy, with the PROXY protocol, in front of a second cluster.
# `schema-validation` writes to topics that validate schemas, also while the registry is down.
# `rust` is Kuorum's own client library; it and the three group stories run against Apache Kafka too.
# `mirror` has MirrorMaker 2 copy a topic to a second cluster; it runs only when it is chosen.
# `migration` moves from Apache Kafka through mirrors; it too runs only when it is chosen.
# `archive` tiers topics to the server of STORE (s3, azure or google), and makes it fail; it too runs only when it is chosen.
# `CLIENT:LOGIN` runs a story on a secure cluster, with one of the logins of security/setup.py. `logins` and
# `security-tools` try every login, and wrong ones; the latter also manages users, ACLs and quotas.
# What kills a broker, adds one or changes settings is done to a cluster of this script's own only.
# DEV=1 uses `kuorum dev`, without the stories that need several brokers or the secure cluster.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=$(realpath -m "${CONFORMANCE_DIR:-$root/.conformance}")
families=(librdkafka kafka-python java franz-go kafkajs platformatic rust)
old_versions=(older-{librdkafka,kafka-python,java,franz-go,kafkajs})
shares=(share-{librdkafka,java,franz-go,stories})
open=("${old_versions[@]}" tools java-examples matrix mixed-group sticky-group consumer-group static-members compaction truncation admin-api)
secure=("${shares[@]/%/:scram}" logins:scram security-tools:scram connect:connect streams:streams streams-group:group-streams)
if [ "${MATRIX:-}" = sample ]; then
    # Each story runs once: the newest clients on the secure cluster, the others on the open one.
    secure+=({librdkafka,kafka-python,franz-go,kafkajs,platformatic,rust}:scram java:jks)
else
    open=("${families[@]}" "${shares[@]}" share-tools share-mirror monitoring single-sign-on kerberos haproxy "${open[@]}" connect streams schema-validation streams-group streams-moves)
    secure+=("${families[@]/%/:scram}" "${old_versions[@]/%/:scram}" {librdkafka,java,rust}:{plain,oauth}
        {librdkafka,rust}:pem java:{jks,pkcs12} share-tools:scram)
fi
if [ -n "${SAMPLE:-}" ] && [ -z "${CLIENTS:-}" ]; then
    # Keeps the stories in order, because some leave the cluster changed.
    draw() { # count story…
        local story
        printf '%s\n' "${@:2}" | grep -xFf <(for story in "${@:2}"; do
            echo "$(sha256sum <<<"$SAMPLE $story") $story"
        done | sort | awk -v count="$1" 'NR <= count { print $NF }')
    }
    mapfile -t open < <(draw 5 "${open[@]}")
    mapfile -t secure < <(draw 4 "${secure[@]}")
    echo "to repeat this choice: make conformance MATRIX=${MATRIX:-} SAMPLE=$SAMPLE"
fi
clients=${CLIENTS:-${open[*]} ${secure[*]}}
mkdir -p "$work"
export CLUSTER_DIR="$work/cluster" PORT_BASE=${CONFORMANCE_PORT_BASE:-19092} BIN_DIR
# Some clients run in folders of their own.
BIN_DIR=$(realpath -m "${BIN_DIR:-${CARGO_TARGET_DIR:-$root/target}/release}")
# Shipped programs have no harness beside them.
HARNESS=$(realpath -m "${HARNESS:-$BIN_DIR/harness}")
export HARNESS
cluster() { "$root/deploy/cluster.sh" "$@"; }

# Some stories wait for retention, which by default runs every five minutes.
frequent_retention=log.retention.check.interval.ms=2000

if [ -n "${DEV:-}" ]; then
    export RF=1 DATA_DIRS="$work/dev"
    rm -rf "$DATA_DIRS"
    exec 3< <(exec "$BIN_DIR/kuorum" dev --port "$PORT_BASE" --data "$DATA_DIRS" \
        --set "$frequent_retention" 2>"$work/dev.log")
    dev=$!
    trap 'kill "$dev" 2>/dev/null; cat <&3; rm -rf "$work/dev"' EXIT
    if ! { IFS='=' read -rt 60 _ KUORUM_BOOTSTRAP && IFS='=' read -rt 60 _ KUORUM_ADMIN; } <&3; then
        cat "$work/dev.log" >&2
        exit 1
    fi
fi
if [ -n "${KUORUM_BOOTSTRAP:-}" ]; then
    running=given
    clients=$(tr ' ' '\n' <<<"$clients" | grep -vE ':|^(truncation|compaction|admin-api|mirror|migration|archive|monitoring|single-sign-on|kerberos|haproxy|schema-validation)$')
else
    running='' issuer=''
    trap 'cluster clean; [ -z "$issuer" ] || kill "$issuer"' EXIT
    export DATA_DIRS="$work/cluster/broker-1/data"
fi
# shellcheck disable=SC2046 # a list of names
CONFORMANCE_DIR=$work "$here/install.sh" $(sed 's/:[a-z0-9-]*/ logins/g' <<<"$clients") || exit 1
export KUORUM_BOOTSTRAP KUORUM_ADMIN LIBS="$work/jars" KUORUM="$BIN_DIR/kuorum" LOGINS="$work/logins"

# Replaces this script's cluster if it is of the other kind.
use_cluster() { # open|registry|secure
    local settings="log.cleaner.backoff.ms=500 group.share.min.record.lock.duration.ms=4000" secure=
    settings+=" $frequent_retention"
    [ "$running" != given ] && [ "$running" != "$1" ] || return 0
    cluster clean
    unset KUORUM_COMMAND_CONFIG SECURE
    [ "$1" != registry ] || settings+=" schema.registry.url=http://127.0.0.1:$((PORT_BASE + 86))"
    if [ "$1" = secure ]; then
        secure=1
        settings+=" $("$work/python/bin/python" -B "$here/security/setup.py" files)" || return 1
        if [ -z "$issuer" ]; then
            python3 -B "$here/security/issuer.py" "$LOGINS" $((PORT_BASE + 80)) &
            issuer=$!
        fi
    fi
    SECURE=$secure SET=$settings cluster up >/dev/null || return 1
    eval "$(cluster env)"
    export CLUSTER="$root/deploy/cluster.sh" KUORUM_COMMAND_CONFIG
    running=$1
    [ -z "$secure" ] || "$work/python/bin/python" -B "$here/security/setup.py" users
}

passed=0 failed=0 broken=""
for story in $clients; do
    client=${story%:*} login=
    case $story in *:*) login=${story#*:} kind=secure ;; schema-validation) kind=registry ;; *) kind=open ;; esac
    use_cluster $kind || exit 1
    echo "== $story"
    log="$work/${story/:/-}.out"
    # An older version runs the same story, from folders of its own.
    older=; case $client in older-*) older=older- ;; esac
    { [ -z "$login" ] || . "$LOGINS/$login.env" || exit 1
    case ${client#older-} in
        librdkafka) (cd "$here/python" && "$work/${older}python/bin/python" -B librdkafka.py) ;;
        kafka-python) (cd "$here/python" && "$work/${older}python/bin/python" -B kafka_python.py) ;;
        java) "${older:+$work/older-jdk/bin/}java" -cp "$work/${older}jars/*" "$here/java/Conformance.java" ;;
        tools) "$here/tools/tools.sh" ;;
        java-examples) PROXY_PORT=$((PORT_BASE + 85)) "$here/tools/examples.sh" ;;
        franz-go) "$work/${older}franz-go" ;;
        kafkajs) (cd "$work/${older}node" && node conformance.js) ;;
        platformatic) (cd "$work/platformatic" && node platformatic.js) ;;
        rust) "$HARNESS" conformance ;;
        mixed-group) (cd "$here/python" && JAVA_MEMBER="$here/java/GroupMember.java" \
            "$work/python/bin/python" -B mixed_group.py) ;;
        sticky-group) (cd "$here/python" && JAVA_MEMBER="$here/java/GroupMember.java" \
            ASSIGNOR=cooperative-sticky "$work/python/bin/python" -B mixed_group.py) ;;
        consumer-group) (cd "$here/python" && JAVA_MEMBER="$here/java/GroupMember.java" GROUP_PROTOCOL=consumer \
            "$work/python/bin/python" -B mixed_group.py) ;;
        static-members) (cd "$here/python" && "$work/python/bin/python" -B static_members.py) ;;
        connect) (cd "$here/connect" && JARS="$work/programs-jars" CONNECT_PORT=$((PORT_BASE + 90)) WORK=$work PYTHONPATH="$here/python" \
            "$work/python/bin/python" -B files.py) ;;
        streams) WORK=$work java -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp "$work/programs-jars/*" "$here/java/Streams.java" ;;
        streams-group) WORK=$work TOOLS="$here/tools/streams.sh" java -Dorg.slf4j.simpleLogger.defaultLogLevel=error \
            -cp "$work/programs-jars/*" "$here/java/Streams.java" streams ;;
        streams-moves) WORK=$work PYTHONPATH="$here/python:$here/matrix" "$work/python/bin/python" -B "$here/migration/streams_group.py" ;;
        mirror) WORK=$work "$here/mirror/mirror.sh" ;;
        migration) WORK=$work PYTHONPATH="$here/python:$here/matrix" "$work/python/bin/python" -B "$here/migration/migration.py" ;;
        archive) WORK=$work PYTHONPATH="$here/python:$here/matrix" "$work/python/bin/python" -B "$here/archive/archive.py" ;;
        monitoring) WORK=$work PYTHONPATH="$here/python" "$work/python/bin/python" -B "$here/monitoring/board.py" ;;
        kerberos) WORK=$work PYTHONPATH="$here/python" python3 -B "$here/kerberos/logins.py" ;;
        haproxy) WORK=$work PYTHONPATH="$here/python" "$work/python/bin/python" -B "$here/haproxy/balanced.py" ;;
        schema-validation) WORK=$work REGISTRY_PORT=$((PORT_BASE + 86)) PYTHONPATH="$here/python:$here/shares:$here/../page" \
            "$work/serializers/bin/python" -B "$here/schemas/validation.py" ;;
        compaction) (cd "$here/python" && JAVA_READER="$here/java/FromTheBeginning.java" "$work/python/bin/python" -B compaction.py) ;;
        truncation) (cd "$here/python" && JAVA_READER="$here/java/Truncation.java" "$work/python/bin/python" -B truncation.py) ;;
        matrix) WORK=$work PYTHONPATH="$here/python" "$work/python/bin/python" -B "$here/matrix/matrix.py" ;;
        share-tools) "$here/tools/shares.sh" ;;
        share-stories) WORK=$work PYTHONPATH="$here/python" "$work/python/bin/python" -B "$here/shares/stories.py" ;;
        share-mirror) WORK=$work PYTHONPATH="$here/python" "$work/python/bin/python" -B "$here/shares/mirror.py" ;;
        share-*) WORK=$work PYTHONPATH="$here/python" "$work/python/bin/python" -B "$here/shares/clients.py" "${client#share-}" ;;
        single-sign-on) CONFORMANCE_DIR=$work CLUSTER_DIR="$work/sign-on" PORT_BASE=$((PORT_BASE + 200)) \
            "$root/chaos-tests/page/run.sh" test sign-on |
            awk '{ print; fflush() } $2 == "pass" { passed = $3 } $2 == "fail" { print passed " passed, " $3 " failed" }' ;;
        admin-api) "$work/admin/bin/python" -B "$here/admin/contract.py" ;;
        logins) PYTHONPATH="$here/python" "$work/python/bin/python" -B "$here/security/logins.py" ;;
        security-tools) "$here/tools/security.sh" ;;
    esac } 2>&1 | tee "$log"
    status=$?
    line=$(grep -E '^[0-9]+ passed, [0-9]+ failed$' "$log" | tail -1)
    # A story can crash after it has printed its summary.
    if [[ -z $line || ($status != 0 && $line = *', 0 failed') ]]; then broken+=" $story"; failed=$((failed + 1)); continue; fi
    passed=$((passed + ${line%% *})); rest=${line#*, }; failed=$((failed + ${rest%% *}))
    [ "${rest%% *}" = 0 ] || broken+=" $story"
done
[ -z "$broken" ] || echo "not conforming:$broken"
echo "conformance: $passed passed, $failed failed"
[ "$failed" -eq 0 ] && [ "$passed" -gt 0 ]
