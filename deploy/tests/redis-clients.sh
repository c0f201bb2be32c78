#!/usr/bin/env bash
# Installs redis-py, ioredis and node-redis, and runs them against a cluster with faults: redis-clients.sh [PROGRAMS]
# The default is the release build.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
. "$here/../packages.sh"
tools=$(target_directory)/tools/redis-clients
mkdir -p "$tools"

has_node() { node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' 2>/dev/null && command -v npm >/dev/null; }
PATH=$tools/node/bin:$PATH
if ! has_node && command -v micromamba >/dev/null; then
    micromamba create --quiet --yes --prefix "$tools/node" --channel conda-forge nodejs=26
fi
has_node || missing 'the clients need Node.js 26 or later, with npm. Install them, or micromamba'
install_listed < <(absent openssl)
python_tools "$tools/python" redis==8.2.1
versions=$(sha256sum <"$here/redis-clients/package-lock.json")
if [ "$(cat "$tools/versions" 2>/dev/null)" != "$versions" ]; then
    cp "$here"/redis-clients/package*.json "$tools"
    (cd "$tools" && npm ci --silent --ignore-scripts --no-audit --no-fund)
    echo "$versions" >"$tools/versions"
fi
TOOLS=$tools exec "$here/operations.sh" "${1:-$here/../../target/release}" redis_clients::
