//! Measures the commands of the current entry on this node. Nothing here is replicated (S1).
//!
//! The command filter and keyspace events call it while the machine is executing a command, so it has its own state.

use std::cell::RefCell;
use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, RandomState};
use std::time::Duration;

use crate::Bytes;
use crate::commands::{Command, Fnv};
use crate::resp::{Value, integer};
use crate::server::Server;
use crate::statistics::{
    self, Calls, Counters, Record, SlowCommand, TRAILER_MAX, Total, error_code,
};

/// The event class for a key that a reading lookup did not find.
pub(crate) const KEY_MISS: i32 = 1 << 11;

/// Writes whose lookups the server counts as hits and misses.
const READING_WRITES: [&str; 3] = ["getdel", "getex", "getset"];

/// Which arguments of a command are keys that it reads.
#[derive(Clone, Copy, Debug)]
enum ReadKeys {
    None,
    /// This many.
    Fixed(usize),
    /// All but this many.
    AllBut(usize),
    /// The first argument is their number.
    Counted,
    /// Half of the arguments after `STREAMS`.
    Streams,
}

impl ReadKeys {
    /// From one element of the reply to `COMMAND`.
    fn of(name: &str, description: &Value) -> Self {
        let has = |flag: &[u8]| description.at(2).elements().iter().any(|one| one.bytes() == flag);
        let [first, last] = [3, 4].map(|place| integer(description.at(place).bytes()).unwrap_or(0));
        let size = |number: i64| usize::try_from(number).unwrap_or(0);
        match first {
            _ if name.starts_with("xread") => Self::Streams,
            _ if name.ends_with("_ro") && has(b"noscript") => Self::None,
            _ if !has(b"readonly") && !READING_WRITES.contains(&name) => Self::None,
            0 if has(b"movablekeys") => Self::Counted,
            0 => Self::None,
            _ if last < 0 => Self::AllBut(size(first - last - 1)),
            _ => Self::Fixed(size(last - first + 1)),
        }
    }

    fn count<'a>(self, len: usize, word: impl Fn(usize) -> &'a [u8]) -> usize {
        match self {
            Self::None => 0,
            Self::Fixed(count) => count,
            Self::AllBut(others) => len.saturating_sub(others),
            Self::Counted => {
                integer(word(1)).and_then(|count| count.try_into().ok()).unwrap_or(0).min(len)
            }
            Self::Streams => (0..len)
                .position(|place| word(place).eq_ignore_ascii_case(b"streams"))
                .map_or(0, |place| (len - place - 1) / 2),
        }
    }
}

#[derive(Debug, Default)]
struct Meter {
    is_on: bool,
    /// By command name. Filled at the first use.
    read_keys: HashMap<String, ReadKeys, BuildHasherDefault<Fnv>>,
    /// An entry has few different commands, so a linear search is fastest.
    commands: Vec<(&'static Command, ReadKeys, Calls)>,
    lookups: u64,
    misses: u64,
    /// Keys of the running command that have not been missed. Any further miss is the machine's own lookup.
    open_lookups: usize,
    errors: Counters,
    /// Encoded records of slow commands and CPU time.
    records: Bytes,
    /// Distinguishes this process from other nodes' servers, and from its predecessors.
    server_name: Option<u64>,
}

thread_local! {
    static METER: RefCell<Meter> = RefCell::default();
}

impl Meter {
    fn slot(&mut self, command: &'static Command) -> usize {
        let known = self.commands.iter().position(|(one, ..)| core::ptr::eq(*one, command));
        known.unwrap_or_else(|| {
            let keys = self.read_keys.get(&command.name).copied().unwrap_or(ReadKeys::None);
            self.commands.push((command, keys, Calls::default()));
            self.commands.len() - 1
        })
    }

    fn start<'a>(
        &mut self,
        command: &'static Command,
        len: usize,
        word: impl Fn(usize) -> &'a [u8],
    ) -> usize {
        let slot = self.slot(command);
        self.open_lookups = self.commands[slot].1.count(len, word);
        self.lookups += self.open_lookups as u64;
        slot
    }

    /// A slow command takes less than 5 KiB, which leaves room for the counters.
    fn has_room(&self) -> bool {
        self.records.len() < TRAILER_MAX / 2
    }
}

/// Begins an entry. If `is_on` is false, nothing is measured until the next one.
pub(crate) fn begin_entry(server: &Server, is_on: bool) {
    if is_on && METER.with_borrow(|meter| meter.read_keys.is_empty()) {
        let table = server.ask(&[b"command"]);
        let all = table.elements().iter().flat_map(|one| one.at(9).elements().iter().chain([one]));
        let read_keys = all.map(|one| {
            let name = String::from_utf8_lossy(one.at(0).bytes()).to_lowercase();
            let keys = ReadKeys::of(&name, one);
            (name, keys)
        });
        METER.with_borrow_mut(|meter| meter.read_keys.extend(read_keys));
    }
    METER.with_borrow_mut(|meter| {
        (meter.is_on, meter.lookups, meter.misses, meter.open_lookups) = (is_on, 0, 0, 0);
        meter.commands.clear();
        meter.errors.errors.clear();
        meter.records.clear();
    });
}

/// Appends the entry's measurements to its reply. Without a reply they are dropped, because the proxy will send the
/// commands again.
pub(crate) fn end_entry(reply: Option<&mut Bytes>) {
    METER.with_borrow_mut(|meter| {
        let was_on = core::mem::take(&mut meter.is_on);
        let Some(reply) = reply.filter(|_| was_on) else { return };
        let start = reply.len();
        if meter.lookups > 0 {
            Record::Total(Total::Hits as usize, meter.lookups - meter.misses).put(reply);
            Record::Total(Total::Misses as usize, meter.misses).put(reply);
        }
        for (command, _, calls) in &meter.commands {
            Record::Command(command.name.as_bytes(), *calls).put(reply);
        }
        meter.errors.records().for_each(|record| record.put(reply));
        reply.extend_from_slice(&meter.records);
        statistics::end_trailer(reply, start);
    });
}

/// Before a client's command. Returns the argument for [`end_command`] if the entry is measured.
pub(crate) fn begin_command(command: &'static Command, words: &[&[u8]]) -> Option<usize> {
    let word = |place: usize| words.get(place).copied().unwrap_or_default();
    METER.with_borrow_mut(|meter| meter.is_on.then(|| meter.start(command, words.len(), word)))
}

pub(crate) fn end_command(slot: usize, duration: Duration, reply: &[u8]) {
    let error = error_code(reply);
    let nanoseconds = duration.as_nanos().try_into().unwrap_or(u64::MAX);
    METER.with_borrow_mut(|meter| {
        meter.open_lookups = 0;
        meter.commands[slot].2.add(Calls { nanoseconds, ..Calls::one(error) });
        if let Some(code) = error {
            meter.errors.add(&Record::Error(code, 1));
        }
    });
}

/// Counts a command that gets an error without being executed.
pub(crate) fn count_rejection(command: &'static Command, reply: &[u8]) {
    METER.with_borrow_mut(|meter| {
        if let Some(code) = error_code(reply).filter(|_| meter.is_on) {
            let slot = meter.slot(command);
            meter.commands[slot].2.add(Calls::REJECTED);
            meter.errors.add(&Record::Error(code, 1));
        }
    });
}

/// Counts the error of a transaction that a node aborts. The proxy has counted its `EXEC`.
pub(crate) fn count_error(reply: &[u8]) {
    if let Some(code) = error_code(reply) {
        METER.with_borrow_mut(|meter| meter.errors.add(&Record::Error(code, 1)));
    }
}

/// Before a script's command. Its time and its error count for the script.
pub(crate) fn count_script_command<'a>(
    command: &'static Command,
    len: usize,
    word: impl Fn(usize) -> &'a [u8],
) {
    METER.with_borrow_mut(|meter| {
        // The filter also sees the command that starts the script.
        if meter.is_on && command.is_for_scripts {
            let slot = meter.start(command, len, word);
            meter.commands[slot].2.calls += 1;
        }
    });
}

pub(crate) fn count_miss() {
    METER.with_borrow_mut(|meter| {
        if meter.open_lookups > 0 {
            (meter.open_lookups, meter.misses) = (meter.open_lookups - 1, meter.misses + 1);
        }
    });
}

pub(crate) fn note_slow(command: impl FnOnce() -> SlowCommand) {
    METER.with_borrow_mut(|meter| {
        if meter.has_room() {
            Record::Slow(command()).put(&mut meter.records);
        }
    });
}

/// Adds the server's CPU time to the measurements.
pub(crate) fn note_cpu(server: &Server) {
    let info = server.ask(&[b"info", b"cpu"]);
    let info = String::from_utf8_lossy(info.bytes());
    // The server prints seconds with six decimals.
    let [user, system] = ["used_cpu_user:", "used_cpu_sys:"].map(|field| {
        let seconds = info.lines().find_map(|line| line.strip_prefix(field));
        seconds.and_then(|seconds| seconds.replace('.', "").parse().ok()).unwrap_or(0)
    });
    METER.with_borrow_mut(|meter| {
        let name = *meter.server_name.get_or_insert_with(|| RandomState::new().hash_one(0));
        Record::Cpu(name, (user, system)).put(&mut meter.records);
    });
}
