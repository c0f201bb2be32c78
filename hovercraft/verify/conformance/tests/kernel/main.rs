//! The BPF programs, on a real interface, against their like in Rust.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod deputy;
mod switch;

use switch_conformance::cable::Cable;

/// None, with the reason on standard error, where this machine cannot run them.
fn cable(test: &str) -> Option<Cable> {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let release: Vec<u32> = release.split('.').map_while(|one| one.parse().ok()).collect();
    let cable = if release < vec![6, 1] {
        Err(anyhow::anyhow!("the programs need Linux 6.1"))
    } else {
        Cable::new()
    };
    cable.inspect_err(|why| testing::skip(format_args!("{test}: {why:#}"))).ok()
}

/// Ten times as many in a long run.
fn many(count: u64) -> u64 {
    if std::env::var("HOVERCRAFT_TESTS").is_ok_and(|size| size == "long") {
        10 * count
    } else {
        count
    }
}
