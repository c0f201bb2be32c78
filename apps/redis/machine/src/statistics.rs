//! The format of measurements, and the counters that add them up.
//!
//! Only one node executes a read, and durations differ between nodes. So a node appends its [`Record`]s to the reply,
//! the proxy adds its own, and the proxy sends the sums through the log. `INFO` shows only what is in the log.
//!
//! Invariants:
//! - S1. A measurement reaches the replicated state only as part of a log entry (M1).
//! - S2. A replicated counter decreases only with `CONFIG RESETSTAT`.

use std::collections::BTreeMap;

use crate::codec::{Coded, coded, put_bytes, take_bytes};

/// The longest trailer of a reply. A proxy must leave room for it beyond [`crate::wire::Head::reply_max`].
pub const TRAILER_MAX: usize = 16 << 10;

/// Set in the first byte of a reply that ends with records and their length in two bytes.
pub(crate) const HAS_TRAILER: u8 = 0x20;

/// Limits on the counters by name. Scripts can make up any number of error codes.
const COMMANDS_MAX: usize = 1_024;
const ERRORS_MAX: usize = 128;
const NAME_MAX: usize = 48;

/// A counter without a label. The order is part of the log's format.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Total {
    /// Keys that a reading command found.
    Hits,
    /// Keys that a reading command did not find.
    Misses,
    /// Accepted connections.
    Connections,
    /// Connections that were refused.
    RejectedConnections,
    /// Bytes received from clients.
    InputBytes,
    /// Bytes sent to clients.
    OutputBytes,
    /// Reads from clients' sockets.
    Reads,
    /// Writes to clients' sockets.
    Writes,
}
const TOTALS: usize = Total::Writes as usize + 1;

/// The counters of one command.
#[derive(Clone, Copy, Debug, Default)]
pub struct Calls {
    pub(crate) calls: u64,
    pub(crate) nanoseconds: u64,
    pub(crate) rejected: u64,
    pub(crate) failed: u64,
}
coded!(Calls: calls, nanoseconds, rejected, failed);

impl Calls {
    /// A call that was refused before it ran.
    pub const REJECTED: Self = Self { calls: 0, nanoseconds: 0, rejected: 1, failed: 0 };
    /// The failure of a call that was counted when it blocked.
    pub const FAILED_LATER: Self = Self { calls: 0, nanoseconds: 0, rejected: 0, failed: 1 };

    /// One call, with the code of its error if it had one.
    #[must_use]
    pub fn one(error: Option<&[u8]>) -> Self {
        match error {
            Some(b"NOAUTH" | b"NOPERM" | b"OOM" | b"READONLY") => Self::REJECTED,
            _ => Self { calls: 1, failed: error.is_some().into(), ..Self::default() },
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.calls = self.calls.saturating_add(other.calls);
        self.nanoseconds = self.nanoseconds.saturating_add(other.nanoseconds);
        self.rejected = self.rejected.saturating_add(other.rejected);
        self.failed = self.failed.saturating_add(other.failed);
    }
}

/// The code of the error that `reply` begins with.
#[must_use]
pub fn error_code(reply: &[u8]) -> Option<&[u8]> {
    let text = reply.strip_prefix(b"-")?;
    // As in Redis, an error without a code counts as ERR.
    let end = text.iter().take(32).position(|byte| b" \r".contains(byte));
    Some(end.filter(|&end| text[end] == b' ').map_or(b"ERR", |end| &text[..end]))
}

/// A command for the slow log.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SlowCommand {
    /// The client's ID.
    pub client: u64,
    /// The client's address. The proxy fills it in.
    pub address: String,
    /// The client's name. The proxy fills it in.
    pub name: String,
    /// Seconds since 1970.
    pub(crate) time: u64,
    pub(crate) microseconds: u64,
    pub(crate) words: Vec<Vec<u8>>,
}
coded!(SlowCommand: client, address, name, time, microseconds, words);

/// One measurement.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Record<'a> {
    /// An increment of the [`Total`] with this number.
    Total(usize, u64),
    /// Increments for the command with this name.
    Command(&'a [u8], Calls),
    /// An increment for the error with this code.
    Error(&'a [u8], u64),
    /// A server's random name, and its user and system CPU time since its start, in microseconds.
    Cpu(u64, (u64, u64)),
    /// An entry for the slow log.
    Slow(SlowCommand),
}

impl<'a> Record<'a> {
    /// Appends the encoded record.
    pub fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Total(total, count) => (0_u64, (*total, *count)).put(out),
            Self::Command(name, calls) => {
                out.push(1);
                put_bytes(out, name);
                calls.put(out);
            }
            Self::Error(code, count) => {
                out.push(2);
                put_bytes(out, code);
                count.put(out);
            }
            Self::Cpu(server, times) => (3_u64, (*server, *times)).put(out),
            Self::Slow(command) => {
                out.push(4);
                command.put(out);
            }
        }
    }

    /// Iterates over encoded records, up to the first malformed one.
    pub fn all(mut bytes: &'a [u8]) -> impl Iterator<Item = Self> {
        core::iter::from_fn(move || {
            let bytes = &mut bytes;
            Some(match bytes.split_off_first()? {
                0 => Self::Total(Coded::take(bytes)?, Coded::take(bytes)?),
                1 => Self::Command(take_bytes(bytes)?, Coded::take(bytes)?),
                2 => Self::Error(take_bytes(bytes)?, Coded::take(bytes)?),
                3 => Self::Cpu(Coded::take(bytes)?, Coded::take(bytes)?),
                4 => Self::Slow(Coded::take(bytes)?),
                _ => return None,
            })
        })
    }
}

/// Sums of the records that are increments.
#[derive(Debug, Default)]
pub struct Counters {
    totals: [u64; TOTALS],
    pub(crate) commands: BTreeMap<Vec<u8>, Calls>,
    pub(crate) errors: BTreeMap<Vec<u8>, u64>,
}

/// Updates the counter with this name. Ignores a new name if the map is full, or if the name would break a line of
/// `INFO`.
fn update<T: Default>(
    map: &mut BTreeMap<Vec<u8>, T>,
    max: usize,
    name: &[u8],
    change: impl FnOnce(&mut T),
) {
    let is_plain = |byte: &u8| byte.is_ascii_graphic() && !b":#,=".contains(byte);
    if let Some(counter) = map.get_mut(name) {
        change(counter);
    } else if map.len() < max && (1..=NAME_MAX).contains(&name.len()) && name.iter().all(is_plain) {
        change(map.entry(name.to_vec()).or_default());
    }
}

impl Counters {
    /// Adds to a counter.
    pub fn count(&mut self, total: Total, count: u64) {
        self.add(&Record::Total(total as usize, count));
    }

    /// Adds a record if it is an increment.
    #[inline]
    pub fn add(&mut self, record: &Record<'_>) {
        match *record {
            Record::Total(total, count) => {
                if let Some(sum) = self.totals.get_mut(total) {
                    *sum = sum.saturating_add(count);
                }
            }
            Record::Command(name, calls) => {
                update(&mut self.commands, COMMANDS_MAX, name, |sum| sum.add(calls));
            }
            Record::Error(code, count) => {
                // A code that gets no counter of its own still counts in the total.
                let mut rest = count;
                let mut add = |sum: &mut u64| *sum = sum.saturating_add(core::mem::take(&mut rest));
                update(&mut self.errors, ERRORS_MAX, code, &mut add);
                if rest > 0 {
                    update(&mut self.errors, ERRORS_MAX + 1, b"ERR", |sum| {
                        *sum = sum.saturating_add(rest);
                    });
                }
            }
            Record::Cpu(..) | Record::Slow(_) => {}
        }
    }

    /// The records that add up to these counters.
    pub fn records(&self) -> impl Iterator<Item = Record<'_>> {
        let totals = self.totals.iter().enumerate().filter(|(_, count)| **count > 0);
        totals
            .map(|(total, count)| Record::Total(total, *count))
            .chain(self.commands.iter().map(|(name, calls)| Record::Command(name, *calls)))
            .chain(self.errors.iter().map(|(code, count)| Record::Error(code, *count)))
    }

    pub(crate) fn total(&self, total: Total) -> u64 {
        self.totals[total as usize]
    }

    pub(crate) fn calls(&self) -> u64 {
        self.commands.values().fold(0, |sum, one| sum.saturating_add(one.calls))
    }
}

impl Coded for Counters {
    fn put(&self, out: &mut Vec<u8>) {
        self.totals.to_vec().put(out);
        self.commands.put(out);
        self.errors.put(out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let totals = Vec::<u64>::take(bytes)?.try_into().ok()?;
        Some(Self { totals, commands: Coded::take(bytes)?, errors: Coded::take(bytes)? })
    }
}

/// Marks the bytes of `reply` from `start` on as its trailer. Drops what exceeds [`TRAILER_MAX`].
pub(crate) fn end_trailer(reply: &mut Vec<u8>, start: usize) {
    reply.truncate(start + TRAILER_MAX - 2);
    if let Ok(len @ 1..) = u16::try_from(reply.len() - start) {
        reply.extend(len.to_be_bytes());
        reply[0] |= HAS_TRAILER;
    }
}

/// Splits a reply into its body and the records of its trailer, if it has one.
#[must_use]
pub fn split_trailer(reply: &[u8]) -> (&[u8], &[u8]) {
    let (rest, len) = match reply.split_last_chunk() {
        Some((rest, len)) if reply[0] & HAS_TRAILER != 0 => (rest, u16::from_be_bytes(*len)),
        _ => (reply, 0),
    };
    rest.split_at(rest.len().saturating_sub(len.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trailer_is_removed_and_other_replies_stay() {
        let mut counters = Counters::default();
        let (body, records) =
            split_trailer(b"\x20body\x00\x01\x07\x01\x03get\x02\x09\x00\x01\x00\x0c");
        Record::all(records).for_each(|record| counters.add(&record));
        assert_eq!(body, b"\x20body");
        assert_eq!(split_trailer(b"\x00body\x00\x01"), (&b"\x00body\x00\x01"[..], &[][..]));
        assert_eq!((counters.total(Total::Misses), counters.calls()), (7, 2));
    }

    #[test]
    fn made_up_error_codes_are_bounded_and_still_counted() {
        let mut counters = Counters::default();
        counters.add(&Record::Error(b"A:B", 1));
        (0..1_000).for_each(|code| counters.add(&Record::Error(format!("E{code}").as_bytes(), 1)));
        assert_eq!((counters.errors.len(), counters.errors.values().sum()), (128, 1_001_u64));
        assert_eq!(error_code(b"-oops\r\n+OK x"), Some(&b"ERR"[..]));
    }
}
