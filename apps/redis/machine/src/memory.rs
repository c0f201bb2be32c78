//! Memory accounting for `maxmemory`. See docs/reference/redis-memory.md.
//!
//! The memory that a server really uses differs between nodes. The limit therefore applies to a size that is computed
//! from the data. This module observes commands and keyspace events, and keeps the `Ledger` up to date. Like the
//! hooks that call it, it runs while the machine is borrowed, so its state is thread-local.
//!
//! Invariants:
//! - L1. The ledger depends only on logged commands and on the contents of keys, never on their encoding (M1).
//! - L2. Only a command that writes records its own use of keys. Other commands may run on one node alone (M2, M5). The
//!   reply reports their keys, and the proxy sends them back in a write.
//! - L3. Between the steps of a write, the ledger is within the limit or has no key to evict. A step that only reads
//!   therefore never evicts.
//! - L4. An upgrade does not raise the size that counts beyond the limit, so it evicts no key.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::codec::Coded;
use crate::hooks::{self, Caller, Event};
use crate::resp::{Value, integer};
use crate::server::{Filter, Server, Type};
use crate::{DATABASES, Key, key, rules};

pub(crate) mod arrays;
mod change;
pub(crate) mod flags;
pub(crate) mod ledger;
pub(crate) mod measurement;
mod size;
mod streams;

use change::Change;
use flags::Flags;
use ledger::{Ledger, Policy};
use size::{Encodings, Kind, Record};
pub(crate) use size::{expiring_field_size, expiring_hash_size, script_size};

/// The error for a command that may add data while the cluster is out of memory.
pub const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The internal step that records uses. Followed by pairs of a key, with its database in the first byte, and a count.
pub const USED: &str = "memory-used";

/// The internal step after which the job's commands do not count as uses, for `CLIENT NO-TOUCH`.
pub const NO_TOUCH: &str = "memory-no-touch";

/// The internal step that logs a measurement of real memory. Followed by the string that the proxy's previous such step
/// returned, or an empty one. Before rules 4, the reply is an error.
pub const MEASURE: &str = "memory-measure";

/// The number of the mail that carries a [`Report`]. It belongs to one reply, and is not replicated or acknowledged.
pub const REPORT: u64 = u64::MAX - 49;

/// `hc.memory` returns the limit, the used bytes, the evictable bytes and the number of evicted keys, between spaces.
/// The resident bytes follow, then 1 if an import has failed, and the seconds since an import last made progress.
/// It ends with `used_memory` if the limit dates from version 1 or else 0, and the number of refusing proxies.
pub const STATUS: &str = "hc.memory";

/// A reply reports no more uses than fit into this many bytes.
const REPORTED_MAX: usize = 64 << 10;

/// What a reply tells the proxy about memory. A reply omits an empty report.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Report {
    /// How often the request has read each key (L2).
    pub used: BTreeMap<Vec<u8>, u64>,
    /// The commands that now get [`OUT_OF_MEMORY`], between spaces.
    pub refused: Vec<u8>,
}
crate::codec::coded!(Report: used, refused);

/// The ledger's place in snapshots and digests. Decoding it installs the ledger.
#[derive(Debug, Default)]
pub(crate) struct SavedLedger;

impl Coded for SavedLedger {
    fn put(&self, out: &mut Vec<u8>) {
        LEDGER.with_borrow(|ledger| ledger.put(out));
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let ledger = Ledger::take(bytes)?;
        IS_ACTIVE.store(ledger.is_active(), Ordering::Relaxed);
        LEDGER.set(ledger);
        Some(Self)
    }
}

/// What has happened to the data since the ledger was last updated.
#[derive(Debug)]
enum Pending {
    Changed { key: Key, keeps_value: bool },
    Removed(Key),
    MovedFrom(Key),
    MovedTo(Key),
    Flushed(Option<u8>),
    Swapped(u8, u8),
}

/// The state of the current entry.
#[derive(Debug, Default)]
pub(crate) struct Current {
    log_us: u64,
    is_read: bool,
    /// See [`NO_TOUCH`].
    pub(crate) is_untouching: bool,
    /// The cluster was out of memory when the step began.
    pub(crate) is_full: bool,
    /// The database that the running script has selected.
    pub(crate) script_db: u8,
    /// Every node runs the script.
    pub(crate) is_script_logged: bool,
    /// The running script's next write must not add data.
    pub(crate) restricts_script: bool,
    /// The script's last command gets [`OUT_OF_MEMORY`].
    is_refused: bool,
    changes: Vec<(Key, Change)>,
    used: BTreeMap<Key, u64>,
    used_bytes: usize,
}

/// [`Ledger::is_active`]. While it is false, the hooks do nothing else.
static IS_ACTIVE: AtomicBool = AtomicBool::new(false);

thread_local! {
    pub(crate) static LEDGER: RefCell<Ledger> = RefCell::default();
    pub(crate) static CURRENT: RefCell<Current> = RefCell::default();
    static PENDING: RefCell<Vec<Pending>> = const { RefCell::new(Vec::new()) };
    /// This module is running commands of its own.
    static IS_MEASURING: Cell<bool> = const { Cell::new(false) };
}

#[inline]
pub(crate) fn is_active() -> bool {
    IS_ACTIVE.load(Ordering::Relaxed)
}

pub(crate) fn is_measuring() -> bool {
    is_active() && IS_MEASURING.get()
}

/// Runs the machine's own commands, without accounting for them. They are not a script's, and they leave the selected database as it was.
pub(crate) fn unobserved<T>(server: &Server, work: impl FnOnce() -> T) -> T {
    let (before, db) = (IS_MEASURING.replace(true), server.db());
    let result = hooks::called_by(Caller::Machine, work);
    server.select(db);
    IS_MEASURING.set(before);
    result
}

#[inline]
pub(crate) fn begin_entry(log_us: u64, is_read: bool) {
    if is_active() {
        CURRENT.set(Current { log_us, is_read, ..Current::default() });
    }
}

/// Applies the limit, and the server's other settings. Starting the accounting measures all keys.
pub(crate) fn configure(server: &Server, limit: Option<u64>, log_us: u64) {
    let was_active = is_active();
    let configure = |ledger: &mut Ledger| {
        ledger.limit = limit.unwrap_or(ledger.limit);
        ledger.has_old_limit &= limit.is_none();
        ledger.set_policy(Policy::of(server));
        IS_ACTIVE.store(ledger.is_active(), Ordering::Relaxed);
        if !ledger.is_active() {
            return ledger.clear();
        }
        ledger.encodings = Encodings::of(server);
        if !was_active {
            begin_entry(log_us, false);
            (0..DATABASES).for_each(|db| measure_database(server, ledger, db, log_us));
        }
    };
    unobserved(server, || LEDGER.with_borrow_mut(configure));
}

fn measure_database(server: &Server, ledger: &mut Ledger, db: u8, log_us: u64) {
    server.select(db);
    let mut reply = Vec::new();
    server.call(&[b"keys", b"*"], false, &mut reply);
    let mut names = Vec::new();
    crate::resp::words(&mut &reply[..], &mut names);
    names.sort_unstable();
    for name in names {
        change::refresh(server, ledger, &key(db, name), (None, false), log_us);
    }
}

/// Called for each keyspace event. The command may not be complete, so the key is measured later.
#[inline]
pub(crate) fn key_changed(key: &[u8], event: &[u8]) {
    if !is_active() {
        return;
    }
    let key = key.to_vec();
    let pending = match event {
        // Each of these accompanies another event.
        b"new" | b"overwritten" | b"type_changed" => return,
        b"del" | b"expired" => Pending::Removed(key),
        b"rename_from" | b"move_from" => Pending::MovedFrom(key),
        b"rename_to" | b"move_to" => Pending::MovedTo(key),
        _ => Pending::Changed { key, keeps_value: matches!(event, b"expire" | b"persist") },
    };
    PENDING.with_borrow_mut(|all| all.push(pending));
}

/// Announces that the next event of a key removes elements with this many bytes.
pub(crate) fn expect_loss(key: &[u8], bytes: u64) {
    if is_active() {
        CURRENT.with_borrow_mut(|it| it.changes = vec![(key.to_vec(), Change::Loss(bytes))]);
    }
}

/// The arrays that older rules have counted as strings, with their true records, and the bytes that those add.
fn measure_arrays(server: &Server, ledger: &Ledger) -> (Vec<(Key, Record)>, u64) {
    let (mut all, mut added) = (Vec::new(), 0);
    if hooks::commands(server).find(&[b"arscan"]).is_some() {
        for (key, old) in ledger.records().filter(|(_, record)| record.kind == Kind::String) {
            if server.look_up(key).0 == Type::Array {
                let bytes = arrays::measure(server, &key[1..]).bytes;
                let record = Record { kind: Kind::Array, bytes, ..*old };
                added += record.size(key).saturating_sub(old.size(key));
                all.push((key.to_vec(), record));
            }
        }
    }
    (all, added)
}

/// The bytes that rules 5 would add for arrays.
pub(crate) fn uncounted_arrays(server: &Server) -> u64 {
    if rules::at_least(5) {
        return 0;
    }
    unobserved(server, || LEDGER.with_borrow(|ledger| measure_arrays(server, ledger).1))
}

/// At the upgrade to rules 5. If the arrays do not fit the limit, each counts only from its next change (L4).
pub(crate) fn count_arrays(server: &Server) {
    let count = |ledger: &mut Ledger| {
        let (all, added) = measure_arrays(server, ledger);
        if ledger.limit == 0 || ledger.counted() + added <= ledger.limit {
            all.into_iter().for_each(|(key, record)| ledger.set(&key, record));
        }
    };
    unobserved(server, || LEDGER.with_borrow_mut(count));
}

/// Called for the events that concern no single key.
pub(crate) fn databases_changed(event: &Event) {
    let pending = match *event {
        Event::Flush(db) if is_active() => Pending::Flushed(db),
        Event::Swap(one, other) if is_active() => Pending::Swapped(one, other),
        _ => return,
    };
    PENDING.with_borrow_mut(|all| all.push(pending));
}

/// Updates the ledger after a command.
#[inline]
pub(crate) fn update(server: &Server) {
    if !is_active() {
        return;
    }
    let (mut changes, log_us) =
        CURRENT.with_borrow_mut(|current| (mem::take(&mut current.changes), current.log_us));
    // Looking up a key may delete it, which causes another event.
    while !changes.is_empty() || PENDING.with_borrow(|all| !all.is_empty()) {
        let (pending, changes) = (PENDING.take(), mem::take(&mut changes));
        unobserved(server, || {
            LEDGER.with_borrow_mut(|ledger| apply(server, ledger, pending, &changes, log_us));
        });
    }
}

fn apply(
    server: &Server,
    ledger: &mut Ledger,
    pending: Vec<Pending>,
    changes: &[(Key, Change)],
    log_us: u64,
) {
    let without_event = changes.iter().filter(|(key, change)| match change {
        Change::Groups | Change::Group(..) | Change::Deletion(_) => {
            ledger.streams.contains_key(key)
        }
        Change::Bits => ledger.get(key).is_none_or(|record| record.kind == Kind::String),
        _ => false,
    });
    let mut changed: Vec<(Key, bool)> =
        without_event.map(|(key, _)| (key.clone(), false)).collect();
    let mut moved = None;
    for pending in pending {
        match pending {
            Pending::Changed { key, keeps_value } => changed.push((key, keeps_value)),
            Pending::Removed(key) => drop(ledger.remove(&key)),
            Pending::MovedFrom(key) => moved = ledger.remove(&key),
            Pending::MovedTo(key) => {
                moved.take().into_iter().for_each(|entry| ledger.insert(&key, entry));
                changed.push((key, true));
            }
            Pending::Flushed(Some(db)) => drop(ledger.flush(db)),
            Pending::Flushed(None) => ledger.flush_all(),
            Pending::Swapped(one, other) => ledger.swap(one, other),
        }
    }
    // Of a key's events, one that changes its value sorts first.
    changed.sort_unstable();
    changed.dedup_by(|later, first| later.0 == first.0);
    for (key, keeps_value) in changed {
        let change = changes.iter().find(|(of, _)| *of == key).map(|(_, change)| change);
        server.select(key[0]);
        change::refresh(server, ledger, &key, (change, keeps_value), log_us);
    }
}

/// Called before any command. Returns whether it is a script's command that [`refusal`] must answer.
#[inline]
pub(crate) fn filter(filter: &Filter, caller: Caller) -> bool {
    is_active()
        && caller != Caller::Node
        && !IS_MEASURING.get()
        && filter.with_server(|server| observe(server, filter, caller)) == Some(true)
}

fn observe(server: &Server, filter: &Filter, caller: Caller) -> bool {
    update(server);
    let first = [filter.word(0), filter.word(1)];
    let found = hooks::commands(server).find(&first[..filter.len().min(2)]);
    let Some(command) = found.filter(|command| command.takes(filter.len())) else { return false };
    let (flags, is_script) = (Flags::of(server, &command.name), caller != Caller::Machine);
    if !is_script && !flags.is_write {
        return false;
    }
    let (words, may_write) = (filter.words().collect::<Vec<_>>(), caller != Caller::ReadingScript);
    let observe = |current: &mut Current| {
        if is_script {
            current.is_refused = current.restricts_script && may_write && flags.may_grow;
            if current.is_refused {
                return true;
            }
            current.restricts_script &= !flags.is_write;
            if command.name == "select" {
                let db = integer(words[1]).and_then(|db| u8::try_from(db).ok());
                current.script_db = db.filter(|&db| db < DATABASES).unwrap_or(current.script_db);
            }
            server.select(current.script_db);
            current.note_uses(server, &flags, &words, may_write && current.is_script_logged);
        }
        if flags.is_write && may_write && !current.is_read {
            let changes = change::expect(server, &command.name, &words).into_iter();
            current.changes = changes.map(|(name, it)| (key(server.db(), name), it)).collect();
        }
        false
    };
    unobserved(server, || CURRENT.with_borrow_mut(observe))
}

/// The reply to a script's command, if [`filter`] has refused it.
pub(crate) fn refusal() -> Option<Value> {
    let is_refused = CURRENT.with_borrow_mut(|current| mem::take(&mut current.is_refused));
    (is_refused && is_active()).then(|| Value::error(OUT_OF_MEMORY))
}

/// Records or reports the keys of a client's command, in the selected database.
pub(crate) fn note_uses(server: &Server, flags: &Flags, words: &[&[u8]]) {
    let note = |current: &mut Current| current.note_uses(server, flags, words, flags.is_write);
    unobserved(server, || CURRENT.with_borrow_mut(note));
}

/// The uses that the reply must report.
pub(crate) fn take_uses() -> BTreeMap<Key, u64> {
    CURRENT.with_borrow_mut(|current| mem::take(&mut current.used))
}

impl Current {
    /// If `is_logged`, every node runs this command (L2).
    fn note_uses(&mut self, server: &Server, flags: &Flags, words: &[&[u8]], is_logged: bool) {
        if self.is_untouching && !words[0].eq_ignore_ascii_case(b"touch") {
            return;
        }
        flags.visit_keys(words, |name| {
            let key = key(server.db(), name);
            if is_logged && !self.is_read {
                LEDGER.with_borrow_mut(|ledger| ledger.touch(&key, 1, self.log_us));
            } else if let Some(count) = self.used.get_mut(&key) {
                *count += 1;
            } else if self.used_bytes < REPORTED_MAX
                && LEDGER.with_borrow(|ledger| ledger.get(&key).is_some())
            {
                self.used_bytes += key.len() + 2;
                self.used.insert(key, 1);
            }
        });
    }
}

/// Whether the ledger has the answer to this command.
#[must_use]
pub fn is_answered(name: &str) -> bool {
    matches!(name, "object|idletime" | "object|freq")
}

/// `OBJECT IDLETIME` and `OBJECT FREQ`. The server checks the key and the policy, and the ledger has the number.
pub(crate) fn object(server: &Server, name: &str, words: &[&[u8]]) -> Value {
    let (reply, key) = (server.ask(&[b"object", words[1], words[2]]), key(server.db(), words[2]));
    if !matches!(reply, Value::Line(b':', _)) {
        return reply;
    }
    let log_us = CURRENT.with_borrow(|current| current.log_us);
    let number = LEDGER.with_borrow(|ledger| match name {
        "object|freq" => ledger.frequency(&key, log_us),
        _ => ledger.idle_time(&key, log_us),
    });
    match number {
        Some(number) => Value::Line(b':', number.to_string().into()),
        None => Value::error(
            "ERR idle times are not tracked: set maxmemory, or a maxmemory-policy such as allkeys-lru",
        ),
    }
}
