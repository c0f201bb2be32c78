#!/bin/sh
# The compiler wrapper of the lints, for RUSTC_WORKSPACE_WRAPPER. Unlike `cargo clippy`, it also works with `cargo doc`.
exec clippy-driver "$@" -D warnings
