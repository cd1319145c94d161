#!/usr/bin/env bash
# Usage: kill-a-broker.sh [ROUNDS [ALL]], 20 each.
# Kills and freezes each controller under a stream of acks=all writes, which may not pause for a second, and kills the active one ten times: no
# leader may change, and no broker be fenced. Then kills the leader of a partition ROUNDS times under such a stream, each time bringing it back;
# then all six processes at once, again under writes, ALL times, started in one of three orders. Prints what was acknowledged, read, lost, moved
# and out of order after each, and the unclean elections, of which there may be none.
set -euo pipefail
cd "$(dirname "$0")/../.."
make -s build
CLUSTER_DIR=${CHAOS_DIR:-.cluster-chaos} PORT_BASE=${CHAOS_PORT_BASE:-29092} exec "${CARGO_TARGET_DIR:-target}/release/harness" kill-a-broker "$@"
