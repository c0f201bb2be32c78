# shellcheck shell=bash
# Sourced by cases.sh in the guest: one node, its NIC, and a client behind another NIC.

checkout=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../../..")
. "$checkout/deploy/testing/checks.sh"
# Of the present case: the NIC's PCI address and interface, and the node's unit.
pci='' interface='' unit=''

diagnose() { [ -z "$unit" ] || journalctl --no-pager -n 30 -u "$unit"; }
host() { HOVERCRAFT_PROGRAMS=/opt/programs "$checkout/deploy/host.sh" "$@"; }
client() { ip netns exec client "$@"; }
logged() { grep -qF -- "$1" "$work/node.log"; }
health() { hovercraft-ctl --config cluster.ron --timeout 20s health; }
kv() { client kvctl --config cluster.ron --timeout 25s "$@"; }
is_ready() { /.guest/busybox wget -qO- http://10.1.0.1:9000/readyz; }
health_says() { { health || true; } | grep -F -- "$1"; }
total() { /.guest/busybox wget -qO- http://10.1.0.1:9000/status | grep -oP "\"$1\": *\K[0-9]+" | tail -1; }
total_reaches() { [ "$(total "$1")" -ge "$2" ]; }

# A command for QEMU's monitor.
monitor() {
    local socket
    exec {socket}<>/dev/tcp/10.1.0.254/4444
    printf '%s\n' "$*" >&"$socket"
    # Until the prompt behind the command.
    read -r -t 10 -d ')' <&"$socket" && read -r -t 10 -d ')' <&"$socket"
    exec {socket}>&-
}

# set_up_client INTERFACE
set_up_client() {
    ip netns add client
    ip link set "$1" netns client
    printf '%s\n' "link set $1 name net" 'link set net up' 'address add 10.0.0.9/24 dev net' 'route add 224.0.0.0/4 dev net' |
        ip -n client -batch -
}

# configure [FIELDS [MORE_MEMBERS]]
configure() {
    cat >cluster.ron <<END
(authentication: off, groups: [(
  durability: memory, multicast: "239.10.1.1:8000", fan_out: multicast, idle: sleep, stop_wait: "0s", ${1:-}
  members: [(id: 1, data: "10.0.0.1:8000", admin: "10.1.0.1:9000"), ${2:-}],
  timing: (heartbeat: "200ms", election_min: "1000ms", election_max: "2000ms"),
  resources: (log_entries: 4096, in_system_max: 1024, unordered_max: 1024),
  limits: (plain_ids_max: 1024, sessions_max: 64),
)])
END
    client ip neighbour flush all
}

# start_node COMMAND...
start_node() {
    spawn node "$@"
    eventually logged 'thread runs'
}

headline() { start_node hovercraft-node --dpdk -l 2-3 -- --config cluster.ron; }

# Requests by multicast, a value of many full frames, and datagrams of 200 flows.
serves() {
    local before value
    eventually is_ready
    eventually client ping -c 1 -W 2 -s 1472 10.0.0.1
    value=$(head -c 15000 /dev/urandom | base64 -w0)
    succeeds kv put key "$value"
    succeeds kv get key
    [ "$(<"$work/said")" = "$value" ] || fail 'the value came back changed'
    before=$(total received)
    # Slowly, so that no ring overflows.
    # shellcheck disable=SC2016
    client bash -c 'for flow in {1..200}; do echo "$flow" >/dev/udp/10.0.0.1/8000; ((flow % 20)) || sleep 0.1; done'
    eventually total_reaches received $((before + 200))
    succeeds health
}

# An interface can get another name when its NIC returns from vfio-pci.
interface_of_nic() { find "/sys/bus/pci/devices/$pci/" -maxdepth 3 -regex '.*/net/[^/]*' -printf %f; }

give_to_kernel() {
    ip address add 10.0.0.1/24 dev "$interface"
    ip link set "$interface" up
}

take_from_kernel() {
    ip address flush dev "$interface"
    ip link set "$interface" down
}

# A real NIC drops frames while it is disabled, but QEMU queues them. A node would take the announcements of earlier
# cases for those of a host with its address. The reply to a ping arrives after all queued frames.
drain() {
    printf '%s\n' "address add 10.0.0.8/24 dev $interface" "link set $interface up" | ip -batch -
    eventually ping -c 1 -W 1 10.0.0.9
    take_from_kernel
}

# Installs the packages' files, once. The units read /etc/hovercraft/cluster.ron, which is the current directory's.
install_units() {
    [ ! -e /usr/bin/hovercraft-node-dpdk ] || return 0
    "$checkout/deploy/package/stage-dpdk.sh" /
    install -m 644 "$checkout/deploy/package/hovercraft-node@.service" /usr/lib/systemd/system/
    install -D -m 644 "$checkout/deploy/package/xdp.conf" /etc/systemd/system/hovercraft-node@.service.d/xdp.conf
    ln -sf /opt/programs/hovercraft-node /usr/bin/hovercraft-node
    ln -sf /opt/programs/hovercraft-node /usr/bin/hovercraft-node-dpdk
    ln -sf /opt/programs/hovercraft-host /usr/sbin/hovercraft-host
    systemd-sysusers "$checkout/deploy/package/sysusers.conf" >/dev/null 2>&1
    systemctl daemon-reload
}

# start_unit UNIT
start_unit() {
    unit=$1
    succeeds systemctl start "$unit"
    [ "$(stat -c %U "/proc/$(systemctl show --value --property MainPID "$unit")/")" = hovercraft ] || fail 'the node runs as another user'
}

stop_unit() {
    [ "$(systemctl show --value --property NRestarts "$unit")" -eq 0 ] || fail 'the node was restarted'
    succeeds systemctl stop "$unit"
    [ "$(systemctl show --value --property Result "$unit")" = success ] || fail 'the node did not end well'
    unit=''
}
