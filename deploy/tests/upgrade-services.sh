#!/usr/bin/env bash
# Upgrades each service with its stored data: upgrade-services.sh EARLIER NEW [SERVICE]...
# EARLIER and NEW are directories of programs, from 0.4.0 on. Needs root, cc, redis-server, redis-cli and memcached.
set -euo pipefail
new=${2:?name the directories of the earlier and the new programs} earlier=$(realpath -e "$1")
shift 2
EARLIER=$earlier SERVICES=${*:-kv synthetic redis server memcached book orders} exec "$(dirname "$0")/operations.sh" "$new" services::with_an_earlier_release
