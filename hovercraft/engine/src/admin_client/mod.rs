//! The client of the admin endpoint, and the types that it shares with the server.
//!
//! Both `hovercraft-ctl` and the node use it. A node queries its peers for the admin page, to compare states, and to
//! diagnose why it cannot join. Nothing here parses a command line or prints.

pub mod auth;
pub mod bootstrap;
pub mod compare;
pub mod health;
pub mod limits;
pub mod observers;
pub mod responses;
pub mod restore;
pub mod rotation;
pub mod sample;
pub mod survey;
pub mod timeline;
pub mod trace;
pub mod transport;

use core::time::Duration;
use std::net::SocketAddr;
use std::thread;

pub use evidence::hex;
use hovercraft_config::{Group, Member};
pub(crate) use hovercraft_health::{advice as remedies, keys};
pub use hovercraft_health::{progress, report, size, switch_failures};
pub use hovercraft_integrity::comparison::names;

pub(crate) use self::auth::get;
#[cfg(test)]
pub(crate) use self::auth::post;
pub(crate) use self::transport::AdminError;
use crate::report::NodeStatus;

/// Queries all members of the group in parallel. The results are in the members' order.
pub fn ask_all<T: Send>(
    group: &Group,
    ask: impl Fn(&Member) -> Result<T, AdminError> + Sync,
) -> Vec<Result<T, AdminError>> {
    ask_each(&group.members, ask)
}

/// Like [`get`], for a response in JSON.
pub fn get_json<T: serde::de::DeserializeOwned>(
    address: SocketAddr,
    path: &str,
    timeout: Duration,
) -> Result<T, AdminError> {
    serde_json::from_slice(&get(address, path, timeout)?)
        .map_err(|_| AdminError::Strange("the response has an unknown format"))
}

/// Calls `ask` for each item in parallel. The results are in the items' order.
pub fn ask_each<I: Sync, T: Send>(
    whom: &[I],
    ask: impl Fn(&I) -> Result<T, AdminError> + Sync,
) -> Vec<Result<T, AdminError>> {
    thread::scope(|scope| {
        let ask = &ask;
        let asked: Vec<_> = whom.iter().map(|one| scope.spawn(move || ask(one))).collect();
        let answers = asked.into_iter();
        answers.map(|answer| answer.join().unwrap_or(Err(AdminError::Panicked))).collect()
    })
}

/// Fetches a member's `/status`.
pub fn ask_status(member: &Member, timeout: Duration) -> Result<NodeStatus, AdminError> {
    get_json(member.admin, "/status", timeout)
}
