#!/usr/bin/env bash
# How long a node takes to read its folder, beside `cp` of it: from the disk, as after a power cut, and from the page cache.
#
#   deploy/tests/restart.sh [MIB OF STATE [MIB OF LOG BEHIND IT [FOLDER OF PROGRAMS]]]
#
# 1024 and 32 if not said otherwise, with the release build and the lab's example `heavy` in it. Needs three times the room in TMPDIR.
set -euo pipefail

export HEAVY_MIB=${1:-1024}
log=${2:-32} programs=$(readlink -f "${3:-target/release}") work=$(mktemp -d) node='' at=127.28.$(($$ % 250)).1
trap '[ -z "$node" ] || stop; rm -rf "$work"' EXIT
cd "$work"
printf '(groups: [(mode: raft, durability: disk, data_dir: "data", members: [(id: 1, data: "%s:8000", admin: "%s:9000")])])\n' "$at" "$at" >cluster.ron

# await COMMAND...: until it succeeds, for two minutes and while the node lives.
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
# write MIB: about so much log.
write() { "$programs/lancet" --config cluster.ron --workload kv --reads 0 --value 1000 --rate 20000 --duration "$(($1 * 50))ms" >load.log 2>&1; }
has_snapshot() {
    # What is written meanwhile would stand behind it.
    [ ! -e data/snapshot.new ] || return 1
    compgen -G 'data/[0-9]*.snap*' >/dev/null || ! write 4
}
# from disk|cache: where the files are next.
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
printf '%d MiB in the folder\n%-6s %8s %8s\n' "$(du -sm data | cut -f1)" from 'cp ms' 'node ms'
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
