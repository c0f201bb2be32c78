#!/usr/bin/env bash
# Runs in a guest with Linux 6.1, for ../nics.sh: clusters whose tc programs are attached through clsact.
set -euo pipefail
lab=$1/hovercraft-lab
modprobe -a bridge veth

fail() { echo "FAILED: $*" && exit 1; }

# is_counted TOTAL: whether any node of the lab has counted it.
is_counted() { "$lab" status --json | jq -se "map(.. | objects | .$1? | numbers) | add > 0" >/dev/null; }

# The lab kills the leader with SIGKILL, starts it again beside its leftover filters, and checks the history.
"$lab" run --nodes 5 --unicast --in-kernel tc,quorum,fast_ack --rate 30 --seconds 20 --keep
for total in tc_copies acks_kept fast_acks; do is_counted "$total" || fail "no $total"; done
"$lab" down

# An emulated switch takes long to load its programs. The leader serves without it meanwhile.
"$lab" up --mode hovercraft++ --in-kernel switch
deadline=$((SECONDS + 300))
until is_counted aggregates_received; do
    ((SECONDS < deadline)) || fail 'the switch aggregates nothing'
    "$lab" exec -- kvctl --config cluster.ron --timeout 60s put key value
done
grep 'INFO.* in the kernel: switch.*clsact=true' /tmp/hovercraft-lab-0/default/aggregator-1.log
"$lab" down
