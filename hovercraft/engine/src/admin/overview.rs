//! The admin page, and the cluster-wide data that it shows.
//!
//! The browser talks to one node, which queries the other members. Results are cached, so the load on the members does
//! not depend on the number of viewers.

#[cfg(test)]
mod tests;

use core::time::Duration;
use std::sync::{Mutex, PoisonError, TryLockError};
use std::time::Instant;

use serde::Serialize;

use crate::admin_client::sample::{Row, Sample, cluster_quantile_us, rows};
use crate::admin_client::survey::survey;
use crate::admin_client::{health, trace};
use crate::control_plane::handle::Handle;
use crate::http::{Answer, Content, Status, json};

/// How long a sample of the members or of the traces is cached.
const CACHE_TIME: Duration = Duration::from_millis(500);

/// An older sample is not used to compute rates.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(10);

/// The timeout of each request to a member.
const TIMEOUT: Duration = Duration::from_millis(500);

/// How long a health report is cached.
const HEALTH_CACHE_TIME: Duration = Duration::from_secs(2);

/// The default of `hovercraft-ctl health`, so that both report the same findings.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of requests whose traces are shown.
const REQUESTS: u64 = 16;

/// The latest results, shared by all viewers.
#[derive(Debug, Default)]
pub(super) struct Overview {
    members: Mutex<Option<CachedSample>>,
    requests: Mutex<Option<(Instant, Vec<u8>)>>,
    health: Mutex<Option<(Instant, Vec<u8>)>>,
    /// Held during a health check.
    checking: Mutex<()>,
}

#[derive(Debug)]
struct CachedSample {
    sample: Sample,
    body: Vec<u8>,
}

/// The response to `GET /cluster`.
#[derive(Serialize)]
struct Members<'a> {
    cluster: &'a str,
    group: &'a str,
    service: &'a str,
    mode: String,
    /// The responding node.
    node: u8,
    members: Vec<Row>,
    /// Latency over the replies of all members since the previous sample.
    p50_us: Option<f64>,
    p99_us: Option<f64>,
    /// Which nodes differ from which, while their states differ.
    states_differ: Option<String>,
}

/// The page is a single file that sends requests only to this node.
pub(super) fn page() -> Answer {
    let body = include_bytes!("page.html").to_vec();
    Answer { status: Status::Ok, content: Content::Html, body }
}

impl Overview {
    pub(super) fn members(&self, handle: &Handle) -> Answer {
        let mut last = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) = last.as_ref().filter(|last| last.sample.at.elapsed() < CACHE_TIME) {
            return answer(&cached.body);
        }
        let group = &handle.plan().group;
        let before = last.take().map(|cached| cached.sample);
        let before = before.filter(|sample| sample.at.elapsed() < SAMPLE_AGE_MAX);
        let sample = Sample::take(group, TIMEOUT);
        let latency = |share| cluster_quantile_us(before.as_ref()?, &sample, share);
        let divergence = handle.boards().divergence.reported();
        let response = json(&Members {
            cluster: &handle.plan().cluster.name,
            group: &group.name,
            service: &group.service,
            mode: group.mode_name().0,
            node: handle.plan().member.id.number(),
            members: rows(before.as_ref(), &sample),
            p50_us: latency(0.5),
            p99_us: latency(0.99),
            states_differ: divergence.map(|(_, open)| open.comparison.sides()),
        });
        *last = Some(CachedSample { sample, body: response.body.clone() });
        response
    }

    pub(super) fn requests(&self, handle: &Handle) -> Answer {
        let mut last = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, body)) = last.as_ref().filter(|(at, _)| at.elapsed() < CACHE_TIME) {
            return answer(body);
        }
        let response = json(&trace::latest(&handle.plan().group, TIMEOUT, REQUESTS));
        *last = Some((Instant::now(), response.body.clone()));
        response
    }

    /// A check takes seconds when a member is down. Other viewers get the previous report meanwhile, because waiting
    /// would occupy the workers that the check needs to query this node.
    pub(super) fn health(&self, handle: &Handle) -> Answer {
        let checking = self.checking.try_lock();
        let is_busy = matches!(checking, Err(TryLockError::WouldBlock));
        let last = || self.health.lock().unwrap_or_else(PoisonError::into_inner);
        match &*last() {
            Some((at, body)) if is_busy || at.elapsed() < HEALTH_CACHE_TIME => return answer(body),
            None if is_busy => {
                return Answer::text(
                    Status::ServiceUnavailable,
                    "the first check is still running",
                );
            }
            _ => {}
        }
        let (group, profile) = (&handle.plan().group, handle.plan().profile);
        let facts =
            health::gather_with_paths(group, HEALTH_TIMEOUT, &mut survey(group, HEALTH_TIMEOUT));
        let response = json(&health::report(group, &facts, profile.health));
        *last() = Some((Instant::now(), response.body.clone()));
        response
    }
}

fn answer(body: &[u8]) -> Answer {
    Answer { status: Status::Ok, content: Content::Json, body: body.to_vec() }
}
