//! A load generator for R2P2 services, Redis and Memcached that accounts for coordinated omission (after Lancet, USENIX ATC 2019).
//!
//! ```text
//! cli ─> job ─┬─> pace       when to send: a seeded schedule (arrivals) or a closed loop
//!             ├─> workload   what to send, and which reply to expect
//!             ├─> threads ──> sender (a thread) ──> transport: connections (R2P2), or tcp
//!             │      ^          ├─> measure: histogram, timeline   counts and latencies by phase
//!             │      │          ├─> live ──> progress              a line per second
//!             ├─> agent         └─> history ──> file               every operation, for history-checker
//!             └─> report                                           table and JSON
//!
//! experiment ─> search ─> run, once per step ─> batches ─> point ─> output: text, CSV, histogram log, HTML
//!                  ^                                         │      (percentiles, statistics, checks, slo)
//!                  └─────────────────────────────────────────┘
//! ```
//!
//! The report separates three times:
//! - Latency runs from the *scheduled* time to the reply. It is what a user would have waited, including any delay in
//!   the generator or behind a full window.
//! - The time from the first *send* to the reply is spent in the network and the service.
//! - *Lateness* runs from the scheduled time until the generator handles the request. It is the generator's own error,
//!   and the report warns if the generator does not keep up.
//!
//! That describes an open loop. A *closed* loop (`--open N`) keeps a fixed number of requests in flight and measures
//! latency from the send. It shows the maximum throughput. However, it sends nothing while the service stalls, so it
//! hides the latency that independent users would see (coordinated omission). The report notes a closed loop.
//!
//! Modules number their invariants, and tests refer to the numbers. `tests/loopback.rs` tests the whole generator
//! against a server.
#![forbid(unsafe_code)]

mod agent;
pub mod arrivals;
mod batches;
mod checks;
pub mod cli;
pub mod closed_loop;
mod compat;
pub mod connections;
mod details;
mod dpdk;
mod experiment;
mod help;
pub mod histogram;
pub mod history;
mod job;
pub mod live;
pub mod load;
pub mod measure;
mod options;
mod output;
pub mod pace;
pub mod pending;
mod percentiles;
pub mod phases;
pub mod plot;
mod point;
mod preload;
pub mod program;
pub mod progress;
pub mod random;
mod rdma;
mod recovery;
pub mod report;
mod results;
pub mod run;
mod search;
mod sender;
mod servers;
mod slo;
mod statistics;
pub mod stop;
pub mod table;
mod tcp;
mod threads;
pub mod timeline;
mod traffic;
mod transport;
mod watch;
pub mod workload;
mod xdp;
