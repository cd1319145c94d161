#!/usr/bin/env bash
# Kafka's tools manage users, ACLs and quotas, and use each login of security/setup.py.
set -uo pipefail
: "${LIBS:?}" "${LOGINS:?}" "${KUORUM_BOOTSTRAP:?}" "${KUORUM_COMMAND_CONFIG:?}"
# shellcheck source=chaos-tests/conformance/tools/check.sh
. "$(dirname "$0")/check.sh"
export JAVA_TOOL_OPTIONS="${JAVA_TOOL_OPTIONS:-} -XX:TieredStopAtLevel=1"

as_admin() {
    tool "org.apache.kafka.tools.$1" --bootstrap-server "$KUORUM_BOOTSTRAP" \
        --command-config "$KUORUM_COMMAND_CONFIG" "${@:2}"
}
alice() { as_admin ConfigCommand --entity-type users --entity-name alice "$@"; }
acls() { as_admin AclCommand --topic payments "$@"; }
write_as() { # login [records]
    local servers
    # shellcheck source=/dev/null
    servers=$(. "$LOGINS/$1.env" && echo "$KUORUM_BOOTSTRAP")
    tool org.apache.kafka.tools.ProducerPerformance --bootstrap-server "$servers" \
        --command-config "$LOGINS/$1.properties" --topic payments --record-size 10 \
        --num-records "${2:-1}" --throughput 10 --print-metrics
}
describe_as() { # login
    tool org.apache.kafka.tools.TopicCommand --bootstrap-server "$KUORUM_BOOTSTRAP" \
        --command-config "$LOGINS/$1.properties" --describe --topic payments
}

for login in plain oauth pkcs12; do
    check "kafka-producer-perf-test with the login $login" "^1 records sent" write_as $login
done
# The listener's sessions last two seconds. Of the ten seconds, a slow start may take several.
check "kafka-producer-perf-test re-authenticates" \
    "producer-metrics:successful-reauthentication-total.*: [1-9]" write_as reauth 100
check "a wrong password fails promptly" "SaslAuthenticationException|Authentication failed" \
    refused describe_as wrong-scram

check "kafka-configs creates a user" "Completed updating config for user alice" \
    alice --alter --add-config 'SCRAM-SHA-512=[iterations=8192,password=secret]'
check "the topic is hidden from a user without ACLs" "does not exist" refused describe_as alice
check "kafka-acls --add --producer" "principal=User:alice.*operation=WRITE" \
    acls --add --allow-principal User:alice --producer
check "kafka-configs sets a quota" "Completed updating config for user alice" \
    alice --alter --add-config producer_byte_rate=1048576
check "the user writes" "^1 records sent" write_as alice
check "kafka-acls --list" "principal=User:alice.*operation=DESCRIBE.*ALLOW" acls --list
described() { alice --describe | paste -s; }
check "kafka-configs describes the user" "producer_byte_rate=1048576.*SCRAM-SHA-512=iterations=8192" \
    described
check "kafka-acls --remove" "" acls --remove --force --allow-principal User:alice --producer
check "the topic is hidden again" "does not exist" refused describe_as alice
check "kafka-configs deletes the user" "Completed updating config for user alice" \
    alice --alter --delete-config SCRAM-SHA-512
check "the user cannot log in" "SaslAuthenticationException|Authentication failed" \
    refused describe_as alice
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ]
