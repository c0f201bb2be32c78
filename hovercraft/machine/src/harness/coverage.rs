//! What a test has made the service do.

use core::fmt;
use std::collections::BTreeMap;

use r2p2::service::Service;

use super::entry::Input;

#[derive(Default)]
pub(super) struct Coverage {
    by_version: BTreeMap<u16, Requests>,
    timers: u64,
    /// Only the upgrades after a write, because the others have no state to migrate.
    upgrades: u64,
    pub(super) callback_panics: u64,
}

#[derive(Default)]
struct Requests {
    writes: u64,
    reads: u64,
}

impl Coverage {
    /// Counts an entry that `service` has applied. The service must never have been restored.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "they are counts")]
    pub(super) fn note(&mut self, input: &Input, service: &dyn Service) {
        let version = service.machine_info().map_or(0, |machine| machine.status().version);
        if !self.by_version.contains_key(&version) {
            self.upgrades += u64::from(self.by_version.values().any(|it| it.writes > 0));
        }
        let requests = self.by_version.entry(version).or_default();
        requests.writes += u64::from(matches!(input, Input::Write(..)));
        requests.reads += u64::from(matches!(input, Input::Read(..)));
        if version > 0 {
            service.export_metrics(&mut |metric| match metric.name {
                "timers_fired" => self.timers = metric.value as u64,
                "callback_panics" => self.callback_panics = metric.value as u64,
                _ => {}
            });
        }
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { by_version, timers, upgrades, callback_panics } = self;
        for (version, Requests { writes, reads }) in by_version {
            write!(f, "version {version} (writes {writes}, reads {reads}), ")?;
        }
        write!(f, "timers {timers}, upgrades {upgrades}, callback panics {callback_panics}")
    }
}
