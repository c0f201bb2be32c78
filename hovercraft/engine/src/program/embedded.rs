//! Runs a node inside an application. `hovercraft-sdk` has the public interface.
//!
//! [`run`] blocks for the life of the node. It takes requests from a channel, and reports changes to a callback.
//!
//! Invariants:
//! - M1. The node changes no signal mask or handler, no logger, no panic hook and no resource limit. It starts no process
//!   of its own, sends nothing to the service manager, and never ends the process.
//! - M2. A reported leader and term are from one moment. The board may mix two updates, so it only triggers a query.

use core::time::Duration;
use std::error::Error;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;

use hovercraft::replica::Role;
use hovercraft_config::{Cluster, ConfigError};
use raft_core::ids::NodeId;

use super::launch;
pub use super::launch::Options;
use super::services::Services;
use crate::control_plane::handle::Handle;
pub use crate::node::control::requests::{ReloadReply, Request};
use crate::node::control::{self, Ended};
use crate::plan::Plan;
use crate::plan::start_error::StartError;

/// The interval at which the board is read. Its values can be as old again.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The state of a running node.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Status {
    /// The first failed check of `/readyz`. `None` if the node is ready.
    pub not_ready: Option<String>,
    /// The ID of the leader that the node knows.
    pub leader: Option<u8>,
    /// Whether this node is that leader.
    pub is_leader: bool,
    /// The Raft term.
    pub term: u64,
    /// Why the node no longer executes entries, although its threads run.
    pub halted: Option<String>,
}

/// Why a node did not start, or has ended without a request. Each text has the cause and the remedy.
#[derive(Debug)]
#[non_exhaustive]
pub enum Failure {
    /// The configuration or the options are invalid.
    Config(String),
    /// The node did not start.
    Start(String),
    /// The node failed while it ran or stopped.
    Run(String),
}

/// Starts a node, and supervises it until it has stopped. The first call of `report` means that it has started.
///
/// # Errors
///
/// [`Failure`].
pub fn run(
    services: &Services,
    cluster: Cluster,
    options: Options,
    requests: &Receiver<Request>,
    report: &(dyn Fn(&Status) + Sync),
) -> Result<(), Failure> {
    let (known, plan) = launch::plan(services, cluster, options).map_err(|error| {
        let is_temporary = error.downcast_ref().is_some_and(ConfigError::is_temporary);
        if is_temporary { Failure::Start(text(&*error)) } else { Failure::Config(text(&*error)) }
    })?;
    let plan = Plan { is_embedded: true, ..plan };
    let mut node =
        launch::start(known, plan, None).map_err(|error| Failure::Start(text(&*error)))?;
    let handle = node.handle();
    let execution = Arc::clone(&handle.plan().execution);
    let ended = thread::scope(|scope| {
        // Supervision can wait a second for a busy service, so it cannot do this job.
        let (_running, ended) = mpsc::channel();
        let thread = thread::Builder::new().name("hc-status".to_owned());
        thread.spawn_scoped(scope, move || report_changes(&handle, &ended, report))?;
        Ok::<_, StartError>(control::supervise(&mut node, requests))
    });
    let ended = ended.map_err(|error| Failure::Start(text(&error)))?;
    let why = match control::stop(node, requests, ended) {
        Ended::Asked => return Ok(()),
        Ended::Contradicted => execution.contradiction.get().map_or("", String::as_str),
        Ended::DiskFailed => {
            "a write to the data directory failed, and the log has the details. Repair the disk, and start the node \
             again (docs/reference/storage.md)"
        }
        Ended::Broken => {
            "a thread violated an invariant and panicked. Start the node again, and report the panic's message"
        }
        Ended::Stuck => {
            "a thread did not stop, and may still hold the node's address. The service may be stuck in its last \
             request. Restart the process"
        }
    };
    Err(Failure::Run(why.to_owned()))
}

/// The text of an error, with the SDK's methods in place of the command-line options.
fn text(error: &dyn Error) -> String {
    let options = [
        "restore-clients",
        "restore-changed-clients",
        "restore-open",
        "restore",
        "group",
        "id",
        "dpdk",
        "xdp",
    ];
    let words = error.to_string();
    let mut is_quoted = false;
    let words = words.split_inclusive(' ').map(|word| {
        let name = word.trim_end_matches([' ', ':', ',', '.', ';']);
        let option = name.strip_prefix("--").filter(|it| !is_quoted && options.contains(it));
        // A quoted command belongs to another program.
        is_quoted ^= word.matches('`').count() % 2 == 1;
        option.map_or_else(
            || word.to_owned(),
            |option| format!("`Embedded::{}`{}", option.replace('-', "_"), &word[name.len()..]),
        )
    });
    words.collect()
}

fn report_changes(handle: &Handle, ended: &Receiver<()>, report: &dyn Fn(&Status)) {
    let board = &handle.boards().network;
    let (mut status, mut reported, mut seen) = (Status::default(), None, None);
    let mut is_running = true;
    loop {
        let published = Some(["role", "term", "leader"].map(|name| board.get(name)));
        if published != seen {
            seen = published.filter(|_| update_leadership(handle, &mut status)); // M2
        }
        status.not_ready = handle.vitals().faults().next().map(|fault| fault.to_string());
        status.halted = why_halted(handle).map(str::to_owned);
        if reported.as_ref() != Some(&status) {
            report(reported.insert(status.clone()));
        }
        if !is_running {
            // The threads can take seconds to stop, and another node may lead meanwhile.
            let not_ready = Some("the node is stopping".to_owned());
            return report(&Status { not_ready, leader: None, is_leader: false, ..status });
        }
        // One more round follows the end, so that the final state is reported.
        is_running = ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout);
    }
}

/// Returns false if the network thread does not reply. The node then counts as knowing no leader.
fn update_leadership(handle: &Handle, status: &mut Status) -> bool {
    let Ok(view) = handle.view() else {
        (status.leader, status.is_leader) = (None, false);
        return false;
    };
    status.is_leader = matches!(view.status.role, Role::Leader | Role::Alone);
    let leader = if status.is_leader { Some(handle.plan().member.id) } else { view.status.leader };
    (status.leader, status.term) = (leader.map(NodeId::number), view.status.term.to_wire());
    true
}

fn why_halted(handle: &Handle) -> Option<&'static str> {
    if handle.boards().network.get("body_lost") != 0 {
        return Some(
            "a request body is lost, so the node cannot apply its log. Check the other nodes with `hovercraft-ctl \
             health` before you stop any",
        );
    }
    (!handle.is_serving()).then_some(if handle.boards().disk.is_some() {
        "the service panicked and cannot continue from its state. Fix the service and start the node again, or skip \
         the entry (docs/operations/recovery.md)"
    } else {
        "the service panicked and cannot continue from its state. Its data is only in memory, so run `hovercraft-ctl \
         snapshot save FILE --after-panic` before you stop any node (docs/operations/recovery.md)"
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_methods_except_in_a_quoted_command() {
        let error = Box::<dyn Error>::from(
            "--id 9: run `ctl init --dpdk A`, or add --restore-open. --idle",
        );
        let expected =
            "`Embedded::id` 9: run `ctl init --dpdk A`, or add `Embedded::restore_open`. --idle";
        assert_eq!(text(&*error), expected);
    }
}
