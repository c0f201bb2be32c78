//! The definition of progress (design HC27b). `peers.rs` defines which voters count.

use core::time::Duration;

use planted::Bug;
use r2p2::Instant;
use raft_core::ids::{LogIndex, Member, NodeSet, Round};

use super::SAMPLES;
use crate::replica::peers::Peer;
use crate::replica::{Replica, Stage};

/// How a node fails to make progress. Each kind has lasted for a maximum election timeout.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Stall {
    /// The leader commits nothing although it has pending work, or no majority answers it. A follower notices that only
    /// at the start of a term.
    Commit,
    /// This node lacks entries that its leader has committed, or gets none of its heartbeats.
    Behind,
    /// This voter's state is current, but the leader has no recent, durable acknowledgement from it.
    Uncounted,
}

impl Stall {
    /// Whether the node's state may be out of date, so that its listeners and observers should use another node.
    #[must_use]
    pub fn is_stale(self) -> bool {
        self != Self::Uncounted
    }
}

/// What a node measures of its own progress and of its cluster's. It is empty in mode `unreplicated`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Progress {
    /// This node's stall, and how long it has lasted.
    pub stall: Option<(Stall, Duration)>,
    /// The voters of the configuration in force.
    pub voters: NodeSet,
    /// The voters that count. A follower knows them only while its leader reports that some do not.
    pub counted: Option<NodeSet>,
    /// How many more voters may fail. A voter whose service hangs, whose disk is full or whose path is blocked has
    /// already failed. `None` if the voters that count are unknown, or are no majority.
    pub tolerated_failures: Option<u8>,
    /// The voters that may stop: without one of them, those that have not failed are still a majority.
    pub dispensable: NodeSet,
    /// The members that long packets from this node do not reach. They get such messages in two halves.
    pub narrow_paths: NodeSet,
    /// The client hosts that this leader has other nodes reply to, or whose requests this follower relays.
    pub rerouted_hosts: u32,
}

impl Progress {
    /// A host stays rerouted for this many maximum election timeouts. One slow request then renews that, if it is still
    /// needed.
    pub const DETOUR_LASTS: u32 = 32;
}

impl Replica {
    /// The current progress. This does not allocate.
    ///
    /// An idle cluster hides a disk that hangs. To find it, pass the index of [`Self::probe_log`] as `through`. A leader
    /// then counts only the voters that have acknowledged that entry. Otherwise pass zero.
    #[must_use]
    pub fn progress(&self, now: Instant, through: LogIndex) -> Progress {
        if self.membership.stage() != Stage::Member {
            return Progress::default();
        }
        let configuration = self.core.configuration();
        let voters = configuration.electorate();
        let counted = if self.leads() { Some(self.counted(through)) } else { self.reported() };
        let all = counted.unwrap_or(NodeSet::EMPTY);
        // Only the leader knows whose service keeps up.
        let able = if self.leads() { all.and(self.executing()) } else { all };
        // A voter behind a blocked path cannot get long requests, or cannot pass them on.
        let sound = able.without(self.monitor.paths.blocked());
        // If too few are sound, the voters that count evidently suffice. One service that keeps up must remain.
        let present = [sound, able].into_iter().find(|&it| self.is_majority(it)).unwrap_or(all);
        let spare = |half: &[Member]| {
            let there = half.iter().filter(|&&voter| self.includes(present, voter)).count();
            u8::try_from(there.checked_sub(half.len() / 2 + 1)?).ok()
        };
        let halves = [&configuration.voters, &configuration.outgoing];
        let is_dispensable = |&one: &NodeSet| one != able && self.is_majority(present.without(one));
        let lasts = now.saturating_sub(self.monitor.stalled_at.unwrap_or(now));
        Progress {
            stall: self.stall(now).map(|stall| (stall, lasts + self.settings.election_timeout_max)),
            voters,
            counted,
            tolerated_failures: halves
                .iter()
                .filter(|half| !half.is_empty())
                .map(|half| spare(half))
                .min()
                .flatten()
                .map(|spare| if sound.len() > 1 { spare } else { 0 }),
            dispensable: (voters.iter().map(NodeSet::only).filter(is_dispensable))
                .fold(NodeSet::EMPTY, NodeSet::or),
            narrow_paths: self.monitor.paths.narrow(),
            rerouted_hosts: self.intake.rerouted_hosts(),
        }
    }

    /// Makes an idle leader's log reach the index `through` with a no-op. A busy leader's requests do that instead, so
    /// a probe cannot hide a stall. Call this until [`Self::progress`] counts the voters through that index.
    ///
    /// Returns false if a voter's disk is full. Its reserved space is not spent on probes.
    pub fn probe_log(&mut self, now: Instant, through: LogIndex) -> bool {
        if !self.leads() {
            return true;
        }
        if self.is_any_disk_full() {
            return false;
        }
        let is_due = self.core.last_index() < through && !self.has_pending_work();
        if is_due
            && !self.is_silenced()
            && self.may_append(now)
            && self.core.propose_no_op().is_ok()
        {
            self.core.end_burst(now);
            self.drain_core(now, now);
        }
        true
    }

    pub(super) fn stall(&self, now: Instant) -> Option<Stall> {
        let (monitor, core) = (&self.monitor, &self.core);
        let is_of_term = monitor.term.0 == core.term();
        let counted = if self.leads() {
            let is_stuck = monitor.stuck > SAMPLES && core.commit() <= monitor.newest().commit;
            // After slow votes, check-quorum lets a leader that is cut off stay for longer (HC19f).
            let is_cut_off =
                monitor.term.1 > SAMPLES && !self.is_majority(self.peers_that(Peer::answers));
            if is_of_term && (is_stuck || is_cut_off) {
                return Some(Stall::Commit);
            }
            (is_of_term && monitor.term.1 > SAMPLES).then(|| self.counted(LogIndex::ZERO))
        } else {
            // Appends through an aggregator name a leader, and do not show that the commit index is current.
            let timeout = self.settings.election_timeout_max;
            let before_hint = monitor.heard_before_hint.filter(|&(term, _)| term == core.term());
            let heard = core.leader_heard_at().or(before_hint.map(|(_, at)| at));
            let is_unheard = core.leader().is_some()
                && heard.map_or(core.heard_round() == Round::ZERO, |at| now >= at + timeout);
            if (is_unheard || core.commit() < monitor.samples[0].commit)
                && !Bug::StallUnnoticed.is_planted()
            {
                return Some(Stall::Behind);
            }
            let is_current = core.leader_commit().is_some_and(|commit| core.commit() >= commit);
            if is_of_term && monitor.stuck > SAMPLES && !is_current {
                return Some(Stall::Commit);
            }
            self.reported()
        };
        let is_left_out = counted.is_some_and(|voters| !voters.contains(self.settings.me));
        (is_left_out && core.is_voter()).then_some(Stall::Uncounted)
    }

    /// The voters that this follower's leader has reported to count.
    fn reported(&self) -> Option<NodeSet> {
        let (voters, _) = self.monitor.reported?;
        (self.monitor.term.0 == self.core.term()).then_some(voters)
    }
}
