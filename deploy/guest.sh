#!/usr/bin/env bash
# Boots a QEMU guest with emulated PCI NICs and an IOMMU, runs a command in it as root, and exits with the command's status.
#
#   deploy/guest.sh [OPTION]... -- COMMAND [ARGUMENT]...
#
#   --nic MODEL      e1000, e1000e, igb, vmxnet3, virtio, or virtio-mq (four queue pairs); may be repeated.
#                    NIC number N is the PCI device 0000:0N:00.0, the interface ethN, and nicN at QEMU's monitor
#   --kernel NAME    6.1 (Debian 12, the default), 6.12 (Debian 13), or the name of a Debian release such as trixie-backports
#   --netns NAME     create the switches in this empty namespace of `ip netns`, whose programs can then reach the guest
#   --no-iommu       leave the IOMMU out
#   --systemd        boot with systemd
#   --root DIR       use this root file system instead of this machine's
#   --disk FILE      boot this ext4 image, which keeps its changes. Its systemd starts all enabled units, and must configure eth0
#   --pid-file FILE  write QEMU's process ID there. Killing that process is a power cut
#   --share DIR      the guest can write to this directory; may be repeated
#   --check          only check the options
#   --seconds N      end the guest after this time, with status 124 (default 900)
#
# The guest has four processors and sees this machine's files. Its changes are lost, except in shared directories. It runs the
# command in the current directory. The NICs share one switch, where 10.0.0.254 answers ping. eth0 is on another switch, with the
# address 10.1.0.1, and QEMU's monitor is at 10.1.0.254:4444. No route leads out.
#
# It needs root and x86-64, and installs QEMU from Debian. It needs no KVM. Emulation says nothing about speed.
# Status 125 means that the guest did not boot, or ended before the command did.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
. "$here/packages.sh"
. "$here/debian.sh"
. "$here/guest/image.sh"

nic=() share=() kernel=6.1 netns='' no_iommu='' systemd='' root=/ disk='' pid_file='' check='' seconds=900
read_options 'nic+ share+ kernel= netns= root= disk= pid-file= seconds= no-iommu systemd check --' "$@"
check_option nic 'e1000|e1000e|igb|vmxnet3|virtio|virtio-mq' 'e1000, e1000e, igb, vmxnet3, virtio or virtio-mq'
root=$(realpath -e "$root")
[ -z "$disk" ] || [ "$root" = / ] || wrong 'give either --root or --disk'
[ -z "$disk" ] || disk=$(realpath -e "$disk")
for number in "${!share[@]}"; do share[number]=$(realpath -e "${share[number]}"); done
[ -z "$check" ] || exit 0
iommu=yes init=/bin/bash namespace=(unshare --net)
[ -z "$no_iommu" ] || iommu=''
[ -z "$systemd" ] || init=/lib/systemd/systemd
[ -z "$netns" ] || namespace=(ip netns exec "$netns")
set -- "${operands[@]}"
[ $# -gt 0 ] || wrong 'give a command after --'
[ "${#nic[@]}" -le 15 ] || wrong 'at most 15 NICs'
[ "$(id -u)" -eq 0 ] || missing 'the guest needs root, for its tap devices'
[ "$(uname -m)" = x86_64 ] || missing "the guest runs this machine's programs, which must be for x86-64"

checkout=$(realpath "$here/..")
target=$(realpath -m "${CARGO_TARGET_DIR:-$checkout/target}")
work=$(mktemp -d) qemu_pid=''
# shellcheck disable=SC2317
clean_up() {
    if [ -n "$qemu_pid" ] && kill "$qemu_pid" 2>/dev/null; then wait "$qemu_pid" || true; fi
    rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 130' INT TERM

need_guest_tools "$init"
modules=$(unpacked_kernel "$kernel" "$target/guest")
mapfile -t qemu < <(qemu_command "$target/debian13" "${nic[@]}")
[ "${#qemu[@]}" -gt 0 ] || exit 125

# One thread emulates all processors. With a thread each, QEMU 7.2 can keep running kernel code that the guest has patched, and the
# kernel then hangs or panics. Linux patches its code when it loads a module or attaches a BPF program.
qemu+=(-machine q35 -accel 'tcg,thread=single' -smp 4 -m 4G -nodefaults -display none -no-reboot)
# Emulated string instructions are slow, and five-level page tables are too.
qemu+=(-cpu 'max,la57=off,erms=off,fsrm=off')
# Native PCI Express hot plugging, as on servers.
qemu+=(-global ICH9-LPC.acpi-pci-hotplug-with-bridge-support=off)
[ -z "$iommu" ] || qemu+=(-device 'intel-iommu,intremap=on')

# export_directory DIRECTORY PLACE_IN_THE_GUEST ro|rw
exports=0
export_directory() {
    local tag=export$((exports++)) options=''
    [ "$3" = rw ] || options=,readonly=on
    qemu+=(-virtfs "local,mount_tag=$tag,path=${1//,/,,},security_model=none,multidevs=remap$options")
    printf '%s %s %s\n' "$tag" "$3" "$2" >>"$work/exports"
}
mkdir "$work/control"
if [ -n "$disk" ]; then
    qemu+=(-drive "file=${disk//,/,,},format=raw,if=virtio")
    touch "$work/control/disk"
    echo '/dev/vda rw /' >>"$work/exports"
else
    export_directory "$root" / ro
fi
export_directory "$modules" "/usr/lib/modules/${modules##*/}" ro
if [ "$root" != / ] || [ -n "$disk" ]; then
    export_directory "$checkout" "$checkout" ro
    [[ $target == "$checkout"/* ]] || export_directory "$target" "$target" ro
fi
export_directory "$work/control" /.guest rw
for directory in "${share[@]}"; do export_directory "$directory" "$directory" rw; done

# The switches are bridges in a network namespace. Without --netns, it ends with QEMU.
network='link set lo up
link add admin up type bridge
address add 10.1.0.254/24 dev admin
link add data up type bridge mcast_snooping 0
address add 10.0.0.254/24 dev data
tuntap add tap0 mode tap
link set tap0 master admin up'
qemu+=(-netdev 'tap,id=net0,ifname=tap0,script=no,downscript=no' -device 'virtio-net-pci,netdev=net0,romfile=')
for number in $(seq "${#nic[@]}"); do
    # Frames cross the switch with their checksums. Only virtio leaves them to its host, as it does in clouds.
    device=${nic[number - 1]} tap=vnet_hdr=off queues=''
    case $device in
    virtio) device=virtio-net-pci${iommu:+,iommu_platform=on} tap=vnet_hdr=on ;;
    virtio-mq) device=virtio-net-pci,mq=on,vectors=10${iommu:+,iommu_platform=on} tap=vnet_hdr=on,queues=4 queues=multi_queue ;;
    esac
    network+=$'\n'"tuntap add tap$number mode tap $queues"$'\n'"link set tap$number master data up"
    qemu+=(-device "pcie-root-port,id=slot$number,chassis=$number")
    qemu+=(-netdev "tap,id=net$number,ifname=tap$number,script=no,downscript=no,$tap")
    qemu+=(-device "$device,id=nic$number,bus=slot$number,netdev=net$number,mac=52:54:00:00:00:$(printf %02x "$number"),romfile=")
done

cp "$here/guest/main.sh" /bin/busybox "$work/control/"
printf 'cd %q\n%s\n' "$PWD" "$(printf '%q ' "$@")" >"$work/control/command.sh"
[ ! -t 1 ] || touch "$work/control/terminal"
make_initramfs "$modules" "$work" "$init" ${disk:+virtio_blk ext4}
arguments="console=ttyS0 loglevel=1 panic=-1 net.ifnames=0 ${iommu:+intel_iommu=on iommu=pt}"
# The kernel panics if its timer misses a few ticks during a check at boot, which happens on a busy host.
arguments+=' no_timer_check'
# These make emulation faster.
arguments+=' mitigations=off tsc=reliable init_on_alloc=0 norandmaps transparent_hugepage=never'
qemu+=(-kernel "$modules/vmlinuz" -initrd "$work/initramfs" -append "$arguments" -serial stdio)
qemu+=(-monitor 'tcp:10.1.0.254:4444,server=on,wait=off')
[ -z "$pid_file" ] || qemu+=(-pidfile "$pid_file")

# A failed boot says nothing about the command, which has not started yet. So it can be repeated.
for attempt in 1 2 3; do
    status=0
    # With --netns, the switches remain from an earlier attempt.
    # shellcheck disable=SC2016
    timeout "$seconds" "${namespace[@]}" bash -c '{ ip link show tap0 &>/dev/null || ip -batch - <<<"$0"; } && exec "$@"' \
        "$network" "${qemu[@]}" </dev/null &
    qemu_pid=$! deadline=$((SECONDS + 120 * attempt))
    # A disk's own units start during its boot, so another attempt could hide their failure.
    [ -z "$disk" ] || break
    until [ -e "$work/control/booted" ] || ! kill -0 "$qemu_pid" 2>/dev/null || ((SECONDS > deadline)); do sleep 0.5; done
    [ ! -e "$work/control/booted" ] || break
    kill "$qemu_pid" 2>/dev/null || true
    wait "$qemu_pid" || status=$?
    qemu_pid=''
    [ "$status" -ne 124 ] || break
    printf 'guest.sh: boot %d of 3 failed\n' "$attempt" >&2
done
[ -z "$qemu_pid" ] || wait "$qemu_pid" || status=$?
qemu_pid=''
if [ "$status" -eq 124 ]; then
    printf 'guest.sh: the guest timed out after %d s\n' "$seconds" >&2
    exit 124
fi
if [ ! -s "$work/control/status" ]; then
    printf 'guest.sh: the guest ended before the command did (QEMU exited with status %d)\n' "$status" >&2
    exit 125
fi
exit "$(<"$work/control/status")"
