#!/usr/bin/env bash
# Tests the alert rules and the dashboard with a real Prometheus: alerts.sh [PROGRAMS]
# The default is the release build. Needs root, and installs Debian's prometheus, curl and nftables.
set -euo pipefail
. "$(dirname "$(readlink -f "$0")")/../packages.sh"
install_listed < <(absent curl nft:nftables prometheus promtool:prometheus)
exec "$deploy_directory/tests/operations.sh" "${1:-target/release}" alerts::
