//! Follows changes to the cluster's users, and loads the ACL file at startup.

use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use redis_machine::resp::{Value, integer};
use redis_machine::rules;
use redis_machine::users::{self as steps, IF_UNUSED, LOAD};
use stdio::eprintln;

use super::Door;
use crate::conversation::Conversation;
use crate::users::{UserOptions, read_file};

impl Door {
    /// Whether the cluster's `default` user had a password or was off when the proxy connected.
    #[must_use]
    pub fn cluster_requires_login(&self) -> bool {
        self.house.users.requires_login
    }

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
            let mut step = vec![LOAD.into(), mode.into()];
            step.extend(read_file(file).map_err(|error| anyhow!(error)).with_context(option)?);
            self.control.send(LOAD, &step, true);
        }
        let (mut events, end) = (Vec::with_capacity(16), Instant::now() + timeout);
        while has_users && self.house.users.registered_as.is_none() {
            ensure!(Instant::now() < end && !self.is_cut_off, "the cluster does not respond");
            self.turn(&mut events, &mut [])?;
            self.own_work(Instant::now());
        }
        let Some(file) = options.acl_file.as_ref().map(|file| file.display()) else {
            return Ok(());
        };
        match self.house.users.load_reply.take() {
            Some(Value::Line(b'+', _)) => {
                eprintln!("hovercraft-redis: loaded the users from {file}")
            }
            Some(Value::Line(_, error)) => {
                bail!(
                    "--acl-file {file}: {}",
                    String::from_utf8_lossy(&error).replacen("ERR ", "", 1)
                )
            }
            _ => eprintln!(
                "hovercraft-redis: the cluster already has users, so {file} is not loaded. ACL LOAD loads it"
            ),
        }
        Ok(())
    }

    /// The reply to [`steps::USERS`].
    pub(super) fn on_users_state(&mut self, reply: &Value) {
        let (users, state) = (&mut self.house.users, integer(reply.bytes()));
        let was_in_use = users.are_in_use;
        users.are_in_use = state != Some(steps::UNUSED.into());
        users.requires_login = state == Some(steps::LOGIN_REQUIRED.into());
        (users.registered_as, users.changes) = (Some(self.link.head.door), users.changes + 1);
        // The proxy has missed the first change, and has admitted clients without a login since then.
        if users.requires_login && !was_in_use {
            self.close_clients(|_| true);
        }
    }

    /// The message after a change, with the names and IDs of deleted users.
    pub(super) fn on_users_changed(&mut self, deleted: &[Value]) {
        let users = &mut self.house.users;
        users.are_in_use |= users.registered_as == Some(self.link.head.door);
        users.changes += 1;
        for pair in deleted.chunks_exact(2) {
            let (name, id) = (pair[0].bytes(), integer(pair[1].bytes()).map(i64::cast_unsigned));
            self.close_clients(|client| {
                Some(client.user_id()) == id && client.user().as_bytes() == name
            });
        }
    }

    fn close_clients(&mut self, is_chosen: impl Fn(&Conversation) -> bool) {
        for (id, one) in self.connections.iter_mut().filter(|(_, one)| is_chosen(&one.conversation))
        {
            one.conversation.is_over = true;
            self.stirred.push(*id);
        }
    }
}
