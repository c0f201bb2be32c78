//! `CONFIG SET` and `CONFIG GET` for settings that can be equal on all nodes.

use super::Machine;
use crate::commands::{is_option, unsupported};
use crate::memory::LEDGER;
use crate::resp::{self, OK, Value, integer};
use crate::server::Server;
use crate::{Bytes, budget, rules};

const EVENTS: &[u8] = b"notify-keyspace-events";

/// The notification flags. Each letter's index is the bit of its event class.
const LETTERS: &[u8] = b"KEg$lshzxet  dn";
pub(super) const BY_KEY: i32 = 1;
pub(super) const BY_EVENT: i32 = 2;
/// The letter `a` of Redis 8.8. The server has another bit for it.
pub(super) const OF_ARRAYS: i32 = 1 << 30;
/// What the letter `A` stands for.
const ALL: i32 = 0x7fc | OF_ARRAYS;

/// Name prefixes of settings that affect only how values are stored and freed.
const OF_STORAGE: [&str; 8] = [
    "hash-max-",
    "set-max-",
    "zset-max-",
    "list-max-",
    "list-compress-",
    "stream-node-max-",
    "hll-sparse-",
    "lazyfree-",
];

/// Whether these arguments of `CONFIG SET` name the events of arrays, which need rules 5.
pub(super) fn names_array_events(pairs: &[&[u8]]) -> bool {
    pairs
        .as_chunks::<2>()
        .0
        .iter()
        .any(|it| it[0].eq_ignore_ascii_case(EVENTS) && it[1].contains(&b'a'))
}

/// The reason why a setting cannot be given this value, if any.
fn objection(name: &[u8], value: &[u8]) -> Option<&'static str> {
    if name == EVENTS {
        let others: &[u8] = if rules::at_least(5) { b"Aa" } else { b"A" };
        let is_known =
            value.iter().all(|letter| others.contains(letter) || LETTERS.contains(letter));
        (!is_known).then_some("the classes are AKEg$lshzxetdn; a miss is seen by one node only")
    } else if name == budget::SETTING.as_bytes() {
        integer(value).is_none_or(i64::is_negative).then_some("it takes a number of milliseconds")
    } else if (name == crate::tracking::SETTING.as_bytes() && rules::at_least(3))
        || super::memory::is_stored(name, value)
        || super::slowlog::is_setting(name)
    {
        None
    } else if name.starts_with(b"tls-") {
        Some("each proxy has its own TLS options. SIGHUP makes it reload its certificate files")
    } else if name.starts_with(b"maxmemory") {
        Some("clients connect to the proxy, which has its own limits for their buffers")
    } else {
        let is_harmless = OF_STORAGE.iter().any(|front| name.starts_with(front.as_bytes()));
        (!is_harmless)
            .then_some("only maxmemory with its settings, notify-keyspace-events, busy-reply-threshold and the encodings of values can be set")
    }
}

impl Machine {
    pub(super) fn configure(&mut self, server: &Server, pairs: &[&[u8]], out: &mut Bytes) {
        let (mut changes, mut pairs) = (Vec::new(), pairs.to_vec());
        for pair in pairs.as_chunks_mut::<2>().0 {
            // One name for each setting, so that their order does not matter at a restore.
            let name = String::from_utf8_lossy(pair[0])
                .to_lowercase()
                .replace("ziplist", "listpack")
                .replace(budget::OLDER_NAME, budget::SETTING);
            // Accept values that already hold on every node.
            let is_so = matches!(
                (name.as_str(), pair[1]),
                ("maxmemory", b"0")
                    | ("maxmemory-policy", b"noeviction")
                    | ("appendonly", b"no")
                    | ("save", b"")
            );
            if let Some(why) = objection(name.as_bytes(), pair[1]).filter(|_| !is_so) {
                return resp::put_error(out, &unsupported(&format!("CONFIG SET {name}"), why));
            }
            changes.push((name.as_bytes().to_vec(), pair[1].to_vec()));
            if name == budget::SETTING {
                // The server's own limit depends on its clock, so it stays off.
                pair[1] = b"0";
            }
        }
        let at = out.len();
        server.call(&[&[&b"config"[..], b"set"], &pairs[..]].concat(), false, out);
        if &out[at..] == OK {
            self.state.settings.extend(changes);
            let bit = |letter: &u8| match LETTERS.iter().position(|one| one == letter) {
                Some(place) => 1 << place,
                None if *letter == b'a' => OF_ARRAYS,
                None => ALL,
            };
            self.published = self
                .state
                .settings
                .get(EVENTS)
                .into_iter()
                .flatten()
                .fold(0, |all, letter| all | bit(letter));
        }
    }

    /// `CONFIG SET hovercraft-rules`.
    pub(super) fn set_rules(&mut self, pair: &[&[u8]], out: &mut Bytes) {
        let wanted = if let [_, value] = pair { integer(value) } else { None };
        if wanted == Some(rules::LATEST.into()) {
            self.raise_rules(rules::LATEST);
        } else if wanted != Some(rules::in_force().into()) {
            let (name, latest) = (rules::SETTING, rules::LATEST);
            return resp::put_error(
                out,
                &format!(
                    "ERR {name} can only be raised to {latest}, with no other setting in the command"
                ),
            );
        }
        out.extend_from_slice(OK);
    }

    /// See [`crate::wire::UPGRADE`].
    pub(crate) fn upgrade(&mut self, server: &Server, version: &[u8]) {
        if matches!(version, b"2" | b"3") && !rules::at_least(rules::OF_VERSION_2) {
            LEDGER.with_borrow_mut(|ledger| ledger.has_old_limit = ledger.limit > 0);
        }
        let had_rules_5 = rules::at_least(5);
        self.raise_rules(match version {
            [b'3', ..] => rules::OF_VERSION_3,
            [b'2', ..] => rules::OF_VERSION_2,
            _ => rules::OF_VERSION_1,
        });
        if rules::at_least(5) && !had_rules_5 {
            // Release 0.1.0 accepted expiring fields.
            super::image::load_expiring_fields(server);
            self.state.waiters.check_all_claims();
            crate::memory::count_arrays(server);
        }
    }

    /// The rules never fall.
    pub(crate) fn raise_rules(&mut self, wanted: u8) {
        rules::raise(wanted);
        self.state.settings.insert(rules::SETTING.into(), rules::in_force().to_string().into());
    }

    pub(super) fn script_limit_ms(&self) -> u64 {
        let set = self.state.settings.get(budget::SETTING.as_bytes());
        set.and_then(|value| integer(value)).map_or(budget::DEFAULT_MS, i64::unsigned_abs)
    }

    /// `CONFIG GET`.
    pub(super) fn show_settings(&self, server: &Server, words: &[&[u8]], out: &mut Bytes) {
        let mut reply = server.value(words, self.turn.resp3);
        if let Value::Many(_, pairs) = &mut reply {
            for pair in pairs.as_chunks_mut::<2>().0 {
                super::memory::show_setting(pair);
                if [budget::SETTING, budget::OLDER_NAME]
                    .map(str::as_bytes)
                    .contains(&pair[0].bytes())
                {
                    pair[1] = Value::String(self.script_limit_ms().to_string().into());
                }
            }
            // No pattern matches it: tools that copy all settings must not raise another cluster's rules.
            if words[2..].iter().any(|word| is_option(word, rules::SETTING)) {
                let pair = [rules::SETTING.to_owned(), rules::in_force().to_string()];
                pairs.extend(pair.map(|text| Value::String(text.into())));
            }
        }
        reply.put(out, self.turn.resp3);
    }
}
