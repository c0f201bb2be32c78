#!/usr/bin/env bash
# Prepares a machine and its NICs for running nodes on DPDK, and reverts those changes.
#
#   deploy/host.sh [show] OPTION...   print the commands that `apply` would run, and change nothing (the default)
#   deploy/host.sh apply  OPTION...   make the changes, as root. Settings that are already correct are left alone
#   deploy/host.sh undo               revert the changes of `apply`, in reverse order
#
#   --device PCI        bind this NIC (such as 0000:03:00.0) to vfio-pci for DPDK. May be repeated
#   --cores LIST        cores for the node's threads (such as 2-3). Moves interrupts away and isolates them at boot
#   --hugepages-2m N    minimum number of 2 MiB pages per NUMA node (default 512, 0 changes nothing)
#   --hugepages-1g N    minimum number of 1 GiB pages per NUMA node (default 0)
#   --user NAME         let this user run nodes: grants the NICs' VFIO groups, huge pages and unlimited locked memory
#   --edit-boot         write the boot arguments to /etc/default/grub.d instead of only printing them
#   --no-iommu          use VFIO without an IOMMU. The NIC can then write to all memory, and the kernel is tainted
#   --driver NAME       vfio-pci (default) or uio_pci_generic. The latter needs no IOMMU, but the NIC can write to all
#                       memory and nodes must run as root
#   --force             bind a NIC even if it has routes or TCP connections. A NIC with the default route or an SSH
#                       connection is always refused
#   --root DIR          rehearse on a mock tree: use DIR/sys, DIR/proc, DIR/etc and the programs in DIR
#
# With an IOMMU (intel_iommu=on or amd_iommu=on), VFIO confines the NIC to the memory that the node maps for it. All
# devices of an IOMMU group must be bound together. Without an IOMMU, as in most virtual machines, use
# --driver uio_pci_generic. --no-iommu needs a kernel with CONFIG_VFIO_NOIOMMU, which Debian's kernels lack.
# No NIC is unbound after a failed step.
#
# Each change is recorded in /var/lib/hovercraft-host/state with the previous value, then made, then verified.
# Files survive a reboot. All other changes are lost, so run `apply` again after a reboot. Binding a NIC removes its
# addresses, so configure its interface again after `undo`.
#
# Exit status: 0 success, 1 a change failed or was refused, 2 invalid command line.
set -euo pipefail
shopt -s nullglob
# Paths and lists are compared.
export LC_ALL=C

here=$(dirname "$(readlink -f "$0")")
# shellcheck source=deploy/host/state.sh
. "$here/host/state.sh"
# shellcheck source=deploy/host/network.sh
. "$here/host/network.sh"
# shellcheck source=deploy/host/bind.sh
. "$here/host/bind.sh"

readonly BOOT_FILE=/etc/default/grub.d/60-hovercraft.cfg
readonly STATE_FOLDER=/var/lib/hovercraft-host

mode=show root='' devices=() cores='' pages_2m=512 pages_1g=0 user='' edit_boot='' no_iommu='' force='' new_driver=vfio-pci

wrong() {
    printf 'host.sh: %s; see --help\n' "$*" >&2
    exit 2
}

refuse() {
    printf 'REFUSED: %s\n' "$*" >&2
    exit 1
}

number() { [[ $1 =~ ^[0-9]{1,7}$ ]] || wrong "$2: '$1' is not a number of pages"; }

while [ $# -gt 0 ]; do
    case $1 in
    show | apply | undo) mode=$1 ;;
    --edit-boot) edit_boot=yes ;;
    --no-iommu) no_iommu=yes ;;
    --force) force=yes ;;
    -h | --help)
        sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0"
        exit 0
        ;;
    --device | --driver | --cores | --hugepages-2m | --hugepages-1g | --user | --root)
        [ $# -gt 1 ] || wrong "$1 needs a value"
        case $1 in
        --device)
            [[ $2 =~ ^([0-9a-fA-F]{4}:)?[0-9a-fA-F]{2}:[0-9a-fA-F]{2}\.[0-7]$ ]] || wrong "'$2' is not a PCI address"
            name=${2,,}
            [[ $name == *:*:* ]] || name=0000:$name
            devices+=("$name")
            ;;
        --driver)
            [[ $2 =~ ^(vfio-pci|uio_pci_generic)$ ]] || wrong "--driver: '$2' is neither vfio-pci nor uio_pci_generic"
            new_driver=$2
            ;;
        --cores) cores=$2 ;;
        --hugepages-2m) number "$2" "$1" && pages_2m=$((10#$2)) ;;
        --hugepages-1g) number "$2" "$1" && pages_1g=$((10#$2)) ;;
        --user)
            [[ $2 =~ ^[a-z_][a-z0-9_-]*$ ]] || wrong "'$2' is not a valid user name"
            user=$2
            ;;
        --root)
            root=$(readlink -f "$2") || wrong "--root: '$2' does not exist"
            if [ ! -d "$root/sys" ] || [ ! -d "$root/proc" ]; then wrong "--root: no sys and proc in '$2'"; fi
            [ "$root" != / ] || root=''
            ;;
        esac
        shift
        ;;
    *) wrong "unknown argument '$1'" ;;
    esac
    shift
done

# expand LIST: cores as `0-2,5`, one per line, in order.
expand() {
    local part
    tr ',' '\n' <<<"$1" | while IFS= read -r part; do
        [ -z "$part" ] || seq "${part%-*}" "${part#*-}"
    done | sort -nu
}

# compress: the other way round, as the kernel writes it.
compress() {
    awk 'function flush() { if (n++) printf ","; printf(from == to ? "%d" : "%d-%d", from, to) }
        NR == 1 { from = to = $1; next }
        $1 == to + 1 { to = $1; next }
        { flush(); from = to = $1 }
        END { if (NR) flush() }'
}

# Sets cores, others (compressed) and isolated (a line each).
check_cores() {
    local online path core
    path='[0-9]{1,4}(-[0-9]{1,4})?'
    [[ $cores =~ ^$path(,$path)*$ ]] || wrong "--cores: '$cores' is not a list of cores"
    isolated=$(expand "$cores")
    online=$(expand "$(value /sys/devices/system/cpu/online)")
    [ -n "$isolated" ] || wrong "--cores: '$cores' has no core"
    [ -z "$(comm -23 <(sort <<<"$isolated") <(sort <<<"$online"))" ] ||
        refuse "--cores $cores: the online cores are $(compress <<<"$online")"
    ! grep -qx 0 <<<"$isolated" || refuse "--cores $cores: the kernel needs core 0 for itself"
    cores=$(compress <<<"$isolated")
    others=$(comm -13 <(sort <<<"$isolated") <(sort <<<"$online") | sort -n | compress)
    [ -n "$others" ] || refuse "--cores $cores: no core is left for the rest of the system"
    for core in $isolated; do
        path=/sys/devices/system/cpu/cpu$core/topology/thread_siblings_list
        [ ! -r "$root$path" ] || [ -z "$(comm -13 <(sort <<<"$isolated") <(expand "$(value "$path")" | sort))" ] ||
            say "note: core $core shares its execution units with $(value "$path"). Include all of them in --cores, or turn SMT off"
    done
}

# An IOMMU group is bound as a whole. Each device must be bound to VFIO, be unbound, or be a bridge.
check_group() {
    local path other driver
    for path in "$root/sys/bus/pci/devices/$1"/iommu_group/devices/*; do
        other=$(basename "$path")
        driver=$(driver_of "$other")
        [[ " ${devices[*]} " == *" $other "* ]] || [[ $driver =~ ^(|vfio-pci|pcieport)$ ]] ||
            refuse "$1: $other is in its IOMMU group, with driver $driver: add --device $other, or use another slot"
    done
}

# Checks that a NIC may be bound, and exits otherwise. Returns false if there is nothing to do.
check_device() {
    local folder=/sys/bus/pci/devices/$1 driver interfaces interface word reason reasons='' node core
    [ -d "$root$folder" ] || refuse "$1: no such PCI device"
    [[ $(value "$folder/class") == 0x02* ]] || refuse "$1: not a NIC (class $(value "$folder/class"))"
    driver=$(driver_of "$1")
    node=$(value "$folder/numa_node") || node=-1
    for core in ${isolated:-}; do
        [ "$node" -lt 0 ] || [ -e "$root/sys/devices/system/cpu/cpu$core/node$node" ] ||
            say "note: $1 is on NUMA node $node, but core $core is not, so every packet crosses NUMA nodes"
    done
    # NVIDIA's ConnectX, and Microsoft's MANA.
    if [[ $(value "$folder/vendor") =~ ^0x(15b3|1414)$ ]]; then
        say "note: $1 keeps its driver ${driver:-(none)}: DPDK shares this kind of NIC with the kernel, through ibverbs"
        say "note: if the host uses $1, the node isolates its own traffic or refuses to start. \`hovercraft-node doctor --for dpdk\` tells which"
        return 1
    fi
    [ "$driver" != "$new_driver" ] || return 0
    [ -z "$(users_of "$1")" ] || refuse "$1: in use by process $(users_of "$1" | xargs)"
    mapfile -t interfaces < <(interfaces_of "$1")
    # Its use cannot be checked in that case. User-space drivers have no interface.
    [ "${#interfaces[@]}" -gt 0 ] || [[ $driver =~ ^(|igb_uio|uio_pci_generic|vfio-pci)$ ]] ||
        refuse "$1: its interface is in another network namespace (such as a container's host), so its use cannot be checked"
    for interface in "${interfaces[@]}"; do
        while read -r word reason; do
            [ "$word" != always ] || refuse "$1: $reason"
            reasons+=", $reason"
        done < <(carries "$interface")
    done
    [ -z "$reasons" ] || [ -n "$force" ] || refuse "$1: ${reasons#, }. Use --force to bind it anyway"
    if [ "$new_driver" != vfio-pci ]; then
        return 0
    elif [ -e "$root$folder/iommu_group" ]; then
        check_group "$1"
    elif [ -z "$no_iommu" ]; then
        refuse "$1: no IOMMU is enabled: boot with intel_iommu=on (or amd_iommu=on) iommu=pt, or use --driver uio_pci_generic"
    fi
}

lock_memory() {
    [ -n "$user" ] || return 0
    say "locked memory limit for $user"
    if [ ! -d "$root/etc/security/limits.d" ]; then
        problem '/etc/security/limits.d: not found. Raise the memlock limit in the configuration of this system'
        return
    fi
    set_file /etc/security/limits.d/60-hovercraft.conf "$user - memlock unlimited"
}

boot_arguments() {
    local wanted=() missing=() argument line
    if [ -n "$cores" ]; then
        wanted+=("isolcpus=managed_irq,domain,$cores" "nohz_full=$cores" "rcu_nocbs=$cores" "irqaffinity=$others")
    fi
    [ "$pages_1g" -eq 0 ] || wanted+=("hugepagesz=1G" "hugepages=$((pages_1g * $(nodes | wc -l)))")
    [ "${#wanted[@]}" -gt 0 ] || return 0
    say 'boot arguments'
    line=" $(value /proc/cmdline) "
    for argument in "${wanted[@]}"; do
        [[ $line == *" $argument "* ]] || missing+=("$argument")
    done
    if [ "${#missing[@]}" -eq 0 ]; then
        already "booted with ${wanted[*]}"
        return
    fi
    say "  this kernel was booted without: ${missing[*]}"
    if [ ! -d "$root/etc/default/grub.d" ]; then
        say '  /etc/default/grub.d does not exist: add the arguments to the configuration of your boot loader'
        [ -z "$edit_boot" ] || problem '--edit-boot: no /etc/default/grub.d'
        return
    fi
    line="GRUB_CMDLINE_LINUX=\"\$GRUB_CMDLINE_LINUX ${wanted[*]}\""
    if [ -z "$edit_boot" ]; then
        say "  --edit-boot would write them to $BOOT_FILE:"
        say "  $line"
        return
    fi
    if ! program update-grub >/dev/null; then
        problem '--edit-boot: update-grub was not found'
        return
    fi
    # Before the file: undone after it.
    if [ "$mode" = apply ] && [ "$(value "$BOOT_FILE" || true)" != "$line" ]; then record program update-grub - -; fi
    set_file "$BOOT_FILE" "$line"
    would update-grub
    [ "$mode" != apply ] || call update-grub || problem 'update-grub failed'
    say '  REBOOT for the arguments to take effect, then run apply again'
}

governors() {
    local path core found='' chosen
    say 'CPU frequency'
    chosen=${isolated:-$(expand "$(value /sys/devices/system/cpu/online)")}
    for core in $chosen; do
        path=/sys/devices/system/cpu/cpu$core/cpufreq
        [ -d "$root$path" ] || continue
        found=yes
        if [[ " $(value "$path/scaling_available_governors" || true) " == *' performance '* ]]; then
            set_value "$path/scaling_governor" performance
        else
            problem "$path: its driver has no governor 'performance'"
        fi
    done
    [ -n "$found" ] || say '  nothing to set: no cpufreq here, as in most virtual machines'
}

# without_cores MASK: a mask of cores as the kernel writes it, without the isolated ones.
without_cores() {
    local words word place core bits out=''
    IFS=, read -ra words <<<"$1"
    for place in "${!words[@]}"; do
        word=${words[place]} bits=$((16#${words[place]}))
        for core in $isolated; do
            if [ $((core / 32)) -eq $((${#words[@]} - 1 - place)) ]; then bits=$((bits & ~(1 << (core % 32)))); fi
        done
        out+=$(printf ',%0*x' "${#word}" "$bits")
    done
    printf '%s' "${out#,}"
}

interrupts() {
    local path now left
    [ -n "$cores" ] || return 0
    say "moving interrupts away from cores $cores"
    if program systemctl >/dev/null && service_active irqbalance; then
        would 'systemctl stop irqbalance' 'it would move them back'
        if [ "$mode" = apply ]; then
            record service irqbalance active stopped
            call systemctl stop irqbalance || true
            ! service_active irqbalance || problem 'irqbalance: cannot be stopped'
        fi
    elif grep -qx irqbalance "$root"/proc/[0-9]*/comm 2>/dev/null; then
        problem 'irqbalance is running outside systemd: stop it manually'
    fi
    path=/proc/irq/default_smp_affinity
    [ ! -e "$root$path" ] || set_value "$path" "$(without_cores "$(value "$path")")"
    for path in "$root"/proc/irq/*/smp_affinity_list; do
        path=${path#"$root"}
        now=$(value "$path") || continue
        left=$(comm -23 <(expand "$now" | sort) <(sort <<<"$isolated") | sort -n | compress)
        [ "$left" != "$now" ] || continue
        # The kernel refuses for the timer, and for interrupts that their driver places by `managed_irq` of the boot arguments.
        set_value "$path" "${left:-$others}" if-possible
    done
}

nodes() {
    local path
    for path in "$root"/sys/devices/system/node/node[0-9]*; do printf '%s\n' "${path#"$root"}"; done
}

# huge_pages NUMBER KIB WORD FOLDER: so many pages of that size for each NUMA node, and a mount to have them from.
huge_pages() {
    local node path now
    [ "$1" -gt 0 ] || return 0
    say "huge pages of $3"
    while IFS= read -r node; do
        path=$node/hugepages/hugepages-$2kB/nr_hugepages
        if ! now=$(value "$path"); then
            problem "$path: not found: no pages of $3 on this machine"
        elif [ "$now" -ge "$1" ]; then
            already "$path is $now"
        else
            set_value "$path" "$1"
            [ "$mode" = show ] || [ "$(value "$path")" -ge "$1" ] ||
                say '  memory is fragmented: run apply right after booting, or add hugepages= to the boot arguments'
        fi
    done < <(nodes)
    if grep -qE "^[^ ]+ [^ ]+ hugetlbfs [^ ]*pagesize=($3|$(($2 / 1024))M)([, ]|$)" "$root/proc/mounts"; then
        already "pages of $3 are mounted"
        return
    fi
    set_folder "$4"
    would "mount -t hugetlbfs -o pagesize=$3 hovercraft $4"
    [ "$mode" = apply ] || return 0
    record mount "$4" - -
    call mount -t hugetlbfs -o "pagesize=$3" hovercraft "$4" || true
    mounted "$4" || problem "$4: cannot be mounted"
}

# What a node needs to run as that user: the NICs' VFIO groups, and the mounts of huge pages.
give_to_user() {
    local id device place type
    [ -n "$user" ] || return 0
    say "files for $user"
    if [ -z "$root" ]; then id=$(id -u "$user" 2>/dev/null || true); else id=$(awk -F: -v name="$user" '$1 == name { print $3 }' "$root/etc/passwd"); fi
    if [ -z "$id" ]; then
        say "  note: user $user does not exist yet. Run apply again after creating it"
        return
    fi
    for device in "${devices[@]}"; do
        if [ "$new_driver" = vfio-pci ] && [ -n "$(device_file "$device")" ]; then set_owner "$(device_file "$device")" "$id"; fi
    done
    while read -r _ place type _; do
        [ "$type" != hugetlbfs ] || [[ $place != /dev/hugepages* ]] || set_owner "$place" "$id"
    done <"$root/proc/mounts"
}

# Takes the lock, and loads the recorded changes.
open_state() {
    [ -n "$root" ] || [ "$(id -u)" -eq 0 ] || refuse "\`$mode\` needs root; \`show\` does not"
    mkdir -p "$root$STATE_FOLDER"
    exec {lock}<"$root$STATE_FOLDER"
    # Child programs inherit the lock, so after a kill this waits for them to exit.
    flock -w 3 "$lock" || refuse 'another instance is running'
    trap 'printf "interrupted: \`undo\` reverts the changes made so far\n" >&2; exit 1' INT TERM HUP
    load_state
}

undo() {
    if [ ! -d "$root$STATE_FOLDER" ]; then
        say 'nothing to undo'
        return
    fi
    open_state
    undo_all
    [ -e "$state_file" ] || rmdir "$root$STATE_FOLDER"
    [ "$problems" -eq 0 ] || say "changes that could not be undone remain recorded in $STATE_FOLDER/state"
}

show_or_apply() {
    local device taken=()
    # Run all checks that can refuse before changing anything.
    if [ -n "$cores" ]; then check_cores; fi
    for device in "${devices[@]}"; do
        if check_device "$device"; then taken+=("$device"); fi
    done
    [ "${#devices[@]}" -gt 0 ] || say 'no --device: no NIC is bound'
    [ -n "$cores" ] || say 'no --cores: no core is isolated, and interrupts are not moved'
    devices=("${taken[@]}")
    if [ "$mode" = apply ]; then open_state; fi
    lock_memory
    boot_arguments
    governors
    interrupts
    huge_pages "$pages_2m" 2048 2M /dev/hugepages
    huge_pages "$pages_1g" 1048576 1G /dev/hugepages1G
    network_cards
    give_to_user
    if [ "$mode" = show ]; then
        say "nothing was changed: \`apply\` makes these changes, and \`undo\` reverts them"
        if [ -r "$state_file" ]; then say "$(wc -l <"$state_file") changes of an earlier \`apply\` are recorded"; fi
        return
    fi
    [ -e "$state_file" ] || rmdir "$root$STATE_FOLDER"
    [ "$problems" -eq 0 ] || say "problems: $problems. \`undo\` reverts all changes"
}

state_file=$root$STATE_FOLDER/state
case $mode in
undo) undo ;;
*) show_or_apply ;;
esac
[ "$problems" -eq 0 ]
