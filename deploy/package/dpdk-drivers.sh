#!/usr/bin/env bash
# Prints the Debian packages of the DPDK drivers that the package hovercraft-dpdk depends on, separated by commas. The EAL loads
# them as plug-ins, so the programs do not name them. They are the mempool driver and those in docs/operations/nics.md,
# except the bonding driver, which the programs link.
set -euo pipefail
shopt -s inherit_errexit

drivers=(mempool_ring net_{af_packet,bnxt,e1000,ena,failsafe,gve,i40e,iavf,ice,igc,ixgbe,mlx4,mlx5,netvsc,tap})
drivers+=(net_{vdev_netvsc,vhost,virtio,vmxnet3})
libraries=$(pkg-config --variable=libdir libdpdk)
# Debian 12 does not build this one.
[ ! -e "$libraries/librte_net_mana.so" ] || drivers+=(net_mana)

for driver in "${drivers[@]}"; do
    file=$(realpath -e "$libraries/librte_$driver.so")
    dpkg-query -S "*/${file##*/}" | sed -n '1s/[:,].*//p'
done | paste -sd, | sed 's/,/, /g'
