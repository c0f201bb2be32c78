//! Which members may be chosen as repliers, and how far each has applied the log (design HC3a, HC4).

use raft_core::entry::{Entry, Payload};
use raft_core::ids::{LogIndex, Member, NodeId, NodeSet};

use crate::access::CLUSTER;
use crate::entry::{EntryKind, Request};
use crate::replica::{Core, Replica, is_leader};
use crate::replier::{Assigned, Load, Work};

impl Replica {
    /// Reports the leader's own applied index, capped at the highest one that a member has reported. A follower's
    /// report is a round trip old, and many entries may have been appended since. Without the cap, the leader would
    /// always seem to have the shortest queue.
    pub(in crate::replica) fn report_own(&mut self) {
        self.report_applied(
            self.me(),
            self.dispatch.applied().min(self.ordering.repliers.furthest()),
        );
    }

    /// Sets whether this node's replies are long and are built on the thread that orders requests. Such a leader orders
    /// only when it has just emptied its own queue. It would therefore get the most requests, while all other nodes
    /// wait for it (HC4c).
    #[inline]
    pub fn set_answers_hold_up(&mut self, hold_up: bool) {
        self.ordering.repliers.spare_leader(hold_up);
    }

    /// The voters that can be repliers. The configuration in force must name exactly one incarnation for each (HC3a,
    /// HC4).
    pub(in crate::replica) fn eligible(&mut self) -> NodeSet {
        let core = &self.core;
        let configuration = core.configuration();
        let stands = (configuration.epoch, self.ordering.repliers.generation());
        if self.ordering.eligible.0 == stands {
            return self.ordering.eligible.1;
        }
        let mut set = NodeSet::EMPTY;
        // Only a learner or an outgoing voter can share a voter's ID.
        let change = configuration.is_joint() || !configuration.learners.is_empty();
        for member in &configuration.voters {
            let alone = !change || configuration.incarnation_of(member.id) == Some(*member);
            // HC11e: a member that may shut down sends no replies.
            let stays = self.membership.let_go() != Some(*member);
            if alone && stays && !self.ordering.repliers.is_of_another_life(*member) {
                set.insert(member.id);
            }
        }
        self.ordering.eligible = (stands, self.membership.trusted_of(set));
        self.ordering.repliers.set_repliers(self.ordering.eligible.1.len());
        self.ordering.eligible.1
    }

    pub(in crate::replica) fn forget_eligible(&mut self) {
        self.ordering.eligible.0 = (LogIndex::ZERO, u64::MAX);
    }

    /// Notes a member's applied index, reported in this leader's term.
    pub(in crate::replica) fn report_applied(&mut self, member: Member, applied: LogIndex) {
        let core = &self.core;
        if is_leader(core) {
            let held = (core.first_index().prev(), core.last_index());
            self.ordering.repliers.report_assigned(
                member,
                applied,
                held,
                #[inline(always)]
                |before, last| load_between(core, member.id, before, last),
            );
        }
    }

    /// Notes a member's applied index, if it comes from the newest incarnation (HC4). That is the learner, if an older
    /// incarnation with the same ID still has the vote.
    pub(in crate::replica) fn report_of(&mut self, sender: Member, applied: LogIndex) {
        let configuration = self.core.configuration();
        let mut all = configuration.learners.iter().chain(&configuration.voters);
        if all.find(|member| member.id == sender.id) == Some(&sender) {
            self.report_applied(sender, applied);
        }
    }
}

/// What the entries after `before`, up to `last`, add to the queue of `node`.
#[inline(always)]
fn load_between(core: &Core, node: NodeId, before: LogIndex, last: LogIndex) -> Load {
    let (older, newer) = core.entries(before.next(), last);
    let mut load = Load::default();
    let mut rest = older;
    while let [Entry { payload: Payload::Command(request), .. }, later @ ..] = rest
        && request.kind == EntryKind::Write
    {
        load.add(node, Assigned { work: Work::Write, replier: Some(request.replier) });
        rest = later;
    }
    if rest.is_empty() && newer.is_empty() { load } else { add_any(load, node, rest, newer) }
}

/// Adds entries of any kind. It is a function of its own, so that the loop over writes has no call and no jump table.
#[inline(never)]
fn add_any(
    mut load: Load,
    node: NodeId,
    older: &[Entry<Request>],
    newer: &[Entry<Request>],
) -> Load {
    for entry in older.iter().chain(newer) {
        if let Payload::Command(request) = &entry.payload {
            load.add(node, work_of(request));
        }
    }
    load
}

/// The cluster's own entries get no reply, so they name no replier that counts.
#[inline(always)]
pub(super) fn work_of(request: &Request) -> Assigned {
    if request.kind == EntryKind::Read {
        return Assigned { work: Work::Read(request.replier), replier: None };
    }
    if request.kind == EntryKind::Open && request.client == CLUSTER {
        core::hint::cold_path();
        return Assigned { work: Work::Write, replier: None };
    }
    Assigned { work: Work::Write, replier: Some(request.replier) }
}
