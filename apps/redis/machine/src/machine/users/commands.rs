//! The `ACL` commands, and the settings of `CONFIG SET` that concern users.

use std::collections::{BTreeMap, BTreeSet};

use super::{Machine, User};
use crate::acl::{self, Profile};
use crate::commands::is_option;
use crate::resp::{OK, Value, integer};
use crate::server::Server;
use crate::users::{DEFAULT, HASHED_SETTING, IF_UNUSED};
use crate::{Bytes, rules};

pub(super) const OLD_SERVER: &str = "users need Redis 7.0.6 or later: upgrade the servers";

const LOG_LEN: &str = "acllog-max-len";
const CHANNELS_DEFAULT: &str = "acl-pubsub-default";
const SETTINGS: [&str; 3] = [HASHED_SETTING, LOG_LEN, CHANNELS_DEFAULT];

/// `ACL LOG` is in every snapshot and digest.
const LOG_LEN_MAX: usize = 10_000;

fn strings(all: impl IntoIterator<Item = Bytes>) -> Value {
    Value::Many(b'*', all.into_iter().map(Value::String).collect())
}

fn ok() -> Value {
    Value::Line(b'+', b"OK".to_vec())
}

fn check_name(name: &[u8]) -> Result<(), String> {
    if name.iter().any(|byte| byte.is_ascii_whitespace() || [0, 0x0b].contains(byte)) {
        Err("ERR Usernames can't contain spaces or null characters".to_owned())
    } else if str::from_utf8(name).is_err() || name.len() > acl::OBJECT_MAX {
        Err(format!("ERR a user name must be UTF-8, with at most {} bytes", acl::OBJECT_MAX))
    } else {
        Ok(())
    }
}

impl Machine {
    /// Whether [`Self::users_command`] executes this command.
    pub(in crate::machine) fn is_about_users(name: &str, words: &[&[u8]]) -> bool {
        let is_ours = |word: &&[u8]| SETTINGS.iter().any(|setting| is_option(word, setting));
        name.starts_with("acl|")
            || (name == "config|set"
                && rules::at_least(3)
                && words[2..].iter().step_by(2).any(is_ours))
    }

    pub(in crate::machine) fn users_command(
        &mut self,
        server: &Server,
        name: &str,
        words: &[&[u8]],
        out: &mut Bytes,
    ) {
        let (resp3, all) = (self.turn.resp3, &self.extended.users.all);
        let reply = match (name, &words[2..]) {
            ("acl|cat" | "acl|help", _) => return server.call(words, resp3, out),
            ("acl|getuser", [user]) => return acl::describe(server, user, resp3, out),
            ("acl|whoami", _) => Ok(Value::String(self.login.name.clone())),
            ("acl|list", _) => Ok(self.list_users()),
            ("acl|users", _) if all.is_empty() => Ok(strings([DEFAULT.into()])),
            ("acl|users", _) => Ok(strings(all.keys().cloned())),
            ("acl|dryrun", [user, command @ ..]) => Ok(acl::dry_run(server, user, command)),
            ("acl|log", options) => self.show_log(options),
            ("acl|setuser", [user, rules @ ..]) => self
                .changed_profile(server, user, rules)
                .map(|profile| self.change_users(server, [(user.to_vec(), Some(profile))].into())),
            ("acl|deluser", names) => self.delete_users(server, names),
            ("config|set", pairs) => self.configure_users(server, pairs),
            _ => Err(format!("ERR '{name}' must be answered by the proxy")),
        };
        reply.unwrap_or_else(|error| Value::error(&error)).put(out, resp3);
    }

    /// `ACL LIST`.
    pub(super) fn list_users(&self) -> Value {
        let all = &self.extended.users.all;
        let initial = all.is_empty().then(|| Profile::initial().line(DEFAULT.as_bytes()));
        strings(all.iter().map(|(name, user)| user.profile.line(name)).chain(initial))
    }

    fn show_log(&mut self, options: &[&[u8]]) -> Result<Value, String> {
        let log = &mut self.extended.users.log;
        let count = match options {
            [] => 10,
            [word] if is_option(word, "reset") => {
                log.clear();
                return Ok(ok());
            }
            [count] => integer(count).ok_or("ERR value is not an integer or out of range")?,
            _ => Err("ERR wrong number of arguments for 'acl|log' command")?,
        };
        Ok(log.reply(count.try_into().unwrap_or(0), self.log_us, self.turn.resp3))
    }

    fn changed_profile(
        &self,
        server: &Server,
        name: &[u8],
        rules: &[&[u8]],
    ) -> Result<Profile, String> {
        check_name(name)?;
        if !acl::is_supported(server) {
            return Err(format!("ERR {OLD_SERVER}"));
        }
        let initial = (name == DEFAULT.as_bytes()).then(Profile::initial);
        let before = self.extended.users.all.get(name).map(|user| &user.profile);
        acl::changed(server, before.or(initial.as_ref()), rules)
    }

    fn delete_users(&mut self, server: &Server, names: &[&[u8]]) -> Result<Value, String> {
        if names.contains(&DEFAULT.as_bytes()) {
            return Err("ERR The 'default' user cannot be removed".to_owned());
        }
        let known = names.iter().filter(|name| self.extended.users.all.contains_key(**name));
        let changes: BTreeMap<_, _> = known.map(|name| (name.to_vec(), None)).collect();
        let count = changes.len();
        if count > 0 {
            self.change_users(server, changes);
        }
        Ok(Value::number(count))
    }

    /// Gives users the profiles of [`acl::changed`], and deletes those without one. Returns `OK`.
    fn change_users(
        &mut self,
        server: &Server,
        changes: BTreeMap<Bytes, Option<Profile>>,
    ) -> Value {
        let users = &mut self.extended.users;
        users
            .all
            .entry(DEFAULT.into())
            .or_insert_with(|| User { id: 0, profile: Profile::initial() });
        let (changed, mut deleted): (BTreeSet<Bytes>, _) =
            (changes.keys().cloned().collect(), Vec::new());
        for (name, profile) in changes {
            let id = users.all.remove(&name).map(|user| user.id);
            if let Some(profile) = profile {
                let installed = acl::install(server, &name, &profile);
                assert_eq!(installed, Ok(()), "the profile was installed once before");
                users.last_id += u64::from(id.is_none());
                users.all.insert(name, User { id: id.unwrap_or(users.last_id), profile });
            } else {
                acl::remove(server, &name);
                deleted.extend(id.map(|id| (name, id)));
            }
        }
        if users.protection() >= users.lost.0 {
            users.lost.0 = 0;
        }
        self.enforce(server, &changed, &deleted);
        ok()
    }

    /// See [`crate::users::LOAD`]. An invalid line leaves all users unchanged.
    pub(super) fn load_users(&mut self, server: &Server, mode: &[u8], lines: &[&[u8]]) -> Value {
        if !acl::is_supported(server) {
            return Value::error(&format!("ERR {OLD_SERVER}"));
        }
        let all = &self.extended.users.all;
        if mode == IF_UNUSED.as_bytes() && !all.is_empty() {
            return Value::Null;
        }
        let mut changes = BTreeMap::new();
        for (number, line) in (1..).zip(lines).filter(|(_, line)| !line.is_empty()) {
            let words: Vec<&[u8]> = line.split(|&byte| byte == b' ').collect();
            let name = words[0];
            let profile = check_name(name).and_then(|()| acl::changed(server, None, &words[1..]));
            let error = match profile.map(|profile| changes.insert(name.to_vec(), Some(profile))) {
                Ok(None) => continue,
                Ok(Some(_)) => format!("Duplicate user '{}' found", String::from_utf8_lossy(name)),
                Err(error) => error.trim_start_matches("ERR ").to_owned(),
            };
            return Value::error(&format!(
                "ERR line {number} of the ACL file: {error}. No user was changed"
            ));
        }
        changes.entry(DEFAULT.into()).or_insert_with(|| Some(Profile::initial()));
        for name in all.keys() {
            changes.entry(name.clone()).or_insert(None);
        }
        if mode != IF_UNUSED.as_bytes() {
            // The operator has chosen these users, even if they leave `default` unprotected (U4).
            self.extended.users.lost.0 = 0;
        }
        self.change_users(server, changes)
    }

    /// `CONFIG SET` with at least one of [`SETTINGS`]. It changes all settings or none.
    fn configure_users(&mut self, server: &Server, pairs: &[&[u8]]) -> Result<Value, String> {
        let users = &self.extended.users;
        let (mut len_max, mut grants_channels) = (users.log.len_max, users.grants_channels);
        let (mut profile, mut others) = (None, vec![&b"config"[..], b"set"]);
        for pair in pairs.chunks(2) {
            let &[name, value] = pair else { return Err("ERR syntax error".to_owned()) };
            if is_option(name, HASHED_SETTING) {
                let rule =
                    if value.is_empty() { b"nopass".to_vec() } else { [b"#", value].concat() };
                profile = Some(self.changed_profile(
                    server,
                    DEFAULT.as_bytes(),
                    &[b"resetpass", &rule],
                )?);
            } else if is_option(name, LOG_LEN) {
                let len = integer(value).and_then(|len| usize::try_from(len).ok());
                len_max = len.filter(|&len| len <= LOG_LEN_MAX).ok_or_else(|| {
                    format!("ERR CONFIG SET failed: {LOG_LEN} must be between 0 and {LOG_LEN_MAX}")
                })?;
            } else if is_option(name, CHANNELS_DEFAULT) {
                grants_channels = is_option(value, "allchannels");
                if !grants_channels && !is_option(value, "resetchannels") {
                    Err(format!(
                        "ERR CONFIG SET failed: {CHANNELS_DEFAULT} must be allchannels or resetchannels"
                    ))?;
                }
            } else {
                others.extend(pair);
            }
        }
        if others.len() > 2 {
            let mut reply = Vec::new();
            self.execute(server, "config|set", &others, &mut reply);
            if reply != OK {
                return Ok(Value::take(&mut &reply[..]).unwrap_or(Value::Null));
            }
        }
        let users = &mut self.extended.users;
        (users.log.len_max, users.grants_channels) = (len_max, grants_channels);
        self.apply_acl_settings(server);
        if profile.is_some() {
            self.change_users(server, [(DEFAULT.into(), profile)].into());
        }
        Ok(ok())
    }

    /// The server uses these settings for new users and selectors, and reports them in `CONFIG GET`.
    pub(super) fn apply_acl_settings(&self, server: &Server) {
        let users = &self.extended.users;
        let channels = if users.grants_channels { "allchannels" } else { "resetchannels" };
        let len_max = users.log.len_max.to_string();
        server.ask(
            &["config", "set", CHANNELS_DEFAULT, channels, LOG_LEN, &len_max].map(str::as_bytes),
        );
    }
}
