#!/usr/bin/env bash
# Copies the files of the package hovercraft-dpdk, except its programs, below a directory: stage-dpdk.sh ROOT
set -euo pipefail
root=$1
cd "$(dirname "$(readlink -f "$0")")/../.."

# The unit is the ordinary one with a drop-in, so that both have the same sandbox.
unit=$root/usr/lib/systemd/system/hovercraft-node-dpdk@.service
install -D -m 644 deploy/package/hovercraft-node@.service "$unit"
install -D -m 644 deploy/package/dpdk.conf "$unit.d/10-dpdk.conf"
install -D -m 644 deploy/package/dpdk.default "$root/etc/default/hovercraft-dpdk"
install -D -m 644 -t "$root/usr/share/hovercraft" deploy/package/{connectx,no-iommu}.conf
install -m 644 deploy/package/hovercraft-host.service "$root/usr/lib/systemd/system"

# The path that earlier releases had.
mkdir -p "$root/usr/lib/hovercraft"
ln -sf ../../sbin/hovercraft-host "$root/usr/lib/hovercraft/host.sh"
