//! Enforces `maxmemory`: refuses commands, evicts keys, and shows the limit in `CONFIG` and `INFO`. The accounting and
//! the invariants are in [`crate::memory`].

use std::rc::Rc;

use super::Machine;
use crate::codec::Coded;
use crate::hooks::{self, EVENTS, Event};
use crate::memory::flags::{self, Flags, Script};
use crate::memory::ledger::Choice;
use crate::memory::measurement::{Measurement, resident_bytes};
use crate::memory::{self, CURRENT, LEDGER, OUT_OF_MEMORY, REPORT, Report};
use crate::resp::{self, OK, Value, integer};
use crate::server::Server;
use crate::wire::{Mail, News, PROXY_ITSELF, Said};
use crate::{Bytes, rules};

/// The server's own limit stays 0, and this setting is kept in the ledger.
const LIMIT: &[u8] = b"maxmemory";

/// The settings that the server stores. Without a limit they have no effect there.
const STORED: [&[u8]; 5] = [
    b"maxmemory-policy",
    b"maxmemory-samples",
    b"maxmemory-eviction-tenacity",
    b"lfu-log-factor",
    b"lfu-decay-time",
];

/// The class of the keyspace event `evicted`.
const EVICTED: i32 = 1 << 9;

/// Whether `CONFIG SET` may pass this setting to the server.
pub(super) fn is_stored(name: &[u8], value: &[u8]) -> bool {
    rules::at_least(3) && (STORED.contains(&name) || (name, value) == (b"maxmemory-clients", b"0"))
}

/// Parses an amount such as `100mb`, with the units of redis.conf.
fn parse_amount(text: &[u8]) -> Option<u64> {
    let text = str::from_utf8(text).ok()?.to_ascii_lowercase();
    let (digits, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let factor = match unit {
        "" | "b" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "kb" => 1 << 10,
        "mb" => 1 << 20,
        "gb" => 1 << 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(factor)
}

/// An amount as `INFO` shows it, such as `1.50M`.
#[expect(clippy::cast_precision_loss, reason = "it is rounded to two decimals")]
fn human(bytes: u64) -> String {
    match bytes.max(1).ilog2() / 10 {
        0 => format!("{bytes}B"),
        power => {
            let unit = char::from(b"BKMGTPE"[power as usize]);
            format!("{:.2}{unit}", bytes as f64 / (1_u64 << (10 * power)) as f64)
        }
    }
}

/// The value of a line of `INFO`, if it comes from the ledger.
pub(super) fn info_field(name: &str) -> Option<String> {
    LEDGER.with_borrow(|ledger| match name {
        "maxmemory" => Some(ledger.limit.to_string()),
        "maxmemory_human" => Some(human(ledger.limit)),
        "evicted_keys" => Some(ledger.evicted.to_string()),
        "used_memory" if ledger.is_active() => Some(ledger.used().to_string()),
        "used_memory_human" if ledger.is_active() => Some(human(ledger.used())),
        _ => None,
    })
}

/// The smallest limit that evicts nothing under `rules`, also once this server's measurement is logged. It differs
/// between nodes, so it must not affect the state.
pub(super) fn needed_limit(server: &Server, rules: u8) -> u64 {
    let (used, accounted) = LEDGER.with_borrow(|it| (it.used(), it.accounted_under(rules)));
    let arrays = if rules >= rules::OF_VERSION_3 { memory::uncounted_arrays(server) } else { 0 };
    let own = Measurement::of(server, accounted, 0).filter(|_| rules >= rules::OF_VERSION_2);
    used.max(accounted + arrays).max(own.map_or(0, |it| it.floor(accounted)))
}

/// Corrects a name and value in the server's reply to `CONFIG GET`.
pub(super) fn show_setting(pair: &mut [Value]) {
    if pair[0].bytes() == LIMIT {
        pair[1] = Value::String(LEDGER.with_borrow(|ledger| ledger.limit).to_string().into());
    }
}

/// `CONFIG RESETSTAT`.
pub(super) fn reset_statistics() {
    LEDGER.with_borrow_mut(|ledger| ledger.evicted = 0);
}

/// `CLIENT NO-TOUCH`, until the job ends.
pub(super) fn set_no_touch(is_on: bool) {
    if memory::is_active() {
        CURRENT.with_borrow_mut(|current| current.is_untouching = is_on);
    }
}

impl Machine {
    /// `CONFIG SET`. The limit changes only if the server accepts all other settings.
    pub(super) fn configure_with_limit(
        &mut self,
        server: &Server,
        pairs: &[&[u8]],
        out: &mut Bytes,
    ) {
        let (mut pairs, mut limit, at) = (pairs.to_vec(), None, out.len());
        for pair in pairs.as_chunks_mut::<2>().0 {
            let name = pair[0].to_ascii_lowercase();
            let is_default = matches!(pair[1], b"0" | b"noeviction");
            if !rules::at_least(3) && !is_default && (name == LIMIT || STORED.contains(&&name[..]))
            {
                let what = format!("CONFIG SET {}", name.escape_ascii());
                return resp::put_error(out, &rules::needs_upgrade(&what));
            }
            if name == LIMIT {
                limit = parse_amount(std::mem::replace(&mut pair[1], b"0"));
                if limit.is_none() {
                    return resp::put_error(
                        out,
                        "ERR CONFIG SET failed (possibly related to argument 'maxmemory') - argument must be a memory \
                         value, such as 512mb",
                    );
                }
            }
        }
        self.configure(server, &pairs, out);
        if rules::at_least(3) && &out[at..] == OK {
            self.expire(server, usize::MAX);
            memory::configure(server, limit, self.log_us);
        }
    }

    /// Like a Redis replica, a cluster that follows another server ignores its limit.
    fn is_over_limit(&self) -> bool {
        memory::is_active()
            && LEDGER.with_borrow(|ledger| ledger.is_over_limit())
            && !self.is_importing()
    }

    /// Before each step. As in Redis, a transaction or a script is judged by the memory in use at its start.
    #[inline]
    pub(super) fn check_memory(&self) {
        if memory::is_active() {
            let is_full = self.is_over_limit();
            CURRENT.with_borrow_mut(|current| current.is_full = is_full);
        }
    }

    /// What a command may do when the cluster is out of memory.
    fn restriction(&self, server: &Server, name: &str, words: &[&[u8]]) -> Script {
        match name {
            "eval" | "eval_ro" => Script::of_source(words[1]),
            "fcall" | "fcall_ro" => Script::of_function(server, words[1]),
            "evalsha" | "evalsha_ro" => {
                let mut declaring = self.state.scripts.range(b"#!".to_vec()..b"#\"".to_vec());
                // Loading a known script only returns its hash.
                let found = declaring.find(|source| {
                    server.ask(&[b"script", b"load", source]).bytes().eq_ignore_ascii_case(words[1])
                });
                found.map_or(Script::Undeclared, |source| Script::of_source(source))
            }
            _ if Flags::of(server, name).may_grow => Script::Refused,
            _ => Script::Allowed,
        }
    }

    /// Before a client's command, with its database selected. Returns false after it has replied with an error.
    #[inline]
    pub(super) fn has_memory_for(
        &self,
        server: &Server,
        name: &str,
        words: &[&[u8]],
        out: &mut Bytes,
    ) -> bool {
        if !memory::is_active() {
            return true;
        }
        let is_full = CURRENT.with_borrow(|current| current.is_full);
        let restriction =
            if is_full { self.restriction(server, name, words) } else { Script::Allowed };
        if restriction == Script::Refused {
            resp::put_error(out, OUT_OF_MEMORY);
            return false;
        }
        CURRENT.with_borrow_mut(|current| {
            current.script_db = self.turn.db;
            current.is_script_logged = name != "evalsha_ro" && name != "fcall_ro";
            current.restricts_script = restriction == Script::Undeclared;
        });
        memory::note_uses(server, &Flags::of(server, name), words);
        true
    }

    /// Refuses a transaction of `count` commands if one of them may add data while the cluster is out of memory.
    pub(super) fn has_memory_for_all(
        &self,
        server: &Server,
        mut steps: &[u8],
        count: usize,
        out: &mut Bytes,
    ) -> bool {
        let mut words = Vec::new();
        let mut is_next_refused = || {
            resp::words(&mut steps, &mut words)?;
            let command = hooks::commands(server).check(&words);
            Some(
                command
                    .is_ok_and(|it| self.restriction(server, &it.name, &words) == Script::Refused),
            )
        };
        let is_refused =
            self.is_over_limit() && (0..count).map_while(|_| is_next_refused()).any(|is| is);
        if is_refused {
            resp::put_error(
                out,
                &format!("EXECABORT Transaction discarded because of: {OUT_OF_MEMORY}"),
            );
        }
        !is_refused
    }

    /// Deletes expired keys and then evicts others, until the ledger is within the limit or no key is left (L3).
    #[inline]
    pub(super) fn evict(&mut self, server: &Server) {
        while !self.is_read && self.is_over_limit() {
            if self.is_expiry_due(self.now_us) {
                self.expire(server, 1);
                self.serve_waiters(server);
                continue;
            }
            let Some(key) = self.victim() else { return };
            LEDGER.with_borrow_mut(|ledger| ledger.evict(&key));
            self.expiry.set(&key, None);
            let lazy = self.state.settings.get(&b"lazyfree-lazy-eviction"[..]);
            let is_lazy = lazy.is_some_and(|value| value.eq_ignore_ascii_case(b"yes"));
            let delete: &[u8] = if is_lazy { b"unlink" } else { b"del" };
            server.select(key[0]);
            hooks::renaming_event("del", "evicted", || server.ask(&[delete, &key[1..]]));
            EVENTS.with_borrow_mut(|events| {
                if let Some(Event::Key { class, .. }) = events.list.last_mut() {
                    *class = EVICTED;
                }
            });
            self.follow_events(server);
            self.serve_waiters(server);
        }
    }

    fn victim(&self) -> Option<Rc<[u8]>> {
        LEDGER.with_borrow(|ledger| match ledger.policy.choice {
            Choice::NextToExpire => self.expiry.iter().next().map(|(_, key)| Rc::clone(key)),
            _ => ledger.victim(),
        })
    }

    /// The internal step [`memory::USED`].
    pub(super) fn record_uses(&self, pairs: &[&[u8]], out: &mut Bytes) -> Result<(), Said> {
        if self.is_read {
            return Err(Said::AsWrite);
        }
        LEDGER.with_borrow_mut(|ledger| {
            for pair in pairs.as_chunks::<2>().0 {
                ledger.touch(pair[0], integer(pair[1]).map_or(0, i64::unsigned_abs), self.log_us);
            }
        });
        if self.turn.client.1 == PROXY_ITSELF {
            out.extend_from_slice(OK);
        }
        Ok(())
    }

    /// The internal step [`memory::MEASURE`].
    pub(super) fn exchange_measurement(
        &self,
        server: &Server,
        mut previous: &[u8],
        out: &mut Bytes,
    ) -> Result<(), Said> {
        if self.is_read {
            return Err(Said::AsWrite);
        }
        let mut reply = Vec::new();
        if LEDGER.with_borrow(|ledger| ledger.limit > 0) {
            let given = Measurement::take(&mut previous).filter(|it| it.is_valid_at(self.log_us));
            let accounted = LEDGER.with_borrow_mut(|ledger| {
                ledger.measurement =
                    ledger.measurement.into_iter().chain(given).max_by_key(|it| it.log_us);
                ledger.accounted()
            });
            if let Some(measurement) = Measurement::of(server, accounted, self.log_us) {
                measurement.put(&mut reply);
            }
        }
        resp::put_string(out, &reply);
        Ok(())
    }

    pub(super) fn drop_old_measurement(&self) {
        if memory::is_active() {
            LEDGER.with_borrow_mut(|ledger| {
                ledger.measurement.take_if(|it| !it.is_valid_at(self.log_us))
            });
        }
    }

    /// See [`memory::STATUS`].
    pub(crate) fn status(&self) -> Bytes {
        let [failed, idle_seconds] = self.extended.import.gauges();
        let numbers = LEDGER.with_borrow(|ledger| {
            let used = if ledger.is_active() { ledger.counted() } else { 0 };
            [
                ledger.limit,
                used,
                ledger.evictable(),
                ledger.evicted,
                resident_bytes(),
                failed,
                idle_seconds,
                if ledger.has_old_limit { ledger.used() } else { 0 },
                self.extended.peers.count_refusing(self.log_us) as u64,
            ]
        });
        numbers.map(|number| number.to_string()).join(" ").into()
    }

    /// Appends the [`Report`] to a reply, after its jobs.
    #[inline]
    pub(super) fn put_memory_report(&self, server: &Server, out: &mut Bytes) {
        if !memory::is_active() {
            return;
        }
        let refused = if self.is_over_limit() { flags::growing_commands(server) } else { b"" };
        let report = Report { used: memory::take_uses(), refused: refused.to_vec() };
        if !report.used.is_empty() || !refused.is_empty() {
            let mut bytes = Vec::new();
            report.put(&mut bytes);
            (REPORT, Mail { news: News::Message, clients: Vec::new(), bytes }).put(out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_have_the_units_of_redis() {
        let parsed =
            ["7", "1k", "1KB", "3mb", "2g", "", "mb", "-1", "1 mb", "1.5gb", "99999999999gb"]
                .map(|text| parse_amount(text.as_bytes()));
        assert_eq!(parsed[..5], [7, 1_000, 1_024, 3_145_728, 2_000_000_000].map(Some));
        assert_eq!(parsed[5..], [None; 6]);
        assert_eq!([0, 1_023, 1_536, 3 << 30].map(human), ["0B", "1023B", "1.50K", "3.00G"]);
    }
}
