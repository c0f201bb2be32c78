//! Keeps each key's recorded size equal to its contents, at a cost proportional to the command.
//!
//! Before a command runs, [`expect`] notes the elements that it can add, and reads those that it can remove. Afterward,
//! [`refresh`] applies that to the record. A key that changed in any other way is measured in full.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

use super::ledger::Ledger;
use super::size::{FIRST_PAGE, Kind, Record, Tally, next_page, share};
use super::streams::{self, Id, Stream};
use super::{LEDGER, arrays};
use crate::commands::{is_option, stream_options};
use crate::machine::fields;
use crate::resp::{self, Value, integer};
use crate::server::Server;
use crate::{Bytes, rules};

/// What a command is about to do to a key.
#[derive(Debug)]
pub(super) enum Change {
    /// It adds or removes exactly these elements, or any number of elements of their common length.
    Elements(Tally),
    /// It changes only what this command reads, which had this many bytes before.
    Within(Vec<Bytes>, u64),
    /// It changes only these indexes of an array, which had this many bytes before.
    Indexes(Vec<RangeInclusive<u64>>, u64),
    /// It removes elements with this many bytes.
    Loss(u64),
    /// It may delete these entries of a stream, and change its consumer groups.
    Deletion(Vec<(Id, u64)>),
    /// It adds an entry of this size to a stream, deletes these entries, or trims the stream.
    Entries(Option<u64>, Vec<(Id, u64)>),
    /// It changes a stream's consumer groups. The server has no event for that.
    Groups,
    /// It changes only this consumer group, whose consumers had this size before.
    Group(Bytes, u64),
    /// It removes most elements. The value keeps its encoding.
    Most,
    /// It may create or extend a string. The server has no event for that if all its operations overflow.
    Bits,
    /// It sets the idle time in seconds, or the LFU counter.
    Restore(Option<u64>, Option<u8>),
}

/// The changes that a command would make, by key name. It must have a valid number of arguments.
pub(super) fn expect<'a>(
    server: &Server,
    name: &str,
    words: &[&'a [u8]],
) -> Vec<(&'a [u8], Change)> {
    let [_, key, rest @ ..] = words else { return Vec::new() };
    let elements = |elements: &[&[u8]]| Change::Elements(Tally::of(elements.iter().copied()));
    // Options come before the pairs or triples, so they may be mistaken for members. That is harmless.
    let last_of = |width| rest.rchunks_exact(width).map(move |group| group[width - 1]);
    if rules::at_least(5)
        && let Some(change) = expect_newer(server, name, key, rest)
    {
        return vec![(key, change)];
    }
    let change = match (name, rest) {
        ("lpush" | "rpush" | "lpushx" | "rpushx", _) => elements(rest),
        ("linsert" | "lrem" | "zincrby", [.., element]) => elements(&[element]),
        ("lset", [index, _]) => within(server, b"lindex", key, [*index]),
        ("sadd" | "srem", _) => members(server, b"smismember", key, rest.iter().copied()),
        ("zadd", _) => members(server, b"zmscore", key, last_of(2)),
        ("geoadd", _) => members(server, b"zmscore", key, last_of(3)),
        ("zrem", _) => members(server, b"zmscore", key, rest.iter().copied()),
        ("hset" | "hmset" | "hsetnx" | "hincrby" | "hincrbyfloat", _) => {
            within(server, b"hmget", key, rest.iter().copied().step_by(2))
        }
        ("hdel" | "hgetdel", _) => within(server, b"hmget", key, rest.iter().copied()),
        ("smove", [to, member]) => {
            return vec![(key, elements(&[member])), (to, elements(&[member]))];
        }
        ("ltrim" | "zremrangebyrank" | "zremrangebyscore" | "zremrangebylex", [from, to]) => {
            match removed_range(server, name, key, from, to) {
                Some(tally) => Change::Elements(tally),
                None if rules::at_least(4) => Change::Most,
                None => return Vec::new(),
            }
        }
        ("bitfield", _) if rules::at_least(4) => Change::Bits,
        ("xadd", _) => Change::Entries(Some(streams::entry_size(fields(rest))), Vec::new()),
        ("xtrim", _) => Change::Entries(None, Vec::new()),
        ("xdel", _) => {
            let ids: BTreeSet<Id> = rest.iter().filter_map(|id| streams::parse_id(id)).collect();
            Change::Entries(
                None,
                ids.iter().filter_map(|&id| streams::find(server, key, id)).collect(),
            )
        }
        ("xack" | "xclaim" | "xautoclaim", _) => of_group(server, key, rest.first().copied()),
        ("xsetid", _) => Change::Groups,
        (_, [key, ..]) if name.starts_with("xgroup|") => return vec![(key, Change::Groups)],
        ("xreadgroup", _) => {
            let (options, keys) = words.split_at(stream_options(words).1);
            // The option usually comes first. If it is repeated, the last one counts.
            let is_first = is_option(words[1], "group")
                && !options.iter().skip(4).any(|word| is_option(word, "group"));
            let group = rest.first().copied().filter(|_| is_first);
            let keys = keys[..keys.len() / 2].iter();
            return keys.map(|&key| (key, of_group(server, key, group))).collect();
        }
        ("restore" | "restore-asking", [_, _, options @ ..]) => {
            let option =
                |name| integer(options.windows(2).find(|pair| is_option(pair[0], name))?[1]);
            let frequency = option("freq").and_then(|count| count.try_into().ok());
            Change::Restore(option("idletime").map(i64::unsigned_abs), frequency)
        }
        _ => return popped(server, name, &words[1..]).unwrap_or_default(),
    };
    vec![(key, change)]
}

/// [`expect`] for the commands that Redis 7.0 lacks. `words` follow the key.
fn expect_newer(server: &Server, name: &str, key: &[u8], words: &[&[u8]]) -> Option<Change> {
    Some(match name {
        "hsetex" | "hgetex" | "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" | "hpersist" => {
            within(server, b"hmget", key, fields::named(name, words.iter().copied()))
        }
        "xdelex" | "xackdel" => {
            // A word that only looks like an ID is harmless, because its entry stays.
            let ids: BTreeSet<Id> = words.iter().filter_map(|id| streams::parse_id(id)).collect();
            Change::Deletion(ids.iter().filter_map(|&id| streams::find(server, key, id)).collect())
        }
        "xnack" => of_group(server, key, words.first().copied()),
        _ if name.starts_with("ar") => arrays::expect(server, name, key, words)?,
        _ => return None,
    })
}

/// A change within one consumer group, in the form that is cheaper to measure.
fn of_group(server: &Server, name: &[u8], group: Option<&[u8]>) -> Change {
    let key = crate::key(server.db(), name);
    let has_many = |ledger: &Ledger| ledger.streams.get(&key).is_some_and(Stream::has_many_groups);
    match group.filter(|_| LEDGER.with_borrow(has_many)) {
        Some(group) => Change::Group(group.to_vec(), streams::consumers_size(server, name, group)),
        None => Change::Groups,
    }
}

/// The elements that a command pops from a list or a sorted set.
fn popped<'a>(server: &Server, name: &str, words: &[&'a [u8]]) -> Option<Vec<(&'a [u8], Change)>> {
    let is_front = |word: &[u8]| is_option(word, "left") || is_option(word, "min");
    let is_named_front = name.ends_with("lpop") || name.ends_with("min");
    let (mut keys, mut count, mut target) = (&words[..1], None, None);
    let at_front = match name {
        "lpop" | "rpop" | "zpopmin" | "zpopmax" => {
            count = words.get(1);
            is_named_front
        }
        "blpop" | "brpop" | "bzpopmin" | "bzpopmax" => {
            keys = words.split_last()?.1;
            is_named_front
        }
        "rpoplpush" | "brpoplpush" | "lmove" | "blmove" => {
            target = words.get(1).copied();
            name.ends_with("move") && is_front(words.get(2)?)
        }
        "lmpop" | "zmpop" | "blmpop" | "bzmpop" => {
            let (len, rest) = words.get(usize::from(name.starts_with('b'))..)?.split_first()?;
            let options;
            (keys, options) = rest.split_at_checked(integer(len)?.try_into().ok()?)?;
            count = options.get(2);
            is_front(options.first()?)
        }
        _ => return None,
    };
    let count = count.map_or(Some(1), |count| integer(count)).filter(|&count| count > 0)?;
    let read: &[u8] = if name.contains('z') { b"zrange" } else { b"lrange" };
    let (first, last) = if at_front { (0, count - 1) } else { (-count, -1) };
    let (first, last) = (first.to_string(), last.to_string());
    keys.iter().find_map(|&key| {
        let tally = read_all(server, &[read, key, first.as_bytes(), last.as_bytes()]);
        let both = [key].into_iter().chain(target);
        (tally.count > 0).then(|| both.map(|key| (key, Change::Elements(tally))).collect())
    })
}

/// The elements that `LTRIM` or `ZREMRANGEBY…` removes. `None` if it is cheaper to measure those that it keeps.
fn removed_range(server: &Server, name: &str, key: &[u8], from: &[u8], to: &[u8]) -> Option<Tally> {
    let number = |words: &[&[u8]]| integer(server.ask(words).bytes());
    let (count, read): (&[u8], &[u8]) =
        if name == "ltrim" { (b"llen", b"lrange") } else { (b"zcard", b"zrange") };
    let len = number(&[count, key])?;
    let by_value = |count: &[u8], highest: &[u8]| {
        let within = number(&[count, key, from, to]).filter(|&within| within > 0);
        let Some(within) = within else { return Some(0..0) };
        let first = len - number(&[count, key, from, highest])?;
        Some(first..first + within)
    };
    let rank = |word| integer(word).map(|rank| if rank < 0 { rank + len } else { rank });
    let named = match name {
        "zremrangebyscore" => by_value(b"zcount", b"+inf")?,
        "zremrangebylex" => by_value(b"zlexcount", b"+")?,
        _ => rank(from)?.clamp(0, len)..rank(to)?.saturating_add(1).clamp(0, len),
    };
    let removed = if name == "ltrim" { [0..named.start, named.end..len] } else { [named, 0..0] };
    let (count, mut tally) =
        (removed.iter().map(|it| it.end - it.start).sum::<i64>(), Tally::default());
    (2 * count < len).then(|| {
        removed.into_iter().for_each(|ranks| read_ranks(server, read, key, ranks, &mut tally));
        tally
    })
}

/// The fields and values of `XADD`, which follow its options and its ID.
fn fields<'a>(words: &[&'a [u8]]) -> impl Iterator<Item = &'a [u8]> {
    let mut words = words.iter().copied();
    let is_any = |word: &[u8], options: &[&str]| options.iter().any(|one| is_option(word, one));
    while let Some(word) = words.next() {
        if is_any(word, &["maxlen", "minid", "limit"]) {
            if words.next().is_some_and(|next| is_any(next, &["~", "="])) {
                words.next();
            }
        } else if !is_any(word, &["nomkstream", "keepref", "delref", "acked"]) {
            break;
        }
    }
    words
}

fn members<'a>(
    server: &Server,
    read: &[u8],
    key: &[u8],
    members: impl Iterator<Item = &'a [u8]> + Clone,
) -> Change {
    let tally = Tally::of(members.clone());
    if tally.is_uniform() { Change::Elements(tally) } else { within(server, read, key, members) }
}

fn within<'a>(
    server: &Server,
    read: &[u8],
    key: &[u8],
    names: impl IntoIterator<Item = &'a [u8]>,
) -> Change {
    let mut names: Vec<&[u8]> = names.into_iter().collect();
    names.sort_unstable();
    names.dedup();
    let words: Vec<Bytes> = [read, key].into_iter().chain(names).map(<[u8]>::to_vec).collect();
    let before = read_named(server, &words).bytes;
    Change::Within(words, before)
}

/// Runs `LINDEX`, `HMGET`, `ARMGET`, `SMISMEMBER` or `ZMSCORE`, and sums up the elements that exist.
fn read_named(server: &Server, words: &[Bytes]) -> Tally {
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    let (reply, mut tally) = (server.ask(&words), Tally::default());
    if let Value::String(element) = &reply {
        tally.add(element);
    }
    for (name, found) in words[2..].iter().zip(reply.elements()) {
        match found {
            Value::String(value) if words[0] == b"hmget" => {
                tally.add(name);
                tally.add(value);
            }
            Value::String(value) if words[0] == b"armget" => tally.add(value),
            Value::String(_) => tally.add(name),
            Value::Line(_, flag) if flag == b"1" => tally.add(name),
            _ => {}
        }
    }
    tally
}

fn read_all(server: &Server, words: &[&[u8]]) -> Tally {
    let mut tally = Tally::default();
    for_each_string(server, words, |element| tally.add(element));
    tally
}

fn read_ranks(server: &Server, read: &[u8], name: &[u8], mut ranks: Range<i64>, tally: &mut Tally) {
    let mut count = FIRST_PAGE;
    while !ranks.is_empty() {
        let (end, before) = (ranks.end.min(ranks.start + count.cast_signed()), tally.bytes);

        let (first, last) = (ranks.start.to_string(), (end - 1).to_string());
        for_each_string(server, &[read, name, first.as_bytes(), last.as_bytes()], |element| {
            tally.add(element)
        });
        (ranks.start, count) = (end, next_page(count, tally.bytes - before));
    }
}

/// Runs a command whose reply is an array of strings.
fn for_each_string(server: &Server, words: &[&[u8]], visit: impl FnMut(&[u8])) {
    let (mut reply, mut strings) = (Vec::new(), Vec::new());
    server.call(words, false, &mut reply);
    resp::words(&mut &reply[..], &mut strings);
    strings.into_iter().for_each(visit);
}

fn measure(server: &Server, name: &[u8], kind: Kind, len: u64) -> Tally {
    let (mut tally, all) = (Tally::default(), 0..len.cast_signed());
    match kind {
        Kind::List => read_ranks(server, b"lrange", name, all, &mut tally),
        Kind::SortedSet => read_ranks(server, b"zrange", name, all, &mut tally),
        // A scan may return an element twice, depending on the state of this node's hash table.
        Kind::Hash => tally = read_all(server, &[b"hgetall", name]),
        Kind::Set => tally = read_all(server, &[b"smembers", name]),
        Kind::Array => tally = arrays::measure(server, name),
        Kind::String | Kind::Stream => tally.bytes = len,
    }
    tally
}

/// Updates the record of a key in the selected database. If `keeps_value`, only its name or expiry has changed.
pub(super) fn refresh(
    server: &Server,
    ledger: &mut Ledger,
    key: &[u8],
    (change, keeps_value): (Option<&Change>, bool),
    log_us: u64,
) {
    let name = &key[1..];
    let Some((kind, len, expires)) = server.inspect(name) else {
        ledger.remove(key);
        return;
    };
    let (mut kind, known) = (Kind::of(kind), ledger.get(key));
    if kind == Kind::Array && !rules::at_least(5) {
        kind = Kind::String;
    }
    // Older rules may have counted an array as a string.
    let is_measured = kind != Kind::Array || known.is_some_and(|it| it.kind == kind);
    let is_restored = matches!(change, Some(Change::Restore(..)));
    let change = change.filter(|_| is_measured || is_restored);
    let old = known.unwrap_or_else(|| ledger.new_record(log_us));
    let mut record = Record { kind, expires, count: len.try_into().unwrap_or(u32::MAX), ..old };
    if keeps_value && known.is_some() && is_measured {
        return ledger.set(key, record);
    }
    if let Some(Change::Restore(idle, frequency)) = change {
        record.used_us = old.used_us.saturating_sub(idle.unwrap_or(0).saturating_mul(1_000_000));
        record.frequency = frequency.unwrap_or(old.frequency);
    }
    if kind == Kind::Stream {
        let stream = ledger.streams.entry(key.to_vec()).or_default();
        match change {
            Some(Change::Entries(added, deleted)) => {
                added.iter().for_each(|&size| stream.add(server, name, size));
                deleted.iter().for_each(|&(id, size)| stream.delete(id, size));
                stream.trim(len);
            }
            Some(Change::Deletion(named)) => {
                let gone =
                    named.iter().filter(|(id, _)| streams::find(server, name, *id).is_none());
                gone.for_each(|&(id, size)| stream.delete(id, size));
                stream.measure_groups(server, name);
            }
            Some(Change::Groups) => stream.measure_groups(server, name),
            Some(Change::Group(group, before)) => {
                stream.resize_group(*before, streams::consumers_size(server, name, group));
            }
            _ => *stream = Stream::measure(server, name),
        }
        (record.bytes, record.vacancies) = (stream.bytes(), 0);
        return ledger.set(key, record);
    }
    if old.kind == Kind::Stream {
        ledger.streams.remove(key);
    }
    let (before, mut held) = (u64::from(old.count), old.count);
    let (gained, lost) = match change {
        Some(Change::Elements(tally)) if len > before => {
            let mut gained = *tally;
            gained.bytes = share(tally.bytes, len - before, tally.count);
            (gained, 0)
        }
        Some(Change::Elements(tally)) => {
            (Tally::default(), share(tally.bytes, before - len, tally.count))
        }
        Some(Change::Within(words, lost)) => (read_named(server, words), *lost),
        Some(Change::Indexes(ranges, lost)) => (arrays::measure_in(server, name, ranges), *lost),
        Some(Change::Loss(lost)) => (Tally::default(), *lost),
        Some(Change::Most) => (measure(server, name, kind, len), old.bytes),
        _ => {
            (record.is_table, record.vacancies, record.width, held) = (false, 0, 0, 0);
            (measure(server, name, kind, len), old.bytes)
        }
    };
    record.bytes = (old.bytes + gained.bytes).saturating_sub(lost);
    record.is_table |= ledger.encodings.need_table(kind, len, &gained);
    if rules::at_least(4) {
        record.note_history(held, &gained);
    }
    ledger.set(key, record);
}
