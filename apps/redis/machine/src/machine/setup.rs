//! Creates and executes the [setup](crate::setup) of an RDB file.

use std::collections::BTreeMap;
use std::fs::File;

use super::extended::Extended;
use super::{Kept, Machine, State};
use crate::channels::Channels;
use crate::codec::Coded;
use crate::resp::{self, integer};
use crate::server::Server;
use crate::setup::Front;
use crate::wire::{RDB_FILE, UNSUPPORTED_DATA};
use crate::{Bytes, hooks, memory, rules};

/// Decodes a snapshot's state without a server. The second part exists with rules 3, and includes `maxmemory`.
fn decode(mut bytes: &[u8]) -> Option<(State, Option<(Extended, u64)>)> {
    type Rest = (Channels, BTreeMap<(u64, u64), Kept>);
    let (state, _) = <(State, Rest)>::take(&mut bytes)?;
    let rules = state.settings.get(rules::SETTING.as_bytes());
    if rules.and_then(|rules| integer(rules)).is_none_or(|rules| rules < 3) {
        return Some((state, None));
    }
    let extended = Extended::take(&mut bytes)?;
    // Decoding has put the ledger into this thread's variable.
    Some((state, Some((extended, memory::LEDGER.take().limit))))
}

/// Refuses an RDB file whose keys the first write would evict. The new cluster is about to get the newest rules.
fn check_limit(server: &Server) -> Result<(), String> {
    let (limit, evictable) = memory::LEDGER.with_borrow(|it| (it.limit, it.evictable()));
    let used = super::memory::needed_limit(server, rules::OF_VERSION_3);
    if limit == 0 || evictable == 0 || used <= limit {
        return Ok(());
    }
    Err(format!(
        "{UNSUPPORTED_DATA} would evict keys of the RDB file, because they count as {used} bytes and the file's \
         maxmemory is {limit}. Write the line `maxmemory {}mb` into limit.conf, run `hovercraft-redis --redis-conf \
         limit.conf --prepare-rdb FILE NEW`, and restore NEW. To evict keys, lower the limit afterwards with \
         CONFIG SET. If the cluster already exists, omit --restore",
        (used + used / 10).div_ceil(1 << 20)
    ))
}

impl State {
    fn put_settings(&self, out: &mut Bytes) {
        for (name, value) in &self.settings {
            if name != rules::SETTING.as_bytes() {
                resp::put_strings(out, &[&b"config"[..], b"set", name, value]);
            }
        }
    }
}

impl Machine {
    /// See [`crate::setup::settings_of_state`].
    pub(crate) fn settings_of(mut bytes: &[u8]) -> Option<Bytes> {
        let mut setup = Vec::new();
        State::take(&mut bytes)?.put_settings(&mut setup);
        Some(setup)
    }

    /// See [`crate::setup::has_incomplete_import`].
    pub(crate) fn has_incomplete_import(bytes: &[u8]) -> bool {
        matches!(decode(bytes), Some((_, Some((extended, _)))) if extended.import.is_incomplete())
    }

    /// See [`crate::setup::of_state`].
    pub(crate) fn setup_of(bytes: &[u8]) -> Option<Bytes> {
        let ((state, extended), mut setup) = (decode(bytes)?, Vec::new());
        state.put_settings(&mut setup);
        if let Some((extended, limit)) = extended {
            extended.users.put_setup(&mut setup);
            resp::put_strings(&mut setup, &["config", "set", "maxmemory", &limit.to_string()]);
        }
        for script in &state.scripts {
            resp::put_strings(&mut setup, &[&b"script"[..], b"load", script]);
        }
        Some(setup)
    }

    /// Executes the setup of an imported RDB file, if it has one.
    pub(super) fn set_up(&mut self, server: &Server) -> Result<(), String> {
        let Ok(mut file) = File::open(RDB_FILE) else { return Ok(()) };
        let front = Front::read(&mut file).map_err(|error| error.to_string())?;
        let (mut setup, mut words, mut reply) = (front.setup(), Vec::new(), Vec::new());
        if !setup.is_empty() {
            // The new cluster gets these rules anyway, but its users must be in force before its first client.
            self.raise_rules(rules::OF_VERSION_1);
        }
        while resp::words(&mut setup, &mut words).is_some() {
            reply.clear();
            match hooks::commands(server).check(&words).map(|command| command.name.as_str()) {
                Ok(name @ ("config|set" | "acl|setuser" | "script|load")) => {
                    if name == "config|set" && super::settings::names_array_events(&words[2..]) {
                        // A new cluster gets these rules anyway, and releases without them refuse the file.
                        self.upgrade(server, b"3-new");
                    }
                    self.execute(server, name, &words, &mut reply);
                }
                Ok(_) => resp::put_error(&mut reply, "it does not belong in a setup"),
                Err(error) => resp::put_error(&mut reply, &error),
            }
            if let Some(error) = reply.strip_prefix(b"-") {
                return Err(format!(
                    "{UNSUPPORTED_DATA} refused `{}` from the RDB file: {}. Correct it, and create the file again",
                    words[..words.len().min(3)].join(&b' ').escape_ascii(),
                    String::from_utf8_lossy(error.trim_ascii_end())
                ));
            }
        }
        check_limit(server)
    }
}
