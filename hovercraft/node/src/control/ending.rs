//! A node that was asked to end waits until the others can do without its memory (design HC11e): `stop_wait` at most.

use core::time::Duration;
use std::time::Instant;

use hovercraft::replica::{Leaving, Role};
use raft_core::ids::NodeId;
use tracing::{info, warn};

use super::{LOOK_EVERY, Watch};
use crate::ffi::{Signal, Signals};
use crate::handle::Handle;
use crate::node::Node;

/// Time between two looks whether it may.
const ASK_EVERY: Duration = Duration::from_millis(10);

/// What ended the wait.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Waited {
    /// Nobody misses it.
    LetGo,
    /// The time is over, or there was none.
    Enough,
    /// A second signal came.
    CutShort,
    /// One of its threads ended by itself.
    Broken,
}

/// Serves on until one of these comes.
pub(super) fn wait(node: &Node, signals: &Signals, watch: &mut Watch) -> Waited {
    let handle = node.handle();
    let most = handle.plan().group.node.stop_wait;
    if most.is_zero() {
        return Waited::Enough;
    }
    let begin = Instant::now();
    let (mut told, mut looked) = (Told::default(), begin);
    loop {
        // Who does not answer has not been let go.
        let leaving = handle.wants_leave().unwrap_or(Leaving::Waits(None));
        if leaving == Leaving::Granted {
            info!(took_ms = begin.elapsed().as_millis(), "the others can do without this node");
            return Waited::LetGo;
        }
        told.tell(&handle, most, leaving);
        if begin.elapsed() >= most {
            warn!(
                missing = told.missing.map(NodeId::number),
                "`stop_wait` is over: this node ends though the others cannot do without it. If a majority has lost its \
                 memory now, nobody can lead"
            );
            return Waited::Enough;
        }
        match signals.wait(ASK_EVERY) {
            Some(Signal::End) => {
                warn!("asked to end at once");
                return Waited::CutShort;
            }
            Some(Signal::Reload) => super::reload(&handle),
            None => {}
        }
        if !node.is_whole() {
            return Waited::Broken;
        }
        if looked.elapsed() >= LOOK_EVERY {
            looked = Instant::now();
            watch.look(&handle, looked);
        }
    }
}

/// What the operator knows of the wait.
#[derive(Debug, Default)]
struct Told {
    begun: bool,
    missing: Option<NodeId>,
    led: Option<bool>,
}

impl Told {
    fn tell(&mut self, handle: &Handle, most: Duration, leaving: Leaving) {
        if !core::mem::replace(&mut self.begun, true) && handle.boards().disk.is_none() {
            info!(
                at_most_s = most.as_secs_f64(),
                "waiting until the others can do without this node's memory; a second signal ends it at once. To stop the \
                 whole cluster, send each node two"
            );
        }
        let Leaving::Waits(missing) = leaving else { return };
        if let Some(id) = missing.filter(|_| missing != self.missing) {
            info!(node = id.number(), "waiting until that node is back and votes");
        }
        self.missing = missing;
        let Ok(view) = handle.view() else { return };
        let leads = view.status.role == Role::Leader;
        if self.led.replace(leads) == Some(true) && !leads {
            info!("leadership handed over");
        }
    }
}
