#!/usr/bin/env bash
# Starts, restarts, upgrades and removes nodes with systemd. This script removes the package, so it runs only in the
# container that deploy/tests/package.sh boots.
set -euo pipefail

[ "$(cat /run/systemd/container 2>/dev/null)" = systemd-nspawn ] || {
    printf 'units.sh: only for the container of deploy/tests/package.sh\n' >&2
    exit 2
}

fail() {
    printf 'FAILED: %s\n' "$*"
    exit 1
}
healthy() {
    local begin=$SECONDS
    until hovercraft-ctl health >/tmp/health 2>&1; do
        [ $((SECONDS - begin)) -lt 60 ] || fail "$1: not healthy after a minute: $(cat /tmp/health)"
        sleep 0.2
    done
}
processes() { systemctl show --property MainPID hovercraft-node@1 hovercraft-node@2 hovercraft-node@3; }

timeout 20 systemctl start hovercraft-node@1 || fail 'the first node is not ready without the others'
systemctl start hovercraft-node@2 hovercraft-node@3
healthy 'a birth'
kvctl put greeting hello

before=$(processes)
dpkg -i /hovercraft.deb
[ "$(processes)" = "$before" ] || fail 'an upgrade restarts nodes'
for node in 1 2 3; do
    systemctl restart "hovercraft-node@$node" || fail "node $node does not restart"
done
[ "$(processes)" != "$before" ] || fail 'a restart restarts nothing'
healthy 'restarts'
systemctl reload hovercraft-node@2 || fail 'a node does not read its keys again'
systemctl kill --signal KILL hovercraft-node@1
sleep 2
healthy 'a node killed'
[ "$(kvctl get greeting)" = hello ] || fail 'a write was lost'

dpkg --remove hovercraft
! systemctl is-active 'hovercraft-node@*' || fail 'removal leaves nodes running'
echo passed
