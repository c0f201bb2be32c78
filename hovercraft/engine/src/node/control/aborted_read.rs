//! Keeps a node whose read has aborted alive while that read is retried (design HC5b).

use hovercraft_config::Mode;
use tracing::{error, warn};

use crate::control_plane::handle::Handle;
use crate::os::aborts;

#[derive(Debug, Default)]
pub(super) struct AbortedRead {
    /// The last value of `read_retries_occupied` since the abort.
    retries: Option<u64>,
}

impl AbortedRead {
    /// Installs the signal handler, if a read could reach other members.
    pub(super) fn prepare(handle: &Handle) {
        let plan = handle.plan();
        if plan.group.mode != Mode::Unreplicated && !aborts::watch(&plan.execution.is_reading) {
            warn!(
                "the program handles SIGABRT itself, so a read that aborts can end several nodes"
            );
        }
    }

    pub(super) fn poll(&mut self, handle: &Handle) {
        if !aborts::is_held() {
            return;
        }
        let retries = handle.boards().network.get("read_retries_occupied");
        match self.retries.replace(retries) {
            None => error!(
                "the service aborted in a read. This node exits when the client has stopped retrying that read, so \
                 that the read ends no other node. Correct the service's `query`"
            ),
            Some(before) if before != retries => aborts::renew(),
            Some(_) => {}
        }
    }
}
