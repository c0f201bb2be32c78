#!/usr/bin/env bash
# Upgrades a `kv` cluster node by node from each old form of cluster.ron, while clients of both releases write:
# upgrade.sh EARLIER [NEW [memory|disk]]
# EARLIER and NEW are directories of programs. NEW is the release build by default. With `disk` it needs root and FUSE.
set -euo pipefail
earlier=$(realpath -e "${1:?the directory of the earlier programs is missing}")
[[ ${3:-memory} =~ ^(memory|disk)$ ]] || { echo "the durability is $3: must be memory or disk" >&2; exit 2; }
EARLIER=$earlier exec "$(dirname "$0")/operations.sh" "${2:-target/release}" "upgrade::${3:-memory}_"
