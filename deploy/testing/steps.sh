# shellcheck shell=bash disable=SC2034
# The variables and functions that the commands in deploy/xtask/src/gate/table.rs use. Each step sources this file in the
# checkout's root. $0 is the step's name, and SEED is the seed of the run.
set -euo pipefail
shopt -s inherit_errexit

. deploy/packages.sh
. deploy/testing/edited.sh
. deploy/testing/short.sh
. deploy/testing/skip.sh
. deploy/testing/tools.sh
. deploy/testing/virtual-time.sh

TARGET=$(target_directory)
DEBUG=$TARGET/debug
# A copy of the release programs, which other builds cannot replace.
RELEASE=$TARGET/gate/release
PATH=$PATH:/usr/sbin:$TARGET/tools/bin
FEATURES=$(available_back_ends)
# The simulator and the model have their own build, which is optimized and can plant bugs.
PROOFS=(-p hovercraft-sim -p hovercraft-model --features 'hovercraft-sim/planted,hovercraft-model/planted')
OTHERS=(--workspace --exclude hovercraft-sim --exclude hovercraft-model --features "$FEATURES")
PURE=(--package={r2p2,r2p2-mac,raft-core,hovercraft,hovercraft-types,hovercraft-config,hovercraft-health,hovercraft-integrity,hovercraft-storage,history-checker,kv,synthetic})
# The tests that neither start a cluster nor read the clock.
CPU_BOUND='package(/^(r2p2(-mac)?|raft-core(-peers)?|kv|hovercraft(-(types|machine|streams|fuzz|loom))?)$/)'
# Incremental compilation pays off only in the steps of --quick.
export CARGO_INCREMENTAL=0
# Overrides .cargo/config.toml.
export HOVERCRAFT_TIME_LIMITS=enforce
# The interpreter for the tests of hovercraft.typed. `install_cbor2` creates it.
export HOVERCRAFT_PYTHON=$TARGET/tools/cbor2/bin/python3

# skip_step REASON: ends the step, which counts as skipped.
skip_step() {
    skip "$0" "$1"
    echo not-run >>"$HOVERCRAFT_TEST_REPORT"
    exit 0
}

lower_priority() {
    renice -n 19 -p $$ >/dev/null
    chrt --idle --pid 0 $$ || echo 'running at the lowest ordinary priority'
}

# Without git, because a checkout can be a tarball.
source_checksum() {
    find . \( -name .git -o -name target -o -name __pycache__ -o -samefile "$TARGET" \) -prune -o -type f -print0 |
        sort -z | xargs -0 cksum | cksum | cut -d' ' -f1
}

# The one build of the ordinary run. `build_tests debug` reuses it.
compile_tests() {
    compiling cargo test --locked "${OTHERS[@]}" --no-run --message-format json-render-diagnostics | list_tests >"$TARGET/gate/tests.tsv"
}

# plain_cargo_test ARGUMENT...: runs `cargo test` as a user does. Its programs have no DPDK, so they get their own directory.
plain_cargo_test() { env -u HOVERCRAFT_TIME_LIMITS CARGO_TARGET_DIR="$TARGET/cargo-test" cargo test --locked --no-fail-fast "$@"; }

# workspace_tests PATTERN: the part of `cargo test --workspace` whose test programs match the extended glob.
workspace_tests() {
    plain_cargo_test --workspace --config "target.'cfg(unix)'.runner = ['$PWD/deploy/testing/select-programs.sh', '$1']"
}

# test_without_programs CRATE...: tests each crate as on a clean tree, where the programs of other crates are missing.
test_without_programs() {
    local crate
    for crate; do
        find "$TARGET/cargo-test/debug"/{,examples} -maxdepth 1 -type f -executable -delete
        plain_cargo_test --package "$crate"
    done
}

# build_tests BUILD CARGO_ARGUMENT...: builds tests and examples. `nextest BUILD` then runs them without Cargo and its lock.
build_tests() {
    cargo metadata --locked --format-version 1 --all-features --no-deps >"$TARGET/gate/$1-crates.json"
    compiling cargo nextest list --locked --list-type binaries-only --message-format json "${@:2}" >"$TARGET/gate/$1-tests.json"
}

# nextest BUILD ARGUMENT...: runs tests through runner.sh, which decides whether a test is repeated.
nextest() {
    local host
    host=$(rustc --print host-tuple | tr 'a-z-' 'A-Z_')
    env "CARGO_TARGET_${host}_RUNNER=$PWD/deploy/testing/runner.sh" NEXTEST_RETRIES=0 cargo nextest run --no-fail-fast \
        --cargo-metadata "$TARGET/gate/$1-crates.json" --binaries-metadata "$TARGET/gate/$1-tests.json" "${@:2}" 2>&1 |
        while IFS= read -r line; do
            printf '%s\n' "$line"
            [[ $line != *' Summary ['* ]] || printf 'result\t%s\n' "${line#*] }" >>"$HOVERCRAFT_TEST_REPORT"
        done
}

# in_full COMMAND...: tests then run all their cases instead of a sample.
in_full() { HOVERCRAFT_TESTS=long FUZZ_RUNS=1000000 FUZZ_SEED=$SEED "$@"; }

# keeping_memory COMMAND...: glibc keeps freed memory, in huge pages. That halves the time of simulations that copy large replicas.
keeping_memory() { GLIBC_TUNABLES=glibc.malloc.trim_threshold=1073741824:glibc.malloc.mmap_threshold=33554432:glibc.malloc.hugetlb=1 "$@"; }

sim() { keeping_memory "$TARGET/proof/hovercraft-sim" "$@"; }
model() { "$TARGET/proof/hovercraft-model" "$@"; }
lab() { "$RELEASE/hovercraft-lab" --name "gate-$$" "$@"; }
chaos() { lab chaos --seed "$SEED" --json "$TARGET/gate/$0.json" "$@"; }
clippy() { linted check --locked --keep-going "$@"; }

# The test target and the bindings keep the features of external crates as they are in the step `lint`, whose work is reused.
lint_without_dpdk() { clippy --workspace --features dpdk-sys/bindings --lib --bins --test links; }

# package_sdk [ARGUMENT...]: packages the users' crate with the crates of this workspace that it needs.
package_sdk() {
    local crates
    mapfile -t crates < <(cargo tree --locked -p hovercraft-sdk --all-features -e normal,build --prefix none | awk '/ \(\// { print $1 }' | sort -u)
    # Cargo unpacks and compiles each version once for each target directory. A reused one would check against old sources.
    rm -rf "${TARGET:?}/$0"
    mkdir -p "$TARGET/$0"
    cargo package --locked --allow-dirty --target-dir "$(mktemp -d -p "$TARGET/$0")" "${crates[@]/#/--package=}" "$@"
}

lint_edited() {
    local selection
    mapfile -t selection < <(select_edited "$FEATURES")
    [ "${selection[0]}" = --workspace ] || skip 'the lints of crates without uncommitted changes' 'runs without --quick'
    CARGO_INCREMENTAL=1 clippy --target-dir "$TARGET/quick-lint" "${selection[@]}" --all-targets
}

simulated_figures() {
    "$DEBUG/hovercraft-lab" figures --simulated --quick --setting paper --only hovercraft-11,hovercraft-12 \
        --simulator "$TARGET/proof/hovercraft-sim" --costs deploy/figures/src/reference-costs.json --output "$TARGET/tmp/figures"
}

# exits_with STATUS COMMAND...
exits_with() {
    local status=0
    "${@:2}" || status=$?
    [ "$status" -eq "$1" ] || missing "the exit status is $status instead of $1"
}

# instructions PROFILE REFERENCE: fails if an operation needs over 2 % more instructions.
instructions() {
    "$TARGET/$1/hovercraft-bench" --ops 2000 --rounds 1 --margin 2 --rows "hovercraft/bench/$2" --against "hovercraft/bench/$2"
}

# Tests also run the lab's examples. A separate build of them would enable other features, and compile most crates again.
build_release() {
    local examples=() name
    ! has_dpdk || examples=(heavy lossy stale)
    compiling cargo build --locked --release --features "$FEATURES,hovercraft-lab/etcd" --bins "${examples[@]/#/--example=}"
    rm -rf "$RELEASE"
    mkdir -p "$RELEASE/examples"
    find "$TARGET/release" -maxdepth 1 -type f -executable -exec cp -t "$RELEASE" {} +
    for name in "${examples[@]}"; do cp "$TARGET/release/examples/$name" "$RELEASE/examples"; done
}

# earlier COMMIT: prints the directory of that release's programs.
earlier() { echo "$TARGET/earlier/$1/release"; }

# build_earlier COMMIT [CRATE...]: builds a release from the history. Link-time optimization would double the time.
build_earlier() {
    local source=$TARGET/earlier/$1/source crates=(hovercraft-node kvctl "${@:2}")
    git cat-file -e "$1^{commit}" || skip_step "the history lacks $1 (git fetch --unshallow)"
    rm -rf "$source"
    mkdir -p "$source"
    git archive "$1" | tar -x -C "$source"
    env -C "$source" CARGO_TARGET_DIR=.. CARGO_PROFILE_RELEASE_LTO=false CARGO_PROFILE_RELEASE_DEBUG=false \
        cargo build --locked --release "${crates[@]/#/--package=}"
}

# mixed COMMIT [ARGUMENT...]: runs the chaos test on a cluster of that release and this one (HC14).
mixed() {
    chaos --minutes 15 --wire udp --node-program "$(earlier "$1")/hovercraft-node" --other-node-program "$RELEASE/hovercraft-node" "${@:2}"
}

# redis_tests PACKAGE VERSION FILTER: runs tests, also ignored ones, with that server from conda-forge as redis-server.
redis_tests() {
    local prefix=$TARGET/tools/$1-$2
    [ -x "$prefix/bin/redis-server" ] || micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "$1=$2"
    PATH=$prefix/bin:$PATH nextest debug --run-ignored all -E "$3"
}

# redis_suite PART PARTS: runs a share of the files of Redis's own test suite.
redis_suite() {
    local source files
    source=$(redis_source)
    mapfile -t files < <(cd "$source" && tclsh tests/test_helper.tcl --list-tests | sed -n "$1~$2p")
    deploy/tests/redis-suite.sh "$source" "$RELEASE" "${files[@]}"
}
