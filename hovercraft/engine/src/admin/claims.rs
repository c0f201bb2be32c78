//! Detects a split cluster: a node serves one cluster while another one lists it as a voter.
//!
//! A leader sends `POST /claim` to each voter that does not count. A node with another cluster ID then fails `/readyz`.
//! The leader's appends reach that node too, but they name neither the receiver nor the group, and can be replayed.
//!
//! Invariants:
//! - C1. A claim needs the cluster key and a fresh challenge. A cluster without a key ignores claims, because anyone
//!   could send one.
//! - C2. A claim applies only to a node with that ID, cluster name and group. An unrelated cluster that still lists a
//!   reused address therefore has no effect, even if it shares the key.

use core::net::SocketAddr;
use core::time::Duration;
use std::{io, thread};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use hovercraft::replica::Role;
use hovercraft::wire::ClusterKeys;
use raft_core::ids::{LogIndex, NodeId};
use serde::{Deserialize, Serialize};
use tracing::error;

use super::reconfigure::decode;
use super::routes::Routes;
use crate::admin_client::auth::command;
use crate::admin_client::{ask_each, hex};
use crate::control_plane::handle::{Handle, unavailable};
use crate::data_path::progress;
use crate::http::{Answer, Request, Status};

const CLAIM_EVERY: Duration = Duration::from_secs(2);

/// The timeout of a request to a member.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Deserialize, Serialize)]
struct Claim {
    cluster: String,
    group: String,
    cluster_id: u64,
    /// The voter that is claimed.
    node: u8,
    /// The sender's admin address.
    leader: SocketAddr,
}

/// Starts the thread that sends a leader's claims. It runs until `ended` is disconnected.
pub(super) fn start(handle: Handle, ended: Receiver<()>) -> io::Result<()> {
    let run = move || {
        while ended.recv_timeout(CLAIM_EVERY) == Err(RecvTimeoutError::Timeout) {
            send(&handle);
        }
    };
    thread::Builder::new().name("hc-claims".to_owned()).spawn(run).map(drop)
}

/// C1.
fn required_keys(handle: &Handle) -> Option<ClusterKeys> {
    handle.keys_in_force().filter(|keys| !keys.accepts_none())
}

/// A voter that is down or runs an earlier release needs no action.
fn send(handle: &Handle) {
    let board = handle.boards().network.read();
    let progress = progress::published(&board);
    let uncounted = progress.voters.without(progress.counted.unwrap_or(progress.voters));
    if board.get("role") != Role::Leader as u64 || uncounted.is_empty() {
        return;
    }
    let Some(keys) = required_keys(handle) else { return };
    let Ok(view) = handle.view() else { return };
    let Ok(mut members) = handle.members().map(|known| known.members) else { return };
    members.retain(|member| NodeId::new(member.id).is_some_and(|id| uncounted.contains(id)));
    let plan = handle.plan();
    ask_each(&members, |member| {
        let claim = Claim {
            cluster: plan.cluster.name.clone(),
            group: plan.group.name.clone(),
            cluster_id: view.status.cluster_id,
            node: member.id,
            leader: plan.member.admin,
        };
        let digits = hex::digits(&serde_json::to_vec(&claim).unwrap_or_default());
        command(member.admin, TIMEOUT, Some(&keys), &format!("/claim?claim={digits}"))
    });
}

impl Routes {
    pub(super) fn on_claim(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        self.guard().cluster_key_of(request)?;
        let claim: Claim = decode(request, "claim")?;
        let plan = self.handle.plan();
        let is_addressed = claim.node == plan.member.id.number()
            && claim.cluster == plan.cluster.name
            && claim.group == plan.group.name;
        if !is_addressed || required_keys(&self.handle).is_none() {
            return Err(Answer::text(Status::Conflict, "this node is not that member"));
        }
        let status = self.handle.view().map_err(unavailable)?.status;
        // A node without entries can still join the sender's cluster.
        if status.last > LogIndex::ZERO && status.cluster_id != claim.cluster_id {
            if self.handle.boards().claim.leader().is_none() && status.leader.is_some() {
                error!(
                    leader = %claim.leader,
                    "the cluster has split: that leader lists this node as a voter, but has another cluster ID. Run \
                     `hovercraft-ctl health`"
                );
            }
            self.handle.boards().claim.record(claim.leader);
        }
        Ok(Answer::text(Status::Ok, "received"))
    }
}
