//! What a node needs to run a state machine with versions, settings and timers (design HC23), and a service's metrics.

use core::fmt;
use core::time::Duration;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64};
use std::sync::{Arc, Mutex, PoisonError};

use crossbeam_channel::{self as channel, Receiver, Sender, TryRecvError};
use hovercraft_config::{Group, Mode};
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use r2p2::service::calls::CallReport;
use r2p2::service::events::{INTERFACE_MAX, MachineInfo, MachineStatus};
use r2p2::service::{Metric, Service};

use super::call_metrics;
use crate::admin_client::responses::MachineReport;
use crate::http::metrics::describe;

/// A metric of the node's own, which has the prefix of the service's.
const RESERVED: &str = "serving";

/// How long a scrape waits for a new view. The admin page allows a scrape 500 ms.
const VIEW_WAIT: Duration = Duration::from_millis(200);

/// Passes the machine's status from the application half to the network half. It is written before a completion is
/// published, and read after it. The fields are independent hints, so they need not be read together.
#[derive(Debug, Default)]
pub(crate) struct SharedStatus {
    version: AtomicU16,
    /// The complement of the next timer's time, so that 0 means none.
    next_timer: AtomicU64,
    has_sessions: AtomicBool,
    is_described: AtomicBool,
    replay_floor: AtomicU64,
}

impl SharedStatus {
    #[inline]
    pub(crate) fn store(&self, status: MachineStatus) {
        self.version.store(status.version, Relaxed);
        // A timer at the end of time is still a timer.
        self.next_timer.store(status.next_timer_us.map_or(0, |due| (!due).max(1)), Relaxed);
        self.has_sessions.store(status.has_sessions, Relaxed);
        self.is_described.store(status.is_described, Relaxed);
        self.replay_floor.store(status.replay_floor, Relaxed);
    }

    #[inline]
    pub(crate) fn load(&self) -> MachineStatus {
        let mut status = MachineStatus::default();
        status.version = self.version.load(Relaxed);
        status.next_timer_us = Some(!self.next_timer.load(Relaxed)).filter(|&due| due != u64::MAX);
        status.has_sessions = self.has_sessions.load(Relaxed);
        status.is_described = self.is_described.load(Relaxed);
        status.replay_floor = self.replay_floor.load(Relaxed);
        status
    }
}

/// The service's version, settings and metrics, as of the last applied entry.
#[derive(Debug, Default)]
pub(crate) struct ServiceView {
    pub(crate) applied: u64,
    pub(crate) machine: Option<MachineReport>,
    /// The program's description of each version of a typed service.
    pub(crate) interfaces: &'static [String],
    pub(crate) calls: CallReport,
    metrics: Vec<Metric>,
}

impl ServiceView {
    /// A panic of the service ends its list of metrics.
    pub(crate) fn of(service: &dyn Service, applied: u64) -> Self {
        let mut metrics = Vec::new();
        let _ =
            catch_unwind(AssertUnwindSafe(|| service.export_metrics(&mut |it| metrics.push(it))));
        let calls = service.machine_info().map(MachineInfo::calls).unwrap_or_default();
        let interfaces =
            service.machine_info().map_or(&[][..], |machine| machine.support().interfaces);
        let view = Self { applied, machine: None, interfaces, calls, metrics };
        let count = |name| view.count(name).unwrap_or(0);
        let machine = service.machine_info().map(|machine| {
            let mut report = MachineReport::default();
            report.supports = machine.support().versions.into_inner();
            report.version = machine.status().version;
            report.settings = machine.settings().to_owned();
            report.configure_panicked = count("configure_panicked") > 0;
            report.applied = applied;
            report.change_index = count("configure_last_index");
            report.undone_index = count("configure_undone_index");
            report
        });
        Self { machine, ..view }
    }

    /// Whether the service has nothing to report.
    pub(crate) fn is_empty(&self) -> bool {
        self.machine.is_none() && self.metrics.is_empty()
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "they are counts")]
    pub(crate) fn count(&self, name: &str) -> Option<u64> {
        Some(self.metrics.iter().find(|it| it.name == name)?.value as u64)
    }

    /// Whether the last change of version or settings that this instance applied has panicked.
    pub(crate) fn has_configure_panicked(&self) -> bool {
        self.machine.as_ref().is_some_and(|machine| machine.configure_panicked)
    }

    /// Why the metric at this position cannot be exported.
    fn defect(&self, at: usize) -> Option<&'static str> {
        let Metric { name, help, .. } = self.metrics[at];
        let is_valid = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
        if name.is_empty() || !name.bytes().all(is_valid) || name.ends_with("_total") {
            Some(
                "needs a name of lowercase letters, digits and underscores, without the suffix _total",
            )
        } else if name == RESERVED
            || call_metrics::has_name(&self.calls, name)
            || self.metrics[..at].iter().any(|other| other.name == name)
        {
            Some("has a name that is already in use")
        } else if help.contains(['\n', '\\', '"']) {
            Some("needs a description without line breaks, backslashes and double quotes")
        } else {
            None
        }
    }

    /// Encodes the metrics that are valid.
    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        for (_, metric) in
            self.metrics.iter().enumerate().filter(|&(at, _)| self.defect(at).is_none())
        {
            let name = format!("service_{}", metric.name);
            if metric.is_counter {
                describe(encoder, &name, metric.help, MetricType::Counter)?
                    .encode_counter::<[(&str, &str); 0], _, u64>(&metric.value, None)?;
            } else {
                describe(encoder, &name, metric.help, MetricType::Gauge)?
                    .encode_gauge(&metric.value)?;
            }
        }
        call_metrics::encode(&self.calls, encoder)
    }
}

/// The last view of the service. Metrics stay available while the application thread hangs, and at most one query
/// waits in its mailbox.
#[derive(Debug)]
pub(crate) struct LastView(Mutex<(Arc<ServiceView>, Option<Receiver<ServiceView>>)>);

impl LastView {
    pub(crate) fn new(first: ServiceView) -> Self {
        Self(Mutex::new((Arc::new(first), None)))
    }

    /// Returns a new view if `ask` gets one in time, and otherwise the last one.
    pub(crate) fn refresh(&self, ask: impl FnOnce(Sender<ServiceView>)) -> Arc<ServiceView> {
        let (view, pending) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match pending.as_ref().map(Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return Arc::clone(view),
            Some(Ok(late)) => *view = Arc::new(late),
            Some(Err(TryRecvError::Disconnected)) | None => {}
        }
        let (sender, answer) = channel::bounded(1);
        ask(sender);
        *pending = None;
        match answer.recv_timeout(VIEW_WAIT) {
            Ok(new) => *view = Arc::new(new),
            Err(_) => *pending = Some(answer),
        }
        Arc::clone(view)
    }
}

/// Checks a new instance of the service against its group's `settings`, and checks the names of its metrics.
pub(crate) fn check(service: &dyn Service, group: &Group) -> Result<(), String> {
    let (name, text) = (&group.service, group.settings.as_deref().unwrap_or_default());
    let view = ServiceView::of(service, 0);
    if let Some((at, defect)) = (0..view.metrics.len()).find_map(|at| Some((at, view.defect(at)?)))
    {
        return Err(format!(
            "the metric {:?} of the service {name} {defect}",
            view.metrics[at].name
        ));
    }
    let invalid = |reason| format!("group {}: settings: {reason}", group.name);
    let Some(machine) = service.machine_info() else {
        let reason = || invalid(format!("the service {name} has no settings. Remove the field"));
        return group.settings.as_ref().map_or(Ok(()), |_| Err(reason()));
    };
    let is_short = group.mode == Mode::Unreplicated && group.node.resources.in_system_max < 4;
    if is_short && machine.support().tracks_clients {
        return Err(format!("the service {name} needs resources.in_system_max to be at least 4"));
    }
    if let Some(long) = machine.support().interfaces.iter().find(|text| text.len() > INTERFACE_MAX)
    {
        return Err(format!(
            "the description of the service {name} has {} bytes, and the limit is {INTERFACE_MAX}. Split the service",
            long.len()
        ));
    }
    // During an upgrade, the file may be written for the old version or for the new one.
    let (first, last) = machine.support().versions.into_inner();
    machine.check_settings(last, text).or_else(|reason| {
        let suits_older = (first.max(1)..last).any(|it| machine.check_settings(it, text).is_ok());
        if suits_older { Ok(()) } else { Err(invalid(reason)) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_passes_between_the_halves() {
        let shared = SharedStatus::default();
        assert_eq!(shared.load(), MachineStatus::default());
        for (due, seen) in [(0, 0), (7, 7), (u64::MAX, u64::MAX - 1)] {
            let mut status = MachineStatus::default();
            (status.version, status.next_timer_us, status.has_sessions) = (3, Some(due), true);
            shared.store(status);
            status.next_timer_us = Some(seen);
            assert_eq!(shared.load(), status);
        }
    }

    #[test]
    fn a_thread_that_hangs_is_asked_once_and_its_last_view_is_served() {
        let at = |applied| ServiceView { applied, ..ServiceView::default() };
        let (last, mut mailbox) = (LastView::new(at(0)), Vec::new());
        assert_eq!(last.refresh(|to| to.send(at(1)).unwrap()).applied, 1);
        for _ in 0..3 {
            assert_eq!(last.refresh(|to| mailbox.push(to)).applied, 1);
        }
        assert_eq!(mailbox.len(), 1);
        mailbox.remove(0).send(at(2)).unwrap();
        assert_eq!(last.refresh(drop).applied, 2);
        assert_eq!(last.refresh(|to| to.send(at(3)).unwrap()).applied, 3);
    }

    #[test]
    fn a_metric_that_would_break_the_page_has_a_defect() {
        let names = ["orders", "orders", "serving", "Orders", "", "a b", "a_total", "b"];
        let mut metrics = names.map(|name| Metric::gauge(name, "Help", 1.0)).to_vec();
        metrics.push(Metric::counter("c", "Two\nlines", 1));
        let view = ServiceView { metrics, ..ServiceView::default() };
        let valid: Vec<_> =
            (0..view.metrics.len()).filter(|&at| view.defect(at).is_none()).collect();
        assert_eq!(valid, [0, 7]);
    }
}
