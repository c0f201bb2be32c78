# shellcheck shell=bash
# Runs in the guest: loads the NICs' drivers, runs the command, and powers off.
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin HOME=/root HOVERCRAFT_SLOWDOWN=10
stty -onlcr <&1

# interface_of PCI_DIRECTORY
interface_of() { basename "$(compgen -G "$1/net/*" || compgen -G "$1/virtio*/net/*")"; }

# Interfaces get their numbers in the order of the PCI addresses, whichever driver was loaded first.
set_up_network() {
    nics=()
    for device in /sys/bus/pci/devices/*; do
        [[ $(<"$device/class") != 0x02* ]] || nics+=("$device")
    done
    modprobe virtio_net
    for device in "${nics[@]}"; do [ -e "$device/driver" ] || modprobe "$(<"$device/modalias")"; done
    for number in "${!nics[@]}"; do ip link set "$(interface_of "${nics[number]}")" name "nic$number"; done
    for number in "${!nics[@]}"; do ip link set "nic$number" name "eth$number"; done
    ip link set lo up
    ip address add 10.1.0.1/24 dev eth0
    ip link set eth0 up
}
[ -e /.guest/disk ] || set_up_network

touch /.guest/booted
if [ -e /.guest/terminal ]; then
    bash /.guest/command.sh </dev/null
    echo $? >/.guest/status
else
    # The console is always a terminal. The command must not take it for one when the host's output is a file or a pipe.
    : >/run/output
    { bash /.guest/command.sh </dev/null >>/run/output 2>&1; echo $? >/.guest/status; } &
    tail -n +1 -f -s 0.2 --pid $! /run/output
fi
sync
echo 0 >/proc/sys/kernel/printk
exec /.guest/busybox poweroff -f
