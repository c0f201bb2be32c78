//! Replays the entries that the leader appends for a state machine: ticks and configurations (design HC23).
//!
//! The audit says where they are, but not which version a configuration sets. The replay takes the highest version of
//! the reference service. That is exact for the key-value store, whose only version above 0 is 1.
//!
//! Invariants:
//! - M1. The reference service gets each such entry at its index and log time, before any later operation.
//! - M2. Where the reference may have missed such an entry, nothing that could depend on it is compared (V2). The
//!   verdict says so.

use hovercraft_machine::Runtime;
use kv::{Command, Store};
use r2p2::service::events::Event;
use r2p2::service::{Context, Service};

use crate::audit::AuditRecord;
use crate::audits::Audits;
use crate::check::{KnownService, Options};
use crate::verdict::Findings;

/// The reference service for a cluster with `service: kv`, of any release. It is empty and at version 0.
#[must_use]
pub fn kv_reference() -> Box<dyn Service> {
    Box::new(Runtime::new(Store::default()))
}

/// What the replay can still compare with the cluster.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Comparable {
    Nothing,
    /// The version is not known, but these replies are the same in all versions.
    Replies,
    RepliesAndHashes,
}

/// The replay's position among the entries of a state machine.
pub(crate) struct MachineEntries<'a> {
    audits: &'a Audits,
    /// The last index that the reference service has passed.
    passed: u64,
    /// What remains comparable if the version is not known.
    without_version: Comparable,
    pub(crate) comparable: Comparable,
}

impl<'a> MachineEntries<'a> {
    pub(crate) fn new(audits: &'a Audits, options: &Options, findings: &Findings<'_>) -> Self {
        let has_commands = findings.history.iter().any(|it| Command::is_command(&it.request));
        let is_basic = options.known == KnownService::Kv && !has_commands;
        let without_version = if is_basic { Comparable::Replies } else { Comparable::Nothing };
        let comparable = Comparable::RepliesAndHashes;
        Self { audits, passed: options.begin, without_version, comparable }
    }

    /// Passes the entries up to `last` (M1).
    pub(crate) fn pass(
        &mut self,
        last: u64,
        service: &mut dyn Service,
        findings: &mut Findings<'_>,
    ) {
        for record in self.audits.between(self.passed.saturating_add(1), last) {
            self.skip_to(record.index - 1, service, findings);
            self.passed = record.index;
            if record.is_tick() {
                service.handle_event(&context(record), Event::Tick { cluster: 0 });
            } else if record.configures_service() {
                self.configure(record, service, findings);
            }
        }
        self.skip_to(last, service, findings);
    }

    /// Notes that a client's operation is at `index`, even if no audit has that entry.
    pub(crate) fn pass_operation(&mut self, index: u64) {
        self.passed = self.passed.max(index);
    }

    fn configure(
        &mut self,
        record: &AuditRecord,
        service: &mut dyn Service,
        findings: &mut Findings<'_>,
    ) {
        let (index, support) = (record.index, service.machine_info().map(|it| it.support()));
        match support {
            None => self.limit(self.without_version, findings, || {
                format!(
                    "index {index} configures a state machine, but the reference service is not one"
                )
            }),
            Some(support) if support.tracks_clients => {
                self.limit(Comparable::Nothing, findings, || {
                    "the service tracks clients, and the replay has no session events".to_owned()
                });
            }
            Some(support) => {
                let event = Event::Configure { version: *support.versions.end(), settings: None };
                service.handle_event(&context(record), event);
            }
        }
    }

    /// Passes the indexes up to `last`, which no audit has (M2).
    fn skip_to(&mut self, last: u64, service: &dyn Service, findings: &mut Findings<'_>) {
        if last <= self.passed {
            return;
        }
        let first = core::mem::replace(&mut self.passed, last) + 1;
        let Some(machine) = service.machine_info() else { return };
        let reason = || format!("index {first} may be a tick or a configuration of the service");
        if machine.status().next_timer_us.is_some() {
            self.limit(Comparable::Nothing, findings, reason);
        } else if machine.status().version < *machine.support().versions.end() {
            self.limit(self.without_version, findings, reason);
        }
    }

    fn limit(&mut self, to: Comparable, findings: &mut Findings<'_>, why: impl FnOnce() -> String) {
        if to == Comparable::Nothing && self.comparable != to {
            findings.undecided(why());
        }
        self.comparable = self.comparable.min(to);
    }
}

fn context(record: &AuditRecord) -> Context {
    Context { index: record.index, log_time_us: record.log_time_us }
}
