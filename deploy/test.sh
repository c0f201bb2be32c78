#!/usr/bin/env bash
# Formats (as a check), lints, documents and tests the whole workspace. Writes nothing but the target folder.
#
#   deploy/test.sh            what every push runs: a fixed sample of each kind of test
#   deploy/test.sh --quick    format, lints, unit tests and scripts: for every change of a line
#   deploy/test.sh --long     all there is, with new seeds, on programs as users build them: before a release
#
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

times=()
# step NAME COMMAND...: runs a command, with its name before and its time after.
step() {
    local name=$1 start=$SECONDS
    shift
    printf '\n== %s\n' "$name"
    "$@" || missing "FAILED: $name, after $((SECONDS - start)) s"
    times+=("$(printf '%5d s  %s' "$((SECONDS - start))" "$name")")
    printf -- '-- %s: %d s\n' "$name" "$((SECONDS - start))"
}

# beside FUNCTION: its steps take what time the others leave, for many tests wait more than they compute. `rejoin` shows them.
beside() {
    mkdir -p "$target"
    beside_log=$(mktemp -p "$target")
    # A group of its own, which ends with this script.
    set -m
    (
        renice -n 19 -p "$BASHPID" >/dev/null
        chrt --idle --pid 0 "$BASHPID" || printf 'running at the lowest ordinary priority\n'
        "$1"
    ) </dev/null >"$beside_log" 2>&1 &
    beside_group=$!
    set +m
    trap 'kill -- "-$beside_group" 2>/dev/null; rm -f "$beside_log"' EXIT
}

rejoin() {
    local status=0
    tail -n +1 -f -s 0.2 --pid "$beside_group" "$beside_log"
    wait "$beside_group" || status=$?
    trap - EXIT
    mapfile -t -O "${#times[@]}" times < <(awk -F ': ' '/^-- .*: [0-9]+ s$/ { printf "%5d s  beside the others: %s\n", $2, substr($1, 4) }' "$beside_log")
    rm -f "$beside_log"
    return "$status"
}

# Everything is linted, tested and run with every back end.
features=(--features 'hovercraft-bench/dpdk,hovercraft-lab/dpdk,hovercraft-node/dpdk,lancet-rs/dpdk')
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# Only what follows every change of a line gains more from the compiler's notes than they cost.
[ "$size" = quick ] || export CARGO_INCREMENTAL=0

# Side by side with the tests of what prepares and measures machines with a network card, on made-up trees.
lint_and_rules() {
    local script scripts=(tidy) running=() failed=0
    [ "$size" = quick ] || scripts+=(tests/{host,benchmark,soak})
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

# With what the lint has checked already, where its compiler is to be found: that halves the time.
documentation() {
    local lint
    lint=$(rustc --print sysroot)/bin/clippy-driver
    [ -x "$lint" ] || lint=''
    # The lint's arguments, as `cargo clippy` hands them on; with others everything is checked again.
    CLIPPY_ARGS=$(printf '%s__CLIPPY_HACKERY__' -D warnings) RUSTC_WORKSPACE_WRAPPER=$lint \
        RUSTDOCFLAGS='-D warnings' cargo doc --locked --workspace "${features[@]}" --no-deps
}

have_nextest() { command -v cargo-nextest >/dev/null; }

# What is pure: no process is started, and nothing waits.
quick_tests() {
    local pure=(-p r2p2 -p raft-core -p hovercraft -p hovercraft-config -p hovercraft-storage -p history-checker -p kv -p synthetic)
    local crate
    # They are built for one run: to optimise them takes three times as long as it saves.
    for crate in r2p2 raft-core hovercraft kv synthetic measure; do
        pure+=(--config "profile.dev.package.$crate.opt-level=0" --config "profile.dev.package.$crate.codegen-units=256")
    done
    local later='binary(/instructions|no_alloc/) | test(/simulation::|^lossy_channel::|hc13_spoiled_bytes|a_tree_is_a_map|a_write_copies_its_way/)'
    printf 'SKIPPED: %s: without --quick\n' "$later"
    if have_nextest; then
        cargo nextest run --locked "${pure[@]}" --lib --test '*' --no-fail-fast -E "not ($later)"
    else
        cargo test --locked "${pure[@]}" --lib --no-fail-fast
        cargo test --locked -p r2p2 -p raft-core -p hovercraft --tests --no-fail-fast scripts
    fi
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
    torments_of_3_5_and_7_nodes_are_survived hc9_hc10_so_is_one_with_an_aggregator_and_a_middlebox)

tests() {
    local name skipped=()
    if [ "$size" != long ]; then
        for name in "${second_samples[@]}"; do
            printf 'SKIPPED: %s: with --long\n' "$name"
            skipped+=(--skip "$name")
        done
    fi
    if have_nextest; then
        # Many wait for their nodes more than they compute.
        cargo nextest run --locked "${others[@]}" --no-fail-fast --test-threads "$(($(nproc) * 2))" -- "${skipped[@]}"
    else
        printf 'cargo-nextest is not installed: running the same tests with cargo test\n'
        cargo test --locked "${others[@]}" --tests --no-fail-fast -- "${skipped[@]}"
    fi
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
            printf 'SKIPPED: %s: %s is not on PATH\n' "$name" "$program"
            return
        fi
    done
    cargo test --quiet --locked --workspace "${features[@]}" --test "$file" "$name" -- --ignored --exact
}

# The switch in P4, on BMv2 and for Tofino.
pipeline() {
    local bmv2=(p4c-bm2-ss simple_switch simple_switch_CLI)
    alone bmv2 bmv2_passes_the_vectors_of_the_software_switch "${bmv2[@]}" &&
        alone bmv2 a_hundred_thousand_random_packets_leave_both_alike "${bmv2[@]}" &&
        alone bmv2 a_planted_difference_is_found "${bmv2[@]}" &&
        alone labs bmv2::a_leader_dies_behind_bmv2 "${bmv2[@]}" &&
        alone labs bmv2::bmv2_is_switched_off_and_on "${bmv2[@]}" &&
        alone compilers what_bmv2_was_told_it_is_not_told_again "${bmv2[@]}" &&
        alone compilers the_programs_fit_tofino_1_and_2 p4c-barefoot bfas
}

# Real processes under load, faults and changes of the members. Its arguments are the seed, the durability, and a service other than kv.
torment() {
    if [ "$(id -u)" -ne 0 ]; then
        printf 'NOT RUN: network namespaces need root\n'
        return
    fi
    "$target/release/hovercraft-lab" --name "torment-$$" torment --minutes 10 --seed "$1" --durability "$2" --service "${3:-kv}" --wire udp \
        --json "$target/torment-$2${3:+-$3}.json"
}

# The release before this one, built from the history; then both in one cluster (design HC14).
earlier=799bbda
build_earlier() {
    local source=$target/earlier/source
    git cat-file -e "$earlier^{commit}" || missing "the history lacks $earlier: git fetch --unshallow"
    rm -rf "$source"
    mkdir -p "$source"
    git archive "$earlier" | tar -x -C "$source"
    (cd "$source" && CARGO_TARGET_DIR="$target/earlier" cargo build --locked --release -p hovercraft-node -p kvctl)
}
two_releases() {
    if [ "$(id -u)" -ne 0 ]; then
        printf 'NOT RUN: network namespaces need root\n'
        return
    fi
    deploy/tests/upgrade.sh "$target/earlier/release" "$target/release"
    "$target/release/hovercraft-lab" --name "releases-$$" torment --minutes 60 --seed "$1" --wire udp \
        --node-program "$target/earlier/release/hovercraft-node" --other-node-program "$target/release/hovercraft-node"
}

firewall() {
    if [ "$(id -u)" -ne 0 ]; then
        printf 'NOT RUN: network namespaces need root\n'
        return
    fi
    command -v nft >/dev/null || install nftables
    deploy/tests/firewall.sh "$target/release"
}

# What others install, in plain Debian.
packages() {
    if [ "$(id -u)" -ne 0 ]; then
        printf 'NOT RUN: a root file system and network namespaces need root\n'
        return
    fi
    command -v debootstrap >/dev/null || install debootstrap
    deploy/package.sh --output "$target/package/out" && deploy/tests/package.sh "$target/package/out"
}

dependencies() {
    # Advisories need a database from the network, the rest does not.
    PATH="$target/tools/bin:$PATH" cargo deny --locked check bans licenses sources
}

# The checker of licences and sources: built once, beside the rest.
need_cargo_deny() {
    if ! command -v cargo-deny >/dev/null && [ ! -x "$target/tools/bin/cargo-deny" ]; then
        cargo install --quiet --locked --debug --root "$target/tools" cargo-deny@0.20.2
    fi
}

# What computes and never looks at a clock.
timeless() {
    step 'dependencies, their checker' need_cargo_deny
    step 'dependencies' dependencies
    step 'simulator and model, built' cargo build --locked --profile proof "${proofs[@]}" --bins --tests
    step 'tests of simulator and model' cargo test --locked --profile proof "${proofs[@]}" --no-fail-fast
    step 'model, a bug planted' model R3:figure8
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
if ! command -v shellcheck >/dev/null && [ "$(id -u)" -eq 0 ] && command -v apt-get >/dev/null; then
    install shellcheck
fi
times+=("$(printf '%5d s  packages' "$SECONDS")")

if [ "$size" = long ]; then
    seed=$((RANDOM * 32768 + RANDOM))
    printf '\nseeds from %d\n' "$seed"
    export FUZZ_RUNS=1000000 FUZZ_SEED=$seed HOVERCRAFT_TESTS=long
    # For the page that nodes show.
    command -v chromium >/dev/null || install chromium
fi
step 'sources' cargo fetch --quiet --locked --target host-tuple
[ "$size" = quick ] || beside timeless
step 'format' cargo fmt --all -- --check
step 'BPF programs' deploy/bpf.sh --check
step 'lint and house rules' lint_and_rules

if [ "$size" = quick ]; then
    step 'unit tests and scripts' quick_tests
else
    step 'lint without DPDK' cargo clippy --locked --workspace -- -D warnings
    step 'documentation' documentation
    step 'tests, built' build_tests
    step 'tests' tests
    step 'documentation tests' cargo test --locked "${others[@]}" --doc
    step 'switch in P4' pipeline
    step 'instructions' instructions debug reference-debug.json --batch 16
    step 'benchmark, small' env HOVERCRAFT_PROGRAMS="$target/debug" deploy/benchmark.sh --quick --steps operations,end-to-end \
        --output "$target/benchmark-quick.tar.gz"
    step 'the rest of what ran beside' rejoin
fi

if [ "$size" = long ]; then
    step 'overload' cargo xtask load
    step 'programs, as users build them' cargo build --locked --release "${features[@]}" -p hovercraft-node -p lancet-rs \
        -p hovercraft-lab -p kvctl -p hovercraft-redis -p hovercraft-bench
    step 'tests of these programs' env HOVERCRAFT_PROGRAMS="$target/release" cargo test --locked -p hovercraft-lab "${features[@]}" --tests
    step 'quickstart' deploy/quickstart.sh --seconds 10
    step 'instructions, release' instructions release reference.json
    step 'benchmark, small' deploy/benchmark.sh --quick --output "$target/benchmark-quick.tar.gz"
    step 'torment' torment "$seed" memory
    step 'torment with power cuts' torment "$seed" disk
    step 'torment of Redis' torment "$seed" disk redis
    step 'faults planted in BPF programs' deploy/tests/bpf-planted.sh
    step 'firewall and NAT' firewall
    step 'packages' packages
    step 'rolling restarts' deploy/tests/rolling.sh 100 "$target/release"
    step 'containers' deploy/tests/containers.sh "$target/release"
    step 'manifests' deploy/tests/manifests.sh
    step 'alerts' deploy/tests/alerts.sh "$target/release"
    step 'the release before, built' build_earlier
    step 'two releases in one cluster' two_releases "$seed"
    step 'simulator' cargo xtask sim --from "$seed" --minutes 15
    step 'planted bugs' cargo xtask plant --seeds 3000
    step 'model' cargo xtask model
fi
printf '\n'
printf '%s\n' "${times[@]}"
printf 'all passed in %d s\n' "$SECONDS"
