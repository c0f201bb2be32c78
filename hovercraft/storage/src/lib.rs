//! A node's folder: the log on disk, snapshots, and what a restart makes of them (design HC15; docs/internals/storage-format.md has the bytes).
//!
//! ```text
//!   open ──► Opened ── snapshot, replay ──► the replica goes on
//!              └─ start ──► Writer   one write and one sync for all that gathered
//!                           Keeper   files of the log, made ahead and used again
//!                           Saver    snapshots, written beside and renamed
//! ```
//!
//! Each of the three may have a thread; they share a [`Ledger`]. Nothing here has a clock, and every file is reached
//! through [`Files`], so that the simulator runs this very code on a [`SimulatedDisk`].
#![forbid(unsafe_code)]

mod error;
mod files;
mod folder;
mod identity;
mod keeper;
mod ledger;
mod open;
mod reader;
mod record;
mod sector;
mod simulated;
mod snapshots;
mod survey;
#[cfg(test)]
mod tests;
mod writer;

pub use error::{Damage, StorageError};
pub use files::{Files, Name, Point};
pub use folder::Folder;
pub use identity::{FORMAT, Identity, Owner};
pub use keeper::Keeper;
pub use ledger::{Ledger, Usage};
pub use open::{Opened, Running, open};
pub use record::{FoundEntry, Standing};
pub use sector::BLOCK;
pub use simulated::SimulatedDisk;
pub use snapshots::{Saved, Saver, read_snapshot};
pub use survey::{Place, Survey, survey};
pub use writer::{Flushed, Writer};
