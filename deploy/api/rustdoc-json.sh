#!/bin/sh
# rustdoc with JSON output. That output is unstable, and rust-toolchain.toml pins its format.
# Hidden items are included, because programs can use them.
# Cargo must not see RUSTC_BOOTSTRAP: build scripts watch it, and everything would be built again.
RUSTC_BOOTSTRAP=1 exec rustdoc -Z unstable-options --output-format json --document-hidden-items "$@"
