#!/usr/bin/env bash
# Tests the inter-thread rings, the waker, the tables, and nodes with one and two threads (kernel UDP) under a
# sanitizer.
#
#   deploy/sanitize.sh [thread|address] [--keep]
#
# Builds into target/sanitize, and removes it afterwards unless --keep is given. The standard library is not
# instrumented, so faults inside it are missed. sanitize-thread.supp lists the false reports that this causes.
set -euo pipefail

cd "$(dirname "$(readlink -f "$0")")/.."
sanitizer=${1:-thread}
keep=${2:-}
case $sanitizer in
thread) flags='-Zsanitizer=thread -Cunsafe-allow-abi-mismatch=sanitizer' ;;
address) flags='-Zsanitizer=address' ;;
*)
    printf 'usage: %s [thread|address] [--keep]\n' "$0" >&2
    exit 2
    ;;
esac
target=$(rustc -vV | sed -n 's/^host: //p')
folder=target/sanitize/$sanitizer
[ "$keep" = --keep ] || trap 'rm -rf target/sanitize' EXIT

# A stable toolchain accepts the sanitizer flags only with this variable.
export RUSTC_BOOTSTRAP=1 RUSTFLAGS=$flags
export TSAN_OPTIONS="suppressions=$PWD/deploy/sanitize-thread.supp"
# Every run selects the same crates, so that their dependencies are built once.
cargo_test() { cargo test --locked --profile quick --target "$target" --target-dir "$folder" --package={dataplane,hovercraft,hovercraft-node} "$@"; }

# run TARGET_OPTION FILTER...
run() {
    local tests filter
    tests=$(cargo_test "$1" -- --list)
    for filter in "${@:2}"; do
        [[ $tests == *"$filter"* ]] || {
            printf 'sanitize.sh: no test matches %s\n' "$filter" >&2
            exit 1
        }
    done
    cargo_test "$1" -- --test-threads 1 "${@:2}"
}

run --lib waker net::table trace spans link board node::tests::threads
run --test=nodes serves_in_both_thread_forms
printf '%s sanitizer: nothing found\n' "$sanitizer"
