//! Performs the actions of a graceful [`Shutdown`] (HC11e).

use core::time::Duration;
use std::time::Instant;

use hovercraft_health::of_replica::ProgressQuery;
use hovercraft_health::shutdown::{Action, Event, Facts, Shutdown, THREADS_MAX};
use raft_core::ids::{LogIndex, NodeId};
use tracing::{info, warn};

use super::requests::{Request, Requests};
use super::{LOOK_EVERY, Watch};
use crate::control_plane::checksums::record_last;
use crate::control_plane::handle::Handle;
use crate::data_path::questions::NetworkQuestion;
use crate::node::Node;
use crate::os::notify;

/// Extra time that a service manager is asked to wait before it kills the process.
const END_SPARE: Duration = Duration::from_secs(5);

/// Keeps serving until the threads may stop. Returns false if one of them has exited unexpectedly.
pub(super) fn run(node: &Node, requests: &dyn Requests, watch: &mut Watch) -> bool {
    let (handle, begin) = (node.handle(), Instant::now());
    let mut shutdown = Shutdown::new(Duration::ZERO, handle.plan().group.node.stop_wait);
    if handle.plan().owns_process {
        notify::ending(shutdown.duration_max() + END_SPARE);
    }
    let (mut is_interrupted, mut looked) = (false, begin);
    loop {
        let actions = if is_interrupted {
            shutdown.on_second_request()
        } else {
            let facts = facts(&handle);
            shutdown.on_facts(begin.elapsed(), facts.as_ref())
        };
        let mut request = None;
        for action in actions {
            match action {
                Action::Report(event) => log(&handle, &event),
                // The next facts show whether these requests have arrived.
                Action::Leave => _ = handle.wants_leave(),
                Action::Transfer => _ = handle.hand_leadership_over(None),
                Action::Snapshot { within } => request_snapshot(&handle, within),
                Action::Check { after } => request = requests.wait(after),
                Action::Stop { record_until } => {
                    let is_hurried = |pause| requests.wait(pause).is_some_and(|it| it.is_end());
                    record_last(&handle, record_until.map(|time| begin + time), is_hurried);
                    return true;
                }
                other => unreachable!("{other:?} is not implemented"),
            }
        }
        is_interrupted = request.as_ref().is_some_and(Request::is_end);
        if is_interrupted {
            continue;
        }
        if let Some(Request::Reload(reply)) = request {
            super::reload(&handle, reply);
        }
        if !node.is_whole() {
            return false;
        }
        if looked.elapsed() >= LOOK_EVERY {
            looked = Instant::now();
            watch.look(&handle, looked);
        }
    }
}

fn facts(handle: &Handle) -> Option<Facts> {
    let status = handle.view().ok()?.status;
    let progress = handle.ask_network(|to| NetworkQuestion::Progress(ProgressQuery::default(), to));
    let disk = handle.boards().disk.as_ref().filter(|_| handle.is_serving());
    let mut replay = disk.map(|disk| disk.replay()).unwrap_or_default();
    replay.is_disputed = handle.boards().divergence.open().is_some();
    Some(Facts::new(&status, progress.ok()?).with_replay(replay))
}

fn request_snapshot(handle: &Handle, within: Duration) {
    if handle.plan().owns_process {
        // The record of the final state follows, and has what is left of `stop_wait`.
        notify::ending(within + handle.plan().group.node.stop_wait + THREADS_MAX + END_SPARE);
    }
    let applied = LogIndex::from_wire(handle.boards().network.get("applied").max(1));
    handle.boards().disk.iter().for_each(|disk| disk.replace_snapshot_after(applied.prev()));
}

fn log(handle: &Handle, event: &Event) {
    match event {
        Event::Needed { counted, voters } => warn!(
            ?counted,
            ?voters,
            "the cluster cannot serve without this node, because too few other voters count. Before a planned stop, \
             run `hovercraft-ctl drain`"
        ),
        // A node on disk waits only for its own leadership transfer.
        Event::Waiting if handle.boards().disk.is_some() => {}
        Event::Waiting if !handle.plan().owns_process => info!(
            at_most_s = handle.plan().group.node.stop_wait.as_secs_f64(),
            "waiting until the cluster can continue without this node"
        ),
        Event::Waiting => info!(
            at_most_s = handle.plan().group.node.stop_wait.as_secs_f64(),
            "waiting until the cluster can continue without this node. A second signal stops it immediately. To \
             stop the whole cluster, send each node two signals"
        ),
        Event::WaitingFor(id) => {
            info!(node = id.number(), "waiting until that node is a voter again")
        }
        Event::SteppedDown => info!("leadership transferred"),
        Event::Granted { took } => {
            info!(took_ms = took.as_millis(), "this node need not wait any longer, and stops")
        }
        Event::Expired { missing } => warn!(
            missing = missing.map(NodeId::number),
            "`stop_wait` expired: this node stops although the cluster still needs it. If a majority has now lost \
             its state, no leader can be elected"
        ),
        Event::Transferring => info!("transferring leadership"),
        Event::Transferred { took } => info!(took_ms = took.as_millis(), "leadership transferred"),
        Event::TransferTimedOut => {
            warn!("leadership transfer timed out. The other nodes will elect a leader")
        }
        Event::Saving { replay } => info!(
            replay_ms = replay.as_millis(),
            "writing a snapshot, so that the next start need not replay the log. A second signal skips it"
        ),
        Event::Saved { took } => info!(took_ms = took.as_millis(), "the snapshot is written"),
        Event::NotSaved { replay, why } => warn!(
            replay_ms = replay.as_millis(),
            "the node stops without a new snapshot, because {why}. Nothing is lost, and its next start replays the log"
        ),
        Event::Interrupted => warn!("immediate shutdown requested"),
        other => info!("{other:?}"),
    }
}
