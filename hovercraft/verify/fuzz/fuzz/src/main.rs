//! Runs the target that `FUZZ_TARGET` names under libFuzzer.
#![no_main]

use std::sync::LazyLock;

use hovercraft_fuzz::{TARGETS, Target};

#[path = "../../tests/allocator/ffi.rs"]
mod ffi;

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("FUZZ_TARGET").unwrap_or_default();
    TARGETS.iter().find(|target| target.name == name).expect("FUZZ_TARGET must name a target")
});

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    ffi::with_allocation_limit(|| (TARGET.body)(bytes));
});
