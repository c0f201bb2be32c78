//! The observers that have reported to this node that they are stale. `health` lists them.

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use hovercraft_health::known_observers::OBSERVERS_MAX;

/// A report is forgotten after this time, so a removed observer leaves no finding. A stale one repeats it sooner.
const REPORT_LASTS: Duration = Duration::from_secs(10);

/// The time and the reason of each observer's last report.
#[derive(Debug, Default)]
pub(crate) struct StaleObservers(Mutex<Reports>);

type Reports = BTreeMap<SocketAddr, (Instant, String)>;

impl StaleObservers {
    fn current(&self) -> MutexGuard<'_, Reports> {
        let mut reports = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        reports.retain(|_, (at, _)| at.elapsed() < REPORT_LASTS);
        reports
    }

    /// Records why an observer is stale, or that it no longer is.
    pub(crate) fn report(&self, observer: SocketAddr, reason: Option<String>) {
        let mut reports = self.current();
        reports.remove(&observer);
        if let Some(reason) = reason.filter(|_| reports.len() < OBSERVERS_MAX) {
            reports.insert(observer, (Instant::now(), reason));
        }
    }

    pub(crate) fn list(&self) -> Vec<(SocketAddr, String)> {
        self.current().iter().map(|(&observer, (_, reason))| (observer, reason.clone())).collect()
    }
}
