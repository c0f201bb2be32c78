//! The proxy's part in `maxmemory`. It forwards the keys that reads have used to the log, and it knows which commands
//! to refuse when a transaction queues them. It also carries measurements of real memory into the log.

use std::collections::BTreeMap;
use std::mem;
use std::time::{Duration, Instant};

use redis_machine::codec::Coded;
use redis_machine::memory::{MEASURE, Report, USED};

use crate::control::Control;

/// Uses wait this long for a client's write to travel with.
const DELAY: Duration = Duration::from_millis(100);

/// Uses are sent without delay at this size.
const BATCH_BYTES: usize = 16 << 10;

/// While the cluster accepts no writes, the uses of further keys are dropped at this size.
const PENDING_MAX: usize = 1 << 20;

/// A key's framing and count in a step.
const PAIR_BYTES: usize = 14;

#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// How often each key was read, by its database number and name.
    pending: BTreeMap<Vec<u8>, u64>,
    pending_bytes: usize,
    due: Option<Instant>,
    /// The uses in the step that is in flight.
    sent: BTreeMap<Vec<u8>, u64>,
    /// [`Report::refused`] of the latest reply.
    refused: Vec<u8>,
    /// The reply to the last [`MEASURE`].
    pub(crate) measurement: Vec<u8>,
}

impl Memory {
    /// Logs the last measurement, and asks for the next one.
    pub(crate) fn measure(&mut self, control: &mut Control) {
        if !control.awaits(MEASURE) {
            control.send(MEASURE, &[MEASURE.into(), mem::take(&mut self.measurement)], true);
        }
    }

    /// Takes in a reply's report, or its absence.
    pub(crate) fn receive(&mut self, report: Option<Vec<u8>>, now: Instant) {
        let Some(report) = report.and_then(|bytes| Report::take(&mut &bytes[..])) else {
            return self.refused.clear();
        };
        self.refused = report.refused;
        for (key, count) in report.used {
            if let Some(sum) = self.pending.get_mut(&key) {
                *sum = sum.saturating_add(count);
            } else if self.pending_bytes < PENDING_MAX {
                self.pending_bytes += key.len() + PAIR_BYTES;
                self.pending.insert(key, count);
                self.due.get_or_insert(now + DELAY);
            }
        }
    }

    /// Sends the uses if they are due, or if a write is about to leave anyway. Returns when to call it again.
    pub(crate) fn forward(
        &mut self,
        control: &mut Control,
        has_write: bool,
        now: Instant,
    ) -> Option<Instant> {
        if (self.due.is_none() && self.sent.is_empty()) || control.awaits(USED) {
            return None;
        }
        self.sent.clear();
        if self.due? > now && !has_write && self.pending_bytes < BATCH_BYTES {
            return self.due;
        }
        (self.sent, self.pending_bytes, self.due) = (mem::take(&mut self.pending), 0, None);
        let pairs =
            self.sent.iter().flat_map(|(key, count)| [key.clone(), count.to_string().into()]);
        control.send(USED, &[USED.into()].into_iter().chain(pairs).collect::<Vec<_>>(), true);
        None
    }

    /// The step that records a key's uses at once, if the log may lack some.
    pub(crate) fn take_uses_of(&mut self, db: u8, name: &[u8]) -> Option<[Vec<u8>; 3]> {
        let key = [&[db], name].concat();
        let count = self.pending.remove(&key).or(self.sent.get(&key).map(|_| 0))?;
        Some([USED.into(), key, count.to_string().into()])
    }

    /// Whether the cluster was out of memory in its latest reply.
    pub(crate) fn is_full(&self) -> bool {
        !self.refused.is_empty()
    }

    /// Whether the cluster would have refused this command then.
    pub(crate) fn refuses(&self, name: &str) -> bool {
        self.refused.split(|&byte| byte == b' ').any(|refused| refused == name.as_bytes())
    }
}
