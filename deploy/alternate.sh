#!/usr/bin/env bash
# Compares two builds on a noisy machine. Runs one benchmark with each of them in turns, and prints every number of its
# JSON that differs: the median of each build, and the median, lowest and highest ratio of NEW to OLD within a round.
#
#   deploy/alternate.sh ROUNDS OLD NEW PROGRAM [ARGUMENT]...
#
# OLD and NEW are directories of programs. PROGRAM must accept --json FILE, as hovercraft-bench and `hovercraft-lab bench`
# do. Its own output goes to standard error. Needs jq.
set -euo pipefail
. "$(dirname "$(readlink -f "$0")")/packages.sh"
help_for "${1:--h}"
[ $# -ge 4 ] || missing 'give ROUNDS OLD NEW PROGRAM; see --help'
[[ $1 =~ ^[1-9][0-9]{0,3}$ ]] || missing "ROUNDS is $1, but must be 1 to 9999"
hash jq 2>/dev/null || missing 'jq is missing. On Debian: apt-get install jq'
rounds=$1
declare -A programs=([old]=$2/$4 [new]=$3/$4)
shift 4
for program in "${programs[@]}"; do [ -x "$program" ] || missing "$program is not a program"; done
results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT

order=(old new)
for round in $(seq "$rounds"); do
    for build in "${order[@]}"; do
        "${programs[$build]}" "$@" --json "$results/$build-$round" >&2 || missing "${programs[$build]} failed in round $round"
        cat "$results/$build-$round" >>"$results/$build"
    done
    # Neither build always runs first.
    order=("${order[1]}" "${order[0]}")
done

jq -nr --slurpfile old "$results/old" --slurpfile new "$results/new" '
    def median: sort | if length == 0 then null else (.[(length - 1) / 2 | floor] + .[length / 2 | floor]) / 2 end;
    def rounded: if . == null then "-" else . * 1000 | round / 1000 end;
    ["value", "old", "new", "ratio", "lowest", "highest"],
    (($old[0] | paths(numbers)) as $path
        | [range($old | length) | {old: ($old[.] | getpath($path) | numbers), new: ($new[.] | getpath($path) | numbers)}]
        | select(any(.old != .new))
        | map(select(.old != 0) | .new / .old) as $ratios
        | [($path | map(tostring) | join(".")), ((map(.old), map(.new), $ratios | median), ($ratios | min, max) | rounded)])
    | @tsv'
