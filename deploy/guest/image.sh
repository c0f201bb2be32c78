# shellcheck shell=bash
# Sourced by ../guest.sh, after packages.sh and debian.sh: gets QEMU and a kernel, and builds the initramfs.

# need_guest_tools INIT
need_guest_tools() {
    install_listed < <(
        absent qemu-system-x86_64:qemu-system-x86 cpio depmod:kmod xz:xz-utils ip:iproute2 ping:iputils-ping ethtool jq
        # The initramfs has no libraries.
        [ -x /bin/busybox ] && ! ldd /bin/busybox >/dev/null 2>&1 || echo busybox-static
        [ -x "$1" ] || echo systemd
    )
}

# qemu_command DEBIAN_13_ROOT MODEL...: prints the command that starts a QEMU with these NICs, one word per line.
qemu_command() {
    local root=$1 libraries=$1/usr/lib/x86_64-linux-gnu
    shift
    if [[ " $* " != *' igb '* ]] || qemu-system-x86_64 -device igb,help 2>/dev/null | grep -q netdev; then
        echo qemu-system-x86_64
        return
    fi
    printf 'igb needs QEMU 8 or later: using that of Debian 13, in %s\n' "$root" >&2
    debian_root trixie "$root" qemu-system-x86
    printf '%s\n' env "QEMU_MODULE_DIR=$libraries/qemu" "$libraries/ld-linux-x86-64.so.2" --library-path "$libraries" \
        "$root/usr/bin/qemu-system-x86_64" -L "$root/usr/share/qemu" -L "$root/usr/share/seabios"
}

# unpacked_kernel NAME CACHE: prints the directory of a Debian kernel's modules, which also has its vmlinuz. Nothing is installed.
unpacked_kernel() (
    set -e
    case $1 in
    6.1) suite=bookworm ;;
    6.12) suite=trixie ;;
    *) suite=$1 ;;
    esac
    [[ $suite =~ ^[a-z-]+$ ]] || missing "--kernel $1: give 6.1, 6.12 or the name of a Debian release"
    tree=$2/$suite
    mkdir -p "$2"
    exec {lock}>"$tree.lock"
    flock "$lock"
    if [ ! -e "$tree/complete-with-rdma" ]; then
        printf 'downloading the kernel of Debian %s\n' "$suite" >&2
        rm -rf "$tree"
        mkdir -p "$tree/files"
        debian_apt "$suite" "$tree/apt" || missing "this machine's Debian mirror has no release $suite"
        export APT_CONFIG=$tree/apt/apt.conf
        # Newer kernels are split into several packages.
        mapfile -t packages < <(apt-cache depends --recurse --important linux-image-amd64 | grep -E '^linux-(base|binary|image|modules)-[0-9]')
        (cd "$tree/apt" && apt-get download -qq "${packages[@]}" >&2)
        for package in "$tree"/apt/*.deb; do dpkg-deb -x "$package" "$tree/files"; done
        [ -e "$tree/files/lib" ] || ln -s usr/lib "$tree/files/lib"
        modules=$(echo "$tree"/files/lib/modules/*)
        # Most modules are for other hardware, and depmod would unpack them all.
        rm -rf "$modules"/kernel/{sound,drivers/{gpu,media,net/wireless,staging,infiniband/{hw,ulp},scsi,usb,iio,comedi}}
        depmod -b "$tree/files" "${modules##*/}"
        [ -e "$modules/vmlinuz" ] || cp "$tree"/files/boot/vmlinuz-* "$modules/vmlinuz"
        rm -rf "$tree/apt"
        touch "$tree/complete-with-rdma"
    fi
    echo "$tree"/files/lib/modules/*
)

# make_initramfs MODULES WORK INIT [MODULE]...: writes WORK/initramfs, which mounts the directories in WORK/exports and starts INIT.
make_initramfs() {
    local modules=$1 files=$2/files number=10 module
    mkdir -p "$files/modules"
    cp /bin/busybox "$2/exports" "$(dirname "${BASH_SOURCE[0]}")/init" "$files/"
    echo "$3" >"$files/next"
    while read -r module; do
        number=$((number + 1))
        xz -dcf "$module" >"$files/modules/$number.ko"
    done < <(modprobe -d "${modules%/lib/modules/*}" -S "${modules##*/}" --show-depends -a virtio_pci 9pnet_virtio 9p overlay "${@:4}" |
        sed -n 's/^insmod \(.*[^ ]\) *$/\1/p' | awk '!seen[$0]++')
    (cd "$files" && find . | cpio --quiet --create --format=newc) >"$2/initramfs"
}
