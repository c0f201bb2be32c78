//! The size of a stream.
//!
//! Only the server knows how many entries an approximate trim will remove, so they cannot be read beforehand. A stream
//! is therefore recorded as runs of consecutive entries. A trim removes whole runs exactly, and a part of a run by its
//! mean. The error is less than [`RUN_BYTES`], and it ends with that run.
//!
//! The server frees a deleted entry only with the last entry of its block. With rules 4, a run has the size of such a
//! block, and likewise keeps the bytes of its deleted entries.

use std::collections::BTreeMap;

use super::size::{FIRST_PAGE, next_page, share};
use crate::codec::{Coded, coded};
use crate::resp::{Value, integer};
use crate::rules;
use crate::server::Server;

const RUN_BYTES: u64 = 16 << 10;
/// The default of `stream-node-max-bytes`.
const BLOCK_BYTES: u64 = 4 << 10;

/// The ID, flags and lengths of an entry, and the header of each field and value.
const ENTRY: u64 = 8;
const WORD: u64 = 1;
const GROUP: u64 = 256;
const CONSUMER: u64 = 192;
const PENDING: u64 = 96;

pub(super) type Id = (u64, u64);

pub(super) fn parse_id(text: &[u8]) -> Option<Id> {
    let text = str::from_utf8(text).ok()?;
    let (time, sequence) = text.split_once('-').unwrap_or((text, "0"));
    Some((time.parse().ok()?, sequence.parse().ok()?))
}

/// The size of an entry with these fields and values.
pub(super) fn entry_size<'a>(words: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    words.into_iter().fold(ENTRY, |sum, word| sum + WORD + word.len() as u64)
}

/// The ID and size of each entry in a reply to `XRANGE`.
fn entries(reply: &Value) -> impl Iterator<Item = (Id, u64)> {
    reply.elements().iter().filter_map(|entry| {
        let words = entry.at(1).elements().iter().map(Value::bytes);
        Some((parse_id(entry.at(0).bytes())?, entry_size(words)))
    })
}

/// The ID and size of an entry, if it exists.
pub(super) fn find(server: &Server, name: &[u8], (time, sequence): Id) -> Option<(Id, u64)> {
    let id = format!("{time}-{sequence}");
    entries(&server.ask(&[b"xrange", name, id.as_bytes(), id.as_bytes()])).next()
}

/// The sum of a field over a reply to `XINFO GROUPS` or `XINFO CONSUMERS`.
fn total(reply: &Value, field: &str) -> u64 {
    let numbers = reply.elements().iter().filter_map(|one| integer(one.field(field).bytes()));
    numbers.map(i64::unsigned_abs).sum()
}

/// The size of a group's consumers and their pending entries.
pub(super) fn consumers_size(server: &Server, name: &[u8], group: &[u8]) -> u64 {
    let all = server.ask(&[b"xinfo", b"consumers", name, group]);
    all.elements().len() as u64 * CONSUMER + total(&all, "pending") * PENDING
}

#[derive(Clone, Copy, Debug, Default)]
struct Groups {
    /// The size of the consumer groups and their pending entries.
    bytes: u64,
    /// With rules 4: listing all groups costs more than listing the consumers of an average group twice.
    are_many: bool,
}

/// The flag is the highest bit, so that the encoding of rules 3 stays valid.
impl Coded for Groups {
    fn put(&self, out: &mut Vec<u8>) {
        (self.bytes | u64::from(self.are_many) << 63).put(out);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        u64::take(bytes).map(|it| Self { bytes: it & (u64::MAX >> 1), are_many: it >> 63 == 1 })
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Run {
    count: u64,
    bytes: u64,
}
coded!(Run: count, bytes);

#[derive(Debug, Default)]
pub(super) struct Stream {
    /// By the ID of the entry that began the run.
    runs: BTreeMap<Id, Run>,
    /// The sums over all runs.
    all: Run,
    groups: Groups,
}
coded!(Stream: runs, all, groups);

impl Stream {
    pub(super) fn measure(server: &Server, name: &[u8]) -> Self {
        let (mut stream, mut from, mut count) = (Self::default(), b"-".to_vec(), FIRST_PAGE);
        loop {
            let (limit, before) = (count.to_string(), stream.all);
            let page = server.ask(&[b"xrange", name, &from, b"+", b"count", limit.as_bytes()]);
            entries(&page).for_each(|(id, size)| stream.append(size, || id));
            let is_full = stream.all.count - before.count == count;
            let Some(last) = page.elements().last().filter(|_| is_full) else { break };
            from = [b"(", last.at(0).bytes()].concat();
            count = next_page(count, stream.all.bytes - before.bytes);
        }
        stream.measure_groups(server, name);
        stream
    }

    pub(super) fn measure_groups(&mut self, server: &Server, name: &[u8]) {
        let all = server.ask(&[b"xinfo", b"groups", name]);
        let (count, consumers) = (all.elements().len() as u64, total(&all, "consumers"));
        self.groups = Groups {
            bytes: count * GROUP + consumers * CONSUMER + total(&all, "pending") * PENDING,
            are_many: rules::at_least(4) && count > 8 && count > 2 * consumers / count,
        };
    }

    pub(super) fn has_many_groups(&self) -> bool {
        self.groups.are_many
    }

    /// Takes a group's [`consumers_size`] before and after a command.
    pub(super) fn resize_group(&mut self, before: u64, after: u64) {
        self.groups.bytes = (self.groups.bytes + after).saturating_sub(before);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.all.bytes + self.groups.bytes
    }

    /// Records the entry that `XADD` has just added.
    pub(super) fn add(&mut self, server: &Server, name: &[u8], size: u64) {
        self.append(size, || {
            let last = server.ask(&[b"xrevrange", name, b"+", b"-", b"count", b"1"]);
            // If the same command has trimmed all entries, all runs are about to be removed.
            entries(&last).next().map_or((u64::MAX, u64::MAX), |(id, _)| id)
        });
    }

    fn append(&mut self, size: u64, id: impl FnOnce() -> Id) {
        let most = if rules::at_least(4) { BLOCK_BYTES } else { RUN_BYTES };
        let run = match self.runs.last_entry().filter(|run| run.get().bytes + size <= most) {
            Some(run) => run.into_mut(),
            None => self.runs.entry(id()).or_default(),
        };
        for run in [run, &mut self.all] {
            run.count += 1;
            run.bytes += size;
        }
    }

    pub(super) fn delete(&mut self, id: Id, size: u64) {
        if let Some((&first, _)) = self.runs.range(..=id).next_back() {
            self.shrink(first, 1, if rules::at_least(4) { 0 } else { size });
        }
    }

    /// Removes the oldest entries until `len` are left.
    pub(super) fn trim(&mut self, len: u64) {
        while let Some((&first, run)) = self.runs.first_key_value().filter(|_| self.all.count > len)
        {
            let count = run.count.min(self.all.count - len);
            self.shrink(first, count, share(run.bytes, count, run.count));
        }
    }

    fn shrink(&mut self, first: Id, count: u64, bytes: u64) {
        let Some(mut run) = self.runs.remove(&first) else { return };
        let bytes = if count == run.count { run.bytes } else { bytes.min(run.bytes) };
        for run in [&mut run, &mut self.all] {
            run.count -= count;
            run.bytes -= bytes;
        }
        if run.count > 0 {
            self.runs.insert(first, run);
        }
    }
}
