//! The rules by which a node decides whether a state or a snapshot can be trusted (design HC18, HC26).
//!
//! The crate has no I/O and no clock, so the engine and the simulator run the same rules. It has no stable API.
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod alarms;
#[doc(hidden)]
pub mod checksum;
#[doc(hidden)]
pub mod comparison;
#[doc(hidden)]
pub mod provenance;
#[doc(hidden)]
pub mod repair;
#[doc(hidden)]
pub mod round;
#[doc(hidden)]
pub mod round_trip;
#[doc(hidden)]
pub mod schedule;
#[doc(hidden)]
pub mod snapshot_faults;
