//! Clusters on one machine: namespaces, processes, faults.
//!
//! ```text
//! cli ─┬> run ─────> scenario, load (lancet), evidence (for history-checker), catchup, report
//!      ├> torment ─> draw, change (by hovercraft-ctl), load, evidence, memory, summary
//!      ├> bench ───> floor (the kernel's own echo)
//!      ├> action ──> faults (on packets, by the switch's admin port), disks (which lose what was not synced)
//!      └──────────> cluster ──> network (namespaces or loopback), state (what is left on disk), admin (asking nodes)
//!                    ├────────────> process, ffi (system calls)
//!                    └────────────> inproc (all nodes and the load in one process)
//! ```
//!
//! How scenarios are written stands in [`scenario`]; how links are named, and what a way is, in [`faults`].
//!
//! Invariants:
//! 1. Nothing of the host's network or firewall is touched (network.rs), except a NIC that is given to the lab.
//! 2. Only processes that a lab started are ended, known by number and start time (process.rs).
//! 3. What `run` starts ends with it: by a guard on errors, panics and signals, by the kernel when it is killed, and by
//!    the next run when even that failed (cluster.rs, state.rs).
#![deny(unsafe_code)]

pub mod action;
pub mod admin;
pub mod bench;
pub mod catchup;
pub mod cli;
pub mod cluster;
pub mod disks;
pub mod evidence;
pub mod faults;
pub mod ffi;
pub mod floor;
pub mod inproc;
pub mod kernel;
pub mod load;
pub mod network;
pub mod process;
pub mod redis;
pub mod report;
pub mod run;
pub mod scenario;
pub mod slowdown;
pub mod soak;
pub mod state;
pub mod status;
pub mod torment;
pub mod wire;
