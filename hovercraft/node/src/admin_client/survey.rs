//! Who takes part, found from any member that answers: the file's list may be old.
//!
//! The members of the file are asked first, then whoever these name and nobody has asked yet, until nobody new is named.

use core::time::Duration;
use std::collections::BTreeSet;
use std::net::SocketAddr;

use hovercraft_config::{Group, Member};
use raft_core::ids::NodeId;

use super::{AdminError, ask_each, get};
use crate::report::{MemberReport, Members};

/// Addresses that are asked, at most: answers are other people's.
const ASKED_MAX: usize = 64;

/// What was answered, by the address asked.
#[derive(Debug)]
pub(crate) struct Survey {
    pub(crate) answers: Vec<(SocketAddr, Result<Members, AdminError>)>,
}

/// Waits so long for each.
pub(crate) fn survey(group: &Group, timeout: Duration) -> Survey {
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
    Survey { answers }
}

/// A member's admin address is where it answered. The log may still have an older one.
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
    serde_json::from_slice(&answer).map_err(|_| AdminError::Strange("members of another version"))
}

impl Survey {
    pub(crate) fn said(&self) -> impl Iterator<Item = (SocketAddr, &Members)> {
        self.answers.iter().filter_map(|(at, said)| Some((*at, said.as_ref().ok()?)))
    }

    /// The leader of the highest term, and where it was asked.
    pub(crate) fn leader(&self) -> Option<(SocketAddr, &Members)> {
        self.said().filter(|(_, said)| said.leads()).max_by_key(|(_, said)| said.term)
    }

    /// Whose word counts: the leader's, else that of whoever heard of the highest term.
    pub(crate) fn best(&self) -> Option<&Members> {
        let leader = self.leader().map(|(_, said)| said);
        let in_cluster = || self.said().filter(|(_, said)| !said.members.is_empty());
        leader.or_else(|| in_cluster().map(|(_, said)| said).max_by_key(|said| said.term))
    }

    /// Whether anybody answered.
    pub(crate) fn is_answered(&self) -> bool {
        self.said().next().is_some()
    }

    /// What this life of a member says itself; of two lives at one address the one that answers has the other's place no more.
    pub(crate) fn own_word(&self, member: &MemberReport) -> Option<&Members> {
        let at = self.said().filter(|(at, _)| *at == member.admin).map(|(_, said)| said);
        let mut own = at.filter(|said| said.node == member.id);
        own.find(|said| said.incarnation == member.incarnation)
    }

    /// Why nobody answers there.
    pub(crate) fn silence(&self, at: SocketAddr) -> Option<&AdminError> {
        self.answers.iter().find(|(asked, _)| *asked == at)?.1.as_ref().err()
    }

    /// The group as it is now: the members that count, and those that stand in the file alone and answer. As the file has it when
    /// nobody knows better.
    pub(crate) fn group(&self, group: &Group) -> Group {
        let Some(best) = self.best() else { return group.clone() };
        let named = best.members.iter().filter_map(|one| {
            Some(Member { id: NodeId::new(one.id)?, data: one.data, admin: one.admin })
        });
        let mut members: Vec<Member> = named.collect();
        // Two lives of one number.
        members.dedup();
        let is_new = |one: &&Member| members.iter().all(|member| member.id != one.id);
        let answers = |one: &&Member| self.silence(one.admin).is_none();
        let others = group.members.iter().filter(is_new).filter(answers).copied();
        let others: Vec<Member> = others.collect();
        members.extend(others);
        members.sort_by_key(|member| member.id);
        let mut now = group.clone();
        now.members = members;
        now
    }

    /// Where everybody is who was named by the file or by what counts: number, admin address.
    pub(crate) fn everybody(&self, group: &Group) -> Vec<(u8, SocketAddr)> {
        let named = self.best().map(|said| said.members.as_slice()).unwrap_or_default();
        let mut all: Vec<(u8, SocketAddr)> = named.iter().map(|one| (one.id, one.admin)).collect();
        for member in &group.members {
            let id = member.id.number();
            // What the cluster says of a number is newer than the file.
            if all.iter().all(|&(known, _)| known != id) {
                all.push((id, member.admin));
            }
        }
        all.sort_unstable();
        all.dedup();
        all
    }
}
