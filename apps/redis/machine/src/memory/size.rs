//! The size model: the bytes that a key counts toward `maxmemory`.
//!
//! The constants follow the data structures of Redis 7.0 with jemalloc. They are part of the rules, because a change
//! would make nodes evict different keys.

use crate::codec::{Coded, coded};
use crate::resp::integer;
use crate::server::Server;

/// An empty server.
pub(super) const BASE: u64 = 800 << 10;

/// The server's table entry and object, and the ledger's two tree entries.
const KEY: u64 = 60 + 110;
/// The server's table entry, and the two tree entries of the expiry index.
const EXPIRY: u64 = 44 + 90;
/// An entry of a hash table, with its bucket and the header of its string.
const TABLE_ENTRY: u64 = 56;
/// The buckets that a removed element leaves behind. A table that is being resized has two arrays of them.
const VACANCY: u64 = 20;

/// The server, its Lua interpreter and the machine each hold a script.
pub(crate) fn script_size(script: &[u8]) -> u64 {
    800 + 3 * allocation(script.len() as u64)
}

/// The time of a hash field: the server's copy, and the two tree entries of the machine's index.
pub(crate) fn expiring_field_size(name: &[u8]) -> u64 {
    24 + 150 + allocation(16 + name.len() as u64)
}

/// What a hash needs in addition once it has an expiring field.
pub(crate) fn expiring_hash_size(key: &[u8]) -> u64 {
    EXPIRY + 2 * allocation(16 + key.len() as u64)
}

/// The type of a value. Unknown types count as strings.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Kind {
    #[default]
    String,
    List,
    Hash,
    Set,
    SortedSet,
    Stream,
    /// Before rules 5, it counts as a string.
    Array,
}

impl Kind {
    /// From the type's number in the module API.
    pub(super) fn of(number: u64) -> Self {
        match number {
            2 => Self::List,
            3 => Self::Hash,
            4 => Self::Set,
            5 => Self::SortedSet,
            7 => Self::Stream,
            8 => Self::Array,
            _ => Self::String,
        }
    }
}

impl Coded for Kind {
    fn put(&self, out: &mut Vec<u8>) {
        out.push([1, 2, 3, 4, 5, 7, 8][*self as usize]);
    }
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        u64::take(bytes).map(Self::of)
    }
}

/// A summary of some elements.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) count: u64,
    pub(super) bytes: u64,
    longest: u64,
    /// Some element is not an integer.
    has_text: bool,
    /// The bytes that the widest integer needs in a set of integers, unless `has_text`.
    width: u8,
}

impl Tally {
    pub(super) fn of<'a>(elements: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut tally = Self::default();
        elements.into_iter().for_each(|element| tally.add(element));
        tally
    }

    pub(super) fn add(&mut self, element: &[u8]) {
        self.count += 1;
        self.bytes += element.len() as u64;
        self.longest = self.longest.max(element.len() as u64);
        if !self.has_text {
            match integer(element) {
                Some(number) if i16::try_from(number).is_ok() => self.width = self.width.max(2),
                Some(number) if i32::try_from(number).is_ok() => self.width = self.width.max(4),
                Some(_) => self.width = 8,
                None => self.has_text = true,
            }
        }
    }

    pub(super) fn is_uniform(&self) -> bool {
        self.longest.saturating_mul(self.count) == self.bytes
    }
}

/// The bytes in `part` of `count` elements that have `bytes` in all.
pub(super) fn share(bytes: u64, part: u64, count: u64) -> u64 {
    let share = u128::from(bytes) * u128::from(part) / u128::from(count.max(1));
    share.try_into().unwrap_or(u64::MAX)
}

/// The number of elements to read at first. See [`next_page`].
pub(super) const FIRST_PAGE: u64 = 16;

/// The number of elements to read after a page of `count` elements had `bytes`. A server that is nearly full must not
/// copy much at once.
pub(super) fn next_page(count: u64, bytes: u64) -> u64 {
    share(count, 1 << 20, bytes + 16 * count).clamp(1, 4 * count.max(1))
}

/// The limits of the compact encodings: numbers of elements, and lengths of an element.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Encodings {
    hash: (u64, u64),
    sorted_set: (u64, u64),
    integer_set: u64,
}
coded!(Encodings: hash, sorted_set, integer_set);

impl Encodings {
    pub(super) fn of(server: &Server) -> Self {
        let get = |name| number_setting(server, name);
        Self {
            hash: (get("hash-max-listpack-entries"), get("hash-max-listpack-value")),
            sorted_set: (get("zset-max-listpack-entries"), get("zset-max-listpack-value")),
            integer_set: get("set-max-intset-entries"),
        }
    }

    /// Whether a value with `count` elements, `some` among them, needs a hash table.
    pub(super) fn need_table(&self, kind: Kind, count: u64, some: &Tally) -> bool {
        match kind {
            Kind::Hash => count > self.hash.0 || some.longest > self.hash.1,
            Kind::SortedSet => count > self.sorted_set.0 || some.longest > self.sorted_set.1,
            Kind::Set => count > self.integer_set || some.has_text,
            Kind::String | Kind::List | Kind::Stream | Kind::Array => false,
        }
    }
}

pub(super) fn number_setting(server: &Server, name: &str) -> u64 {
    let pair = server.ask(&[b"config", b"get", name.as_bytes()]);
    integer(pair.at(1).bytes()).map_or(0, i64::unsigned_abs)
}

/// Rounds up to a size class of jemalloc: multiples of 16, and four classes for each power of two.
fn allocation(bytes: u64) -> u64 {
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(16))
}

/// What the ledger knows about a key.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Record {
    /// The sum of the lengths of its elements.
    pub(super) bytes: u64,
    /// The time of its last use, on the ledger's clock.
    pub(super) used_us: u64,
    pub(super) count: u32,
    pub(super) kind: Kind,
    /// It has outgrown the compact encoding. As in the server, it does not return to it.
    pub(super) is_table: bool,
    pub(super) expires: bool,
    /// The logarithmic LFU counter, as of `used_us`.
    pub(super) frequency: u8,
    /// With rules 4, the removed elements for which its hash table still has buckets.
    pub(super) vacancies: u32,
    /// With rules 4, the bytes of each element in a set of integers. As in the server, it does not fall.
    pub(super) width: u8,
}

/// In the byte of `is_table`: the fields of rules 4 follow. Without them, a record has the encoding of rules 3.
const HAS_HISTORY: u8 = 2;

impl Coded for Record {
    fn put(&self, out: &mut Vec<u8>) {
        ((self.bytes, self.used_us), (u64::from(self.count), self.kind)).put(out);
        if (self.vacancies, self.width) == (0, 0) {
            self.is_table.put(out);
        } else {
            out.extend([u8::from(self.is_table) | HAS_HISTORY, self.width]);
            u64::from(self.vacancies).put(out);
        }
        self.expires.put(out);
        out.push(self.frequency);
    }

    fn take(input: &mut &[u8]) -> Option<Self> {
        let ((bytes, used_us), (count, kind)): (_, (u64, _)) = Coded::take(input)?;
        let flags = *input.split_off_first()?;
        let (width, vacancies) = match flags & HAS_HISTORY {
            0 => (0, 0),
            _ => (*input.split_off_first()?, u64::take(input)?.try_into().ok()?),
        };
        let (is_table, expires) = (flags & 1 != 0, Coded::take(input)?);
        let (count, frequency) = (count.try_into().ok()?, *input.split_off_first()?);
        Some(Self { bytes, used_us, count, kind, is_table, expires, frequency, vacancies, width })
    }
}

impl Record {
    /// Notes what the value keeps allocated after a change from `before` elements.
    pub(super) fn note_history(&mut self, before: u32, gained: &Tally) {
        let is_integer_set = self.kind == Kind::Set && !self.is_table;
        self.width = if is_integer_set { self.width.max(gained.width) } else { 0 };
        if self.is_table {
            // The server shrinks a table that is less than a tenth full, by one step for each command.
            let step = u32::from(before < self.vacancies / 9);
            self.vacancies =
                before.saturating_add(self.vacancies - step).saturating_sub(self.count);
        }
    }

    /// The bytes that the key counts toward the limit.
    pub(super) fn size(&self, key: &[u8]) -> u64 {
        let (name, count) = (key.len() as u64, u64::from(self.count));
        // An allocation of unknown size is rounded up by this much on average.
        let padded = |bytes: u64| bytes + bytes / 10;
        let value = match (self.kind, self.is_table) {
            (Kind::String, _) => allocation(self.bytes + if self.bytes < 256 { 4 } else { 10 }),
            (Kind::List, _) => 112 + padded(self.bytes + 2 * count),
            (Kind::Hash, false) => allocation(8 + self.bytes + 4 * count),
            (Kind::Hash, true) => 96 + padded(self.bytes) + count * (TABLE_ENTRY + 12),
            (Kind::Set, false) => {
                allocation(8 + (self.bytes / 2 + count).max(count * u64::from(self.width)))
            }
            (Kind::Set, true) => 96 + padded(self.bytes) + count * TABLE_ENTRY,
            (Kind::SortedSet, false) => allocation(8 + self.bytes + 10 * count),
            (Kind::SortedSet, true) => 768 + padded(self.bytes) + count * (TABLE_ENTRY + 54),
            // The server allocates a stream's newest node in full.
            (Kind::Stream, _) => 4_800 + padded(self.bytes),
            // Its bytes include its slices.
            (Kind::Array, _) => 160 + padded(self.bytes) + 4 * count,
        };
        let shared_name = allocation(16 + name);
        let expiry = if self.expires { EXPIRY + shared_name } else { 0 };
        KEY + allocation(name + 3)
            + shared_name
            + expiry
            + value
            + u64::from(self.vacancies) * VACANCY
    }
}
