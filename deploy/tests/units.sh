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
# block PAGE TEXT: prints the first code block with this text of a page in docs/operations, without `sudo`.
block() {
    awk -v text="$2" '/^```/ { if (index(lines, text)) { printf "%s", lines; is_found = 1; exit } lines = ""; is_code = !is_code; next }
        is_code { lines = lines $0 "\n" } END { exit !is_found }' "/usr/share/doc/hovercraft/docs/operations/$1" |
        sed 's/sudo -u \(\w*\)/runuser -u \1 --/; s/sudo //g'
}
processes() { systemctl show --property MainPID hovercraft-node@1 hovercraft-node@2 hovercraft-node@3; }

rm -r /var/lib/hovercraft
timeout 20 systemctl start hovercraft-node@1 || fail 'the first node is not ready without the others'
timeout 20 systemctl start hovercraft-node@2 hovercraft-node@3 || fail 'the nodes are not ready before the bootstrap'
! hovercraft-ctl health || fail 'the nodes have begun a cluster by themselves'
hovercraft-ctl bootstrap || fail 'the bootstrap fails'
healthy 'the bootstrap'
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

# The commands of installing.md, with all three hosts on this one.
systemctl stop 'hovercraft-node@*'
rm -r /var/lib/hovercraft
mv /etc/hovercraft /etc/hovercraft.before
install -d --mode 755 /etc/hovercraft
# The BPF program below needs an Ethernet interface.
ip link add eth0 up type veth peer name eth1
ip link set eth1 up
for node in 1 2 3; do ip address add "10.0.0.$node/24" dev eth0; done
cd "$(mktemp -d)"
block installing.md 'hovercraft-ctl init' | sh -e || fail 'init fails'
block installing.md 'install -m 600' | sh -e || fail 'the files of init cannot be installed'
for node in 1 2 3; do
    block installing.md 'doctor --for udp' | sed "s/1$/$node/" | sh -e || fail "node $node of init does not start"
done
block installing.md 'hovercraft-ctl bootstrap' | sh -e || fail 'the cluster of init does not bootstrap'
healthy 'the cluster of init'
block installing.md 'kvctl put' | sh -e || fail 'the cluster of init does not serve'
systemctl kill --signal KILL 'hovercraft-node@*'
sleep 2
healthy 'all nodes killed'
[ "$(kvctl get greeting)" = hello ] || fail 'the cluster of init has lost a write'
lancet --rate 1000 --duration 2s --workload kv || fail 'the cluster of init does not serve load'
echo 'OPTIONS="--retain-log 1h"' >/etc/default/hovercraft-observer
systemctl start hovercraft-observer@10.0.0.1:9200 || fail 'an observer does not start'
hovercraft-ctl snapshot save backup --observer 10.0.0.1:9200 || fail 'the observer does not follow'
[ -d /var/lib/hovercraft-observer/10.0.0.1:9200/retained-log ] || fail 'the observer ignores its options'

# The drop-in of switch.md must let a node load a BPF program within the unit's sandbox.
sed -i 's/durability: disk,/& fan_out: tc,/' /etc/hovercraft/cluster.ron
block switch.md CAP_BPF | install -D -m 644 /dev/stdin /etc/systemd/system/hovercraft-node@.service.d/override.conf
systemctl daemon-reload
systemctl restart hovercraft-node@1 || fail 'a node does not start with the drop-in for BPF'
healthy 'the drop-in for BPF'
[[ $(hovercraft-ctl status) = *'node 1: in the kernel: tc'* ]] ||
    fail "no offload: $(journalctl -u hovercraft-node@1 | grep kernel | tail -3)"
rm -r /etc/hovercraft
mv /etc/hovercraft.before /etc/hovercraft

dpkg --remove hovercraft
! systemctl is-active 'hovercraft-node@*' 'hovercraft-observer@*' || fail 'removal leaves nodes running'
echo passed
