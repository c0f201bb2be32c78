//! Follows changes to the cluster's users, loads the ACL file, and refuses clients if the users are lost (D4).

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use redis_machine::resp::{Value, integer};
use redis_machine::rules;
use redis_machine::users::{self as steps, DENIED, IF_UNUSED, LOAD};
use stdio::eprintln;

use super::Door;
use crate::conversation::Conversation;
use crate::users::admission::{Protection, State, requires_login};
use crate::users::{UserOptions, read_file};

impl Door {
    /// Loads the ACL file, and learns whether users are in use. No client must be accepted before that.
    pub(super) fn start_users(
        &mut self,
        options: &UserOptions,
        timeout: Duration,
    ) -> anyhow::Result<()> {
        let has_users = self.house.rules >= rules::OF_VERSION_1;
        if let Some(file) = &options.acl_file {
            let option = || format!("--acl-file {}", file.display());
            ensure!(has_users, rules::needs_upgrade(&option()).replacen("ERR ", "", 1));
            let mode = if options.replace_users { "" } else { IF_UNUSED };
            self.load_file(file, mode).map_err(|error| anyhow!(error)).with_context(option)?;
        }
        let (mut events, end) = (Vec::with_capacity(16), Instant::now() + timeout);
        while has_users && self.house.users.registered_as.is_none() {
            ensure!(Instant::now() < end && !self.is_cut_off, "the cluster does not respond");
            self.turn(&mut events, &mut [])?;
            self.own_work(Instant::now());
        }
        let loaded = options.acl_file.as_ref().zip(self.house.users.load_reply.as_ref());
        loaded.map_or(Ok(()), |(file, reply)| report_load(file, reply))?;
        ensure!(
            self.house.users.requires_login || !self.house.users.admission.file_requires_login,
            "--acl-file requires a login, but the cluster's user default needs none. A restore of an older backup can \
             cause this. To replace the cluster's users with those of the file, add --replace-users once. To admit \
             clients without a password, end the file's rules for default with `on nopass`"
        );
        Ok(())
    }

    fn load_file(&mut self, file: &Path, mode: &str) -> Result<(), String> {
        let mut step = vec![LOAD.into(), mode.into()];
        step.extend(read_file(file)?);
        self.house.users.admission.file_requires_login = requires_login(&step[2..]);
        // Even an invalid file occupies every server, so a retry needs a changed file.
        if self.house.users.load_step != step {
            self.control.send(LOAD, &step, true);
            self.house.users.load_step = step;
        }
        Ok(())
    }

    /// Loads the ACL file if the cluster may have lost its users, and asks for their state.
    pub(super) fn check_users(&mut self) {
        if self.holds_clients()
            && let Some(file) = self.house.users.file.clone()
            && let Err(error) = self.load_file(&file, IF_UNUSED)
        {
            self.on_file_loaded(&Value::Line(b'-', error.into()));
        }
        self.query_users();
    }

    fn query_users(&mut self) {
        // An unknown command is never denied, so it adds nothing to `ACL LOG`.
        self.control.send(steps::MAY, &[steps::MAY, "0", ""], true);
        let level = self.house.users.admission.demand().level();
        self.control.send(steps::EXPECT, &[steps::EXPECT, level], true);
        self.control.send(steps::USERS, &[steps::USERS], true);
    }

    /// Whether only the proxy's own jobs may be sent.
    pub(super) fn holds_clients(&self) -> bool {
        self.house.users.admission.state() != State::Serving
    }

    pub(super) fn refuses_clients(&self) -> bool {
        self.house.users.admission.state() == State::Refusing
    }

    /// The proxy has lost its registration. Its clients' logins may mean something else in the next cluster.
    pub(super) fn end_logins(&mut self) {
        let users = &mut self.house.users;
        (users.load_reply, users.load_step) = Default::default();
        if users.are_in_use {
            users.admission.on_disconnect();
            self.close_clients(|client| client.sentinel.is_none());
        }
    }

    /// The reply to [`LOAD`]. At startup, [`Self::start_users`] reports it.
    pub(super) fn on_file_loaded(&mut self, reply: &Value) {
        let is_new = self.house.users.load_reply.replace(reply.clone()).as_ref() != Some(reply);
        if let Some(file) =
            self.house.users.file.as_ref().filter(|_| is_new && self.holds_clients())
            && *reply != Value::Null
            && let Err(error) = report_load(file, reply)
        {
            eprintln!("hovercraft-redis: {error}");
        }
    }

    /// The reply to [`steps::USERS`].
    pub(super) fn on_users_state(&mut self, reply: &Value) {
        let (users, state) = (&mut self.house.users, integer(reply.bytes()));
        let was_in_use = users.are_in_use;
        users.are_in_use = state != Some(steps::UNUSED.into());
        users.requires_login = state == Some(steps::LOGIN_REQUIRED.into());
        (users.registered_as, users.changes) = (Some(self.link.head.door), users.changes + 1);
        let protection = match (users.requires_login, users.is_default_unrestricted) {
            (true, _) => Protection::Login,
            (false, false) => Protection::Rules,
            (false, true) => Protection::None,
        };
        // The proxy has missed the first change, and has admitted clients without a login since then.
        if users.requires_login && !was_in_use {
            self.close_clients(|client| client.sentinel.is_none());
        }
        self.admit(protection);
    }

    fn admit(&mut self, protection: Protection) {
        let was_refusing = self.refuses_clients();
        let admission = &mut self.house.users.admission;
        admission.on_report(protection);
        if self.control.awaits(steps::USERS) {
            admission.on_change();
        }
        match (was_refusing, self.refuses_clients()) {
            (false, true) => {
                eprintln!(
                    "hovercraft-redis: refusing all clients, because the user default is less protected than a proxy \
                     last saw it, or than --acl-file requires. A restart in memory mode or a restore can cause this. \
                     Write an ACL file that protects the user default, start another proxy with --acl-file FILE \
                     --replace-users --listen 127.0.0.1:0, and stop it once it listens. To accept an unprotected \
                     user default, stop all proxies first, and give that user `on nopass` in every ACL file"
                );
                for (id, one) in &mut self.connections {
                    one.conversation.deny_access(DENIED);
                    self.stirred.push(*id);
                }
                self.clear_queues();
            }
            (true, false) => {
                eprintln!(
                    "hovercraft-redis: the user default is protected again, so clients are served"
                );
            }
            _ => {}
        }
    }

    /// The message after a change, with the names and IDs of deleted users.
    pub(super) fn on_users_changed(&mut self, deleted: &[Value]) {
        let users = &mut self.house.users;
        users.are_in_use |= users.registered_as == Some(self.link.head.door);
        users.changes += 1;
        users.admission.on_change();
        self.query_users();
        for pair in deleted.as_chunks::<2>().0 {
            let (name, id) = (pair[0].bytes(), integer(pair[1].bytes()).map(i64::cast_unsigned));
            self.close_clients(|client| {
                Some(client.user_id()) == id && client.user().as_bytes() == name
            });
        }
    }

    fn close_clients(&mut self, is_chosen: impl Fn(&Conversation) -> bool) {
        // A failed client still gets the errors for its commands.
        let is_closed = |client: &Conversation| is_chosen(client) && !client.has_failed();
        for (id, one) in self.connections.iter_mut().filter(|(_, one)| is_closed(&one.conversation))
        {
            one.conversation.is_over = true;
            self.stirred.push(*id);
        }
    }
}

fn report_load(file: &Path, reply: &Value) -> anyhow::Result<()> {
    let file = file.display();
    match reply {
        Value::Line(b'+', _) => eprintln!("hovercraft-redis: loaded the users from {file}"),
        Value::Line(_, error) => {
            bail!("--acl-file {file}: {}", String::from_utf8_lossy(error).replacen("ERR ", "", 1))
        }
        _ => eprintln!(
            "hovercraft-redis: the cluster already has users, so {file} is not loaded. ACL LOAD loads it"
        ),
    }
    Ok(())
}
