#!/usr/bin/env bash
# Runs in a guest with Linux 6.1, for ../nics.sh: clusters whose tc programs are attached through clsact. The lab kills each
# leader with SIGKILL, starts it again beside its leftover filters, and checks the history.
set -euo pipefail
lab=$1/hovercraft-lab
modprobe -a bridge veth

# has_work_done TOTAL: whether any node of the lab has counted it.
has_work_done() {
    "$lab" status --json | jq -se "map(.. | objects | .$1? | numbers) | add > 0" >/dev/null || { echo "FAILED: no $1" && exit 1; }
}

"$lab" run --nodes 5 --unicast --in-kernel tc,quorum,fast_ack --rate 30 --seconds 20 --keep
for total in tc_copies acks_kept fast_acks; do has_work_done "$total"; done
"$lab" down

"$lab" run --mode hovercraft++ --in-kernel switch --rate 30 --seconds 20 --keep
has_work_done aggregates_received
grep 'INFO.* in the kernel: .*clsact=true' /tmp/hovercraft-lab-0/default/*.log
"$lab" down
