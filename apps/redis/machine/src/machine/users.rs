//! The cluster's users, and the checks of their commands. See [`crate::users`] for the steps that a proxy sends.
//!
//! A proxy remembers who each client is, and names that user in each job. So a login is a read, and the state has
//! nothing about a client unless it is blocked or subscribed.
//!
//! Invariants:
//! - U1. A command is checked against the rules at its own position in the log.
//! - U2. A denial is added to `ACL LOG`, so a read that is denied is sent again as a write (M2).
//! - U3. Until the first change to a user, no command is checked.
//! - U4. Once a proxy has reported that `default` has lost its protection, the clients of all proxies are denied. This
//!   overrides U3, and outlasts that proxy.

use std::collections::{BTreeMap, BTreeSet};

use super::Machine;
use crate::acl::{self, Denial, OBJECT_MAX, Profile, Reason};
use crate::channels::CHANNELS;
use crate::codec::{Local, coded};
use crate::commands::Command;
use crate::hooks::{self, Caller};
use crate::resp::{self, Value, integer};
use crate::server::Server;
use crate::users::{self as steps, DEFAULT};
use crate::wire::{INTERNAL, Mail, News, PROXY_ITSELF, Said};
use crate::{Bytes, Client, rules};

mod commands;
mod log;
pub(crate) mod saved;

use log::{Event, Log};

const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the default user: set one with \
    CONFIG SET requirepass, or give a user name";
const OLD_PROXY: &str = "NOAUTH the cluster requires a login, and the proxy has not logged this client in: reconnect, and \
    upgrade the proxy if this persists";
const DELETED: &str = "NOAUTH this connection's user was deleted";

/// Entries of `listeners` that may be obsolete, in addition to one for each that is not.
const OBSOLETE_LISTENERS: usize = 64;

#[derive(Debug)]
struct User {
    id: u64,
    profile: Profile,
}
coded!(User: id, profile);

#[derive(Debug, Default)]
pub(super) struct Users {
    /// Empty until the first change (U3). From then on it contains `default`.
    all: BTreeMap<Bytes, User>,
    last_id: u64,
    /// The users of blocked and subscribed clients, except for `default`. An entry can outlive its client.
    listeners: BTreeMap<Client, Bytes>,
    /// The proxies that sent [`steps::USERS`] before the first change. Their jobs name no user until they learn of it.
    proxies: BTreeSet<u64>,
    log: Log,
    /// `acl-pubsub-default` is `allchannels`.
    grants_channels: bool,
    /// The level of [`steps::EXPECT`] that `default` lacks, or 0 (U4). Snapshots have it after the rest of the state,
    /// with rules 4.
    pub(super) lost: Local<u64>,
}
coded!(Users: all, last_id, listeners, proxies, log, grants_channels, lost);

impl Users {
    /// The level of [`steps::EXPECT`] that `default` has.
    fn protection(&self) -> u64 {
        match self.all.get(DEFAULT.as_bytes()) {
            Some(user) if !user.profile.accepts(b"") => 2,
            Some(user) if !user.profile.is_unrestricted() => 1,
            _ => 0,
        }
    }

    /// Appends the commands that give a new cluster these users and their settings.
    pub(super) fn put_setup(&self, out: &mut Bytes) {
        for (name, user) in &self.all {
            let front = [b"acl".to_vec(), b"setuser".to_vec(), name.clone(), b"reset".to_vec()];
            resp::put_strings(out, &[&front[..], &user.profile.words(|_| true)].concat());
        }
        let channels = if self.grants_channels { "allchannels" } else { "resetchannels" };
        resp::put_strings(out, &["config", "set", "acl-pubsub-default", channels]);
        resp::put_strings(out, &["config", "set", "acllog-max-len", &self.log.len_max.to_string()]);
    }

    pub(super) fn forget_proxy(&mut self, proxy: u64) {
        self.proxies.remove(&proxy);
        self.listeners.retain(|client, _| client.0 != proxy);
    }
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Access {
    #[default]
    Unrestricted,
    Restricted,
    /// The user no longer exists.
    Deleted,
    /// `default` needs a login, and the proxy is too old for that or has missed the first change.
    NotLoggedIn,
    /// U4.
    Denied,
}

/// The user of the current job.
#[derive(Debug, Default)]
pub(super) struct Login {
    name: Bytes,
    id: u64,
    access: Access,
    /// A queued transaction is being executed.
    pub(super) is_in_exec: bool,
    /// A command was denied when it was queued. The rest of the job must not be postponed, because that loses this flag.
    pub(super) is_aborted: bool,
}

impl Machine {
    /// Installs the users of a snapshot in the server.
    pub(super) fn install_users(&self, server: &Server) -> Result<(), String> {
        let users = &self.extended.users;
        if !acl::is_supported(server) && !users.all.is_empty() {
            return Err(commands::OLD_SERVER.to_owned());
        }
        self.apply_acl_settings(server);
        users.all.iter().try_for_each(|(name, user)| acl::install(server, name, &user.profile))
    }

    /// Consumes a job's leading [`steps::AS`]. Returns whether the job may run.
    pub(super) fn identify(&mut self, job: &mut &[u8]) -> Result<bool, Said> {
        let Login { name, id, access, is_in_exec, is_aborted } = &mut self.login;
        (*is_in_exec, *is_aborted) = (false, false);
        name.clear();
        let mut words = Vec::new();
        if let [INTERNAL, rest @ ..] = *job
            && let mut rest = rest
            && resp::words(&mut rest, &mut words).is_some()
            && let [step, user, user_id] = words[..]
            && step == steps::AS.as_bytes()
            && rules::at_least(3)
        {
            name.extend_from_slice(user);
            *id = integer(user_id).ok_or(Said::Refused)?.cast_unsigned();
            *job = rest;
        } else {
            name.extend_from_slice(DEFAULT.as_bytes());
            *id = 0;
            let Users { all, proxies, .. } = &self.extended.users;
            if all.get(&*name).is_some_and(|user| !user.profile.accepts(b""))
                && !proxies.contains(&self.head.door)
            {
                *access = Access::NotLoggedIn;
                return Ok(true);
            }
        }
        self.update_access();
        if self.login.access != Access::Deleted {
            Ok(true)
        } else if self.is_read {
            Err(Said::AsWrite)
        } else {
            self.disconnect(self.turn.client);
            Ok(false)
        }
    }

    fn update_access(&mut self) {
        let (all, login) = (&self.extended.users.all, &mut self.login);
        login.access = match all.get(&login.name).filter(|user| user.id == login.id) {
            Some(user) if user.profile.is_unrestricted() => Access::Unrestricted,
            Some(_) => Access::Restricted,
            None if all.is_empty() && login.id == 0 => Access::Unrestricted,
            None => Access::Deleted,
        };
        let is_denied = self.extended.users.lost.0 > 0 && self.turn.client.1 != PROXY_ITSELF;
        if is_denied && login.access != Access::Deleted {
            login.access = Access::Denied;
        }
    }

    fn disconnect(&mut self, client: Client) {
        self.forget_client(client);
        let mail = Mail { news: News::Overflow, clients: vec![client.1], bytes: Vec::new() };
        self.state.proxies.send(client.0, mail);
    }

    /// Checks a command that is about to be executed (U1). Writes the error if it is denied.
    pub(super) fn denies(
        &mut self,
        server: &Server,
        command: &Command,
        words: &[&[u8]],
        out: &mut Bytes,
    ) -> Result<bool, Said> {
        // The proxy sends `DISCARD` only to drop watches, and expects no reply.
        if self.login.access == Access::Unrestricted || command.name == "discard" {
            return Ok(false);
        }
        let error = match self.check(server, command, words, self.login.is_in_exec)? {
            None => acl::sort_error(&self.login.name, command, words),
            error => error,
        };
        Ok(error.map(|error| resp::put_error(out, &error)).is_some())
    }

    /// Whether a command would be denied. It then changes `ACL LOG`, so a write must not postpone it (M5).
    pub(super) fn would_deny(&self, words: &[&[u8]]) -> bool {
        self.login.access == Access::Restricted && !acl::permits(&self.login.name, words)
    }

    /// The error for a denied command.
    fn check(
        &mut self,
        server: &Server,
        command: &Command,
        words: &[&[u8]],
        is_in_multi: bool,
    ) -> Result<Option<String>, Said> {
        let denial = match self.login.access {
            Access::Unrestricted => None,
            Access::Restricted => acl::denial(server, &self.login.name, command, words),
            Access::Deleted => return Ok(Some(DELETED.to_owned())),
            Access::NotLoggedIn => return Ok(Some(OLD_PROXY.to_owned())),
            Access::Denied => return Ok(Some(steps::DENIED.to_owned())),
        };
        let Some(denial) = denial else { return Ok(None) };
        let error = denial.error();
        self.log_denial(denial, if is_in_multi { "multi" } else { "toplevel" }, &command.name)?;
        Ok(Some(error))
    }

    fn log_denial(&mut self, denial: Denial, context: &str, command: &str) -> Result<(), Said> {
        let reason = match denial.reason {
            Reason::Command => "command",
            Reason::Key => "key",
            Reason::Channel => "channel",
        };
        let (object, user) = (denial.object, self.login.name.clone());
        self.log(Event { reason: reason.into(), context: context.into(), object, user }, command)
    }

    fn log(&mut self, event: Event, command: &str) -> Result<(), Said> {
        if self.is_read {
            let is_off = self.extended.users.log.len_max == 0;
            return if is_off { Ok(()) } else { Err(Said::AsWrite) }; // U2
        }
        let (id, db) = (self.turn.client.1, self.turn.db);
        let client =
            [format!("id={id} db={db} cmd={command} user=").as_bytes(), &self.login.name].concat();
        self.extended.users.log.add(event, client, self.log_us);
        Ok(())
    }

    /// Executes `EVAL`, `FCALL` or one of their variants.
    pub(super) fn call_script(
        &mut self,
        server: &Server,
        name: &str,
        caller: Caller,
        words: &[&[u8]],
        out: &mut Bytes,
    ) {
        if self.login.access == Access::Unrestricted {
            return server.call(words, self.turn.resp3, out);
        }
        let denials = acl::run_script(server, &self.login.name, words, self.turn.resp3, out);
        // A read-only script may take a different course on each node (M1).
        if caller == Caller::WritingScript && !self.is_read {
            for denial in denials {
                let logged = self.log_denial(denial, "lua", name);
                assert!(logged.is_ok(), "a write can always log");
            }
        }
    }

    /// Records the user of a client that is blocked or subscribed after its job.
    pub(super) fn note_listener(&mut self) {
        let Users { all, listeners, .. } = &mut self.extended.users;
        if self.is_read || all.is_empty() {
            return;
        }
        if self.login.id == 0 {
            listeners.remove(&self.turn.client);
            return;
        }
        listeners.insert(self.turn.client, self.login.name.clone());
        let waiters = &self.state.waiters;
        CHANNELS.with_borrow(|channels| {
            let live = waiters.clients().len() + channels.subscribers_max();
            if listeners.len() > 2 * live + OBSOLETE_LISTENERS {
                listeners.retain(|&client, _| {
                    channels.has(client) || waiters.commands(client).next().is_some()
                });
            }
        });
    }

    /// Applies new rules to the blocked and subscribed clients of the changed users, and tells all proxies.
    fn enforce(&mut self, server: &Server, changed: &BTreeSet<Bytes>, deleted: &[(Bytes, u64)]) {
        self.update_access();
        let mut clients: BTreeSet<Client> = self.state.waiters.clients().copied().collect();
        CHANNELS.with_borrow(|channels| clients.extend(channels.clients()));
        for client in clients {
            let users = &self.extended.users;
            let name = match users.listeners.get(&client) {
                _ if client == self.turn.client => &self.login.name,
                Some(name) => name,
                None => DEFAULT.as_bytes(),
            };
            if !changed.contains(name) {
                continue;
            }
            let keeps_channels = CHANNELS.with_borrow(|channels| {
                let mut all = channels.subscriptions(client);
                all.all(|(channel, is_pattern)| acl::may_subscribe(name, channel, is_pattern))
            });
            if !keeps_channels || !users.all.contains_key(name) {
                self.disconnect(client);
            } else if let Some(denial) = self.denial_for_blocked(server, client, name) {
                let mut reply = Vec::new();
                resp::put_error(&mut reply, &denial.error());
                self.unblock(client, Some(reply));
            }
        }
        let deleted: Vec<Bytes> =
            deleted.iter().flat_map(|(name, id)| [name.clone(), id.to_string().into()]).collect();
        let mut message = vec![steps::USERS.as_bytes()];
        message.extend(deleted.iter().map(Vec::as_slice));
        for proxy in self.state.proxies.names().collect::<Vec<_>>() {
            self.tell_proxy(proxy, &message);
        }
    }

    fn denial_for_blocked(&self, server: &Server, client: Client, name: &[u8]) -> Option<Denial> {
        self.state.waiters.commands(client).find_map(|words| {
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            acl::denial(server, name, hooks::commands(server).check(&words).ok()?, &words)
        })
    }

    /// Whether [`Self::users_step`] executes the step with this first word.
    pub(super) fn is_users_step(first: &[u8]) -> bool {
        use steps::{LOAD, LOGIN, MAY, QUEUE, SAVE, USERS};
        [LOAD, LOGIN, MAY, QUEUE, SAVE, USERS].map(str::as_bytes).contains(&first)
            || (first == steps::EXPECT.as_bytes() && rules::at_least(4))
    }

    /// Executes one of the steps of [`crate::users`].
    pub(super) fn users_step(
        &mut self,
        server: &Server,
        words: &[&[u8]],
        out: &mut Bytes,
    ) -> Result<(), Said> {
        let reply = match (str::from_utf8(words[0]).unwrap_or_default(), &words[1..]) {
            (steps::LOGIN, [name, hash, kind]) => self.log_in(name, hash, kind)?,
            (steps::MAY, [is_in_multi, front @ ..]) => {
                let is_unrestricted = self.login.access == Access::Unrestricted;
                let error = self.check_front(server, front, *is_in_multi == b"1")?;
                error.unwrap_or(Value::number(is_unrestricted.into()))
            }
            (steps::QUEUE, [is_first, words @ ..]) => {
                let command = hooks::commands(server).check(words).map_err(|_| Said::Refused)?;
                let error = self.check(server, command, words, true)?;
                self.login.is_aborted =
                    error.is_some() || (self.login.is_aborted && *is_first != b"1");
                error.map_or(Value::Line(b'+', b"QUEUED".to_vec()), |error| Value::error(&error))
            }
            (steps::SAVE, []) => {
                let error = self.check_front(server, &[b"acl", b"save"], false)?;
                error.unwrap_or_else(|| self.list_users())
            }
            (steps::USERS | steps::EXPECT | steps::LOAD, _) if self.is_read => {
                return Err(Said::AsWrite);
            }
            (steps::EXPECT, [[digit @ b'0'..=b'2']]) => self.expect(server, (digit - b'0').into()),
            (steps::USERS, []) => {
                let Users { all, proxies, lost, .. } = &mut self.extended.users;
                let state = match all.get(DEFAULT.as_bytes()) {
                    Some(user) if user.profile.accepts(b"") => steps::IN_USE,
                    Some(_) => steps::LOGIN_REQUIRED,
                    // A proxy of release 0.2.0 then also asks about the commands that it answers itself.
                    None if lost.0 > 0 => steps::IN_USE,
                    None => {
                        proxies.insert(self.head.door);
                        steps::UNUSED
                    }
                };
                Value::number(state.into())
            }
            (steps::LOAD, [mode, lines @ ..]) => {
                let error = match self.turn.client.1 {
                    PROXY_ITSELF => None,
                    _ => self.check_front(server, &[b"acl", b"load"], false)?,
                };
                error.unwrap_or_else(|| self.load_users(server, mode, lines))
            }
            _ => return Err(Said::Refused),
        };
        reply.put(out, self.turn.resp3);
        Ok(())
    }

    /// See [`steps::EXPECT`].
    fn expect(&mut self, server: &Server, level: u64) -> Value {
        let users = &mut self.extended.users;
        if level > users.protection().max(users.lost.0) {
            users.lost.0 = level;
            self.enforce(server, &BTreeSet::new(), &[]);
        }
        Value::Line(b':', self.extended.users.lost.0.to_string().into())
    }

    /// Checks a command without keys or channels by its first two words, on which its permission depends.
    fn check_front(
        &mut self,
        server: &Server,
        front: &[&[u8]],
        is_in_multi: bool,
    ) -> Result<Option<Value>, Said> {
        let Some(command) = hooks::commands(server).find(front) else { return Ok(None) };
        let mut words = front.to_vec();
        if !command.takes(words.len()) {
            words.resize(command.words_min, b"");
        }
        Ok(self.check(server, command, &words, is_in_multi)?.map(|error| Value::error(&error)))
    }

    fn log_in(&mut self, name: &[u8], hash: &[u8], kind: &[u8]) -> Result<Value, Said> {
        let (all, initial) =
            (&self.extended.users.all, User { id: 0, profile: Profile::initial() });
        let user = all.get(name).or((name == DEFAULT.as_bytes()).then_some(&initial));
        if kind == steps::PASSWORD_ONLY.as_bytes()
            && user.is_some_and(|user| !user.profile.needs_password())
        {
            return Ok(Value::error(NO_PASSWORD));
        }
        let Some(id) = user.filter(|user| user.profile.accepts(hash)).map(|user| user.id) else {
            if kind != steps::IMPLICIT.as_bytes() {
                let (reason, context) = ("auth".into(), "toplevel".into());
                let user = name[..name.len().min(OBJECT_MAX)].to_vec();
                self.log(Event { reason, context, object: b"AUTH".to_vec(), user }, "auth")?;
            }
            return Ok(Value::error(WRONG_PASSWORD));
        };
        // The subscriptions now belong to this user, which `note_listener` records.
        if self.is_read && CHANNELS.with_borrow(|channels| channels.has(self.turn.client)) {
            return Err(Said::AsWrite);
        }
        (self.login.name, self.login.id) = (name.to_vec(), id);
        self.update_access();
        Ok(Value::Line(b':', id.to_string().into()))
    }
}
