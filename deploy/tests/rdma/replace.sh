#!/usr/bin/env bash
# Runs below soft-roce.sh with six devices: replaces the leader of five nodes under writes, and checks the longest gap between
# acknowledged writes. The same run on kernel UDP comes first, and shows what the emulation alone costs.
#
#   replace.sh PROGRAMS
set -euo pipefail
PATH=$1:$PATH
. "$(dirname "$(readlink -f "$0")")/../../testing/checks.sh"
cd "$work"
patience=30
election_max_ms=3000
(umask 077 && od -An -tx1 -N32 /dev/urandom | tr -d ' \n' >cluster.key)
export HOVERCRAFT_CONFIG=$PWD/cluster.ron

# start ID HOST
start() {
    local device=()
    [ "$wire" = udp ] || device=(--rdma "rxe$2" --)
    spawn "$1" hovercraft-node "${device[@]}" --id "$1"
}

connected() { [ "$wire" = udp ] || [ "$(hovercraft-ctl status --timeout 10s | grep -c 'RDMA to ., ., ., .$')" = 5 ]; }
has_written() { [ "$(grep -c ' [1-9][0-9]*/s answered' lancet.log)" -ge "$1" ]; }

# Prints the ticks of all processors, and those in which they were idle.
ticks() { awk '/^cpu / { print $2 + $3 + $4 + $5 + $6 + $7 + $8, $5 }' /proc/stat; }

for wire in udp rdma; do
    cat >cluster.ron <<RON
(key_file: "cluster.key", groups: [(
    mode: raft, idle: sleep, timing: (heartbeat: "400ms", election_min: "1500ms", election_max: "${election_max_ms}ms"),
    members: [$(for id in 1 2 3 4 5; do printf '(id: %d, data: "127.0.1.%d:8000", admin: "127.0.1.%d:9000"),' $id $id $id; done)],
)])
RON
    for id in 1 2 3 4 5; do start $id $id; done
    eventually grep -q ' leader leader=' 1.log
    eventually connected
    # A closed loop, because a busy host leaves the guest too little time for any fixed rate.
    spawn lancet lancet --workload kv --value 1440 --reads 0 --open 1 --duration 30m --timeout 30s --idle sleep --json report.json
    eventually has_written 3

    leader=$(sed -n 's/.* leader leader=\([0-9]\).*/\1/p' 1.log | tail -n 1)
    read -r all_before idle_before < <(ticks)
    began=$SECONDS
    crash "$leader"
    sed -i "s/127.0.1.$leader:/127.0.1.6:/g" cluster.ron
    start "$leader" 6
    succeeds hovercraft-ctl members replace --id "$leader" --data 127.0.1.6:8000 --admin 127.0.1.6:9000 --timeout 300s
    took=$((SECONDS - began))
    read -r all idle < <(ticks)
    eventually connected

    stop lancet 143
    gap=$(jq -e '.longest_write_gap_ms | round' report.json)
    printf '%s: the replacement took %d s, the processors were %d %% idle, and the longest write gap was %d ms\n' \
        "$wire" "$took" $((100 * (idle - idle_before) / (all - all_before))) "$gap"
    crash 1 2 3 4 5
done
((gap <= 3 * election_max_ms)) ||
    fail 'on RDMA, writes stalled for more than three election timeouts. If they did on UDP too, repeat this on an idle host'
