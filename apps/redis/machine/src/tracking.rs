//! Client-side caching: the messages between a proxy and the machine, and the keys that a command reads.
//!
//! A proxy sends these internal steps in a client's job. None of them has a reply.
//!
//! | step | effect |
//! |---|---|
//! | `tracking on MODE PREFIX...` | Enables tracking, or adds prefixes. `MODE` is `loop` or `noloop`. |
//! | `tracking off` | Disables tracking. |
//! | `tracking next COUNT` | Records the keys that the next `COUNT` commands of the job read. |
//!
//! See docs/reference/redis-commands.md.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use crate::commands::{Commands, stream_options};
use crate::resp::{Value, integer};
use crate::server::{Filter, Server};
use crate::{Bytes, hooks};

/// The first word of the internal steps.
pub const STEP: &str = "tracking";

/// The start of a message that invalidates keys. An array of their names follows, or [`ALL_KEYS`]. No published
/// message starts like this.
pub const INVALIDATE: &[u8] = b"2\r\n$10\r\ninvalidate\r\n";

/// Follows [`INVALIDATE`] if all keys are invalid.
pub const ALL_KEYS: &[u8] = b"_\r\n";

/// The setting that limits the table.
pub(crate) const SETTING: &str = "tracking-table-max-keys";

/// Where the keys of a read-only command are.
#[derive(Clone, Copy, Debug)]
enum Keys {
    /// The first and the last argument that is a key. A negative `last` counts from the end.
    Range { first: usize, last: isize },
    /// The first argument is their number.
    Counted,
    /// After `STREAMS`.
    Streams,
}

/// The commands that read keys, by their full name.
static READERS: OnceLock<BTreeMap<String, Keys>> = OnceLock::new();

thread_local! {
    /// The keys that the running script has read, if it is tracked.
    static SCRIPT_READS: RefCell<Option<(&'static Commands, BTreeSet<Bytes>)>> = const { RefCell::new(None) };
}

impl Keys {
    /// Interprets an element of the reply to `COMMAND`. `None` unless the command only reads, and has keys.
    fn of(command: &Value) -> Option<(String, Self)> {
        let name = String::from_utf8_lossy(command.at(0).bytes()).to_lowercase();
        let has = |flag: &[u8]| command.at(2).elements().iter().any(|one| one.bytes() == flag);
        let first = usize::try_from(integer(command.at(3).bytes())?).ok()?;
        let keys = match first {
            _ if !has(b"readonly") || is_script(&name) => return None,
            _ if name == "xread" => Self::Streams,
            0 => has(b"movablekeys").then_some(Self::Counted)?,
            _ => Self::Range { first, last: integer(command.at(4).bytes())?.try_into().ok()? },
        };
        Some((name, keys))
    }

    fn among<'a, 'b>(self, words: &'a [&'b [u8]]) -> &'a [&'b [u8]] {
        let found = match self {
            Self::Range { first, last: last @ 0.. } => words.get(first..=last.unsigned_abs()),
            Self::Range { first, last } => {
                words.get(first..=words.len().saturating_add_signed(last))
            }
            Self::Counted => counted(&words[1..]),
            Self::Streams => {
                let rest = &words[stream_options(words).1..];
                Some(&rest[..rest.len() / 2])
            }
        };
        found.unwrap_or_default()
    }
}

/// The keys that follow their number.
fn counted<'a, 'b>(words: &'a [&'b [u8]]) -> Option<&'a [&'b [u8]]> {
    let (count, rest) = words.split_first()?;
    rest.get(..integer(count)?.try_into().ok()?)
}

fn is_script(name: &str) -> bool {
    name.starts_with("eval") || name.starts_with("fcall")
}

fn readers(server: &Server) -> &'static BTreeMap<String, Keys> {
    READERS.get_or_init(|| {
        let all = server.ask(&[b"command"]);
        let all = all.elements().iter().flat_map(|one| one.at(9).elements().iter().chain([one]));
        all.filter_map(Keys::of).collect()
    })
}

/// Called before a tracked script runs.
pub(crate) fn collect_script_reads(server: &Server) {
    readers(server);
    SCRIPT_READS.set(Some((hooks::commands(server), BTreeSet::new())));
}

/// Called before each command of a script.
pub(crate) fn before_script_command(filter: &Filter) {
    SCRIPT_READS.with_borrow_mut(|reads| {
        let Some((commands, reads)) = reads else { return };
        let words: Vec<&[u8]> = filter.words().collect();
        let keys = commands.find(&words).and_then(|it| READERS.get()?.get(&it.name));
        reads.extend(keys.into_iter().flat_map(|keys| keys.among(&words)).map(|key| key.to_vec()));
    });
}

/// Calls `found` with each key that a tracked command has read. A script that reads any key also counts as reading the
/// keys that it declares, as in Redis 7.0.
pub(crate) fn keys_read(
    server: &Server,
    name: &str,
    words: &[&[u8]],
    mut found: impl FnMut(&[u8]),
) {
    let named = match SCRIPT_READS.take() {
        Some((_, reads)) if !reads.is_empty() => {
            reads.iter().for_each(|key| found(key));
            counted(&words[2..])
        }
        _ => readers(server).get(name).map(|keys| keys.among(words)),
    };
    named.unwrap_or_default().iter().for_each(|key| found(key));
}
