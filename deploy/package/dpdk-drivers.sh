#!/usr/bin/env bash
# Prints the Debian packages of the DPDK drivers that the package hovercraft-dpdk depends on, separated by commas. The EAL loads
# them as plug-ins, so the programs do not name them. They are the mempool driver and those in docs/reference/nics.md,
# except the bonding driver, which the programs link.
#
# A NIC driver that this DPDK lacks is reported and left out. Debian 12 has no net_mana, and DPDK 25.11 has no net_igc.
set -euo pipefail
. "$(dirname "$(readlink -f "$0")")/../script.sh"

drivers=(mempool_ring net_{af_packet,bnxt,e1000,ena,failsafe,gve,i40e,iavf,ice,igc,ixgbe,mana,mlx4,mlx5,netvsc,tap})
drivers+=(net_{vdev_netvsc,vhost,virtio,vmxnet3})
libraries=$(pkg-config --variable=libdir libdpdk) packages=''

for driver in "${drivers[@]}"; do
    if file=$(realpath -qe "$libraries/librte_$driver.so"); then
        owner=$(dpkg-query -S "*/${file##*/}") || missing "no Debian package has $file. Build against the package libdpdk-dev"
        packages+=${packages:+, }${owner%%[:,]*}
    elif [[ $driver == net_* ]]; then
        printf 'dpdk-drivers.sh: this DPDK has no library for %s, so the package does not depend on one\n' "$driver" >&2
    else
        missing "$libraries has no librte_$driver.so, which every node needs. Install libdpdk-dev"
    fi
done
echo "$packages"
