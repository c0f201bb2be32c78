//! Logs why a node cannot join its cluster: unreachable members, a wrong key, or a duplicate ID. The data plane cannot
//! reveal these causes, so the node queries the others' admin endpoints.

use core::time::Duration;
use std::time::Instant;

use hovercraft_config::Group;
use raft_core::ids::NodeId;
use tracing::{info, warn};

use crate::admin_client::keys::{KeyedNode, with_wrong_key};
use crate::admin_client::responses::Namesake;
use crate::admin_client::survey::survey;
use crate::admin_client::{ask_status, names};
use crate::control_plane::handle::Handle;

/// The delay before the first check, and between checks.
const EVERY: Duration = Duration::from_secs(5);

/// The timeout of a request to another node.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The reasons that were already logged during this wait.
#[derive(Debug, Default)]
pub(super) struct JoinDiagnosis {
    next: Option<Instant>,
    logged: Vec<String>,
}

impl JoinDiagnosis {
    pub(super) fn poll(&mut self, handle: &Handle) {
        let now = Instant::now();
        if *self.next.get_or_insert(now + EVERY) > now {
            return;
        }
        let (group, me) = (&handle.plan().group, handle.plan().member.id);
        for reason in reasons(group, me) {
            if self.logged.contains(&reason.text) {
                continue;
            }
            if reason.stays {
                warn!("in no cluster yet: {}", reason.text);
            } else {
                info!("in no cluster yet: {}", reason.text);
            }
            self.logged.push(reason.text);
        }
        self.next = Some(Instant::now() + EVERY);
    }
}

struct Reason {
    text: String,
    /// It persists until an operator acts.
    stays: bool,
}

fn reasons(group: &Group, me: NodeId) -> Vec<Reason> {
    let mut reasons = Vec::new();
    let seen = survey(group, TIMEOUT);
    let own = group.member(me);
    let lives = seen.best().into_iter().flat_map(|best| best.lives(me.number()));
    let namesake = lives.filter(|one| seen.own_report(one).is_some());
    let mut namesake = namesake.filter(|one| own.is_some_and(|own| own.data != one.data));
    if let (Some(other), Some(own)) = (namesake.next(), own) {
        let namesake = Namesake::new(me.number(), other.data, own.data);
        let text = format!("{namesake}; {}", Namesake::REMEDY);
        reasons.push(Reason { text, stays: true });
    }
    let mut nodes = Vec::new();
    let mut silent = Vec::new();
    for member in &group.members {
        match ask_status(member, TIMEOUT) {
            Ok(status) => nodes.push(KeyedNode::new(status.id, status.keys)),
            Err(error) if error.is_denial() => {
                let text = format!("node {} refuses this node: {error}", member.id.number());
                reasons.push(Reason { text, stays: true });
            }
            Err(_) => silent.push(member.id.number()),
        }
    }
    if !silent.is_empty() {
        let text = format!("no answer from {}", names(&silent));
        reasons.push(Reason { text, stays: false });
    }
    for (id, trouble) in with_wrong_key(&nodes) {
        reasons.push(Reason { text: format!("node {id}: {trouble}"), stays: true });
    }
    reasons
}
