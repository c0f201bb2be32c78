//! Queries and steers a running node from other threads, through its [`Handle`](handle::Handle).

pub(crate) mod checksums;
pub(crate) mod divergence;
pub(crate) mod handle;
pub(crate) mod health;
mod images;
pub(crate) mod keys;
pub(crate) mod leader_watch;
pub(crate) mod members;
pub(crate) mod migration;
pub(crate) mod nic;
pub(crate) mod provenance;
pub(crate) mod rdma;
pub(crate) mod snapshots;
pub(crate) mod stored_alarms;
pub(crate) mod traces;
