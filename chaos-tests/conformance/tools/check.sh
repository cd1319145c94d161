# shellcheck shell=bash
# What the stories of Kafka's tools share. LIBS is the folder of their jars.
passed=0 failed=0
out=$(mktemp)
trap 'rm -f "$out"' EXIT

tool() { timeout "${TOOL_TIMEOUT:-60}" java -cp "$LIBS/*" "$@"; }

check() { # name, what the output must contain, command…
    local name=$1 wanted=$2
    shift 2
    if "$@" >"$out" 2>&1 && { [ -z "$wanted" ] || grep -qE -- "$wanted" "$out"; }; then
        passed=$((passed + 1)); echo "  ok    $name"
    else
        failed=$((failed + 1)); echo "  FAIL  $name: wanted /$wanted/ in:"; sed 's/^/        /' "$out"
    fi
}

refused() { ! "$@"; }
