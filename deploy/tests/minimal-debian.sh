#!/usr/bin/env bash
# Runs a command on a fresh clone, in a minimal Debian that has only this machine's Rust toolchain and downloaded crates.
# The clone has the last commit, without uncommitted changes. Needs root.
#
#   deploy/tests/minimal-debian.sh bookworm|trixie COMMAND...
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
. "$here/../packages.sh"
. "$here/../debian.sh"
help_for "${1:-}"
[[ $# -ge 2 && $1 =~ ^[a-z]+$ ]] || wrong 'give the name of a Debian release, and a command'
cd "$here/../.."
need_rust
root=$(target_directory)/minimal-$1

rm -rf --one-file-system "$root"
debian_root "$1" "$root" ca-certificates
git clone --quiet . "$root/checkout"
in_debian_root "$root" -- env -C /checkout "${@:2}"
rm -rf --one-file-system "$root"
