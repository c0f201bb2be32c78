//! Checks that an observer's state is current before it is saved.

use core::net::SocketAddr;
use core::time::Duration;
use std::thread;
use std::time::Instant;

use hovercraft_engine::admin_client::get_json;
use hovercraft_engine::admin_client::survey::survey;
use serde::Deserialize;

use crate::ctl::Context;
use crate::report::NodeStatus;

/// An observer counts as stalled after this many request timeouts without progress. That is enough to change its source.
const STALL_TIMEOUTS: u32 = 5;
const PAUSE: Duration = Duration::from_millis(50);

/// A part of an observer's response to `GET /status`.
#[derive(Deserialize)]
struct Status {
    group: String,
    cluster_id: Option<String>,
    applied: u64,
    problem: Option<String>,
    stopped: Option<String>,
    #[serde(default)]
    has_replayed_change: bool,
}

/// Waits until the observer has all that the leader has committed. Returns the reason if the state may be saved
/// although it is not known to be current.
pub(super) fn check(
    cli: &Context<'_>,
    observer: SocketAddr,
    allows_stale: bool,
    end: Instant,
) -> Result<Option<String>, String> {
    let ask = || get_json::<Status>(observer, "/status", cli.timeout).map_err(|it| it.to_string());
    let mut status = ask()?;
    if status.group != cli.group.name {
        return Err(format!(
            "it follows the group {}, not {}. Check the address, --group and --config",
            status.group, cli.group.name
        ));
    }
    if status.has_replayed_change {
        stdio::eprintln!(
            "warning: the observer has replayed a change of the version or the settings. If the members have undone \
             that change, and its program has changed since, its state differs from theirs"
        );
    }
    let seen = survey(cli.group, cli.timeout);
    let leader =
        seen.leader().and_then(|(at, _)| get_json::<NodeStatus>(at, "/status", cli.timeout).ok());
    let Some(leader) = leader else {
        // A member that refuses is running, so the cluster may have moved on without the observer.
        if let Some(refusal) = seen.refusal() {
            let advice = "Give this machine and the observer the cluster's current key file and cluster.ron, and \
                          restart the observer. Or add --allow-stale to save this state";
            return if allows_stale {
                Ok(Some(refusal))
            } else {
                Err(format!("{refusal}. {advice}"))
            };
        }
        return Ok(Some(status.explain("no leader answers, so the age of its state is unknown")));
    };
    let mut progressed = Instant::now();
    while let Some(lag) = status.lag_behind(&leader) {
        if allows_stale {
            return Ok(Some(lag));
        }
        let is_stalled = progressed.elapsed() >= cli.timeout.saturating_mul(STALL_TIMEOUTS);
        let is_final = status.stopped.is_some() || status.other_cluster(&leader).is_some();
        if is_final || is_stalled || Instant::now() >= end {
            return Err(format!("{lag}. {}", status.advice(&leader)));
        }
        thread::sleep(PAUSE);
        let applied = status.applied;
        status = ask()?;
        if status.applied > applied {
            progressed = Instant::now();
        }
    }
    Ok(None)
}

impl Status {
    fn other_cluster(&self, leader: &NodeStatus) -> Option<&str> {
        self.cluster_id.as_deref().filter(|&id| id != leader.cluster_id)
    }

    /// Describes why the state is not current.
    fn lag_behind(&self, leader: &NodeStatus) -> Option<String> {
        if let Some(id) = self.other_cluster(leader) {
            let current = &leader.cluster_id;
            return Some(format!(
                "its state is of the cluster {id}, but the members run {current}"
            ));
        }
        let (applied, commit) = (self.applied, leader.commit);
        (applied < commit).then(|| {
            self.explain(&format!("it is at index {applied}, but the cluster is at {commit}"))
        })
    }

    fn advice(&self, leader: &NodeStatus) -> String {
        let has_panicked = self.stopped.as_ref().is_some_and(|why| why.contains("panicked"));
        let option = if has_panicked { "--after-panic" } else { "--allow-stale" };
        if self.other_cluster(leader).is_some() {
            return format!("If the members have lost their data, add {option} to save this copy");
        }
        let mut advice = "Omit --observer to save a member's state".to_owned();
        if self.applied > 0 {
            advice += &format!(", or add {option} to save this one");
        }
        if self.stopped.is_none() && self.problem.is_none() {
            advice += ". If the observer is receiving a snapshot, try again later";
        }
        advice
    }

    /// Adds the reason that the observer reports.
    fn explain(&self, fact: &str) -> String {
        let reason = self.stopped.as_ref().or(self.problem.as_ref());
        reason.map_or_else(|| fact.to_owned(), |reason| format!("{fact} ({reason})"))
    }
}
