# shellcheck shell=bash
# Sourced by ../host.sh, after state.sh: binds NICs to the driver for DPDK.
#
# The caller sets the root of the tree, the mode (show or apply), the driver, and the NICs that passed its checks.
: "${root=}" "${mode=show}" "${new_driver=vfio-pci}" "${problems=0}"
declare -a devices

# take_device DEVICE: binds it. If that fails, it gets its old driver back at once.
take_device() {
    local folder=/sys/bus/pci/devices/$1 driver before
    driver=$(driver_of "$1")
    if [ "$driver" = "$new_driver" ]; then
        already "$1 has driver $new_driver"
        return
    fi
    would "echo $new_driver > $folder/driver_override" "'$(override_of "$1")'"
    [ -z "$driver" ] || would "echo $1 > $folder/driver/unbind" "driver $driver"
    would "echo $1 > /sys/bus/pci/drivers_probe"
    [ "$mode" = apply ] || return 0
    before="$driver,$(override_of "$1")"
    record driver "$1" "$before" "$new_driver"
    write "$folder/driver_override" "$new_driver" || { problem "$1: driver_override cannot be set"; return; }
    [ -z "$driver" ] || write "$folder/driver/unbind" "$1" || { problem "$1: $driver did not release it"; return; }
    write /sys/bus/pci/drivers_probe "$1" || true
    [ "$(driver_of "$1")" != "$new_driver" ] || return 0
    problem "$1: $new_driver did not bind it (see dmesg). Restoring its previous driver"
    undo_driver "$1" "$before" || true
}

load_driver() {
    [ ! -d "$root/sys/bus/pci/drivers/$new_driver" ] || return 0
    would "modprobe $new_driver"
    [ "$mode" = apply ] || return 0
    record module "$new_driver" - -
    call modprobe "$new_driver" || true
    [ -d "$root/sys/bus/pci/drivers/$new_driver" ] || problem "$new_driver: cannot be loaded"
}

# Lets vfio-pci take NICs that are in no IOMMU group, if there are any.
allow_no_iommu() {
    local device path=/sys/module/vfio/parameters/enable_unsafe_noiommu_mode
    for device in "${devices[@]}"; do
        [ ! -e "$root/sys/bus/pci/devices/$device/iommu_group" ] || continue
        if [ -e "$root$path" ]; then
            set_value "$path" Y
        elif [ "$mode" = show ] && [ ! -d "$root/sys/module/vfio" ]; then
            would "echo Y > $path" 'absent until vfio is loaded'
        else
            problem '--no-iommu: this kernel was built without CONFIG_VFIO_NOIOMMU; use --driver uio_pci_generic instead'
        fi
        break
    done
}

network_cards() {
    local device
    [ "${#devices[@]}" -gt 0 ] || return 0
    say 'NICs'
    [ "$problems" -gt 0 ] || load_driver
    [ "$problems" -gt 0 ] || [ "$new_driver" != vfio-pci ] || allow_no_iommu
    if [ "$problems" -gt 0 ]; then
        say '  no NIC is unbound, because of the problems above'
        return
    fi
    for device in "${devices[@]}"; do [ "$problems" -gt 0 ] || take_device "$device"; done
}
