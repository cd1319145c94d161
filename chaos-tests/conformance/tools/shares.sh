#!/usr/bin/env bash
# Kafka's tools for share groups. LIBS is the folder of their jars.
set -uo pipefail
: "${LIBS:?}" "${KUORUM_BOOTSTRAP:?}"
# shellcheck source=chaos-tests/conformance/tools/check.sh
. "$(dirname "$0")/check.sh"

queue=share-tools-$(date +%s)
kafka() { # class argument…
    tool -XX:TieredStopAtLevel=1 "org.apache.kafka.tools.$1" --bootstrap-server "$KUORUM_BOOTSTRAP" \
        --command-config "${CLIENT_PROPERTIES:-/dev/null}" "${@:2}"
}
share_groups() { kafka consumer.group.ShareGroupCommand "$@"; }
group() { share_groups --group "$queue" "$@"; }
consume() { kafka consumer.ConsoleShareConsumer --group "$queue" --topic "$queue" "$@"; }

check "kafka-features describe" "share.version.*FinalizedVersionLevel: 2" kafka FeatureCommand describe
check "kafka-topics --create" "Created topic" \
    kafka TopicCommand --create --topic "$queue" --partitions 1 --replication-factor "${RF:-3}"
check "kafka-console-producer" "" kafka ConsoleProducer --topic "$queue" < <(seq -f 'job-%g' 0 99)
check "kafka-configs --group" "Completed updating config" \
    kafka ConfigCommand --group "$queue" --alter --add-config share.auto.offset.reset=earliest
check "kafka-share-consumer-perf-test" ", 100, " \
    kafka ShareConsumerPerformance --group "$queue" --topic "$queue" --num-records 100 --timeout 40000
check "kafka-groups --list" "^$queue +Share +share" kafka GroupsCommand --list
check "kafka-share-groups --list --state" "^$queue +Empty" share_groups --list --state
check "kafka-share-groups --reset-offsets" "^$queue +$queue +0 +0" \
    group --reset-offsets --topic "$queue" --to-earliest --execute
check "kafka-console-share-consumer reads again after the reset" "^job-29$" consume --max-messages 30
check "kafka-share-groups --describe shows the start and the lag" "^$queue +$queue +0 +30 +70" group --describe

# This member stays until a 71st record arrives.
exec 3< <(TOOL_TIMEOUT=300 consume --max-messages 71 2>/dev/null)
read -r _ <&3
check "kafka-share-groups --describe --members" "console-share-consumer.*$queue:0" group --describe --members
check "kafka-share-groups --delete refuses a group with members" "not EMPTY|GroupNotEmpty" \
    cat <(group --delete 2>&1)
kafka ConsoleProducer --topic "$queue" <<<last
check "kafka-console-share-consumer gets a new record" "^last$" cat <&3

check "kafka-share-groups --delete-offsets" "^$queue +Successful" group --delete-offsets --topic "$queue"
check "kafka-share-groups --delete" "was successful" group --delete

echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ]
