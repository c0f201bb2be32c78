//! Connection-level commands, which the proxy handles itself.

use redis_machine::commands::unsupported;
use redis_machine::resp::{self, OK, integer};

use super::{Conversation, House, Phase, Replies};
use crate::clients::Question;
use crate::hello::{self, HelloOption};
use crate::users::{WRONG_PASSWORD, is_password};
use crate::words::is;

const SYNTAX: &str = "ERR syntax error";

fn label(word: &[u8]) -> Result<String, &'static str> {
    let fits = word.iter().all(u8::is_ascii_graphic);
    fits.then(|| String::from_utf8_lossy(word).into_owned())
        .ok_or("ERR Client names cannot contain spaces, newlines or special characters.")
}

impl Conversation {
    /// `words` are the arguments after the command name. No reply is outstanding, except for `WAIT`.
    pub(super) fn answer(
        &mut self,
        name: &str,
        words: &[&[u8]],
        house: &House,
    ) -> Result<(), String> {
        match (name, words) {
            ("hello", _) => self.hello(words, house)?,
            ("ping", [] | [_]) => resp::put_strings(
                &mut self.output,
                &[b"pong", words.first().copied().unwrap_or_default()],
            ),
            ("wait", [_, time]) if time.starts_with(b"-") => Err("ERR timeout is negative")?,
            ("wait", _) if words.iter().any(|word| integer(word).is_none()) => {
                Err("ERR value is not an integer or out of range")?
            }
            // An acknowledged write is on a majority. Reply with that majority minus one.
            ("wait", _) => resp::put_number(self.lines(), b':', house.nodes / 2),
            ("reset", _) => {
                let resets = self.is_known();
                *self = Self {
                    output: core::mem::take(&mut self.output),
                    resets,
                    is_untrusted: self.is_untrusted,
                    ..Self::new(self.id)
                };
                self.job.ends_job = resets;
                if resets { &mut self.job.bytes } else { &mut self.output }
                    .extend_from_slice(b"+RESET\r\n");
            }
            ("client|id", _) => resp::put_number(&mut self.output, b':', self.id),
            ("client|getname", _) if self.name.is_empty() => {
                resp::put_null(&mut self.output, b'$', self.resp3)
            }
            ("client|getname", _) => resp::put_string(&mut self.output, self.name.as_bytes()),
            (
                "client|tracking" | "client|caching" | "client|getredir" | "client|trackinginfo",
                _,
            ) => self.answer_tracking(name, &words[1..])?,
            ("client|info" | "client|list" | "client|kill", _) => {
                self.question = Some(Question::new(words));
            }
            _ => {
                self.set(name, words, house)?;
                self.output.extend_from_slice(OK);
            }
        }
        Ok(())
    }

    /// The commands that reply OK.
    fn set(&mut self, name: &str, words: &[&[u8]], house: &House) -> Result<(), String> {
        match (name, words) {
            ("quit", _) => self.is_over = true,
            ("auth", [_]) if house.password.is_none() => {
                Err(
                    "ERR AUTH <password> called without any password configured for the default user: the proxy \
                     has no --password-file",
                )?;
            }
            ("auth", [password]) => self.admit(b"default", password, house)?,
            ("auth", [user, password]) => self.admit(user, password, house)?,
            ("client|setname", [_, name]) => self.name = label(name)?,
            ("client|setinfo", [_, what, name]) if is(what, "lib-name") => {
                self.library[0] = label(name)?
            }
            ("client|setinfo", [_, what, version]) if is(what, "lib-ver") => {
                self.library[1] = label(version)?
            }
            // Clients are never evicted.
            ("client|no-evict", [_, how]) if is(how, "on") || is(how, "off") => {}
            ("client|no-touch", [_, how]) if is(how, "on") || is(how, "off") => {
                self.no_touch = is(how, "on")
            }
            ("client|reply", [_, how]) => {
                self.replies = match self.replies {
                    _ if is(how, "on") => Replies::On,
                    Replies::On if is(how, "skip") => Replies::Skip,
                    _ if is(how, "off") || is(how, "skip") => Replies::Off,
                    _ => Err(SYNTAX)?,
                };
                self.is_muted = self.replies != Replies::On;
            }
            ("auth" | "ping" | "client|setinfo" | "client|no-evict" | "client|no-touch", _) => {
                Err(SYNTAX)?
            }
            _ => Err(unsupported(&format!("'{name}'"), "the proxy has no such mode"))?,
        }
        Ok(())
    }

    fn admit(&mut self, user: &[u8], said: &[u8], house: &House) -> Result<(), &'static str> {
        let matches = house.password.as_ref().is_none_or(|password| is_password(said, password));
        if user != b"default" || !matches {
            return Err(WRONG_PASSWORD);
        }
        self.has_password = true;
        Ok(())
    }

    fn hello(&mut self, mut words: &[&[u8]], house: &House) -> Result<(), String> {
        let resp3 = hello::take_version(&mut words)?.unwrap_or(self.resp3);
        let mut name = self.name.clone();
        while let Some(option) = hello::take_option(&mut words)? {
            match option {
                HelloOption::Auth { user, password } => self.admit(user, password, house)?,
                HelloOption::Name(given) => name = label(given)?,
            }
        }
        if self.is_unauthenticated(house) {
            Err(hello::NEEDS_AUTH)?;
        }
        (self.resp3, self.name) = (resp3, name);
        let mode = ["mode", "standalone", "role", "master"];
        hello::put_reply(&mut self.output, resp3, &house.commands.version, self.id, &mode);
        Ok(())
    }

    /// This client's fields in a line of `CLIENT LIST`.
    pub(crate) fn describe(&self) -> String {
        let flags = [
            (self.is_subscribed, 'P'),
            (self.transaction.is_some(), 'x'),
            (self.phase == Phase::Blocked, 'b'),
        ];
        let flags: String = flags
            .iter()
            .chain(&self.tracking.flags())
            .filter(|(is_set, _)| *is_set)
            .map(|(_, letter)| letter)
            .collect();
        let Self { name, db, library: [library, version], .. } = self;
        let (flags, resp) = (if flags.is_empty() { "N" } else { &flags }, 2 + u8::from(self.resp3));
        let (user, redirect) = (self.user(), self.tracking.target());
        let multi = self.transaction.as_ref().map_or(-1, |(queued, _)| queued.count.cast_signed());
        format!(
            "name={name} flags={flags} db={db} multi={multi} user={user} redir={redirect} resp={resp} lib-name={library} lib-ver={version}"
        )
    }
}
