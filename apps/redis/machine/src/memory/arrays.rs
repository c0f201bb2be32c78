//! The size of an array of Redis 8.8 (rules 5).
//!
//! The size follows from the indexes and values alone. The server's real layout depends on the array's history, and
//! so differs after a snapshot.

use std::ops::RangeInclusive;

use super::change::Change;
use super::size::{FIRST_PAGE, Tally, next_page};
use crate::resp::integer;
use crate::server::Server;

/// All valid indexes.
pub(crate) const ALL: RangeInclusive<u64> = 0..=u64::MAX - 1;

/// The server allocates a slice for each run of this many indexes that has an element.
const SLICE_INDEXES: u64 = 4_096;
/// A slice with more elements has a slot for every index between its first and its last one.
const SPARSE_ELEMENTS_MAX: u64 = 10;
const SLICE_HEADER: u64 = 64;
/// The bytes of a slot, and of a pointer to a slice.
const SLOT: u64 = 8;
/// The pointers to slices are allocated in blocks. Only the first block grows gradually.
const BLOCK_SLICES: u64 = 2_048;

fn index(word: &[u8]) -> Option<u64> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// What a command is about to do to an array. `words` follow its key. `None` if the array must be measured again.
pub(super) fn expect(server: &Server, name: &str, key: &[u8], words: &[&[u8]]) -> Option<Change> {
    let number = |command: &[u8]| index(server.ask(&[command, key]).bytes());
    let indexes =
        |step| words.iter().step_by(step).map(|word| index(word)).collect::<Option<Vec<_>>>();
    let count = words.len() as u64;
    let changed: Vec<u64> = match name {
        "arseek" => Vec::new(),
        "ardel" => indexes(1)?,
        "armset" => indexes(2)?,
        "arset" => {
            index(words[0]).and_then(|first| Some(first..first.checked_add(count - 1)?))?.collect()
        }
        "arinsert" => {
            number(b"arnext").and_then(|next| Some(next..next.checked_add(count)?))?.collect()
        }
        "arring" => {
            let size = u64::try_from(integer(words[0])?).ok().filter(|&size| size > 0)?;
            let (next, len) = (number(b"arnext")?, number(b"arlen")?);
            // Otherwise the server may rearrange the ring for a new size.
            let keeps_shape = (len == size && next <= size) || (len < size && next == len);
            keeps_shape.then(|| (next..next + count - 1).map(|at| at % size).collect())?
        }
        "ardelrange" => {
            let ends = indexes(1)?;
            let (pairs, _) = ends.as_chunks();
            let ranges = pairs.iter().map(|&[one, other]| one.min(other)..=one.max(other));
            return Some(change_in(server, key, ranges.collect()));
        }
        _ => return None,
    };
    Some(change_in(server, key, changed.into_iter().map(|index| index..=index).collect()))
}

/// `ranges` may overlap.
fn change_in(server: &Server, key: &[u8], mut ranges: Vec<RangeInclusive<u64>>) -> Change {
    ranges.sort_unstable_by_key(|range| *range.start());
    ranges.dedup_by(|next, merged| {
        let touches = *next.start() <= merged.end().saturating_add(1);
        if touches {
            *merged = *merged.start()..=*merged.end().max(next.end());
        }
        touches
    });
    let before = measure_in(server, key, &ranges).bytes;
    Change::Indexes(ranges, before)
}

pub(super) fn measure(server: &Server, name: &[u8]) -> Tally {
    measure_in(server, name, &[ALL])
}

/// The elements in sorted, disjoint ranges. The bytes include the slices and blocks that overlap those ranges.
pub(super) fn measure_in(server: &Server, name: &[u8], ranges: &[RangeInclusive<u64>]) -> Tally {
    let (array, mut tally) = (Array { server, name }, Tally::default());
    for range in ranges {
        for_each(server, name, range.clone(), |_, value| tally.add(value));
    }
    array.for_each_run(ranges, SLICE_INDEXES, |first, end| {
        tally.bytes += array.slice_size(first, end);
    });
    array.for_each_run(ranges, SLICE_INDEXES * BLOCK_SLICES, |first, end| {
        tally.bytes += array.block_size(first, end);
    });
    tally
}

struct Array<'a> {
    server: &'a Server,
    name: &'a [u8],
}

impl Array<'_> {
    /// The index of the first element on the way from `from` to `to`, in either direction.
    fn find(&self, from: u64, to: u64) -> Option<u64> {
        let [from, to] = [from, to].map(|it| it.to_string());
        // Every value matches. Unlike `ARSCAN`, this copies none.
        let (from, to) = (from.as_bytes(), to.as_bytes());
        let words = [b"argrep", self.name, from, to, b"match", b"", b"limit", b"1"];
        index(self.server.ask(&words).elements().first()?.bytes())
    }

    /// Visits each aligned run of `len` indexes that overlaps `ranges` and has an element. `visit` gets the index of
    /// its first element, and the run's last index.
    fn for_each_run(
        &self,
        ranges: &[RangeInclusive<u64>],
        len: u64,
        mut visit: impl FnMut(u64, u64),
    ) {
        let end_of_run = |index: u64| (index / len * len + (len - 1)).min(*ALL.end());
        let mut from = 0;
        for range in ranges {
            let to = end_of_run(*range.end());
            from = from.max(range.start() / len * len);
            while from <= to
                && let Some(first) = self.find(from, to)
            {
                visit(first, end_of_run(first));
                from = end_of_run(first) + 1;
            }
            from = from.max(to + 1);
        }
    }

    fn slice_size(&self, first: u64, end: u64) -> u64 {
        let last = self.find(end, first).unwrap_or(first);
        let [from, to] = [first, last].map(|it| it.to_string());
        let used = self.server.ask(&[b"arop", self.name, from.as_bytes(), to.as_bytes(), b"used"]);
        let count = index(used.bytes()).unwrap_or(1);
        let slots = if count > SPARSE_ELEMENTS_MAX { last - first + 1 } else { count };
        SLICE_HEADER + SLOT * slots
    }

    fn block_size(&self, first: u64, end: u64) -> u64 {
        if first >= SLICE_INDEXES * BLOCK_SLICES {
            return SLOT * BLOCK_SLICES;
        }
        SLOT * (self.find(end, first).unwrap_or(first) / SLICE_INDEXES)
    }
}

/// Visits the index and the value of each element in a range.
pub(crate) fn for_each(
    server: &Server,
    name: &[u8],
    range: RangeInclusive<u64>,
    mut visit: impl FnMut(&[u8], &[u8]),
) {
    let ((mut first, last), mut count) = (range.into_inner(), FIRST_PAGE);
    while first <= last {
        let (numbers, mut bytes) = ([first, last, count].map(|it| it.to_string()), 0);
        let [from, to, limit] = numbers.each_ref().map(String::as_bytes);
        let page = server.ask(&[b"arscan", name, from, to, b"limit", limit]);
        for pair in page.elements() {
            visit(pair.at(0).bytes(), pair.at(1).bytes());
            bytes += pair.at(1).bytes().len() as u64;
        }
        let end = page.elements().last().filter(|_| page.elements().len() as u64 == count);
        let Some(end) = end.and_then(|pair| index(pair.at(0).bytes())) else { return };
        (first, count) = (end + 1, next_page(count, bytes));
    }
}
