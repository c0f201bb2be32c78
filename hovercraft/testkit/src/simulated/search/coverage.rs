//! What a search has made the service do.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use hovercraft_sim_core::batch::Totals;
use hovercraft_sim_core::services::{Input, Step};
use r2p2::service::Service;

const WRITES: &str = "search_writes";
const READS: &str = "search_reads";
const TIMERS: &str = "search_timers";
const UPGRADES: &str = "search_upgrades";
const PANICS: &str = "search_callback_panics";

pub(super) const STATES: &[&str] = &[WRITES, READS, TIMERS, UPGRADES, PANICS];

/// Follows one reference instance.
#[derive(Clone, Default)]
pub(super) struct Tracker {
    /// The versions that have executed a request under any seed.
    versions: Arc<Mutex<BTreeSet<u16>>>,
    version: u16,
    /// An upgrade counts only after a write, because it has no state to migrate before.
    has_written: bool,
    timers: u64,
    pub(super) callback_panics: u64,
    /// The calls of a typed service that have panicked.
    pub(super) call_panics: u64,
}

impl Tracker {
    /// Counts a call that `service` has executed.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "they are counts")]
    pub(super) fn note(&mut self, step: &mut Step<'_>, service: &dyn Service) {
        if let Some(machine) = service.machine_info() {
            let previous = core::mem::replace(&mut self.version, machine.status().version);
            step.coverage.add(UPGRADES, (self.has_written && self.version > previous).into());
            service.export_metrics(&mut |metric| {
                let (state, total) = match metric.name {
                    "timers_fired" => (TIMERS, &mut self.timers),
                    "callback_panics" => (PANICS, &mut self.callback_panics),
                    "call_panics" => return self.call_panics = metric.value as u64,
                    _ => return,
                };
                let before = core::mem::replace(total, metric.value as u64);
                step.coverage.add(state, total.saturating_sub(before));
            });
        }
        let state = match step.call.input {
            Input::Write(_) => WRITES,
            Input::Read(_) => READS,
            _ => return,
        };
        step.coverage.note(state);
        self.has_written |= state == WRITES;
        self.versions.lock().unwrap_or_else(PoisonError::into_inner).insert(self.version);
    }

    /// One line for the whole search.
    pub(super) fn summary(&self, totals: &Totals) -> String {
        let versions = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        let counts = [
            ("writes", WRITES),
            ("reads", READS),
            ("timers", TIMERS),
            ("upgrades", UPGRADES),
            ("callback panics", PANICS),
            ("crashes", "crashes"),
            ("restores", "restores"),
        ];
        let counts = counts.map(|(name, state)| format!("{name} {}", totals.coverage.of(state)));
        format!("seeds {}, versions {:?}, {}", totals.seeds, *versions, counts.join(", "))
    }
}
