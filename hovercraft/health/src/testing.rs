//! Facts about a sound cluster of three nodes, and ways to spoil them.

use core::time::Duration;
use std::net::SocketAddr;

use hovercraft::wire::MemberAddress;
use raft_core::ids::NodeId;

use crate::facts::{ClusterFile, Facts, Failure, FailureKind, MemberFacts};
use crate::fixtures::status;
use crate::noticed::Noticed;
use crate::probe::Measurement;
use crate::progress::ProgressReport;
use crate::report::{MemberReport, Members, NodeStatus};
use crate::survey::Views;

pub(crate) const ALL: [u8; 3] = [1, 2, 3];

pub(crate) fn admin(id: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, id], 9_000))
}

pub(crate) fn data(id: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, id], 8_000))
}

/// A cluster in memory mode that node 1 leads, before the probe.
pub(crate) fn cluster() -> Facts {
    led_by(Some(1))
}

pub(crate) fn led_by(leader: Option<u8>) -> Facts {
    let role = |id| if Some(id) == leader { "leader" } else { "follower" };
    let voter = |id: u8| MemberReport {
        id,
        incarnation: id.to_string(),
        standing: "voter".to_owned(),
        data: data(id),
        admin: admin(id),
        lag: None,
    };
    let view = |id: u8| Members {
        node: id,
        incarnation: id.to_string(),
        role: role(id).to_owned(),
        term: 3,
        leader,
        committed: true,
        members: ALL.map(voter).to_vec(),
        wish: None,
    };
    let member = |id: u8| {
        let status = NodeStatus { incarnation: id.to_string(), ..status(id, role(id), 10) };
        MemberFacts {
            noticed: Some(Noticed::default()),
            ..MemberFacts::new(id, admin(id), Ok(status))
        }
    };
    let listed =
        |id| MemberAddress { id: NodeId::new(id).unwrap(), data: data(id), admin: admin(id) };
    let file = ClusterFile {
        members: ALL.map(listed).to_vec(),
        sessions_max: 8,
        election_max: Duration::from_millis(300),
        ..ClusterFile::default()
    };
    let views = Views::new(ALL.map(|id| (admin(id), Ok(view(id)))).to_vec());
    Facts::new(file, views, ALL.map(member).to_vec())
}

/// The leader's report on a committed probe.
pub(crate) fn progress(leader: u8, counted: &[u8]) -> ProgressReport {
    let is_dispensable = |id: &u8| counted.iter().filter(|&other| other != id).count() >= 2;
    ProgressReport {
        node: leader,
        leader: Some(leader),
        commit: 7,
        through: 7,
        voters: ALL.to_vec(),
        counted: Some(counted.to_vec()),
        responsive: Some(counted.to_vec()),
        tolerated_failures: u8::try_from(counted.len()).unwrap().checked_sub(2),
        dispensable: ALL.into_iter().filter(is_dispensable).collect(),
        ..ProgressReport::default()
    }
}

/// Adds a probe that these voters have acknowledged.
pub(crate) fn probed(mut facts: Facts, counted: &[u8]) -> Facts {
    let leader = facts.views.leader().unwrap().1.node;
    facts.probe = Some(Measurement::new(Ok(progress(leader, counted)), Duration::from_secs(2)));
    facts
}

pub(crate) fn member(facts: &mut Facts, id: u8) -> &mut MemberFacts {
    &mut facts.members[usize::from(id - 1)]
}

pub(crate) fn status_of(facts: &mut Facts, id: u8) -> &mut NodeStatus {
    member(facts, id).status.as_mut().unwrap()
}

pub(crate) fn noticed(facts: &mut Facts, id: u8) -> &mut Noticed {
    member(facts, id).noticed.as_mut().unwrap()
}

/// All requests to this node fail.
pub(crate) fn fail(facts: &mut Facts, id: u8, kind: FailureKind) {
    let failure = Failure::new(kind, "failed");
    facts.views.answers[usize::from(id - 1)].1 = Err(failure.clone());
    *member(facts, id) = match kind {
        FailureKind::Silent => MemberFacts::silent(id, admin(id), failure),
        _ => MemberFacts::new(id, admin(id), Err(failure)),
    };
}

pub(crate) fn stop(facts: &mut Facts, id: u8) {
    fail(facts, id, FailureKind::Silent);
}
