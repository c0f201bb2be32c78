#!/usr/bin/env bash
# Plants Electrode's faults (hovercraft/planted/faults.md) in the BPF programs and their loaders, one at a time, in a copy of the tree. The tests of the
# real programs must fail with each, and pass without. As root; some minutes.
set -euo pipefail
. "$(dirname "$(readlink -f "$0")")/../testing/skip.sh"

cd "$(dirname "$(readlink -f "$0")")/../.."
if [ "$(id -u)" -ne 0 ]; then
    skip 'faults planted in BPF programs' 'needs root'
    exit 0
fi
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")/bpf-planted
export CARGO_TARGET_DIR
copy=$CARGO_TARGET_DIR/source log=$CARGO_TARGET_DIR/log
rm -rf "$copy"
mkdir -p "$copy"
git ls-files -z | xargs -0 cp --parents -t "$copy"
cd "$copy"

run() { cargo test --locked --profile quick "$@" >"$log" 2>&1; }
deputy() { run -p switch-conformance --test kernel deputy:: -- --skip g1_; }
copies() { run -p dataplane --features xdp --test backend_contract copies::; }
fail() {
    tail -n 30 "$log"
    printf 'FAILED: %s\n' "$1"
    exit 1
}

# plant NAME TESTS FILE RIGHT WRONG
plant() {
    local name=$1 tests=$2 file=$3 text
    text=$(cat "$file")
    [[ $text == *"$4"* ]] || fail "$name: its place in $file is gone"
    printf '%s\n' "${text/"$4"/"$5"}" >"$file"
    deploy/bpf.sh
    ! "$tests" || fail "$name was not found"
    if ! grep -q '^test result: FAILED' "$log" || grep -q Verifier "$log"; then
        fail "$name did not come to run"
    fi
    printf '%s\n' "$text" >"$file"
    printf '%s: found by %s\n' "$name" "$(sed -n '/^test .* FAILED$/{s/^test \([^ ]*\).*/\1/p;q}' "$log")"
}

{ deputy && copies; } || fail 'nothing is planted yet'
program=hovercraft/kernel/src/deputy.bpf.c gate=hovercraft/kernel/src/deputy.rs
plant E1 deputy "$program" 'if (!holds_entry(slot, at))' 'if (mandate->last = last, !holds_entry(slot, at))'
plant E2 deputy "$gate" 'fetch_and(BUSY,' 'fetch_and(BUSY | OPEN,'
plant E3 deputy "$program" 'gate | BUSY, gate + 1)' 'gate | BUSY, gate + (!leads || mandate->lacking))'
plant E4 deputy "$program" 'gate | BUSY, gate + 1)' 'gate | BUSY, gate + (slot < RING - 1))'
plant E5 deputy "$program" 'previous_index) != mandate->last' 'previous_index) < mandate->last'
plant E6 deputy "$gate" 'bpf::now() + LEASE' 'bpf::now() + 1_000 * LEASE'
plant E8 copies dataplane/src/udp/copies.bpf.c '&order->to[at].next_hop' '&order->to[at & 1].next_hop'
plant E9 copies dataplane/src/bpf/datagram.h 'has->ip.daddr = ip;' 'has->ip.daddr = ip; bpf_skb_store_bytes(packet, AT(udp.check), &(__be16){0}, 2, 0);'
plant E10-header deputy "$program" '__sync_fetch_and_and(' 'bpf_skb_store_bytes(packet, HEADERS, &(__u64){0}, 8, 0); __sync_fetch_and_and('
plant E10-number deputy "$program" 'sender = head->sender;' 'sender = head->sender % NODES;'
plant E11 deputy "$program" 'previous_index) != mandate->last' 'previous_index) > mandate->last'
plant E12 deputy "$program" '__sync_fetch_and_and(' 'mandate->last = length; __sync_fetch_and_and('
plant E13 deputy "$gate" 'let [.., count] =' 'shared[GATE].fetch_and(BUSY, AcqRel); let [.., count] ='
