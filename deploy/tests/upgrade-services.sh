#!/usr/bin/env bash
# Upgrades each service with its stored data. The new release opens the data directories, the backup, the client keys
# and the observer of the earlier one. Then nodes, clients and observers of both releases serve in one cluster.
# A second upgrade runs under continuous writes from a client of the earlier release.
#
#   deploy/tests/upgrade-services.sh EARLIER NEW [kv|synthetic|redis|server|book]...
#
# EARLIER and NEW are directories of programs, from 0.2.0 on. The default is all services. Needs curl, jq, redis-server,
# redis-cli and memcached.
set -euo pipefail

[ $# -ge 2 ] || { sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0" >&2; exit 2; }
earlier=$(realpath -e "$1") new=$(realpath -e "$2")
shift 2
[ $# -gt 0 ] || set -- kv synthetic redis server book
# shellcheck source=deploy/tests/upgrade/cluster.sh
. "$(dirname "$(readlink -f "$0")")/upgrade/cluster.sh"

# replace ID PROGRAMS [empty]: restarts a node with that release. Without its data, it needs another node's snapshot.
replace() {
    stop "node$1"
    [ $# -eq 2 ] || rm -r "stored/$1"
    start_node "$1" "$2" outdated.ron
    eventually ctl health
}

# serve LEADER PROGRAMS: writes and reads with the clients of that release, and compares the members.
serve() {
    ctl transfer --to "$1" >/dev/null
    use_clients "$2"
    write
    check
    await_observer
}

roll() {
    stage 'both releases serve in one cluster'
    start_cluster "$earlier" outdated.ron
    start_observer "$new"
    await_observer
    replace 1 "$new" empty
    serve 2 "$new"
    stop observer
    # Release 0.2.0 cannot read a converted directory.
    rm -r stored/observer
    start_observer "$earlier"
    replace 2 "$new"
    serve 1 "$earlier"
    stage 'the earlier release reads a snapshot and a data directory of the new one'
    replace 3 "$earlier" empty
    replace 1 "$earlier"
    serve 3 "$earlier"
    stage 'the upgrade finishes'
    replace 1 "$new"
    replace 3 "$new"
    await_observer
    stop observer
    start_observer "$new"
    "$new/hovercraft-ctl" upgrade >/dev/null
    serve 1 "$new"
    ctl snapshot save stored/backup >/dev/null
    crash_all
}

load() {
    local count=0
    until [ -e load.stop ]; do
        count=$((count + 1))
        "load_$service" "$count"
        echo "$count" >>load.done
    done
}

load_exceeds() { [ "$(wc -l <load.done)" -gt "$1" ]; }
await_load() { eventually load_exceeds $(($(wc -l <load.done) + 5)); }

roll_under_load() {
    local id
    stage 'the cluster is upgraded under load'
    start_cluster "$earlier" outdated.ron
    use_clients "$earlier"
    rm -f load.stop
    : >load.done
    start load load
    for id in "${ids[@]}"; do
        await_load
        replace "$id" "$new"
    done
    "$new/hovercraft-ctl" upgrade >/dev/null
    await_load
    touch load.stop
    finish load
    compare .index >/dev/null
    [ "$service" = synthetic ] || check
    stage "$(wc -l <load.done) rounds of the load have succeeded"
    crash_all
}

for name; do
    configure "$name" 1 2 3
    store "$earlier"
    cp -a stored original
    open_stored "$new"
    rm -r stored
    cp -a original stored
    roll_under_load
    rm -r stored
    mv original stored
    roll
    # The directories now hold what both releases wrote.
    open_stored "$new"
    stage passed
done
