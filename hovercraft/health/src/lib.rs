//! The rules by which a node is ready, a cluster is healthy, a node may stop, a key is rotated, and an observer follows (design HC27).
//!
//! The crate has no I/O and no clock, so the engine, the tools and the simulator run the same rules. Only [`report`] is a
//! stable API.
//!
//! ```text
//!   node:   Vitals ─► Fault ─► /readyz, /livez, listeners and observers
//!                       │
//!   tool:   responses ──┴─► Facts ─► diagnose ─► Finding { Cause, Remedy } ─► text, JSON
//!                             ├────► Probe, whose result is one more fact
//!                             ├────► PathTest, likewise
//!                             └────► Drain
//!
//!   node:     a signal, and the replica's status ─► Shutdown
//!   tool:     the nodes' keys ─► the next step of a rotation
//!   tool:     the leader's record of restores ─► Restore
//!   observer: the positions of its sources ─► Feed
//! ```
//!
//! Invariants:
//! - D1. No decision depends on the wording of a message. Only `compat.rs` reads text, that of earlier releases.
//! - D2. A remedy is chosen once, after all causes are known.
//! - D3. In memory mode, a stuck or misconfigured node is restarted only if it has no state, or the others are a majority.
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod advice;
#[doc(hidden)]
pub mod cause;
#[doc(hidden)]
pub mod check;
#[doc(hidden)]
pub mod compat;
#[doc(hidden)]
pub mod diagnosis;
#[doc(hidden)]
pub mod drain;
#[doc(hidden)]
pub mod facts;
#[doc(hidden)]
pub mod failed_checks;
#[doc(hidden)]
pub mod fixtures;
#[doc(hidden)]
pub mod keys;
#[doc(hidden)]
pub mod known_observers;
#[doc(hidden)]
pub mod limits;
#[doc(hidden)]
pub mod noticed;
#[doc(hidden)]
pub mod observer;
#[doc(hidden)]
pub mod observer_states;
#[doc(hidden)]
pub mod of_replica;
#[doc(hidden)]
pub mod paths;
#[doc(hidden)]
pub mod probe;
#[doc(hidden)]
pub mod progress;
#[doc(hidden)]
pub mod readiness;
#[doc(hidden)]
pub mod remedy;
pub mod report;
#[doc(hidden)]
pub mod restore;
#[doc(hidden)]
pub mod rotation;
#[doc(hidden)]
pub mod shutdown;
#[doc(hidden)]
pub mod survey;
#[doc(hidden)]
pub mod switch_failures;
#[cfg(test)]
mod testing;

use hovercraft_integrity::comparison::names;

fn milliseconds(time: core::time::Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Formats a size with a binary unit.
#[doc(hidden)]
pub fn size(bytes: u64) -> String {
    let unit =
        [(30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(bits, _)| bytes >> bits > 0);
    let Some((bits, name)) = unit else { return format!("{bytes} bytes") };
    let tenths = (u128::from(bytes) * 10) >> bits;
    format!("{}.{} {name}", tenths / 10, tenths % 10)
}

/// Formats an age with a unit that suits it.
fn span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3_600),
    }
}
