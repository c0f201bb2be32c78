//! Scans and random choices that are equal on all nodes, and whose cost does not grow with the table (M1, rules 3).
//!
//! Each key, field or member has a *position*: the low 32 bits of its hash, reversed. A page consists of the next
//! `COUNT` elements by position, and a cursor encodes a position. A random choice looks at a narrow range of positions.
//!
//! Invariants:
//! - P1. A result depends only on the elements. It never depends on the size or the encoding of the server's table.
//! - P2. An element's position never changes. A scan therefore returns each element at most once, and returns every
//!   element that exists from its start to its end.
//! - P3. The server's own scan also advances by position, so it can fetch a range without an index. This is checked
//!   before its first use. On a server with another order, each range costs a full scan and has the same result.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;

use crate::commands::is_option;
use crate::resp::{Value, integer};
use crate::server::Server;
use crate::{Bytes, DATABASES, budget, chance, glob, siphash};

/// The hash key that a server derives when its random source returns zeros, as [`crate::preload`] arranges.
const SEED: [u64; 2] = [0x8488_92ba_0a18_75f3, 0x5a71_a8e4_9b91_f101];

/// The end of all positions.
const END: u64 = 1 << 32;

/// Redis returns a compactly encoded collection in one page. By default, those have up to this many elements.
const ONE_PAGE: usize = 512;

/// A table of this size is read completely.
const TINY: usize = 64;

/// The largest `COUNT` that is passed to the server.
const FETCH_MAX: usize = 1 << 16;

/// A random choice looks at a range that holds [`EXPECTED`] elements on average, and picks one of [`SLOTS`] slots. It
/// tries again if that slot is empty. The choice is uniform, except in the 2 % of ranges that have more elements.
const EXPECTED: usize = 4;
const SLOTS: usize = 8;
const MISSES_MAX: usize = 64;

thread_local! {
    /// Whether the server scans by position (P3), for each [`Kind`].
    static IS_ORDERED: Cell<[Option<bool>; 4]> = const { Cell::new([None; 4]) };
    /// The keys that the current entry has set with an absolute expiry, and how many were checked in each database.
    static DATED: RefCell<(Vec<Bytes>, [usize; DATABASES as usize])> = RefCell::default();
}

fn position(name: &[u8]) -> u64 {
    position_of_cursor(siphash::hash::<1, 2>(SEED, name))
}

fn position_of_cursor(cursor: u64) -> u64 {
    cursor.reverse_bits() >> 32
}

/// [`END`] becomes the cursor 0.
fn cursor(position: u64) -> Bytes {
    (position << 32).reverse_bits().to_string().into_bytes()
}

/// Called at the start of each entry.
pub(crate) fn begin_entry() {
    DATED.take();
}

/// Called before `SET`, with its arguments after the command name.
pub(crate) fn before_set<'a>(mut words: impl Iterator<Item = &'a [u8]>) {
    if let Some(name) = words.next()
        && words.skip(1).any(|word| is_option(word, "pxat") || is_option(word, "exat"))
    {
        DATED.with_borrow_mut(|(names, _)| names.push(name.to_vec()));
    }
}

/// Like [`before_set`], for `MSETEX`.
pub(crate) fn before_msetex<'a>(mut words: impl Iterator<Item = &'a [u8]>) {
    let count = words.next().and_then(|count| integer(count)?.try_into().ok()).unwrap_or(0);
    DATED.with_borrow_mut(|(names, _)| {
        names.extend(words.step_by(2).take(count).map(<[u8]>::to_vec))
    });
}

/// Called when keys may have moved to another database.
pub(crate) fn databases_changed() {
    DATED.with_borrow_mut(|(_, checked)| checked.fill(0));
}

/// `SET` can store a key that has already expired. The server's scan deletes such a key when it passes it, and nodes
/// scan different amounts beyond a page (P1).
fn delete_expired(server: &Server) {
    let db = usize::from(server.db());
    let unchecked = DATED.with_borrow_mut(|(names, checked)| {
        names[std::mem::replace(&mut checked[db], names.len())..].to_vec()
    });
    for name in unchecked {
        server.look(&name);
    }
}

/// What a table contains.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Kind {
    Keys,
    Set,
    Hash,
    SortedSet,
}

impl Kind {
    /// The commands that scan and count.
    fn commands(self) -> (&'static str, &'static str) {
        match self {
            Self::Keys => ("scan", "dbsize"),
            Self::Set => ("sscan", "scard"),
            Self::Hash => ("hscan", "hlen"),
            Self::SortedSet => ("zscan", "zcard"),
        }
    }

    pub(crate) fn scanned_by(command: &str) -> Option<Self> {
        let all = [Self::Keys, Self::Set, Self::Hash, Self::SortedSet];
        all.into_iter().find(|kind| kind.commands().0 == command)
    }

    fn has_values(self) -> bool {
        matches!(self, Self::Hash | Self::SortedSet)
    }
}

#[derive(Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Element {
    position: u64,
    name: Value,
    value: Option<Value>,
}

/// The keys of the selected database, or the elements of one key.
pub(crate) struct Table<'a> {
    server: &'a Server,
    kind: Kind,
    key: Option<&'a [u8]>,
    pub(crate) len: usize,
}

impl<'a> Table<'a> {
    /// `key` is ignored for [`Kind::Keys`].
    pub(crate) fn open(server: &'a Server, kind: Kind, key: &'a [u8]) -> Self {
        let key = (kind != Kind::Keys).then_some(key);
        if key.is_none() {
            delete_expired(server);
        }
        let words: Vec<&[u8]> = [kind.commands().1.as_bytes()].into_iter().chain(key).collect();
        let len = integer(server.ask(&words).bytes()).and_then(|len| len.try_into().ok());
        Self { server, kind, key, len: len.unwrap_or(0) }
    }

    /// One page of the server's own scan, and the position at which it ends.
    fn fetch(&self, from: u64, count: usize) -> (Vec<Element>, u64) {
        let (cursor, count) = (cursor(from), count.min(FETCH_MAX).to_string());
        let (elements, next) = self.fetch_at(&cursor, &count);
        let next = integer(&next).map_or(0, |next| position_of_cursor(next.cast_unsigned()));
        (elements, if next == 0 { END } else { next })
    }

    fn fetch_at(&self, cursor: &[u8], count: &str) -> (Vec<Element>, Bytes) {
        let front = [self.kind.commands().0.as_bytes()].into_iter().chain(self.key);
        let words: Vec<&[u8]> = front.chain([cursor, b"count", count.as_bytes()]).collect();
        let Value::Many(_, mut reply) = self.server.ask(&words) else { return Default::default() };
        let Some(Value::Many(_, values)) = reply.pop() else { return Default::default() };
        let (mut values, mut elements) = (values.into_iter(), Vec::new());
        while let Some(name) = values.next() {
            let value = if self.kind.has_values() { values.next() } else { None };
            elements.push(Element { position: position(name.bytes()), name, value });
        }
        (elements, reply.pop().map(|next| next.bytes().to_vec()).unwrap_or_default())
    }

    /// P3. Scans until a coincidence has a probability below 2^-64. A compact encoding proves nothing.
    fn is_ordered(&self) -> bool {
        let mut known = IS_ORDERED.get();
        let (verdict, mut from, mut bits) = (&mut known[self.kind as usize], 0, 0);
        while verdict.is_none() && from < END {
            let (elements, next) = self.fetch(from, 8);
            if next <= from || elements.iter().any(|one| !(from..next).contains(&one.position)) {
                *verdict = Some(false);
            } else {
                bits += elements.len() * (END / (next - from)).ilog2() as usize;
                (*verdict, from) = ((bits >= 64).then_some(true), next);
            }
        }
        IS_ORDERED.set(known);
        known[self.kind as usize] == Some(true)
    }

    /// The first `count` elements in a range of positions, and any more at the position of the last one. `expected` is
    /// the likely size of the result.
    fn first(&self, range: Range<u64>, count: usize, expected: usize) -> Vec<Element> {
        let mut found = Vec::new();
        if self.len > TINY && self.is_ordered() {
            let mut from = range.start;
            while from < range.end && found.len() < count {
                let (elements, next) = self.fetch(from, expected);
                let covered = from..next.min(range.end);
                found.extend(elements.into_iter().filter(|one| covered.contains(&one.position)));
                from = next.max(from + 1);
            }
        } else {
            let mut cursor = b"0".to_vec();
            loop {
                let (elements, next) = self.fetch_at(&cursor, "1000");
                found.extend(elements.into_iter().filter(|one| range.contains(&one.position)));
                if matches!(&next[..], b"0" | b"") {
                    break;
                }
                cursor = next;
            }
        }
        found.sort_unstable();
        found.dedup();
        if let Some(last) = found.get(count - 1).map(|one| one.position) {
            found.truncate(found.partition_point(|one| one.position <= last));
        }
        found
    }

    /// Chooses `count` elements at random. Without `may_repeat`, it returns at most the whole table.
    pub(crate) fn draw(&self, count: usize, may_repeat: bool) -> Vec<Value> {
        let (mut drawn, mut taken, mut misses) = (Vec::new(), BTreeSet::new(), 0);
        let is_sparse = self.len > TINY && count < self.len / SLOTS;
        let (ranges, mut from) = (self.len / EXPECTED, 0);
        while is_sparse && drawn.len() < count && misses < MISSES_MAX {
            let start = |range: usize| END * range as u64 / ranges as u64;
            let range = chance::below(ranges);
            from = start(range);
            let near = self.first(from..start(range + 1), usize::MAX, EXPECTED);
            let slot = chance::below(near.len().max(SLOTS));
            match near.into_iter().nth(slot) {
                Some(one) if may_repeat || taken.insert(one.name.clone()) => {
                    drawn.push(one.name);
                    misses = 0;
                }
                _ => misses += 1,
            }
        }
        if drawn.len() < count {
            // A scan that deletes leaves a gap in the positions. The choice is then among the elements behind it.
            let wanted = if is_sparse { count + SLOTS } else { usize::MAX };
            let mut rest = self.first(from..END, wanted, wanted);
            if rest.len() < wanted && from > 0 {
                rest.extend(self.first(0..from, wanted, wanted));
            }
            rest.retain(|one| !taken.contains(&one.name));
            let ranks = chance::ranks(rest.len(), count - drawn.len(), may_repeat);
            drawn.extend(ranks.into_iter().filter_map(|rank| Some(rest.get(rank)?.name.clone())));
        }
        drawn
    }
}

/// The arguments of a scan after its cursor.
struct Options<'a> {
    count: usize,
    pattern: &'a [u8],
    type_name: Option<&'a [u8]>,
    omits_values: bool,
}

impl<'a> Options<'a> {
    fn parse(mut words: &[&'a [u8]]) -> Option<Self> {
        let mut options = Self { count: 10, pattern: b"*", type_name: None, omits_values: false };
        while let Some(word) = words.split_off_first() {
            let is = |option| is_option(word, option);
            if is("novalues") || is("noscores") {
                options.omits_values = true;
            } else if is("count") {
                let count = integer(words.split_off_first()?).filter(|&count| count > 0)?;
                options.count = count.try_into().ok()?;
            } else if is("match") {
                options.pattern = words.split_off_first()?;
            } else if is("type") {
                options.type_name = Some(words.split_off_first()?);
            } else {
                return None;
            }
        }
        Some(options)
    }

    fn accept(&self, server: &Server, name: &[u8]) -> bool {
        let has_type = |wanted| server.ask(&[b"type", name]).bytes().eq_ignore_ascii_case(wanted);
        (self.pattern == b"*" || glob::matches(self.pattern, name))
            && self.type_name.is_none_or(has_type)
    }
}

/// `SCAN`, `SSCAN`, `HSCAN` or `ZSCAN`. As in Redis, `MATCH` and `TYPE` filter a page after it has been cut.
pub(crate) fn scan(server: &Server, kind: Kind, words: &[&[u8]]) -> Value {
    let (table, at) = (Table::open(server, kind, words[1]), 1 + usize::from(kind != Kind::Keys));
    let options = Options::parse(&words[at + 1..]);
    // The server validates the arguments, on the shortest possible page.
    let shortest: &[&[u8]] = if options.is_some() { &[b"count", b"1"] } else { &[] };
    let checked = server.ask(&[words, shortest].concat());
    if checked.is_error() || table.len == 0 && kind != Kind::Keys {
        return checked;
    }
    let Some(options) = options else { return Value::error("ERR syntax error") };
    let given = String::from_utf8_lossy(words[at]).trim().parse::<i128>().unwrap_or(0);
    let from = position_of_cursor(u64::try_from(given & i128::from(u64::MAX)).unwrap_or(0));
    let fits = table.len <= options.count || (kind != Kind::Keys && table.len <= ONE_PAGE);
    let count = if fits { usize::MAX } else { options.count };
    let mut page = table.first(from..END, count, count);
    budget::spend(page.len() as u64 * budget::ELEMENT);
    let next = page.get(count - 1).map_or(END, |last| last.position + 1);
    page.retain(|one| options.accept(server, one.name.bytes()));
    page.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    let mut values = Vec::new();
    for Element { name, value, .. } in page {
        let value = value.filter(|_| !options.omits_values).map(|value| match kind {
            // How a scan prints a score depends on how the set is stored.
            Kind::SortedSet => server.ask(&[b"zscore", words[1], name.bytes()]),
            _ => value,
        });
        values.extend([name].into_iter().chain(value));
    }
    Value::Many(b'*', vec![Value::String(cursor(next)), Value::Many(b'*', values)])
}
