//! The cluster keys of the observers that contact this node. `hovercraft-ctl status` lists them.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use super::stale::OBSERVERS_MAX;
use crate::admin_client::responses::ObserverKeys;

/// How long a silent observer stays listed. One without an address cannot replace its report, so that ends sooner.
const LISTED_MS: u64 = 600_000;

#[derive(Debug)]
struct Report {
    at: Instant,
    keys: ObserverKeys,
}

/// The last report of each observer, the newest first.
#[derive(Debug, Default)]
pub(crate) struct KeyReports(Mutex<Vec<Report>>);

impl KeyReports {
    fn reports(&self) -> MutexGuard<'_, Vec<Report>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn report(&self, keys: ObserverKeys) {
        let mut reports = self.reports();
        reports.retain(|it| !it.keys.is_same_observer(&keys));
        reports.insert(0, Report { at: Instant::now(), keys });
        reports.truncate(OBSERVERS_MAX);
    }

    pub(crate) fn list(&self) -> Vec<ObserverKeys> {
        let listed = |Report { at, keys }: &Report| {
            let silent_ms = u64::try_from(at.elapsed().as_millis()).ok()?;
            let limit = if keys.address.is_some() { LISTED_MS } else { ObserverKeys::SILENT_MS };
            let mut keys = keys.clone();
            keys.silent_ms = silent_ms;
            (silent_ms < limit).then_some(keys)
        };
        self.reports().iter().filter_map(listed).collect()
    }
}
