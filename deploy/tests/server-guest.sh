#!/usr/bin/env bash
# Replicates memcached with nodes in a guest of deploy/guest.sh, which has another kernel and CPU model. Needs root.
# The cases `refused` and `equal` build a test program, with Cargo and DPDK.
#
#   deploy/tests/server-guest.sh PROGRAMS [CASE]...
#
# PROGRAMS is a directory with hovercraft-node, hovercraft-ctl, hovercraft-proxy and lancet. The default is all cases:
#
#   refused   node 3 is in the guest. It refuses the server's start and its checkpoint, and nodes 1 and 2 keep serving
#   equal     nodes 1 and 2 report the guest's CPU. Node 3 then runs the server, restores a checkpoint, and stays equal
#   units     all nodes and the proxy run in the guest, under the package's systemd units
#
# GUEST_KERNEL selects the kernel, like --kernel of deploy/guest.sh.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
. "$here/../packages.sh"
. "$here/../debian.sh"
. "$here/../guest/image.sh"
help_for "${1:--h}"
programs=$(realpath -e "$1")
shift
[ $# -gt 0 ] || set -- refused equal units
for name; do [[ $name =~ ^(refused|equal|units)$ ]] || missing "unknown case $name; see --help"; done
[ "$(id -u)" -eq 0 ] || missing 'the guest needs root'
command -v memcached >/dev/null || install memcached
[ "$*" = units ] || need_dpdk

# The tests start their guests in a namespace without a route, so the downloads come first.
export GUEST_KERNEL=${GUEST_KERNEL:-6.1} NAMESPACE=server-guest-$$
claim_target_directory
need_guest_tools /lib/systemd/systemd
unpacked_kernel "$GUEST_KERNEL" "$CARGO_TARGET_DIR/guest" >/dev/null
ip netns add "$NAMESPACE"
trap 'ip netns delete "$NAMESPACE"' EXIT
ip -n "$NAMESPACE" link set lo up

for name; do
    printf '\ncase %s\n' "$name"
    if [ "$name" = units ]; then
        "$here/../guest.sh" --kernel "$GUEST_KERNEL" --systemd --no-iommu --seconds 1800 -- "$here/server-guest/units.sh" "$programs"
    else
        tests=$(test_program labs)
        HOVERCRAFT_PROGRAMS=$programs HOVERCRAFT_SLOWDOWN=5 ip netns exec "$NAMESPACE" \
            "$tests" --ignored --nocapture "operations::server_guest::$name"
    fi
done
