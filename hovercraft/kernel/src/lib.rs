//! BPF programs that know the protocol, and their drivers. `deploy/bpf.sh` compiles them; `hovercraft/verify/conformance` holds each to
//! its like in Rust.
#![forbid(unsafe_code)]

pub mod deputy;
pub mod switch;

fn nanoseconds(time: core::time::Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
