#!/usr/bin/env bash
# Builds the packages that docs/reference/packages.md describes:
#
#   hovercraft_VERSION_ARCHITECTURE.deb          the programs, systemd units and documentation
#   hovercraft-VERSION-linux-MACHINE.tar.gz      the same files, for other distributions
#   libhovercraft-dev_VERSION_ARCHITECTURE.deb   the C client
#
#   deploy/package.sh [--output DIR] [--dpdk] [--plain | --stage NAME]
#   deploy/package.sh [--output DIR] --from DIR [--dpdk-from DIR]
#
#   --output DIR   the output directory (default: target/package/out)
#   --dpdk         also build hovercraft-dpdk, the node, switch and lancet with DPDK, for this machine's Debian release
#   --plain        use the Cargo profile dist without the profile-guided optimization of deploy/release.sh
#   --stage NAME   run one stage: instrument, profile, optimize, the same three with the prefix dpdk-, or pack.
#                  Run them in this order
#   --from DIR     build nothing, and pack the programs in DIR, such as target/release after `cargo build --release --workspace`
#   --dpdk-from DIR
#                  also pack hovercraft-dpdk, from the node, switch and lancet in DIR, which were built with DPDK
#
# The programs need glibc 2.31 or later (Debian 11, Ubuntu 20.04, RHEL 9).
# They are linked against Debian 11's C library, which apt downloads from this machine's mirror. If the mirror lacks it,
# the script prints a warning and uses this machine's glibc.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
. "$here/packages.sh"
. "$here/debian.sh"

output='' dpdk='' plain='' stage='' from='' dpdk_from=''
read_options 'dpdk plain output= stage= from= dpdk-from=' "$@"
check_option stage '((dpdk-)?(instrument|profile|optimize)|pack)?' 'the name of a stage'
[ -z "$output" ] || output=$(realpath -m "$output")
[ -z "$from" ] || [ -z "$dpdk$plain$stage" ] || wrong '--from builds nothing, so omit --dpdk, --plain and --stage'
[ -z "$dpdk_from" ] || [ -n "$from" ] || wrong '--dpdk-from needs --from'
[ -z "$from" ] || from=$(realpath -m "$from")
[ -z "$dpdk_from" ] || dpdk_from=$(realpath -m "$dpdk_from") dpdk=yes
[[ $stage != dpdk-* ]] || dpdk=yes
cd "$here/.."

[ -z "$plain" ] || [ -z "$stage" ] || missing '--stage: not with --plain'
need_all
[ -z "$dpdk" ] || need_dpdk
command -v dpkg-deb >/dev/null || missing 'dpkg-deb is missing: install dpkg'
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")/package
output=${output:-$target/out}
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
architecture=$(dpkg --print-architecture) machine=$(uname -m)
oldest=2.31
# With --plain the packages are reproducible. A PGO profile differs from run to run.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || stat -c %Y Cargo.toml)
export SOURCE_DATE_EPOCH
mkdir -p "$target" "$output"
programs=(hovercraft-node hovercraft-ctl hovercraft-switch hovercraft-redis hovercraft-proxy lancet kvctl)
dpdk_programs=(hovercraft-node hovercraft-switch lancet)
# The location of the programs inside a target directory.
built=tuned/release
[ -z "$plain" ] || built=dist
main_build=${from:-$target/$built} dpdk_build=${dpdk_from:-$target/dpdk/$built}
c_client=${from:-$target/dist}/libhovercraft_c.so host=${from:-$target/dist}/hovercraft-host write_manual=${from:-$target/quick}/manual

# These can fail, so they come before the long builds.
[ -z "$dpdk" ] || drivers=$(deploy/package/dpdk-drivers.sh)
deploy/notices.sh hovercraft-node lancet-rs kvctl hovercraft-redis hovercraft-proxy hovercraft-c >"$target/copyright"

# Unpacks Debian 11's C library into a sysroot.
get_sysroot() {
    local apt="$target/apt" root="$target/sysroot" link
    [ ! -e "$root/complete" ] || return 0
    rm -rf "$apt" "$root"
    mkdir -p "$apt/debs" "$root"
    debian_apt bullseye "$apt" || return 1
    (cd "$apt/debs" && APT_CONFIG=$apt/apt.conf apt-get download -qq libc6 libc6-dev libcrypt1 libcrypt-dev libgcc-s1 linux-libc-dev >&2) || return 1
    for link in "$apt"/debs/*.deb; do dpkg-deb -x "$link" "$root" || return 1; done
    # Absolute symlinks would point outside the sysroot.
    find "$root" -type l -lname '/*' | while IFS= read -r link; do
        ln -sfn "$(realpath -m --relative-to="$(dirname "$link")" "$root$(readlink "$link")")" "$link"
    done
    touch "$root/complete"
}

# A C compiler and linker that uses the sysroot.
cat >"$target/cc" <<WRAPPER
#!/bin/sh
exec cc --sysroot='$target/sysroot' -B'$target/sysroot/usr/lib/$machine-linux-gnu' -B'$target/sysroot/lib/$machine-linux-gnu' "\$@"
WRAPPER
chmod +x "$target/cc"

# Prints the newest glibc version that any of the given programs requires.
glibc_of() { objdump -T "$@" | grep -o 'GLIBC_[0-9][0-9.]*' | sort -uV | tail -1 | cut -d_ -f2; }

build() {
    local linker
    linker=CARGO_TARGET_$(rustc -vV | sed -n 's/^host: //p' | tr 'a-z-' 'A-Z_')_LINKER
    if get_sysroot; then
        export CC="$target/cc" "$linker=$target/cc"
    else
        printf 'package.sh: cannot download the C library of Debian 11, so the packages require the glibc version of this machine\n' >&2
        oldest=$(getconf GNU_LIBC_VERSION | cut -d' ' -f2)
    fi
    # The profile does not cover the C client and hovercraft-host.
    local crates=(-p hovercraft-c -p hovercraft-host) program selected=()
    for program in "${programs[@]}"; do selected+=(--bin "$program"); done
    if [ -n "$plain" ]; then
        crates+=(-p hovercraft-node -p lancet-rs -p kvctl -p hovercraft-redis -p hovercraft-proxy)
    elif [ -z "$stage" ]; then
        CARGO_TARGET_DIR=$target deploy/release.sh "${selected[@]}"
    elif [ "$stage" != pack ]; then
        CARGO_TARGET_DIR=$target exec deploy/release.sh "${selected[@]}" --stage "$stage"
    fi
    CARGO_TARGET_DIR=$target cargo build --locked --profile dist "${crates[@]}"
    unset CC "$linker"
    # It depends on all programs, and only writes their manual pages, so it is not optimized.
    CARGO_TARGET_DIR=$target CARGO_INCREMENTAL=0 cargo build --locked --profile quick -p manual
}

links_dpdk() { [[ $(readelf -d "$1") == *'[librte_eal.'* ]]; }

# Checks the directories of --from and --dpdk-from.
check_built() {
    local file
    for file in "${programs[@]/#/$from/}" "$c_client" "$write_manual" ${dpdk:+"$host" "${dpdk_programs[@]/#/$dpdk_from/}"}; do
        [ -f "$file" ] || missing "$file is missing: build the whole workspace"
    done
    for file in "${dpdk_programs[@]}"; do
        ! links_dpdk "$from/$file" || missing "--from: $file needs DPDK, which the package hovercraft does not install"
        [ -z "$dpdk" ] || links_dpdk "$dpdk_from/$file" || missing "--dpdk-from: $file was built without DPDK"
    done
    for file in "${programs[@]/#/$from/}" ${dpdk:+"$host" "${dpdk_programs[@]/#/$dpdk_from/}"}; do
        [[ "$("$file" --version) " == *" $version "* ]] || missing "$file does not have the version $version of this checkout"
    done
    oldest=$(glibc_of "${programs[@]/#/$from/}")
}

# put MODE FROM TO: copies a file into a package. packages.sh redefines `install`.
put() { command install -D -m "$1" "$2" "$3"; }

# stage ROOT: copies the files that the Debian package and the tarball share.
stage() {
    local root=$1 program page manual
    manual=$target/manual
    rm -rf "$root" "$manual"
    "$write_manual" "$manual"
    for program in "${programs[@]}"; do
        put 755 "$main_build/$program" "$root/usr/bin/$program"
        # Symbols stay, for backtraces.
        strip --strip-debug "$root/usr/bin/$program"
        put 644 "$manual/bash/$program.bash" "$root/usr/share/bash-completion/completions/$program"
        put 644 "$manual/fish/$program.fish" "$root/usr/share/fish/vendor_completions.d/$program.fish"
        put 644 "$manual/zsh/_$program" "$root/usr/share/zsh/site-functions/_$program"
    done
    for page in "$manual"/man1/*.1; do
        put 644 "$page" "$root/usr/share/man/man1/$(basename "$page")"
    done
    gzip -9n "$root"/usr/share/man/man1/*.1
    for program in node@ observer@ switch@ redis proxy@; do
        put 644 "deploy/package/hovercraft-$program.service" "$root/usr/lib/systemd/system/hovercraft-$program.service"
    done
    put 644 deploy/package/xdp.conf "$root/usr/share/hovercraft/xdp.conf"
    put 644 deploy/package/rdma.conf "$root/usr/share/hovercraft/rdma.conf"
    put 644 deploy/package/server.conf "$root/usr/share/hovercraft/server.conf"
    put 644 deploy/package/sysusers.conf "$root/usr/lib/sysusers.d/hovercraft.conf"
    put 644 deploy/package/sysctl.conf "$root/usr/lib/sysctl.d/10-hovercraft.conf"
    command install -d -m 755 "$root/etc/hovercraft"
    put 644 "$target/copyright" "$root/usr/share/doc/hovercraft/copyright"
    # The same layout as in the repository, so that links and the paths in error messages are valid.
    for page in ./*.md LICENSE-MIT LICENSE-APACHE docs/*.md docs/results.* docs/*/*.md; do
        put 644 "$page" "$root/usr/share/doc/hovercraft/$page"
    done
}

# pack ROOT FIELDS: builds a Debian package from a directory. FIELDS are added to the common control fields.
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
    # Older Debian releases cannot read zstd.
    dpkg-deb --build --root-owner-group -Zxz "$root" "$output/${name}_${version}_$architecture.deb" >/dev/null
}

dpdk_selected=()
for program in "${dpdk_programs[@]}"; do dpdk_selected+=(--bin "$program"); done
[[ $stage != dpdk-* ]] || CARGO_TARGET_DIR=$target/dpdk exec deploy/release.sh --dpdk "${dpdk_selected[@]}" --stage "${stage#dpdk-}"
if [ -n "$from" ]; then check_built; else build; fi
root=$target/root/hovercraft-$version
stage "$root"
needed=$(glibc_of "$root"/usr/bin/*)
[ "$(printf '%s\n' "$needed" "$oldest" | sort -V | tail -1)" = "$oldest" ] || missing "the programs need glibc $needed, not $oldest: see deploy/package.sh"

tar -C "$target/root" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -c "hovercraft-$version" |
    gzip -9n >"$output/hovercraft-$version-linux-$machine.tar.gz"

command install -D -m 755 -t "$root/DEBIAN" deploy/package/debian/{postinst,prerm,postrm}
# Debian's zsh has a separate directory for packaged completions.
mv "$root/usr/share/zsh/site-functions" "$root/usr/share/zsh/vendor-completions"
pack "$root" "Package: hovercraft
Depends: libc6 (>= $needed), libgcc-s1, systemd | systemd-standalone-sysusers
Suggests: redis-server (>= 5:7.0) | valkey-server
Description: low-latency replication for request/reply services
 Raft inside the R2P2 protocol (HovercRaft): clients send each request to all
 nodes, the leader orders them, and any node replies. This package contains the
 node with its bundled services, the software switch, the proxies for Redis and
 for unmodified servers, the operator's tools and a load generator."

root=$target/root/libhovercraft-dev libdir=/usr/lib/$machine-linux-gnu
rm -rf "$root"
soname=$(objdump -p "$c_client" | awk '$1 == "SONAME" { print $2 }')
put 644 "$c_client" "$root$libdir/$soname"
strip --strip-unneeded "$root$libdir/$soname"
# For the linker, and for programs that were linked before the library had a soname.
ln -s "$soname" "$root$libdir/libhovercraft_c.so"
mkdir -p "$root/DEBIAN"
echo 'activate-noawait ldconfig' >"$root/DEBIAN/triggers"
put 644 hovercraft/client/c/hovercraft.h "$root/usr/include/hovercraft.h"
put 644 hovercraft/client/c/examples/count.c "$root/usr/share/doc/libhovercraft-dev/examples/count.c"
mkdir -p "$root$libdir/pkgconfig"
sed "s|@LIBDIR@|$libdir|; s|@VERSION@|$version|" hovercraft/client/c/hovercraft.pc.in >"$root$libdir/pkgconfig/hovercraft.pc"
pack "$root" "Package: libhovercraft-dev
Depends: libc6 (>= $(glibc_of "$root$libdir/libhovercraft_c.so")), libgcc-s1
Description: C client library for HovercRaft
 Library, header and pkg-config file: cc program.c \$(pkg-config --cflags --libs hovercraft)"

# libraries PROGRAM...: prints the Debian packages of the programs' shared libraries, except libc6.
libraries() {
    local library
    readelf -d "$@" | sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p' | sort -u | while IFS= read -r library; do
        dpkg-query -S "*/$library" | sed -n '1s/[:,].*//p'
    done | sort -u | sed '/^libc6$/d' | paste -sd, | sed 's/,/, /g'
}

if [ -n "$dpdk" ]; then
    if [ -n "$plain" ]; then
        CARGO_TARGET_DIR=$target/dpdk cargo build --locked --profile dist -p hovercraft-node -p lancet-rs \
            --features hovercraft-node/dpdk,lancet-rs/dpdk "${dpdk_selected[@]}"
    elif [ -z "$stage$from" ]; then
        CARGO_TARGET_DIR=$target/dpdk deploy/release.sh --dpdk "${dpdk_selected[@]}"
    fi
    root=$target/root/hovercraft-dpdk
    rm -rf "$root"
    for program in "${dpdk_programs[@]}"; do
        put 755 "$dpdk_build/$program" "$root/usr/bin/$program-dpdk"
        strip --strip-debug "$root/usr/bin/$program-dpdk"
    done
    put 755 "$host" "$root/usr/sbin/hovercraft-host"
    strip --strip-debug "$root/usr/sbin/hovercraft-host"
    deploy/package/stage-dpdk.sh "$root"
    put 755 deploy/package/debian/prerm-dpdk "$root/DEBIAN/prerm"
    put 755 deploy/package/debian/postinst-dpdk "$root/DEBIAN/postinst"
    put 755 deploy/package/debian/postrm-dpdk "$root/DEBIAN/postrm"
    echo /etc/default/hovercraft-dpdk >"$root/DEBIAN/conffiles"
    pack "$root" "Package: hovercraft-dpdk
Depends: hovercraft (= $version), libc6 (>= $(glibc_of "$root"/usr/*bin/*)), $(libraries "$root"/usr/bin/*),
 $drivers, kmod
Recommends: dpdk
Description: HovercRaft nodes and switches on DPDK
 The node, switch and load generator of the package hovercraft, built with the
 DPDK back end. Those programs execute these builds when they get --dpdk.
 Set up a cluster with: hovercraft-ctl init --dpdk"
fi

printf 'hovercraft needs glibc %s or newer:\n' "$needed"
(cd "$output" && ls -sh -- *"$version"*)
