#!/usr/bin/env bash
# Tests the inter-thread rings, the waker, the tables, and nodes with one and two threads (kernel UDP) under a
# sanitizer.
#
#   deploy/sanitize.sh [thread|address] [--keep]
#
# Builds into target/sanitize, and removes it afterwards unless --keep is given. ThreadSanitizer must see all
# synchronization, so the standard library is rebuilt for it.
set -euo pipefail

cd "$(dirname "$(readlink -f "$0")")/.."
. deploy/script.sh
help_for "${1:-}"
sanitizer=${1:-thread}
keep=${2:-}
case $sanitizer in
# With the standard library instrumented, an unoptimized request path is too slow for the tests.
thread) options=(-Zbuild-std --profile quickstart) ;;
address) options=(--profile quick) ;;
*) wrong "unknown sanitizer $sanitizer" ;;
esac
target=$(rustc -vV | sed -n 's/^host: //p')
folder=target/sanitize/$sanitizer
[ "$keep" = --keep ] || trap 'rm -rf target/sanitize' EXIT

install_rust_source() {
    local library=lib/rustlib/src/rust/library prefix=$PWD/target/sanitize/rust-src
    [ ! -d "$(rustc --print sysroot)/$library" ] || return 0
    if [ ! -d "$prefix/$library" ]; then
        ! rustup component add rust-src || return 0
        micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "rust-src=$(rustc -vV | sed -n 's/^release: //p')" ||
            missing "the thread sanitizer needs the source of this Rust release, which neither rustup nor micromamba could install"
    fi
    # Cargo has no other way to name a source outside the toolchain.
    export __CARGO_TESTS_ONLY_SRC_ROOT=$prefix/$library
}
[ "$sanitizer" != thread ] || install_rust_source

# A stable toolchain accepts the sanitizer flags only with this variable.
export RUSTC_BOOTSTRAP=1 RUSTFLAGS=-Zsanitizer=$sanitizer
# Every run selects the same crates, so that their dependencies are built once.
cargo_test() {
    cargo test --locked "${options[@]}" --target "$target" --target-dir "$folder" \
        --package={dataplane,hovercraft,hovercraft-engine,hovercraft-node} "$@"
}

# run TARGET_OPTION FILTER...
run() {
    local tests filter
    tests=$(cargo_test "$1" -- --list)
    for filter in "${@:2}"; do
        [[ $tests == *"$filter"* ]] || missing "no test matches $filter"
    done
    cargo_test "$1" -- --test-threads 1 "${@:2}"
}

run --lib waker net::table trace spans link board node::tests::threads
run --test=nodes serves_in_both_thread_forms
printf '%s sanitizer: nothing found\n' "$sanitizer"
