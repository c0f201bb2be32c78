//! Liveness and readiness checks. They use only what the threads publish, so they also detect a stuck thread.

use core::time::Duration;
use std::sync::atomic::Ordering::Relaxed;

use dataplane::backend::Instant;
use hovercraft::replica::{Role, Stall};
use hovercraft_config::Idle;

use super::handle::Handle;
use crate::data_path::board::Board;
use crate::data_path::progress;
use crate::http::probes::Check;
use crate::os::aborts;

/// A thread counts as stuck if it starts no turn for this long, in addition to its longest sleep. A service call that
/// takes longer also counts.
const STUCK_AFTER: Duration = Duration::from_secs(1);

impl Handle {
    /// Checks that the network thread is running. The application thread is excluded: all members execute a slow
    /// request together, and restarting all of them would lose an in-memory state.
    pub(crate) fn live_checks(&self) -> Vec<Check> {
        let mut checks = self.thread_checks();
        checks.retain(|check| check.name != "application-thread");
        checks
    }

    fn thread_checks(&self) -> Vec<Check> {
        let check = |(name, age): (&'static str, Duration)| {
            Check::new(name, age <= self.pause_max() + STUCK_AFTER, || {
                let work = self.service_work().filter(|_| name != "network-thread");
                let work = work.as_deref().unwrap_or("the thread is stuck or has exited");
                format!("stalled for {:.1} s: {work}", age.as_secs_f64())
            })
        };
        self.threads().into_iter().map(check).collect()
    }

    /// What the service is doing, if anything.
    fn service_work(&self) -> Option<String> {
        let execution = &self.plan().execution;
        if aborts::is_held() {
            return Some("a read has aborted. The node exits when its retries end".to_owned());
        }
        let entry = execution.entry().map(|index| format!("executing entry {index}"));
        entry.or_else(|| execution.is_reading.load(Relaxed).then(|| "executing a read".to_owned()))
    }

    /// The threads, each with the time since it started its last turn.
    pub(crate) fn threads(&self) -> Vec<(&'static str, Duration)> {
        let now: Instant = self.plan().udp.clock.now();
        let age = |board: &Board| now.saturating_sub(board.last_beat());
        let (network, application) = (age(&self.boards().network), age(&self.boards().application));
        if self.is_inline() && self.plan().group.node.threads_chosen {
            return vec![("inline-thread", network.min(application))];
        }
        vec![("network-thread", network), ("application-thread", application)]
    }

    /// Whether this node is ready to serve clients. `GET /readyz` reports the same.
    ///
    /// A ready node has joined a cluster, knows a leader, has caught up, makes progress, is not overloaded, and has a
    /// working service. In a rolling restart, wait for this before you stop the next node.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.ready_checks().iter().all(|check| check.trouble.is_none())
    }

    /// The checks behind [`Self::is_ready`].
    pub(crate) fn ready_checks(&self) -> Vec<Check> {
        let board = self.boards().network.read();
        let get = |name| board.get(name);
        let place = usize::try_from(get("role")).unwrap_or(usize::MAX);
        let role = Role::ALL.get(place).copied().unwrap_or(Role::Joining);
        let alone = role == Role::Alone;
        let behind = get("commit").saturating_sub(get("applied"));
        let in_system_max = self.plan().group.node.resources.in_system_max as u64;
        let mut checks = self.thread_checks();
        checks.extend([
            Check::new("born", role != Role::Joining, || {
                "this node has not joined a cluster yet. It is waiting for the other members, or for a majority of them"
                    .to_owned()
            }),
            Check::new("member", role == Role::Joining || get("in_place") != 0, || {
                let text = match role {
                    Role::Silent => {
                        "this node restarted and is not yet a member of the running cluster. The leader readmits it \
                         after its previous incarnation has been silent for an election timeout"
                    }
                    _ => {
                        "this node is not a voter: it restarted and is catching up, or it was removed. Do not stop \
                         another node yet"
                    }
                };
                text.to_owned()
            }),
            Check::new("stays", get("leaving") == 0, || {
                "this node is shutting down, and waits until the cluster can continue without it".to_owned()
            }),
            Check::new("leader", alone || get("leader") != 0, || "no leader is known".to_owned()),
            Check::new("caught-up", get("caught_up") != 0 && behind < in_system_max, || {
                format!("this node is catching up: {behind} committed entries are not applied yet, and there may be more")
            }),
            Check::new("service", self.is_serving(), || {
                "the service panicked and has stopped. `hovercraft-ctl health` shows whether it is safe to restart this node".to_owned()
            }),
            Check::new("bodies", get("body_lost") == 0, || {
                "no member has the body of a request in the Raft log. This node's error log identifies the request".to_owned()
            }),
            Check::new("hash-key", get("hash_key_sealed") == 0, || {
                "the cluster's hash key is wrapped with a cluster key that is missing from this node's key file, or \
                 this node has not caught up with a key rotation yet"
                    .to_owned()
            }),
            Check::new("room", get("overloaded") == 0, || {
                let waiting = get("last").saturating_sub(get("applied")) + get("unordered");
                format!("overload: new requests are rejected, and {waiting} are waiting for execution")
            }),
        ]);
        checks.extend(progress_checks(progress::published(&board).stall));
        checks.extend(self.data_checks(get("log_conflicts") != 0));
        checks
    }

    /// The checks by which listeners and observers choose a node. A leader with a full disk is current, and all other
    /// disks may be full too.
    pub(crate) fn reader_checks(&self) -> Vec<Check> {
        let leads = self.boards().network.get("role") == Role::Leader as u64;
        let mut checks = self.ready_checks();
        checks.retain(|check| !(leads && check.name == "disk-room"));
        checks
    }

    /// Checks that the node's state and its disk are sound.
    fn data_checks(&self, has_conflict: bool) -> Vec<Check> {
        let mut checks = vec![Check::new("diverged", !self.boards().divergence.is_muted(), || {
            "this node's state differs from the majority's, so it does not reply to clients"
                .to_owned()
        })];
        if let Some(disk) = &self.boards().disk {
            checks.extend([
                Check::new("history", !has_conflict, || {
                    "this node has stopped, because the leader's log conflicts with entries that it has committed. A disk \
                     was rolled back to an older state".to_owned()
                }),
                Check::new("disk-room", disk.report().full == 0, || "the disk is full".to_owned()),
            ]);
        }
        checks
    }

    /// The longest pause between turns of a healthy thread.
    fn pause_max(&self) -> Duration {
        let group = &self.plan().group;
        let sleeps = matches!(group.node.idle, Idle::Sleep | Idle::Auto);
        if sleeps {
            crate::data_path::idling::longest_sleep(group.limits.plain_window)
        } else {
            Duration::ZERO
        }
    }
}

/// `progress` fails while the node's state may be out of date, and `counted` during any other stall.
fn progress_checks(stall: Option<(Stall, Duration)>) -> [Check; 2] {
    [("progress", true), ("counted", false)].map(|(name, is_stale)| {
        let trouble =
            stall.filter(|(stall, _)| stall.is_stale() == is_stale).map(|(stall, lasts)| {
                format!("stalled for {:.1} s: {}", lasts.as_secs_f64(), progress::describe(stall))
            });
        Check { name, trouble }
    })
}

#[cfg(test)]
mod tests;
