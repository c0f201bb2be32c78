//! Begins a new cluster on disk (design HC11c).
//!
//! A node without state takes part in a bootstrap only after `POST /bootstrap`, and a bootstrap needs all members. The
//! permission ends with the node's process. An interrupted command can therefore be repeated, and leaves nothing behind
//! that could start a cluster after a restart.

use core::time::Duration;
use std::thread;
use std::time::Instant;

use hovercraft::replica::Role;
use hovercraft::wire::ClusterKeys;
use hovercraft_config::{Group, Member};
use thiserror::Error;

use super::auth::{command, get_under};
use super::{AdminError, ask_all, names};
use crate::report::Members;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A cluster that has a leader.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Formed {
    /// The leader's ID.
    pub leader: u8,
    /// False if the cluster existed before, so that nothing was changed.
    pub is_new: bool,
}

/// Why there is no cluster with a leader.
#[derive(Debug, Error)]
pub enum BootstrapError {
    /// A member has refused the key.
    #[error("node {node}: {cause}. A bootstrap needs the cluster key")]
    Denied {
        /// Its ID.
        node: u8,
        /// Its response.
        cause: AdminError,
    },
    /// Some members did not respond, and the others have no cluster.
    #[error(
        "nothing was bootstrapped, because that needs all members. Start {}, and run the command again (node {}: {cause})",
        names(nodes),
        nodes[0]
    )]
    Unanswered {
        /// Their IDs.
        nodes: Vec<u8>,
        /// The error of the first.
        cause: AdminError,
    },
    /// A member has a cluster, which has no leader.
    #[error(
        "nothing was changed, because node {node} knows of an existing cluster. That cluster has no leader: run \
         `hovercraft-ctl health`"
    )]
    Exists {
        /// Its ID.
        node: u8,
    },
    /// All members have the permission, but have not agreed yet.
    #[error(
        "all members may bootstrap, but they have no leader yet. Check that UDP passes between them. All need the same \
         mode, and the same --restore file or none. Their logs name any node that differs"
    )]
    Late,
}

/// Bootstraps a cluster of the group's members unless one of them has a cluster, and waits for a leader until `end`.
/// `timeout` applies to each request.
///
/// # Errors
///
/// [`BootstrapError`].
pub fn bootstrap(
    group: &Group,
    keys: Option<&ClusterKeys>,
    timeout: Duration,
    end: Instant,
) -> Result<Formed, BootstrapError> {
    let view = |member: &Member| {
        let body = get_under(keys.cloned().as_slice(), member.admin, "/members", timeout)?;
        serde_json::from_slice::<Members>(&body)
            .map_err(|_| AdminError::Strange("the member list has an unknown format"))
    };
    let mut is_new = false;
    loop {
        let mut views = Vec::new();
        let mut failures = Vec::new();
        for (member, answer) in group.members.iter().zip(ask_all(group, view)) {
            match answer {
                Ok(view) => views.push(view),
                Err(cause) => failures.push((member.id.number(), cause)),
            }
        }
        // Clients may use any member of a new cluster as soon as this returns.
        let leaders = Vec::from_iter(views.iter().filter_map(leader_known_to));
        if let Some(&leader) = leaders.first()
            && (!is_new || leaders == vec![leader; views.len()])
        {
            return Ok(Formed { leader, is_new });
        }
        let with_cluster = views.iter().find(|view| view.role != Role::Joining.name());
        if with_cluster.is_none() && failures.is_empty() {
            // Each round repeats this, because a node that has restarted needs the permission again.
            let permit = |member: &Member| command(member.admin, timeout, keys, "/bootstrap");
            let answers = group.members.iter().zip(ask_all(group, permit));
            failures.extend(answers.filter_map(|(member, answer)| {
                Some((member.id.number(), answer.err().filter(AdminError::is_denial)?))
            }));
            is_new = true;
        }
        if let Some(place) = failures.iter().position(|(_, cause)| cause.is_denial()) {
            let (node, cause) = failures.swap_remove(place);
            return Err(BootstrapError::Denied { node, cause });
        }
        if Instant::now() >= end {
            let nodes = Vec::from_iter(failures.iter().map(|(node, _)| *node));
            return Err(match (with_cluster, failures.into_iter().next()) {
                (Some(view), _) if !is_new => BootstrapError::Exists { node: view.node },
                (None, Some((_, cause))) => BootstrapError::Unanswered { nodes, cause },
                _ => BootstrapError::Late,
            });
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// A server without replication counts as its own leader.
fn leader_known_to(view: &Members) -> Option<u8> {
    view.leader.or((view.role == Role::Alone.name()).then_some(view.node))
}
