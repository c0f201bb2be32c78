#!/usr/bin/env bash
# Compares the simulator's cost model with real nodes on this machine. Prints the leader's busy time per request from
# `hovercraft-lab bench --where dpdk` beside the model's, and exits with 1 if one differs by more than 25 %.
#
#   deploy/check-costs.sh PROGRAMS SIMULATOR [COSTS]
#
# PROGRAMS is the directory of a release build with DPDK. SIMULATOR is hovercraft-sim. COSTS gets the measured costs, for
# `hovercraft-lab figures --costs`. Needs jq and an idle machine, and takes about three minutes.
set -euo pipefail
. "$(dirname "$(readlink -f "$0")")/packages.sh"
help_for "${1:--h}"
[ $# = 2 ] || [ $# = 3 ] || missing 'give PROGRAMS SIMULATOR [COSTS]; see --help'
hash jq 2>/dev/null || missing 'jq is missing. On Debian: apt-get install jq'
bench=$1/hovercraft-bench lab=$1/hovercraft-lab simulator=$2
for program in "$bench" "$lab" "$simulator"; do [ -x "$program" ] || missing "$program is not a program"; done
results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT
costs=${3:-$results/costs}

"$bench" --costs "$results/ring" >&2
"$lab" --name "costs-$$" bench --where dpdk --open 1,256 --json "$results/real" >&2

# The model assumes a driver. Here it is memif, which costs what the echo needs beyond a ring, half in each direction.
jq --slurpfile real "$results/real" '
    ($real[0][] | select(.mode == "echo" and .open == 256) | .busy_ns_per_op) as $echo
    | .assumed.driver_ns = ([0, ($echo - .dpdk.receive.datagram_ns - .dpdk.send.datagram_ns) / 2 | round] | max)
' "$results/ring" >"$costs"

printf 'mode\tin flight\treal ns\tmodel ns\terror %%\n'
jq -r '.[] | select(.mode != "echo") | [.mode, .open, (.busy_ns_per_op | round)] | @tsv' "$results/real" >"$results/rows"
status=0
while read -r mode open real; do
    # The setting `paper` sends one request per datagram, as the real load does.
    model=$(jq -n --arg mode "$mode" --argjson open "$open" '{
        system: {mode: $mode, nodes: (if $mode == "unreplicated" then 1 else 3 end), backend: "dpdk", in_kernel: [],
            link_mbit: 100000, setting: "paper"},
        workload: {synthetic: {service_us: 0, slow_share: 0, request_bytes: 24, reply_bytes: 8, reads: 0}},
        load: {closed: {clients: [$open]}}
    }' | "$simulator" experiment --costs "$costs" | jq '.[0].leader_busy_ns | round')
    error=$((100 * (model - real) / real))
    printf '%s\t%s\t%s\t%s\t%+d\n' "$mode" "$open" "$real" "$model" "$error"
    [ "${error#-}" -le 25 ] || status=1
done <"$results/rows"
exit "$status"
