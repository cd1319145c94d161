#!/usr/bin/env bash
# The Java examples and the commands of docs/java-examples.md. LIBS is the folder of the jars.
set -uo pipefail
: "${LIBS:?}" "${KUORUM_BOOTSTRAP:?}" "${KUORUM:?}"
here=$(cd "$(dirname "$0")" && pwd)
examples=$here/../../../client/examples/java
guide=$here/../../../docs/java-examples.md
# Longer than the programs' own deadlines, whose messages say what did not happen.
TOOL_TIMEOUT=300
# shellcheck source=chaos-tests/conformance/tools/check.sh
. "$here/check.sh"
scratch=$(mktemp -d)
trap 'rm -rf "$out" "$scratch"' EXIT

block() { # heading language: the first such code block under that heading of the guide
    awk -v heading="## $1" -v fence="\`\`\`$2" '
        /^## / { found = $0 == heading }
        inside && /^```/ { exit }
        inside { print }
        found && $0 == fence { inside = 1 }' "$guide"
}
prints_as_documented() { # file heading
    tool "$examples/$1" >"$scratch/printed" || { cat "$scratch/printed"; return 1; }
    diff <(block "$2" text) "$scratch/printed"
}
check "ProducerComparison.java" "" prints_as_documented ProducerComparison.java "The producer comparison"
check "KeyPinnedConsumer.java" "" prints_as_documented KeyPinnedConsumer.java "The key-pinned consumer"

check "the consumer compiles with its test" "" javac -proc:none -cp "$LIBS/*" -d "$scratch" \
    "$examples/KeyPinnedConsumer.java" "$here/../java/KeyPinnedHandover.java"
for protocol in classic consumer; do
    check "a stop and a rebalance, group.protocol=$protocol" "" \
        timeout $TOOL_TIMEOUT java -cp "$LIBS/*:$scratch" KeyPinnedHandover $protocol
done

kafka_configs() { tool org.apache.kafka.tools.ConfigCommand --bootstrap-server "$KUORUM_BOOTSTRAP" "$@"; }
kuorum_configs() { "$KUORUM" configs "$@"; }
# A broker applies a change shortly after the controller has confirmed it.
shows() { # pattern command…
    local deadline=$((SECONDS + 120))
    until "${@:2}" 2>&1 | tee "$scratch/shown" | tr '\n' ' ' | grep -E -- "$1"; do
        [ $SECONDS -lt $deadline ] || { cat "$scratch/shown"; return 1; }
        sleep 0.2
    done
}
# Each tool changes the settings, and the other tool must show them.
topic=settings-$$
entity=(--entity-type topics --entity-name "$topic")
check "kuorum topics create" "" "$KUORUM" topics create "$topic"
check "kuorum configs --alter" "" kuorum_configs "${entity[@]}" --alter \
    --add-config unclean.leader.election.enable=true,min.insync.replicas=1
check "kafka-configs --describe shows it" "" shows "  min.insync.replicas=1 .*  unclean.leader.election.enable=true " \
    kafka_configs "${entity[@]}" --describe
check "kafka-configs --alter" "Completed updating config" kafka_configs "${entity[@]}" --alter \
    --add-config unclean.leader.election.enable=false,min.insync.replicas=2
check "kuorum configs --describe shows it" "" shows "min.insync.replicas[ =]+2 .*unclean.leader.election.enable[ =]+false" \
    kuorum_configs "${entity[@]}" --describe
check "kuorum topics delete" "" "$KUORUM" topics delete "$topic" --yes
# The default applies to every topic, so it is changed on run.sh's own cluster only.
if [ -n "${CLUSTER:-}" ]; then
    entity=(--entity-type brokers --entity-default)
    check "kafka-configs --alter --entity-default" "Completed updating default config" \
        kafka_configs "${entity[@]}" --alter --add-config unclean.leader.election.enable=false
    check "kuorum configs --describe shows it" "" shows "unclean.leader.election.enable[ =]+false" \
        kuorum_configs "${entity[@]}" --describe
    check "kuorum configs --delete-config" "" \
        kuorum_configs "${entity[@]}" --alter --delete-config unclean.leader.election.enable
fi
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ]
