//! Collects what a node's threads publish about their state. `hovercraft-health` derives liveness and readiness from it.

use core::net::SocketAddr;
use core::time::Duration;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use hovercraft::replica::Gauges;
use hovercraft::replica::Progress;
use hovercraft_config::Idle;
use hovercraft_health::readiness::{Vitals, Work};
use hovercraft_types::steps::HOLD_AFTER;

use super::handle::Handle;
use crate::data_path::board::{Board, Numbers};
use crate::data_path::progress;
use crate::os::aborts;

/// This bridges an election in the other cluster.
const CLAIM_LASTS: Duration = Duration::from_secs(15);

/// When the leader of another cluster last claimed this node as a voter, and that leader's admin address.
#[derive(Debug, Default)]
pub(crate) struct LastClaim(Mutex<Option<(Instant, SocketAddr)>>);

impl LastClaim {
    pub(crate) fn record(&self, leader: SocketAddr) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), leader));
    }

    /// `None` once the claim has expired.
    pub(crate) fn leader(&self) -> Option<SocketAddr> {
        let claim = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        claim.filter(|(at, _)| at.elapsed() < CLAIM_LASTS).map(|(_, leader)| leader)
    }
}

impl Handle {
    /// Whether this node is ready to serve clients. `GET /readyz` reports the same.
    ///
    /// A ready node has joined a cluster, knows a leader, has caught up, makes progress, is not overloaded, and has a
    /// working service. In a rolling restart, wait for this before you stop the next node.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.vitals().faults().next().is_none()
    }

    /// This asks no thread, so it works while one is stuck.
    pub(crate) fn vitals(&self) -> Vitals {
        let (boards, node) = (self.boards(), &self.plan().group.node);
        let board = boards.network.read();
        let mut vitals = Vitals::default();
        vitals.gauges = Gauges {
            role: board.get("role"),
            leader: board.get("leader"),
            commit: board.get("commit"),
            applied: board.get("applied"),
            last: board.get("last"),
            unordered: board.get("unordered"),
            caught_up: board.get("caught_up"),
            in_place: board.get("in_place"),
            leaving: board.get("leaving"),
            overloaded: board.get("overloaded"),
            body_lost: board.get("body_lost"),
            hash_key_sealed: board.get("hash_key_sealed"),
            ..Gauges::default()
        };
        vitals.stall = progress::published(&board).stall;
        vitals.network_turn_age = self.turn_age(&boards.network);
        vitals.application_turn_age = self.turn_age(&boards.application);
        vitals.is_inline = self.is_inline() && node.threads_chosen;
        vitals.sleep_max = self.sleep_max();
        vitals.work = self.service_work();
        vitals.in_system_max = node.resources.in_system_max as u64;
        vitals.has_panicked = !self.is_serving();
        vitals.has_diverged = boards.divergence.is_muted();
        vitals.has_disk = boards.disk.is_some();
        vitals.is_disk_full = boards.disk.as_ref().is_some_and(|disk| disk.report().full != 0);
        vitals.has_log_conflict = board.get("log_conflicts") != 0;
        vitals.claimed_by = boards.claim.leader();
        vitals
    }

    fn service_work(&self) -> Option<Work> {
        let execution = &self.plan().execution;
        if aborts::is_held() {
            return Some(Work::AbortedRead);
        }
        let read = || execution.is_reading.load(Relaxed).then_some(Work::Read);
        execution.entry().map(Work::Entry).or_else(read)
    }

    /// Whether a service with steps has been executing one entry for a while (HC29).
    pub(crate) fn is_in_slow_step(&self) -> bool {
        let steps = &self.plan().execution.steps;
        let is_slow = || {
            self.plan().execution.entry().is_some()
                && self.turn_age(&self.boards().application) >= HOLD_AFTER
        };
        steps.first_version.get().is_some() && (steps.state().slow.is_some() || is_slow())
    }

    /// The node's progress, without the detours that a slow step may have caused. Clients retry during such a step,
    /// although their routes work.
    pub(crate) fn progress_to_report(&self, board: &Numbers) -> Progress {
        let (mut progress, plan) = (progress::published(board), self.plan());
        // The retries go on until the service has caught up.
        let lasts = plan.group.timing.election_max * (Progress::DETOUR_LASTS + 4);
        if plan.execution.steps.state().slow_at.is_some_and(|at| at.elapsed() < lasts) {
            progress.rerouted_hosts = 0;
        }
        progress
    }

    fn turn_age(&self, board: &Board) -> Duration {
        self.plan().udp.clock.now().saturating_sub(board.last_beat())
    }

    /// The threads, each with the time since it started its last turn.
    pub(crate) fn threads(&self) -> Vec<(&'static str, Duration)> {
        let network = self.turn_age(&self.boards().network);
        let application = self.turn_age(&self.boards().application);
        if self.is_inline() && self.plan().group.node.threads_chosen {
            return vec![("inline-thread", network.min(application))];
        }
        vec![("network-thread", network), ("application-thread", application)]
    }

    /// The longest pause between turns of a healthy thread.
    fn sleep_max(&self) -> Duration {
        let group = &self.plan().group;
        let sleeps = matches!(group.node.idle, Idle::Sleep | Idle::Auto);
        if sleeps {
            crate::data_path::idling::longest_sleep(group.limits.plain_window)
        } else {
            Duration::ZERO
        }
    }
}

#[cfg(test)]
mod tests;
