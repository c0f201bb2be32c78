//! What a node can learn about a running machine.

use core::any::Any;

use r2p2::service::Metric;
use r2p2::service::calls::CallReport;
use r2p2::service::events::{MachineInfo, MachineStatus, Support};

use super::Runtime;
use super::checks::parse;
use crate::Machine;

impl<M: Machine> Runtime<M> {
    #[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
    pub(super) fn export_own_metrics(&self, report: &mut dyn FnMut(Metric)) {
        let timers = self.env.timer_count() as f64;
        let panics = self.callback_panics;
        report(Metric::gauge("version", "The version in force", self.env.version.into()));
        report(Metric::gauge("timers", "Pending timers", timers));
        report(Metric::counter("timers_fired", "Timers that fired", self.timers_fired));
        let streams = self.env.streams.count();
        let reserved = self.env.streams.reserved();
        report(Metric::gauge("streams", "Open event streams", streams as f64));
        report(Metric::gauge("stream_bytes", "Bytes that they have reserved", reserved as f64));
        report(Metric::counter("callback_panics", "Panics in callbacks that it survived", panics));
        let help =
            "Changes of version or settings that it ignored, because it rejects the settings";
        report(Metric::counter("settings_rejected", help, self.settings_rejected));
        let help = "1 if the last change of version or settings has panicked, and was not undone";
        report(Metric::gauge("configure_panicked", help, self.has_configure_failed.into()));
        let help = "The log index of the last change that was executed, or 0";
        report(Metric::gauge("configure_last_index", help, self.configured_at as f64));
        let help = "The log index of the last change that was undone after a panic, or 0";
        report(Metric::gauge("configure_undone_index", help, self.undone_at as f64));
    }
}

impl<M: Machine> MachineInfo for Runtime<M> {
    fn support(&self) -> Support {
        let mut support = Support::new(M::VERSIONS, M::TRACKS_CLIENTS_FROM.is_some());
        support.operator_requests = M::OPERATOR_REQUESTS;
        support.permissions_from = M::PERMISSIONS_FROM;
        support.interfaces = M::interfaces();
        support.reads_date = M::READS_DATE;
        support
    }

    #[inline]
    fn status(&self) -> MachineStatus {
        let mut status = MachineStatus::default();
        status.version = self.env.version;
        status.next_timer_us = self.env.next_timer_us();
        status.is_described = self.env.interface().is_some();
        status.has_sessions = !self.sessions.is_empty();
        // HC23a: a corrected program would not undo that entry.
        status.replay_floor =
            self.machine.replay_floor().max(self.undone_at).max(self.replaced_floor);
        status
    }

    fn settings(&self) -> &str {
        &self.settings
    }

    fn check_settings(&self, version: u16, settings: &str) -> Result<(), String> {
        parse::<M::Settings>(version, settings).map(drop)
    }

    fn restore_error(&self) -> Option<&str> {
        self.restore_error.as_deref()
    }

    fn interface(&self) -> Option<&str> {
        self.env.interface()
    }

    fn contradiction(&self) -> Option<&str> {
        self.contradiction.as_deref()
    }

    fn date_us(&self, log_time_us: u64) -> Option<u64> {
        Some(self.env.calendar?.date_at(log_time_us))
    }

    fn calls(&self) -> CallReport {
        self.machine.calls()
    }

    fn streams(&self) -> Option<&dyn Any> {
        Some(&self.env.streams)
    }
}
