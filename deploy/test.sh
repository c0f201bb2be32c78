#!/usr/bin/env bash
# Formats (as a check), lints, documents and tests the whole workspace. Writes nothing but the target folder.
#
#   deploy/test.sh            what every push runs: a fixed sample of each kind of test
#   deploy/test.sh --quick    format, lints, unit tests and scripts: for every change of a line
#   deploy/test.sh --long     also the long checks, with new seeds, on programs as users build them: before a release
#
# A failed test is never repeated. The summary lists the skipped checks, and the tests that were repeated after a missed time limit.
# Installs what it needs from Debian when root; needs a Rust toolchain and nothing else.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
# shellcheck source=deploy/packages.sh
. "$here/packages.sh"

size=ordinary
for argument; do
    case $argument in
    -h | --help)
        sed -n '2,/^set/{/^#/s/^# \{0,1\}//p}' "$0"
        exit 0
        ;;
    --quick | --long) size=${argument#--} ;;
    *)
        printf 'test.sh: %s is no option; see --help\n' "$argument" >&2
        exit 2
        ;;
    esac
done
cd "$here/.."

# shellcheck source=deploy/testing/steps.sh
. "$here/testing/steps.sh"

# Everything is linted, tested and run with every back end.
features=(--features "$ALL_BACK_ENDS")
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
PATH=$PATH:$target/tools/bin
# Only what follows every change of a line gains more from the compiler's notes than they cost.
[ "$size" = quick ] || export CARGO_INCREMENTAL=0

# Side by side with the tests of what prepares and measures machines with a network card, on made-up trees.
lint_and_rules() {
    local script scripts=(tidy) running=() failed=0
    [ "$size" = quick ] || scripts+=(tests/{host,benchmark})
    for script in "${scripts[@]}"; do
        "deploy/$script.sh" &
        running+=("$!")
    done
    cargo clippy --locked --workspace "${features[@]}" --all-targets -- -D warnings || failed=1
    for script in "${running[@]}"; do
        wait "$script" || failed=1
    done
    return "$failed"
}

# What a user's service and client build with `default-features = false`.
lint_lean() {
    cargo clippy --locked -p hovercraft-node -p hovercraft-client --no-default-features --lib -- -D warnings
}

documentation() { RUSTDOCFLAGS='-D warnings' document --workspace "${features[@]}"; }

# What is pure: no process is started, and nothing waits.
quick_tests() {
    local pure=(-p r2p2 -p raft-core -p hovercraft -p hovercraft-types -p hovercraft-config -p hovercraft-storage -p history-checker -p kv -p synthetic)
    local crate
    # They are built for one run: to optimise them takes three times as long as it saves.
    for crate in r2p2 raft-core hovercraft kv synthetic measure; do
        pure+=(--config "profile.dev.package.$crate.opt-level=0" --config "profile.dev.package.$crate.codegen-units=256")
    done
    local later='binary(/instructions|no_alloc/) | test(/simulation::|^lossy_channel::|hc13_spoiled_bytes|a_tree_is_a_map|a_write_copies_its_way/)'
    skip "$later" 'runs without --quick'
    nextest "${pure[@]}" --lib --test '*' -E "not ($later)"
}

# Simulator and model are built once, as they are run below: optimised, so that bugs can be planted.
proofs=(-p hovercraft-sim -p hovercraft-model --features 'hovercraft-sim/planted,hovercraft-model/planted')
others=(--workspace --exclude hovercraft-sim --exclude hovercraft-model "${features[@]}")

# Examples too: some tests start them.
build_tests() { cargo build --locked "${others[@]}" --tests --examples; }

# Each takes seconds, and has a sister in every run: the same on another wire, in another mode, or as a step below.
second_samples=(every_fault_is_what_it_says_on_{af_packet,vhost} hc12_warm_threads_allocate_nothing_{raft,unreplicated}
    the_leaders_packets_are_those_of_table_1_on_dpdk instructions_are_counted_and_compared cluster::raft_serves_in_both_thread_forms
    a_switch_killed_and_started_again what_is_told_of_a_cluster_is_printed_with_care
    torments_of_3_5_and_7_nodes_are_survived hc9_hc10_so_is_one_with_an_aggregator_and_a_middlebox
    disasters::links::{a_link_is_plugged,an_igmp_querier,multicast_is_replaced,a_slow_link,unused_xdp_rings})

tests() {
    local name skipped=()
    if [ "$size" != long ]; then
        for name in "${second_samples[@]}"; do
            skip "$name" 'runs with --long'
            skipped+=(--skip "$name")
        done
    fi
    # Many wait for their nodes more than they compute.
    nextest "${others[@]}" --test-threads "$(($(nproc) * 2))" -- "${skipped[@]}"
}

sim() { "$target/proof/hovercraft-sim" "$@"; }

# What an operation costs in instructions must not grow unnoticed; --json of the same run gives a new reference.
# instructions FOLDER REFERENCE [ARGUMENT...]
instructions() {
    local folder=$1 reference=$2
    shift 2
    "$target/$folder/hovercraft-bench" --nodes 3 --request 24 --reply 8 --ops 2000 --rounds 1 --against "hovercraft/bench/$reference" "$@"
}

# The model's tests plant all its bugs; here the program must say that it has found one (status 1).
model() {
    local scope bug status
    for bug in "$@"; do
        scope=${bug#*:} status=0
        "$target/proof/hovercraft-model" --states 2000000 --scope "$scope" --plant "${bug%:*}" >"$target/model-planted.txt" || status=$?
        [ "$status" -eq 1 ] ||
            missing "the model ended with $status, bug ${bug%:*} planted: see $target/model-planted.txt"
    done
}

# alone FILE NAME PROGRAM...: runs a test that needs programs from no package registry, or says by name that it does not.
alone() {
    local file=$1 name=$2 program
    shift 2
    for program; do
        if ! command -v "$program" >/dev/null; then
            skip "$file $name" "$program is not on PATH"
            return
        fi
    done
    nextest "${others[@]}" --run-ignored only -E "binary($file) & test(=$name)"
}

# The switch in P4, on BMv2 and for Tofino.
pipeline() {
    local bmv2=(p4c-bm2-ss simple_switch simple_switch_CLI)
    alone bmv2 bmv2_passes_the_vectors_of_the_software_switch "${bmv2[@]}"
    alone bmv2 a_hundred_thousand_random_packets_leave_both_alike "${bmv2[@]}"
    alone bmv2 a_planted_difference_is_found "${bmv2[@]}"
    alone labs bmv2::a_leader_dies_behind_bmv2 "${bmv2[@]}"
    alone labs bmv2::bmv2_is_switched_off_and_on "${bmv2[@]}"
    alone compilers what_bmv2_was_told_it_is_not_told_again "${bmv2[@]}"
    alone compilers the_programs_fit_tofino_1_and_2 p4c-barefoot bfas
}

# Real processes under load, faults and changes of the members. Its arguments are the seed, the durability, and a service other than kv.
torment() {
    "$target/release/hovercraft-lab" --name "torment-$$" torment --minutes 10 --seed "$1" --durability "$2" --service "${3:-kv}" --wire udp \
        --json "$target/torment-$2${3:+-$3}.json"
}

# build_earlier COMMIT: builds a release from the history.
build_earlier() {
    local earlier=$1 source=$target/earlier/$1/source
    git cat-file -e "$earlier^{commit}" || missing "the history lacks $earlier: git fetch --unshallow"
    rm -rf "$source"
    mkdir -p "$source"
    git archive "$earlier" | tar -x -C "$source"
    (cd "$source" && CARGO_TARGET_DIR="$target/earlier/$earlier" cargo build --locked --release -p hovercraft-node -p kvctl)
}
# upgrade_from COMMIT DURABILITY
upgrade_from() { deploy/tests/upgrade.sh "$target/earlier/$1/release" "$target/release" "$2"; }
# two_releases COMMIT SEED: faults in a cluster of that release and this one (design HC14).
two_releases() {
    "$target/release/hovercraft-lab" --name "releases-$$" torment --minutes 60 --seed "$2" --wire udp \
        --node-program "$target/earlier/$1/release/hovercraft-node" --other-node-program "$target/release/hovercraft-node"
}

# What others install, in plain Debian.
packages() {
    command -v debootstrap >/dev/null || install debootstrap
    deploy/package.sh --dpdk --output "$target/package/out"
    deploy/tests/package.sh "$target/package/out"
}

dependencies() {
    # Advisories need a database from the network, the rest does not.
    cargo deny --locked check bans licenses sources
}

# need_cargo_tool NAME VERSION: builds a Cargo subcommand once, unless it is installed.
need_cargo_tool() {
    command -v "$1" >/dev/null || cargo install --quiet --locked --debug --root "$target/tools" "$1@$2"
}

# Building cargo-deny takes five CPU-minutes, so conda-forge's build is used where micromamba is installed.
need_cargo_deny() {
    local prefix=$target/tools/cargo-deny version=0.19.0
    PATH=$PATH:$prefix/bin
    if ! command -v cargo-deny >/dev/null && command -v micromamba >/dev/null; then
        micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "cargo-deny=$version" ||
            printf 'micromamba has no cargo-deny %s: building it\n' "$version"
    fi
    need_cargo_tool cargo-deny "$version"
}

# root_step NAME COMMAND...: a step that needs root, for network namespaces.
root_step() {
    if [ "$(id -u)" -eq 0 ]; then
        step "$@"
    else
        skip "$1" 'needs root'
    fi
}

# guest_step NAME COMMAND...: a step that boots a guest, which runs this machine's programs.
guest_step() {
    if [ "$(uname -m)" = x86_64 ]; then
        root_step "$@"
    else
        skip "$1" 'needs x86-64'
    fi
}

# What computes and never looks at a clock.
timeless() {
    step 'dependencies, their checker' need_cargo_deny
    step 'dependencies' dependencies
    step 'simulator and model, built' cargo build --locked --profile proof "${proofs[@]}" --bins --tests
    step 'tests of simulator and model' cargo test --locked --profile proof "${proofs[@]}" --no-fail-fast
    step 'model, a bug planted' model R3:figure8
    step 'progress' sim progress
    if [ "$size" = ordinary ]; then
        step 'overload' sim load --short
        step 'simulator' sim run --seeds 64
        step 'planted bugs' sim plant --seeds 3000 --known hovercraft/verify/sim/planted.json --one-of 4
    fi
}

need_all
need_dpdk
# Tests hold bounds on instruction counts, and fail without it.
command -v valgrind >/dev/null || install valgrind
command -v jq >/dev/null || install jq
command -v redis-server >/dev/null || install redis-server
[ "$(id -u)" -ne 0 ] || command -v nft >/dev/null || install nftables
if ! command -v shellcheck >/dev/null && [ "$(id -u)" -eq 0 ] && command -v apt-get >/dev/null; then
    install shellcheck
fi
step 'test runner' need_cargo_tool cargo-nextest 0.9.143

if [ "$size" = long ]; then
    seed=$((RANDOM * 32768 + RANDOM))
    printf '\nseeds from %d\n' "$seed"
    export FUZZ_RUNS=1000000 FUZZ_SEED=$seed HOVERCRAFT_TESTS=long
    # For the page that nodes show.
    command -v chromium >/dev/null || install chromium
    command -v curl >/dev/null || install curl
    command -v etcd >/dev/null || install etcd-server
    command -v git >/dev/null || install git
    command -v sysctl >/dev/null || install procps
fi
step 'sources' cargo fetch --quiet --locked --target host-tuple
[ "$size" = quick ] || in_background timeless
step 'format' cargo fmt --all -- --check
step 'BPF programs' deploy/bpf.sh --check
step 'lint and house rules' lint_and_rules
step 'Python' deploy/python.sh

if [ "$size" = quick ]; then
    step 'unit tests and scripts' quick_tests
else
    step 'lint without DPDK' cargo clippy --locked --workspace -- -D warnings
    step 'lint without default features' lint_lean
    step 'released API, and links in its documentation' deploy/api.sh
    step 'tests, built' build_tests
    step 'tests' tests
    step 'test gate' deploy/tests/gate.sh
    step 'documentation tests' cargo test --locked "${others[@]}" --doc
    step 'switch in P4' pipeline
    guest_step 'the headline command on an emulated NIC' deploy/tests/nics.sh "$target/debug" headline
    step 'instructions' instructions debug reference-debug.json --batch 16
    step 'benchmark, small' env HOVERCRAFT_PROGRAMS="$target/debug" deploy/benchmark.sh --quick --steps operations,end-to-end \
        --output "$target/benchmark-quick.tar.gz"
    step 'waiting for the background steps' join_background
fi

if [ "$size" = long ]; then
    step 'documentation as HTML' documentation
    step 'overload' cargo xtask load
    step 'programs, as users build them' cargo build --locked --release "${features[@]}" -p hovercraft-node -p lancet-rs \
        -p hovercraft-lab -p kvctl -p hovercraft-redis -p hovercraft-bench
    step 'tests of these programs' env HOVERCRAFT_PROGRAMS="$target/release" cargo test --locked -p hovercraft-lab "${features[@]}" --tests
    step 'quickstart' deploy/quickstart.sh --seconds 10
    guest_step 'quickstart on emulated NICs' deploy/quickstart.sh --wire pci
    guest_step 'emulated NICs' deploy/tests/nics.sh "$target/release" all
    guest_step 'DPDK of Debian 13' deploy/tests/debian13.sh
    step 'instructions, release' instructions release reference.json
    step 'benchmark, small' deploy/benchmark.sh --quick --output "$target/benchmark-quick.tar.gz"
    root_step 'torment' torment "$seed" memory
    root_step 'torment with power cuts' torment "$seed" disk
    root_step 'torment of Redis' torment "$seed" disk redis
    step 'faults planted in BPF programs' deploy/tests/bpf-planted.sh
    root_step 'firewall and NAT' deploy/tests/firewall.sh "$target/release"
    root_step 'packages' packages
    step 'rolling restarts' deploy/tests/rolling.sh 100 "$target/release"
    step 'containers' deploy/tests/containers.sh "$target/release"
    step 'manifests' deploy/tests/manifests.sh
    step 'alerts' deploy/tests/alerts.sh "$target/release"
    for release in 799bbda 6af5a31; do
        step "release $release, built" build_earlier "$release"
        root_step "upgrade from $release" upgrade_from "$release" memory
    done
    root_step 'upgrade from 6af5a31 on disk' upgrade_from 6af5a31 disk
    root_step 'two releases in one cluster' two_releases 799bbda "$seed"
    step 'simulator' cargo xtask sim --from "$seed" --minutes 15
    step 'planted bugs' cargo xtask plant --seeds 3000
    step 'model' cargo xtask model
fi
