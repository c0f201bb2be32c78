#!/usr/bin/env bash
# Builds the programs with profile-guided optimization (PGO). Overflow checks and assertions stay enabled.
#
#   deploy/release.sh [--native] [--dpdk | --features FEATURES] [--bin PROGRAM]... [--stage NAME]
#
#   --native      optimize for this processor; on an older one the programs fail with "Illegal instruction"
#   --dpdk        enable DPDK in every program, so that the profile covers that back end too
#   --features    Cargo features, for example hovercraft-node/dpdk,lancet-rs/dpdk
#   --bin         optimize only this program; can be repeated
#   --stage       instrument: stop when the instrumented node is built
#                 profile: stop when the profile is collected
#                 optimize: build with the profile that was collected last
#
# The programs are written to target/tuned/release. They are compiled twice, so the build is slow.
# It needs an llvm-profdata that matches the compiler's LLVM. The script tries $LLVM_PROFDATA, then rustup's component
# llvm-tools, then Debian's package, which it installs when run as root.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
. "$here/packages.sh"
native='' dpdk='' features='' bin=() stage=''
read_options 'native dpdk features= bin+ stage=' "$@"
check_option bin 'hovercraft-(node|ctl|switch|redis|proxy|lab|bench)|lancet|kvctl' 'a program, such as hovercraft-node'
check_option stage '(instrument|profile|optimize)?' 'instrument, profile or optimize'
[ -z "$native" ] || export RUSTFLAGS="${RUSTFLAGS:-} -Ctarget-cpu=native"
[ -z "$dpdk" ] || features=$PROGRAM_BACK_ENDS${features:+,$features}
[[ ${bin[*]:-hovercraft-lab} != *hovercraft-lab* ]] || features=hovercraft-lab/etcd${features:+,$features}
programs=("${bin[@]/#/--bin=}")
cd "$here/.."
need_all
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")/tuned
host=$(rustc -vV | sed -n 's/^host: //p')
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
profdata=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata}
if ! command -v "$profdata" >/dev/null; then
    [ -z "${LLVM_PROFDATA:-}" ] || missing "LLVM_PROFDATA: $profdata is not an executable"
    if command -v "llvm-profdata-$llvm" >/dev/null || ! rustup component add llvm-tools; then
        profdata=llvm-profdata-$llvm
        command -v "$profdata" >/dev/null || install "llvm-$llvm"
    fi
fi

mkdir -p "$target"
exec 9>"$target/lock"
flock --nonblock 9 || missing "another build is running in $target; wait for it, or set CARGO_TARGET_DIR"

# Detect an incompatible llvm-profdata before the long first build.
rm -rf "$target/probe"
echo 'fn main() {}' | rustc -Cprofile-generate="$target/probe" -o "$target/probing" -
"$target/probing"
"$profdata" merge --output "$target/probe/merged" "$target"/probe/*.profraw || missing "$profdata cannot read the profiles of LLVM $llvm"
rm -rf "$target/probe" "$target/probing" "$target/counts"

# Symbol names contain a hash of Cargo's flags, so the profile matches only if both builds use the same flags. A wrapper
# therefore adds the PGO flag without Cargo's knowledge. It applies to the workspace only, and dependencies are built once.
cat >"$target/rustc.sh" <<'WRAPPER'
#!/bin/sh
# The instrumented lab only starts the other programs, and it would take the longest to optimize.
case $CARGO_PKG_NAME,$HOVERCRAFT_PROFILE in
hovercraft-lab,-Cprofile-generate=* | figures,-Cprofile-generate=*) set -- "$@" -Copt-level=0 -Cdebuginfo=0 ;;
esac
exec "$@" "$HOVERCRAFT_PROFILE"
WRAPPER
chmod +x "$target/rustc.sh"

has() { [[ $features == *"$1"* ]]; }
examples=()
! has /dpdk || need_dpdk
! has lancet-rs/dpdk || examples=(--example rings)
[ "${#programs[@]}" -gt 0 ] || programs=(--bins)
built=$target/building/$host/dist

# build FLAG TARGET_OPTION...: both builds name the same packages and examples. They select features, which change symbol names.
build() {
    local where=(--locked --profile dist --target "$host" --target-dir "$target/building")
    # Cargo notices neither another flag nor another profile, so only an instrumented build can be continued.
    if [[ $1 == -Cprofile-use=* ]] || ! grep -qsxF -- "$1" "$target/flag"; then
        cargo clean --quiet --workspace "${where[@]}"
        printf '%s\n' "$1" >"$target/flag"
    fi
    RUSTC_WORKSPACE_WRAPPER=$target/rustc.sh HOVERCRAFT_PROFILE=$1 cargo build "${where[@]}" --features "$features" "${@:2}" "${examples[@]}" \
        -p hovercraft-node -p lancet-rs -p hovercraft-lab -p kvctl -p hovercraft-redis -p hovercraft-proxy -p hovercraft-bench
}

if [ "$stage" = instrument ]; then
    build "-Cprofile-generate=$target/counts" --bin hovercraft-node
    exit 0
elif [ "$stage" != optimize ]; then
    rm -f "$target/counts.profdata"
    printf '== 1 of 3: building instrumented programs\n'
    build "-Cprofile-generate=$target/counts" --bin={hovercraft-{node,lab,bench},lancet}

    printf '== 2 of 3: collecting a profile under load\n'
    bench=("$built/hovercraft-bench" --no-instructions --nodes 3 --reply 8 --ops 20000 --rounds 1)
    lab=("$built/hovercraft-lab" --name "tuned-$$")
    {
        "${bench[@]}" --request 24,512
        ! has hovercraft-bench/dpdk || "${bench[@]}" --request 24 --wire inproc --mode raft,hovercraft
        ! has lancet-rs/dpdk || "$built/examples/rings" --rate 500000 --duration 1s
        # Overload the generator, because it sends full bursts at its limit.
        ! has lancet-rs/dpdk || "$built/examples/rings" --rate 5000000 --duration 2s 2>&1
        "${lab[@]}" bench --where loopback --modes raft,hovercraft --rounds 1 --seconds 0.5
        for mode in raft hovercraft; do
            "${lab[@]}" run --loopback --mode "$mode" --seconds 6 --rate 20000
        done
    } >"$target/load.txt"
    "$profdata" merge --output "$target/counts.profdata" "$target/counts"
fi
[ "$stage" != profile ] || exit 0
[ -e "$target/counts.profdata" ] || missing 'there is no profile: run the stage that collects it first'

printf '== 3 of 3: building optimized programs\n'
build "-Cprofile-use=$target/counts.profdata" "${programs[@]}"
mkdir -p "$target/release"
for program in "$built"/* "$built/examples/rings"; do
    [ -f "$program" ] && [ -x "$program" ] && cp -f "$program" "$target/release/"
done
rm -rf "$target/counts"
printf 'The programs are in %s\n' "$target/release"
