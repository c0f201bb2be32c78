#!/usr/bin/env bash
# Runs nodes on emulated PCI NICs with their real drivers, in guests of deploy/guest.sh. Needs root.
#
#   deploy/tests/nics.sh PROGRAMS [SUITE]...      PROGRAMS: a directory with the node, the tools and hovercraft-host, built with DPDK
#
#   headline      the README's command on virtio with four queues, and the tc programs, on Linux 6.1 (the default)
#   6.1, 6.12     on that kernel, each of six NICs on DPDK and AF_XDP, as root and under the systemd unit
#   faults        a link that goes down, stalled queues, a removed NIC, VLANs, kill -9, doctor for a user, and a NIC in use at boot
#   no-iommu      a machine without an IOMMU, as root and under the systemd unit
#   zero-copy     AF_XDP with zero copy on igb, which needs the kernel of Debian 13's backports
#   clsact        a cluster with its tc programs on Linux 6.1, and the tests of those programs
#   drivers       a bond of two NICs that loses a link, LACP with the kernel's bond, and flow isolation on the tap driver
#   all           all of the above
#
# GUEST_ROOT names the root file system that the programs were built for, if it is not this machine's.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
. "$here/../packages.sh"
help_for "${1:--h}"
programs=$(realpath -e "$1")
shift
[ "${1:-}" != all ] || set -- headline 6.1 6.12 faults no-iommu zero-copy clsact drivers
[ $# -gt 0 ] || set -- headline

# guest OPTION... -- CASE...: each case is a function of nics/cases.sh, a colon and a NIC model. The last NIC is the client's.
guest() {
    local options=() models=() case
    while [ "$1" != -- ]; do options+=("$1") && shift; done
    shift
    for case; do [[ " ${models[*]} " == *" ${case#*:} "* ]] || models+=("${case#*:}"); done
    for case in "${models[@]}" virtio; do options+=(--nic "$case"); done
    "$here/../guest.sh" --root "${GUEST_ROOT:-/}" --seconds 3600 "${options[@]}" -- env MODELS="${models[*]}" "$here/nics/cases.sh" "$programs" "$@"
}

for suite; do
    printf '\nsuite %s\n' "$suite"
    case $suite in
    headline) guest -- headline:virtio-mq tc_programs:virtio-mq ;;
    6.1 | 6.12) guest --kernel "$suite" --systemd -- {dpdk,dpdk_unit,xdp,xdp_unit}:{e1000,e1000e,igb,vmxnet3,virtio,virtio-mq} ;;
    faults)
        guest -- link_down:e1000e ignored_queue:e1000 nothing_received:e1000e no_offloads:e1000e vlan:virtio xdp_vlan:e1000e \
            killed:vmxnet3 user:e1000e removed:e1000e
        guest --systemd -- busy_at_boot:virtio
        ;;
    no-iommu) guest --no-iommu --systemd -- no_iommu{,_unit}:virtio ;;
    zero-copy) guest --kernel trixie-backports -- zero_copy:igb ;;
    clsact)
        tests=$(test_program backend_contract)
        "$here/../guest.sh" -- "$tests" tc:: copies:: --test-threads 1
        tests=$(test_program labs)
        "$here/../guest.sh" -- env HOVERCRAFT_PROGRAMS="$programs" "$tests" --ignored --nocapture operations::clsact:: --test-threads 1
        ;;
    drivers)
        tests=$(test_program labs)
        "$here/../guest.sh" -- env HOVERCRAFT_PROGRAMS="$programs" "$tests" --ignored drivers::in_guest:: --test-threads 1
        guest -- dpdk:virtio-mq bond:virtio
        ;;
    *) missing "unknown suite $suite; see --help" ;;
    esac
done
