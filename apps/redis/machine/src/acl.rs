//! Uses the server's ACL engine to parse rules and to decide what a user may do.
//!
//! Each of the cluster's users exists in the server under prefixed names. The server's own `default` user is never
//! changed, because the node connects as that user.
//!
//! Invariants:
//! - A1. The server's users are a function of the replicated [`Profile`]s. A node that applied a change and a node that
//!   loaded a snapshot install the same words (M1).
//! - A2. A check for a user that the server lacks fails.

use std::cell::{Cell, RefCell};

use crate::Bytes;
use crate::codec::coded;
use crate::commands::{Command, is_option};
use crate::resp::Value;
use crate::server::{Filter, Server};

#[allow(unsafe_code, reason = "calls the ACL functions of the module API")]
mod ffi;
mod syntax;

/// The prefix of the server's user that has exactly the rules of the cluster's user.
const EXACT: &[u8] = b"u:";
/// The same rules, and the module's replacement commands. Scripts run as this user.
const SCRIPTS: &[u8] = b"x:";
/// Only the selectors that may read all keys. `SORT` needs one of them to use patterns.
const SORTING: &[u8] = b"s:";
/// The user on which changes are tried.
const SCRATCH: &[u8] = b"t:";

const REPLACEMENTS: &[u8] = b"(+hc.read +hc.write +hc.publish)";
const UNRESTRICTED: [&str; 4] = ["~*", "resetchannels", "&*", "+@all"];

/// Longer names are shortened in a [`Denial`].
pub(crate) const OBJECT_MAX: usize = 1_024;

fn named(prefix: &[u8], name: &[u8]) -> Bytes {
    [prefix, name].concat()
}

/// A user's rules, as the server describes them.
#[derive(Clone, Debug)]
pub(crate) struct Profile {
    flags: Vec<Bytes>,
    /// SHA-256 in hexadecimal.
    passwords: Vec<Bytes>,
    /// The rules of each selector. The first is the root selector.
    selectors: Vec<Vec<Bytes>>,
}
coded!(Profile: flags, passwords, selectors);

impl Profile {
    /// The rules of `default` in a new cluster.
    pub(crate) fn initial() -> Self {
        Self {
            flags: vec![b"on".to_vec(), b"nopass".to_vec()],
            passwords: Vec::new(),
            selectors: vec![UNRESTRICTED.map(Bytes::from).into()],
        }
    }

    /// Reads the reply to `ACL GETUSER`.
    fn of(reply: &Value) -> Self {
        let list = |name| reply.field(name).elements().iter().map(|one| one.bytes().to_vec());
        let rules = |selector: &Value| {
            let [keys, channels, commands] =
                ["keys", "channels", "commands"].map(|name| selector.field(name).bytes());
            let parts = [keys, b"resetchannels", channels, commands];
            let words = parts.into_iter().flat_map(|part| part.split(|&byte| byte == b' '));
            words.filter(|word| !word.is_empty()).map(<[u8]>::to_vec).collect()
        };
        let selectors = [reply].into_iter().chain(reply.field("selectors").elements());
        Self {
            flags: list("flags").collect(),
            passwords: list("passwords").collect(),
            selectors: selectors.map(rules).collect(),
        }
    }

    fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|one| one == flag.as_bytes())
    }

    pub(crate) fn needs_password(&self) -> bool {
        !self.has("nopass")
    }

    /// Whether a client can log in with the password that has this hash.
    pub(crate) fn accepts(&self, hash: &[u8]) -> bool {
        // Takes the same time wherever the hashes differ.
        let is_equal = |own: &Bytes| {
            let bits = own.iter().zip(hash).fold(0, |bits, (one, other)| bits | (one ^ other));
            bits == 0 && own.len() == hash.len()
        };
        self.has("on") && (!self.needs_password() || self.passwords.iter().any(is_equal))
    }

    pub(crate) fn is_unrestricted(&self) -> bool {
        self.selectors.first().is_some_and(|root| root.iter().eq(UNRESTRICTED.map(str::as_bytes)))
    }

    /// The user's line of `ACL LIST`. The server would need milliseconds to derive it.
    pub(crate) fn line(&self, name: &[u8]) -> Bytes {
        let mut shown = self.clone();
        for rules in
            shown.selectors.iter_mut().filter(|rules| rules.iter().any(|rule| rule == b"&*"))
        {
            rules.retain(|rule| rule != b"resetchannels");
        }
        [vec![b"user".to_vec(), name.to_vec()], shown.words(|_| true)].concat().join(&b' ')
    }

    /// The arguments of `ACL SETUSER` that give a new user these rules, with the selectors that `keeps` accepts.
    pub(crate) fn words(&self, keeps: impl Fn(&[Bytes]) -> bool) -> Vec<Bytes> {
        let mut words = self.flags.clone();
        words.extend(self.passwords.iter().map(|hash| named(b"#", hash)));
        for (position, rules) in self.selectors.iter().enumerate() {
            match position {
                _ if !keeps(rules) => {}
                0 => words.extend_from_slice(rules),
                _ => words.push([b"(", &rules.join(&b' ')[..], b")"].concat()),
            }
        }
        words
    }
}

fn set(server: &Server, user: &[u8], rules: &[impl AsRef<[u8]>]) -> Result<(), String> {
    let mut words = vec![b"acl", &b"setuser"[..], user];
    words.extend(rules.iter().map(AsRef::as_ref));
    let reply = server.ask(&words);
    if reply.is_error() { Err(String::from_utf8_lossy(reply.bytes()).into()) } else { Ok(()) }
}

fn replace(server: &Server, user: &[u8], rules: &[Bytes]) -> Result<(), String> {
    server.ask(&[b"acl", b"deluser", user]);
    set(server, user, rules)
}

/// Whether the server has the functions that users need.
pub(crate) fn is_supported(server: &Server) -> bool {
    ffi::load(server)
}

/// Creates or replaces a user in the server.
pub(crate) fn install(server: &Server, name: &[u8], profile: &Profile) -> Result<(), String> {
    let reads_all = |rules: &[Bytes]| rules.iter().any(|rule| rule == b"~*" || rule == b"%R~*");
    let mut words = profile.words(|_| true);
    replace(server, &named(EXACT, name), &words)?;
    words.push(REPLACEMENTS.to_vec());
    replace(server, &named(SCRIPTS, name), &words)?;
    replace(server, &named(SORTING, name), &profile.words(reads_all))
}

pub(crate) fn remove(server: &Server, name: &[u8]) {
    let [exact, scripts, sorting] = [EXACT, SCRIPTS, SORTING].map(|prefix| named(prefix, name));
    server.ask(&[b"acl", b"deluser", &exact, &scripts, &sorting]);
}

/// The profile that results from applying `rules` to `before`, or to a new user. Changes no user.
pub(crate) fn changed(
    server: &Server,
    before: Option<&Profile>,
    rules: &[&[u8]],
) -> Result<Profile, String> {
    syntax::validate(rules)?;
    finish_rehashing(server);
    replace(server, SCRATCH, &before.map(|before| before.words(|_| true)).unwrap_or_default())?;
    set(server, SCRATCH, rules)?;
    let profile = Profile::of(&server.ask(&[b"acl", b"getuser", SCRATCH]));
    // A profile that cannot be installed would make every later snapshot unloadable.
    replace(server, SCRATCH, &profile.words(|_| true))?;
    Ok(profile)
}

/// The server describes command rules in the order of its hash tables. That order changes while a table is being
/// rehashed, which advances with each lookup, including those of reads (M1).
fn finish_rehashing(server: &Server) {
    thread_local!(static IS_DONE: Cell<bool> = const { Cell::new(false) });
    if !IS_DONE.replace(true) {
        let names = server.ask(&[b"command", b"list"]);
        let mut words = vec![&b"command"[..], b"info"];
        words.extend(names.elements().iter().map(Value::bytes));
        server.call(&words, false, &mut Vec::new());
    }
}

/// `ACL GETUSER`.
pub(crate) fn describe(server: &Server, name: &[u8], resp3: bool, out: &mut Bytes) {
    server.call(&[b"acl", b"getuser", &named(EXACT, name)], resp3, out);
}

/// `ACL DRYRUN`.
pub(crate) fn dry_run(server: &Server, name: &[u8], command: &[&[u8]]) -> Value {
    let user = named(EXACT, name);
    let mut reply = server.ask(&[&[b"acl", &b"dryrun"[..], &user], command].concat());
    // The text can name the user.
    if let Value::String(text) | Value::Line(_, text) = &mut reply
        && let Some(front) =
            [&b"User "[..], b"ERR User '"].into_iter().find(|front| text.starts_with(front))
        && text[front.len()..].starts_with(EXACT)
    {
        text.drain(front.len()..front.len() + EXACT.len());
    }
    reply
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Reason {
    Command,
    Key,
    Channel,
}

/// Why a user may not run a command.
#[derive(Debug)]
pub(crate) struct Denial {
    pub(crate) reason: Reason,
    /// The command, key or channel.
    pub(crate) object: Bytes,
}

impl Denial {
    /// Only `ACL DRYRUN` tells which part of a command is denied.
    fn explain(server: &Server, name: &[u8], command: &Command, words: &[&[u8]]) -> Self {
        const FRONT: &[u8] = b" no permissions to access the '";
        let reply = dry_run(server, name, words);
        let text = reply.bytes();
        let start = text.windows(FRONT.len()).position(|part| part == FRONT);
        let rest = start.map_or(&[][..], |start| &text[start + FRONT.len()..]);
        let (reason, object) = match (rest.strip_suffix(b"' key"), rest.strip_suffix(b"' channel"))
        {
            (Some(key), _) => (Reason::Key, key),
            (_, Some(channel)) => (Reason::Channel, channel),
            _ => (Reason::Command, command.name.as_bytes()),
        };
        Self { reason, object: object[..object.len().min(OBJECT_MAX)].to_vec() }
    }

    /// The error for the client. Applications match the wording of Redis 7.0.
    pub(crate) fn error(&self) -> String {
        let what = match self.reason {
            Reason::Command => format!("run the '{}' command", self.object.escape_ascii()),
            Reason::Key => "access one of the keys used as arguments".to_owned(),
            Reason::Channel => "access one of the channels used as arguments".to_owned(),
        };
        format!("NOPERM this user has no permissions to {what}")
    }

    fn script_error(&self) -> String {
        let what = match self.reason {
            Reason::Command => "run this command or subcommand",
            Reason::Key => "access at least one of the keys mentioned in the command arguments",
            Reason::Channel => "publish to the channel mentioned in the command",
        };
        format!("ERR The user executing the script can't {what}")
    }
}

fn may_run<'a>(prefix: &[u8], name: &[u8], words: impl Iterator<Item = &'a [u8]>) -> bool {
    ffi::may_run(&named(prefix, name), words) == Some(true) // A2
}

/// Checks a command with a valid arity.
pub(crate) fn permits(name: &[u8], words: &[&[u8]]) -> bool {
    may_run(EXACT, name, words.iter().copied())
}

/// Like [`permits`], with the reason.
pub(crate) fn denial(
    server: &Server,
    name: &[u8],
    command: &Command,
    words: &[&[u8]],
) -> Option<Denial> {
    (!permits(name, words)).then(|| Denial::explain(server, name, command, words))
}

pub(crate) fn may_subscribe(name: &[u8], channel: &[u8], is_pattern: bool) -> bool {
    ffi::may_subscribe(&named(EXACT, name), channel, is_pattern) == Some(true) // A2
}

/// The error for a `SORT` whose patterns could read keys that the user may not read.
pub(crate) fn sort_error(name: &[u8], command: &Command, words: &[&[u8]]) -> Option<String> {
    if !command.name.starts_with("sort") {
        return None;
    }
    let mut rest = words.get(2..)?;
    let option = loop {
        rest = match rest {
            [by, pattern, ..] if is_option(by, "by") && pattern.contains(&b'*') => break "BY",
            [get, _, ..] if is_option(get, "get") => break "GET",
            [option, _, rest @ ..] if is_option(option, "by") || is_option(option, "store") => rest,
            [_, rest @ ..] => rest,
            [] => return None,
        };
    };
    (!may_run(SORTING, name, words.iter().copied()))
        .then(|| format!("ERR {option} option of SORT denied due to insufficient ACL permissions."))
}

/// The running script of a restricted user.
#[derive(Debug)]
struct Script {
    user: Bytes,
    /// The command that the next replacement command must refuse.
    refused: Option<&'static Command>,
    denials: Vec<Denial>,
}

/// Further denials in one script are not logged.
const SCRIPT_DENIALS_MAX: usize = 128;

thread_local! {
    static SCRIPT: RefCell<Option<Script>> = const { RefCell::new(None) };
}

/// Runs `EVAL` or `FCALL` for a restricted user. Returns what the script was denied.
pub(crate) fn run_script(
    server: &Server,
    name: &[u8],
    words: &[&[u8]],
    resp3: bool,
    out: &mut Bytes,
) -> Vec<Denial> {
    SCRIPT.set(Some(Script { user: name.to_vec(), refused: None, denials: Vec::new() }));
    ffi::call_script(server, &named(SCRIPTS, name), words, resp3, out);
    SCRIPT.take().map(|script| script.denials).unwrap_or_default()
}

/// Whether a script's command must be refused, by a replacement command that calls [`script_error`]. The server's own
/// check comes too late, because the filter may have replaced the command by then.
pub(crate) fn refuses_in_script(
    filter: &Filter,
    find: impl FnOnce() -> Option<&'static Command>,
) -> bool {
    SCRIPT.with_borrow_mut(|script| {
        let Some(script) = script else { return false };
        let words: Vec<&[u8]> = filter.words().collect();
        script.refused = find().filter(|command| {
            command.is_for_scripts
                && command.takes(words.len())
                && (!may_run(EXACT, &script.user, filter.words())
                    || sort_error(&script.user, command, &words).is_some())
        });
        script.refused.is_some()
    })
}

/// The reply of a replacement command, if it stands for a refused command.
pub(crate) fn script_error(server: &Server, words: &[&[u8]]) -> Option<Value> {
    SCRIPT.with_borrow_mut(|script| {
        let script = script.as_mut()?;
        let command = script.refused.take()?;
        let mut words = words.to_vec();
        words[0] = command.name.split('|').next().unwrap_or_default().as_bytes();
        let Some(denial) = denial(server, &script.user, command, &words) else {
            return Some(Value::error(&sort_error(&script.user, command, &words)?));
        };
        let error = Value::error(&denial.script_error());
        if script.denials.len() < SCRIPT_DENIALS_MAX {
            script.denials.push(denial);
        }
        Some(error)
    })
}
