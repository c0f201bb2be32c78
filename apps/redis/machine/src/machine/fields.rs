//! Expiry of hash fields (rules 5). The server stores the times, and writes delete the fields in order (M1).
//!
//! The index of those times is derived from the server's data. The hooks mark what a command has changed, and
//! [`update`] reads it afterward. The hooks run while the machine is borrowed, so the state is thread-local.
//!
//! Invariants:
//! - F1. No command of a client or a source sees a hash with a field that is due. Redis would delete that field in a
//!   read, and Valkey would hide it but still count it.
//! - F2. A field is due in the millisecond of its time. Redis reports such a field differently in each encoding.
//! - F3. Between commands, the index equals the server's times. A restored node therefore has the same index.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::Machine;
use crate::codec::{put_bytes, take_bytes};
use crate::commands::is_option;
use crate::hooks::{self, Event};
use crate::resp::{Value, integer};
use crate::server::{Filter, Server, Type};
use crate::{Bytes, Key, key, memory, preload, rules};

mod index;

use index::{Field, Index};

/// The classes of keyspace events.
const GENERIC: i32 = 1 << 2;
const HASH: i32 = 1 << 6;

/// The commands that change fields, and those of them that can give a field a time.
const WRITES: [&str; 8] =
    ["hset", "hmset", "hsetnx", "hincrby", "hincrbyfloat", "hdel", "hgetdel", "hpersist"];
const SET_TIMES: [&str; 6] = ["hsetex", "hgetex", "hexpire", "hpexpire", "hexpireat", "hpexpireat"];

/// The number of fields in one question to the server.
const PAGE: usize = 1_000;

/// What must be read again of a key.
#[derive(Debug)]
enum Stale {
    Fields(BTreeSet<Bytes>),
    All,
}

#[derive(Debug, Default)]
struct Fields {
    index: Index,
    stale: BTreeMap<Key, Stale>,
    /// The encoded names of the fields that the running command may change. Empty if they are unknown.
    named: Bytes,
    /// The key that is being renamed or moved may have expiring fields.
    is_moving: bool,
}

thread_local! {
    static FIELDS: RefCell<Fields> = RefCell::default();
    /// This module is running commands whose events no client may see.
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn is_quiet() -> bool {
    IS_QUIET.get()
}

fn quietly<T>(server: &Server, work: impl FnOnce() -> T) -> T {
    let before = IS_QUIET.replace(true);
    let result = memory::unobserved(server, work);
    IS_QUIET.set(before);
    result
}

/// The bytes that the times count toward `maxmemory`.
pub(crate) fn size() -> u64 {
    FIELDS.with_borrow(|fields| fields.index.size)
}

pub(super) fn is_due(now_us: u64) -> bool {
    FIELDS.with_borrow(|fields| fields.index.keys.is_due(now_us))
}

/// The first time at which [`is_due`] holds.
pub(super) fn next_us() -> Option<u64> {
    FIELDS.with_borrow(|fields| fields.index.keys.next_us())
}

pub(super) fn put_digest(out: &mut Bytes) {
    FIELDS.with_borrow(|fields| fields.index.put(out));
}

/// The fields that a command may change. `words` follow its key.
pub(crate) fn named<'a>(
    name: &str,
    mut words: impl Iterator<Item = &'a [u8]>,
) -> impl Iterator<Item = &'a [u8]> {
    let mut count = usize::MAX;
    if SET_TIMES.contains(&name) || matches!(name, "hgetdel" | "hpersist") {
        // Only options and numbers can precede this word.
        words.find(|word| is_option(word, "fields"));
        count = words.next().and_then(|count| integer(count)?.try_into().ok()).unwrap_or(0);
    }
    let has_values = name.contains("set") || name.starts_with("hincr");
    words.step_by(1 + usize::from(has_values)).take(count)
}

/// Called before any command.
#[inline]
pub(crate) fn before(filter: &Filter) {
    let word = filter.word(0);
    if !matches!(word, [b'h' | b'H', ..]) || !rules::at_least(5) {
        return;
    }
    FIELDS.with_borrow_mut(|fields| {
        fields.named.clear();
        let is_unused = fields.index.is_empty() && fields.stale.is_empty();
        let mut all = SET_TIMES.iter().chain(if is_unused { &[][..] } else { &WRITES });
        if let Some(name) = all.find(|name| is_option(word, name)) {
            named(name, filter.words().skip(2)).for_each(|it| put_bytes(&mut fields.named, it));
        }
    });
}

/// Called for each keyspace event.
#[inline]
pub(crate) fn key_changed(key: &[u8], class: i32, event: &[u8]) {
    if rules::at_least(5) {
        FIELDS.with_borrow_mut(|fields| fields.key_changed(key, class, event));
    }
}

/// Called for the events that concern no single key.
pub(crate) fn databases_changed(event: &Event) {
    FIELDS.with_borrow_mut(|fields| match *event {
        Event::Flush(Some(db)) => drop(fields.remove_database(db)),
        Event::Flush(None) => *fields = Fields::default(),
        Event::Swap(one, other) => {
            let both = [(fields.remove_database(one), other), (fields.remove_database(other), one)];
            for (keys, db) in both {
                fields.stale.extend(keys.iter().map(|moved| (key(db, &moved[1..]), Stale::All)));
            }
        }
        Event::Key { .. } | Event::Message(..) => {}
    });
}

impl Fields {
    fn key_changed(&mut self, key: &[u8], class: i32, event: &[u8]) {
        let is_known = self.index.keys.has(key) || self.stale.contains_key(key);
        if matches!(event, b"rename_from" | b"move_from") {
            self.is_moving = is_known;
        }
        let may_begin = match event {
            b"expire" | b"persist" => return,
            b"hexpire" | b"restore" | b"copy_to" => true,
            b"rename_to" | b"move_to" => self.is_moving,
            _ => false,
        };
        if !is_known && !may_begin {
            return;
        }
        let stale = self.stale.entry(key.to_vec()).or_insert(Stale::Fields(BTreeSet::new()));
        match stale {
            Stale::Fields(names) if class == HASH && !self.named.is_empty() => {
                let mut rest = &self.named[..];
                names.extend(core::iter::from_fn(|| take_bytes(&mut rest).map(<[u8]>::to_vec)));
            }
            _ => *stale = Stale::All,
        }
    }

    /// Returns the keys that may have had expiring fields.
    fn remove_database(&mut self, db: u8) -> Vec<Key> {
        let mut keys = self.index.remove_keys(&[db]..&[db + 1]);
        keys.extend(self.stale.extract_if(vec![db]..vec![db + 1], |_, _| true).map(|(key, _)| key));
        keys
    }
}

/// Restores F3 after a command. Returns whether it has read anything.
#[inline]
pub(super) fn update(server: &Server, now_us: u64) -> bool {
    if FIELDS.with_borrow(|fields| fields.stale.is_empty()) {
        return false;
    }
    for (key, stale) in FIELDS.with_borrow_mut(|fields| mem::take(&mut fields.stale)) {
        // This may delete an expired key, and its event must be seen.
        let is_hash = memory::unobserved(server, || server.look_up(&key).0 == Type::Hash);
        quietly(server, || {
            server.select(key[0]);
            match stale {
                Stale::Fields(names) if is_hash => {
                    read(
                        server,
                        &key,
                        &names.iter().map(Vec::as_slice).collect::<Vec<_>>(),
                        now_us,
                    );
                }
                _ => {
                    FIELDS.with_borrow_mut(|fields| fields.index.remove(&key));
                    if is_hash && hooks::commands(server).find(&[b"hpexpiretime"]).is_some() {
                        read_all(server, &key, now_us);
                    }
                }
            }
        });
    }
    true
}

/// Adds the hashes of the selected database to the index. The server's clock must be [`preload::EARLY_US`].
pub(super) fn load(server: &Server, names: &[Value]) {
    let keys = names.iter().map(|name| (key(server.db(), name.bytes()), Stale::All));
    FIELDS.with_borrow_mut(|fields| fields.stale.extend(keys));
    update(server, preload::EARLY_US);
}

/// The time of each of these fields: -1 if it has none, and -2 if it is missing or due.
pub(super) fn times(server: &Server, name: &[u8], fields: &[&[u8]], now_us: u64) -> Vec<i64> {
    let mut all = Vec::with_capacity(fields.len());
    for page in fields.chunks(PAGE) {
        let count = page.len().to_string();
        let reply =
            server.ask(&[&[b"hpexpiretime", name, b"fields", count.as_bytes()], page].concat());
        all.extend((0..page.len()).map(|at| match integer(reply.at(at).bytes()) {
            Some(time) if time == -1 || time > (now_us / 1_000).cast_signed() => time,
            _ => -2,
        }));
    }
    all
}

/// Gives fields the [`times`] that they had in another key.
pub(super) fn set_times(server: &Server, name: &[u8], fields: &[&[u8]], times: &[i64]) {
    for (field, &time) in fields.iter().zip(times).filter(|(_, time)| **time != -1) {
        let time = time.max(0).to_string();
        server.ask(&[b"hpexpireat", name, time.as_bytes(), b"fields", b"1", field]);
    }
}

/// Updates the index for these fields. Returns how many of them exist.
fn read(server: &Server, key: &[u8], names: &[&[u8]], now_us: u64) -> usize {
    let times = times(server, &key[1..], names, now_us);
    for (name, &time) in names.iter().zip(&times) {
        let field = u64::try_from(time).ok().map(|end_ms| {
            let value = integer(server.ask(&[b"hstrlen", &key[1..], name]).bytes());
            Field { end_ms, bytes: name.len() as u64 + value.map_or(0, i64::unsigned_abs) }
        });
        FIELDS.with_borrow_mut(|fields| {
            if field.is_some() || fields.index.keys.has(key) {
                fields.index.set(key, name, field);
            }
        });
    }
    times.iter().filter(|&&time| time != -2).count()
}

fn read_all(server: &Server, key: &[u8], now_us: u64) {
    let (name, count) = (&key[1..], server.inspect(&key[1..]).map_or(0, |(_, count, _)| count));
    let listed = server.ask(&[b"hkeys", name]);
    let names: Vec<&[u8]> = listed.elements().iter().map(Value::bytes).collect();
    if read(server, key, &names, now_us) as u64 == count {
        return;
    }
    // `RESTORE` has brought fields that are due (F1). No command lists them, so the hash is built again without them.
    let (pairs, expiry) = (server.ask(&[b"hgetall", name]), server.look(name).1);
    let pairs: Vec<&[u8]> = pairs.elements().iter().map(Value::bytes).collect();
    let names: Vec<&[u8]> = pairs.iter().copied().step_by(2).collect();
    let times = times(server, name, &names, now_us);
    server.ask(&[b"del", name]);
    for page in pairs.chunks(2 * PAGE) {
        server.ask(&[&[b"hset", name], page].concat());
    }
    set_times(server, name, &names, &times);
    if let Some(last_ms) = expiry {
        server.ask(&[b"pexpireat", name, last_ms.to_string().as_bytes()]);
    }
    if server.look(name).0 == Type::Missing {
        FIELDS.with_borrow_mut(|fields| fields.index.remove(key));
    }
    memory::key_changed(key, b"restore");
}

impl Machine {
    /// Deletes up to `limit` fields that are due. It begins with the hash whose first field is oldest.
    pub(super) fn expire_fields(&mut self, server: &Server, mut limit: usize) {
        while limit > 0
            && let Some(key) = FIELDS.with_borrow(|it| it.index.keys.first_due(self.now_us))
        {
            limit -= self.expire_fields_of(server, &key, limit).max(1);
        }
    }

    /// Deletes up to `limit` fields of one key that are due, and returns their number.
    pub(super) fn expire_fields_of(&mut self, server: &Server, key: &[u8], limit: usize) -> usize {
        if !FIELDS.with_borrow(|fields| fields.index.keys.has_expired(key, self.now_us)) {
            return 0;
        }
        // The key itself may have expired.
        server.look_up(key);
        self.follow_events(server);
        let now_ms = self.now_us / 1_000;
        let (names, bytes) = FIELDS.with_borrow_mut(|it| it.index.take_due(key, now_ms, limit));
        if names.is_empty() {
            return 0;
        }
        let name = &key[1..];
        server.select(key[0]);
        quietly(server, || {
            for page in names.chunks(PAGE) {
                // Valkey deletes an expired field only after it has been overwritten.
                let pairs = page.iter().flat_map(|field| [&field[..], b""]);
                server.ask(&[b"hset", name].into_iter().chain(pairs).collect::<Vec<_>>());
                let fields = page.iter().map(|field| &field[..]);
                server.ask(&[b"hdel", name].into_iter().chain(fields).collect::<Vec<_>>());
            }
        });
        memory::expect_loss(key, bytes);
        hooks::queue_key_event(server, HASH, b"hexpired", name);
        if server.look(name).0 == Type::Missing {
            hooks::queue_key_event(server, GENERIC, b"del", name);
        }
        self.follow_events(server);
        names.len()
    }
}
