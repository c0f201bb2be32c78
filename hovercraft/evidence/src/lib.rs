//! The evidence for checking that a replicated service behaved like a single server. There are three kinds, each in
//! JSON Lines format.
//!
//! | evidence | written by | type |
//! |---|---|---|
//! | history: the clients' requests, times and replies | load generator | [`history::Operation`] |
//! | audit: a node's decision about each log entry | node | [`audit::AuditRecord`] |
//! | state: hash and scan of a node's final state | node's admin endpoint | [`state::NodeState`] |

#![forbid(unsafe_code)]

pub mod audit;
#[doc(hidden)]
pub mod hex;
pub mod history;
pub mod lines;
pub mod state;
