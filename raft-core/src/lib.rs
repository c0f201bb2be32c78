//! A Raft implementation for small, copyable entries. It does no I/O: the caller passes in messages and the time, and
//! drains the outputs.
//!
//! [`raft::Raft`] is one node. Its [`output::Output`]s are values that the caller acts on in order. This table maps
//! figure 2 of the Raft paper (Ongaro and Ousterhout, 2014) to the source files:
//!
//! | figure 2 | file |
//! |---|---|
//! | state, RPC arguments | `message`, `output` (what is persistent), `log`, `commit`, `progress` |
//! | `RequestVote`, rules for candidates | `election` |
//! | `AppendEntries`, receiver | `follow` |
//! | rules for leaders | `replicate`, `rounds`, `unison` |
//! | cluster membership (section 6) | `membership`, `configurations`, `quorum` |
//! | log compaction (section 7) | `log` (a ring), `install` |
//!
//! The crate adds these features to the paper:
//! - pre-vote, check-quorum and leader stickiness
//! - pipelined appends
//! - an aggregator's quorum acknowledgement as an upper bound on the commit index (from `HovercRaft`, design HC2 and
//!   HC9)
//! - members that are identified by an ID and an incarnation (HC11)
//!
//! This example runs a one-node cluster in memory mode, from its election to its first commit:
//!
//! ```
//! use raft_core::entry::{Command, Configuration};
//! use raft_core::ids::{Incarnation, LogIndex, Member, NodeId};
//! use raft_core::output::Output;
//! use raft_core::{Config, Instant, Raft, Start};
//!
//! #[derive(Clone, Copy, Debug, Eq, PartialEq)]
//! struct Number(u64);
//!
//! impl Command for Number {
//!     fn wire_len(&self) -> usize {
//!         8
//!     }
//! }
//!
//! let id = NodeId::new(0).expect("below 16");
//! let me = Member { id, incarnation: Incarnation::from_wire(1) };
//! let initial = Configuration { voters: vec![me], ..Configuration::<()>::default() };
//! let mut raft = Raft::new(me, Config::default(), initial, Start::default(), 42, Instant::ZERO);
//! let mut committed = LogIndex::ZERO;
//!
//! // The driver's loop: what is due, what arrived, the end of the burst, and after each the outputs.
//! for _ in 0..3 {
//!     let now = raft.deadline();
//!     raft.tick(now);
//!     while let Some(output) = raft.poll_output() {
//!         match *output {
//!             Output::Persist { seq, .. } => raft.persisted(now, seq), // memory mode: at once
//!             Output::Committed(index) => committed = index,
//!             Output::BecameLeader { .. } => {} // propose from now on
//!             _ => {} // a cluster of one sends nothing
//!         }
//!     }
//!     if raft.propose(now, Number(7)).is_ok() {
//!         raft.end_burst(now);
//!     }
//!     while let Some(output) = raft.poll_output() {
//!         if let Output::Persist { seq, .. } = *output {
//!             raft.persisted(now, seq);
//!         } else if let Output::Committed(index) = *output {
//!             committed = index;
//!         }
//!     }
//! }
//! assert!(committed >= LogIndex::from_wire(2)); // its no-op, and a number
//! ```
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

mod commit;
mod compat;
pub mod config;
mod configurations;
pub mod counters;
mod durability;
pub mod election;
pub mod entry;
mod follow;
mod found;
pub mod ids;
mod install;
mod late_news;
mod log;
mod membership;
pub mod message;
pub mod output;
mod packing;
pub mod progress;
mod proposals;
mod protocol_state;
mod quorum;
pub mod raft;
mod reads;
mod replicate;
mod rollback;
mod rounds;
mod succession;
mod unison;
mod view;

pub use compat::{Acknowledged, Appended};
pub use config::{Config, ConfigError, Settings};
pub use counters::Counters;
pub use election::Role;
pub use found::FoundError;
pub use install::{InstallError, Installed, SnapshotPoint};
pub use proposals::Proposals;
pub use protocol_state::ProtocolState;
pub use raft::{ProposeError, Raft, Start, TransferError};
pub use replicate::AckEffect;

/// A point in time, measured from the node's epoch on a monotonic clock (never a wall clock).
pub type Instant = core::time::Duration;
