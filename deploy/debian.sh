# shellcheck shell=bash
# Sourced after packages.sh: gets packages and root file systems of any Debian release from this machine's own mirror.

# Prints the address of the Debian mirror that apt uses, or nothing.
debian_mirror() {
    [ -n "$(apt-get indextargets 2>/dev/null)" ] || apt-get update -qq >&2 || true
    # shellcheck disable=SC2016
    apt-get indextargets --format '$(ORIGIN)|$(CODENAME)|$(REPO_URI)' 2>/dev/null | sed -n '/-security/d; s/^Debian|[^|]*|//p' | sed -n 1p
}

# debian_root SUITE DIRECTORY PACKAGE...: creates a root file system with these packages, or adds them to an existing one.
debian_root() {
    local suite=$1 root=$2
    shift 2
    if [ ! -e "$root/.complete" ]; then
        command -v debootstrap >/dev/null || install debootstrap
        rm -rf --one-file-system "$root"
        mkdir -p "$root"
        debootstrap --variant=minbase "$suite" "$root" "$(debian_mirror)" >"$root.log" 2>&1 ||
            missing "debootstrap $suite failed: $(tail -3 "$root.log")"
        touch "$root/.complete"
    fi
    chroot "$root" dpkg-query --status "$@" >/dev/null 2>&1 && return
    # apt inside reaches the mirror as apt outside does.
    cp -L /etc/hosts /etc/resolv.conf "$root/etc/"
    apt-config dump | sed -n '/^Acquire::https\{0,1\}::Proxy/p' >"$root/etc/apt/apt.conf.d/proxy"
    DEBIAN_FRONTEND=noninteractive chroot "$root" sh -c 'apt-get update && apt-get install -y --no-install-recommends \
        -o Dpkg::Options::=--force-unsafe-io "$@"' sh "$@" >>"$root.log" 2>&1 ||
        missing "cannot install $* in $root: $(tail -3 "$root.log")"
}

# debian_apt SUITE DIRECTORY [deb-src]: sets up apt for another Debian release inside a directory. The machine's own apt is not changed.
# Use it as `APT_CONFIG=DIRECTORY/apt.conf apt-get download …`. Fails when the mirror does not have the release.
debian_apt() {
    local suite=$1 apt=$2 mirror
    mirror=$(debian_mirror)
    [ -n "$mirror" ] || return 1
    mkdir -p "$apt/lists/partial" "$apt/cache/archives/partial"
    printf '%s [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] %s %s main\n' "${3:-deb}" "$mirror" "$suite" >"$apt/sources.list"
    : >"$apt/status"
    cat >"$apt/apt.conf" <<CONF
Dir::Etc::SourceList "$apt/sources.list";
Dir::Etc::SourceParts "/dev/null";
Dir::State::Lists "$apt/lists";
Dir::State::status "$apt/status";
Dir::Cache "$apt/cache";
APT::Sandbox::User "$(id -un)";
CONF
    APT_CONFIG=$apt/apt.conf apt-get update -qq >&2
}

# in_debian_root ROOT DIRECTORY... -- COMMAND...: runs a command in a root file system, with an empty environment. The
# command sees the directories, the Rust toolchain and the downloaded crates under their own paths.
in_debian_root() {
    local toolchain crates=${CARGO_HOME:-$HOME/.cargo}
    toolchain=$(rustc --print sysroot)
    cargo fetch --quiet --locked --target host-tuple
    # After a chroot, a process could create no user namespace, and would leave the root when it enters a mount namespace.
    # shellcheck disable=SC2016
    env -i PATH="$toolchain/bin:/usr/sbin:/usr/bin" HOME=/root CARGO_HOME="$crates" CARGO_NET_OFFLINE=true unshare --mount bash -euc '
        root=$1 && shift
        mount --bind "$root" "$root"
        until [ "$1" = -- ]; do
            mkdir -p "$root$1"
            mount --rbind "$1" "$root$1"
            shift
        done
        cd "$root"
        mkdir -p .old-root
        pivot_root . .old-root
        umount --lazy /.old-root
        exec "${@:2}"' bash "$1" /proc /sys /dev "$toolchain" "$crates" "${@:2}"
}
