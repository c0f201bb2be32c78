//! A node's data directory: the on-disk log, snapshots, and recovery after a restart.
//!
//! The design rules are under HC15. docs/internals/storage-format.md describes the file formats.
//!
//! ```text
//!   open ──► Opened ── snapshot, replay ──► the replica resumes
//!              └─ start ──► Writer   one write and one sync per batch. Overlap decides how many are in flight
//!                           Keeper   preallocates and reuses log files
//!                           Saver    writes snapshots to a temporary file, then renames it
//! ```
//!
//! Each of the three can run on its own thread. They share a [`Ledger`]. The crate reads no clock and accesses every
//! file through [`Files`], so the simulator runs the same code on a [`SimulatedDisk`].
#![forbid(unsafe_code)]

mod directory;
mod error;
mod files;
mod identity;
mod keeper;
mod ledger;
mod log_write;
mod open;
mod overlap;
mod reader;
mod record;
mod sector;
mod simulated;
mod snapshots;
mod survey;
#[cfg(test)]
mod tests;
mod writer;

pub use directory::Folder;
pub use error::{Damage, StorageError};
pub use files::{Files, Name, Point};
pub use identity::{FORMAT, Identity, Owner};
pub use keeper::Keeper;
pub use ledger::{Ledger, Usage};
pub use log_write::{LogWrite, Performed};
pub use open::{Opened, Running, open};
pub use overlap::{Overlap, Started};
pub use record::{FoundEntry, Standing};
pub use sector::BLOCK;
pub use simulated::SimulatedDisk;
pub use snapshots::{Saved, Saver, read_snapshot};
pub use survey::{Place, Survey, survey};
pub use writer::{Flushed, Writer};
