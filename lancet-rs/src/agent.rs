//! Load from several machines: `lancet agent` runs on each, and a coordinator drives them.
//!
//! ```text
//! coordinator ── link (TCP, authenticated) ──> listener ──> worker process ──> sending threads ──> servers
//! ```
//!
//! Invariants:
//! - A1. An agent acts only on messages that were authenticated with its key on this connection (`link`).
//! - A2. Histograms are added, never averaged (`recording`).
//! - A3. Each side sends heartbeats. A coordinator that loses an agent fails, and an agent that loses its coordinator
//!   stops sending.
//! - A4. Each coordinator is served by a new process, because a process can open a DPDK port only once.

pub(crate) mod coordinator;
mod link;
pub(crate) mod listener;
mod message;
mod recording;
pub(crate) mod roles;
mod worker;
