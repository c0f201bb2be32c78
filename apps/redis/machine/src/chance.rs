//! Deterministic versions of commands that depend on randomness or hash table order, either in their effect or in their
//! reply to a script that may write (M1).
//!
//! Members are ordered bytewise. Random numbers are derived from the log entry, and select members uniformly by rank in
//! that order. With rules 3, scans and choices from large tables use [`crate::paging`] instead.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use crate::commands::unsupported;
use crate::paging::{self, Kind, Table};
use crate::ranked::Ranked;
use crate::resp::{Value, integer};
use crate::server::{Server, Type};
use crate::{Bytes, Key, budget, hooks, key, rules};

/// After a larger set has been sampled, a sorted copy of it is cached.
const SMALL: usize = 32;

/// With rules 3, a larger set is sampled without a sorted copy. Making the copy would stall the server.
const LARGE: usize = 1_024;

/// Maximum number of members that one command may sample with replacement. Otherwise a tiny request could exhaust every
/// node's memory.
const DRAWN_MAX: i64 = 1 << 20;

/// `RANDOMKEY` looks at about ten keys.
const DRAW_STEPS: u64 = 10 * budget::ELEMENT;

thread_local! {
    static DICE: Cell<u64> = const { Cell::new(0) };
    /// A cache that is not part of the state. Each entry equals its set or is absent.
    static SORTED: RefCell<BTreeMap<Key, Ranked>> = const { RefCell::new(BTreeMap::new()) };
    /// The members that the current command adds or removes.
    static NAMED: RefCell<Option<Vec<Bytes>>> = const { RefCell::new(None) };
}

/// Called at the start of each entry.
pub(crate) fn seed(seed: u64) {
    paging::begin_entry();
    DICE.set(seed);
}

/// A number below `bound`, by SplitMix64.
pub(crate) fn below(bound: usize) -> usize {
    DICE.set(DICE.get().wrapping_add(0x9e37_79b9_7f4a_7c15));
    let mixed = (DICE.get() ^ (DICE.get() >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    usize::try_from((mixed ^ (mixed >> 31)) % bound.max(1) as u64).unwrap_or(0)
}

/// Draws `count` ranks below `len`.
pub(crate) fn ranks(len: usize, count: usize, may_repeat: bool) -> Vec<usize> {
    if may_repeat {
        return (0..count).map(|_| below(len)).collect();
    }
    // A partial shuffle that stores only the moved elements.
    let mut moved = BTreeMap::new();
    let draw = |place| {
        let drawn = place + below(len - place);
        let displaced = moved.get(&place).copied().unwrap_or(place);
        moved.insert(drawn, displaced).unwrap_or(drawn)
    };
    (0..count.min(len)).map(draw).collect()
}

/// Called before a command is executed.
pub(crate) fn before<'a>(name: &[u8], words: impl Iterator<Item = &'a [u8]>) {
    if name.eq_ignore_ascii_case(b"set") {
        NAMED.set(None);
        return paging::before_set(words.skip(1));
    }
    if name.eq_ignore_ascii_case(b"msetex") && rules::at_least(5) {
        NAMED.set(None);
        return paging::before_msetex(words.skip(1));
    }
    if SORTED.with_borrow(BTreeMap::is_empty) {
        return;
    }
    let shapes = [("sadd", 2), ("srem", 2), ("smove", 3)];
    let shape = shapes.iter().find(|(one, _)| name.eq_ignore_ascii_case(one.as_bytes()));
    NAMED.set(shape.map(|(_, first)| words.skip(*first).map(<[u8]>::to_vec).collect()));
}

/// Called when a command has changed a key.
pub(crate) fn changed(key: &[u8], event: &[u8]) {
    SORTED.with_borrow_mut(|sorted| {
        let Some(set) = sorted.get_mut(key) else { return };
        let is_followed = NAMED.with_borrow(|named| {
            match (event, named) {
                (b"sadd", Some(named)) => named.iter().for_each(|member| set.insert(member)),
                (b"srem", Some(named)) => named.iter().for_each(|member| set.remove(member)),
                (b"expire" | b"persist", _) => {}
                _ => return false,
            }
            true
        });
        if !is_followed {
            sorted.remove(key);
        }
    });
}

/// Called when a command has changed whole databases.
pub(crate) fn forget_all() {
    SORTED.take();
    paging::databases_changed();
}

fn members(server: &Server, name: &[u8], count: usize, may_repeat: bool) -> Vec<Value> {
    let key = key(server.db(), name);
    let cached = SORTED.with_borrow_mut(|sorted| sorted.remove(&key));
    if rules::at_least(3) && cached.as_ref().is_none_or(|set| set.len() > LARGE) {
        let table = Table::open(server, Kind::Set, name);
        if table.len > LARGE {
            return table.draw(count, may_repeat);
        }
    }
    let set = cached.unwrap_or_else(|| {
        Ranked::new(server.ask(&[b"smembers", name]).elements().iter().map(Value::bytes).collect())
    });
    let len = set.len();
    let drawn = ranks(len, count, may_repeat).into_iter().filter_map(|rank| set.nth(rank));
    let drawn = drawn.cloned().map(Value::String).collect();
    if len > SMALL {
        SORTED.with_borrow_mut(|sorted| sorted.insert(key, set));
    }
    drawn
}

/// `SPOP`.
pub(crate) fn pop(server: &Server, words: &[&[u8]], resp3: bool) -> Value {
    let count = match words {
        [_, _] => Some(1),
        [_, _, count] => integer(count).and_then(|count| usize::try_from(count).ok()),
        _ => None,
    };
    let Some(count) = count.filter(|&count| count > 0 && server.look(words[1]).0 == Type::Set)
    else {
        // The server pops nothing, and its reply gives the reason.
        return server.value(words, resp3);
    };
    let mut drawn = members(server, words[1], count, false);
    let removal: Vec<&[u8]> =
        [b"srem", words[1]].into_iter().chain(drawn.iter().map(Value::bytes)).collect();
    hooks::renaming_event("srem", "spop", || server.ask(&removal));
    match words.len() {
        2 => drawn.pop().unwrap_or(Value::Null),
        _ => Value::Many(if resp3 { b'~' } else { b'*' }, drawn),
    }
}

/// Whether a `SORT` compares strings of other keys. Ties then keep the set's internal order.
pub(crate) fn may_tie(words: &[&[u8]]) -> bool {
    let by = |pair: &[&[u8]]| pair[0].eq_ignore_ascii_case(b"by") && pair[1].contains(&b'*');
    has_option(words, "alpha") && words.windows(2).skip(2).any(by)
}

pub(crate) fn has_option(words: &[&[u8]], option: &str) -> bool {
    words.iter().skip(2).any(|word| word.eq_ignore_ascii_case(option.as_bytes()))
}

pub(crate) fn draws_too_many(name: &str, count: Option<&[u8]>) -> bool {
    matches!(name, "srandmember" | "hrandfield" | "zrandmember")
        && count.and_then(integer).is_some_and(|count| count < -DRAWN_MAX)
}

/// Whether a `SORT` with `ALPHA` may treat members of a set as equal. Unless it stores, it compares only up to the
/// first zero byte.
fn has_ties(server: &Server, words: &[&[u8]]) -> bool {
    let all: &[&[u8]] = match server.look(words[1]).0 {
        Type::Set => &[b"smembers", words[1]],
        Type::SortedSet => &[b"zrange", words[1], b"0", b"-1"],
        _ => return false,
    };
    let has_zero = || server.ask(all).elements().iter().any(|member| member.bytes().contains(&0));
    may_tie(words) || (has_option(words, "alpha") && !has_option(words, "store") && has_zero())
}

fn sort(server: &Server, words: &[&[u8]], resp3: bool) -> Value {
    // In a script, the server sorts a set by its members if `BY` asks for no order. It does not treat this call as
    // coming from a script.
    let (mut by_members, mut rest, mut has_no_order) =
        (vec![words[0], words[1], b"alpha"], &words[2..], false);
    while let Some(option) = rest.first() {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        let len = 1 + usize::from(is("by") || is("get") || is("store"));
        match rest.split_off(..len.min(rest.len())).unwrap_or_default() {
            [_, pattern] if is("by") => has_no_order |= !pattern.contains(&b'*'),
            other => by_members.extend(other),
        }
    }
    let words =
        if has_no_order && server.look(words[1]).0 == Type::Set { &by_members } else { words };
    if has_ties(server, words) {
        return Value::error(&unsupported(
            "SORT of a set with ALPHA, by other keys or of members with a zero byte, stored or in a script,",
            "equal weights would stand in another order on each node",
        ));
    }
    server.value(words, resp3)
}

/// Executes a script's command like [`steady`], and counts its steps.
pub(crate) fn for_script(server: &Server, name: &str, words: &[&[u8]]) -> Value {
    let pages = rules::at_least(3);
    if let Some(kind) = Kind::scanned_by(name).filter(|_| pages) {
        return paging::scan(server, kind, words);
    }
    if pages && name == "randomkey" {
        budget::spend(DRAW_STEPS);
        return Table::open(server, Kind::Keys, b"").draw(1, false).pop().unwrap_or(Value::Null);
    }
    let reply = steady(server, name, words, server.speaks_resp3());
    let elements = match name {
        "keys" | "scan" | "randomkey" => {
            integer(server.ask(&[b"dbsize"]).bytes()).unwrap_or(0).unsigned_abs()
        }
        _ => (reply.elements().len() + reply.at(1).elements().len()) as u64,
    };
    budget::spend(elements * budget::ELEMENT);
    reply
}

/// A command's reply, made identical on every node. A scan returns everything.
pub(crate) fn steady(server: &Server, name: &str, words: &[&[u8]], resp3: bool) -> Value {
    match name {
        "spop" => pop(server, words, resp3),
        _ if draws_too_many(name, words.get(2).copied()) => {
            Value::error(&format!("ERR value is out of range, at most {DRAWN_MAX} are drawn"))
        }
        "sort" | "sort_ro" => sort(server, words, resp3),
        "smembers" | "sinter" | "sunion" | "sdiff" | "keys" | "hkeys" => {
            sorted(server.value(words, resp3), 1)
        }
        "hgetall" => sorted(server.value(words, resp3), 2),
        "hvals" => match sorted(server.ask(&[b"hgetall", words[1]]), 2) {
            Value::Many(kind, pairs) => {
                Value::Many(kind, pairs.into_iter().skip(1).step_by(2).collect())
            }
            error => error,
        },
        "randomkey" => {
            let keys = sorted(server.ask(&[b"keys", b"*"]), 1);
            keys.at(below(keys.elements().len())).clone()
        }
        "srandmember" | "hrandfield" | "zrandmember" => sample(server, name, words, resp3),
        "scan" | "sscan" | "hscan" | "zscan" => scan(server, name, words),
        _ => Value::error(&unsupported(
            &format!("'{name}' in a script that may write"),
            // A script can store this text, so it changes only with the rules.
            if rules::at_least(3) {
                "each node would get another reply. Declare the flag no-writes or use EVALSHA_RO, without CLIENT TRACKING"
            } else {
                "each node would get another reply; use EVALSHA_RO or FCALL_RO"
            },
        )),
    }
}

/// Sorts and deduplicates groups of `width` elements.
fn sorted(value: Value, width: usize) -> Value {
    let Value::Many(kind, values) = value else { return value };
    let mut groups: Vec<&[Value]> = values.chunks(width).collect();
    groups.sort_unstable();
    groups.dedup();
    Value::Many(kind, groups.concat())
}

/// The server's own reply shows whether the arguments are valid, and how many members to draw.
fn sample(server: &Server, name: &str, words: &[&[u8]], resp3: bool) -> Value {
    let (shape, with_values) = (server.ask(words), words.len() > 3);
    let count = match &shape {
        Value::String(_) => 1,
        Value::Many(_, values) => values.len() / (1 + usize::from(with_values)),
        Value::Null | Value::Line(..) => return shape,
    };
    let (key, may_repeat) = (words[1], words.get(2).is_some_and(|count| count.starts_with(b"-")));
    let mut drawn: Vec<Value> = match name {
        "srandmember" => members(server, key, count, may_repeat),
        "hrandfield" if rules::at_least(3) => {
            Table::open(server, Kind::Hash, key).draw(count, may_repeat)
        }
        "hrandfield" => {
            let all = sorted(server.ask(&[b"hkeys", key]), 1);
            ranks(all.elements().len(), count, may_repeat)
                .into_iter()
                .map(|rank| all.at(rank).clone())
                .collect()
        }
        _ => {
            let len =
                integer(server.ask(&[b"zcard", key]).bytes()).and_then(|len| len.try_into().ok());
            let ranks = ranks(len.unwrap_or(0), count, may_repeat)
                .into_iter()
                .map(|rank| rank.to_string().into_bytes());
            ranks.map(|rank| server.ask(&[b"zrange", key, &rank, &rank]).at(0).clone()).collect()
        }
    };
    if with_values {
        let get: &[u8] = if name == "hrandfield" { b"hget" } else { b"zscore" };
        let pairs = drawn
            .iter()
            .map(|one| vec![one.clone(), server.value(&[get, key, one.bytes()], resp3)]);
        drawn = if resp3 {
            pairs.map(|pair| Value::Many(b'*', pair)).collect()
        } else {
            pairs.flatten().collect()
        };
    }
    if words.len() == 2 { drawn.pop().unwrap_or(Value::Null) } else { Value::Many(b'*', drawn) }
}

/// Page boundaries depend on the size of a hash table. This returns everything in one page, which a scan is always
/// allowed to do.
fn scan(server: &Server, name: &str, words: &[&[u8]]) -> Value {
    let asked = server.ask(words);
    if asked.is_error() {
        return asked;
    }
    let (mut cursor, mut all) = (b"0".to_vec(), Vec::new());
    loop {
        let mut words = words.to_vec();
        words[1 + usize::from(name != "scan")] = &cursor;
        let page = server.ask(&words);
        all.extend_from_slice(page.at(1).elements());
        cursor = page.at(0).bytes().to_vec();
        if cursor == b"0" || cursor.is_empty() {
            break;
        }
    }
    let is_bare = words.len().is_multiple_of(2);
    let width = if matches!(name, "hscan" | "zscan") && !is_bare { 2 } else { 1 };
    if name == "zscan" && width == 2 {
        // How a scan prints a score depends on how the set is stored.
        for pair in all.as_chunks_mut::<2>().0 {
            pair[1] = server.ask(&[b"zscore", words[1], pair[0].bytes()]);
        }
    }
    Value::Many(b'*', vec![Value::String(cursor), sorted(Value::Many(b'*', all), width)])
}
