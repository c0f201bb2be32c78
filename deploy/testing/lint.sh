#!/usr/bin/env bash
# The compiler wrapper of the lints, for RUSTC_WORKSPACE_WRAPPER. Unlike `cargo clippy`, it also works with `cargo doc`.
# Dash would drop variables such as CARGO_BIN_EXE_hovercraft-lab.
exec clippy-driver "$@" -D warnings
