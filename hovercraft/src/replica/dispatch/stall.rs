//! Detects a stalled application, and moves leadership away from its node (design HC12).

use core::time::Duration;

use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeId};

use crate::replica::{Replica, is_leader};
use crate::spans::nanoseconds;

/// A leader whose application applies nothing for so many of the longest election timeouts, though there is something to apply, is a poor one.
const STALL_MAX: u64 = 10;

/// Since when an application stands still.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stall {
    at: LogIndex,
    /// Both in nanoseconds.
    looked: u64,
    lasts: u64,
}

impl Stall {
    /// Whether nothing was applied for [`STILL_MAX`] election timeouts though `due` should be. Of a time without a look, in which this whole
    /// process stood still, no more than a quarter of one counts.
    #[inline]
    fn look(&mut self, now: Instant, applied: LogIndex, due: LogIndex, timeout: Duration) -> bool {
        let stands = applied == self.at && applied < due;
        let (now, timeout) = (nanoseconds(now), nanoseconds(timeout));
        let passed = now.saturating_sub(self.looked).min(timeout / 4);
        self.lasts = if stands { self.lasts + passed } else { 0 };
        (self.at, self.looked) = (applied, now);
        stands && self.lasts >= timeout.saturating_mul(STALL_MAX)
    }
}

impl Replica {
    /// HC12: a node whose log is full of entries that it has not applied, or whose application stands still, is a poor candidate. If it
    /// leads, it hands over to a voter that is further.
    pub(in crate::replica) fn check_stall(&mut self, now: Instant) {
        let diverged = self.has_diverged();
        if diverged && self.leads() {
            self.step_aside(now);
        }
        let (applied, disk_trouble) = (self.dispatch.applied, self.has_disk_trouble(now));
        let core = &mut self.core;
        let (room, reserve) = core.room();
        // Requests are refused (HC10) long before the ring itself is full.
        let refuses = core.last_index().since(applied) >= self.settings.in_system_max.into();
        let timeout = self.settings.election_timeout_max;
        // If every member is equally behind, the request is slow, not this leader.
        let due = if is_leader(core) {
            self.ordering.repliers().furthest().min(core.commit())
        } else {
            core.commit()
        };
        let is_stalled = self.dispatch.stall.look(now, applied, due, timeout);
        let is_full = (room <= reserve || refuses || is_stalled) && applied < core.commit();
        core.set_campaign_delay(is_full || disk_trouble || diverged);
        if !is_leader(core) || !is_full || core.is_transferring() {
            return;
        }
        let last = core.last_index();
        let better = |id: &NodeId| {
            core.match_index(*id) == Some(last)
                && self.ordering.repliers().applied(*id).is_some_and(|theirs| theirs > applied)
        };
        let mut voters = core.configuration().voters.iter().map(|voter| voter.id);
        if let Some(to) = voters.find(better) {
            let started = self.hand_leadership_over(now, Some(to));
            self.counters.handed_over_full += u64::from(started);
        }
    }
}
