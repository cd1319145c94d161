#!/usr/bin/env bash
# The local cluster: three nodes on this machine, each a controller and a broker, six processes in all.
# Called by the Makefile, which documents the commands. Law: a process is ended by its pid file and by nothing else.
# HOSTS="ip=namespace ip=namespace ip=namespace" makes each node a host of its own, in a network namespace that is there already.
# SINGLE_NODE=1 makes a new cluster of one node; SET must then lower the replication factors.
# SECURE=1 makes a new cluster with TLS, passwords and ACLs on every port. It needs curl.
# SITES=2 or 3 makes a new cluster whose nodes are in racks, with min.insync.racks=2 (docs/sites.md).
# ARCHIVE=1 gives the cluster an archive in a directory beside its own, which `clean` leaves.
# ANNOTATE=1 adds what kill, stop, start, pause and resume did to the cluster's event history.
# KEEP_SESSION=1 leaves the nodes in the caller's session, so they also end with its terminal.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
CLUSTER_DIR=$(realpath -m "${CLUSTER_DIR:-.cluster}")
BIN_DIR=$(realpath -m "${BIN_DIR:-target/release}")
# The cluster's own port base, fixed when it was made, wins over whatever this call says.
asked_port_base=${PORT_BASE:-9092}
if [ -f "$CLUSTER_DIR/port_base" ]; then PORT_BASE=$(cat "$CLUSTER_DIR/port_base"); else PORT_BASE=$asked_port_base; fi

NODES=(1 2 3)
if [ -f "$CLUSTER_DIR/port_base" ]; then [ ! -f "$CLUSTER_DIR/single_node" ] || NODES=(1)
elif [ -n "${SINGLE_NODE:-}" ]; then NODES=(1); fi

asked_sites=${SITES:-}
if [ -f "$CLUSTER_DIR/port_base" ]; then SITES=$(cat "$CLUSTER_DIR/sites" 2>/dev/null) || true; else SITES=$asked_sites; fi
# The brokers that the cluster is made with. Each of two sites has two, so that it can meet min.insync.replicas alone.
BROKERS=("${NODES[@]}")
[ "$SITES" != 2 ] || BROKERS=(1 2 3 4)
# The site of a process, which is also its rack. Added brokers go to the sites in turn.
site_of() { # role id
    local names=(a b c)
    if [ "$1" = controller ] || [ "$SITES" = 3 ]; then echo "${names[($2 - 1) % 3]}"
    elif [ "$2" -le 4 ]; then echo "${names[($2 - 1) / 2]}"
    else echo "${names[($2 - 1) % 2]}"; fi
}
# What SITES changes in a process's settings, as key=value words.
site_settings() { # role id
    [ -n "$SITES" ] || return 0
    echo "broker.rack=$(site_of "$1" "$2")"
    [ "$1" = controller ] || return 0
    echo min.insync.racks=2
    [ "$SITES" != 2 ] || echo {default,offsets.topic,transaction.state.log}.replication.factor=4
}

HOSTS=${HOSTS:-}
[ ! -f "$CLUSTER_DIR/hosts" ] || HOSTS=$(cat "$CLUSTER_DIR/hosts")
host() { local entry=($HOSTS); entry=${entry[$1 - 1]:-127.0.0.1}; echo "${entry%%=*}"; }
# What a node's programs are started by: nothing, or the entry into its namespace.
enter() { local entry=($HOSTS); [ -z "$HOSTS" ] || echo "ip netns exec ${entry[$1 - 1]#*=}"; }

# Written by `kuorum security init`. A cluster that was made secure stays so.
security=$CLUSTER_DIR/security
is_secure() { [ -f "$CLUSTER_DIR/secure" ]; }
archive=$CLUSTER_DIR-archive
has_archive() { [ -f "$CLUSTER_DIR/archived" ]; }
# SET can name another URL, and the last line of a file wins.
archive_url() { sed -n 's/^archive\.url=//p' "$CLUSTER_DIR"/controller-1/*.properties | tail -n 1; }

die() { printf '%s\n' "$*" >&2; exit 1; }
# Prints a path as one word of a shell command, in quotes if it needs them.
quoted() { if [[ $1 =~ ^[[:alnum:]/._+@-]+$ ]]; then printf '%s' "$1"; else printf '%s' "${1@Q}"; fi; }
# The make variables that differ from their defaults. Every make command that this script suggests includes them.
vars=''
[ "$CLUSTER_DIR" = "$(realpath -m .cluster)" ] || vars+=" CLUSTER_DIR=$(quoted "$CLUSTER_DIR")"
[ "$PORT_BASE" = 9092 ] || vars+=" PORT_BASE=$PORT_BASE"
[ "$BIN_DIR" = "$(realpath -m "${CARGO_TARGET_DIR:-target}/release")" ] || vars+=" BIN_DIR=$(quoted "$BIN_DIR")"
[[ "$PORT_BASE" =~ ^[1-9][0-9]{0,4}$ ]] && [ "$PORT_BASE" -le 65493 ] || die "PORT_BASE=$PORT_BASE is no port from 1 to 65493"
client_port() { echo $((PORT_BASE + $1 - 1)); }
internal_port() { echo $((PORT_BASE + 10 + $1 - 1)); }
http_port() { echo $((PORT_BASE + 20 + $1 - 1)); }
quorum_port() { echo $((PORT_BASE + 30 + $1 - 1)); }
admin_port() { echo $((PORT_BASE + 40 + $1 - 1)); }
home() { echo "$CLUSTER_DIR/$1-$2"; }
first_added=$((${#BROKERS[@]} > 3 ? ${#BROKERS[@]} + 1 : 4))
# Brokers that were added later: they have no controller beside them.
added() { local dir; for dir in "$CLUSTER_DIR"/broker-["$first_added"-9]; do [ ! -d "$dir" ] || echo "${dir##*-}"; done; }
# Every process of the cluster as `role id`, controllers first.
members() { local n; for n in "${NODES[@]}"; do echo "controller $n"; done; for n in "${BROKERS[@]}" $(added); do echo "broker $n"; done; }
site_members() { local role n; while read -r role n; do [ "$(site_of "$role" "$n")" != "$1" ] || echo "$role $n"; done < <(members); } # site
set_hint() { [ ! -s "$CLUSTER_DIR/set" ] || echo " (settings come from SET=\"$(cat "$CLUSTER_DIR/set")\": 'make up$vars SET=' takes them away, another SET replaces them)"; }

bootstrap() { local n out=; for n in "${BROKERS[@]}"; do out+=",$(host "$n"):$(client_port "$n")"; done; echo "${out:1}"; }
admins() { local n out= scheme=http; ! is_secure || scheme=https; for n in "${NODES[@]}"; do out+=",$scheme://$(host "$n"):$(admin_port "$n")"; done; echo "${out:1}"; }
voters() { local n out=; for n in "${NODES[@]}"; do out+=",$n@$(host "$n"):$(quorum_port "$n")"; done; echo "${out:1}"; }

# The pid of a running process of ours, or nothing. A number that now belongs to another program does not count.
running() {
    local dir pid; dir=$(home "$1" "$2")
    [ -f "$dir/pid" ] || return 1
    pid=$(cat "$dir/pid")
    [ -r "/proc/$pid/cmdline" ] || return 1
    # It may end at any moment; then there is nothing to read, and nothing to complain of.
    { tr '\0' '\n' <"/proc/$pid/cmdline"; } 2>/dev/null | grep -qxF "$dir/$1.properties" || return 1
    grep -q '^State:[[:space:]]*Z' "/proc/$pid/status" 2>/dev/null && return 1
    echo "$pid"
}

# Whether a process of ours runs and is stopped by a signal.
paused() { # role id
    local pid
    pid=$(running "$1" "$2") || return 1
    grep -qsE '^State:[[:space:]]*[Tt]' "/proc/$pid/status"
}
# What runs and is paused, a line each, with what makes it go on.
tell_what_is_paused() {
    local role n
    while read -r role n; do
        ! paused "$role" "$n" || echo "$role $n is paused: 'make resume-$role ID=$n$vars' lets it go on"
    done < <(members)
}

# Whether nothing of a process is left. One that dies loses its command line while it still holds its files and their locks, and its
# first thread may be dead before the others.
ended() { # role id
    local pid
    ! running "$1" "$2" >/dev/null || return 1
    pid=$(cat "$(home "$1" "$2")/pid" 2>/dev/null) || return 0
    if grep -qs '^State:[[:space:]]*Z' "/proc/$pid/status"; then [ "$(ls "/proc/$pid/task" 2>/dev/null | wc -l)" -le 1 ]
    else [ ! -e "/proc/$pid" ] || [ -n "$({ tr -d '\0' <"/proc/$pid/cmdline"; } 2>/dev/null)" ]; fi
}

await_exit() { # role id seconds
    local deadline=$((SECONDS + $3))
    until ended "$1" "$2"; do
        [ $SECONDS -lt $deadline ] || return 1
        sleep 0.02
    done
}

listens() { (exec 3<>"/dev/tcp/$1/$2") 2>/dev/null; } # host port

http_get() { # host port path
    local status
    if is_secure; then
        # The password goes through a pipe, so that it is not in the process list.
        sed -n 's/^sasl.password=\(.*\)/user = "admin:\1"/p' "$security/admin.librdkafka.properties" |
            curl -q --silent --include --max-time 5 --noproxy '*' --config - --cacert "$security/ca.pem" "https://$1:$2$3"
        return
    fi
    exec 3<>"/dev/tcp/$1/$2" 2>/dev/null || return 1
    printf 'GET %s HTTP/1.0\r\nHost: %s:%s\r\nConnection: close\r\n\r\n' "$3" "$1" "$2" >&3
    timeout 3 cat <&3 || { exec 3>&-; return 1; }
    exec 3>&-
}

# The first call also creates the authority and the administrator.
issue_certificate() { # id
    [ ! -f "$security/nodes/node-$1/node.pem" ] || return 0
    [ -x "$BIN_DIR/kuorum" ] || die "there is no $BIN_DIR/kuorum: run 'make build' once"
    "$BIN_DIR/kuorum" security init --dir "$security" --nodes "node-$1=$(host "$1")" >/dev/null
}

# A log names users and topics, so only its owner may read a new one.
create_log() { (umask 077; : >>"$1/log"); } # directory

render() { # role id [file]
    local role=$1 n=$2 dir file word key data
    dir=$(home "$role" "$n"); file=${3:-"$dir/$role.properties"}
    mkdir -p "$dir"
    cat "$here/config/$role.properties" >"$file.tmp"
    if is_secure; then
        issue_certificate "$n"
        cat "$security/nodes/node-$n/security.properties" >>"$file.tmp"
    fi
    ! has_archive || printf 'archive.url=file://%s\n' "$archive" >>"$file.tmp"
    for word in $(site_settings "$role" "$n"; [ ! -s "$CLUSTER_DIR/set" ] || cat "$CLUSTER_DIR/set"); do
        key=${word%%=*}
        grep -vE "^${key//./\\.}=" "$file.tmp" >"$file.tmp2" || true
        printf '%s\n' "$word" >>"$file.tmp2"
        mv "$file.tmp2" "$file.tmp"
    done
    # In sed's replacement text, & and the delimiter | must be escaped.
    data=$(sed 's/[&|]/\\&/g' <<<"$dir/data")
    # Last, so that SET may use the placeholders too.
    sed -i -e "s|@NODE_ID@|$n|g" -e "s|@HOST@|$(host "$n")|g" -e "s|@DATA_DIR@|$data|g" \
        -e "s|@CLIENT_PORT@|$(client_port "$n")|g" -e "s|@INTERNAL_PORT@|$(internal_port "$n")|g" \
        -e "s|@HTTP_PORT@|$(http_port "$n")|g" -e "s|@QUORUM_PORT@|$(quorum_port "$n")|g" \
        -e "s|@ADMIN_PORT@|$(admin_port "$n")|g" -e "s|@VOTERS@|$(voters)|g" \
        "$file.tmp"
    chmod 600 "$file.tmp"
    mv "$file.tmp" "$file"
}

format() { # role id
    local dir said users=(); dir=$(home "$1" "$2")
    [ "$1" != controller ] || ! is_secure || users=(--add-scram-file "$security/admin.scram")
    [ -x "$BIN_DIR/kuorum-$1" ] || die "there is no $BIN_DIR/kuorum-$1: run 'make build' once"
    said=$("$BIN_DIR/kuorum-$1" format --config "$dir/$1.properties" "--cluster-id=$(cat "$CLUSTER_DIR/cluster_id")" "${users[@]}" 2>&1) ||
        die "could not format $1 $2: $said$(set_hint)"
    create_log "$dir"
    printf '%s %s\n' "$(date -u +%FT%T.%6NZ)" "$said" >>"$dir/log"
}

# Keeps SET for every start from now on, unless the programs refuse it: they say so when they are to format a disk, here one on trial.
keep_settings() {
    local role said before text trial="$CLUSTER_DIR/trial"
    before=$(cat "$CLUSTER_DIR/set" 2>/dev/null) || true
    (umask 077; printf '%s\n' "$SET" >"$CLUSTER_DIR/set") # It can hold passwords.
    mkdir -p "$trial"
    for role in controller broker; do
        [ -x "$BIN_DIR/kuorum-$role" ] || continue
        render $role 1 "$trial/$role.properties"
        text=$(<"$trial/$role.properties")
        text=${text//"$(home $role 1)/data"/"$trial/$role"}
        printf '%s\n' "$text" >"$trial/$role.properties"
        said=$("$BIN_DIR/kuorum-$role" format --config "$trial/$role.properties" "--cluster-id=$(cat "$CLUSTER_DIR/cluster_id")" 2>&1) && continue
        rm -rf "$trial" "$CLUSTER_DIR/set"
        [ -z "$before" ] || (umask 077; printf '%s\n' "$before" >"$CLUSTER_DIR/set")
        [ -z "$fresh" ] || forget
        die "SET=\"$SET\" is refused, and nothing has changed: ${said#*"$trial/$role.properties: "}"
    done
    rm -rf "$trial"
}

# Whether a process is past setsid and ip. During each exec its command line is empty, as if it had ended.
is_program() { # role id
    local pid name
    pid=$(running "$1" "$2") || return 1
    { read -rd '' name <"/proc/$pid/cmdline"; } 2>/dev/null && [ "$name" != setsid ] && [ "$name" != ip ]
}

declare -A logged # how long the log was before a process was started
start_one() { # role id
    local role=$1 n=$2 dir port
    dir=$(home "$role" "$n")
    # What programs of the chaos build keep there (docs/testing.md); others do not look.
    if [ -d "$dir/chaos" ]; then export KUORUM_CHAOS_DIR="$dir/chaos"; else unset KUORUM_CHAOS_DIR; fi
    [ -f "$dir/$role.properties" ] || die "there is no $role $n in $CLUSTER_DIR: run 'make up$vars' first"
    ! paused "$role" "$n" || die "$role $n runs and is paused: 'make resume-$role ID=$n$vars' lets it go on"
    running "$role" "$n" >/dev/null && { echo "$role $n already runs (pid $(cat "$dir/pid"))"; return 0; }
    [ -x "$BIN_DIR/kuorum-$role" ] || die "there is no $BIN_DIR/kuorum-$role: run 'make up' once, it builds"
    create_log "$dir"
    logged[$role$n]=$(stat -c %s "$dir/log" 2>/dev/null || echo 0)
    (
        # What this script or its caller has open is not the program's: a lock of theirs would be held until the cluster goes down.
        for fd in /proc/self/fd/*; do fd=${fd##*/}; [ "$fd" -le 2 ] || eval "exec $fd>&-"; done
        # shellcheck disable=SC2046 # nothing, or words
        exec $([ -n "${KEEP_SESSION:-}" ] || echo setsid) $(enter "$n") "$BIN_DIR/kuorum-$role" run --config "$dir/$role.properties"
    ) >>"$dir/log" 2>&1 </dev/null &
    local pid=$!
    disown "$pid" # nobody waits for it, nor tells of its end
    echo "$pid" >"$dir/pid"
    # Until it has become the program, its command line is still this script's.
    while [ -r "/proc/$pid/cmdline" ] && ! is_program "$role" "$n" && ! grep -q '^State:[[:space:]]*Z' "/proc/$pid/status" 2>/dev/null; do sleep 0.01; done
}

did_not_start() { # role id
    local log; log=$(tail -c "+$((${logged[$1$2]:-0} + 1))" "$(home "$1" "$2")/log" | tail -n 3)
    printf '%s\n' "$log" >&2
    # A new cluster that cannot have its ports must not keep them.
    case $log in *"Address already in use"*) [ -z "${fresh:-}" ] || {
        forget; die "$1 $2 did not start: one of its ports is taken. Choose others: add PORT_BASE=19092 to what you called make with"; } ;; esac
    die "$1 $2 did not start$(set_hint)"
}

# Ends what runs, and deletes what this script has made.
forget() {
    local n r pid
    for n in "${BROKERS[@]}" $(added); do for r in broker controller; do
        # It may be about to end by itself.
        pid=$(running $r "$n") || continue
        kill -KILL "$pid" 2>/dev/null || true
        await_exit $r "$n" 10 || die "$r $n is still there 10 s after SIGKILL"
    done; done
    ! is_secure || rm -rf "$security"
    rm -rf "$CLUSTER_DIR"/{broker,controller}-[1-9] "$CLUSTER_DIR"/{port_base,single_node,sites,secure,archived,hosts,cluster_id,set}
    rmdir "$CLUSTER_DIR" 2>/dev/null || true
}

await_bound() { # role id
    local role=$1 n=$2 ports port deadline=$((SECONDS + 10))
    if [ "$role" = broker ]; then ports="$(client_port "$n") $(internal_port "$n") $(http_port "$n")"
    else ports="$(quorum_port "$n") $(admin_port "$n")"; fi
    for port in $ports; do
        until listens "$(host "$n")" "$port"; do
            running "$role" "$n" >/dev/null || did_not_start "$role" "$n"
            [ $SECONDS -lt $deadline ] || die "$role $n did not bind port $port in 10 s: see $(home "$role" "$n")/log"
            sleep 0.02
        done
    done
    # Somebody else may hold the port: then ours has ended, or is about to.
    running "$role" "$n" >/dev/null || did_not_start "$role" "$n"
}

stop_one() { # role id
    local pid
    pid=$(running "$1" "$2") || return 0
    kill -CONT "$pid" 2>/dev/null || true
    kill -TERM "$pid" 2>/dev/null || true
    await_exit "$1" "$2" 60 || die "$1 $2 (pid $pid) has not stopped within 60 s"
}

stop_or_say() { # role id
    if running "$1" "$2" >/dev/null; then stop_one "$1" "$2"; echo "$1 $2 is stopped"; else echo "$1 $2 does not run"; fi
}

# The processes that a command names, as `role id`, controllers first.
processes() { # broker|controller|node|site id
    case $1 in
        site) site_members "$2" ;;
        node) printf '%s\n' "controller $2" "broker $2" ;;
        *) echo "$1 $2" ;;
    esac
}

# What runs of a node or a site, or the one process that was named: `role id role id`.
named() { # broker|controller|node|site id
    local role n out=()
    case $1 in broker|controller) echo "$1 $2"; return ;; esac
    while read -r role n; do ! running "$role" "$n" >/dev/null || out+=("$role" "$n"); done < <(processes "$1" "$2")
    [ ${#out[@]} -gt 0 ] || [ "$1" = site ] || die "neither controller $2 nor broker $2 runs"
    [ ${#out[@]} -gt 0 ] || die "no process of site $2 runs"
    echo "${out[@]}"
}

signal_all() { # signal role id, as often as you like
    local signal=$1 pid; shift
    while [ $# -gt 0 ]; do
        pid=$(running "$1" "$2") || die "$1 $2 does not run"
        kill "-$signal" "$pid"; shift 2
    done
}

kill_all() { # role id, as often as you like: all at the same moment
    local victims=("$@") pid pids=()
    while [ $# -gt 0 ]; do
        pid=$(running "$1" "${2:-}") || die "$1 ${2:-} does not run"
        pids+=("$pid"); shift 2
    done
    # Who must hit a moment says when, with a line.
    [ -z "${ON_WORD:-}" ] || { echo ready; read -r _; }
    kill -KILL "${pids[@]}"
    set -- "${victims[@]}"
    while [ $# -gt 0 ]; do
        await_exit "$1" "$2" 10 || die "$1 $2 is still there 10 s after SIGKILL"
        shift 2
    done
}

each() { # function broker|controller|node|site id
    local role n
    while read -r role n; do "$1" "$role" "$n"; done < <(processes "$2" "$3")
}

# How many brokers the active controller calls active, and whether it calls the cluster healthy.
cluster_is_healthy() {
    local n body
    # After all were killed, health describes the old processes until the new ones have registered.
    for n in "${BROKERS[@]}"; do
        case $(http_get "$(host "$n")" "$(http_port "$n")" /readyz 2>/dev/null) in HTTP/1.?\ 503*) return 1 ;; esac
    done
    for n in "${NODES[@]}"; do
        body=$(http_get "$(host "$n")" "$(admin_port "$n")" /api/v1/cluster/health 2>/dev/null | tr -d ' \r\n') || continue
        # Waiting cures neither a security setting nor an application's problem.
        [[ $body == *'"healthy":'* ]] || continue
        grep -o '"code":"[A-Z_]*"' <<<"${body%%\"notes\":*}" |
            grep -Ev -e 'NODE_PORTS_OPEN|TRUST_STORE_UNUSABLE|LOGINS_FAILING' \
                -e 'SHARE_KEYS_BLOCKED|DEAD_LETTERS_FAILING|MIRROR_SOURCE_GREW|MIRROR_GROUP_CONFLICT' >/dev/null && continue
        body=$(http_get "$(host "$n")" "$(admin_port "$n")" /api/v1/brokers 2>/dev/null | tr -d ' \r\n') || continue
        [ "$(grep -o '"state":"active"' <<<"$body" | wc -l)" -ge "$(members | grep -c broker)" ] && return 0
    done
    return 1
}

# Whether a controller reports brokers whose logs another quorum created. Waiting does not cure that.
has_foreign_brokers() {
    local n body
    for n in "${NODES[@]}"; do
        body=$(http_get "$(host "$n")" "$(admin_port "$n")" /api/v1/cluster/health 2>/dev/null) || continue
        case $body in *BROKERS_OF_ANOTHER_QUORUM*) return 0 ;; esac
    done
    return 1
}

# Ports that the kernel may give to anybody's outgoing connections are sometimes taken when a process is to bind them.
warn_of_ephemeral_ports() {
    local low high last=$((PORT_BASE + 42))
    [ -z "$HOSTS" ] && read -r low high 2>/dev/null </proc/sys/net/ipv4/ip_local_port_range || return 0
    [ "$last" -lt "$low" ] || [ "$PORT_BASE" -gt "$high" ] ||
        echo "warning: of the ports $PORT_BASE to $last some lie in $low to $high, from where this machine takes ports for outgoing connections: one may be taken when a process starts. A PORT_BASE up to $((low - 43)) avoids that" >&2
}

# Fails if the cluster's directory was deleted while its processes ran. Their pid files are gone, so this script does not end them.
refuse_orphans() {
    local pids
    [ ! -f "$CLUSTER_DIR/port_base" ] || return 0
    # The patterns come through a pipe, so that grep does not find its own command line.
    pids=$(printf '%s\n' "$CLUSTER_DIR"/controller-{1..3}/controller.properties "$CLUSTER_DIR"/broker-{1..9}/broker.properties |
        grep -lsxzF -f - /proc/[0-9]*/cmdline | cut -d/ -f3 | paste -sd ' ') || true
    [ -z "$pids" ] || die "the cluster in $CLUSTER_DIR was deleted, but its processes still run. To end them: kill -KILL $pids"
}

# What a failed `up` leaves behind.
tell_what_runs() {
    local role n count=0
    while read -r role n; do running "$role" "$n" >/dev/null && count=$((count + 1)); done < <(members)
    [ $count = 0 ] || echo "$count process(es) of the cluster in $CLUSTER_DIR run: 'make down$vars' stops them, 'make up$vars' tries again" >&2
}

add_archive() {
    local role n
    while read -r role n; do
        ! running "$role" "$n" >/dev/null || die "ARCHIVE=1 needs a restart: run 'make down$vars' first"
    done < <(members)
    # Restore points contain the users' credentials.
    (umask 077; mkdir -p "$archive")
    touch "$CLUSTER_DIR/archived"
}

up() {
    local n role fresh='' started='' asleep
    [[ "${SECURE:-}" =~ ^[01]?$ ]] || die "SECURE=$SECURE is neither 1 nor 0"
    [[ "${ARCHIVE:-}" =~ ^[01]?$ ]] || die "ARCHIVE=$ARCHIVE is neither 1 nor 0"
    [[ $asked_sites =~ ^[23]?$ ]] || die "SITES=$asked_sites is neither 2 (two sites and a tie-breaker) nor 3 (three zones)"
    [ -z "$SITES" ] || [ ${#NODES[@]} != 1 ] || die "a single node cannot be in $SITES sites: leave out SITES or SINGLE_NODE"
    [ "$SITES" != 2 ] || [ -z "$HOSTS" ] || die "HOSTS puts broker 2 and controller 2 on one host, but SITES=2 puts them in different sites: leave out one of the two"
    if [ "${SECURE:-}" = 1 ] || is_secure; then command -v curl >/dev/null || die "a secure local cluster needs curl: install it"; fi
    # log.dirs is a comma-separated list, and a backslash begins an escape in a properties file.
    [[ $CLUSTER_DIR != *[,\\]* ]] || die "the path $CLUSTER_DIR contains a comma or a backslash, so brokers cannot keep their logs there: choose another directory with CLUSTER_DIR=path (for a tour, TOUR_DIR=path)"
    mkdir -p "$CLUSTER_DIR"
    exec 9<"$CLUSTER_DIR"
    flock -n 9 || die "another 'make up' is at work in $CLUSTER_DIR"
    if [ -f "$CLUSTER_DIR/cluster_id" ]; then
        [ "$asked_port_base" = 9092 ] || [ "$asked_port_base" = "$PORT_BASE" ] ||
            die "the cluster in $CLUSTER_DIR was made with PORT_BASE=$PORT_BASE and keeps it: choose another CLUSTER_DIR, or delete this one and all its data with 'make clean$vars'"
        [ -z "${SECURE:-}" ] || [ "$SECURE" = "$(is_secure && echo 1 || echo 0)" ] ||
            die "the cluster in $CLUSTER_DIR was made $(is_secure && echo with || echo without) SECURE=1 and stays so: choose another CLUSTER_DIR, or delete this one and all its data with 'make clean$vars'"
        [ -z "$asked_sites" ] || [ "$asked_sites" = "$SITES" ] ||
            die "the cluster in $CLUSTER_DIR was made $([ -n "$SITES" ] && echo "with SITES=$SITES" || echo without SITES) and stays so: choose another CLUSTER_DIR, or delete this one and all its data with 'make clean$vars'"
    else
        [ "${SECURE:-}" != 1 ] || touch "$CLUSTER_DIR/secure"
        [ -z "$SITES" ] || echo "$SITES" >"$CLUSTER_DIR/sites"
        [ -n "$(ls -d "$CLUSTER_DIR"/*-[1-9] 2>/dev/null)" ] || fresh=yes
        echo "$PORT_BASE" >"$CLUSTER_DIR/port_base"
        [ ${#NODES[@]} != 1 ] || touch "$CLUSTER_DIR/single_node"
        [ -z "$HOSTS" ] || printf '%s\n' "$HOSTS" >"$CLUSTER_DIR/hosts"
        # An id that began with a dash would look like an option.
        head -c 16 /dev/urandom | base64 | tr '+/' '-_' | cut -c1-22 | sed 's/^-/A/' >"$CLUSTER_DIR/cluster_id"
    fi
    [ "${ARCHIVE:-}" != 0 ] || ! has_archive ||
        die "the cluster in $CLUSTER_DIR keeps its archive, which may have the only copy of old records"
    [ "${ARCHIVE:-}" != 1 ] || has_archive || add_archive
    if [ -n "${SET:-}" ]; then keep_settings
    elif [ -n "${SET_CLEARED:-}" ]; then rm -f "$CLUSTER_DIR/set"; fi
    warn_of_ephemeral_ports
    # A paused process would be waited for in vain.
    asleep=$(tell_what_is_paused)
    [ -z "$asleep" ] || die "$asleep"
    trap '[ $? = 0 ] || tell_what_runs' EXIT
    # Without this, the EXIT trap would see status 0 after Ctrl-C, and would not report the nodes that keep running.
    trap 'exit 130' INT
    # Not in a pipe: `die` ends all of it.
    while read -r role n; do
        running "$role" "$n" >/dev/null && continue
        render "$role" "$n"
        [ -d "$(home "$role" "$n")/data" ] || format "$role" "$n"
    done < <(members)
    while read -r role n; do running "$role" "$n" >/dev/null || { start_one "$role" "$n"; started=yes; }; done < <(members)
    while read -r role n; do await_bound "$role" "$n"; done < <(members)
    local deadline=$((SECONDS + 60)) settled=$((SECONDS + 5))
    until cluster_is_healthy; do
        if [ $SECONDS -ge $settled ] && has_foreign_brokers; then
            die "brokers refuse these controllers, because another quorum created their logs. Nothing was deleted: 'make status$vars' says what to do"
        fi
        [ $SECONDS -lt $deadline ] || die "the cluster is not healthy after 60 s: 'make status$vars' and 'make logs$vars' say more"
        sleep 0.05
    done
    while read -r role n; do await_bound "$role" "$n"; done < <(members)
    trap - EXIT
    if [ -n "$fresh" ]; then echo "A new cluster in $CLUSTER_DIR is up."
    elif [ -n "$started" ]; then echo "The cluster in $CLUSTER_DIR is up again."
    else
        echo "The cluster in $CLUSTER_DIR was up already."
        [ -z "${SET:-}${SET_CLEARED:-}" ] || echo "SET is noted: it takes effect after 'make down$vars' and 'make up$vars'." >&2
    fi
    # What `kuorum` takes for granted is the usual ports.
    local where=''
    [ "$PORT_BASE" = 9092 ] || where="  export KUORUM_BOOTSTRAP=$(bootstrap) KUORUM_ADMIN=$(admins)"$'\n'
    local login=''
    if is_secure; then
        where="  export \$(make -s env$vars)"$'\n'
        # The shell would split a path with spaces in the output of `make env`.
        [[ $security != *[[:space:]]* ]] ||
            where="  export KUORUM_BOOTSTRAP=$(bootstrap) KUORUM_ADMIN=$(admins) KUORUM_COMMAND_CONFIG=$(quoted "$security/admin.properties")"$'\n'
        login=$'\n'"  Log in with:    $security/admin.properties (kuorum, Java) or admin.librdkafka.properties"
    fi
    local kuorum; kuorum=$(quoted "$BIN_DIR/kuorum")
    local first="  $kuorum topics create payments --partitions 3"
    [ -n "$fresh" ] || first="  $kuorum topics list"
    local victim='broker ID=1' afterwards='then produce and consume again'
    [ -z "$SITES" ] || victim='site SITE=b'
    [ "$SITES" != 2 ] || afterwards="writes stop, and 'make status' says how to go on (docs/sites.md)"
    cat <<TXT

  Kafka clients:  $(bootstrap)
  Admin API:      $(admins)$login
  Web page:       $(admins | cut -d, -f1)/$(! has_archive || printf '\n  Archive:        %s' "$(archive_url)")

Try next:
$where$first
  echo 'user_10|{"amount": 50000}' | $kuorum produce -t payments -k '|'
  $kuorum consume -t payments -e
  make kill-$victim$vars      # $afterwards
  make start-$victim$vars
  make status$vars
TXT
}

add() { # broker id
    [ ! -d "$(home broker "$1")" ] || die "broker $1 was added already: 'make start-broker ID=$1$vars' starts it"
    [ -z "$SITES" ] || [ -z "${SITE:-}" ] || [ "$SITE" = "$(site_of broker "$1")" ] ||
        die "broker $1 belongs to site $(site_of broker "$1"), not $SITE: added brokers go to the sites in turn, by their ID"
    render broker "$1"; format broker "$1"; start_one broker "$1"; await_bound broker "$1"
    echo "Broker $1 runs${SITES:+ in site $(site_of broker "$1")}. Once 'kuorum brokers list' shows it as active, partitions can be moved to it: kuorum reassignments plan --topics … --brokers …"
}

# A wiped controller has no vote until it has been replaced.
has_vote() { [ -f "$(home controller "$1")/data/vote" ]; } # id

wipe_data() { # role id
    local n others=0
    if [ "$1" = controller ]; then
        for n in "${NODES[@]}"; do [ "$n" = "$2" ] || ! has_vote "$n" || others=$((others + 1)); done
        [ $((2 * others)) -gt ${#NODES[@]} ] || die "without the data of controller $2 the others are no majority, so it could not be replaced"
    fi
    rm -rf "$(home "$1" "$2")/data"; format "$1" "$2"
}

wipe_controller() { # id
    ! running controller "$1" >/dev/null || die "controller $1 runs: 'make stop-controller ID=$1$vars' or 'make kill-controller ID=$1$vars' first"
    wipe_data controller "$1"
    echo "The data of controller $1 are gone. 'make replace-controller ID=$1$vars' starts it and makes it a voter again"
}

site_controller() { site_members "$1" | sed -n 's/^controller //p'; } # site

wipe_site() { # site
    local role n
    while read -r role n; do
        ! running "$role" "$n" >/dev/null || die "$role $n of site $1 runs: 'make stop-site SITE=$1$vars' or 'make kill-site SITE=$1$vars' first"
    done < <(site_members "$1")
    # The controller comes first, so nothing is deleted if it may not be wiped.
    each wipe_data site "$1"
    echo "The data of site $1 are gone. 'make start-site SITE=$1$vars' starts it empty, and 'make replace-controller ID=$(site_controller "$1")$vars' then makes its controller a voter again"
}

# Stops the brokers first, because they need a controller to hand over their leaderships.
stop_site() { # site
    local role n
    while read -r role n; do stop_or_say "$role" "$n"; done < <(site_members "$1" | sort -s -k1,1)
}

replace_controller() { # id
    [ -x "$BIN_DIR/kuorum" ] || die "there is no $BIN_DIR/kuorum: run 'make build' once"
    running controller "$1" >/dev/null || start_one controller "$1"
    await_bound controller "$1"
    ! is_secure || export KUORUM_COMMAND_CONFIG=$security/admin.properties
    "$BIN_DIR/kuorum" --admin "$(admins)" quorum replace "$1"
}

status() {
    local n role pid state rack='' addresses health
    [ -f "$CLUSTER_DIR/port_base" ] || { echo "There is no cluster in $CLUSTER_DIR: 'make up$vars' makes one."; return 0; }
    # Only a cluster with sites has the column of racks.
    local row="%-6s %-12s %-${SITES:+6}s%-10s %-8s %s\n"
    # shellcheck disable=SC2059 # the format is ours
    printf "$row" node process "${SITES:+rack}" state pid addresses
    while read -r n role; do
        if pid=$(running "$role" "$n"); then
            state=running
            ! paused "$role" "$n" || state=paused
        else pid=-; state=stopped; fi
        # SET can name another rack, so the process's file decides.
        [ -z "$SITES" ] || rack="$(sed -n 's/^broker\.rack=//p' "$(home "$role" "$n")/$role.properties" 2>/dev/null || true) "
        if [ "$role" = broker ]; then addresses="clients $(host "$n"):$(client_port "$n"), http $(http_port "$n")"
        else addresses="quorum $(host "$n"):$(quorum_port "$n"), admin $(admin_port "$n")"; fi
        # shellcheck disable=SC2059 # the format is ours
        printf "$row" "$n" "$role" "$rack" $state "$pid" "$addresses"
    done < <(members | awk '{ print $2, ($1 == "broker" ? "2" : "1"), $1 }' | sort -s -k1,1n -k2,2n | awk '{ print $1, $3 }')
    echo
    for n in "${NODES[@]}"; do
        if running controller "$n" >/dev/null && health=$(http_get "$(host "$n")" "$(admin_port "$n")" /api/v1/cluster/health 2>/dev/null | tr -d '\r' | sed '1,/^$/d') && [ -n "$health" ]; then
            if [ -x "$BIN_DIR/kuorum" ]; then
                # Code 4 says that the cluster is not healthy; so do its words.
                ! is_secure || export KUORUM_COMMAND_CONFIG=$security/admin.properties
                "$BIN_DIR/kuorum" --admin "$(admins)" --timeout 10 status || true
            else
                # A reason a line, as it comes.
                echo "health: ${health//,\{\"code\"/,$'\n'  \{\"code\"}"
            fi
            return 0
        fi
    done
    echo "health: unknown, no controller answers"
}

logs() {
    local n role
    [ -f "$CLUSTER_DIR/port_base" ] || die "there is no cluster in $CLUSTER_DIR"
    # A line without a time belongs to the one before it.
    for n in "${BROKERS[@]}" $(added); do for role in controller broker; do
        [ ! -f "$(home $role "$n")/log" ] || awk -v who="$role-$n" '
            /^[0-9][0-9][0-9][0-9]-[0-9][0-9]-[0-9][0-9]T/ { at = $1; sub(/^[^ ]+ /, "") }
            /^[{]"timestamp":"/ { at = substr($0, 15, index(substr($0, 15), "\"") - 1) }
            { print at, who, $0 }' "$(home $role "$n")/log"
    done; done | sort -s -k1,1
}

# Adds an annotation through the controllers that can answer. A failure does not fail the action itself.
annotate() { # verb broker|controller|node|site id milliseconds
    local n urls awake='' about=()
    IFS=, read -ra urls <<<"$(admins)"
    for n in "${NODES[@]}"; do
        ! running controller "$n" >/dev/null || paused controller "$n" || awake+=",${urls[n - 1]}"
    done
    [ -n "$awake" ] && [ -x "$BIN_DIR/kuorum" ] || return 0
    case $2 in broker|node) about+=(--broker "$3") ;; esac
    case $2 in controller|node) about+=(--controller "$3") ;; esac
    ! is_secure || export KUORUM_COMMAND_CONFIG=$security/admin.properties
    local kuorum=("$BIN_DIR/kuorum" --admin "${awake:1}" --timeout 3)
    # The read waits until a controller is active. A change sent to one that has just stopped would not be retried.
    { "${kuorum[@]}" events -n 1 && "${kuorum[@]}" events annotate "$1 $2 $3" --at "$4" "${about[@]}"; } \
        >/dev/null 2>&1 || echo "note: no controller took the annotation, so the history will not show this" >&2
}

began=$(date +%s%3N)
command=${1:-}; what=${2:-}; id=${3:-}
case $command in kill|stop|start|pause|resume|wipe|replace|add)
    [[ "$what" =~ ^(broker|controller|node|site)$ ]] || die "$command what? Say broker, controller, node or site"
    if [ $command = add ]; then { [ "$what" = broker ] && [[ "$id" =~ ^[$first_added-9]$ ]]; } || die "ID=$id cannot be added: a local cluster takes brokers up to 9, so say ID=$first_added to ID=9"
    elif [ "$what" = site ]; then
        [ -f "$CLUSTER_DIR/port_base" ] || die "there is no cluster in $CLUSTER_DIR: run 'make up SITES=2$vars' first"
        [ -n "$SITES" ] || die "the cluster in $CLUSTER_DIR has no sites: 'make up SITES=2' makes one that has, in another CLUSTER_DIR or after 'make clean$vars'"
        [[ "$id" =~ ^[abc]$ ]] || die "which site?${id:+ There is no site $id.} Say SITE=a, SITE=b or SITE=c"
    else [[ "$id" =~ ^[1-3]$ ]] || grep -qxF "$what $id" <<<"$(members)" || {
        ids=("${NODES[@]}"); [ "$what" != broker ] || ids=("${BROKERS[@]}" $(added))
        list=$(printf ', ID=%s' "${ids[@]:0:${#ids[@]}-1}"); die "which $what?${id:+ There is no $what $id.} Say ${list:2} or ID=${ids[-1]}"; }; fi
    [ -f "$CLUSTER_DIR/port_base" ] || die "there is no cluster in $CLUSTER_DIR: run 'make up$vars' first" ;;
esac
case $command in up|down|clean) refuse_orphans ;; esac
case $command in
    up) up ;;
    add) add "$id" ;;
    down) for n in "${BROKERS[@]}" $(added); do stop_one broker "$n" & done; wait; for n in "${NODES[@]}"; do stop_one controller "$n"; done
          [ ! -f "$CLUSTER_DIR/port_base" ] || echo "The cluster in $CLUSTER_DIR is stopped and keeps its data." ;;
    clean) [ ! -e "$CLUSTER_DIR" ] || [ -f "$CLUSTER_DIR/port_base" ] || [ -z "$(ls -A "$CLUSTER_DIR")" ] || die "$CLUSTER_DIR is not a cluster directory: left alone"
           [ ! -f "$CLUSTER_DIR/port_base" ] || said="The cluster in $CLUSTER_DIR is deleted, with its data."
           ! has_archive || said+=" Its archive stays in $archive."
           # Whatever `up` started after this would be left behind.
           [ -z "${said:-}" ] || { exec 9<"$CLUSTER_DIR"; flock -n 9 || die "a 'make up' is at work in $CLUSTER_DIR: end it first"; }
           forget; rm -rf "$CLUSTER_DIR"; [ -z "${said:-}" ] || echo "$said" ;;
    status) status ;;
    logs) logs ;;
    env) printf 'KUORUM_BOOTSTRAP=%s\nKUORUM_ADMIN=%s\n' "$(bootstrap)" "$(admins)"
         ! is_secure || printf 'KUORUM_COMMAND_CONFIG=%s\n' "$security/admin.properties" ;;
    variables) printf '%s\n' "$vars" ;;
    # shellcheck disable=SC2086 # pairs of words
    kill) if [[ $what =~ ^(node|site)$ ]]; then victims=$(named "$what" "$id"); kill_all $victims; else kill_all "${@:2}"; fi; echo "$what $id was killed" ;;
    stop) if [ "$what" = site ]; then stop_site "$id"; else each stop_or_say "$what" "$id"; fi ;;
    start) each start_one "$what" "$id"; each await_bound "$what" "$id"; echo "$what $id runs"
           [ "$what" != site ] || has_vote "$(site_controller "$id")" ||
               echo "Its controller is empty: 'make replace-controller ID=$(site_controller "$id")$vars' makes it a voter again" ;;
    # shellcheck disable=SC2086 # pairs of words
    pause|resume) [ $command = pause ] && signal=STOP || signal=CONT
                  victims=$(named "$what" "$id"); signal_all $signal $victims; echo "$what $id ${command%e}ed" ;;
    replace) [ "$what" = controller ] || die "only a controller is replaced: a wiped broker just starts again"
             replace_controller "$id" ;;
    wipe) [ "$what" != node ] || die "wipe what? Say broker, controller or site"
          [ "$what" != site ] || { wipe_site "$id"; exit; }
          [ "$what" = broker ] || { wipe_controller "$id"; exit; }
          running broker "$id" >/dev/null && die "broker $id runs: 'make stop-broker ID=$id$vars' or 'make kill-broker ID=$id$vars' first"
          # An added one is gone with its data; 'make add-broker' begins it anew.
          if [ "$id" -lt $first_added ]; then
              wipe_data broker "$id"
              echo "The data of broker $id are gone. After 'make start-broker ID=$id$vars' it copies what others have"
          else
              rm -rf "$(home broker "$id")"
              echo "Broker $id and its data are gone. 'make add-broker ID=$id$vars' begins it anew and copies what is assigned to it. To go on without it, move that to others, and have it forgotten: kuorum brokers unregister $id"
          fi ;;
    *) die "usage: cluster.sh up|down|clean|status|logs|env|kill|stop|start|pause|resume|wipe|replace|add [broker|controller|node ID, or site NAME]" ;;
esac
case $command in
    kill|stop|start|pause|resume) [ -z "${ANNOTATE:-}" ] || annotate "$command" "$what" "$id" "$began" ;;
esac
