//! Decides the slow steps of a service that can undo one, and keeps sessions open meanwhile (design HC29).
//!
//! Invariants:
//! - E1. A node keeps or aborts a step only by a committed verdict.
//! - E2. A leader aborts no step whose entry a member has applied. [`StepWish::AbortIfConfirmed`] also waits for the
//!   promises of all members that may have used the step (`leases.rs`).
//! - E3. An observer never gets an entry with an aborted step. It takes a snapshot instead.
//! - E4. A node begins no step between the installation of a snapshot and its write to disk.
//! - E5. A held step never blocks what ends it. The command ring keeps a slot for a snapshot, and the leader's verdict
//!   needs neither free ring slots nor free log space outside the reserve.

use core::time::Duration;

use r2p2::Instant;
use raft_core::entry::Entry;
use raft_core::ids::{LogIndex, NodeSet};

use crate::entry::{Request, ServiceEntry};
use crate::log_time::micros;
use crate::replica::Replica;
use crate::replica::intake::own_entries::Space;
use crate::verdict::{Position, Verdict, Verdicts};

/// A tick follows other entries within this time. A node that was slower than its leader waits no longer for a verdict.
pub(super) const SETTLE_AFTER: Duration = Duration::from_millis(100);

/// The checks for a backlog per `limits.session_expiry`. A backlog is found within two of them.
const CHECKS: u32 = 8;

/// The most entries whose verdicts one question collects.
const READ_AHEAD: u64 = 16_384;

/// What a node would like to happen to its slow step. Only the leader's wish has an effect.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum StepWish {
    /// The step still runs.
    Nothing,
    /// The step has ended on this node.
    Keep,
    /// Abort the step, on the assumption that no node has ended it without a verdict.
    Abort,
    /// The step does not advance on this node, so another member should decide it.
    HandOver,
    /// Abort the step if the members confirm that none has used it.
    AbortIfConfirmed,
}

impl StepWish {
    fn is_abort(self) -> bool {
        matches!(self, Self::Abort | Self::AbortIfConfirmed)
    }
}

/// What is known about a slow step.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum StepFate {
    /// No verdict is committed.
    Undecided,
    /// No verdict is committed, and this leader does not abort the step (E2).
    EndedElsewhere,
    /// The step's results may be used.
    Kept,
    /// The step must be undone.
    Aborted,
    /// No verdict is committed, and these members may have used the step (E2). An empty set means any member.
    Unconfirmed(NodeSet),
    /// No verdict is committed, and a snapshot that covers the step waits for the service. It must discard the step.
    Superseded,
}

#[derive(Clone, Debug)]
pub(super) struct Steps {
    /// The first version of the service that has steps.
    first_version: Option<u16>,
    /// Verdicts that the driver has supplied.
    learned: Verdicts,
    /// The entries with an aborted step that may still be unapplied (E3).
    aborted: Vec<LogIndex>,
    /// The index of the last snapshot that the service was told to install.
    replaced_to: LogIndex,
    /// The next check for a backlog, and the last entry at the previous one.
    pub(super) check_at: Instant,
    checked_last: LogIndex,
}

impl Steps {
    pub(super) fn new() -> Self {
        Self {
            first_version: None,
            learned: Verdicts::default(),
            aborted: Vec::new(),
            replaced_to: LogIndex::ZERO,
            check_at: Instant::MAX,
            checked_last: LogIndex::ZERO,
        }
    }
}

impl Replica {
    /// Declares that the service has steps from this version on. No member of an earlier release supports that version.
    pub fn enable_steps(&mut self, first_version: u16) {
        if self.machine.steps.first_version.replace(first_version).is_none() {
            self.settings.commands_max -= 1; // E5
        }
    }

    /// Whether the command ring has a slot for the installation of a snapshot (E5).
    pub(in crate::replica) fn has_slot_for_install(&self) -> bool {
        let reserved = u32::from(self.machine.steps.first_version.is_some());
        self.dispatch.outstanding() < self.settings.commands_max + reserved
    }

    /// Whether the version in force has steps.
    #[inline]
    #[must_use]
    pub fn has_steps(&self) -> bool {
        self.machine.steps.first_version.is_some_and(|first| first <= self.machine.status.version)
    }

    /// Whether dispatch must wait (E4). The service writes the snapshot, and cannot while it holds a step. That step's
    /// verdict would never arrive, because the leader sends more entries only after an acknowledgement.
    ///
    /// The version in force does not count here. It is unknown until the service has installed the snapshot.
    #[inline(always)]
    pub(in crate::replica) fn awaits_durable_snapshot(&self) -> bool {
        self.storage.has_pending_snapshot() && self.machine.steps.first_version.is_some()
    }

    /// Notes that a snapshot replaces the steps up to this entry.
    pub(in crate::replica) fn supersede_steps(&mut self, index: LogIndex) {
        self.machine.steps.replaced_to = index;
    }

    /// Takes committed verdicts that the log may lack. A driver that follows [`StepFate::Superseded`] needs none.
    pub fn learn_verdicts(&mut self, verdicts: Verdicts) {
        self.machine.steps.learned = verdicts;
    }

    /// The fate of the step that the service is executing. Call it repeatedly until there is a verdict. The first call
    /// promises that the service waits for that.
    pub fn decide_step(&mut self, now: Instant, step: Position, wish: StepWish) -> StepFate {
        let is_aborted = if self.is_alone() {
            let aborts = wish.is_abort() && !step.is_end();
            (aborts || wish == StepWish::Keep).then_some(aborts)
        } else {
            let learned = self.machine.steps.learned.is_aborted(step);
            learned.or_else(|| self.find_verdict(step, self.core.commit()))
        };
        match is_aborted {
            Some(true) => {
                let (applied, aborted) = (self.dispatch.applied(), &mut self.machine.steps.aborted);
                aborted.retain(|&index| index > applied && index != step.index());
                aborted.push(step.index());
                StepFate::Aborted
            }
            Some(false) => StepFate::Kept,
            None if self.is_alone() => StepFate::Undecided,
            None if step.index() <= self.machine.steps.replaced_to => StepFate::Superseded,
            None => {
                self.promise(now, step);
                if self.leads() { self.follow_wish(now, step, wish) } else { StepFate::Undecided }
            }
        }
    }

    /// Committed verdicts on this step and the next ones. A node without a lease then need not ask about each.
    #[must_use]
    pub fn verdicts_from(&self, step: Position) -> Verdicts {
        let end = self.core.commit().min(step.index().plus(READ_AHEAD));
        let mut verdicts = Verdicts::new(step..=Position::default(), Vec::new());
        self.entries_after(step, end).filter_map(Verdict::in_entry).for_each(|it| verdicts.add(it));
        verdicts
    }

    /// The entries from the one after the step's up to `end`, or up to a gap in the log.
    pub(super) fn entries_after(
        &self,
        step: Position,
        end: LogIndex,
    ) -> impl Iterator<Item = &Entry<Request>> {
        let indexes = (step.index().to_wire() + 1..=end.to_wire()).map(LogIndex::from_wire);
        indexes.map_while(|index| self.core.entry(index))
    }

    /// Whether the first verdict up to `end` that reaches the step aborts it.
    fn find_verdict(&self, step: Position, end: LogIndex) -> Option<bool> {
        let mut verdicts = self.entries_after(step, end).filter_map(Verdict::in_entry);
        verdicts.find_map(|verdict| verdict.aborts_step(step))
    }

    fn follow_wish(&mut self, now: Instant, step: Position, wish: StepWish) -> StepFate {
        if self.find_verdict(step, self.core.last_index()).is_some() {
            return StepFate::Undecided;
        }
        // Until then, this leader has not heard a majority's applied indexes.
        let is_informed = self.core.first_of_term().is_some_and(|it| it <= self.core.commit());
        let has_ended = self.ordering.repliers().furthest() >= step.index();
        // The confirmation comes before any wish to abort, so that later failures do not prevent one.
        let may_abort = self.has_leases() && wish != StepWish::Keep && !step.is_end();
        let confirmed = if may_abort { self.confirm(now, step) } else { Err(NodeSet::EMPTY) };
        let aborts = match (wish, confirmed) {
            (StepWish::Keep, _) => false,
            _ if wish.is_abort() && has_ended => return StepFate::EndedElsewhere,
            (StepWish::AbortIfConfirmed, Err(missing)) => return StepFate::Unconfirmed(missing),
            _ if wish.is_abort() && is_informed && !step.is_end() => true,
            (StepWish::HandOver, _) if is_informed => {
                self.hand_leadership_over(now, None);
                return StepFate::Undecided;
            }
            _ => return StepFate::Undecided,
        };
        // Each slow entry can add more entries than it releases. Before that uses up the reserve, one verdict keeps
        // enough entries to restore it.
        let (room, reserve) = self.core.room();
        let ahead = step.index().plus(reserve as u64).min(self.core.last_index());
        let position = if aborts || room > reserve / 2 { step } else { Position::end_of(ahead) };
        let verdict = Verdict { aborts, is_silent: self.has_leases(), ..Verdict::keep(position) };
        self.append_for_held_step(now, verdict.to_number());
        StepFate::Undecided
    }

    /// Appends and sends a verdict or a confirmation (E5). The service asks again if that fails.
    pub(super) fn append_for_held_step(&mut self, now: Instant, number: u64) {
        if self.append_in(Space::Reserve, now, &[], ServiceEntry::Tick as u16, number).is_ok() {
            self.core.end_burst(now);
            self.drain_core(now, now);
        }
    }

    /// The verdict of an ordinary tick. This node has ended every step that it keeps.
    pub(super) fn keep_applied(&self) -> Verdict {
        Verdict::keep(Position::end_of(self.dispatch.applied()))
    }

    pub(super) fn append_verdict(&mut self, now: Instant, verdict: Verdict) -> Option<LogIndex> {
        self.append_numbered(now, &[], ServiceEntry::Tick as u16, verdict.to_number()).ok()
    }

    /// E3. A repair keeps the entries that its snapshot covers, and this node may not have seen their steps.
    pub(in crate::replica) fn may_have_aborted_step(&self, index: LogIndex) -> bool {
        let Steps { first_version, aborted, replaced_to, .. } = &self.machine.steps;
        aborted.contains(&index) || (first_version.is_some() && index <= *replaced_to)
    }

    /// Renews all sessions while entries wait for the service. Clients cannot do that, because their requests are then
    /// refused or get no replier. Followers check too, so that a new leader continues without a gap.
    pub(super) fn renew_sessions(&mut self, now: Instant) {
        let check_at = self.machine.steps.check_at;
        if check_at != Instant::MAX && now < check_at {
            return;
        }
        let last =
            if self.is_alone() { self.dispatch.dispatched() } else { self.core.last_index() };
        let checked_last = core::mem::replace(&mut self.machine.steps.checked_last, last);
        self.machine.steps.check_at = now + self.dispatch.limits().session_expiry / CHECKS;
        if self.dispatch.applied() >= checked_last.min(last) || self.dispatch.is_stopped() {
            return;
        }
        if self.is_alone() {
            return self.dispatch.renew_sessions(micros(now));
        }
        // The rest of the log is for the verdict.
        let (room, reserve) = self.core.room();
        if self.leads() && room > reserve + self.settings.log_entries as usize / 4 {
            let is_silent = self.has_leases();
            self.append_verdict(now, Verdict { renews: true, is_silent, ..self.keep_applied() });
        }
    }
}

#[cfg(test)]
mod tests;
