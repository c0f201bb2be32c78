//! What a lagging application means: a leader hears how far others applied, lets bodies go, hands over (design HC1d, HC4, HC12).

use core::time::Duration;

use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Seq, Term};
use raft_core::progress::Progress;

use super::{Replica, is_leader};
use crate::spans::nanoseconds;
use crate::wire::PACKET_MAX;

/// Entries after which, and time after which at the latest, a leader tells what everybody has.
const HELD_ENTRIES: u64 = 512;
const HELD_AFTER: Instant = Instant::from_millis(100);

/// How long news of an applied index may wait for an acknowledgement to ride on.
const TELL_AFTER: Instant = Instant::from_millis(2);

/// A leader whose application applies nothing for so many of the longest election timeouts, though there is something to apply, is a poor one.
const STILL_MAX: u64 = 10;

/// Since when an application stands still.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Still {
    at: LogIndex,
    /// Both in nanoseconds.
    looked: u64,
    lasts: u64,
}

impl Still {
    /// Whether nothing was applied for [`STILL_MAX`] election timeouts though `due` should be. Of a time without a look, in which this whole
    /// process stood still, no more than a quarter of one counts.
    #[inline]
    fn look(&mut self, now: Instant, applied: LogIndex, due: LogIndex, timeout: Duration) -> bool {
        let stands = applied == self.at && applied < due;
        let (now, timeout) = (nanoseconds(now), nanoseconds(timeout));
        let passed = now.saturating_sub(self.looked).min(timeout / 4);
        self.lasts = if stands { self.lasts + passed } else { 0 };
        (self.at, self.looked) = (applied, now);
        stands && self.lasts >= timeout.saturating_mul(STILL_MAX)
    }
}

impl Replica {
    /// Hands leadership to the follower that has most of the log, if this node leads.
    pub fn hand_leadership_over(&mut self, now: Instant, to: Option<NodeId>) -> bool {
        let core = &mut self.core;
        let me = core.me().id;
        let voters = &core.configuration().voters;
        let newest = core.followers().iter().map(|one| one.answered.to_wire()).max();
        // Who is dead may hold as much of an idle log as anybody, but has not answered of late.
        let merit = |one: &&Progress| {
            let lives = Some(one.answered.to_wire() + 1) >= newest;
            (lives, one.matched, one.answered)
        };
        let others = core.followers().iter().filter(|one| one.member.id != me);
        let best = others.filter(|one| voters.contains(&one.member)).max_by_key(merit);
        let best = best.map(|one| one.member.id);
        let Some(to) = to.or(best) else { return false };
        let started = is_leader(core) && core.transfer(now, to).is_ok();
        self.drain_core(now, now);
        started
    }

    /// HC1d: what every member has acknowledged, and this node applied, need not be kept for others.
    pub(super) fn release_bodies(&mut self) {
        if is_leader(&self.core) {
            self.held_by_all = self.held_by_all.max(self.core.held_by_all());
        }
        self.store.release(self.held_by_all.min(self.applied), &mut self.pool);
    }

    /// HC12: a node whose log is full of entries that it has not applied, or whose application stands still, is a poor candidate. If it
    /// leads, it hands over to a voter that is further.
    pub(super) fn check_stall(&mut self, now: Instant) {
        let diverged = self.has_diverged();
        if diverged && self.leads() {
            self.step_aside(now);
        }
        let (applied, disk_trouble) = (self.applied, self.has_disk_trouble(now));
        let core = &mut self.core;
        let (room, reserve) = core.room();
        // Requests are refused (HC10) long before the ring itself is full.
        let refuses = core.last_index().since(applied) >= self.settings.in_system_max.into();
        let timeout = self.settings.election_timeout_max;
        // If every member is equally behind, the request is slow, not this leader.
        let due = if is_leader(core) {
            self.repliers.furthest().min(core.commit())
        } else {
            core.commit()
        };
        let stands_still = self.still.look(now, applied, due, timeout);
        let is_full = (room <= reserve || refuses || stands_still) && applied < core.commit();
        core.set_campaign_delay(is_full || disk_trouble || diverged);
        if !is_leader(core) || !is_full || core.is_transferring() {
            return;
        }
        let last = core.last_index();
        let better = |id: &NodeId| {
            core.match_index(*id) == Some(last)
                && self.repliers.applied(*id).is_some_and(|theirs| theirs > applied)
        };
        let mut voters = core.configuration().voters.iter().map(|voter| voter.id);
        if let Some(to) = voters.find(better) {
            let started = self.hand_leadership_over(now, Some(to));
            self.counters.handed_over_full += u64::from(started);
        }
    }

    /// HC1d: followers keep bodies for laggards, too, and only the leader knows when there are none. A lost word is made good by
    /// the next one.
    pub(super) fn send_held_by_all(&mut self, now: Instant) {
        let core = &self.core;
        if !is_leader(core) {
            return;
        }
        let (told, at) = self.held_by_all_sent;
        let news = self.held_by_all.since(told);
        let waited = now.saturating_sub(at) >= HELD_AFTER;
        if news < HELD_ENTRIES && (news == 0 || !waited) {
            return;
        }
        let mut others = core.configuration().everybody();
        others.remove(self.settings.me);
        let (term, index) = (core.term(), self.held_by_all);
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.held_by_all(&mut packet, &self.head(now), term, index);
        self.outbox.to_nodes(others, &packet[..len], Seq::ZERO);
        self.held_by_all_sent = (index, now);
    }

    /// What is held by all and applied here is the same in every log for good, whoever leads later.
    pub(super) fn on_held_by_all(&mut self, from: NodeId, term: Term, index: LogIndex) {
        let core = &self.core;
        if core.term() == term && core.leader() == Some(from) && !is_leader(core) {
            self.held_by_all = self.held_by_all.max(index);
        } else {
            self.counters.unexpected_packets += 1;
        }
    }

    /// HC4: a follower whose applied index runs away from what its leader knows says so outside an acknowledgement.
    pub(super) fn send_applied(&mut self, now: Instant) {
        let core = &self.core;
        if is_leader(core) || self.applied <= self.applied_sent.0 {
            return;
        }
        let behind = self.applied.since(self.applied_sent.0);
        let waited = now.saturating_sub(self.applied_sent.1) >= TELL_AFTER;
        let due = behind >= u64::from(self.settings.bound / 4).max(1) || waited;
        let Some(leader) = core.leader().filter(|_| due) else { return };
        let mut packet = [0; PACKET_MAX];
        let len = self.encoder.applied(&mut packet, &self.head(now), core.term());
        self.outbox.to_nodes(NodeSet::only(leader), &packet[..len], Seq::ZERO);
        self.counters.reports_sent += 1;
        self.applied_sent = (self.applied, now);
    }

    /// When news of an applied index is due that no acknowledgement has carried.
    pub(super) fn applied_deadline(&self) -> Option<Instant> {
        let core = &self.core;
        let follows = core.leader().is_some() && !is_leader(core);
        (follows && self.applied > self.applied_sent.0).then_some(self.applied_sent.1 + TELL_AFTER)
    }
}
