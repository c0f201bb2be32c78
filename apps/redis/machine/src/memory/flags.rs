//! What the memory limit needs to know about commands and scripts: their keys, and whether they may add data.

use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use std::sync::OnceLock;

use crate::commands::{Fnv, stream_options};
use crate::resp::{Value, integer};
use crate::server::Server;

/// As in Redis, these commands do not count as a use of their keys. Scripts use keys through their commands.
const NO_USE: &str = "exists type ttl pttl expiretime pexpiretime object memory watch del unlink spublish ssubscribe \
    sunsubscribe eval evalsha eval_ro evalsha_ro fcall fcall_ro";

/// Entries of the server's `COMMAND` table that [`crate::commands::Command`] does not have.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Flags {
    /// `denyoom`.
    pub(crate) may_grow: bool,
    pub(super) is_write: bool,
    /// The positions of the first and the last key, and the distance between keys.
    keys: [i64; 3],
    /// The position of the number of keys that follow it, if any.
    key_count: Option<usize>,
    /// Its keys follow the word `STREAMS`.
    reads_streams: bool,
}

type Table = HashMap<Vec<u8>, Flags, BuildHasherDefault<Fnv>>;

static TABLE: OnceLock<Table> = OnceLock::new();

fn table(server: &Server) -> &'static Table {
    TABLE.get_or_init(|| {
        let table = super::unobserved(server, || server.ask(&[b"command"]));
        let all = table.elements().iter().flat_map(|one| one.at(9).elements().iter().chain([one]));
        all.map(|one| (one.at(0).bytes().to_ascii_lowercase(), Flags::parse(one))).collect()
    })
}

/// The names of the commands that may add data, between spaces.
pub(crate) fn growing_commands(server: &Server) -> &'static [u8] {
    static NAMES: OnceLock<Vec<u8>> = OnceLock::new();
    NAMES.get_or_init(|| {
        let growing = table(server).iter().filter(|(_, flags)| flags.may_grow);
        let mut names: Vec<&[u8]> = growing.map(|(name, _)| &name[..]).collect();
        names.sort_unstable();
        names.join(&b' ')
    })
}

impl Flags {
    fn parse(entry: &Value) -> Self {
        let has = |flag: &[u8]| entry.at(2).elements().iter().any(|one| one.bytes() == flag);
        let family = entry.at(0).bytes().split(|&byte| byte == b'|').next().unwrap_or_default();
        let uses_keys = !NO_USE.split(' ').any(|name| name.as_bytes() == family);
        Self {
            may_grow: has(b"denyoom"),
            is_write: has(b"write"),
            keys: [3, 4, 5]
                .map(|at| integer(entry.at(at).bytes()).filter(|_| uses_keys).unwrap_or(0)),
            key_count: match family {
                b"zunion" | b"zinter" | b"zdiff" | b"zintercard" | b"sintercard" | b"lmpop"
                | b"zmpop" => Some(1),
                b"zunionstore" | b"zinterstore" | b"zdiffstore" | b"blmpop" | b"bzmpop" => Some(2),
                _ => None,
            },
            reads_streams: family.starts_with(b"xread"),
        }
    }

    pub(crate) fn of(server: &Server, name: &str) -> Self {
        table(server).get(name.as_bytes()).copied().unwrap_or_default()
    }

    /// Visits the names of the keys that a command uses.
    pub(super) fn visit_keys(&self, words: &[&[u8]], mut visit: impl FnMut(&[u8])) {
        let (start, count) = match self.key_count {
            Some(at) => (at + 1, words.get(at).and_then(|count| integer(count)?.try_into().ok())),
            None if self.reads_streams => {
                let start = stream_options(words).1;
                (start, Some((words.len() - start) / 2))
            }
            None => (0, None),
        };
        words.iter().skip(start).take(count.unwrap_or(0)).for_each(|name| visit(name));
        let [first, last, step] = self.keys;
        let last = if last < 0 { last + (words.len() as u64).cast_signed() } else { last };
        if let [Ok(first @ 1..), Ok(last), Ok(step @ 1..)] =
            [first, last, step].map(usize::try_from)
        {
            words.iter().copied().take(last + 1).skip(first).step_by(step).for_each(visit);
        }
    }
}

/// What a script may do while the cluster is out of memory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Script {
    /// It declares no flags. Its first write must not add data.
    Undeclared,
    /// It declares `allow-oom` or `no-writes`.
    Allowed,
    /// It declares neither, and does not start.
    Refused,
}

impl Script {
    fn with<'a>(mut flags: impl Iterator<Item = &'a [u8]>) -> Self {
        if flags.any(|flag| matches!(flag, b"allow-oom" | b"no-writes")) {
            Self::Allowed
        } else {
            Self::Refused
        }
    }

    /// From the first line of a script for `EVAL`.
    pub(crate) fn of_source(source: &[u8]) -> Self {
        if !source.starts_with(b"#!") {
            return Self::Undeclared;
        }
        let line = source.split(|&byte| byte == b'\n').next().unwrap_or_default();
        Self::with(line.split(|byte| b"=,\"'".contains(byte) || byte.is_ascii_whitespace()))
    }

    pub(crate) fn of_function(server: &Server, name: &[u8]) -> Self {
        let libraries = server.ask(&[b"function", b"list"]);
        let mut all = libraries.elements().iter().flat_map(|one| one.field("functions").elements());
        match all.find(|one| one.field("name").bytes().eq_ignore_ascii_case(name)) {
            Some(function) => {
                Self::with(function.field("flags").elements().iter().map(Value::bytes))
            }
            None => Self::Undeclared,
        }
    }
}
