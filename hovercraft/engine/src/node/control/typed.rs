//! Keeps a typed service's wall clock current, and logs its rejected calls.

use core::time::Duration;
use std::time::Instant;

use tracing::warn;

use crate::control_plane::handle::Handle;
use crate::data_path::questions::NetworkQuestion;

/// A follower reports its clock at this interval too.
const READ_CLOCK_EVERY: Duration = Duration::from_secs(1);

/// Any client can cause rejections, so they get at most one line in this time.
const LOG_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct TypedWatch {
    read_clock_at: Instant,
    log_at: Instant,
    /// The count of rejections at the last look.
    rejections: u64,
}

impl TypedWatch {
    pub(super) fn new(now: Instant) -> Self {
        Self { read_clock_at: now, log_at: now, rejections: 0 }
    }

    pub(super) fn look(&mut self, handle: &Handle, now: Instant) {
        if handle.boards().interfaces.is_empty() || now < self.read_clock_at {
            return;
        }
        self.read_clock_at = now + READ_CLOCK_EVERY;
        handle.tell_network(NetworkQuestion::ReadClock);
        if now >= self.log_at {
            self.log_rejections(handle, now);
        }
    }

    fn log_rejections(&mut self, handle: &Handle, now: Instant) {
        let Some(view) = handle.service_view() else { return };
        let total = view.calls.rejections.iter().map(|&(_, count)| count).sum::<u64>();
        let before = core::mem::replace(&mut self.rejections, total);
        // The counts start again when the node installs a snapshot.
        let count = total.checked_sub(before).unwrap_or(total);
        if let Some(last) = view.calls.last_rejection.as_ref().filter(|_| count > 0) {
            self.log_at = now + LOG_EVERY;
            warn!(
                count,
                index = last.index,
                "the service has rejected calls. The last one: {}",
                last.text
            );
        }
    }
}
