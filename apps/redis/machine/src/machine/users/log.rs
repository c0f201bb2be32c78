//! `ACL LOG`: recent denied commands and failed logins. It is replicated, so all nodes give the same reply.

use crate::Bytes;
use crate::codec::coded;
use crate::resp::Value;

/// An event is counted in an equal entry if that is among the newest few, and was updated recently.
const GROUPED_ENTRIES: usize = 10;
const GROUPED_US: u64 = 60_000_000;

#[derive(Debug, Eq, PartialEq)]
pub(super) struct Event {
    pub(super) reason: String,
    pub(super) context: String,
    pub(super) object: Bytes,
    pub(super) user: Bytes,
}
coded!(Event: reason, context, object, user);

#[derive(Debug)]
struct Entry {
    event: Event,
    count: usize,
    /// The log time and the client of the latest occurrence.
    log_us: u64,
    client: Bytes,
}
coded!(Entry: event, count, log_us, client);

#[derive(Debug)]
pub(super) struct Log {
    /// Oldest first.
    entries: Vec<Entry>,
    /// `acllog-max-len`.
    pub(super) len_max: usize,
}
coded!(Log: entries, len_max);

impl Default for Log {
    fn default() -> Self {
        Self { entries: Vec::new(), len_max: 128 }
    }
}

impl Log {
    pub(super) fn add(&mut self, event: Event, client: Bytes, log_us: u64) {
        let mut newest = self.entries.iter().enumerate().rev().take(GROUPED_ENTRIES);
        let equal = newest.find(|(_, old)| old.event == event && log_us < old.log_us + GROUPED_US);
        let before = equal.map(|(at, _)| at).map_or(0, |at| self.entries.remove(at).count);
        self.entries.push(Entry { event, count: before + 1, log_us, client });
        self.entries.drain(..self.entries.len().saturating_sub(self.len_max));
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }

    /// The newest `count` entries.
    pub(super) fn reply(&self, count: usize, log_us: u64, resp3: bool) -> Value {
        let text = |bytes: &[u8]| Value::String(bytes.to_vec());
        let show = |entry: &Entry| {
            let age_ms = log_us.saturating_sub(entry.log_us) / 1_000;
            let age = format!("{}.{:03}", age_ms / 1_000, age_ms % 1_000).into_bytes();
            let fields = [
                ("count", Value::number(entry.count)),
                ("reason", text(entry.event.reason.as_bytes())),
                ("context", text(entry.event.context.as_bytes())),
                ("object", text(&entry.event.object)),
                ("username", text(&entry.event.user)),
                ("age-seconds", if resp3 { Value::Line(b',', age) } else { Value::String(age) }),
                ("client-info", text(&entry.client)),
            ];
            let pairs = fields.into_iter().flat_map(|(name, value)| [text(name.as_bytes()), value]);
            Value::Many(if resp3 { b'%' } else { b'*' }, pairs.collect())
        };
        Value::Many(b'*', self.entries.iter().rev().take(count).map(show).collect())
    }
}
