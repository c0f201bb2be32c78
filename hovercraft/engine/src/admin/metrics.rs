//! `GET /metrics`: the values that the threads publish, in the text format of Prometheus and OpenMetrics.
//!
//! Every published counter is exported. Those in [`COUNTERS`] have their own metric names. The others are exported as
//! `hovercraft_events_total`, with their name as a label.

use core::fmt;
use core::sync::atomic::Ordering::Relaxed;

use hovercraft::replica::Role;
use hovercraft_health::known_observers::KnownObserver;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use super::metric_names::{BACKEND_GAUGES, COUNTERS, Counter, GAUGES};
use super::{histograms, progress_metrics};
use crate::control_plane::handle::Handle;
use crate::data_path::board::Numbers;
use crate::data_path::network::{PEER, UNKNOWN};
use crate::data_path::progress;
use crate::http::metrics::{count, describe, one, seconds, text_of};
use crate::http::{Answer, clear_text};
use crate::os::stderr;
use crate::plan::words;
use crate::shipping::Shipping;

/// The response to `GET /metrics`.
pub(super) fn answer(handle: &Handle, shipping: &Shipping) -> Answer {
    let observers = shipping.observers.record().observers;
    text_of("hovercraft", Snapshot { observers, ..Snapshot::of(handle.clone()) })
}

/// The values that a node's threads last published.
#[derive(Debug)]
struct Snapshot {
    handle: Handle,
    network: Numbers,
    application: Numbers,
    observers: Vec<KnownObserver>,
}

impl Snapshot {
    fn of(handle: Handle) -> Self {
        let boards = handle.boards();
        let (network, application) = (boards.network.read(), boards.application.read());
        Self { handle, network, application, observers: Vec::new() }
    }

    /// The values of the thread with this name.
    fn numbers(&self, thread: &str) -> &Numbers {
        if thread == "network" { &self.network } else { &self.application }
    }
}

impl Collector for Snapshot {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        self.node(&mut encoder)?;
        let has = |number| self.network.iter().any(|(name, _)| name == number);
        let of_this_backend = BACKEND_GAUGES.iter().filter(|gauge| has(gauge.number));
        for gauge in GAUGES.iter().chain(of_this_backend) {
            let value = self.network.get(gauge.number);
            let mut metric = describe(&mut encoder, gauge.name, gauge.help, MetricType::Gauge)?;
            metric.encode_gauge(&value)?;
        }
        self.peers(&mut encoder)?;
        self.observers(&mut encoder)?;
        clear_text::encode(&self.handle.plan().credentials, &mut encoder)?;
        progress_metrics::encode(&self.network, &mut encoder)?;
        let help = "Log lines that were dropped because standard error was blocked";
        let mut dropped = describe(&mut encoder, "log_lines_dropped", help, MetricType::Counter)?;
        count(&mut dropped, stderr::dropped_lines())?;
        for family in COUNTERS {
            let kind = MetricType::Counter;
            let mut metric = describe(&mut encoder, family.name, family.help, kind)?;
            for Counter { thread, total, labels } in family.counters {
                let value = self.numbers(thread).get(total);
                match labels {
                    [] => count(&mut metric, value)?,
                    labels => count(&mut metric.encode_family(labels)?, value)?,
                }
            }
        }
        histograms::encode(&self.handle, &mut encoder)?;
        self.handle.boards().disk.iter().try_for_each(|disk| disk.encode(&mut encoder))?;
        self.handle
            .boards()
            .kernel
            .get()
            .iter()
            .try_for_each(|kernel| kernel.encode(&mut encoder))?;
        self.handle.boards().nic.encode(&mut encoder)?;
        let help = "1 while this follower would notice the death of the leader's process at once";
        let is_watched = self.handle.boards().is_leader_watched.load(Relaxed);
        describe(&mut encoder, "leader_watched", help, MetricType::Gauge)?
            .encode_gauge(&u64::from(is_watched))?;
        self.handle.boards().divergence.encode(&mut encoder)?;
        self.handle.service_view().iter().try_for_each(|service| service.encode(&mut encoder))?;
        self.handle.plan().execution.snapshots.encode(&mut encoder)?;
        self.handle.plan().execution.trials.encode(&mut encoder)?;
        super::abort::encode(&self.handle, &mut encoder)?;
        if self.handle.boards().service_versions.is_some() {
            self.handle.boards().gateway.encode(&mut encoder)?;
        }
        self.others(&mut encoder)
    }
}

impl Snapshot {
    /// The node's identity and role, and the liveness of its threads.
    fn node(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let plan = self.handle.plan();
        let build = [("version", env!("CARGO_PKG_VERSION"))];
        one(encoder, "build_info", "The version of the program", &build)?;
        let mode = plan.group.mode_name().0;
        let info = [
            ("group", &*plan.group.name),
            ("mode", &*mode),
            ("service", &*plan.group.service),
            ("threads", words::threads(plan.group.node.threads)),
            ("idle", words::idle(plan.group.node.idle)),
        ];
        let card = plan.card.as_deref().map(|card| ("card", card));
        let info: Vec<(&str, &str)> = info.into_iter().chain(card).collect();
        one(
            encoder,
            "node_info",
            "The node's settings. mode is the replication mode, and card is the NIC of --xdp",
            &info,
        )?;
        let uptime = self.handle.uptime().as_secs_f64();
        seconds(encoder, "uptime", "Time since the node started")?.encode_gauge(&uptime)?;
        let mut ages = seconds(
            encoder,
            "thread_turn_age",
            "Time since a thread began its last event loop iteration",
        )?;
        for (name, age) in self.handle.threads() {
            let label = [("thread", name)];
            ages.encode_family(&label)?.encode_gauge(&age.as_secs_f64())?;
        }
        let text = "Seconds that the network thread spent in event loop iterations that had work";
        let busy = self.handle.boards().network.busy_time().as_secs_f64();
        describe(encoder, "network_busy_seconds", text, MetricType::Counter)?
            .encode_counter::<[(&str, &str); 0], _, f64>(&busy, None)?;
        let serving = u64::from(self.handle.is_serving());
        let text = "1 while the service is running, 0 after a panic has stopped it";
        describe(encoder, "service_serving", text, MetricType::Gauge)?.encode_gauge(&serving)?;
        let text = "1 for the node's current role";
        let mut roles = describe(encoder, "role", text, MetricType::Gauge)?;
        let now = self.network.get("role");
        for role in Role::ALL {
            let label = [("role", role.name())];
            roles.encode_family(&label)?.encode_gauge(&u64::from(now == role as u64))?;
        }
        let has_leader = u64::from(self.network.get("leader") != 0);
        let text = "1 while a leader is known";
        describe(encoder, "has_leader", text, MetricType::Gauge)?.encode_gauge(&has_leader)?;
        let text = "Seconds of log time, the cluster's only clock";
        #[expect(clippy::cast_precision_loss, reason = "microseconds of centuries fit")]
        let log_time = self.network.get("log_time_us") as f64 / 1e6;
        seconds(encoder, "log_time", text)?.encode_gauge(&log_time)
    }

    /// The leader's view of each member that has reported in its term.
    fn peers(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let column = |name: &'static str| {
            let found = self.network.iter().filter(move |(known, _)| *known == name);
            found.map(|(_, value)| value)
        };
        let last = self.network.get("last");
        let peers = column(PEER[0]).zip(column(PEER[1])).zip(column(PEER[2])).enumerate();
        let peers: Vec<_> = peers.filter(|(_, ((depth, _), _))| *depth != UNKNOWN).collect();
        let mut family = |name, help, value: &dyn Fn(u64, u64, u64) -> u64| {
            let mut metric = describe(encoder, name, help, MetricType::Gauge)?;
            for &(id, ((depth, applied), matched)) in &peers {
                let label = [("peer", id.to_string())];
                metric.encode_family(&label)?.encode_gauge(&value(depth, applied, matched))?;
            }
            Ok(())
        };
        let text = "Entries that a member has yet to execute, as the leader counts them";
        family("replier_queue_depth", text, &|depth, _, _| depth)?;
        let text = "Entries of the leader's log that a member is not known to have";
        family("peer_lag_entries", text, &|_, _, matched| last.saturating_sub(matched))?;
        let text = "The applied index that a member last reported";
        family("peer_applied_index", text, &|_, applied, _| applied)
    }

    fn observers(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let known = self.observers.iter().filter(|it| !it.is_removed);
        let missing = known.clone().filter(|it| it.is_missing()).count();
        for (name, help, count) in [
            ("known_observers", "Observers in the cluster's record", known.count()),
            ("missing_observers", "Known observers that have not reported for 30 s", missing),
        ] {
            describe(encoder, name, help, MetricType::Gauge)?.encode_gauge(&(count as u64))?;
        }
        Ok(())
    }

    /// Counters without their own metric name.
    fn others(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let text = "Other events, under the names that hovercraft-ctl status --json uses";
        let mut metric = describe(encoder, "events", text, MetricType::Counter)?;
        for (thread, numbers) in [("network", &self.network), ("application", &self.application)] {
            for (event, value) in numbers.iter().filter(|(name, _)| !is_named(thread, name)) {
                let labels = [("thread", thread), ("event", event)];
                count(&mut metric.encode_family(&labels)?, value)?;
            }
        }
        Ok(())
    }
}

/// Whether this thread's value has its own metric.
fn is_named(thread: &str, number: &str) -> bool {
    let own = ["role", "leader", "log_time_us"].contains(&number)
        || PEER.contains(&number)
        || progress::NAMES.contains(&number);
    let counters = || COUNTERS.iter().flat_map(|family| family.counters);
    let gauge = thread == "network"
        && (own || GAUGES.iter().chain(BACKEND_GAUGES).any(|gauge| gauge.number == number));
    gauge || counters().any(|counter| (counter.thread, counter.total) == (thread, number))
}

#[cfg(test)]
pub(super) mod tests;
