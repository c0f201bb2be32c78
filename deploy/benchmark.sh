#!/usr/bin/env bash
# Runs every benchmark on this machine, and packs the results for publishing. With --publish, it measures the
# figures of the documentation instead. `deploy/benchmark.sh --help` lists the options.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
. "$here/packages.sh"
need_rust
program=${HOVERCRAFT_PROGRAMS:-/dev/null}/benchmark-archive
if [ ! -x "$program" ]; then
    target=$(target_directory)/benchmark
    env -C "$here/.." -u CARGO_BUILD_TARGET cargo build --quiet --locked --package benchmark-archive --target-dir "$target"
    program=$target/debug/benchmark-archive
fi
CHECKOUT=$here/.. exec "$program" "$@"
