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
builds_an_image() { # images|chart
    case $1 in
        images) [[ -z ${CHECK_IMAGE:-} ]] ;;
        chart) [[ -z ${CHART_IMAGE:-} || (-n ${BEFORE:-} && -z ${CHART_OLD_IMAGE:-}) ]] ;;
    esac
}
# Fetches what a build of the image needs, while the proxy is still set.
if [[ -z ${ALLOW_DYNAMIC:-} ]] && builds_an_image "$1"; then prepare_notices; fi
exec env -u http_proxy -u https_proxy -u HTTP_PROXY -u HTTPS_PROXY -u KUORUM_PROFILE PYTHONDONTWRITEBYTECODE=1 \
    "${CONFORMANCE_DIR:-$checkout/.conformance}/python/bin/python" -u "$checkout/chaos-tests/packages/$1.py" "$2"
