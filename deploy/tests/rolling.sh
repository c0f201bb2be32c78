#!/usr/bin/env bash
# Tests rolling restarts under a light load, on a network with delay. One series relies only on SIGTERM, and the other waits
# for /readyz. No acknowledged write may be lost, and no second cluster may be bootstrapped.
#
#   deploy/tests/rolling.sh [RESTARTS [PROGRAMS]]
#
# The default is 100 restarts per series, with the release build. Needs root, for network namespaces.
set -euo pipefail

restarts=${1:-100} programs=$(readlink -f "${2:-target/release}") name=rolling-$$
lab() { "$programs/hovercraft-lab" --name "$name" "$@"; }
inside() { lab exec -- "$@"; }

fail() {
    printf 'FAILED: %s\n' "$*" >&2
    exit 1
}

# Increments a key and prints the sum. Prints nothing if there is no reply.
add() { inside kvctl --config cluster.ron --json --timeout 20 incr "$1" 2>/dev/null | jq -r '.number // empty'; }
cluster_of() { inside hovercraft-ctl --config cluster.ron status --json | jq -r '[.[].cluster_id? | select(test("[^0]"))] | unique | join(" ")'; }

# Increments until it is stopped, and prints the number of acknowledged increments.
load() {
    local done=0
    while [ ! -e "$1" ]; do
        [ -z "$(add load)" ] || done=$((done + 1))
    done
    printf '%d\n' "$done"
}

is_dead() { lab status | grep -q "node $1 is dead"; }
is_ready() {
    local admin
    admin=$(inside sed -n "/id: $1,/,/admin/s/.*admin: \"\(.*\)\".*/\1/p" cluster.ron)
    inside curl --silent --fail --max-time 2 "http://$admin/readyz" >/dev/null
}

work=$(mktemp -d)
trap 'touch "$work/stop"; lab down >/dev/null 2>&1 || true; rm -rf "$work"' EXIT
lab up --wire udp --faults >/dev/null
cluster_id=$(cluster_of)
[ "$(add load)" = 1 ] || fail 'the first write'

for way in SIGTERM /readyz; do
    rm -f "$work/stop"
    load "$work/stop" >"$work/done" &
    loader=$! start=$SECONDS
    for ((restart = 0; restart < restarts; restart++)); do
        # No delay, 25 ms and 50 ms, in turn.
        [ $((restart % 20)) -ne 0 ] || lab delay $((restart / 20 % 3 * 25)) >/dev/null
        node=$((restart % 3 + 1))
        lab kill --node "$node" --signal TERM >/dev/null
        until is_dead "$node"; do sleep 0.02; done
        lab restart --node "$node" >/dev/null
        if [ "$way" = /readyz ]; then
            until is_ready "$node"; do sleep 0.05; done
        fi
    done
    touch "$work/stop"
    wait "$loader"
    acknowledged=$((${acknowledged:-1} + $(cat "$work/done")))
    sum=$(add load)
    acknowledged=$((acknowledged + 1))
    [ "$sum" -ge "$acknowledged" ] || fail "$acknowledged writes were acknowledged, $sum are there"
    [ "$(cluster_of)" = "$cluster_id" ] || fail "another cluster was bootstrapped: $(cluster_of), not $cluster_id"
    printf 'by %s: %d restarts in %d s, %d writes acknowledged so far, %d there\n' \
        "$way" "$restarts" "$((SECONDS - start))" "$acknowledged" "$sum"
done
