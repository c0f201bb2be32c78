#!/usr/bin/env bash
# Stores data with an earlier release, and opens it with a new one: upgrade-stored.sh EARLIER NEW SERVICE...
# EARLIER and NEW are directories of programs. The services are those of upgrade-services.sh.
set -euo pipefail
: "${3:?name the directories of the earlier and the new programs, and the services}"
earlier=$(realpath -e "$1")
EARLIER=$earlier SERVICES=${*:3} exec "$(dirname "$0")/operations.sh" "$2" services::stored_by_an_earlier_release
