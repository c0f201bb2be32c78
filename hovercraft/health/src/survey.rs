//! What the nodes have said about the membership, and which response is authoritative.

use std::net::SocketAddr;

use crate::report::{MemberReport, Members};

/// The error of a request to an admin endpoint.
pub trait RequestError {
    /// Whether the connection failed or timed out.
    fn is_silent(&self) -> bool;
}

/// The responses to `GET /members`, by the address that was queried.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Views<E> {
    pub answers: Vec<(SocketAddr, Result<Members, E>)>,
}

impl<E: RequestError> Views<E> {
    pub fn new(answers: Vec<(SocketAddr, Result<Members, E>)>) -> Self {
        Self { answers }
    }

    pub fn said(&self) -> impl Iterator<Item = (SocketAddr, &Members)> {
        self.answers.iter().filter_map(|(at, said)| Some((*at, said.as_ref().ok()?)))
    }

    /// The leader with the highest term, and its admin address.
    pub fn leader(&self) -> Option<(SocketAddr, &Members)> {
        self.said().filter(|(_, said)| said.leads()).max_by_key(|(_, said)| said.term)
    }

    /// The ID and admin address of a leader that does not respond, if it has a majority with the voters that follow it.
    pub fn unreachable_leader(&self) -> Option<(u8, SocketAddr)> {
        let best = self.best().filter(|_| self.leader().is_none())?;
        let followed = |member: &MemberReport| {
            let said = self.own_report(member)?;
            said.leader.filter(|_| said.role == "follower" && said.term == best.term)
        };
        let voters = Vec::from_iter(best.members.iter().filter(|member| member.votes()));
        let is_leader = |leader: &&&MemberReport| {
            let followers = voters.iter().filter(|member| followed(member) == Some(leader.id));
            self.error_at(leader.admin).is_some_and(E::is_silent)
                && 2 * (followers.count() + 1) > voters.len()
        };
        voters.iter().find(is_leader).map(|leader| (leader.id, leader.admin))
    }

    /// The most authoritative response: the leader's, or else the one with the highest term.
    pub fn best(&self) -> Option<&Members> {
        let leader = self.leader().map(|(_, said)| said);
        let in_cluster = || self.said().filter(|(_, said)| !said.members.is_empty());
        leader.or_else(|| in_cluster().map(|(_, said)| said).max_by_key(|said| said.term))
    }

    /// Whether any node responded.
    pub fn is_answered(&self) -> bool {
        self.said().next().is_some()
    }

    /// The response of this incarnation of a member. `None` if another incarnation now responds at its address.
    pub fn own_report(&self, member: &MemberReport) -> Option<&Members> {
        let at = self.said().filter(|(at, _)| *at == member.admin).map(|(_, said)| said);
        let mut own = at.filter(|said| said.node == member.id);
        own.find(|said| said.incarnation == member.incarnation)
    }

    /// The error of the request to this address.
    pub fn error_at(&self, at: SocketAddr) -> Option<&E> {
        self.answers.iter().find(|(asked, _)| *asked == at)?.1.as_ref().err()
    }

    /// The ID and admin address of every node in the best response or in `listed`.
    pub fn nodes_with(
        &self,
        listed: impl Iterator<Item = (u8, SocketAddr)>,
    ) -> Vec<(u8, SocketAddr)> {
        let named = self.best().map(|said| said.members.as_slice()).unwrap_or_default();
        let mut all: Vec<(u8, SocketAddr)> = named.iter().map(|one| (one.id, one.admin)).collect();
        // The cluster's address for an ID is newer than the file's.
        all.extend(listed.filter(|&(id, _)| named.iter().all(|one| one.id != id)));
        all.sort_unstable();
        all.dedup();
        all
    }
}
