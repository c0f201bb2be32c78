#!/usr/bin/env bash
# Builds HovercRaft, and starts a cluster on this machine with the settings of `hovercraft-ctl init`: client keys,
# encryption, and the log on disk. Under load, it kills and restarts first the leader and then all nodes at once. It
# prints the clients' throughput and latency, whether an acknowledged write was lost, and whether the history is
# linearizable. Further options go to `hovercraft-lab run`.
#
#   deploy/quickstart.sh [--mode raft|hovercraft|hovercraft++|unreplicated] [--nodes 3|5|7]
#                        [--service kv|synthetic|redis|memcached] [--middlebox [LIMIT]] [--switch bmv2]
#                        [--wire udp|xdp|af_packet|vhost|inproc|pci|rdma] [--ipv6] [--rate REQUESTS_PER_SECOND] [--seconds N]
#                        [--no-restart] [--preset paper] [--durability disk|memory] [--in-kernel tc,quorum,fast_ack]
#                        [--keep] [--json FILE] [--nic MODEL] [--kernel NAME] [--release]
#
# As root, each node gets its own network namespace, and uses DPDK if that can be installed. Otherwise the nodes use
# kernel UDP on loopback addresses. The script prints which wire it chose, and why.
#
# The script builds only the programs that its options need, in target/quickstart. It optimizes their request path, and
# leaves out jemalloc. --release builds in target/release instead, with everything optimized. Only then does
# a short benchmark of the peak rate follow, unless --json or --keep is given.
#
# As root, the script installs missing Debian packages, including Redis or memcached for --service. It enables no system
# service.
#
# --preset paper runs without client keys and with the log in memory, so only the leader is killed. --mode unreplicated,
# --in-kernel, --switch bmv2 and --wire inproc imply it.
#
# With --durability disk, the disks are simulated, and lose their unsynced writes when all nodes are killed.
#
# With --wire pci, the nodes run on vfio-pci in a QEMU guest, which needs root. --nic is the model of their NICs: e1000,
# e1000e (the default), igb, vmxnet3, virtio or virtio-mq. --kernel is 6.1 (the default) or 6.12. The guest is slow, so
# timeouts are ten times longer.
#
# With --wire rdma, each node has a Soft-RoCE device in such a guest.
#
# With --ipv6, the namespaces have no IPv4 address. That needs root.
#
# Set HOVERCRAFT_PROGRAMS=DIRECTORY to skip the build and run the programs in that directory.
#
# Exit status: 0 if all checks passed, 1 if a check or the run failed, 2 if `hovercraft-lab run` rejected an option.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
. "$here/packages.sh"

wire='' service='' nic='' kernel='' nodes=3 json='' profile=quickstart headline=() given=(--preset=init) for_guest=()
for argument; do
    if [ "$argument" = --release ]; then profile=release headline=(--headline); else given+=("$argument"); fi
done
set -- "${given[@]}"
while [ $# -gt 0 ]; do
    [[ $1 != --*=* ]] || set -- "${1%%=*}" "${1#*=}" "${@:2}"
    help_for "$1"
    case $1 in
    --service | --wire | --nic | --kernel | --nodes | --json)
        [ $# -gt 1 ] || break
        printf -v "${1#--}" %s "$2"
        shift
        ;;
    *) for_guest+=("$1") ;;
    esac
    shift
done
[ "$wire" = pci ] || [ -z "$nic" ] || missing '--nic: only with --wire pci'
[[ $wire =~ ^(pci|rdma)$ ]] || [ -z "$kernel" ] || missing '--kernel: only with --wire pci or rdma'
[ -z "$service" ] || for_guest+=(--service "$service")

guest=("$here/guest.sh" --kernel "${kernel:-6.1}" --seconds 7200)
if [[ $wire =~ ^(pci|rdma)$ ]]; then
    [ $# -eq 0 ] || missing "$1 needs a value"
    [ "$(id -u)" -eq 0 ] || missing "--wire $wire needs root"
    [[ $nodes =~ ^[1-9]$ ]] || missing "--nodes $nodes: give a number from 1 to 9"
    [[ " ${for_guest[*]} " != *' --keep '* ]] || missing "--keep: not with --wire $wire, whose guest ends with the run"
    [[ " ${for_guest[*]} " != *' --ipv6 '* ]] || missing "--ipv6: not with --wire $wire"
    if [ "$wire" = pci ]; then
        for _ in $(seq "$nodes"); do guest+=(--nic "${nic:-e1000e}"); done
        guest+=(--nic virtio)
    fi
    [ -z "$json" ] || guest+=(--share "$(dirname "$json")") for_guest+=(--json "$(realpath -m "$json")")
    "${guest[@]}" --check
fi

# run PROGRAMS
run() {
    [ -x "$1/hovercraft-lab" ] || missing "there is no program $1/hovercraft-lab"
    local in_guest=("$here/guest/quickstart.sh" "$(realpath "$1")" "$nodes" "${for_guest[@]}")
    case $wire in
    pci) exec "${guest[@]}" -- "${in_guest[@]}" ;;
    rdma) need_rdma && exec "${guest[@]}" -- "$here/guest/soft-roce.sh" "$nodes" "${in_guest[@]}" ;;
    *) exec "$1/hovercraft-lab" run "${headline[@]}" "${given[@]}" ;;
    esac
}

[ -z "${HOVERCRAFT_PROGRAMS:-}" ] || run "$HOVERCRAFT_PROGRAMS"
. "$here/quickstart/build.sh"
build_for "$profile" "${given[@]}"
run "$(target_directory)/$profile"
