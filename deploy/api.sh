#!/usr/bin/env bash
# Checks the public API of the library crates against the released API in deploy/api/released.
#
#   deploy/api.sh              fails if a released item is gone or has changed, or if a new type is exhaustive
#   deploy/api.sh --all        also checks the features `planted/on` and `peers`, which needs a further build
#   deploy/api.sh --release    also checks the programs. Then it records the new items of hovercraft-sdk, and the
#                              programs' new options, exit codes, JSON keys and metrics. It needs root
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
. "$here/packages.sh"
help_for "${1:-}"
case ${1:-} in
'' | --all) action=check ;;
--release) action=release ;;
*) missing "unknown option $1; see --help" ;;
esac
[[ $action != release || $EUID == 0 ]] || missing "--release needs root, because one case runs in network namespaces"
cd "$here/.."
need_all
need_dpdk
command -v jq >/dev/null || install jq
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
features=(--features "$ALL_BACK_ENDS,hovercraft-client/test-server")

# The API of dpdk-sys is generated from the installed DPDK.
unlisted='^dpdk_sys$'
mapfile -t crates < <(cargo metadata --locked --no-deps --format-version 1 |
    jq -r --arg unlisted "$unlisted" '.packages[].targets[] | select(.kind == ["lib"]).name | select(test($unlisted) | not)')

json=$(mktemp -d)
trap 'rm -rf "$json"' EXIT
export RUSTDOC=$here/api/rustdoc-json.sh RUSTDOCFLAGS='-D warnings'
# Cargo would skip a crate whose HTML is up to date.
for crate in "${crates[@]}"; do rm -f "$target/doc/$crate/index.html"; done
document --quiet --workspace --lib "${features[@]}"
for crate in "${crates[@]}"; do mv "$target/doc/$crate.json" "$json/"; done
# With the selection of the test build, whose dependencies are then reused.
selection=(--quiet --locked --workspace --exclude hovercraft-sim --exclude hovercraft-model --features "$ALL_BACK_ENDS")
cargo build "${selection[@]}" --bin api-check --test links
check_programs() { cargo test "${selection[@]}" --test labs -- released::; }
if [ "$action" = release ]; then
    command -v redis-server >/dev/null || install redis-server
    cargo build "${selection[@]}" --bins --test labs
    check_programs
fi
"$target/debug/api-check" "$action" "$json" deploy/api/released
if [ $# -gt 0 ]; then
    # These have their own listings, because `planted::is` is `const` only without the feature.
    document --quiet -p planted -p raft-core-peers --all-features
    mkdir "$json/features"
    mv "$target"/doc/{planted,raft_core_peers}.json "$json/features/"
    "$target/debug/api-check" "$action" "$json/features" deploy/api/released/features
fi
if [ "$action" = release ]; then
    HOVERCRAFT_RECORD_RELEASE=1 check_programs
    # This finds a recorded line that held only by chance.
    check_programs
fi
