#!/usr/bin/env bash
# Apache Kafka as a peer to measure against: three controllers and three brokers on 127.0.0.1.
# Clients connect to PORT to PORT+2; controllers take PORT+30 to PORT+32.
# `single` starts one process instead and `combined` three, each both broker and controller.
# LISTENER=SASL_SSL adds a listener of that protocol on PORT+10 to PORT+12.
# SECURITY=DIRECTORY, written by `kuorum security init` for node-1 to node-3, makes `up` use TLS on
# all links, SCRAM and ACLs. Brokers then replicate on PORT+10 to PORT+12. If it has a file
# plain.users, with user_NAME="PASSWORD" for each user, those may log in with PLAIN too.
# SET="key=value …" adds settings, in which @NODE_ID@ stands for the node's id.
# HOSTS="ip=namespace ip=namespace ip=namespace" puts each broker and its controller in a network
# namespace that exists already.
# Maven brings the jars into KAFKA_LIB on first use, or with `fetch`.
# KEEP_SESSION=1 leaves the nodes in the caller's session.
# Law: a process is ended by its pid file and by nothing else.
set -euo pipefail

VERSION=4.4.0
LOG4J_VERSION=2.25.5
KAFKA_LIB=$(realpath -m "${KAFKA_LIB:-$HOME/.cache/kafka-peer/lib}")
CONTROLLERS=(101 102 103)
NODES=(1 2 3 "${CONTROLLERS[@]}")

die() { echo "kafka.sh: $*" >&2; exit 1; }
usage() { die "usage: up|single|combined DIRECTORY PORT | fetch|pids DIRECTORY | kill|start DIRECTORY 1-3 | empty DIRECTORY PORT 1-3 | reassign DIRECTORY PORT FILE | clean DIRECTORY"; }
is_single() { [ ${#NODES[@]} = 1 ]; }
is_combined() { [ ${#NODES[@]} -le 3 ]; }
is_broker() { [ "$1" -lt 100 ]; }
home() { if is_broker "$1"; then echo "$dir/broker-$1"; else echo "$dir/controller-${1#10}"; fi; }
host() { local all; read -ra all <<<"${HOSTS:-}"; echo "${all[($1 - 1) % 10]:-127.0.0.1}"; }
address() { echo "$(host "$1" | cut -d= -f1):$((port + ($1 < 100 ? $1 - 1 : $1 - 101 + 30)))"; }
uuid() { echo "A$(head -c 16 /dev/urandom | base64 | tr '+/' '-_' | cut -c2-21)A"; }
artifact() { echo "<groupId>$1</groupId><artifactId>$2</artifactId><version>$3</version>"; }

fetch() {
    [ ! -f "$KAFKA_LIB/kafka_2.13-$VERSION.jar" ] || return 0
    command -v mvn >/dev/null || die "Maven (mvn) is needed to get Kafka $VERSION"
    # Kafka's distribution has the two log4j bindings beside what its poms name.
    cat >"$dir/pom.xml" <<XML
<project><modelVersion>4.0.0</modelVersion>$(artifact peer peer 1)<dependencies>
<dependency>$(artifact org.apache.kafka kafka_2.13 $VERSION)</dependency>
<dependency>$(artifact org.apache.kafka kafka-tools $VERSION)</dependency>
<dependency>$(artifact org.apache.logging.log4j log4j-slf4j-impl $LOG4J_VERSION)</dependency>
<dependency>$(artifact org.apache.logging.log4j log4j-1.2-api $LOG4J_VERSION)</dependency>
</dependencies></project>
XML
    mvn -q -B -f "$dir/pom.xml" dependency:copy-dependencies -DincludeScope=runtime \
        -DoutputDirectory="$KAFKA_LIB" >&2 || die "Maven did not bring Kafka $VERSION"
}

# A node's pid, or failure. A number that now belongs to another program does not count.
running() {
    local pid
    pid=$(cat "$(home "$1")/pid" 2>/dev/null) || return 1
    grep -qszxF "$(home "$1")/server.properties" "/proc/$pid/cmdline" && echo "$pid"
}

properties() {
    local role=controller listeners quorum replicas=3 in_sync=2
    listeners=CONTROLLER://$(address "$1")
    quorum=$(address 101),$(address 102),$(address 103)
    if is_broker "$1"; then role=broker listeners=PLAINTEXT://$(address "$1"); fi
    if is_broker "$1" && [ -n "${LISTENER:-}" ]; then listeners+=,$LISTENER://$(address $(($1 + 10))); fi
    if is_combined; then role=broker,controller listeners+=,CONTROLLER://$(address $(($1 + 100))); fi
    if is_single; then quorum=$(address 101) replicas=1 in_sync=1; fi
    cat <<TXT
node.id=$1
process.roles=$role
listeners=$listeners
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT${LISTENER:+,$LISTENER:$LISTENER}
controller.quorum.bootstrap.servers=$quorum
log.dirs=$(home "$1")/data
default.replication.factor=$replicas
min.insync.replicas=$in_sync
offsets.topic.replication.factor=$replicas
transaction.state.log.replication.factor=$replicas
transaction.state.log.min.isr=$in_sync
group.initial.rebalance.delay.ms=0
initial.broker.registration.timeout.ms=240000
TXT
    [ -z "${SECURITY:-}" ] || secured "$1"
    tr ' ' '\n' <<<"${SET:-}" | sed "s/@NODE_ID@/$1/g"
}

# As in a secured Kuorum, clients log in with a password and nodes with their certificates.
# Of two lines with the same key, Kafka takes the later.
secured() {
    if is_broker "$1"; then
        echo "listeners=CLIENT://$(address "$1"),INTERNAL://$(address $(($1 + 10)))"
        echo "inter.broker.listener.name=INTERNAL"
    fi
    cat <<TXT
listener.security.protocol.map=CLIENT:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL
listener.name.internal.ssl.client.auth=required
listener.name.controller.ssl.client.auth=required
sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.client.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
ssl.keystore.type=PEM
ssl.keystore.location=$SECURITY/nodes/node-${1#10}/node.pem
ssl.truststore.type=PEM
ssl.truststore.location=$SECURITY/ca.pem
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin;$(sed -n 's/^node.principals=//p' "$SECURITY/nodes/node-1/security.properties")
TXT
    [ ! -f "$SECURITY/plain.users" ] || cat <<TXT
sasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN
listener.name.client.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required $(<"$SECURITY/plain.users");
TXT
}

format() { # node cluster-id voters
    local home user how=(--initial-controllers "$3")
    home=$(home "$1")
    if is_broker "$1" && ! is_combined; then how=(--no-initial-controllers); fi
    if is_single; then how=(--standalone); fi
    if [ -n "${SECURITY:-}" ] && ! is_broker "$1"; then
        while read -r user; do how+=(--add-scram "$user"); done <"$SECURITY/admin.scram"
    fi
    mkdir "$home"
    properties "$1" >"$home/server.properties"
    "${java[@]}" -Xmx256m -XX:TieredStopAtLevel=1 kafka.tools.StorageTool format \
        -t "$2" -c "$home/server.properties" "${how[@]}" >"$home/log" 2>&1 ||
        die "could not format node $1: $(tail -n 5 "$home/log")"
}

start() {
    local home heap=512m
    home=$(home "$1")
    if is_broker "$1"; then heap=1g; fi
    # The flags of Kafka's own start scripts, but for the controllers' smaller heap. Compiler threads
    # must not end, because their CPU time is read from /proc.
    local detach=(setsid) enter=()
    [ -z "${KEEP_SESSION:-}" ] || detach=()
    [ -z "${HOSTS:-}" ] || enter=(ip netns exec "$(host "$1" | cut -d= -f2)")
    "${detach[@]}" "${enter[@]}" "${java[@]}" -Xmx$heap -Xms$heap -server -XX:+UseG1GC \
        -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent \
        -XX:MaxInlineLevel=15 -XX:-UseDynamicNumberOfCompilerThreads -Djava.awt.headless=true \
        kafka.Kafka "$home/server.properties" >>"$home/log" 2>&1 </dev/null &
    echo $! >"$home/pid"
    disown $!
}

starts() { grep -c 'Kafka Server started' "$(home "$1")/log" || true; }

await_serving() { # node [earlier starts]
    local log deadline=$((SECONDS + 240))
    log=$(home "$1")/log
    until [ "$(starts "$1")" -gt "${2:-0}" ]; do
        sleep 0.2
        running "$1" >/dev/null && [ $SECONDS -lt $deadline ] ||
            die "node $1 did not start: $(grep -m 3 -E 'ERROR|Exception' "$log" || tail "$log")"
    done
}

end() {
    local pid deadline=$((SECONDS + 30))
    pid=$(running "$1") || return 0
    kill -KILL "$pid" 2>/dev/null || true
    # Its ports and files are held until the last thread is gone.
    while [ "$(ls "/proc/$pid/task" 2>/dev/null | wc -l)" -gt 1 ]; do
        [ $SECONDS -lt $deadline ] || die "node $1 is still there 30 s after SIGKILL"
        sleep 0.02
    done
}

# Starting Java takes seconds of CPU time, which must not delay the cluster.
tool() { # class [argument]…
    nice -n 5 "${java[@]}" -Xmx256m -XX:TieredStopAtLevel=1 "org.apache.kafka.tools.$1" "${@:2}" \
        --bootstrap-server "$(address 1),$(address 2)" >&2
}

empty() {
    local pid deadline=$((SECONDS + 120))
    pid=$(running "$1") || die "node $1 does not run"
    kill -TERM "$pid"
    while running "$1" >/dev/null; do
        [ $SECONDS -lt $deadline ] || die "node $1 is still there 120 s after SIGTERM"
        sleep 0.1
    done
    # Otherwise it could not register again until its session had expired.
    tool ClusterTool unregister --id "$1"
    find "$(home "$1")/data" -mindepth 1 ! -name meta.properties -delete
}

clean() {
    local node
    [ -f "$dir/kafka-peer" ] || [ -z "$(ls -A "$dir" 2>/dev/null)" ] ||
        die "$dir is no cluster of this script: left alone"
    for node in "${NODES[@]}"; do end "$node"; done
    rm -rf "$dir"
}

# Always a new cluster: what an interrupted run left in the directory goes first.
up() {
    local node job id voters='' jobs=()
    command -v java >/dev/null || die "Kafka needs Java 17 or newer"
    clean
    mkdir -p "$dir"
    touch "$dir/kafka-peer"
    trap 'wait; clean' EXIT
    fetch
    cat >"$dir/log4j2.xml" <<'XML'
<Configuration>
<Appenders><Console name="out"><PatternLayout pattern="[%d] %p %m (%c)%n"/></Console></Appenders>
<Loggers><Root level="INFO"><AppenderRef ref="out"/></Root></Loggers>
</Configuration>
XML
    id=$(uuid)
    for node in "${CONTROLLERS[@]}"; do
        voters+=",$(is_combined && echo "${node#10}" || echo "$node")@$(address "$node"):$(uuid)"
    done
    for node in "${NODES[@]}"; do format "$node" "$id" "${voters:1}" & jobs+=($!); done
    for job in "${jobs[@]}"; do wait "$job"; done
    # Controllers first: on few cores, brokers that start with them can time out.
    if ! is_combined; then
        for node in "${CONTROLLERS[@]}"; do start "$node"; done
        for node in "${CONTROLLERS[@]}"; do await_serving "$node"; done
    fi
    for node in "${NODES[@]}"; do if is_broker "$node"; then start "$node"; fi; done
    for node in "${NODES[@]}"; do await_serving "$node"; done
    trap - EXIT
    echo "Kafka $VERSION is up: $(address 1)$(is_single || echo ",$(address 2),$(address 3)")"
}

[ -n "${2:-}" ] || usage
dir=$(realpath -m "$2")
java=(java "-Dlog4j2.configurationFile=$dir/log4j2.xml" -cp "$KAFKA_LIB/*")
case $1 in
    up | single | combined)
        port=${3:-}
        [[ $port =~ ^[1-9][0-9]*$ ]] || usage
        case $1 in single) NODES=(1) ;; combined) NODES=(1 2 3) ;; esac
        up ;;
    fetch) fetch ;;
    pids) for node in "${NODES[@]}"; do running "$node" || true; done ;;
    kill) [[ ${3:-} =~ ^[1-3]$ ]] || usage; end "$3" ;;
    empty) [[ ${4:-} =~ ^[1-3]$ ]] || usage; port=$3; empty "$4" ;;
    reassign)
        [ $# = 4 ] || usage
        port=$3
        tool reassign.ReassignPartitionsCommand --execute --reassignment-json-file "$4" ;;
    start)
        [[ ${3:-} =~ ^[1-3]$ ]] || usage
        ! running "$3" >/dev/null || die "node $3 runs already"
        earlier=$(starts "$3")
        start "$3"
        await_serving "$3" "$earlier" ;;
    clean) clean ;;
    *) usage ;;
esac
