#!/usr/bin/env bash
# Compares the simulator's cost model with real nodes on this machine. Prints the leader's busy time per request from
# `hovercraft-lab bench --where dpdk` beside the model's, and exits with 1 if one differs by more than 25 %.
#
#   deploy/check-costs.sh PROGRAMS
#
# PROGRAMS is the directory of a release build with DPDK. Each figure is the median of five rounds. The script needs jq and
# an idle machine, and takes about four minutes.
set -euo pipefail
. "$(dirname "$(readlink -f "$0")")/packages.sh"
help_for "${1:--h}"
[ $# = 1 ] || missing 'give PROGRAMS; see --help'
hash jq 2>/dev/null || missing 'jq is missing. On Debian: apt-get install jq'
bench=$1/hovercraft-bench lab=$1/hovercraft-lab simulator=$1/hovercraft-sim
for program in "$bench" "$lab" "$simulator"; do [ -x "$program" ] || missing "$program is not a program"; done
results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT

# The machine's speed varies, so each round measures the costs again, just before the real nodes.
ROUNDS=5
# The real load shares a core with the followers, and is the bottleneck. It sends at most this many requests before they
# run. With more in flight, the model therefore gets bursts of this size at the measured rate.
BURST=32

# predict COSTS MODE OPEN RATE: prints the model's busy time per request. The setting `paper` sends one request per
# datagram.
predict() {
    jq -n --arg mode "$2" --argjson open "$3" --argjson rate "$4" --argjson burst $BURST '{
        system: {mode: $mode, nodes: (if $mode == "unreplicated" then 1 else 3 end), backend: "dpdk", in_kernel: [],
            link_mbit: 100000, setting: "paper"},
        workload: {synthetic: {service_us: 0, slow_share: 0, request_bytes: 24, reply_bytes: 8, reads: 0}},
        load: (if $open < $burst then {closed: {clients: [$open]}} else {bursts: {requests: $burst, rate: $rate}} end)
    }' | "$simulator" experiment --quick --costs "$1" | jq '.[0].leader_busy_ns'
}

for round in $(seq $ROUNDS); do
    echo "round $round of $ROUNDS" >&2
    "$bench" --costs "$results/ring" --rounds 2 >/dev/null
    "$lab" --name "costs-$$" bench --where dpdk --open 1,256 --rounds 1 --json "$results/real" >/dev/null
    # The model assumes a driver. Here it is memif, which costs what the echo needs beyond a ring, half in each direction.
    jq --slurpfile real "$results/real" '
        ($real[0][] | select(.mode == "echo" and .open == 256) | .busy_ns_per_op) as $echo
        | .assumed.driver_ns = ([0, ($echo - .dpdk.receive.datagram_ns - .dpdk.send.datagram_ns) / 2 | round] | max)
    ' "$results/ring" >"$results/costs"
    jq -r '.[] | select(.mode != "echo") | [.mode, .open, (.rate | round), .busy_ns_per_op] | @tsv' "$results/real" >"$results/rows"
    while read -r mode open rate real; do
        model=$(predict "$results/costs" "$mode" "$open" "$rate")
        echo "{\"mode\": \"$mode\", \"open\": $open, \"real\": $real, \"model\": $model}" >>"$results/all"
    done <"$results/rows"
done

jq --slurp 'def median: sort | .[length / 2 | floor];
    group_by([.mode, .open]) | map({mode: .[0].mode, open: .[0].open, real: (map(.real) | median | round),
        model: (map(.model) | median | round), error: (map(100 * (.model / .real - 1)) | median | round)})
' "$results/all" >"$results/medians"
printf 'mode\tin flight\treal ns\tmodel ns\terror %%\n'
jq -r '.[] | [.mode, .open, .real, .model, .error] | @tsv' "$results/medians"
jq --exit-status 'all(.error | fabs <= 25)' "$results/medians" >/dev/null
