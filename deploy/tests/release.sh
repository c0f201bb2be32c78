#!/usr/bin/env bash
# Tests that Cargo accepts the crates and features that deploy/release.sh selects. It compiles none of them.
set -euo pipefail
cd "$(dirname "$(readlink -f "$0")")/../.."
. deploy/testing/checks.sh
mkdir "$work/bin"
# `cargo tree` resolves features as `cargo build` does, and prints those of each selected crate.
cat >"$work/bin/cargo" <<'MOCK'
#!/usr/bin/env bash
[ "$1" = build ] || exit 0
selection=()
while shift; do
    [[ ${1:-} != @(-p|--features) ]] || selection+=("$1" "$2")
done
exec "$REAL_CARGO" tree --locked --depth 0 --format '{p} {f}' "${selection[@]}"
MOCK
chmod +x "$work/bin/cargo"

# instrument OPTION...
instrument() {
    succeeds env REAL_CARGO="$(command -v cargo)" PATH="$work/bin:$PATH" CARGO_TARGET_DIR="$work" LLVM_PROFDATA=true \
        deploy/release.sh --stage instrument "$@"
}
has_feature() { grep -qE "^$1 v.*[ ,]$2(,|\$)" "$work/said"; }

instrument
has_feature hovercraft-lab etcd || fail 'the lab has no client for etcd'
! has_feature hovercraft-node dpdk || fail 'the node needs DPDK without --dpdk'

instrument --dpdk
for crate in hovercraft-{node,lab,bench} lancet-rs; do
    has_feature "$crate" dpdk || fail "--dpdk does not reach $crate"
done
echo 'Cargo accepts each selection'
