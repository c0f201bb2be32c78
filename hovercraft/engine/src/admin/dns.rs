//! Resolves members' host names periodically, to find a member that returns with another address.
//!
//! A node that has no cluster yet uses the new addresses for discovery. In a cluster, the log holds the addresses. The
//! leader updates one as `members replace` would, but only after a new incarnation has asked to join from the resolved
//! address. A member that an operator moved therefore never reverts to its old address.

use core::time::Duration;
use std::time::Instant;

use hovercraft::members::MemberChange;
use hovercraft::replica::Role;
use hovercraft::wire::MemberAddress;
use tracing::info;

use crate::control_plane::handle::Handle;

/// The interval between lookups. Resolvers cache a name for about as long.
const EVERY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Resolver {
    resolved_at: Option<Instant>,
}

impl Resolver {
    /// `role` is the value that the network thread publishes.
    pub(super) fn poll(&mut self, handle: &Handle, role: u64) {
        let (plan, now) = (handle.plan(), Instant::now());
        let seeks = [Role::Joining, Role::Silent, Role::Leader].map(|role| role as u64);
        let due = self.resolved_at.is_none_or(|resolved_at| now >= resolved_at + EVERY);
        // Nodes with disks may all have moved, and must find each other to elect a leader.
        let seeks = seeks.contains(&role)
            || (role == Role::Candidate as u64 && handle.boards().disk.is_some());
        if plan.cluster.names.is_empty() || !due || !seeks {
            return;
        }
        self.resolved_at = Some(now);
        let applicant = handle.view().ok().and_then(|view| view.applicant);
        let known = handle.members().map(|known| known.members).unwrap_or_default();
        for member in plan.group.members.iter().filter(|member| member.id != plan.member.id) {
            let listed = known.iter().find(|one| one.id == member.id.number());
            let (data, admin) =
                listed.map_or((member.data, member.admin), |it| (it.data, it.admin));
            let before = MemberAddress { id: member.id, data, admin };
            let Ok(data) = plan.cluster.resolve_again(member.data, data) else { continue };
            let Ok(admin) = plan.cluster.resolve_again(member.admin, admin) else { continue };
            let at = MemberAddress { id: member.id, data, admin };
            handle.moved(at);
            if role == Role::Leader as u64
                && at != before
                && applicant == Some((member.id, at.data))
                && matches!(handle.wish(MemberChange::Replace(at)), Ok(Ok(())))
            {
                let (node, data) = (member.id.number(), at.data);
                info!(node, %data, "a member's host name resolves to a new address, updating the cluster \
                    configuration");
            }
        }
    }
}
