#!/usr/bin/env bash
# Follows the path from the packages of `deploy/package.sh --dpdk` to a node on DPDK. Needs root.
#
#   deploy/tests/package-dpdk.sh [DIRECTORY]      DIRECTORY has the packages (default: target/package/out)
#
# A guest with a minimal Debian on its disk installs the packages, and runs the commands that `hovercraft-ctl init --dpdk`
# prints. Its node serves clients behind a router. QEMU is then killed under load, and the next boot must serve the same data.
#
#   guest: DPDK 10.0.0.1, kernel 10.1.0.1 ── router: 10.0.0.254, 10.1.0.254, 10.2.0.254 ── client: 10.2.0.9
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
. "$here/../packages.sh"
. "$here/../debian.sh"
help_for "${1:-}"
built=$(realpath -e "${1:-target/package/out}")
cd "$here/../.."
# The guest mounts a part of the work directory, and its systemd empties /tmp.
TMPDIR=/var/tmp . "$here/../testing/checks.sh"
root=$work/root share=$work/share router=dpdk-router-$$ clients=dpdk-clients-$$ patience=900

clean_up() {
    if [ -n "${pids[guest]:-}" ] && kill "${pids[guest]}" 2>/dev/null; then wait "${pids[guest]}" || true; fi
    ip netns delete "$router" 2>/dev/null || true
    ip netns delete "$clients" 2>/dev/null || true
}
diagnose() { [ -z "${pids[guest]:-}" ] || patience=60 guest "journalctl --no-pager -n 80 -u 'hovercraft-*'"; }
passed() { printf 'ok  %4d s  %s\n' "$SECONDS" "$1"; }

# guest SCRIPT
guest() {
    local deadline=$((SECONDS + patience))
    rm -f "$share/status"
    printf '%s\n' "$1" >"$share/next"
    mv "$share/next" "$share/command"
    until [ -s "$share/status" ]; do
        kill -0 "${pids[guest]}" && ((SECONDS < deadline)) || return 125
        sleep 0.3
    done
    cat "$share/output"
    return "$(<"$share/status")"
}

# "${client[@]}" SCRIPT: the client has the same packages, on this machine's kernel.
# shellcheck disable=SC2016
client=(ip netns exec "$clients" sh -ec 'mount -t proc proc "$0/proc"; mount -t sysfs -o ro sys "$0/sys"
    exec chroot "$0" env -C /root bash -ec "$1"' "$root")
kv() { "${client[@]}" "kvctl --config cluster.ron --timeout 20s $*"; }

# printed PATTERN: those commands of `init`.
printed() { sed -n 's/^  //p' "$work/steps" | grep -E "$1"; }

# A DPDK with fewer drivers can be packed, but not one without the mempool driver.
check_driver_list() {
    local list=(env "PKG_CONFIG_PATH=$work/dpdk" deploy/package/dpdk-drivers.sh)
    mkdir "$work/dpdk"
    printf '%s\n' "libdir=$work/dpdk" 'Name: DPDK' 'Description: few drivers' 'Version: 25.11' >"$work/dpdk/libdpdk.pc"
    fails "${list[@]}"
    ln -s "$(pkg-config --variable=libdir libdpdk)"/librte_{mempool_ring,net_virtio}.so "$work/dpdk"
    succeeds "${list[@]}"
    said 'no library for net_igc'
    said ', librte-net-virtio'
}

# The guest has no mirror, so its disk already has the packages' dependencies, without those that they only recommend.
make_disk() {
    local suite base depends driver
    # The package is built against this machine's DPDK, so the system must be of the same release.
    suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    base=$(target_directory)/guest/root-$suite
    debian_root "$suite" "$base" dbus iproute2 kmod sudo systemd udev
    cp -a "$base" "$root"
    cp "$built"/hovercraft_*.deb "$root/root/hovercraft.deb"
    cp "$built"/hovercraft-dpdk_*.deb "$root/root/hovercraft-dpdk.deb"
    depends=$(dpkg-deb --field "$root/root/hovercraft-dpdk.deb" Depends | tr -d '\n')
    succeeds chroot "$root" apt-get update
    succeeds chroot "$root" apt-get satisfy -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io "${depends#hovercraft *, }"
    for driver in bnxt ena gve iavf ice igc mlx5 netvsc; do
        grep -qsaF "net_$driver" "$root"/usr/lib/*/dpdk/pmds-*/librte_net_* || fail "the package does not install the driver $driver"
    done
    # That is QEMU's default MAC address.
    printf '%s\n' '[Match]' MACAddress=52:54:00:12:34:56 '[Network]' Address=10.1.0.1/24 Gateway=10.1.0.254 \
        >"$root/etc/systemd/network/admin.network"
    echo localhost >"$root/etc/hostname"
    echo '127.0.0.1 localhost' >"$root/etc/hosts"
    : >"$root/etc/resolv.conf"
    succeeds chroot "$root" systemctl enable systemd-networkd
    succeeds mkfs.ext4 -q -d "$root" "$work/disk" 8G
}

make_network() {
    ip netns add "$router"
    ip netns add "$clients"
    printf '%s\n' "link add clients up type veth peer name net netns $clients" 'address add 10.2.0.254/24 dev clients' | ip -n "$router" -batch -
    printf '%s\n' 'link set net up' 'address add 10.2.0.9/24 dev net' 'route add default via 10.2.0.254' | ip -n "$clients" -batch -
    ip netns exec "$router" sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
}

power_on() {
    spawn guest deploy/guest.sh --disk "$work/disk" --nic virtio --netns "$router" --share "$share" --pid-file "$work/qemu" \
        --seconds 3000 -- deploy/guest/commands.sh "$share"
}

cut_power() {
    kill -KILL "$(<"$work/qemu")"
    wait "${pids[guest]}" || true
    unset 'pids[guest]'
}

install_client() {
    succeeds "${client[@]}" 'dpkg -i hovercraft.deb; hovercraft-ctl init --directory other 10.0.0.1'
    exits_with 1 "${client[@]}" 'lancet --dpdk -- --config other/cluster.ron --from 10.2.0.8 --open 1 --duration 1s'
    said 'install the package hovercraft-dpdk'
    for program in hovercraft-node hovercraft-switch; do
        exits_with 2 "${client[@]}" "$program --dpdk -- --help"
        said 'install the package hovercraft-dpdk'
    done
    succeeds "${client[@]}" 'dpkg -i hovercraft-dpdk.deb'
    for program in hovercraft-{node,switch}{,-dpdk}; do succeeds "${client[@]}" "$program --dpdk -- --help"; done
}

has_data() {
    eventually kv get greeting
    said hello
    succeeds kv get last
    said acknowledged
}

install_listed < <(absent mkfs.ext4:e2fsprogs ip:iproute2)
mkdir "$share"
check_driver_list
make_disk
make_network
install_client
passed '--dpdk names the package, and works once that is installed'

power_on
succeeds guest 'dpkg -i hovercraft.deb hovercraft-dpdk.deb; systemctl start network-online.target'
passed 'the guest has installed the packages'
succeeds guest 'hovercraft-ctl init --dpdk 10.1.0.1=10.0.0.1/24,10.0.0.254'
cp "$work/said" "$work/steps"
succeeds guest "$(printed '^sudo' | grep -vE 'bootstrap|health')"
fails guest "$(printed health)"
# The emulated guest can take longer than the command waits.
eventually guest "$(printed bootstrap)"
eventually guest "$(printed health)"
succeeds guest "cp cluster.ron app.key $share; hovercraft-ctl status; ls /var/lib/hovercraft/1/*"
said 'encryption required'
cp "$share"/{cluster.ron,app.key} "$root/root"
succeeds "${client[@]}" "$(printed '^(kvctl|lancet)')"
cat "$work/said"
passed 'the commands of init serve lancet across a router'

spawn load "${client[@]}" 'exec lancet --config cluster.ron --open 4 --duration 10m'
sleep 3
succeeds kv put last acknowledged
cut_power
crash load
power_on
has_data
succeeds "${client[@]}" "$(printed '^lancet')"
# The node must have found its NIC at the first attempt.
succeeds guest 'systemctl show --property NRestarts hovercraft-node-dpdk@1'
said NRestarts=0
succeeds guest 'cat /etc/default/hovercraft-host'
said 'mac 0000:01:00.0='
passed 'after a power cut, the node serves the same data without an operator'

succeeds guest "systemctl stop hovercraft-node-dpdk@1; hovercraft-node doctor --for dpdk --config cluster.ron --eal '-l 2-3'"
said 'net_virtio for 0000:01:00.0'
succeeds guest 'systemd-run --unit hovercraft-readme --same-dir hovercraft-node --dpdk -l 2-3 -- --config cluster.ron'
has_data
# This client is in the node's subnet, which cluster.ron describes.
ip -n "$router" link add load up master data type veth peer name dpdk netns "$clients"
ip -n "$clients" link set dpdk up
succeeds "${client[@]}" 'lancet --dpdk -l 0 --no-huge -m 128 --no-pci --vdev net_af_packet0,iface=dpdk -- \
    --config cluster.ron --from 10.0.0.9 --open 4 --duration 5s'
passed 'hovercraft-node --dpdk serves lancet --dpdk'

succeeds guest 'systemctl stop hovercraft-readme; dpkg --remove hovercraft-dpdk'
said 'install hovercraft-dpdk again'
succeeds guest 'dpkg -i hovercraft-dpdk.deb'
fails guest 'systemctl start --no-block hovercraft-node-dpdk@1; hovercraft-host undo'
said 'systemctl disable --now hovercraft-node-dpdk@1.service'
succeeds guest 'systemctl start hovercraft-node-dpdk@1; hovercraft-host apply --persist --address 10.0.0.1 --cores 1-2'
said 'systemctl restart hovercraft-node-dpdk@1.service'
succeeds guest 'systemctl stop hovercraft-node-dpdk@1; hovercraft-host undo'
said 'hovercraft-node-dpdk@1.service still starts at each boot'
fails guest 'systemctl is-enabled hovercraft-host'
fails guest 'systemctl is-active hovercraft-host'
succeeds guest 'dpkg --verify hovercraft-dpdk; dpkg --purge hovercraft-dpdk; readlink /sys/bus/pci/devices/0000:01:00.0/driver'
said virtio-pci
! grep /etc/default "$work/said" || fail 'undo has not restored the configuration file'
fails guest 'ls /etc/systemd/system/*.wants/hovercraft-*'
passed 'a removal advises undo, undo returns the NIC to the kernel, and a purge disables the units'
