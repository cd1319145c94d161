#!/usr/bin/env bash
# Runs images.py or chart.py with the librdkafka of the conformance suite.
#
#   chaos-tests/packages/run.sh images|chart PROGRAMS
set -euo pipefail
# shellcheck source=deploy/package/common.sh
source "$(dirname "$0")/../../deploy/package/common.sh"

[[ $# == 2 && $1 =~ ^(images|chart)$ ]] || die "usage: run.sh images|chart PROGRAMS"
need_programs "$2" kuorum kuorum-server
"$checkout/chaos-tests/conformance/install.sh" librdkafka
if [[ $1 == images && ${PARTS:-testcontainers} == *testcontainers* ]]; then
    "$checkout/chaos-tests/packages/modules/install.sh"
fi
# Fetches what a build of the image needs, while the proxy is still set.
[[ -n ${CHART_IMAGE:-}${CHECK_IMAGE:-}${ALLOW_DYNAMIC:-} ]] || prepare_notices
exec env -u http_proxy -u https_proxy -u HTTP_PROXY -u HTTPS_PROXY -u KUORUM_PROFILE PYTHONDONTWRITEBYTECODE=1 \
    "${CONFORMANCE_DIR:-$checkout/.conformance}/python/bin/python" -u "$checkout/chaos-tests/packages/$1.py" "$2"
