//! Callbacks from the server: the module's commands, the command filter, and keyspace events.
//!
//! The filter and the events run while the machine is executing a command. They therefore never access the machine, and
//! queue [`Events`] instead.

use core::ops::Range;
use std::cell::{Cell, RefCell};
use std::sync::OnceLock;

use crate::channels::{self, CHANNELS};
use crate::codec::Coded;
use crate::commands::{Command, Commands};
use crate::machine::{Machine, fields};
use crate::resp::{Value, integer};
use crate::server::{Filter, Server, Type};
use crate::wire::{self, Place};
use crate::{
    Bytes, Client, acl, budget, chance, key, lexical, memory, meter, pending, preload, rules,
    tracking,
};

/// Replacement commands for scripts. They differ in the flags that the server needs to reject them in read-only
/// scripts.
const READ: &str = "hc.read";
const WRITE: &str = "hc.write";
const PUBLISH: &str = "hc.publish";

/// The module's commands with their flags.
pub(crate) const OWN: [(&str, &str); 9] = [
    (wire::ENTRY, "write deny-script"),
    (wire::CLOCK, "deny-script"),
    (wire::BEGIN, "deny-script"),
    (wire::FORK, "deny-script"),
    (wire::UPGRADE, "deny-script"),
    (memory::STATUS, "deny-script"),
    (READ, "readonly"),
    (WRITE, "write"),
    (PUBLISH, "may-replicate"),
];

/// Those of [`OWN`] that release 0.1.0 lacks.
const ADDED: [&str; 2] = [wire::UPGRADE, memory::STATUS];

/// The event class for a key loaded from an RDB file.
pub(crate) const LOADED: i32 = 1 << 12;

/// Whose commands the server is executing.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Caller {
    Node,
    Machine,
    ReadingScript,
    WritingScript,
}

/// Something that a command did.
#[derive(Debug)]
pub(crate) enum Event {
    /// A key has changed; the ranges are of [`Events::bytes`].
    Key {
        key: Range<usize>,
        name: Range<usize>,
        class: i32,
    },
    /// A database was emptied, or all.
    Flush(Option<u8>),
    Swap(u8, u8),
    Message(Vec<Client>, Bytes),
}

#[derive(Debug, Default)]
pub(crate) struct Events {
    pub(crate) list: Vec<Event>,
    pub(crate) bytes: Bytes,
}

static COMMANDS: OnceLock<Commands> = OnceLock::new();

thread_local! {
    static MACHINE: RefCell<Machine> = RefCell::default();
    pub(crate) static EVENTS: RefCell<Events> = RefCell::default();
    static CALLER: Cell<Caller> = const { Cell::new(Caller::Node) };
    /// The original command of the next replacement command.
    static DIVERTED: Cell<Option<&'static Command>> = const { Cell::new(None) };
    static USES_CLOCK: Cell<bool> = const { Cell::new(false) };
    static RENAMED: Cell<Option<(&'static str, &'static str)>> = const { Cell::new(None) };
}

pub(crate) fn commands(server: &Server) -> &'static Commands {
    COMMANDS.get_or_init(|| {
        let info = server.ask(&[b"info", b"server"]);
        let info = String::from_utf8_lossy(info.bytes());
        let version = info.lines().find_map(|line| line.strip_prefix("redis_version:"));
        Commands::of(version.unwrap_or_default().to_owned(), &server.ask(&[b"command"]))
    })
}

/// Notes a command of a client or a script that is about to run.
pub(crate) fn note_clock_use(command: &Command) {
    if command.reads_clock() {
        USES_CLOCK.set(true);
    }
}

/// Whether a command has read the clock since the last call.
pub(crate) fn take_clock_use() -> bool {
    USES_CLOCK.take()
}

pub(crate) fn called_by<T>(caller: Caller, work: impl FnOnce() -> T) -> T {
    let before = CALLER.replace(caller);
    let result = work();
    CALLER.set(before);
    result
}

/// Runs a command in place of the client's. Subscribers get its event `from` under the name `to`.
pub(crate) fn renaming_event(
    from: &'static str,
    to: &'static str,
    command: impl FnOnce() -> Value,
) -> Value {
    RENAMED.set(Some((from, to)));
    let reply = command();
    RENAMED.set(None);
    reply
}

pub(crate) fn tell(event: Event) {
    memory::databases_changed(&event);
    fields::databases_changed(&event);
    if matches!(event, Event::Flush(_) | Event::Swap(..)) {
        chance::forget_all();
    }
    EVENTS.with_borrow_mut(|events| events.list.push(event));
}

pub(crate) fn key_changed(server: &Server, class: i32, event: &[u8], name: &[u8]) {
    if class == meter::KEY_MISS {
        if !memory::is_measuring() {
            meter::count_miss();
        }
        return;
    }
    if class == LOADED {
        if let found @ ((Type::Other, _) | (_, Some(_))) = server.look(name) {
            MACHINE.with_borrow_mut(|machine| machine.loaded(&key(server.db(), name), found));
        }
        return;
    }
    if !fields::is_quiet() {
        queue_key_event(server, class, event, name);
        EVENTS.with_borrow(|Events { list, bytes }| {
            if let Some(Event::Key { key, .. }) = list.last() {
                fields::key_changed(&bytes[key.clone()], class, event);
            }
        });
    }
}

/// Reports a change of a key in the selected database to everything but the index of expiring fields.
pub(crate) fn queue_key_event(server: &Server, class: i32, event: &[u8], name: &[u8]) {
    EVENTS.with_borrow_mut(|Events { list, bytes }| {
        let key = bytes.len()..bytes.len() + 1 + name.len();
        bytes.push(server.db());
        bytes.extend_from_slice(name);
        chance::changed(&bytes[key.clone()], event);
        memory::key_changed(&bytes[key.clone()], event);
        let renamed = RENAMED.get().filter(|(from, _)| from.as_bytes() == event);
        bytes.extend_from_slice(renamed.map_or(event, |(_, to)| to.as_bytes()));
        list.push(Event::Key { name: key.end..bytes.len(), key, class });
    });
}

/// Before any command, and before the server reads the clock for it.
pub(crate) fn filter(filter: &mut Filter) {
    // This comes first, because it may run commands of its own.
    if memory::filter(filter, CALLER.get()) {
        budget::spend_on_command(filter.words());
        return filter.replace(0, WRITE);
    }
    drop_signs_of_zero(filter);
    rules::replace_negative_offset(filter);
    fields::before(filter);
    let name = filter.word(0);
    chance::before(name, filter.words());
    match CALLER.get() {
        Caller::Machine if name == b"echo" => budget::take_coroutine(filter.word(1)),
        Caller::Machine => {}
        Caller::Node if name == wire::ENTRY.as_bytes() => {
            if let Some(place) = Place::take(&mut filter.word(1)) {
                preload::set_clock(MACHINE.with_borrow(|machine| machine.time_us(place.log_us)));
            }
        }
        Caller::Node if name == wire::CLOCK.as_bytes() => {
            preload::set_clock(integer(filter.word(1)).unwrap_or(0).unsigned_abs())
        }
        // Reads have advanced only this node's clock, so no key may expire in its fork or its upgrade.
        Caller::Node if name == wire::FORK.as_bytes() || name == wire::UPGRADE.as_bytes() => {
            preload::set_clock(preload::EARLY_US)
        }
        Caller::Node => {}
        // A script can store the error, which must be that of a release without these commands.
        _ if ADDED.iter().any(|added| name.eq_ignore_ascii_case(added.as_bytes())) => {
            budget::spend_on_command(filter.words());
            filter.replace(0, "hc.unknown");
        }
        _ if has_ambiguous_name(filter) => {
            budget::spend_on_command(filter.words());
            filter.replace(0, "hc.unknown");
        }
        script => {
            budget::spend_on_command(filter.words());
            if acl::refuses_in_script(filter, || find(filter)) {
                return filter.replace(0, READ);
            }
            tracking::before_script_command(filter);
            DIVERTED.set(diverted(filter, script == Caller::WritingScript));
            match DIVERTED.get().map(|command| command.name.as_str()) {
                None => {}
                Some("spop" | "sort" | "zremrangebylex" | "zrangestore" | "xreadgroup") => {
                    filter.replace(0, WRITE)
                }
                Some("publish" | "spublish") => filter.replace(0, PUBLISH),
                Some(_) => filter.replace(0, READ),
            }
        }
    }
}

/// Only one of a sorted set's two encodings keeps the sign of a score of -0, and the encoding differs between nodes
/// (M1).
fn drop_signs_of_zero(filter: &mut Filter) {
    let name = filter.word(0);
    if !name.eq_ignore_ascii_case(b"zadd") && !name.eq_ignore_ascii_case(b"zincrby") {
        return;
    }
    // Pairs of a score and a member end the command, and no option is a number.
    for place in (2..filter.len() - 1).rev().step_by(2) {
        if filter.word(place).strip_prefix(b"-").is_some_and(is_zero) {
            filter.replace(place, "0");
        }
    }
}

/// As `strtod` reads it, without a sign.
fn is_zero(number: &[u8]) -> bool {
    let number = String::from_utf8_lossy(number).to_ascii_lowercase();
    let number = match number.strip_prefix("0x") {
        Some(digits) if !digits.contains('e') => digits.replace('p', "e"),
        _ => number,
    };
    let mut digits = number.bytes().take_while(|&letter| letter != b'e');
    digits.all(|digit| b"0.".contains(&digit)) && number.parse::<f64>().is_ok()
}

/// The server compares a command's name only up to a zero byte, so it may run a command that [`find`] does not know.
fn has_ambiguous_name(filter: &Filter) -> bool {
    rules::at_least(3)
        && (filter.word(0).contains(&0) || filter.word(1).contains(&0))
        && find(filter).is_none()
}

fn find(filter: &Filter) -> Option<&'static Command> {
    COMMANDS.get()?.find(&[filter.word(0), filter.word(1)][..filter.len().min(2)])
}

/// The script's command if it must be replaced. `None` if the server can run it unchanged.
fn diverted(filter: &Filter, may_write: bool) -> Option<&'static Command> {
    let command = find(filter)?;
    note_clock_use(command);
    meter::count_script_command(command, filter.len(), |place| filter.word(place));
    let ties = || {
        command.name.starts_with("sort")
            && ["alpha", "by"]
                .iter()
                .any(|option| chance::has_option(&filter.words().collect::<Vec<_>>(), option))
    };
    let is_ours = command.refusal(rules::in_force()).is_some()
        || command.name.starts_with("slowlog")
        || channels::is_answered(&command.name)
        || memory::is_answered(&command.name)
        || chance::draws_too_many(&command.name, Some(filter.word(2)))
        || (may_write && (command.is_unsteady(rules::in_force()) || ties()))
        || (may_write && pending::is_claim(&command.name, filter.words()))
        || (may_write && lexical::has_range(&command.name, filter.words()))
        || (may_write
            && rules::at_least(2)
            && rules::refusal_under(rules::in_force(), &command.name, filter.words()).is_some());
    (is_ours && command.is_for_scripts && command.takes(filter.len())).then_some(command)
}

/// One of [`OWN`].
pub(crate) fn command(server: &Server, words: &[&[u8]]) {
    let is_of_node = CALLER.get() == Caller::Node;
    called_by(Caller::Machine, || {
        if !is_of_node {
            return server.reply(&stand_in(server, words));
        }
        MACHINE.with_borrow_mut(|machine| {
            let done = match (str::from_utf8(words[0]).unwrap_or_default(), &words[1..]) {
                (wire::ENTRY, [place, request]) => match Place::take(&mut &**place) {
                    Some(place) => {
                        return server.reply_string(machine.entry(server, place, request));
                    }
                    None => Err("no place in the log".to_owned()),
                },
                (wire::CLOCK, _) => return server.reply(server.ask(&[b"time"]).at(1)),
                (wire::BEGIN, name) => machine.begin(server, &name.concat()),
                (memory::STATUS, _) => return server.reply_string(&machine.status()),
                (wire::UPGRADE, version) => {
                    machine.upgrade(server, &version.concat());
                    Ok(())
                }
                (wire::FORK, [folder]) => {
                    machine.fork(server, folder).map_err(|error| error.to_string())
                }
                _ => Err("not understood".to_owned()),
            };
            server
                .reply(&done.map_or_else(|why| Value::error(&why), |()| Value::String(Vec::new())));
        });
    });
}

fn stand_in(server: &Server, words: &[&[u8]]) -> Value {
    if let Some(error) = memory::refusal().or_else(|| acl::script_error(server, words)) {
        return error;
    }
    let Some(command) = DIVERTED.take() else { return Value::error("ERR unknown command") };
    let mut words = words.to_vec();
    words[0] = command.name.as_bytes();
    let refusal = command.refusal(rules::in_force()).map(str::to_owned);
    match &refusal
        .or_else(|| rules::refusal_under(rules::in_force(), &command.name, words.iter().copied()))
    {
        Some(refusal) => Value::error(refusal),
        None if command.name.starts_with("slowlog") => {
            Value::error("ERR SLOWLOG is not allowed in a script")
        }
        None if channels::is_answered(&command.name) => {
            CHANNELS.with_borrow(|channels| channels.answer(&command.name, &words))
        }
        None if memory::is_answered(&command.name) => memory::object(server, &command.name, &words),
        None if lexical::has_range(&command.name, words.iter().copied()) => {
            lexical::execute(server, &command.name, &words, server.speaks_resp3())
        }
        None if command.name == "xreadgroup" => {
            pending::order_ties(server, &command.name, &words);
            server.value(&words, server.speaks_resp3())
        }
        None => chance::for_script(server, &command.name, &words),
    }
}
