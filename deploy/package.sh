#!/usr/bin/env bash
# Builds what others install (docs/operations/installing.md): hovercraft_VERSION_ARCHITECTURE.deb, and hovercraft-VERSION-linux-MACHINE.tar.gz with the
# same files for every other Linux; libhovercraft-dev_VERSION_ARCHITECTURE.deb has the client for C.
#
#   deploy/package.sh [--output DIR] [--dpdk] [--plain]
#
#   --output DIR   where they go; target/package/out if not said otherwise
#   --dpdk         hovercraft-dpdk_VERSION_ARCHITECTURE.deb as well: node and switch with DPDK, for the release of Debian that builds it
#   --plain        an ordinary release build instead of the profile-guided one of deploy/release.sh: quicker to build, slower to run
#
# Programs run where glibc is 2.31 or newer: Debian 11, Ubuntu 20.04, RHEL 9 and later ones. For that they are linked with the C library of
# Debian 11, which apt gets from this machine's own mirror. Where there is none they take this machine's glibc, and it is said.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
# shellcheck source=deploy/packages.sh
. "$here/packages.sh"
# shellcheck source=deploy/debian.sh
. "$here/debian.sh"

output='' dpdk='' plain=''
while [ $# -gt 0 ]; do
    case $1 in
    -h | --help)
        sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0"
        exit 0
        ;;
    --output)
        [ $# -ge 2 ] || {
            printf 'package.sh: --output: where? see --help\n' >&2
            exit 2
        }
        output=$(realpath -m "$2")
        shift 2
        ;;
    --dpdk)
        dpdk=yes
        shift
        ;;
    --plain)
        plain=yes
        shift
        ;;
    *)
        printf 'package.sh: %s is no option; see --help\n' "$1" >&2
        exit 2
        ;;
    esac
done
cd "$here/.."

need_all
[ -z "$dpdk" ] || need_dpdk
command -v dpkg-deb >/dev/null || missing 'dpkg-deb is missing: install dpkg'
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")/package
output=${output:-$target/out}
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
architecture=$(dpkg --print-architecture) machine=$(uname -m)
oldest=2.31
# With --plain, whoever packs the same commit gets the same files. A profile differs from run to run.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || stat -c %Y Cargo.toml)
export SOURCE_DATE_EPOCH
mkdir -p "$target" "$output"
# Where a target directory has the programs.
built=tuned/release
[ -z "$plain" ] || built=release

# The C library of Debian 11 to link with, in a folder of its own.
get_sysroot() {
    local apt="$target/apt" root="$target/sysroot" link
    [ ! -e "$root/complete" ] || return 0
    rm -rf "$apt" "$root"
    mkdir -p "$apt/debs" "$root"
    debian_apt bullseye "$apt" || return 1
    (cd "$apt/debs" && APT_CONFIG=$apt/apt.conf apt-get download -qq libc6 libc6-dev libcrypt1 libcrypt-dev libgcc-s1 linux-libc-dev >&2) || return 1
    for link in "$apt"/debs/*.deb; do dpkg-deb -x "$link" "$root" || return 1; done
    # Links from the root lead out of the folder.
    find "$root" -type l -lname '/*' | while IFS= read -r link; do
        ln -sfn "$(realpath -m --relative-to="$(dirname "$link")" "$root$(readlink "$link")")" "$link"
    done
    touch "$root/complete"
}

# A compiler for that library, which links as well.
cat >"$target/cc" <<WRAPPER
#!/bin/sh
exec cc --sysroot='$target/sysroot' -B'$target/sysroot/usr/lib/$machine-linux-gnu' -B'$target/sysroot/lib/$machine-linux-gnu' "\$@"
WRAPPER
chmod +x "$target/cc"

# The newest glibc that one of these programs asks for.
glibc_of() { objdump -T "$@" | grep -o 'GLIBC_[0-9][0-9.]*' | sort -uV | tail -1 | cut -d_ -f2; }

build() {
    local linker
    linker=CARGO_TARGET_$(rustc -vV | sed -n 's/^host: //p' | tr 'a-z-' 'A-Z_')_LINKER
    if get_sysroot; then
        export CC="$target/cc" "$linker=$target/cc"
    else
        printf 'package.sh: the C library of Debian 11 cannot be had here: these packages need a glibc as new as this machine has\n' >&2
        oldest=$(getconf GNU_LIBC_VERSION | cut -d' ' -f2)
    fi
    # The profile does not cover these two.
    local crates=(-p manual -p hovercraft-c)
    if [ -n "$plain" ]; then
        crates+=(-p hovercraft-node -p lancet-rs -p kvctl -p hovercraft-redis)
    else
        CARGO_TARGET_DIR=$target deploy/release.sh
    fi
    CARGO_TARGET_DIR=$target cargo build --locked --release "${crates[@]}"
    deploy/notices.sh hovercraft-node lancet-rs kvctl hovercraft-redis hovercraft-c >"$target/copyright"
    unset CC "$linker"
}

programs=(hovercraft-node hovercraft-ctl hovercraft-switch hovercraft-redis lancet kvctl)

# put MODE FROM TO: a file of the packages. (`install` is for packages of Debian here.)
put() { command install -D -m "$1" "$2" "$3"; }

# What every Linux gets, below a folder.
stage() {
    local root=$1 program page manual
    manual=$target/manual
    rm -rf "$root" "$manual"
    "$target/release/manual" "$manual"
    for program in "${programs[@]}"; do
        put 755 "$target/$built/$program" "$root/usr/bin/$program"
        # Names of functions stay, for what a panic says.
        strip --strip-debug "$root/usr/bin/$program"
        put 644 "$manual/bash/$program.bash" "$root/usr/share/bash-completion/completions/$program"
        put 644 "$manual/fish/$program.fish" "$root/usr/share/fish/vendor_completions.d/$program.fish"
        put 644 "$manual/zsh/_$program" "$root/usr/share/zsh/site-functions/_$program"
    done
    for page in "$manual"/man1/*.1; do
        put 644 "$page" "$root/usr/share/man/man1/$(basename "$page")"
    done
    gzip -9n "$root"/usr/share/man/man1/*.1
    for program in node@ switch@ redis; do
        put 644 "deploy/package/hovercraft-$program.service" "$root/usr/lib/systemd/system/hovercraft-$program.service"
    done
    put 644 deploy/package/xdp.conf "$root/usr/share/hovercraft/xdp.conf"
    put 644 deploy/package/sysusers.conf "$root/usr/lib/sysusers.d/hovercraft.conf"
    put 644 deploy/package/sysctl.conf "$root/usr/lib/sysctl.d/10-hovercraft.conf"
    put 644 deploy/package/cluster.ron.example "$root/etc/hovercraft/cluster.ron.example"
    put 644 "$target/copyright" "$root/usr/share/doc/hovercraft/copyright"
    # The same layout as in the repository, so that links and the paths in error messages are valid.
    for page in ./*.md LICENSE-MIT LICENSE-APACHE docs/*.md docs/*/*.md; do
        put 644 "$page" "$root/usr/share/doc/hovercraft/$page"
    done
}

# pack ROOT FIELDS: a Debian package of a folder, whose control file has these fields beside those that all have.
pack() {
    local root=$1 name
    name=$(sed -n 's/^Package: //p' <<<"$2")
    put 644 "$target/copyright" "$root/usr/share/doc/$name/copyright"
    mkdir -p "$root/DEBIAN"
    {
        printf '%s\n' "$2"
        printf 'Version: %s\nArchitecture: %s\nMaintainer: the HovercRaft project <hovercraft@localhost>\n' "$version" "$architecture"
        printf 'Installed-Size: %d\nSection: net\nPriority: optional\n' "$(du -sk --exclude=DEBIAN "$root" | cut -f1)"
    } >"$root/DEBIAN/control"
    # Older releases of Debian read no other compression.
    dpkg-deb --build --root-owner-group -Zxz "$root" "$output/${name}_${version}_$architecture.deb" >/dev/null
}

build
root=$target/root/hovercraft-$version
stage "$root"
needed=$(glibc_of "$root"/usr/bin/*)
[ "$(printf '%s\n' "$needed" "$oldest" | sort -V | tail -1)" = "$oldest" ] || missing "the programs need glibc $needed, not $oldest: see deploy/package.sh"

tar -C "$target/root" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -c "hovercraft-$version" |
    gzip -9n >"$output/hovercraft-$version-linux-$machine.tar.gz"

command install -D -m 755 -t "$root/DEBIAN" deploy/package/debian/{postinst,prerm,postrm}
echo /etc/hovercraft/cluster.ron.example >"$root/DEBIAN/conffiles"
# Debian's zsh has a place for packages.
mv "$root/usr/share/zsh/site-functions" "$root/usr/share/zsh/vendor-completions"
pack "$root" "Package: hovercraft
Depends: libc6 (>= $needed), libgcc-s1, systemd | systemd-standalone-sysusers
Suggests: redis-server (>= 5:7.0) | valkey-server
Description: fault-tolerant request/response services, without changing them
 Raft inside the R2P2 protocol (HovercRaft): clients send each request to all
 nodes, the leader orders them, and any node answers. Nodes, switches, the
 key-value store that comes with them, and tools to run and load a cluster."

root=$target/root/libhovercraft-dev folder=/usr/lib/$machine-linux-gnu
rm -rf "$root"
soname=$(objdump -p "$target/release/libhovercraft_c.so" | awk '$1 == "SONAME" { print $2 }')
put 644 "$target/release/libhovercraft_c.so" "$root$folder/$soname"
strip --strip-unneeded "$root$folder/$soname"
# For the linker, and for programs that were linked before the library had a soname.
ln -s "$soname" "$root$folder/libhovercraft_c.so"
mkdir -p "$root/DEBIAN"
echo 'activate-noawait ldconfig' >"$root/DEBIAN/triggers"
put 644 hovercraft/client/c/hovercraft.h "$root/usr/include/hovercraft.h"
put 644 hovercraft/client/c/examples/count.c "$root/usr/share/doc/libhovercraft-dev/examples/count.c"
mkdir -p "$root$folder/pkgconfig"
sed "s|@LIBDIR@|$folder|; s|@VERSION@|$version|" hovercraft/client/c/hovercraft.pc.in >"$root$folder/pkgconfig/hovercraft.pc"
pack "$root" "Package: libhovercraft-dev
Depends: libc6 (>= $(glibc_of "$root$folder/libhovercraft_c.so")), libgcc-s1
Description: client of HovercRaft's replicated services, for C
 Library, header and pkg-config file: cc program.c \$(pkg-config --cflags --libs hovercraft)"

# libraries PROGRAM: the Debian packages of what it loads, but the C library's.
libraries() {
    local library
    readelf -d "$1" | sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p' | while IFS= read -r library; do
        dpkg-query -S "*/$library" | sed -n '1s/[:,].*//p'
    done | sort -u | sed '/^libc6$/d' | paste -sd, | sed 's/,/, /g'
}

if [ -n "$dpdk" ]; then
    if [ -n "$plain" ]; then
        CARGO_TARGET_DIR=$target/dpdk cargo build --locked --release -p hovercraft-node --features hovercraft-node/dpdk \
            --bin hovercraft-node --bin hovercraft-switch
    else
        CARGO_TARGET_DIR=$target/dpdk deploy/release.sh --dpdk
    fi
    root=$target/root/hovercraft-dpdk
    rm -rf "$root"
    for program in hovercraft-node hovercraft-switch; do
        put 755 "$target/dpdk/$built/$program" "$root/usr/bin/$program-dpdk"
        strip --strip-debug "$root/usr/bin/$program-dpdk"
    done
    deploy/package/stage-dpdk.sh "$root"
    put 755 deploy/package/debian/prerm-dpdk "$root/DEBIAN/prerm"
    put 755 deploy/package/debian/postinst-dpdk "$root/DEBIAN/postinst"
    echo /etc/default/hovercraft-dpdk >"$root/DEBIAN/conffiles"
    pack "$root" "Package: hovercraft-dpdk
Depends: hovercraft (= $version), libc6 (>= $(glibc_of "$root"/usr/bin/*)), $(libraries "$root/usr/bin/hovercraft-node-dpdk")
Recommends: dpdk
Description: HovercRaft nodes and switches on DPDK
 The same node and switch as in the package hovercraft, with the back end that
 takes a network card from the kernel: hovercraft-node-dpdk --dpdk EAL... --"
fi

printf 'hovercraft needs glibc %s or newer:\n' "$needed"
(cd "$output" && ls -sh -- *"$version"*)
