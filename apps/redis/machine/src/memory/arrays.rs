//! The size of an array of Redis 8.8 (rules 5).

use std::ops::RangeInclusive;

use super::change::{Change, within};
use super::size::{FIRST_PAGE, Tally, next_page};
use crate::resp::integer;
use crate::server::Server;

/// All valid indexes.
pub(crate) const ALL: RangeInclusive<u64> = 0..=u64::MAX - 1;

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
        "ardelrange" => return Some(Change::Loss(bytes_in(server, key, &indexes(1)?))),
        _ => return None,
    };
    let changed: Vec<String> = changed.iter().map(u64::to_string).collect();
    Some(within(server, b"armget", key, changed.iter().map(String::as_bytes)))
}

/// The bytes in ranges that are given as pairs of ends, and that may overlap.
fn bytes_in(server: &Server, name: &[u8], ends: &[u64]) -> u64 {
    let ranges = ends.chunks_exact(2).map(|ends| (ends[0].min(ends[1]), ends[0].max(ends[1])));
    let (mut ranges, mut from, mut tally) = (ranges.collect::<Vec<_>>(), 0, Tally::default());
    ranges.sort_unstable();
    for (first, last) in ranges {
        for_each(server, name, first.max(from)..=last, |_, value| tally.add(value));
        from = from.max(last.saturating_add(1));
    }
    tally.bytes
}

pub(super) fn measure(server: &Server, name: &[u8]) -> Tally {
    let mut tally = Tally::default();
    for_each(server, name, ALL, |_, value| tally.add(value));
    tally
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
