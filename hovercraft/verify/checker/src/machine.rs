//! Replays the entries that the leader appends for a state machine: ticks and configurations (design HC23).
//!
//! The audit says where they are, but not which version a configuration sets. The replay takes the highest version of
//! the reference service. For the key-value store, the check also tries each entry as the upgrade from version 1 to 2.
//!
//! Invariants:
//! - M1. The reference service gets each such entry at its index and log time, before any later operation.
//! - M2. Where the reference may have missed such an entry, nothing that could depend on it is compared (V2). The
//!   verdict says so.

use hovercraft_machine::Runtime;
use kv::{Command, Store};
use r2p2::service::events::Event;
use r2p2::service::{Context, Service};

use crate::audit::{AuditKind, AuditRecord};
use crate::audits::Audits;
use crate::check::{KnownService, Options};
use crate::verdict::Findings;

/// The reference service for a cluster with `service: kv`, of any release. It is empty and at version 0.
#[must_use]
pub fn kv_reference() -> Box<dyn Service> {
    Box::new(Runtime::new(Store::default()))
}

/// The indexes from which configurations may set the highest version instead of version 1. The likeliest is first.
pub(crate) fn possible_upgrades(audits: &Audits, options: &Options) -> Vec<u64> {
    let is_store = options.known == KnownService::Kv && options.log;
    let configurations = audits.iter().filter(|it| is_store && it.configures_service());
    [0].into_iter().chain(configurations.map(|it| it.index.saturating_add(1))).collect()
}

/// Returns the index after which the audits begin. If they show that the store's log was renumbered, the reference
/// service learns of it.
pub(crate) fn renumber(audits: &Audits, service: &mut dyn Service, options: &Options) -> u64 {
    let is_first_entry = |it: &&AuditRecord| {
        it.kind == AuditKind::Internal
            && it.index % 100 == 1
            && it.index > RENUMBERED_MIN
            && it.index - 1 > options.begin
    };
    match audits.iter().next().filter(is_first_entry) {
        Some(first) if options.known == KnownService::Kv => {
            if options.begin == 0 {
                // A renumbered store that starts empty has version 1 at index 1.
                let configure = Event::Configure { version: 1, settings: None };
                service.handle_event(&Context { index: 1, log_time_us: 0 }, configure);
            }
            service.handle_event(
                &Context { index: first.index - 1, ..context(first) },
                Event::Renumbered { backup: options.begin.max(1) },
            );
            first.index - 1
        }
        _ => options.begin,
    }
}

/// A renumbered log continues after a multiple of 100 that is above this index.
const RENUMBERED_MIN: u64 = 100_000_000_000;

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
    /// Configurations before this index set version 1.
    upgraded_at: u64,
    is_store: bool,
    /// What remains comparable if the version is not known.
    without_version: Comparable,
    pub(crate) comparable: Comparable,
}

impl<'a> MachineEntries<'a> {
    pub(crate) fn new(
        audits: &'a Audits,
        options: &Options,
        upgraded_at: u64,
        findings: &Findings<'_>,
    ) -> Self {
        let has_commands = findings.history.iter().any(|it| Command::is_command(&it.request));
        let is_store = options.known == KnownService::Kv;
        let is_basic = is_store && !has_commands;
        let without_version = if is_basic { Comparable::Replies } else { Comparable::Nothing };
        let comparable = Comparable::RepliesAndHashes;
        Self { audits, passed: options.begin, upgraded_at, is_store, without_version, comparable }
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
                let version = if index < self.upgraded_at { 1 } else { *support.versions.end() };
                let event = Event::Configure { version, settings: None };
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
        } else if self.is_store && machine.status().version == 1 {
            // The replies of version 2 differ only where version 1 truncates a read and still writes.
            self.limit(Comparable::Replies, findings, reason);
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
