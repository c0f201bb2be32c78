//! The last resort for memory that the size model misses (rules 4).
//!
//! A node returns a [`Measurement`] of its server to a proxy, and the proxy sends it back in a write. Only then does it
//! affect the ledger (L1).

use super::size::{BASE, share};
use crate::codec::coded;
use crate::server::Server;

/// The server's buffers may take this much without counting.
const BUFFERS: u64 = 4 << 20;

/// Proxies renew the measurement every second. It lapses if only proxies of an older release remain.
const VALID_US: u64 = 30_000_000;

/// One server's allocated bytes and the accounted bytes, at one position in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Measurement {
    pub(crate) log_us: u64,
    accounted: u64,
    allocated: u64,
}
coded!(Measurement: log_us, accounted, allocated);

fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// The anonymous resident memory of this process, or 0 if it is unknown.
pub(crate) fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    field(&status, "RssAnon:").unwrap_or(0) << 10
}

impl Measurement {
    /// Takes the figure that a standalone server limits. Resident memory would not do, because it can stay high after
    /// keys are deleted. `None` while deleted values are being freed in the background.
    pub(crate) fn of(server: &Server, accounted: u64, log_us: u64) -> Option<Self> {
        let info = server.ask(&[b"info", b"memory"]);
        let info = String::from_utf8_lossy(info.bytes());
        let clients = field(&info, "mem_clients_normal:")?;
        let allocated = field(&info, "used_memory:")?.saturating_sub(clients);
        let is_settled = field(&info, "lazyfree_pending_objects:")? == 0;
        is_settled.then_some(Self { log_us, accounted, allocated })
    }

    pub(crate) fn is_valid_at(&self, log_us: u64) -> bool {
        log_us.checked_sub(self.log_us).is_some_and(|age_us| age_us < VALID_US)
    }

    /// The least that counts toward the limit when the account stands at `accounted`.
    ///
    /// Removed data is assumed to free its share of the allocated memory, so eviction ends before the next measurement.
    /// Only four fifths count, so the measurement has no effect while the model is roughly right.
    pub(crate) fn floor(&self, accounted: u64) -> u64 {
        let allocated = match accounted.checked_sub(self.accounted) {
            Some(added) => self.allocated.saturating_add(added),
            None => share(self.allocated, accounted - BASE, self.accounted - BASE),
        };
        allocated.saturating_sub(BUFFERS) / 5 * 4
    }
}
