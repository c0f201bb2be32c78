//! A replica's state as the responses of the admin endpoint. The engine and the simulator both build them here.

use core::time::Duration;
use std::collections::BTreeSet;

use hovercraft::members::{MemberChange, MemberState};
use hovercraft::replica::{self, Leaving, Replica, Rules, Status, Suspicions};
use hovercraft::wire::{KeyCheck, MemberAddress, PROTOCOL};
use raft_core::ids::{LogIndex, NodeId, NodeSet, Term};

use crate::milliseconds;
use crate::noticed::{LogEnd, Noticed};
use crate::progress::{ProgressReport, STALLS};
use crate::report::{
    ChangeReport, KeysStatus, MemberReport, Members, NodeStatus, QueueStatus, RulesStatus, Totals,
};

/// The response to `GET /status`. The fields that describe the process and its configuration are empty.
pub fn status(status: &Status, rules: Option<Rules>) -> NodeStatus {
    let queue = status.queues.iter().map(|queue| QueueStatus {
        id: queue.id.number(),
        depth: queue.depth,
        applied: queue.applied.to_wire(),
        matched: queue.matched.to_wire(),
        lag: status.last.since(queue.matched),
    });
    NodeStatus {
        id: status.id.number(),
        incarnation: format!("{:016x}", status.incarnation),
        cluster_id: format!("{:016x}", status.cluster_id),
        role: status.role.name().to_owned(),
        standing: status.standing.name().to_owned(),
        leaving: status.leaving != Leaving::Stays,
        leaves_after: match status.leaving {
            Leaving::Waits(missing) => missing.map(NodeId::number),
            _ => None,
        },
        term: status.term.to_wire(),
        leader: status.leader.map(NodeId::number),
        aggregator: status.aggregator.map(|place| place + 1),
        commit: status.commit.to_wire(),
        applied: status.applied.to_wire(),
        last: status.last.to_wire(),
        unordered: status.unordered,
        sessions: status.sessions as u64,
        missing_bodies: status.missing_bodies as u64,
        parked: status.parked as u64,
        queue: queue.collect(),
        keys: status.keys.map(Into::into),
        serving: status.lost_body.is_none(),
        protocol: PROTOCOL,
        rules: rules.map(|Rules { in_force, wanted }| RulesStatus { in_force, wanted }),
        group: String::new(),
        mode: String::new(),
        multicast: None,
        deaf: false,
        narrow: false,
        fan_out: None,
        service: String::new(),
        threads: String::new(),
        idle: String::new(),
        card: None,
        uptime_s: 0,
        version: String::new(),
        counters: Totals::default(),
    }
}

impl From<replica::KeysStatus> for KeysStatus {
    fn from(keys: replica::KeysStatus) -> Self {
        let text = |check: Option<KeyCheck>| check.map(|check| check.to_string());
        Self {
            sends: keys.sends.to_string(),
            accepts: text(keys.accepts),
            wraps: text(keys.wraps),
            lacks: text(keys.lacks),
        }
    }
}

/// The replica's part of the response to `GET /noticed`.
pub fn noticed(
    limits: hovercraft::limits::Limits,
    (term, index): (Term, LogIndex),
    suspicions: &Suspicions,
) -> Noticed {
    Noticed {
        limits: Some(limits.into()),
        log_end: Some(LogEnd::new(term.to_wire(), index.to_wire())),
        rolled_back: ids(suspicions.rolled_back),
        wrong_address: suspicions.wrong_address.map(|(id, from)| (id.number(), from)),
        ..Noticed::default()
    }
}

fn ids(nodes: NodeSet) -> Vec<u8> {
    nodes.iter().map(NodeId::number).collect()
}

/// The response to `GET /members`.
pub fn members(
    status: &Status,
    members: &[MemberState],
    wish: Option<&MemberChange>,
    committed: bool,
) -> Members {
    let joint = members.iter().any(|member| member.outgoing);
    let all: Vec<MemberReport> = members
        .iter()
        .map(|state| {
            // Queues are tracked by member ID, and the leader sends to the newest incarnation.
            let younger = |other: &MemberState| {
                let (a, b) = (other.member, state.member);
                a.id == b.id && a.incarnation.to_wire() > b.incarnation.to_wire()
            };
            let replaced = members.iter().any(younger);
            let queue = status.queues.iter().find(|queue| queue.id == state.member.id);
            MemberReport {
                id: state.member.id.number(),
                incarnation: format!("{:016x}", state.member.incarnation.to_wire()),
                standing: standing(state, members, joint).to_owned(),
                data: state.data,
                admin: state.admin,
                lag: queue.filter(|_| !replaced).map(|queue| status.last.since(queue.matched)),
            }
        })
        .collect();
    Members {
        node: status.id.number(),
        incarnation: format!("{:016x}", status.incarnation),
        role: status.role.name().to_owned(),
        term: status.term.to_wire(),
        leader: status.leader.map(NodeId::number),
        committed,
        members: all,
        wish: wish.map(change_report),
    }
}

fn standing(state: &MemberState, members: &[MemberState], joint: bool) -> &'static str {
    let voting = members.iter().filter(|other| other.voter || other.outgoing);
    let numbers: BTreeSet<u8> = voting.map(|voter| voter.member.id.number()).collect();
    match (state.voter, state.outgoing) {
        (true, false) if joint => "entering",
        (true, _) => "voter",
        (false, true) => "leaving",
        (false, false) if numbers.contains(&state.member.id.number()) => "fresh",
        (false, false) => "learner",
    }
}

pub fn change_report(wish: &MemberChange) -> ChangeReport {
    let (what, id, address) = match wish {
        MemberChange::Add(address) => ("add", address.id, Some(address)),
        MemberChange::Replace(address) => ("replace", address.id, Some(address)),
        MemberChange::Promote(id) => ("promote", *id, None),
        MemberChange::Remove(id) => ("remove", *id, None),
    };
    let address: Option<&MemberAddress> = address;
    ChangeReport {
        what: what.to_owned(),
        id: id.number(),
        data: address.map(|address| address.data),
        admin: address.map(|address| address.admin),
    }
}

/// The parameters of `GET /progress`.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ProgressQuery {
    /// The default is the next index with `sends_probe`, and otherwise zero.
    through: Option<u64>,
    sends_probe: bool,
}

impl ProgressQuery {
    pub fn new(through: Option<u64>, sends_probe: bool) -> Self {
        Self { through, sends_probe }
    }
}

/// The response to `GET /progress`. It appends the probe if the query asks for one.
pub fn answer_progress(
    replica: &mut Replica,
    now: Duration,
    query: ProgressQuery,
) -> ProgressReport {
    let last = replica.status().last;
    let next = if query.sends_probe { last.next() } else { LogIndex::ZERO };
    let wanted = query.through.map_or(next, LogIndex::from_wire);
    let is_disk_full = query.sends_probe && !replica.probe_log(now, wanted);
    let through = if is_disk_full { wanted.min(last) } else { wanted };
    ProgressReport { is_disk_full, ..progress(replica, now, through) }
}

/// The replica's progress, in which a voter counts only if it has acknowledged the entry at `through`.
pub fn progress(replica: &Replica, now: Duration, through: LogIndex) -> ProgressReport {
    let (status, progress) = (replica.status(), replica.progress(now, through));
    let (stall, lasts) = progress.stall.unzip();
    let stall = STALLS.iter().find(|&&(kind, _)| Some(kind) == stall);
    ProgressReport {
        node: status.id.number(),
        term: status.term.to_wire(),
        leader: status.leader.map(NodeId::number),
        commit: status.commit.to_wire(),
        through: through.to_wire(),
        is_disk_full: false,
        stall: stall.map(|&(_, name)| name.to_owned()),
        stall_ms: lasts.map_or(0, milliseconds),
        voters: ids(progress.voters),
        counted: progress.counted.map(ids),
        responsive: replica.progress(now, LogIndex::ZERO).counted.map(ids),
        tolerated_failures: progress.tolerated_failures,
        dispensable: ids(progress.dispensable),
        narrow_paths: ids(progress.narrow_paths),
        rerouted_hosts: progress.rerouted_hosts,
    }
}
