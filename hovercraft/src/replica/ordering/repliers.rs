//! Which members may be chosen as repliers, and how far each has applied the log (design HC3a, HC4).

use raft_core::entry::Payload;
use raft_core::ids::{LogIndex, Member, NodeId, NodeSet};

use crate::access::CLUSTER;
use crate::entry::{EntryKind, Request};
use crate::replica::{Core, Replica, is_leader};
use crate::replier::{Assigned, Load, Repliers, Work};

impl Replica {
    /// Reports the leader's own applied index, capped at the highest one that a member has reported. A follower's
    /// report is a round trip old, and many entries may have been appended since. Without the cap, the leader would
    /// always seem to have the shortest queue.
    #[inline]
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
    #[inline(always)]
    pub(in crate::replica) fn eligible(&mut self) -> NodeSet {
        let stands = (self.core.configuration().epoch, self.ordering.repliers.generation());
        if self.ordering.eligible.0 != stands {
            self.ordering.eligible = (stands, self.find_repliers());
            self.ordering.repliers.set_repliers(self.ordering.eligible.1.len());
        }
        self.ordering.eligible.1
    }

    pub(in crate::replica) fn forget_eligible(&mut self) {
        self.ordering.eligible.0 = (LogIndex::ZERO, u64::MAX);
    }

    /// Notes a member's applied index, reported in this leader's term.
    #[inline(always)]
    pub(in crate::replica) fn report_applied(&mut self, member: Member, applied: LogIndex) {
        let (core, repliers) = (&self.core, &mut self.ordering.repliers);
        if !is_leader(core) {
            return;
        }
        let held = (core.first_index().prev(), core.last_index());
        if !repliers.report_writes(member, applied, held) {
            report_from_log(repliers, core, member, applied);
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

#[inline(never)]
fn report_from_log(repliers: &mut Repliers, core: &Core, member: Member, applied: LogIndex) {
    let held = (core.first_index().prev(), core.last_index());
    repliers.report_assigned(member, applied, held, |before, last| {
        load_between(core, member.id, before, last)
    });
}

/// What the entries after `before`, up to `last`, add to the queue of `node`.
#[inline(always)]
fn load_between(core: &Core, node: NodeId, before: LogIndex, last: LogIndex) -> Load {
    let (older, newer) = core.entries(before.next(), last);
    let mut load = Load::default();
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
