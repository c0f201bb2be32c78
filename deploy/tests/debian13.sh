#!/usr/bin/env bash
# Builds the node against the DPDK of Debian 13 (24.11), in a root file system of that release. Then a guest with that root
# file system runs the headline command on an emulated NIC. Needs root.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
. "$here/../packages.sh"
. "$here/../debian.sh"
cd "$here/../.."
need_rust
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
root=$target/debian13 build=$target/debian13-build

debian_root trixie "$root" clang dpdk gcc libclang-dev libdpdk-dev make pkg-config iproute2 iputils-ping kmod
mkdir -p "$build"

# shellcheck disable=SC2016
in_debian_root "$root" "$PWD" "$build" -- \
    env -C "$PWD" CARGO_TARGET_DIR="$build" CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false \
    sh -ec 'printf "DPDK %s\n" "$(pkg-config --modversion libdpdk)"
        cargo build --offline --locked --features hovercraft-node/dpdk -p hovercraft-node -p hovercraft-host -p kvctl'

GUEST_ROOT=$root deploy/tests/nics.sh "$build/debug" headline
