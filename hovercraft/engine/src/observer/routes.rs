//! The routes of an observer's admin endpoint.

use core::fmt;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Instant;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use crate::admin::auth::Guard;
use crate::admin::challenges::Challenges;
use crate::admin::{keys, log, snapshot};
use crate::admin_client::responses::IssuedChallenge;
use crate::credentials::Credentials;
use crate::gateway::{Gateway, Statistics};
use crate::http::metrics::{describe, text_of};
use crate::http::probes::health;
use crate::http::{Answer, Request, Respond, Status, Upgrade, clear_text, json, write};
use crate::observer::{Observer, ObserverStatus};
use crate::service::execution::Execution;
use crate::shipping::Shipping;

const QUERIES: [&str; 7] =
    ["/status", "/clients/keys", "/hash", "/livez", "/readyz", "/metrics", "/challenge"];
const COMMANDS: [&str; 2] = ["/snapshot", "/log"];

/// The request handler of an observer.
pub(crate) struct ObserverRoutes {
    observer: Arc<Observer>,
    challenges: Challenges,
    shipping: Arc<Shipping>,
    gateway: Gateway,
    statistics: Arc<Statistics>,
}

impl ObserverRoutes {
    pub(crate) fn new(observer: Arc<Observer>, shipping: Arc<Shipping>) -> Self {
        let statistics = Arc::default();
        let gateway = Gateway::new(Arc::clone(&observer), Arc::clone(&statistics));
        Self { observer, challenges: Challenges::default(), shipping, gateway, statistics }
    }

    fn guard(&self) -> Guard<'_> {
        let observer = &self.observer;
        Guard { challenges: &self.challenges, cluster: observer.keys(), access: observer.access() }
    }

    fn snapshot(&self, request: &Request<'_>, out: &mut impl Write) -> io::Result<()> {
        // Until the state is loaded, the access list is that of cluster.ron, which may have revoked keys.
        if let Err(why) = crate::shipping::Source::position(&self.observer) {
            return write(out, &Answer::text(Status::ServiceUnavailable, &why));
        }
        if let Err(refused) = self.guard().authorize(request) {
            return write(out, &refused);
        }
        match self.observer.snapshot(request.has("after-panic")) {
            Ok((mut taken, _only)) => {
                snapshot::stream(&self.observer.plan, request, &mut taken, out)
            }
            Err(why) => write(out, &Answer::text(Status::ServiceUnavailable, &why)),
        }
    }
}

impl Respond for ObserverRoutes {
    fn credentials(&self) -> Option<&Credentials> {
        Some(&self.observer.plan.credentials)
    }

    fn gateway(&self) -> Option<&dyn Upgrade> {
        Some(&self.gateway)
    }

    fn answer(&self, request: &Request<'_>, out: &mut impl Write) -> io::Result<()> {
        let (observer, is_of_keys) = (&self.observer, keys::PATHS.contains(&request.path));
        let is_command = is_of_keys || COMMANDS.contains(&request.path);
        let method = if is_command { "POST" } else { "GET" };
        let answer = match request.path {
            path if !is_command && !QUERIES.contains(&path) => {
                Answer::text(Status::NotFound, "no such path on an observer")
            }
            path if request.method != method => Answer::text(
                Status::MethodNotAllowed,
                &format!("{path} requires the method {method}"),
            ),
            _ if is_of_keys => keys::answer((self.guard(), &observer.plan, &**observer), request)
                .unwrap_or_else(|refused| refused),
            "/snapshot" => return self.snapshot(request, out),
            "/log" => {
                let node = (self.guard(), &self.shipping, observer.plan.group.name.as_str());
                return log::answer(node, request, out);
            }
            "/hash" => snapshot::from_snapshot(|| {
                self.guard().authorize_query(request)?;
                super::hash::answer(observer, request)
            }),
            "/livez" => health("livez", &[], request),
            "/readyz" => health("readyz", &observer.ready_checks(), request),
            "/metrics" => text_of(
                "hovercraft",
                Metrics {
                    status: observer.status(),
                    gateway: Arc::clone(&self.statistics),
                    credentials: Arc::clone(&observer.plan.credentials),
                    execution: Arc::clone(&observer.plan.execution),
                },
            ),
            "/challenge" => json(&IssuedChallenge::new(&self.challenges.issue(Instant::now()))),
            _ => match self.guard().authorize_query(request) {
                Ok(_) if request.path == "/clients/keys" => {
                    json(&observer.access().key_record(&[]))
                }
                Ok(_) => json(&observer.status()),
                Err(refused) => refused,
            },
        };
        write(out, &answer)
    }
}

#[derive(Debug)]
struct Metrics {
    status: ObserverStatus,
    gateway: Arc<Statistics>,
    credentials: Arc<Credentials>,
    execution: Arc<Execution>,
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Self { status, gateway, credentials, execution } = self;
        let gauges = [
            ("observer_applied_index", "The last applied entry", status.applied),
            (
                "observer_lag_entries",
                "Entries that a source has reported, and that are not applied",
                status.lag,
            ),
            (
                "observer_connected",
                "1 while a source that is up to date sends its log",
                status.connected.into(),
            ),
            (
                "observer_stalled",
                "1 while the observer does not keep up with its source",
                status.stalled.into(),
            ),
            (
                "observer_stopped",
                "1 after the observer has stopped applying",
                status.stopped.is_some().into(),
            ),
        ];
        let retention = status.retained_log.iter().flat_map(|it| {
            [
                ("observer_retained_seconds", "The age of the oldest retained state", it.seconds),
                ("observer_retained_bytes", "The size of the retained log", it.bytes),
                (
                    "observer_retention_failing",
                    "1 while less is retained than --retain-log asks for",
                    it.problem.is_some().into(),
                ),
            ]
        });
        for (name, help, value) in gauges.into_iter().chain(retention) {
            describe(&mut encoder, name, help, MetricType::Gauge)?.encode_gauge(&value)?;
        }
        let counters = [
            ("observer_connections", "Streams that were opened to a source", status.connections),
            ("observer_snapshots_received", "Snapshots from a source", status.snapshots_received),
        ];
        for (name, help, value) in counters {
            describe(&mut encoder, name, help, MetricType::Counter)?
                .encode_counter::<[(&str, &str); 0], _, u64>(&value, None)?;
        }
        clear_text::encode(credentials, &mut encoder)?;
        execution.snapshots.encode(&mut encoder)?;
        execution.trials.encode(&mut encoder)?;
        gateway.encode(&mut encoder)
    }
}
