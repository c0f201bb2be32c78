#!/usr/bin/env bash
# Runs in the guest, for ../nics.sh: MODELS='MODEL...' cases.sh PROGRAMS CASE:MODEL...
set -euo pipefail
[ -e /.guest/booted ] || { echo 'cases.sh: only for a guest of deploy/guest.sh' >&2 && exit 2; }
. "$(dirname "$(readlink -f "$0")")/common.sh"

doctor() { hovercraft-node doctor --for dpdk --config cluster.ron "$@"; }

# on_dpdk [FIELDS [MORE_MEMBERS]]
on_dpdk() {
    configure "$@"
    succeeds host apply --device "$pci" --hugepages-2m 32
    headline
}

off_dpdk() {
    stop node
    succeeds host undo
}

case_headline() {
    configure
    fails doctor
    succeeds host apply --device "$pci" --cores 2-3 --hugepages-2m 32
    succeeds doctor --eal '-l 2-3'
    headline
    serves
    off_dpdk
}

case_dpdk() {
    on_dpdk
    serves
    off_dpdk
}

case_dpdk_unit() {
    configure
    install_units
    succeeds hovercraft-host apply --device "$pci" --user hovercraft --hugepages-2m 32
    start_unit hovercraft-node-dpdk@1
    serves
    stop_unit
    succeeds hovercraft-host undo
}

# The units refuse a NIC that the host uses at boot, and start the node once the NIC is free.
case_busy_at_boot() {
    configure
    install_units
    unit=hovercraft-node-dpdk@1
    echo "HOST_ARGUMENTS='--device $pci --user hovercraft --hugepages-2m 32'" >/etc/default/hovercraft-host
    give_to_kernel
    systemctl start --no-block "$unit"
    eventually journalctl -u hovercraft-host --grep "a route is on $interface"
    eventually journalctl -u "$unit" --grep ERROR
    take_from_kernel
    serves
    succeeds systemctl stop "$unit" hovercraft-host
    rm /etc/default/hovercraft-host
    succeeds hovercraft-host undo
}

# The other member is the NIC of the case before.
case_bond() {
    local other=0000:01:00.0 member=member
    pkg-config --atleast-version=23.11 libdpdk || member=slave
    local arguments=(-l 2-3 --vdev "net_bonding0,mode=1,$member=$pci,$member=$other,primary=$pci")
    configure
    succeeds host apply --device "$pci" --device "$other" --hugepages-2m 32
    succeeds doctor --eal "${arguments[*]}"
    said 'the node uses net_bonding0'
    start_node hovercraft-node --dpdk "${arguments[@]}" -- --config cluster.ron
    serves
    monitor set_link "nic$number" off
    eventually logged 'the bond net_bonding0 has no link on 1 of its members'
    serves
    monitor set_link "nic$number" on
    off_dpdk
}

serves_by_rings() {
    serves
    eventually total_reaches rings_received 200
    eventually total_reaches rings_sent 10
}

case_xdp() {
    configure
    give_to_kernel
    succeeds hovercraft-node doctor --for xdp --config cluster.ron --id 1
    start_node hovercraft-node --xdp "$interface" -- --config cluster.ron
    serves_by_rings
    stop node
    take_from_kernel
}

case_xdp_unit() {
    configure
    install_units
    give_to_kernel
    start_unit hovercraft-node@1
    serves_by_rings
    stop_unit
    take_from_kernel
}

# The kernel's verifier accepts the programs, and they are attached without tcx.
case_tc_programs() {
    configure 'kernel_quorum: true, fast_ack: true,'
    sed -i 's/fan_out: multicast/fan_out: tc/' cluster.ron
    give_to_kernel
    start_node hovercraft-node --udp -- --config cluster.ron
    [ "$(grep -c 'INFO.* in the kernel: .*clsact=true' "$work/node.log")" -eq 3 ] || fail 'not all three parts are in the kernel'
    eventually health
    stop node
    ! { tc filter show dev "$interface" ingress && tc filter show dev "$interface" egress; } | grep bpf || fail 'a filter was left'
    take_from_kernel
}

case_link_down() {
    on_dpdk
    eventually health
    fails host undo
    said "in use by process ${pids[node]}"
    monitor set_link "nic$number" off
    eventually health_says "link: the link of $pci is down"
    logged "the link of $pci is down" || fail 'the link is not in the log'
    monitor set_link "nic$number" on
    serves
    logged 'the link is up' || fail 'the link is not in the log'
    off_dpdk
}

# The 82540EM has one transmit queue, and its driver advertises two.
case_ignored_queue() {
    on_dpdk 'dpdk: (transmit_queues: 2),'
    eventually health
    fails client kvctl --config cluster.ron --timeout 10s put lost reply
    eventually health_says "nic-queue: transmit queue 1 of $pci sends nothing"
    logged 'dpdk: (transmit_queues: 1)' || fail 'the log has no remedy'
    stop node
    on_dpdk 'dpdk: (transmit_queues: 1),'
    serves
    off_dpdk
}

case_nothing_received() {
    client ip link set net down
    on_dpdk 'dpdk: (vlan: 9),' '(id: 2, data: "10.0.0.2:8000", admin: "10.1.0.254:9000")'
    eventually health_says "nic-queue: $pci sends frames and receives none"
    printf '%s\n' 'link set net up' 'route add 224.0.0.0/4 dev net' | ip -n client -batch -
    client ping -c 1 -W 1 10.0.0.1 >/dev/null || true
    eventually logged 'no longer the case'
    off_dpdk
}

case_no_offloads() {
    on_dpdk 'dpdk: (offloads: false),'
    logged 'IPv4 by software, UDP by software, multicast filter: AllGroups' || fail 'offloads are in use'
    serves
    off_dpdk
}

# move_client FROM TO: moves the client's address to another interface.
move_client() {
    printf '%s\n' "address flush dev $1" "link set $2 up" "address add 10.0.0.9/24 dev $2" "route replace 224.0.0.0/4 dev $2" |
        ip -n client -batch -
}

case_vlan() {
    ip -n client link add link net name v7 type vlan id 7
    move_client net v7
    on_dpdk 'dpdk: (vlan: 7),'
    serves
    off_dpdk
    move_client v7 net
    ip -n client link delete v7
}

case_xdp_vlan() {
    configure
    ip link set "$interface" up
    printf '%s\n' "link add link $interface name v7 up type vlan id 7" 'address add 10.0.0.1/24 dev v7' | ip -batch -
    fails hovercraft-node --xdp "$interface" -- --config cluster.ron
    said '10.0.0.1 is an address of v7; name the interface that has the address, or none'
    ip -n client link add link net name v7 type vlan id 7
    move_client net v7
    start_node hovercraft-node --xdp -- --config cluster.ron
    serves
    stop node
    move_client v7 net
    ip -n client link delete v7
    ip link delete v7
    take_from_kernel
}

# The killed process still holds most of the huge pages when the next one starts.
case_killed() {
    configure
    succeeds host apply --device "$pci" --hugepages-2m 32
    start_node hovercraft-node --dpdk -l 2-3 -m 48 -- --config cluster.ron
    crash node
    start_node hovercraft-node --dpdk -l 2-3 -m 48 -- --config cluster.ron
    serves
    off_dpdk
}

# as_user KIB COMMAND...: as nobody, who may lock that much memory.
as_user() { exec prlimit --memlock=$(($1 * 1024)) setpriv --reuid nobody --regid nogroup --clear-groups env HOME=/ "${@:2}"; }

# agree starts|refuses KIB EAL_ARGUMENTS [WORDS]: doctor and the node come to the same result.
agree() {
    local check=(as_user "$2" hovercraft-node doctor --for dpdk --config cluster.ron --eal "$3") arguments
    read -ra arguments <<<"$3"
    if [ "$1" = starts ]; then
        ("${check[@]}") >"$work/said" 2>&1 || fail "doctor fails: $*"
        start_node as_user "$2" hovercraft-node --dpdk "${arguments[@]}" -- --config cluster.ron
        eventually client ping -c 1 -W 2 10.0.0.1
        stop node
    else
        ! ("${check[@]}") >"$work/said" 2>&1 || fail "doctor passes: $*"
        ! (as_user "$2" timeout 100 hovercraft-node --dpdk "${arguments[@]}" -- --config cluster.ron) >"$work/said" 2>&1 || fail "it starts: $*"
        said "$4"
    fi
}

case_user() {
    configure
    succeeds host apply --device "$pci" --hugepages-2m 32
    agree refuses 65536 '-l 2-3' 'Permission denied'
    agree refuses 65536 '-l 2-3 --in-memory' '/dev/vfio/'
    succeeds host apply --device "$pci" --hugepages-2m 32 --user nobody
    agree refuses 8192 '-l 2-3 --in-memory' 'ulimit -l unlimited'
    agree starts 32768 '-l 2-3 --in-memory'
    agree starts 65536 '-l 2-3'
    succeeds host undo
}

# It has to be the last case on its NIC.
case_removed() {
    local lines
    on_dpdk
    eventually health
    monitor device_del "nic$number"
    eventually health_says "link: the NIC $pci was removed or reset"
    eventually test ! -e "/sys/bus/pci/devices/$pci"
    lines=$(grep -c EAL "$work/node.log" || true)
    sleep 3
    [ "$(grep -c EAL "$work/node.log" || true)" -eq "$lines" ] || fail 'the EAL keeps logging'
    stop node
}

case_no_iommu() {
    configure
    fails host apply --device "$pci" --hugepages-2m 32 --no-iommu
    said 'use --driver uio_pci_generic'
    [ -e "/sys/class/net/$interface" ] || fail 'the NIC lost its driver'
    fails doctor
    succeeds host apply --device "$pci" --hugepages-2m 32 --driver uio_pci_generic
    succeeds doctor
    headline
    serves
    off_dpdk
    [ -n "$(interface_of_nic)" ] || fail 'the NIC did not get its driver back'
}

case_no_iommu_unit() {
    configure
    install_units
    succeeds hovercraft-host apply --persist --address 10.0.0.1 --device "$pci" --hugepages-2m 32 --driver uio_pci_generic
    start_unit hovercraft-node-dpdk@1
    serves
    stop_unit
    succeeds hovercraft-host undo
}

case_zero_copy() {
    configure
    give_to_kernel
    start_node hovercraft-node --xdp "$interface" -- --config cluster.ron
    logged '(zero copy)' || fail 'no zero copy'
    serves_by_rings
    # A node that does not read must leave the kernel some buffers. Every flow is needed, to fill the ring of each queue.
    kill -STOP "${pids[node]}"
    client bash -c 'for _ in {1..20000}; do echo x >/dev/udp/10.0.0.1/8000; done'
    eventually client ping -c 5 -w 10 -i 0.2 -s 1472 10.0.0.1
    kill -CONT "${pids[node]}"
    stop node

    configure 'xdp: (zero_copy: false),'
    start_node hovercraft-node --xdp "$interface" -- --config cluster.ron
    logged 'copied by the kernel, the program runs in the driver' || fail 'no copy mode'
    serves_by_rings
    stop node

    # The driver refuses the program with this MTU, and would still accept a zero-copy socket.
    configure
    ip link set "$interface" mtu 3500
    start_node hovercraft-node --xdp "$interface" -- --config cluster.ron
    logged 'copied by the kernel, the program runs behind the driver' || fail 'no copy mode'
    serves_by_rings
    stop node
}

# Users other than root may not reach the programs where they are.
mkdir -p /opt/programs /etc/hovercraft
mount --bind "$1" /opt/programs
PATH=/opt/programs:$PATH
shift
cd /etc/hovercraft
read -ra models <<<"${MODELS:?}"
set_up_client "eth$((${#models[@]} + 1))"
for case; do
    for place in "${!models[@]}"; do [ "${models[place]}" != "${case#*:}" ] || number=$((place + 1)); done
    pci=$(printf '0000:%02x:00.0' "$number")
    interface=$(interface_of_nic)
    began=$SECONDS
    : >"$work/node.log"
    [ "$case" = "$1" ] || drain
    "case_${case%:*}"
    printf 'ok  %-17s %-10s Linux %s, %d s\n' "${case%:*}" "${case#*:}" "$(uname -r)" $((SECONDS - began))
done
