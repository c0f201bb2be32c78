#!/usr/bin/env bash
# Upgrades a `kv` cluster node by node and rotates its key, while clients of both releases write:
# upgrade.sh EARLIER [NEW [memory|disk]]
# EARLIER and NEW are directories of programs. NEW is the release build by default. With `disk` it needs root and FUSE.
set -euo pipefail
earlier=$(realpath -e "${1:?the directory of the earlier programs is missing}")
EARLIER=$earlier DURABILITY=${3:-memory} exec "$(dirname "$0")/operations.sh" "${2:-target/release}" upgrade::under_load
