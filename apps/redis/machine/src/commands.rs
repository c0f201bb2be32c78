//! The command table: the server's own description (`COMMAND`), with overrides needed for replication.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use crate::codec::{Coded, coded};
use crate::resp::{Value, integer};
use crate::rules;

/// Longest name, with its subcommand.
const NAME_MAX: usize = 48;

/// The server does not flag these as writes, but each changes replicated state.
const ALSO_WRITES: &str = "acl|setuser acl|deluser acl|log slowlog|reset \
    eval evalsha eval_ro fcall script|load script|flush pfcount pfdebug publish spublish subscribe psubscribe \
    ssubscribe unsubscribe punsubscribe sunsubscribe watch unwatch discard config|set config|resetstat client|unblock";

/// Harmless administrative commands.
const ADMITTED: &str = "config|get config|set config|resetstat client|list client|kill client|unblock client|no-evict pfdebug pfselftest";

/// The server flags these replies as nondeterministic because of the clock or a stream's encoding. Both are equal on
/// all nodes.
const STEADY: &str = "ttl pttl time xadd xtrim xclaim xautoclaim xpending xinfo|consumers";

/// Commands, or all subcommands of one, that are refused, and why.
const REFUSED: [(&str, &str); 8] = [
    (
        "save bgsave bgrewriteaof lastsave waitaof",
        "the log keeps the data; `hovercraft-ctl snapshot save` makes a backup",
    ),
    (
        "replicaof slaveof failover sync psync replconf shutdown",
        "the nodes run and replicate the servers; see `hovercraft-ctl`",
    ),
    ("migrate", "every node would send the keys; use DUMP and RESTORE"),
    // A script can store this text through ACL HELP, so old logs depend on it.
    ("acl", "there is one user; the door takes --password-file"),
    (
        "object|idletime object|freq monitor slowlog latency",
        "each node sees only its share of the reads",
    ),
    (
        "client|tracking client|caching client|trackinginfo client|getredir",
        "reads leave no trace by which to invalidate a cache",
    ),
    ("script|debug", "it would stop every node"),
    (
        "hexpire hpexpire hexpireat hpexpireat hsetex hgetex xcfgset",
        "only whole keys expire by the log",
    ),
];

/// Refused commands, or all subcommands of one, that work with rules 3. The table still marks them as refused, because
/// older proxies read it too.
const SINCE_RULES_3: [&str; 8] = [
    "acl",
    "slowlog",
    "client|tracking",
    "client|caching",
    "client|trackinginfo",
    "client|getredir",
    "object|idletime",
    "object|freq",
];

/// Refused commands that work with rules 5. The table marks them likewise, and old logs depend on its text.
const SINCE_RULES_5: [&str; 6] =
    ["hexpire", "hpexpire", "hexpireat", "hpexpireat", "hsetex", "hgetex"];

/// One command, or subcommand.
#[derive(Clone, Debug)]
pub struct Command {
    /// In lower case: `get`, `config|get`.
    pub name: String,
    pub(crate) words_min: usize,
    takes_more: bool,
    has_subcommands: bool,
    is_write: bool,
    may_block: bool,
    /// Its reply may differ between nodes with equal data.
    is_unsteady: bool,
    pub(crate) is_for_scripts: bool,
    refusal: Option<String>,
}
coded!(Command: name, words_min, takes_more, has_subcommands, is_write, may_block, is_unsteady, is_for_scripts, refusal);

impl Command {
    fn of(said: &Value) -> Self {
        let name = String::from_utf8_lossy(said.at(0).bytes()).to_lowercase();
        let arity = integer(said.at(1).bytes()).unwrap_or(-1);
        let has =
            |flag: &str| said.at(2).elements().iter().any(|one| one.bytes() == flag.as_bytes());
        let family = name.split('|').next().unwrap_or_default();
        let among = |names: &str| names.split(' ').any(|one| one == name || one == family);
        let by_chance =
            said.at(7).elements().iter().any(|tip| tip.bytes().starts_with(b"nondeterministic"));
        let why = match REFUSED.iter().find(|(names, _)| among(names)) {
            Some((_, why)) => Some(*why),
            None if has("admin") && !among(ADMITTED) => {
                Some("it would act on one node's server, outside the log")
            }
            None if has("module") => {
                Some("nothing says that a module's commands do the same on every node")
            }
            None => None,
        };
        Self {
            words_min: usize::try_from(arity.unsigned_abs()).unwrap_or(usize::MAX),
            takes_more: arity < 0,
            has_subcommands: !said.at(9).elements().is_empty(),
            is_write: has("write") || has("may_replicate") || among(ALSO_WRITES),
            may_block: has("blocking") && !among("wait"),
            is_unsteady: (by_chance && !among(STEADY)) || among("memory command lolwut"),
            is_for_scripts: !has("noscript"),
            refusal: why.map(|why| unsupported(&format!("'{name}'"), why)),
            name,
        }
    }

    /// Whether the command, with these arguments, blocks if there is no data.
    #[must_use]
    pub fn blocks(&self, words: &[&[u8]]) -> bool {
        self.may_block && (!self.name.starts_with("xread") || stream_options(words).0.is_some())
    }

    /// Whether the command, with these arguments, must run on all nodes.
    #[must_use]
    pub fn writes(&self, words: &[&[u8]]) -> bool {
        self.is_write || self.blocks(words)
    }

    /// Whether the command changes nothing once the cluster has its script. Otherwise it [writes](Self::writes), because
    /// it adds the script to the cache.
    #[must_use]
    pub fn only_loads_script(&self) -> bool {
        self.name == "eval_ro"
    }

    /// Whether the reply to this command depends on the time, apart from the expiry of keys.
    #[must_use]
    pub fn reads_clock(&self) -> bool {
        let family = self.name.split_once('|').map_or(&*self.name, |(family, _)| family);
        matches!(
            family,
            "time" | "ttl" | "pttl" | "xpending" | "xinfo" | "object" | "info" | "config" | "acl"
        ) || matches!(family, "httl" | "hpttl")
    }

    /// Whether its reply may differ between nodes with equal data.
    pub(crate) fn is_unsteady(&self, rules: u8) -> bool {
        match self.name.as_str() {
            "httl" | "hpttl" if rules >= rules::OF_VERSION_3 => false,
            // It describes the array's encoding.
            "arinfo" if rules >= rules::OF_VERSION_3 => true,
            _ => self.is_unsteady,
        }
    }

    /// The error for this command under these rules, if it is refused.
    pub(crate) fn refusal(&self, rules: u8) -> Option<&str> {
        let refusal = self.refusal.as_deref()?;
        let works = (rules >= rules::OF_VERSION_1 && self.needs_rules_3())
            || (rules >= rules::OF_VERSION_3 && self.needs_rules_5());
        (!works).then_some(refusal)
    }

    fn needs_rules_5(&self) -> bool {
        SINCE_RULES_5.contains(&self.name.as_str())
    }

    fn needs_rules_3(&self) -> bool {
        let family = self.name.split('|').next().unwrap_or_default();
        SINCE_RULES_3.iter().any(|&name| name == self.name || name == family)
    }

    pub(crate) fn takes(&self, words: usize) -> bool {
        words == self.words_min || (self.takes_more && words > self.words_min)
    }
}

/// Whether a command concerns only the connection. The proxy handles it, and it never reaches a server.
#[must_use]
pub fn is_of_door(name: &str) -> bool {
    matches!(name, "multi" | "exec" | "hello" | "auth" | "quit" | "reset" | "wait")
        || (name.starts_with("client|") && !matches!(name, "client|unblock" | "client|help"))
}

/// The error for something that cannot be replicated correctly.
#[must_use]
pub fn unsupported(what: &str, why: &str) -> String {
    format!("ERR {what} is not supported behind the replicated log: {why}")
}

/// Compares a keyword as the server does: ignoring case, and up to a zero byte.
pub(crate) fn is_option(word: &[u8], option: &str) -> bool {
    word.split_at_checked(option.len()).is_some_and(|(front, rest)| {
        front.eq_ignore_ascii_case(option.as_bytes()) && matches!(rest, [] | [0, ..])
    })
}

/// For `XREAD` and `XREADGROUP`: the timeout after `BLOCK`, and the number of arguments before the keys.
pub(crate) fn stream_options<'a>(words: &[&'a [u8]]) -> (Option<&'a [u8]>, usize) {
    stream_option(words, "block")
}

/// Like [`stream_options`], for the value of any option.
pub(crate) fn stream_option<'a>(words: &[&'a [u8]], option: &str) -> (Option<&'a [u8]>, usize) {
    let (mut at, mut value) = (1, None);
    while let Some(word) = words.get(at) {
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        if is("streams") {
            return (value, at + 1);
        }
        if is(option) {
            value = words.get(at + 1).copied();
        }
        at += if is("group") { 3 } else { 2 - usize::from(is("noack")) };
    }
    (None, words.len())
}

/// A quick hash, for a table whose keys no client chooses.
#[derive(Debug, Default)]
pub struct Fnv(u64);

impl Hasher for Fnv {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|&byte| self.write_u64(byte.into()));
    }
    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }
    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x0100_0000_01b3);
    }
    fn finish(&self) -> u64 {
        self.0
    }
}

/// All commands by name.
#[derive(Clone, Debug, Default)]
pub struct Commands {
    /// The server's version, such as `7.0.15`.
    pub version: String,
    by_name: HashMap<Vec<u8>, Command, BuildHasherDefault<Fnv>>,
    /// The table was decoded, so it is outside a server.
    is_of_proxy: bool,
}

impl Commands {
    /// Builds the table from the reply to `COMMAND`.
    pub(crate) fn of(version: String, said: &Value) -> Self {
        let all = said.elements().iter().flat_map(|one| one.at(9).elements().iter().chain([one]));
        let mut all: Vec<Command> = all.map(Command::of).collect();
        // The proxy provides `CLIENT NO-TOUCH` for Redis 7.0 too. The server's own entry replaces this one.
        if let Some(similar) = all.iter().find(|one| one.name == "client|no-evict") {
            all.insert(0, Command { name: "client|no-touch".to_owned(), ..similar.clone() });
        }
        Self::new(version, all)
    }

    fn new(version: String, all: Vec<Command>) -> Self {
        Self {
            version,
            is_of_proxy: false,
            by_name: all.into_iter().map(|one| (one.name.clone().into(), one)).collect(),
        }
    }

    fn named(&self, parts: &[&[u8]]) -> Option<&Command> {
        let (mut name, mut len) = ([0; NAME_MAX], 0);
        for part in parts {
            name.get_mut(len..len + part.len())?.copy_from_slice(part);
            len += part.len();
        }
        name[..len].make_ascii_lowercase();
        self.by_name.get(&name[..len])
    }

    /// Looks up the command named by the first two arguments.
    #[must_use]
    pub fn find(&self, words: &[&[u8]]) -> Option<&Command> {
        let first = *words.first().filter(|first| !first.contains(&b'|'))?;
        let command = self.named(&[first])?;
        match words.get(1) {
            Some(second) if command.has_subcommands => self.named(&[first, b"|", second]),
            _ => Some(command),
        }
    }

    /// Looks up and validates a command.
    ///
    /// # Errors
    ///
    /// The error for the client: the command is unknown, has the wrong number of arguments, or is refused.
    pub fn check(&self, words: &[&[u8]]) -> Result<&Command, String> {
        self.check_under(rules::in_force(), words)
    }

    /// Like [`Self::check`], outside a server, for a cluster with these [`rules`].
    ///
    /// # Errors
    ///
    /// As [`Self::check`].
    pub fn check_under(&self, rules: u8, words: &[&[u8]]) -> Result<&Command, String> {
        let command = self.find(words).ok_or_else(|| self.unknown(words))?;
        if !command.takes(words.len()) {
            return Err(format!("ERR wrong number of arguments for '{}' command", command.name));
        }
        match command.refusal(rules) {
            None => Ok(command),
            Some(_) if command.needs_rules_3() => {
                Err(rules::needs_upgrade(&format!("'{}'", command.name)))
            }
            // A failed import stores the error, and it must be that of older releases.
            Some(_) if self.is_of_proxy && command.needs_rules_5() => {
                Err(rules::needs_version(3, &format!("'{}'", command.name)))
            }
            Some(_) if command.name == "xcfgset" && rules >= rules::OF_VERSION_3 => {
                Err(unsupported("'xcfgset'", rules::BY_TIMER))
            }
            Some(refusal) => Err(refusal.to_owned()),
        }
    }

    fn unknown(&self, words: &[&[u8]]) -> String {
        let mut shown =
            words.iter().map(|word| String::from_utf8_lossy(&word[..word.len().min(128)]));
        let first = shown.next().unwrap_or_default();
        if words.len() > 1 && self.find(&words[..1]).is_some() {
            let second = shown.next().unwrap_or_default();
            return format!(
                "ERR unknown subcommand '{second}'. Try {} HELP.",
                first.to_uppercase()
            );
        }
        let rest: String = shown.take(8).map(|word| format!("'{word}' ")).collect();
        format!("ERR unknown command '{first}', with args beginning with: {rest}")
    }
}

impl Coded for Commands {
    fn put(&self, out: &mut Vec<u8>) {
        let mut all: Vec<Command> = self.by_name.values().cloned().collect();
        all.sort_by(|one, other| one.name.cmp(&other.name));
        (self.version.clone(), all).put(out);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Coded::take(bytes)
            .map(|(version, all)| Self { is_of_proxy: true, ..Self::new(version, all) })
    }
}
