//! Members that the file has by name are looked up again, so that one which comes back under another address is found.
//!
//! A node without a cluster looks for the others itself. In a cluster the log says where everybody is: its leader changes that as an operator would by
//! `members replace`, once a fresh life of the member asks from where its name leads. So nothing that an operator moved goes back to its old place.

use core::time::Duration;
use std::io;
use std::net::SocketAddr;
use std::time::Instant;

use hovercraft::members::MemberChange;
use hovercraft::replica::Role;
use hovercraft::wire::MemberAddress;
use hovercraft_config::{Member, Named, look_up};
use tracing::info;

use crate::handle::Handle;

/// Between two looks: resolvers remember a name about as long.
const EVERY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Names {
    looked: Option<Instant>,
}

impl Names {
    /// `role` is that on the network thread's board.
    pub(super) fn look(&mut self, handle: &Handle, role: u64) {
        let (plan, now) = (handle.plan(), Instant::now());
        let seeks = [Role::Joining, Role::Silent, Role::Leader].map(|role| role as u64);
        let due = self.looked.is_none_or(|looked| now >= looked + EVERY);
        // Lives with disks may all have moved, and find each other to elect a leader.
        let seeks = seeks.contains(&role)
            || (role == Role::Candidate as u64 && handle.boards().disk.is_some());
        if plan.cluster.names.is_empty() || !due || !seeks {
            return;
        }
        self.looked = Some(now);
        let applicant = handle.view().ok().and_then(|view| view.applicant);
        let known = handle.members().map(|known| known.members).unwrap_or_default();
        for member in plan.group.members.iter().filter(|member| member.id != plan.member.id) {
            let listed = known.iter().find(|one| one.id == member.id.number());
            let before = listed.map_or((member.data, member.admin), |one| (one.data, one.admin));
            let Ok(found) = place(&plan.cluster.names, member, before) else { continue };
            let at = MemberAddress { id: member.id, data: found.0, admin: found.1 };
            handle.moved(at);
            if role == Role::Leader as u64
                && found != before
                && applicant == Some((member.id, at.data))
                && matches!(handle.wish(MemberChange::Replace(at)), Ok(Ok(())))
            {
                let (node, data) = (member.id.number(), at.data);
                info!(node, %data, "its name has another address now: the cluster is told");
            }
        }
    }
}

/// Where a member's names lead now; `before`, while they still lead there.
fn place(
    names: &[Named],
    member: &Member,
    before: (SocketAddr, SocketAddr),
) -> io::Result<(SocketAddr, SocketAddr)> {
    let now = |of_file: SocketAddr, before: SocketAddr| -> io::Result<SocketAddr> {
        let Some((_, name)) = names.iter().find(|(address, _)| *address == of_file) else {
            return Ok(before);
        };
        let found = look_up(name)?;
        let stays = found.contains(&before) || found[0].is_ipv6();
        Ok(if stays { before } else { found[0] })
    };
    Ok((now(member.data, before.0)?, now(member.admin, before.1)?))
}

#[cfg(test)]
mod tests {
    use raft_core::ids::NodeId;

    use super::*;

    #[test]
    fn a_name_that_leads_elsewhere_moves_its_member() {
        let at = |text: &str| -> SocketAddr { text.parse().unwrap() };
        let (data, admin) = (at("240.0.0.1:8000"), at("10.0.0.1:9000"));
        let member = Member { id: NodeId::new(1).unwrap(), data, admin };
        let names = [(data, "localhost:8000".to_owned())];
        let now = place(&names, &member, (data, admin)).unwrap();
        assert_eq!(now, (at("127.0.0.1:8000"), admin), "an address in the file stays");
        assert_eq!(place(&names, &member, now).unwrap(), now);
    }
}
