//! Executes a client's commands. Most go to the server unchanged.

use std::mem;

use super::blocking::is_null;
use super::{BUFFER, Machine, Turn, clock};
use crate::budget::{self, Engine};
use crate::channels::{self, CHANNELS};
use crate::commands::{Command, unsupported};
use crate::hooks::{self, Caller};
use crate::resp::{self, OK, integer};
use crate::server::{Server, Type};
use crate::wire::{COMMAND_MAX, Finished, INTERNAL, Job, Said, Task};
use crate::{Bytes, chance, key, lexical, memory, meter, rules};

/// How a job's steps ended.
#[derive(Clone, Copy, Eq, PartialEq)]
enum End {
    Done,
    /// The last step blocks.
    Blocked,
    /// This many bytes of the steps were not executed (M5).
    Postponed(usize),
}

impl Machine {
    /// Returns how many bytes of its steps are postponed.
    pub(super) fn job<'a>(
        &mut self,
        server: &Server,
        job: Job<'a>,
        words: &mut Vec<&'a [u8]>,
        out: &mut Bytes,
    ) -> Result<usize, Said> {
        let client = (self.head.door, job.client);
        self.turn = Turn { client, db: job.db, resp3: job.resp3, tracked: 0 };
        if self.is_read && (job.task != Task::Run || self.state.parts.contains_key(&client)) {
            return Err(Said::AsWrite);
        }
        if job.task == Task::Reset {
            self.forget_client(client);
        }
        let (mail, mut replies) =
            (self.state.proxies.next_mail(client.0), mem::take(&mut self.replies));
        let end = match (self.state.parts.remove(&client), job.task) {
            (None, Task::Run | Task::Reset) => {
                self.steps(server, job.steps, words, out.len(), &mut replies)?
            }
            (front, task) => {
                let mut steps = front.unwrap_or_default();
                steps.extend_from_slice(job.steps);
                if task != Task::Part {
                    self.steps(server, &steps, &mut Vec::new(), out.len(), &mut replies)?
                } else if steps.len() <= 2 * COMMAND_MAX {
                    self.state.parts.insert(client, steps);
                    End::Done
                } else {
                    return Err(Said::Refused);
                }
            }
        };
        let is_subscribed = CHANNELS.with_borrow(|channels| channels.has(client));
        let is_blocked = end == End::Blocked;
        if (is_subscribed || is_blocked) && job.task != Task::Part {
            self.note_listener();
        }
        Finished { db: self.turn.db, is_subscribed, is_blocked, mail, replies: &replies }.put(out);
        replies.clear();
        replies.shrink_to(BUFFER);
        self.replies = replies;
        Ok(if let End::Postponed(left) = end { left } else { 0 })
    }

    /// Earlier jobs have filled `used` bytes of the request's reply.
    fn steps<'a>(
        &mut self,
        server: &Server,
        mut steps: &'a [u8],
        words: &mut Vec<&'a [u8]>,
        used: usize,
        out: &mut Bytes,
    ) -> Result<End, Said> {
        if !self.identify(&mut steps)? {
            return Ok(End::Done);
        }
        let mut is_blocked = false;
        self.expire_for(server, steps);
        // Before the first step, which some nodes may postpone (M5).
        self.serve_waiters(server);
        out.append(&mut self.own_messages);
        super::memory::set_no_touch(false);
        while let Some(&kind) = steps.first() {
            let (left, at, db) = (steps.len(), out.len(), self.turn.db);
            if self.postpones(server, steps, used + at) {
                return Ok(End::Postponed(left));
            }
            self.check_memory();
            let was_aborted = self.login.is_aborted;
            match kind {
                b'*' => {
                    resp::words(&mut steps, words).ok_or(Said::Refused)?;
                    let blocks =
                        self.command(server, words, out)?.filter(|command| command.blocks(words));
                    if let Some(command) = blocks.filter(|_| is_null(&out[at..])) {
                        out.truncate(at);
                        is_blocked = steps.is_empty() && self.block(server, &command.name, words);
                        if !is_blocked {
                            resp::put_error(
                                out,
                                &unsupported(
                                    "waiting with this command",
                                    "its keys or its time-out are not understood",
                                ),
                            );
                        }
                    }
                }
                b'#' => {
                    self.transaction(server, &mut steps, words, out)?;
                    meter::count_error(&out[at..]);
                }
                INTERNAL if rules::at_least(3) => {
                    steps = &steps[1..];
                    resp::words(&mut steps, words).ok_or(Said::Refused)?;
                    self.internal(server, words, out)?;
                }
                _ => {
                    out.extend_from_slice(resp::line(&mut steps).ok_or(Said::Refused)?);
                    out.extend_from_slice(b"\r\n");
                }
            }
            if self.is_read && !self.is_extended && out.len() > self.head.reply_max {
                return Err(Said::AsWrite);
            }
            let is_first = self.last_reply.replace(out.len() - at).is_none();
            let must_finish = is_first || was_aborted || self.login.is_aborted;
            if self.is_read && !must_finish && used + out.len() > self.reply_limit() {
                out.truncate(at);
                self.turn.db = db;
                return Ok(End::Postponed(left));
            }
            self.serve_waiters(server);
            self.evict(server);
            out.append(&mut self.own_messages);
        }
        Ok(if is_blocked { End::Blocked } else { End::Done })
    }

    fn transaction<'a>(
        &mut self,
        server: &Server,
        steps: &mut &'a [u8],
        words: &mut Vec<&'a [u8]>,
        out: &mut Bytes,
    ) -> Result<(), Said> {
        let count = resp::length(steps, b'#').ok_or(Said::Refused)?;
        if self.is_read && self.state.watches.has(self.turn.client) {
            return Err(Said::AsWrite);
        }
        let is_aborted = mem::take(&mut self.login.is_aborted) && count > 0;
        let is_refused = !is_aborted && !self.has_memory_for_all(server, steps, count, out);
        let is_spoilt = self.state.watches.end(self.turn.client) || is_aborted;
        if is_aborted {
            resp::put_error(out, "EXECABORT Transaction discarded because of previous errors.")
        } else if is_refused {
            // The error is the whole reply.
        } else if is_spoilt {
            resp::put_null(out, b'*', self.turn.resp3)
        } else {
            resp::put_number(out, b'*', count)
        }
        self.login.is_in_exec = true;
        for _ in 0..count {
            resp::words(steps, words).ok_or(Said::Refused)?;
            if !is_spoilt && !is_refused {
                self.command(server, words, out)?;
            }
        }
        self.login.is_in_exec = false;
        Ok(())
    }

    /// Answers one command, and returns it if it was executed. Validates it again, because proxies are not trusted.
    fn command(
        &mut self,
        server: &Server,
        words: &[&[u8]],
        out: &mut Bytes,
    ) -> Result<Option<&'static Command>, Said> {
        let checked = hooks::commands(server).check(words);
        let Ok(command) = checked.inspect_err(|error| resp::put_error(out, error)) else {
            return Ok(None);
        };
        if self.is_read {
            let has_script =
                || command.only_loads_script() && self.state.scripts.contains(words[1]);
            if command.writes(words) && !has_script() {
                return Err(Said::AsWrite); // M2
            }
            hooks::note_clock_use(command);
        }
        let at = out.len();
        if self.denies(server, command, words, out)? {
            meter::count_rejection(command, &out[at..]);
            return Ok(None);
        }
        if rules::at_least(2)
            && let Some(error) =
                rules::refusal_under(rules::in_force(), &command.name, words.iter().copied())
        {
            resp::put_error(out, &error);
            return Ok(None);
        }
        if let Some(error) = self.extended.import.refusal(command, words) {
            resp::put_error(out, error);
            meter::count_rejection(command, &out[at..]);
            return Ok(None);
        }
        server.select(self.turn.db);
        let at = out.len();
        if !self.has_memory_for(server, &command.name, words, out) {
            meter::count_rejection(command, &out[at..]);
        } else {
            self.measure(command, words, out, |it, out| {
                it.execute(server, &command.name, words, out)
            });
        }
        self.follow_command(server, &command.name, words);
        Ok(Some(command))
    }

    pub(super) fn execute(
        &mut self,
        server: &Server,
        name: &str,
        words: &[&[u8]],
        out: &mut Bytes,
    ) {
        let (Turn { client, db, resp3, .. }, at) = (self.turn, out.len());
        match name {
            _ if Self::is_about_users(name, words) => self.users_command(server, name, words, out),
            "eval" | "eval_ro" | "evalsha" | "evalsha_ro" | "fcall" | "fcall_ro" => {
                self.script(server, name, words, out)
            }
            "select" | "script|load" | "script|flush" => {
                server.call(words, resp3, out);
                match name {
                    _ if out.get(at) == Some(&b'-') => {}
                    "select" => {
                        self.turn.db =
                            integer(words[1]).and_then(|db| db.try_into().ok()).unwrap_or(db)
                    }
                    "script|load" => self.pin_script(words[2], &out[at..]),
                    _ => {
                        self.forget_scripts();
                        budget::begin_anew(server);
                    }
                }
            }
            "function|load" | "function|restore" | "function|flush" => {
                budget::on_counted_clock(|| server.call(words, resp3, out));
                budget::begin_anew(server);
            }
            "xreadgroup" if !self.is_read => {
                crate::pending::order_ties(server, name, words);
                server.call(words, resp3, out);
            }
            "spop" => chance::pop(server, words, resp3).put(out, resp3),
            "zremrangebylex" | "zrangestore" => {
                lexical::execute(server, name, words, resp3).put(out, resp3)
            }
            "sort" if chance::has_option(words, "store") && chance::may_tie(words) => {
                chance::steady(server, name, words, resp3).put(out, resp3)
            }
            _ if chance::draws_too_many(name, words.get(2).copied()) => {
                chance::steady(server, name, words, resp3).put(out, resp3)
            }
            // Clients pair these up, and each may come from another node.
            "hkeys" | "hvals" => chance::steady(server, name, words, resp3).put(out, resp3),
            "watch" => {
                for name in &words[1..] {
                    self.state.watches.add(
                        client,
                        key(db, name),
                        server.look(name).0 != Type::Missing,
                    );
                }
                out.extend_from_slice(OK);
            }
            "unwatch" | "discard" => {
                self.state.watches.end(client);
                // A proxy discards a transaction and reports that itself.
                out.extend_from_slice(if name == "unwatch" { OK } else { b"" });
            }
            "subscribe" | "psubscribe" | "ssubscribe" | "unsubscribe" | "punsubscribe"
            | "sunsubscribe" => {
                CHANNELS.with_borrow_mut(|channels| {
                    channels.change(name, &words[1..], client, resp3, out)
                });
            }
            "client|unblock" => self.unblock_other(&words[2..], out),
            // In a request of an older proxy it is an unknown setting, as it was when old logs were written.
            _ if self.is_extended && rules::are_set_by(name, words) => {
                self.set_rules(&words[2..], out)
            }
            "config|set" if clock::is_set_by(&words[2..]) => self.reset_clock(&words[2..], out),
            "config|resetstat" if rules::at_least(3) => self.reset_statistics(out),
            "slowlog|get" | "slowlog|len" | "slowlog|reset" => self.slowlog(name, words, out),
            "config|set" => self.configure_with_limit(server, &words[2..], out),
            _ if memory::is_answered(name) => memory::object(server, name, words).put(out, resp3),
            "config|get" => self.show_settings(server, words, out),
            "info" => self.info(server, words, out),
            _ if channels::is_answered(name) => {
                CHANNELS.with_borrow(|channels| channels.answer(name, words)).put(out, resp3)
            }
            _ if crate::commands::is_of_door(name) => {
                resp::put_error(out, "ERR this command is for the door to answer")
            }
            _ => server.call(words, resp3, out),
        }
    }

    fn script(&mut self, server: &Server, name: &str, words: &[&[u8]], out: &mut Bytes) {
        let engine = if name.starts_with("fcall") { Engine::Functions } else { Engine::Scripts };
        let limit_ms = self.script_limit_ms();
        if limit_ms > 0 && !budget::prepare(server, engine) {
            let why = "this build of the server does not let its steps be counted; CONFIG SET busy-reply-threshold 0 lifts the limit";
            return resp::put_error(out, &unsupported("a script", why));
        }
        if !self.is_read {
            self.keep_script(server, name, words[1]);
        }
        let caller = self.script_caller(server, name, words[1]);
        if caller == Caller::WritingScript || self.is_read {
            // Lua's random generator keeps its state between scripts, including scripts that only one node has run.
            // Without a seed, writes would differ between nodes, and reads on different nodes would draw equal numbers.
            let (seed, at) = (chance::below(1 << 31).to_string(), out.len());
            server.call(&[b"eval", b"math.randomseed(ARGV[1])", b"0", seed.as_bytes()], false, out);
            out.truncate(at);
        }
        // Where a script that cannot write is stopped makes no difference to the state.
        let counts_data = caller == Caller::ReadingScript || rules::at_least(2);
        budget::within(engine, limit_ms, counts_data, || {
            hooks::called_by(caller, || self.call_script(server, name, caller, words, out))
        });
    }

    /// `CLIENT UNBLOCK`.
    fn unblock_other(&mut self, words: &[&[u8]], out: &mut Bytes) {
        let reply = match &words[1..] {
            [] => None,
            [how] if how.eq_ignore_ascii_case(b"timeout") => None,
            [how] if how.eq_ignore_ascii_case(b"error") => {
                Some(b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n".to_vec())
            }
            _ => {
                return resp::put_error(
                    out,
                    "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR",
                );
            }
        };
        match integer(words[0]) {
            Some(id) => resp::put_number(
                out,
                b':',
                u8::from(self.unblock(self.blocked_client(id.cast_unsigned()), reply)),
            ),
            None => resp::put_error(out, "ERR value is not an integer or out of range"),
        }
    }
}
