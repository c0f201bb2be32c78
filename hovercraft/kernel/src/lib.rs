//! Protocol-aware BPF programs and their drivers.
//!
//! `deploy/bpf.sh` compiles the programs. `hovercraft/verify/conformance` tests each against its Rust counterpart.
#![forbid(unsafe_code)]

pub mod deputy;
pub mod switch;

fn nanoseconds(time: core::time::Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
