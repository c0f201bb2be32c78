//! Progress: measures whether this node and its cluster advance, whatever the cause of a stall is (design HC27).
//!
//! A node takes a sample [`SAMPLES`] times per maximum election timeout, and compares its state with the oldest sample.
//! Time is counted in samples, so a process that was paused blames no other node for its own pause.
//!
//! | file | job |
//! |---|---|
//! | `report.rs` | [`Progress`], on which readiness, `health` and `drain` rest (HC27a, HC27b) |
//! | `paths.rs` | probes for paths that drop long packets (HC27d) |
//!
//! Invariants:
//! - G1. A leader tells its followers which voters count, as long as one does not. A mute follower can learn of its
//!   fault in no other way.
//! - G2. A leader that counts no majority gives its followers a hint (HC19). Only a follower with a working disk that
//!   is not catching up takes it. An election therefore needs a majority that could do better than this leader (HC27e).
//! - G3. Later hints leave out each follower in turn. The others would always yield to the one with the longest log,
//!   even if their votes do not reach it.
//! - G4. A node that has given such hints delays its next candidacy. It has the longest log, so it would otherwise win
//!   again whenever the hinted election fails. If blocked paths explain its stall, it does not campaign at all meanwhile.
//! - G5. A node that has no majority without its blocked paths delays its candidacy too, so no hint makes it the leader.

use core::time::Duration;

use planted::Bug;
use r2p2::Instant;
use raft_core::ids::{LogIndex, NodeId, NodeSet, Round, Term};

use super::{Replica, Settings};
use crate::wire::Notice;

mod paths;
mod report;

use paths::Paths;
pub use report::{Progress, Stall};

/// Samples per maximum election timeout.
const SAMPLES: u32 = 4;

/// G2: the samples without a majority before the first hint. A narrow path is detected and bypassed in less time.
const HINT_AFTER: u32 = SAMPLES;

/// G2: so many samples in a row have a hint, and later only one in [`HINT_EVERY`]. A follower that takes a hint in vain
/// has no leader until the next heartbeat.
const HINTS: u32 = 12 * SAMPLES;
const HINT_EVERY: u32 = 3 * SAMPLES;

/// G4, in samples since the last hint.
const STANDS_BACK: u32 = 3 * SAMPLES;

/// The state of the progress measurement.
#[derive(Clone, Debug)]
pub(super) struct Monitor {
    sample_at: Instant,
    /// The last samples, oldest first. They span an election timeout.
    samples: [Sample; SAMPLES as usize + 1],
    /// The term of the last sample, and the number of samples in it.
    term: (Term, u32),
    /// Consecutive samples in which this leader had pending work and the same commit index. On a follower, those in
    /// which its leader had not yet committed an entry of its term.
    stuck: u32,
    /// On a leader: consecutive samples in which the voters that count were no majority.
    without_majority: u32,
    /// G4: for how many more samples this node delays its candidacy.
    stands_back: u32,
    /// G5.
    is_blocked_off: bool,
    /// The applied index at the last sample, and the consecutive samples in which later entries waited for the service.
    service: (LogIndex, u32),
    /// Whether this node lacked committed entries at the last sample. It may then get too few packets for its samples.
    is_lagging: bool,
    /// When a stall was first seen.
    stalled_at: Option<Instant>,
    /// On a leader: for how many more samples it reports the voters that count (G1).
    reports_left: u32,
    /// On a follower: the last such report, and for how many more samples it holds.
    reported: Option<(NodeSet, u32)>,
    /// Samples since a part of the first missing body arrived.
    since_chunk: u32,
    /// The term of the last hint, and when its leader was last heard. The core forgets that at a hint.
    heard_before_hint: Option<(Term, Instant)>,
    paths: Paths,
}

#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    /// The newest round that this node had opened as leader of the current term.
    round: Round,
    /// The highest index that this node knew to be committed.
    commit: LogIndex,
    last: LogIndex,
    /// On a leader: the highest index that any member had applied.
    applied: LogIndex,
}

/// What a member must have reached by now, if it keeps up with its leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Required {
    /// It must have answered a later round.
    pub(super) round: Round,
    pub(super) stored: LogIndex,
    pub(super) applied: LogIndex,
}

impl Monitor {
    pub(super) fn new(settings: &Settings, now: Instant) -> Self {
        Self {
            sample_at: now,
            samples: Default::default(),
            term: (Term::ZERO, 0),
            stuck: 0,
            without_majority: 0,
            stands_back: 0,
            is_blocked_off: false,
            service: (LogIndex::ZERO, 0),
            is_lagging: false,
            stalled_at: None,
            reports_left: 0,
            reported: None,
            since_chunk: u32::MAX,
            heard_before_hint: None,
            paths: Paths::new(settings),
        }
    }

    /// Notes that a part of the first missing body has arrived (G2). Later bodies may arrive only because they are short.
    pub(super) fn note_chunk(&mut self) {
        self.since_chunk = 0;
    }

    /// Notes a hint in `term`, whose leader was last heard at `heard`.
    pub(super) fn note_hint(&mut self, term: Term, heard: Option<Instant>) {
        self.heard_before_hint = heard.map(|at| (term, at)).or(self.heard_before_hint);
    }

    /// Those of `voters` that the leader has recently reported as not counting.
    pub(super) fn uncounted(&self, voters: NodeSet) -> NodeSet {
        self.reported.map_or(NodeSet::EMPTY, |(counted, _)| voters.without(counted))
    }

    /// Whether a member reports that its long packets do not reach this node.
    pub(super) fn is_behind_narrow_path(&self) -> bool {
        self.paths.is_reported_narrow()
    }

    /// Whether even the halves of long messages are lost on the way to or from this member.
    pub(super) fn is_path_blocked(&self, member: NodeId) -> bool {
        self.paths.is_blocked(member)
    }

    /// G4, G5.
    #[inline]
    pub(super) fn stands_back(&self) -> bool {
        self.stands_back > 0 || self.is_blocked_off
    }

    /// Whether the service has been executing the same entry for an election timeout.
    pub(in crate::replica) fn is_service_stuck(&self, applied: LogIndex) -> bool {
        self.service.0 == applied && self.service.1 > SAMPLES
    }

    /// What the leader of `term` had reached an election timeout ago. `commit` is its present commit index.
    pub(super) fn required(&self, term: Term, commit: LogIndex) -> Required {
        let oldest = if self.term.0 == term { self.samples[0] } else { Sample::default() };
        Required {
            round: oldest.round,
            stored: if commit > oldest.commit { oldest.commit } else { oldest.last },
            applied: self.samples[0].applied,
        }
    }

    /// When the next burst takes a sample.
    pub(super) fn sample_at(&self) -> Instant {
        self.sample_at
    }

    /// When a sample is needed even without any packet.
    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.is_lagging.then_some(self.sample_at)
    }

    fn newest(&self) -> Sample {
        self.samples[SAMPLES as usize]
    }

    fn begin_term(&mut self, term: Term) {
        (self.term, self.stuck, self.reports_left, self.reported) = ((term, 0), 0, 0, None);
        self.without_majority = 0;
        for sample in &mut self.samples {
            (sample.round, sample.last) = (Round::ZERO, LogIndex::ZERO);
        }
    }
}

impl Replica {
    /// Takes a sample if one is due. Heartbeats usually cause enough bursts for that.
    #[inline]
    pub(super) fn watch_progress(&mut self, now: Instant) {
        if now >= self.monitor.sample_at {
            self.take_sample(now);
        }
    }

    /// A quarter of the maximum election timeout.
    pub(super) fn sample_interval(&self) -> Duration {
        self.settings.election_timeout_max / SAMPLES
    }

    #[cold]
    fn take_sample(&mut self, now: Instant) {
        let (term, leads) = (self.core.term(), self.leads());
        // Disks that are always slow are no stall.
        let (least, usual) = (self.sample_interval(), self.replication.commit_time() / 2);
        self.monitor.sample_at = now + if leads { usual.clamp(least, 2 * least) } else { least };
        if self.monitor.term.0 != term {
            self.monitor.begin_term(term);
        }
        let before = self.monitor.newest();
        let known = self.core.leader_commit().unwrap_or(self.core.commit());
        let sample = Sample {
            round: if leads { self.core.newest_round().0 } else { Round::ZERO },
            commit: before.commit.max(known),
            last: if leads { self.core.last_index() } else { LogIndex::ZERO },
            applied: self.ordering.repliers().furthest().max(self.dispatch.applied()),
        };
        let is_hinted = self.monitor.heard_before_hint.is_some_and(|it| it.0 == term);
        let has_leader = self.core.leader().is_some() || is_hinted;
        let is_stuck = match leads {
            true => self.has_pending_work() && sample.commit == before.commit,
            false => has_leader && self.core.leader_commit().is_none(),
        };
        let monitor = &mut self.monitor;
        if !leads && monitor.stuck > SAMPLES {
            // This follower may have lacked those entries all along.
            monitor.samples.fill(sample);
        }
        monitor.samples.rotate_left(1);
        monitor.samples[SAMPLES as usize] = sample;
        monitor.term.1 = monitor.term.1.saturating_add(leads.into());
        monitor.stuck = if is_stuck { monitor.stuck.saturating_add(1) } else { 0 };
        let applied = self.dispatch.applied();
        let waits = applied == monitor.service.0 && applied < self.dispatch.dispatched();
        monitor.service = (applied, if waits { monitor.service.1.saturating_add(1) } else { 0 });
        monitor.is_lagging = self.core.commit() < sample.commit;
        monitor.stands_back = monitor.stands_back.saturating_sub(1);
        monitor.since_chunk = monitor.since_chunk.saturating_add(1);
        monitor.reported =
            monitor.reported.and_then(|(set, left)| Some((set, left.checked_sub(1)?)));
        self.monitor.stalled_at = self.stall(now).map(|_| self.monitor.stalled_at.unwrap_or(now));
        if leads && self.monitor.term.1 > SAMPLES {
            self.forget_space_of_silent_members();
            self.report_counted(now);
        }
        self.probe_paths(now);
        let (configuration, blocked) = (self.core.configuration(), self.monitor.paths.blocked());
        self.monitor.is_blocked_off = !blocked.is_empty()
            && !configuration.is_quorum(configuration.electorate().without(blocked));
        self.probe_silent_voters(now);
        self.expire_detours(now);
    }

    /// Whether this leader has uncommitted entries, or requests that it could order.
    fn has_pending_work(&self) -> bool {
        self.core.commit() < self.core.last_index()
            || (self.store.next_waiting(None).is_some_and(|at| self.store.is_orderable(at))
                && self.writes_held_since().is_none())
            || Bug::IdleIsStall.is_planted()
    }

    /// G1. The reports continue for a while after all voters count again, because one may be lost.
    fn report_counted(&mut self, now: Instant) {
        let (configuration, counted) = (self.core.configuration(), self.counted(LogIndex::ZERO));
        if counted != configuration.electorate() {
            self.monitor.reports_left = SAMPLES;
        }
        let has_majority = self.is_majority(counted);
        let lacking = &mut self.monitor.without_majority;
        *lacking = if has_majority { 0 } else { lacking.saturating_add(1) };
        let hint = lacking.checked_sub(HINT_AFTER + 1).and_then(|it| {
            if it < HINTS {
                Some(it)
            } else {
                it.is_multiple_of(HINT_EVERY).then_some(it / HINT_EVERY)
            }
        });
        let Some(left) = self.monitor.reports_left.checked_sub(1) else { return };
        self.monitor.reports_left = left;
        let others = configuration.electorate().without(NodeSet::only(self.settings.me));
        let with_space = others.iter().filter(|&id| !self.is_disk_full(id)).map(NodeSet::only);
        let is_stuck = hint.is_some()
            && configuration.is_quorum(with_space.fold(NodeSet::EMPTY, NodeSet::or))
            && !Bug::StuckLeaderStays.is_planted();
        if is_stuck {
            self.stand_back(now);
        }
        // G3.
        let turn = hint.and_then(|it| it.checked_sub(SAMPLES)).map(|it| it % (others.len() + 1));
        for (place, id) in (0..).zip(others.iter()) {
            let is_stuck = is_stuck && turn != Some(place);
            self.send_notice(
                now,
                id,
                Notice::Counted { term: self.core.term(), voters: counted, is_stuck },
            );
        }
    }

    /// G4.
    fn stand_back(&mut self, now: Instant) {
        self.monitor.stands_back = STANDS_BACK;
        let (configuration, lost) =
            (self.core.configuration(), self.monitor.paths.possibly_blocked());
        if !configuration.is_quorum(configuration.electorate().without(lost)) {
            self.core.postpone_campaign(now + self.sample_interval() * STANDS_BACK);
        }
    }

    /// Handles the leader's report (G1, G2).
    pub(super) fn on_counted(
        &mut self,
        now: Instant,
        (from, term): (NodeId, Term),
        voters: NodeSet,
        is_stuck: bool,
    ) {
        if self.core.term() != term || self.core.leader() != Some(from) {
            return;
        }
        if self.monitor.term.0 != term {
            self.monitor.begin_term(term);
        }
        self.monitor.reported = Some((voters, SAMPLES));
        let has_disk = self.core.durable() >= self.core.last_index() && !self.has_disk_trouble(now);
        let receives = self.monitor.since_chunk <= SAMPLES || self.catch_up.has_source();
        // The data that a counted voter receives is not what the leader waits for.
        let is_catching_up = receives && !voters.contains(self.settings.me);
        if is_stuck && has_disk && !is_catching_up {
            self.suspect_leader(now, term);
        }
    }
}
