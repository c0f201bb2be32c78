#!/usr/bin/env bash
# Upgrades a cluster node by node as docs/operations/operating.md says, while clients of both releases write. Each release leads for a while, and one node
# is downgraded. No acknowledged write may be lost. At the end, the new release restores a backup of the earlier one.
#
#   deploy/tests/upgrade.sh EARLIER [NEW [DURABILITY]]
#
# Directories of programs; NEW is the release build if not given. DURABILITY is memory or disk. Needs root, for network namespaces.
set -euo pipefail

[ $# -ge 1 ] || { sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0" >&2; exit 2; }
earlier=$(readlink -f "$1") new=$(readlink -f "${2:-target/release}") durability=${3:-memory} name=upgrade-$$
lab() { "$new/hovercraft-lab" --name "$name" "$@"; }
ctl() { lab exec -- "$new/hovercraft-ctl" --config cluster.ron "$@"; }

fail() {
    printf 'FAILED: %s\n' "$*" >&2
    exit 1
}

# Adds to a key of its own with this release's client until it is told to stop; prints how often that was acknowledged.
load() {
    local programs=$1 key=$2 done=0
    while [ ! -e "$work/stop" ]; do
        lab exec -- "$programs/kvctl" --config cluster.ron --timeout 20 incr "$key" >/dev/null 2>&1 && done=$((done + 1))
    done
    printf '%d\n' "$done"
}

# retry COMMAND...: repeats the command until it succeeds, for at least 30 s.
retry() {
    for _ in {1..300}; do
        ! "$@" || return 0
        sleep 0.1
    done
    return 1
}

health() { ctl health >"$work/health"; }
health_has() {
    health || true
    grep -q "$1" "$work/health"
}
well() { retry health || fail "the cluster is not healthy: $(cat "$work/health")"; }
health_says() { retry health_has "$1" || fail "health does not say \"$1\": $(cat "$work/health")"; }
log_says() {
    retry lab exec -- grep -Eq "$2" "node-$1.log" || fail "node $1 has not logged \"$2\": $(lab exec -- tail "node-$1.log")"
}
rules_are_pending() { ctl status --json | jq 'any(.[].rules | objects; .in_force < .wanted)'; }
compare() { ctl compare >"$work/comparison" || fail "compare: $(cat "$work/comparison")"; }

stop() {
    lab kill --node "$1" --signal TERM >/dev/null
    until lab status | grep -q "node $1 is dead"; do sleep 0.05; done
}
start() { lab restart --node "$1" --node-program "$2/hovercraft-node" >/dev/null; }

# replace N FOLDER: stops a node as its operator would, and starts that release in its place.
replace() {
    stop "$1"
    start "$@"
}

# node N FOLDER: the same, and waits for a healthy cluster.
node() {
    replace "$@"
    well
}

work=$(mktemp -d)
trap 'touch "$work/stop"; lab down >/dev/null 2>&1 || true; wait; rm -rf "$work"' EXIT
lab up --wire udp --durability "$durability" --node-program "$earlier/hovercraft-node" >/dev/null
lab exec -- "$earlier/kvctl" --config cluster.ron put saved yes >/dev/null
lab exec -- "$earlier/hovercraft-ctl" --config cluster.ron snapshot save "$work/earlier.snapshot" >/dev/null
load "$earlier" earlier >"$work/earlier" &
load "$new" new >"$work/new" &

node 1 "$new"
for leader in 1 2 1; do
    ctl transfer --to "$leader" >/dev/null
    sleep 1
done
node 2 "$new"
node 1 "$earlier"
protocols=$(ctl status --json | jq '[.[].protocol | numbers] | unique | length')
[ "$protocols" -ge 1 ] || fail 'status names no protocol version'
# A release may add messages without adding rules.
new_rules=$(rules_are_pending)
if [ "$protocols" -gt 1 ]; then
    grep -q 'nodes 1, 3 to go' "$work/health" || fail "health does not say who is to go: $(cat "$work/health")"
fi
if [ "$new_rules" = true ]; then
    ! ctl upgrade 2>/dev/null || fail 'the new rules began while nodes of the earlier release took part'
fi
node 1 "$new"
node 3 "$new"
if [ "$new_rules" = true ]; then
    grep -q 'hovercraft-ctl upgrade' "$work/health" || fail "health does not say what is left: $(cat "$work/health")"
    # A member that is down can still be rolled back after the refusal.
    stop 3
    ! ctl upgrade 2>"$work/refusal" || fail 'the new rules began while a member was down'
    grep -q 'node 3: .*Nothing was changed' "$work/refusal" || fail "the refusal: $(cat "$work/refusal")"
    start 3 "$earlier"
    well
    [ "$(rules_are_pending)" = true ] || fail 'a refused upgrade has changed the rules'
    node 3 "$new"
    ctl upgrade >/dev/null
    # After this, node 3 has applied the upgrade.
    compare
    # A node of the earlier release can neither read the new log entries from its disk nor follow. The new one can.
    replace 3 "$earlier"
    if [ "$durability" = disk ]; then
        log_says 3 'ERROR.*its bytes are no entry of a log'
    else
        health_says 'Install the release of the other nodes'
    fi
    lab restart --node 3 --node-program "$new/hovercraft-node" >/dev/null
fi
sleep 1
well

touch "$work/stop"
wait
compare
if [ "$durability" = disk ]; then
    # With no other node to get the state from, each has to read what both releases wrote.
    lab power-cut >/dev/null
    for id in 1 2 3; do
        lab restart --node "$id" --node-program "$new/hovercraft-node" >/dev/null
    done
    well
fi
for client in earlier new; do
    acknowledged=$(cat "$work/$client")
    there=$(lab exec -- "$new/kvctl" --config cluster.ron --json get "$client" | jq -r '.value | tonumber')
    [ "$acknowledged" -gt 0 ] || fail "no write of the $client client was acknowledged"
    [ "$there" -ge "$acknowledged" ] || fail "$client client: $acknowledged writes acknowledged, $there there"
    printf '%s client: %d writes acknowledged, %d there\n' "$client" "$acknowledged" "$there"
done

lab down >/dev/null
printf '#!/usr/bin/env bash\nexec %q "$@" --restore %q\n' "$new/hovercraft-node" "$work/earlier.snapshot" >"$work/restoring"
chmod +x "$work/restoring"
lab up --wire udp --durability "$durability" --node-program "$work/restoring" >/dev/null
saved=$(lab exec -- "$new/kvctl" --config cluster.ron --json get saved | jq -r .value)
[ "$saved" = yes ] || fail 'the backup of the earlier release was not restored'
printf 'the backup of the earlier release was restored\n'
