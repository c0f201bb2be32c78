//! `SLOWLOG`: one log for the cluster. Its entries arrive in the proxies' reports (S1).

use std::time::Duration;

use super::Machine;
use crate::codec::coded;
use crate::commands::is_option;
use crate::resp::{self, OK, integer};
use crate::statistics::SlowCommand;
use crate::{Bytes, meter, rules};

/// The settings, with the server's defaults.
const THRESHOLD_US: (&str, i64) = ("slowlog-log-slower-than", 10_000);
const MAX_LEN: (&str, i64) = ("slowlog-max-len", 128);

/// As in Redis: the arguments that an entry keeps, and the bytes of each.
const WORDS_MAX: usize = 32;
const WORD_MAX: usize = 128;

#[derive(Debug, Default)]
pub(super) struct SlowLog {
    /// Oldest first.
    entries: Vec<SlowCommand>,
    next_id: u64,
}
coded!(SlowLog: entries, next_id);

/// Whether `CONFIG SET` accepts this name as a setting of the slow log.
pub(super) fn is_setting(name: &[u8]) -> bool {
    rules::at_least(3) && [THRESHOLD_US.0, MAX_LEN.0].iter().any(|one| one.as_bytes() == name)
}

/// Whether the argument at `place` may be a password.
fn is_secret(name: &str, words: &[&[u8]], place: usize) -> bool {
    let is_secret_setting = |setting: &[u8]| {
        let setting = String::from_utf8_lossy(setting).to_lowercase();
        ["pass", "auth", "user"].iter().any(|part| setting.contains(part))
    };
    match name {
        "config|set" => place % 2 == 1 && place > 2 && is_secret_setting(words[place - 1]),
        "acl|setuser" | "acl|getuser" | "acl|deluser" => place > 1,
        "auth" | "hello" => place > 0,
        _ => words[1..place.max(1)].iter().any(|word| {
            matches!(name, "migrate" | "replicaof" | "slaveof")
                && (is_option(word, "auth") || is_option(word, "auth2"))
        }),
    }
}

/// The arguments as the log shows them.
fn abridge(name: &str, words: &[&[u8]]) -> Vec<Bytes> {
    let kept = if words.len() > WORDS_MAX { WORDS_MAX - 1 } else { words.len() };
    let show = |(place, word): (usize, &&[u8])| match word.split_at_checked(WORD_MAX) {
        _ if is_secret(name, words, place) => b"(redacted)".to_vec(),
        Some((front, rest @ [_, ..])) => {
            [front, format!("... ({} more bytes)", rest.len()).as_bytes()].concat()
        }
        _ => word.to_vec(),
    };
    let more = words.len() - kept;
    let note = (more > 0).then(|| format!("... ({more} more arguments)").into_bytes());
    words[..kept].iter().enumerate().map(show).chain(note).collect()
}

impl Machine {
    fn slowlog_setting(&self, (name, default): (&str, i64)) -> i64 {
        self.state.settings.get(name.as_bytes()).and_then(|value| integer(value)).unwrap_or(default)
    }

    /// The duration from which a command is logged.
    pub(super) fn slowlog_threshold(&self) -> Duration {
        u64::try_from(self.slowlog_setting(THRESHOLD_US))
            .map_or(Duration::MAX, Duration::from_micros)
    }

    /// Reports a slow command of the current client to its proxy.
    pub(super) fn note_slow(&self, name: &str, words: &[&[u8]], duration: Duration) {
        meter::note_slow(|| SlowCommand {
            client: self.turn.client.1,
            address: String::new(),
            name: String::new(),
            time: self.time_us(self.log_us) / 1_000_000,
            microseconds: duration.as_micros().try_into().unwrap_or(u64::MAX),
            words: abridge(name, words),
        });
    }

    /// Appends the entries of one report.
    pub(super) fn log_slow(&mut self, commands: Vec<SlowCommand>) {
        let max_len = usize::try_from(self.slowlog_setting(MAX_LEN)).unwrap_or(usize::MAX);
        let log = &mut self.extended.slowlog;
        log.next_id += commands.len() as u64;
        log.entries.extend(commands);
        log.entries.drain(..log.entries.len().saturating_sub(max_len));
    }

    /// `SLOWLOG GET`, `LEN` and `RESET`.
    pub(super) fn slowlog(&mut self, name: &str, words: &[&[u8]], out: &mut Bytes) {
        let log = &mut self.extended.slowlog;
        let count = match (name, &words[2..]) {
            ("slowlog|len", _) => return resp::put_number(out, b':', log.entries.len()),
            ("slowlog|reset", _) => {
                log.entries.clear();
                return out.extend_from_slice(OK);
            }
            (_, []) => Some(10),
            (_, [count]) => integer(count).filter(|&count| count >= -1),
            _ => {
                return resp::put_error(
                    out,
                    "ERR wrong number of arguments for 'slowlog|get' command",
                );
            }
        };
        let Some(count) = count else {
            return resp::put_error(out, "ERR count should be greater than or equal to -1");
        };
        let count = usize::try_from(count).unwrap_or(usize::MAX).min(log.entries.len());
        resp::put_number(out, b'*', count);
        for (id, entry) in (0..log.next_id).rev().zip(log.entries.iter().rev()).take(count) {
            resp::put_number(out, b'*', 6);
            for number in [id, entry.time, entry.microseconds] {
                resp::put_number(out, b':', number);
            }
            resp::put_strings(out, &entry.words);
            resp::put_string(out, entry.address.as_bytes());
            resp::put_string(out, entry.name.as_bytes());
        }
    }
}
