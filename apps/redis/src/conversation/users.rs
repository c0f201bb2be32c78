//! A client's user: logins, and permission for the commands that no node executes.
//!
//! The proxy decides nothing itself. It sends a job with one step that asks the cluster, and leaves the command in the
//! input. Once the reply is there, it parses the command again and acts on that reply.

use redis_machine::commands::{is_of_door, unsupported};
use redis_machine::resp::{self, OK, Value, integer};
use redis_machine::rules;
use redis_machine::users::{self as steps, DEFAULT};

use super::{Conversation, House, OUTPUT_FULL};
use crate::hello::{self, HelloOption};
use crate::users::{self, PROTECTED_MODE, WRONG_PASSWORD, hash, is_password};
use crate::words::{is, put_step};

/// Commands whose permission is remembered until a user changes, so that they do not interrupt a pipeline.
const REMEMBERED: [&str; 5] = ["multi", "exec", "discard", "wait", "client|caching"];

/// Besides the connection commands, the proxy may answer these and their subcommands without a node.
const ANSWERED_HERE: [&str; 10] = [
    "client",
    "config",
    "failover",
    "info",
    "psync",
    "replconf",
    "replicaof",
    "role",
    "slaveof",
    "slowlog",
];

const NO_FILE: &str =
    "ERR This Redis instance is not configured to use an ACL file: start the proxy with --acl-file";

const GENERATED_BITS_MAX: usize = 4_096;

#[derive(Debug, Default)]
enum Query {
    #[default]
    None,
    Sent,
    Answered(Value),
}

#[derive(Debug, Default)]
pub(super) struct Login {
    /// The name and ID of the user, unless it is `default`.
    user: Option<(String, u64)>,
    /// The connection has had its chance to become `default` without a password.
    has_begun: bool,
    query: Query,
    /// The commands of [`REMEMBERED`] that the user may run, as of `changes`.
    permitted: [bool; REMEMBERED.len()],
    is_unrestricted: bool,
    changes: u64,
}

fn error_text(reply: &Value) -> String {
    String::from_utf8_lossy(reply.bytes()).into()
}

/// A user name and a password.
type Credentials<'a> = [&'a [u8]; 2];

/// The name and password of `HELLO`, and the command without them. `None` if `HELLO` has none, or fails before them.
fn split_hello<'a>(words: &[&'a [u8]]) -> Option<(Credentials<'a>, Vec<&'a [u8]>)> {
    let mut rest = words.get(1..)?;
    hello::take_version(&mut rest).ok()??;
    let (mut credentials, mut others) = (None, words[..2].to_vec());
    while let Ok(Some(option)) = hello::take_option(&mut rest) {
        match option {
            HelloOption::Auth { user, password } => credentials = Some([user, password]),
            HelloOption::Name(name) => others.extend([b"setname", name]),
        }
    }
    Some((credentials?, [&others, rest].concat()))
}

impl Conversation {
    /// The name of the client's user.
    pub(crate) fn user(&self) -> &str {
        self.login.user.as_ref().map_or(DEFAULT, |(name, _)| name)
    }

    /// The ID of the client's user. It is 0 for `default`.
    pub(crate) fn user_id(&self) -> u64 {
        self.login.user.as_ref().map_or(0, |(_, id)| *id)
    }

    /// Whether the client may become authenticated without sending more, so that its waiting input must be kept.
    pub(crate) fn awaits_login(&self) -> bool {
        let will_begin =
            !self.login.has_begun && self.sentinel.is_none() && self.output.len() < OUTPUT_FULL;
        will_begin || self.is_logging_in()
    }

    /// Whether a query is open.
    fn is_logging_in(&self) -> bool {
        !matches!(self.login.query, Query::None)
    }

    /// The reply to this step, if it has arrived. Otherwise sends the step, as soon as no other job is pending.
    fn query(&mut self, front: &[&str], rest: &[&[u8]]) -> Option<Value> {
        if let Query::Answered(reply) = &self.login.query {
            return Some(reply.clone());
        }
        if self.job.bytes.is_empty() {
            put_step(&mut self.job.bytes, front, rest);
            (self.job.weight, self.job.ends_job, self.login.query) = (1, true, Query::Sent);
        }
        None
    }

    /// Logs a new or reset connection in as `default`, if that needs no password. Returns false until that is known,
    /// and if protected mode refuses the client.
    pub(super) fn begin_login(&mut self, house: &House) -> bool {
        if !self.login.has_begun && house.password.is_none() {
            if house.users.are_in_use || self.is_logging_in() {
                let step = [steps::LOGIN, DEFAULT, "", steps::IMPLICIT];
                let Some(reply) = self.query(&step, &[]) else { return false };
                (self.has_password, self.login.query) = (!reply.is_error(), Query::None);
            } else {
                self.has_password = true;
            }
            if self.has_password && self.is_protected_from(house) {
                self.deny_access(PROTECTED_MODE);
                return false;
            }
        }
        self.login.has_begun = true;
        true
    }

    /// Whether protected mode refuses this client while the user `default` needs no password (D5).
    fn is_protected_from(&self, house: &House) -> bool {
        self.is_untrusted && house.users.has_protected_mode && house.password.is_none()
    }

    /// Names the user at the front of a complete job.
    pub(super) fn put_user(&mut self, house: &House) {
        let mut header = Vec::new();
        if house.users.are_in_use || self.login.user.is_some() {
            put_step(&mut header, &[steps::AS, self.user()], &[self.user_id().to_string()]);
        }
        self.job.header_len = header.len();
        self.job.bytes.splice(..0, header);
    }

    /// Inspects the last replies of a job. Returns whether they are for the proxy and not for the client.
    pub(super) fn takes_replies(&mut self, mut replies: &[u8]) -> bool {
        if matches!(self.login.query, Query::Sent) {
            match Value::take(&mut replies) {
                Some(reply) => self.login.query = Query::Answered(reply),
                // The jobs of a deleted user get no replies.
                None => self.is_over = true,
            }
            return true;
        }
        // Since `MULTI`, whose reply is `OK`, each reply has been one line.
        if let Some((_, is_refused)) = &mut self.transaction {
            let mut lines =
                replies.rsplit(|&byte| byte == b'\n').take_while(|line| *line != b"+OK\r");
            *is_refused |= lines.any(|line| line.starts_with(b"-NOPERM"));
        }
        false
    }

    /// Replies to a command that was added to the transaction, or lets a node check it and reply.
    pub(super) fn confirm_queued(&mut self, words: &[&[u8]], house: &House) {
        let is_unrestricted =
            self.login.is_unrestricted && self.login.changes == house.users.changes;
        if is_unrestricted || !house.users.are_in_use {
            return self.lines().extend_from_slice(b"+QUEUED\r\n");
        }
        let is_first = self.transaction.as_ref().is_some_and(|(queued, _)| queued.count == 1);
        put_step(&mut self.job.bytes, &[steps::QUEUE, if is_first { "1" } else { "0" }], words);
    }

    /// Handles everything about users in a command, and passes the rest to [`Self::sort`]. Returns false like that.
    pub(super) fn authorize(&mut self, frame: &[u8], words: &[&[u8]], house: &House) -> bool {
        let concerns_users =
            ["acl", "auth", "config", "hello"].iter().any(|name| is(words[0], name));
        if !concerns_users && !house.users.are_in_use && !self.is_logging_in() {
            return self.sort(frame, words, house);
        }
        let is_taken = self.authorize_slowly(frame, words, house);
        if is_taken {
            self.login.query = Query::None;
        }
        is_taken
    }

    fn authorize_slowly(&mut self, frame: &[u8], words: &[&[u8]], house: &House) -> bool {
        let name = house.commands.find(words).map_or("", |command| &command.name);
        let only_listens = self.is_subscribed && !self.resp3;
        if matches!(name, "auth" | "hello") && self.transaction.is_none() && !only_listens {
            return self.authenticate(frame, words, house);
        }
        if self.is_unauthenticated(house)
            || matches!(name, "" | "auth" | "hello" | "quit" | "reset")
        {
            return self.sort(frame, words, house);
        }
        if let Some(error) = users::size_error(name, frame.len()) {
            self.refuse(&error);
            return true;
        }
        let hashed = users::without_passwords(words);
        if hashed.is_some() && house.rules < rules::OF_VERSION_1 {
            self.refuse(&rules::needs_upgrade("changing a user"));
            return true;
        }
        let is_acl_of_proxy = matches!(name, "acl|genpass" | "acl|load" | "acl|save");
        let checked = house.check(words);
        if name == "acl|save" && checked.is_ok() && self.transaction.is_none() && !only_listens {
            return self.save_users(house);
        }
        let is_answered_here = is_acl_of_proxy
            || is_of_door(name)
            || checked.is_err()
            || (only_listens && name == "ping")
            || ANSWERED_HERE.contains(&name.split('|').next().unwrap_or_default());
        if is_answered_here && (house.users.are_in_use || self.is_logging_in()) {
            match self.permission(name, words, house) {
                None => return false,
                Some(Ok(())) => {}
                Some(Err(error)) => {
                    self.deny(name, &error);
                    return true;
                }
            }
        }
        match hashed {
            Some(hashed) => self.sort_instead(&hashed, house),
            None if is_acl_of_proxy && checked.is_ok() && !only_listens => {
                if !self.job.bytes.is_empty() {
                    return false;
                }
                if let Err(error) = self.answer_acl(name, &words[2..], house) {
                    self.refuse(&error);
                }
                true
            }
            None => self.sort(frame, words, house),
        }
    }

    fn sort_instead(&mut self, words: &[impl AsRef<[u8]>], house: &House) -> bool {
        let mut frame = Vec::new();
        resp::put_strings(&mut frame, words);
        self.sort(&frame, &words.iter().map(AsRef::as_ref).collect::<Vec<_>>(), house)
    }

    /// `None` until the cluster has replied.
    fn permission(
        &mut self,
        name: &str,
        words: &[&[u8]],
        house: &House,
    ) -> Option<Result<(), String>> {
        let (login, position) = (&mut self.login, REMEMBERED.iter().position(|one| *one == name));
        let is_current = login.changes == house.users.changes;
        if matches!(login.query, Query::None) {
            if !is_current {
                (login.permitted, login.is_unrestricted) = Default::default();
                // A change between now and the reply makes that reply obsolete too.
                login.changes = house.users.changes;
            } else if position.is_some_and(|at| login.permitted[at] || login.is_unrestricted) {
                return Some(Ok(()));
            }
        }
        let is_in_multi = if self.transaction.is_some() { "1" } else { "0" };
        let reply = self.query(&[steps::MAY, is_in_multi], &words[..words.len().min(2)])?;
        if reply.is_error() {
            return Some(Err(error_text(&reply)));
        }
        self.login.is_unrestricted = reply.bytes() == b"1";
        position.into_iter().for_each(|at| self.login.permitted[at] = true);
        Some(Ok(()))
    }

    fn deny(&mut self, name: &str, error: &str) {
        if name == "exec" {
            self.discard(
                format!("-EXECABORT Transaction discarded because of: {error}\r\n").as_bytes(),
            );
        } else {
            self.refuse(error);
        }
    }

    /// `AUTH` and `HELLO`.
    fn authenticate(&mut self, frame: &[u8], words: &[&[u8]], house: &House) -> bool {
        let (kind, [name, password], hello) = match words {
            _ if house.rules < rules::OF_VERSION_1 && !self.is_logging_in() => {
                return self.sort(frame, words, house);
            }
            [auth, password] if is(auth, "auth") && house.password.is_none() => {
                (steps::PASSWORD_ONLY, [DEFAULT.as_bytes(), password], None)
            }
            [auth, password] if is(auth, "auth") => {
                (steps::NAMED, [DEFAULT.as_bytes(), password], None)
            }
            [auth, name, password] if is(auth, "auth") => (steps::NAMED, [*name, *password], None),
            _ => match split_hello(words).filter(|_| is(words[0], "hello")) {
                Some((credentials, hello)) => (steps::NAMED, credentials, Some(hello)),
                None => return self.sort(frame, words, house),
            },
        };
        let is_default = name == DEFAULT.as_bytes();
        let is_cluster_asked = house.users.are_in_use || self.is_logging_in();
        // `nopass` accepts any password, which must bypass neither the password file nor protected mode.
        let needs_own_password = is_default
            && match &house.password {
                Some(required) => !is_password(password, required),
                None => !self.has_password && self.is_protected_from(house),
            };
        if needs_own_password && !is_cluster_asked {
            self.refuse(WRONG_PASSWORD);
            return true;
        }
        if is_default && house.password.is_some() && !is_cluster_asked && self.login.user.is_none()
        {
            return self.sort(frame, words, house);
        }
        let kind = if needs_own_password { steps::PASSWORD_ONLY } else { kind };
        let step = [name, &hash(password), kind.as_bytes()];
        let Some(reply) = self.query(&[steps::LOGIN], &step) else { return false };
        let Some(id) = integer(reply.bytes()).filter(|_| !reply.is_error()) else {
            self.refuse(&if needs_own_password {
                WRONG_PASSWORD.into()
            } else {
                error_text(&reply)
            });
            return true;
        };
        let user =
            (!is_default).then(|| (String::from_utf8_lossy(name).into(), id.cast_unsigned()));
        (self.login, self.has_password) =
            (Login { user, has_begun: true, ..Login::default() }, true);
        match hello {
            Some(hello) => self.sort_instead(&hello, house),
            None => {
                self.output.extend_from_slice(OK);
                true
            }
        }
    }

    fn save_users(&mut self, house: &House) -> bool {
        let Some(reply) = self.query(&[steps::SAVE], &[]) else { return false };
        let saved = match &house.users.file {
            _ if reply.is_error() => Err(error_text(&reply)),
            Some(file) => users::write_file(file, reply.elements())
                .map_err(|error| format!("ERR cannot write the proxy's --acl-file: {error}")),
            None => Err(format!("{NO_FILE}. The cluster stores its users without one")),
        };
        match saved {
            Ok(()) => self.output.extend_from_slice(OK),
            Err(error) => self.refuse(&error),
        }
        true
    }

    /// `ACL GENPASS` and `ACL LOAD`.
    fn answer_acl(&mut self, name: &str, arguments: &[&[u8]], house: &House) -> Result<(), String> {
        if self.transaction.is_some() {
            let why = "the proxy handles it, not the nodes";
            return Err(unsupported(&format!("'{name}' inside MULTI"), why));
        }
        if name == "acl|genpass" {
            resp::put_string(&mut self.output, &generate_password(arguments)?);
        } else {
            let file = house.users.file.as_ref().ok_or(NO_FILE)?;
            let lines = users::read_file(file).map_err(|error| format!("ERR {error}"))?;
            put_step(&mut self.job.bytes, &[steps::LOAD, ""], &lines);
            self.job.note_write();
        }
        Ok(())
    }
}

/// The servers cannot do this, because their random numbers are equal and predictable.
fn generate_password(arguments: &[&[u8]]) -> Result<Vec<u8>, String> {
    let bits = match arguments {
        [] => 256,
        [bits] => integer(bits).ok_or("ERR value is not an integer or out of range")?,
        _ => Err("ERR wrong number of arguments for 'acl|genpass' command")?,
    };
    let bits = usize::try_from(bits).ok().filter(|bits| (1..=GENERATED_BITS_MAX).contains(bits));
    let bits = bits.ok_or_else(|| {
        format!(
            "ERR ACL GENPASS argument must be the number of bits, from 1 to {GENERATED_BITS_MAX}"
        )
    })?;
    let mut password = hex::encode(rand::random::<[u8; GENERATED_BITS_MAX / 8]>()).into_bytes();
    password.truncate(bits.div_ceil(4));
    Ok(password)
}
