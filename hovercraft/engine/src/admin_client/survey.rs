//! Discovers the current members through any node that responds, because the list in the cluster file may be outdated.
//!
//! The members in the file are queried first. Then every new address in their responses is queried, until no new one
//! appears.

use core::time::Duration;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::thread;
use std::time::Instant;

use hovercraft_config::{Group, Member};
use raft_core::ids::NodeId;

use super::{AdminError, ask_each, get};
use crate::report::{MemberReport, Members};

/// Discovery stops after this many addresses, because the responses are not trusted.
const ASKED_MAX: usize = 64;

/// The responses to `GET /members`, by the address that was queried.
#[derive(Debug)]
#[non_exhaustive]
pub struct Survey {
    pub answers: Vec<(SocketAddr, Result<Members, AdminError>)>,
}

/// `timeout` applies to each request.
pub fn survey(group: &Group, timeout: Duration) -> Survey {
    let began = Instant::now();
    let mut answers: Vec<(SocketAddr, Result<Members, AdminError>)> = Vec::new();
    let mut next: BTreeSet<SocketAddr> = group.members.iter().map(|member| member.admin).collect();
    while !next.is_empty() && answers.len() < ASKED_MAX {
        let asked: Vec<SocketAddr> = next.into_iter().collect();
        let round = ask_each(&asked, |&address| ask(address, timeout));
        let named = round.iter().flatten().flat_map(|said| &said.members).map(|one| one.admin);
        next = named.collect();
        answers.extend(asked.into_iter().zip(round));
        for (address, _) in &answers {
            next.remove(address);
        }
    }
    follow_answers(&mut answers);
    let mut seen = Survey { answers };
    if seen.unreachable_leader().is_some() {
        // Followers name a failed leader for up to an election timeout.
        thread::sleep(group.timing.election_max.min(timeout).saturating_sub(began.elapsed()));
    }
    if seen.leader().is_none() && seen.answers.iter().any(|(_, said)| said.is_err()) {
        seen.renew(&[], timeout);
    }
    seen
}

/// Replaces each member's admin address with the one at which it responded. The log may still have an older address.
fn follow_answers(answers: &mut [(SocketAddr, Result<Members, AdminError>)]) {
    let answered = answers
        .iter()
        .filter_map(|(at, said)| Some((said.as_ref().ok()?.incarnation.clone(), *at)));
    let answered: Vec<(String, SocketAddr)> = answered.collect();
    for member in answers
        .iter_mut()
        .filter_map(|(_, said)| said.as_mut().ok())
        .flat_map(|said| &mut said.members)
    {
        let places = answered.iter().filter(|(incarnation, _)| *incarnation == member.incarnation);
        let places: Vec<SocketAddr> = places.map(|(_, at)| *at).collect();
        if let Some(&at) = places.first().filter(|_| !places.contains(&member.admin)) {
            member.admin = at;
        }
    }
}

fn ask(address: SocketAddr, timeout: Duration) -> Result<Members, AdminError> {
    let answer = get(address, "/members", timeout)?;
    serde_json::from_slice(&answer)
        .map_err(|_| AdminError::Strange("the member list has an unknown format"))
}

impl Survey {
    /// Repeats the requests that succeeded, because the leader can change during the wait for a member that hangs. The
    /// `silent` members have stopped responding since, and are not asked.
    pub(super) fn renew(&mut self, silent: &[SocketAddr], timeout: Duration) {
        let asked = Vec::from_iter(self.said().map(|(at, _)| at));
        let round = ask_each(&asked, |at| match silent.contains(at) {
            true => Err(AdminError::timed_out()),
            false => ask(*at, timeout),
        });
        let answered = self.answers.iter_mut().filter(|(_, said)| said.is_ok());
        answered.zip(round).for_each(|((_, old), new)| *old = new);
        follow_answers(&mut self.answers);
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
            matches!(self.error_at(leader.admin), Some(AdminError::Silent(_)))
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

    /// The error, if no node responded and one has refused this program's key or its clear text.
    pub fn denial(&self) -> Option<&AdminError> {
        let mut errors = self.answers.iter().filter_map(|(_, said)| said.as_ref().err());
        errors.find(|error| !self.is_answered() && error.is_denial())
    }

    /// The response of this incarnation of a member. `None` if another incarnation now responds at its address.
    pub fn own_report(&self, member: &MemberReport) -> Option<&Members> {
        let at = self.said().filter(|(at, _)| *at == member.admin).map(|(_, said)| said);
        let mut own = at.filter(|said| said.node == member.id);
        own.find(|said| said.incarnation == member.incarnation)
    }

    /// The error of the request to this address.
    pub fn error_at(&self, at: SocketAddr) -> Option<&AdminError> {
        self.answers.iter().find(|(asked, _)| *asked == at)?.1.as_ref().err()
    }

    /// The current group: the members of the best response, plus responding nodes that are only in the file. Without a
    /// response it is the group in the file.
    pub fn group(&self, group: &Group) -> Group {
        let Some(best) = self.best() else { return group.clone() };
        let named = best.members.iter().filter_map(|one| {
            Some(Member { id: NodeId::new(one.id)?, data: one.data, admin: one.admin })
        });
        let mut members: Vec<Member> = named.collect();
        // A member that is being replaced has two incarnations.
        members.dedup();
        let is_new = |one: &&Member| members.iter().all(|member| member.id != one.id);
        let answers = |one: &&Member| self.error_at(one.admin).is_none();
        let others = group.members.iter().filter(is_new).filter(answers).copied();
        let others: Vec<Member> = others.collect();
        members.extend(others);
        members.sort_by_key(|member| member.id);
        let mut now = group.clone();
        now.members = members;
        now
    }

    /// The ID and admin address of every node in the file or in the best response.
    pub fn all_nodes(&self, group: &Group) -> Vec<(u8, SocketAddr)> {
        let named = self.best().map(|said| said.members.as_slice()).unwrap_or_default();
        let mut all: Vec<(u8, SocketAddr)> = named.iter().map(|one| (one.id, one.admin)).collect();
        for member in &group.members {
            let id = member.id.number();
            // The cluster's address for an ID is newer than the file's.
            if all.iter().all(|&(known, _)| known != id) {
                all.push((id, member.admin));
            }
        }
        all.sort_unstable();
        all.dedup();
        all
    }
}
