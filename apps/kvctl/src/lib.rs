//! Command-line client for the key-value store.
//!
//! ```text
//! kvctl --config cluster.ron put KEY VALUE | get KEY | delete KEY | cas KEY EXPECTED VALUE | append KEY SUFFIX
//!                            | incr KEY [BY] | scan [FROM] [--limit N] | del KEY | txn | lease … | watch KEY | lock NAME
//!                            | compact [REVISION]
//! ```
//!
//! [`cli`] is the program, and extends the command line of [`arguments`]. [`answer`] converts a reply to text or JSON
//! and to an exit status. [`client`] is a library for transactions, leases, locks and watches.
//!
//! Exit status:
//!
//! | status | meaning |
//! |---|---|
//! | 0 | success |
//! | 1 | negative result: no such key, value mismatch, refused or failed |
//! | 2 | invalid command line or configuration |
//! | 3 | no reply: a write may have been applied, or may still be applied |
#![deny(unsafe_code)]

pub mod answer;
pub mod arguments;
pub mod cli;
pub mod client;
