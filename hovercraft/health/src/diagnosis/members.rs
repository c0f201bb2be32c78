//! Finds what is wrong with one member.

use std::net::SocketAddr;

use super::{Member, encryption, versions};
use crate::cause::{Cause, SHUT_OUT};
use crate::check::Check;
use crate::facts::{Denial, Facts, MemberFacts};
use crate::keys::{KeyedNode, with_wrong_key};
use crate::progress::ProgressReport;
use crate::report::{MemberReport, Members};

/// A member that is more entries behind than this is reported as lagging.
pub const LAG_MAX: u64 = 10_000;

pub(super) fn examine<'a>(facts: &'a Facts, member: &'a MemberFacts) -> Member<'a> {
    let lives = Vec::from_iter(facts.views.best().into_iter().flat_map(|it| it.lives(member.id)));
    let own = member.status().map(|status| &status.incarnation);
    let listed = lives.iter().find(|it| Some(&it.incarnation) == own).or(lives.first()).copied();
    let probe = probe_of_voter(facts, member.id);
    let is_unreachable_leader =
        facts.views.unreachable_leader().is_some_and(|it| it.0 == member.id);
    let counts = probe.map(|it| it.counts(member.id)).or(is_unreachable_leader.then_some(true));

    // Wrong settings and NIC problems come first, because they cause other findings.
    let mut causes = Vec::from_iter(encryption::mismatch(facts, member));
    causes.extend(refused_key(facts, member).filter(|_| counts != Some(true)));
    causes.extend(lone_key(facts, member.id));
    causes.extend(member.noticed.iter().flat_map(|it| &it.nic).cloned().map(Cause::Reported));
    causes.extend(own_faults(member, probe));
    causes.extend(missing_status(member, is_unreachable_leader));
    causes.extend((lives.len() > 1).then_some(Cause::NewIncarnation));
    causes.extend(lag(member, listed));
    causes.extend(multicast(facts, member));
    causes.extend(narrow_path(facts, member));
    causes.extend(outdated_directory(facts, member));
    causes.extend(probe.and_then(|probe| unacknowledged(member, probe)));
    causes.extend(versions::unsupported(facts, member));
    causes.extend(not_listed(facts, member).filter(|_| listed.is_none()));
    Member { facts: member, standing: listed.map(|it| it.standing.as_str()), counts, causes }
}

/// The leader's report on a committed probe, if this node was a voter.
fn probe_of_voter(facts: &Facts, id: u8) -> Option<&ProgressReport> {
    facts.views.leader()?.1.lives(id).next()?;
    facts.probe.as_ref()?.committed().filter(|report| report.voters.contains(&id))
}

/// The probe is newer than the member's report. A member that has just recovered from a pause therefore has no finding.
fn own_faults(member: &MemberFacts, probe: Option<&ProgressReport>) -> impl Iterator<Item = Cause> {
    let is_current = move |check| match check {
        // A full disk is a finding of the cluster.
        Check::DiskRoom => false,
        Check::Progress | Check::Counted => probe.is_none(),
        Check::Leader => probe.is_none_or(|report| !report.counts(member.id)),
        _ => true,
    };
    member.faults.iter().filter(move |fault| is_current(fault.check())).cloned().map(Cause::Fault)
}

fn missing_status(member: &MemberFacts, is_leader: bool) -> Option<Cause> {
    let failure = member.status.as_ref().err()?.clone();
    match (member.answers, is_leader) {
        (false, true) => Some(Cause::SilentLeader { admin: member.admin, failure }),
        (false, false) => Some(Cause::Silent(failure)),
        // The status needs the application thread.
        _ if member.fails(Check::Replay) || member.fails(Check::ApplicationThread) => None,
        _ => Some(Cause::NoStatus(failure)),
    }
}

fn unacknowledged(member: &MemberFacts, probe: &ProgressReport) -> Option<Cause> {
    (member.answers && !probe.counts(member.id) && !member.is_disk_full())
        .then_some(Cause::ProbeUnacknowledged { index: probe.through })
}

fn lag(member: &MemberFacts, listed: Option<&MemberReport>) -> impl Iterator<Item = Cause> {
    let entries = listed.and_then(|it| it.lag).filter(|&lag| lag > LAG_MAX && member.answers);
    // These snapshots were already outdated when the node had received them.
    let times = member.counter("snapshots_overtaken");
    let is_overtaken = times > 0 && (entries.is_some() || member.fails(Check::CaughtUp));
    let lag = entries.map(|entries| Cause::Lag { entries });
    lag.into_iter().chain(is_overtaken.then_some(Cause::LogWrapped { times }))
}

/// The member misses client multicast, by its own report or because it uses another address than most.
fn multicast(facts: &Facts, member: &MemberFacts) -> Option<Cause> {
    let status = member.status()?;
    let own = status.multicast?;
    let all = Vec::from_iter(facts.statuses().filter_map(|status| status.multicast));
    let count = |address: &SocketAddr| all.iter().filter(|&other| other == address).count();
    // While a cluster moves to IPv6, the other family's address is in `secondary_multicast`.
    let of_family = all.iter().copied().filter(|other| other.is_ipv4() == own.is_ipv4());
    // A tie goes to the first address, so that the result is stable.
    match of_family.rev().max_by_key(count) {
        Some(usual) if usual != own => Some(Cause::OtherMulticast { own, usual }),
        _ => status.deaf.then_some(Cause::NoMulticast { address: own }),
    }
}

fn narrow_path(facts: &Facts, member: &MemberFacts) -> Option<Cause> {
    let senders = facts.noticed().filter(|(_, it)| it.narrow_paths.contains(&member.id));
    let senders = senders.map(|(id, _)| id).collect();
    member.status()?.narrow.then_some(Cause::NarrowPath { senders })
}

fn lone_key(facts: &Facts, id: u8) -> Option<Cause> {
    let keyed = |it: &MemberFacts| Some(KeyedNode::new(it.id, it.status()?.keys.clone()));
    let retired = |node: &KeyedNode| {
        let sends = &node.keys.as_ref()?.sends;
        facts.noticed().any(|(_, it)| it.rotation.retired.contains(sends)).then(|| sends.clone())
    };
    let mut nodes = Vec::from_iter(facts.members.iter().filter_map(keyed));
    if let Some(sends) = nodes.iter().find(|it| it.id == id).and_then(retired) {
        return Some(Cause::RetiredKey { sends });
    }
    // A node with a retired key is no evidence against another one.
    nodes.retain(|it| retired(it).is_none());
    with_wrong_key(&nodes).into_iter().find_map(|(wrong, cause)| (wrong == id).then_some(cause))
}

fn refused_key(facts: &Facts, member: &MemberFacts) -> Option<Cause> {
    facts.leading_member()?;
    match member.denial()? {
        Denial::NoKey => Some(Cause::RefusesKey { has_key: false }),
        Denial::OtherKey => Some(Cause::RefusesKey { has_key: true }),
        Denial::Request => None,
    }
}

/// The member's data directory belongs to a replaced incarnation, or was rolled back.
fn outdated_directory(facts: &Facts, member: &MemberFacts) -> Option<Cause> {
    let status = member.status().filter(|status| status.standing == "voter")?;
    let is_replaced = newest_configuration(facts).is_some_and(|(view, cluster_id)| {
        cluster_id == status.cluster_id
            && view.lives(member.id).next().is_some()
            && view.lives(member.id).all(|listed| listed.incarnation != status.incarnation)
    });
    if is_replaced && member.disk().is_some() {
        return Some(Cause::Replaced);
    }
    facts.noticed().any(|(_, it)| it.rolled_back.contains(&member.id)).then_some(Cause::RolledBack)
}

/// The membership and cluster ID according to the leader, or else to the node with the most advanced log.
fn newest_configuration(facts: &Facts) -> Option<(&Members, &str)> {
    let leader = facts.views.leader().map(|(admin, _)| admin);
    let rank = |it: &&MemberFacts| {
        (Some(it.admin) == leader, it.noticed.as_ref().and_then(|noticed| noticed.log_end))
    };
    let best = facts.members.iter().max_by_key(rank)?;
    let (_, view) = facts.views.said().find(|(admin, _)| *admin == best.admin)?;
    Some((view, &best.status()?.cluster_id))
}

/// The cause for a running node of the file, if the leader does not list it.
fn not_listed(facts: &Facts, member: &MemberFacts) -> Option<Cause> {
    facts.views.leader()?;
    let in_file = facts.file.members.iter().find(|it| it.id.number() == member.id)?;
    SHUT_OUT.into_iter().any(|check| member.fails(check)).then(|| Cause::NotListed {
        is_empty: member.fails(Check::Born),
        data: in_file.data,
        admin: in_file.admin,
    })
}
