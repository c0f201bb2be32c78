//! Keeps a node in step with its cluster's configuration, and logs what only an operator can correct.

use core::time::Duration;
use std::net::SocketAddr;
use std::time::Instant;

use hovercraft::limits::Limits;
use hovercraft::replica::{Role, Suspicions};
use raft_core::ids::NodeId;
use tracing::{error, info, warn};

use crate::admin_client::get_json;
use crate::admin_client::limits::difference;
use crate::admin_client::survey::survey;
use crate::admin_client::{ask_status, remedies};
use crate::control_plane::handle::Handle;
use crate::data_path::questions::{ApplicationQuestion, NetworkQuestion, View};
use crate::report::NodeStatus;

/// The interval between requests to other nodes.
const ASK_EVERY: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_millis(500);

/// The last observed state.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    limits: Option<Limits>,
    suspicions: Suspicions,
    is_replaced: bool,
    asked: Option<Instant>,
}

impl Upkeep {
    pub(super) fn poll(&mut self, handle: &Handle) {
        let Ok(view) = handle.view() else { return };
        handle.follow_replay_floor(&view);
        self.follow_limits(handle, view.limits);
        if let Err(error) = handle.mark_conflict(&view)
            && self.suspicions.conflict.is_none()
        {
            error!(
                "cannot record a conflict of logs in the data directory, so do not restart this node on it: {error}"
            );
        }
        self.log(view.status.id, view.suspicions);
        if self.asked.is_some_and(|asked| asked.elapsed() < ASK_EVERY) {
            return;
        }
        self.asked = Some(Instant::now());
        let is_behind = handle.boards().network.get("caught_up") == 0;
        if view.status.role == Role::Leader {
            follow_admin_addresses(handle);
        } else if is_behind && handle.boards().disk.is_some() && !self.is_replaced {
            let successor = successor(handle, &view);
            self.is_replaced = successor.is_some();
            successor.inspect(|&data| log_replacement(handle, data));
        }
    }

    fn follow_limits(&mut self, handle: &Handle, limits: Limits) {
        let tell = |done| ApplicationQuestion::Limits(Box::new(limits), done);
        if self.limits == Some(limits) || handle.ask_application(tell).is_err() {
            return;
        }
        self.limits = Some(limits);
        if let Some(difference) = difference(&limits, &handle.plan().group.limits) {
            warn!("{difference}. This node read its file when it started");
        }
    }

    fn log(&mut self, me: NodeId, now: Suspicions) {
        let before = core::mem::replace(&mut self.suspicions, now);
        if let Some(conflict) = now.conflict.filter(|_| before.conflict.is_none()) {
            error!(
                leader = conflict.leader.number(),
                index = conflict.index.to_wire(),
                "THIS NODE HAS STOPPED: the leader's log contradicts entries that this node has committed, so a disk \
                 was rolled back to an older state. {}",
                remedies::HISTORY
            );
        }
        // A repair can begin and end between two polls.
        for id in
            NodeId::all().filter(|id| now.rollbacks[id.place()] > before.rollbacks[id.place()])
        {
            error!(
                node = id.number(),
                "{}. Sending it the entries again",
                remedies::ROLLED_BACK_TROUBLE
            );
        }
        match [before, now].map(|it| it.rolled_back.contains(me)) {
            [false, true] => error!(
                "this node does not vote until it has caught up: {}",
                remedies::ROLLED_BACK_TROUBLE
            ),
            [true, false] => info!("this node has caught up after the rollback, and votes again"),
            _ => {}
        }
        if let Some((id, from)) = now.wrong_address.filter(|_| before.wrong_address.is_none()) {
            warn!(node = id.number(), %from, "ignoring a member at an unknown address. {}", remedies::ADDRESS);
        }
    }
}

/// The data address of the incarnation to which a leader has given this node's ID, if it has done so.
fn successor(handle: &Handle, view: &View) -> Option<SocketAddr> {
    let seen = survey(&handle.plan().group, TIMEOUT);
    let own = format!("{:016x}", view.status.incarnation);
    let (address, leader) = seen.leader()?;
    // After a second bootstrap, this node may have the only copy of the data.
    let status: NodeStatus = get_json(address, "/status", TIMEOUT).ok()?;
    if status.cluster_id != format!("{:016x}", view.status.cluster_id) {
        return None;
    }
    let lives = Vec::from_iter(leader.lives(view.status.id.number()));
    let is_member = !matches!(view.status.role, Role::Joining | Role::Silent);
    let is_replaced = is_member && lives.iter().all(|one| one.incarnation != own);
    lives.first().filter(|_| is_replaced).map(|one| one.data)
}

/// An empty node at a retired address would take the ID back as soon as its successor restarts.
fn log_replacement(handle: &Handle, successor: SocketAddr) {
    let remedy = if successor == handle.plan().member.data {
        remedies::FRESH_DIRECTORY.to_owned()
    } else {
        format!("The member now runs at {successor}. Stop this node, and do not start it again")
    };
    error!("this node does not take part in the cluster: {}. {remedy}", remedies::REPLACED_TROUBLE);
}

/// If a member responds at the admin address in the leader's file, records that address in the log.
fn follow_admin_addresses(handle: &Handle) {
    let Ok(known) = handle.members() else { return };
    for filed in &handle.plan().group.members {
        let mut logged = known.lives(filed.id.number()).filter(|one| one.admin != filed.admin);
        let Some(logged) = logged.next() else { continue };
        if ask_status(filed, TIMEOUT).is_ok_and(|status| status.incarnation == logged.incarnation) {
            let change = |answer| NetworkQuestion::AdminAddress(filed.id, filed.admin, answer);
            if handle.ask_network(change) == Ok(Ok(())) {
                info!(node = logged.id, admin = %filed.admin, "a member's admin address has changed, updating the \
                    cluster configuration");
            }
        }
    }
}
