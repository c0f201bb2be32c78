#!/usr/bin/env bash
# Compares a node's startup time with `cp` of its data directory, from disk (as after a power cut) and from the page cache.
#
#   deploy/tests/restart.sh [STATE_MIB [LOG_MIB [PROGRAMS]]]
#
# The defaults are 1024, 32 and the release build, which must include the lab's example `heavy`. TMPDIR needs three times
# that much free space.
set -euo pipefail

export HEAVY_MIB=${1:-1024}
log=${2:-32} programs=$(readlink -f "${3:-target/release}") work=$(mktemp -d) node='' at=127.28.$(($$ % 250)).1
trap '[ -z "$node" ] || stop; rm -rf "$work"' EXIT
cd "$work"
printf '(groups: [(mode: raft, durability: disk, data_dir: "data", members: [(id: 1, data: "%s:8000", admin: "%s:9000")])])\n' "$at" "$at" >cluster.ron

# await COMMAND...: repeats a command until it succeeds. Fails after two minutes, or if the node exits.
await() {
    local end=$((SECONDS + 120))
    until "$@"; do
        if ! kill -0 "$node" || [ "$SECONDS" -gt "$end" ]; then
            cat node.log >&2
            exit 1
        fi
        sleep 0.2
    done
}
start() {
    : >node.log
    "$programs/examples/heavy" --udp -- --config cluster.ron --id 1 2>node.log &
    node=$!
    await grep -q took_ms node.log
}
stop() {
    kill -KILL "$node" || true
    wait "$node" 2>/dev/null || true
    node=''
}
ask() { "$programs/kvctl" --config cluster.ron --timeout 60 "$@"; }
# write MIB: writes about that much to the log.
write() { "$programs/lancet" --config cluster.ron --workload kv --reads 0 --value 1000 --rate 20000 --duration "$(($1 * 50))ms" >load.log 2>&1; }
has_snapshot() {
    # Writes during a snapshot would add to the log that follows it.
    [ ! -e data/snapshot.new ] || return 1
    compgen -G 'data/[0-9]*.snap*' >/dev/null || ! write 4
}
# from disk|cache: selects where the next read finds the files.
from() {
    local file
    for file in data/*; do
        if [ "$1" = disk ]; then dd if="$file" iflag=nocache count=0 status=none; else cat "$file" >/dev/null; fi
    done
}

start
ask put mark here >/dev/null
await has_snapshot
write "$log"
stop
printf '%d MiB in the data directory\n%-6s %8s %8s\n' "$(du -sm data | cut -f1)" from 'cp ms' 'node ms'
for where in disk disk disk cache cache cache; do
    from "$where"
    began=$(date +%s%3N)
    cp -r --reflink=never data copy
    copied=$(($(date +%s%3N) - began))
    rm -r copy
    sync -f .
    from "$where"
    start
    [ "$(ask get mark)" = here ]
    printf '%-6s %8d %8d\n' "$where" "$copied" "$(sed -n 's/.*took_ms=\([0-9]*\).*/\1/p' node.log)"
    stop
done
