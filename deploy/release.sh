#!/usr/bin/env bash
# Builds the programs twice: once to see what they spend their time on, then laid out for that. Fewer instructions; no check less.
#
#   deploy/release.sh [--features FEATURES]      for example hovercraft-node/dpdk,lancet-rs/dpdk
#
# The programs are in target/tuned/release then. Takes some ten minutes; needs rustup, for its component llvm-tools.
set -euo pipefail

features=()
while [ $# -gt 0 ]; do
    case $1 in
    -h | --help)
        sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0"
        exit 0
        ;;
    --features)
        [ $# -ge 2 ] || {
            printf 'release.sh: --features: which? see --help\n' >&2
            exit 2
        }
        features=(--features "$2")
        shift 2
        ;;
    *)
        printf 'release.sh: %s is no option; see --help\n' "$1" >&2
        exit 2
        ;;
    esac
done
cd "$(dirname "$(readlink -f "$0")")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")/tuned
sysroot=$(rustc --print sysroot)
host=$(rustc -vV | sed -n 's/^host: //p')
profdata=$sysroot/lib/rustlib/$host/bin/llvm-profdata
if [ ! -x "$profdata" ]; then
    rustup component add llvm-tools || {
        printf 'release.sh: %s is missing, and rustup does not add it: install the component llvm-tools of this toolchain\n' "$profdata" >&2
        exit 1
    }
fi

# Names of functions hold a hash of cargo's flags: the profile fits the second build only when both have the same. So what differs is
# added behind cargo's back.
mkdir -p "$target"
exec 9>"$target/lock"
flock --nonblock 9 || {
    printf 'release.sh: another one is at work in %s; wait for it, or set CARGO_TARGET_DIR\n' "$target" >&2
    exit 1
}
cat >"$target/rustc.sh" <<'WRAPPER'
#!/bin/sh
exec "$@" $HOVERCRAFT_PROFILE
WRAPPER
chmod +x "$target/rustc.sh"

# build FOLDER FLAG PACKAGE...
build() {
    local folder=$1 flag=$2 package packages=()
    shift 2
    for package; do
        packages+=(-p "$package")
    done
    RUSTC_WRAPPER=$target/rustc.sh HOVERCRAFT_PROFILE=$flag CARGO_TARGET_DIR=$folder \
        cargo build --locked --release --target "$host" "${features[@]}" "${packages[@]}"
}
programs=(hovercraft-node lancet-rs hovercraft-lab kvctl hovercraft-redis hovercraft-bench)

printf '== 1 of 3: programs that count\n'
rm -rf "$target/counts" "$target/counting" "$target/building"
build "$target/counting" "-Cprofile-generate=$target/counts" "${programs[@]}"

printf '== 2 of 3: what they do under load\n'
counting=$target/counting/$host/release
"$counting/hovercraft-bench" --no-instructions --nodes 3 --request 24,512 --reply 8 --ops 20000 --rounds 1
for mode in raft hovercraft; do
    "$counting/hovercraft-lab" --name "tuned-$$" run --loopback --mode "$mode" --seconds 6 --rate 20000 >"$target/load-$mode.txt"
done
"$profdata" merge --output "$target/counts.profdata" "$target/counts"

printf '== 3 of 3: programs for that load\n'
build "$target/building" "-Cprofile-use=$target/counts.profdata" "${programs[@]}"
mkdir -p "$target/release"
for program in "$target/building/$host/release"/*; do
    [ -f "$program" ] && [ -x "$program" ] && cp -f "$program" "$target/release/"
done
rm -rf "$target/counting" "$target/counts" "$target/building"
printf 'The programs are in %s\n' "$target/release"
