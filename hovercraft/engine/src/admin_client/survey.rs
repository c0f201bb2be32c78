//! Discovers the current members through any node that responds, because the list in the cluster file may be outdated.
//!
//! The members in the file are queried first. Then every new address in their responses is queried, until no new one
//! appears.

use core::ops::Deref;
use core::time::Duration;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::thread;
use std::time::Instant;

use hovercraft_config::{Cluster, Group, Member, MemberFinder};
use hovercraft_health::facts::Failure;
use hovercraft_health::survey::Views;
use raft_core::ids::NodeId;

use super::{AdminError, ask_each, get};
use crate::report::Members;

/// Discovery stops after this many addresses, because the responses are not trusted.
const ASKED_MAX: usize = 64;

/// The responses to `GET /members`, with the errors of the transport.
#[derive(Debug)]
pub struct Survey(Views<AdminError>);

impl Deref for Survey {
    type Target = Views<AdminError>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// `timeout` applies to each request.
pub fn survey(group: &Group, timeout: Duration) -> Survey {
    survey_from(group.members.iter().map(|member| member.admin).collect(), group, timeout)
}

fn survey_from(mut next: BTreeSet<SocketAddr>, group: &Group, timeout: Duration) -> Survey {
    let began = Instant::now();
    let mut answers: Vec<(SocketAddr, Result<Members, AdminError>)> = Vec::new();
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
    let mut seen = Survey(Views::new(answers));
    if seen.unreachable_leader().is_some() {
        // Followers name a failed leader for up to an election timeout.
        thread::sleep(group.timing.election_max.min(timeout).saturating_sub(began.elapsed()));
    }
    if seen.leader().is_none() && seen.answers.iter().any(|(_, said)| said.is_err()) {
        seen.renew(&[], timeout);
    }
    seen
}

/// Repeats a survey for a tool that keeps running. It follows the members when they are replaced, or when they move.
#[derive(Debug)]
pub struct Surveyor<'a> {
    configured: &'a Group,
    /// As of the last survey that a node has answered.
    current: Group,
    finder: MemberFinder,
    is_answered: bool,
    began: Instant,
}

impl<'a> Surveyor<'a> {
    pub fn new(cluster: &Cluster, group: &'a Group) -> Self {
        Self {
            configured: group,
            current: group.clone(),
            finder: MemberFinder::new(cluster, group.members.iter().map(|member| member.admin)),
            is_answered: true,
            began: Instant::now(),
        }
    }

    /// `timeout` applies to each request.
    pub fn survey(&mut self, timeout: Duration) -> Survey {
        // A lookup may have ended since the last survey.
        self.finder.poll(self.began.elapsed(), self.is_answered);
        let addresses = BTreeSet::from_iter(self.finder.addresses());
        let seen = survey_from(addresses, self.configured, timeout);
        self.is_answered = seen.is_answered();
        if self.is_answered {
            self.current = seen.group(self.configured);
            self.finder.set_reported(self.current.members.iter().map(|it| it.admin).collect());
        }
        self.finder.poll(self.began.elapsed(), self.is_answered);
        seen
    }

    /// The members that were last reported, or else those of the file.
    pub fn group(&self) -> &Group {
        &self.current
    }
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
        let answered = self.0.answers.iter_mut().filter(|(_, said)| said.is_ok());
        answered.zip(round).for_each(|((_, old), new)| *old = new);
        follow_answers(&mut self.0.answers);
    }

    /// The responses as plain facts.
    pub fn facts(&self) -> Views<Failure> {
        let plain = |(at, said): &(SocketAddr, Result<Members, AdminError>)| {
            (*at, said.as_ref().cloned().map_err(AdminError::failure))
        };
        Views::new(self.answers.iter().map(plain).collect())
    }

    /// The error, if no node responded and one has refused this program's key or its clear text.
    pub fn denial(&self) -> Option<&AdminError> {
        let mut errors = self.answers.iter().filter_map(|(_, said)| said.as_ref().err());
        errors.find(|error| !self.is_answered() && error.is_denial())
    }

    /// Describes the first node that refuses this program's key or its clear text, if no leader has responded. That
    /// node is running, so the cluster may have a leader.
    pub fn refusal(&self) -> Option<String> {
        self.answers.iter().filter(|_| self.leader().is_none()).find_map(|(at, said)| {
            let error = said.as_ref().err().filter(|error| error.is_denial())?;
            Some(format!(
                "no leader answers, and the member at {at} refuses this program ({error}). The key file or cluster.ron \
                 on this machine may be outdated"
            ))
        })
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
        let answers = |one: &&Member| self.said().any(|(at, _)| at == one.admin);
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
        self.nodes_with(group.members.iter().map(|member| (member.id.number(), member.admin)))
    }
}
