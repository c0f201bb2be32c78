#!/usr/bin/env bash
# Tests clients behind a stateful firewall and behind NAT, with a cluster that does not use multicast. The replies of every
# node must arrive, also after the leader dies. The firewall admits only packets from addresses that the client has sent to.
#
#   deploy/tests/firewall.sh [DIRECTORY]
#
# DIRECTORY has the programs (default: the release build). Needs root and nft (Debian package nftables).
set -euo pipefail

programs=$(readlink -f "${1:-target/release}") work=$(mktemp -d) tag=fw$$ pids=()

fail() {
    printf 'FAILED: %s\n' "$*" >&2
    exit 1
}

end() {
    kill -9 "$@" || true
    wait "$@" 2>/dev/null || true
}

clean() {
    [ "${#pids[@]}" -eq 0 ] || end "${pids[@]}"
    local space
    for space in inside gate nodes; do ip netns delete "$tag-$space" 2>/dev/null || true; done
    rm -rf "$work"
}
trap clean EXIT

in_() { ip netns exec "$tag-$1" "${@:2}"; }

# inside (a client) ── gate (firewall) ── nodes (three addresses)
for space in inside gate nodes; do
    ip netns add "$tag-$space"
    in_ "$space" ip link set lo up
done
ip link add i0 netns "$tag-inside" type veth peer name i1 netns "$tag-gate"
ip link add n0 netns "$tag-nodes" type veth peer name n1 netns "$tag-gate"
in_ inside ip address add 10.77.1.2/24 dev i0
in_ gate ip address add 10.77.1.1/24 dev i1
in_ gate ip address add 10.77.2.1/24 dev n1
for host in 11 12 13; do in_ nodes ip address add "10.77.2.$host/24" dev n0; done
in_ inside ip link set i0 up
in_ gate ip link set i1 up
in_ gate ip link set n1 up
in_ nodes ip link set n0 up
in_ inside ip route add default via 10.77.1.1
in_ nodes ip route add default via 10.77.2.1
in_ gate sysctl -q -w net.ipv4.ip_forward=1

members=
for node in 1 2 3; do members+="(id: $node, data: \"10.77.2.1$node:8000\", admin: \"10.77.2.1$node:9000\"), "; done
printf '(name: "firewall", groups: [(mode: hovercraft, fan_out: unicast, service: kv, members: [%s])])\n' "$members" >"$work/cluster.ron"

# start NODE: its process is pids[NODE].
start() {
    # With exec, the node inherits the shell's PID.
    (exec ip netns exec "$tag-nodes" "$programs/hovercraft-node" --udp -- --config "$work/cluster.ron" --id "$1" --log warn >>"$work/$1.log" 2>&1) &
    pids[$1]=$!
}
for node in 1 2 3; do start "$node"; done

# gate RULES...: replaces the firewall's rules and clears its connection table.
gate() {
    printf '%s\n' 'flush ruleset' 'table ip gate {' 'chain forward {' 'type filter hook forward priority 0; policy drop;' \
        'iifname "i1" accept' 'ct state established accept' '}' "$@" '}' >"$work/rules"
    in_ gate nft -f "$work/rules"
}

# Increments a key and prints the result. Each call is a new client, and the replier rotates.
count() { in_ inside "$programs/kvctl" --config "$work/cluster.ron" --timeout 20 incr "$1"; }

leader() { in_ nodes "$programs/hovercraft-ctl" --config "$work/cluster.ron" status --json | jq '[.. | .leader? | numbers][0]'; }

try() {
    local what=$1 round answered dead
    for round in {1..20}; do
        [ "$(count "$what")" = "$round" ] || fail "$what: increment $round got a wrong reply"
    done
    # Concurrent requests, so that all nodes reply.
    in_ inside "$programs/lancet" --config "$work/cluster.ron" --open 64 --duration 2s --workload kv --retry-after 50ms --json "$work/load.json" >"$work/load.txt" 2>&1 ||
        fail "$what: $(tail -3 "$work/load.txt")"
    answered=$(jq '.total.answered' "$work/load.json")
    [ "$answered" -eq "$(jq .operations "$work/load.json")" ] || fail "$what: $answered answered: $(tail -3 "$work/load.txt")"
    [ "$(jq '.total.retries' "$work/load.json")" -lt $((answered / 100 + 10)) ] || fail "$what: replies were lost: $(tail -3 "$work/load.txt")"
    dead=$(leader)
    end "${pids[$dead]}"
    for round in {21..30}; do
        [ "$(count "$what")" = "$round" ] || fail "$what: increment $round, leader $dead killed, got a wrong reply"
    done
    start "$dead"
    until in_ nodes "$programs/hovercraft-ctl" --config "$work/cluster.ron" health >"$work/health"; do sleep 0.2; done
    printf '%s: %d requests answered, and 10 after leader %d had died\n' "$what" "$answered" "$dead"
}

until in_ nodes "$programs/hovercraft-ctl" --config "$work/cluster.ron" health >"$work/health" 2>&1; do sleep 0.2; done
gate
try firewall
gate 'chain out {' 'type nat hook postrouting priority 100;' 'oifname "n1" masquerade' '}'
try nat
# Symmetric NAT, which many carriers use: each destination gets its own source port.
gate 'chain out {' 'type nat hook postrouting priority 100;' 'oifname "n1" masquerade fully-random' '}'
try nat-with-random-ports
