//! Command-line client for the key-value store.
//!
//! ```text
//! kvctl --config cluster.ron put KEY VALUE | get KEY | delete KEY | cas KEY EXPECTED VALUE | append KEY SUFFIX
//!                            | incr KEY [BY] | scan [FROM] [--limit N]
//! ```
//!
//! [`arguments`] parses the command line. [`answer`] converts a reply to text or JSON and to an exit status. Only
//! `main.rs` contacts a cluster.
//!
//! Exit status:
//!
//! | status | meaning |
//! |---|---|
//! | 0 | success |
//! | 1 | negative result: no such key, value mismatch, refused or failed |
//! | 2 | invalid command line or configuration |
//! | 3 | no reply: a write may have been applied, or may still be applied |
#![forbid(unsafe_code)]

pub mod answer;
pub mod arguments;
