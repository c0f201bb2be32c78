//! The protocol state of one client, without its socket. It turns input into jobs, and job results into output.

use std::cell::RefCell;
use std::mem;

use app_common::pacing::Pace;
use redis_machine::commands::{Command, Commands, is_of_door, unsupported};
use redis_machine::wire::{COMMAND_MAX, News};
use redis_machine::{resp, rules};

use crate::clients::Question;
use crate::input::Input;
use crate::memory::Memory;
use crate::sentinel::{Sentinel, Session};
use crate::users::Users;

mod activity;
mod exchange;
pub(crate) mod export;
mod failure;
mod local;
mod memory;
pub(crate) mod tracking;
mod users;

/// A job accepts no more commands above this size.
pub(crate) const JOB_BYTES: usize = 32 << 10;

/// Nodes cannot postpone a read that is followed by a write, however long its reply is. A job therefore accepts no
/// write after more reads than this. Each such read also adds weight to a write request.
const READS_BEFORE_WRITE: usize = 32;
const READ_BEFORE_WRITE_WEIGHT: usize = 4;

/// No new job starts while this many output bytes are pending.
pub(crate) const OUTPUT_FULL: usize = 4 << 20;

/// Maximum command size before authentication.
const UNAUTHENTICATED_MAX: usize = 16 << 10;

/// The weight of a script in commands, based on its expected run time.
const SCRIPT_WEIGHT: usize = 16;

/// Settings shared by all clients of a proxy.
#[derive(Debug)]
pub(crate) struct House {
    pub(crate) commands: Commands,
    pub(crate) password: Option<Vec<u8>>,
    /// Number of cluster members.
    pub(crate) nodes: usize,
    /// [`JOB_BYTES`], or less if the request size limit is lower. A job that does not fit one request is sent as
    /// writes.
    pub(crate) job_bytes: usize,
    /// A node of an older release answered when the proxy started.
    pub(crate) has_old_node: bool,
    pub(crate) memory: RefCell<Memory>,
    /// The cluster's [`rules`], as far as the proxy knows them.
    pub(crate) rules: u8,
    pub(crate) users: Users,
    pub(crate) sentinel: Option<Sentinel>,
}

impl House {
    /// Looks up the command for these arguments, or returns the error for the client.
    fn check(&self, words: &[&[u8]]) -> Result<&Command, String> {
        let command = self.commands.check_under(self.rules, words)?;
        if self.has_old_node && rules::are_set_by(&command.name, words) {
            // Old nodes would refuse it now, and obey it when they replay their log after an upgrade.
            return Err(format!(
                "ERR {} needs newer nodes: upgrade all nodes, then restart this proxy",
                rules::SETTING
            ));
        }
        rules::refusal_under(self.rules, &command.name, words.iter().copied())
            .map_or(Ok(command), Err)
    }
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Phase {
    /// Accepting commands.
    #[default]
    Idle,
    /// A job is ready to be sent.
    Ready,
    /// A job is in flight (D1).
    Sent,
    /// The last reply will arrive as mail.
    Blocked,
}

/// `CLIENT REPLY`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Replies {
    #[default]
    On,
    Off,
    Skip,
}

/// Commands in the format of [`redis_machine::wire::Task::Run`].
#[derive(Debug, Default)]
struct Steps {
    bytes: Vec<u8>,
    /// The length of the leading step that names the user. It stays in front of postponed steps.
    header_len: usize,
    count: usize,
    weight: usize,
    writes: bool,
    /// A command needs the current log time, so the job needs a log entry.
    reads_clock: bool,
    /// The number of read-only commands, and how many of them are followed by a write.
    reads: usize,
    reads_before_write: usize,
    /// These commands are the part of a job that the nodes postponed.
    is_remainder: bool,
    /// Later commands depend on the outcome of these.
    ends_job: bool,
}

/// A node asks for a write if it lacks the script of a command that otherwise only reads.
fn is_write(command: &Command, words: &[&[u8]]) -> bool {
    command.writes(words) && !command.only_loads_script()
}

impl Steps {
    fn add(&mut self, command: &Command, words: &[&[u8]], frame: &[u8]) {
        let name = &command.name;
        self.bytes.extend_from_slice(frame);
        self.count += 1;
        self.weight +=
            if name.starts_with("eval") || name.starts_with("fcall") { SCRIPT_WEIGHT } else { 1 };
        self.reads_clock |= command.reads_clock();
        if is_write(command, words) {
            self.note_write();
        } else {
            self.reads += 1;
        }
        self.ends_job |= command.blocks(words) || name.ends_with("subscribe");
    }

    fn note_write(&mut self) {
        (self.writes, self.reads_before_write) = (true, self.reads);
    }
}

#[derive(Debug, Default)]
pub(crate) struct Conversation {
    pub(crate) id: u64,
    pub(crate) phase: Phase,
    /// The job is in one of the proxy's queues.
    pub(crate) is_queued: bool,
    pub(crate) pace: Pace,
    pub(crate) output: Vec<u8>,
    /// No more commands are accepted.
    pub(crate) is_over: bool,
    /// The error that answers every further command (D3).
    failure: Option<String>,
    /// Protected mode applies to the client (D5).
    pub(crate) is_untrusted: bool,
    /// A command about other clients, which the proxy's main loop handles.
    pub(crate) question: Option<Question>,
    /// Set for a client of the Sentinel port, whose commands never reach the cluster.
    pub(crate) sentinel: Option<Box<Session>>,
    pub(crate) last_command: String,
    pub(crate) export: export::Export,
    pub(crate) resp3: bool,
    pub(crate) is_subscribed: bool,
    db: u8,
    name: String,
    library: [String; 2],
    has_password: bool,
    login: users::Login,
    watches: bool,
    tracking: tracking::Tracking,
    /// `CLIENT NO-TOUCH`.
    no_touch: bool,
    replies: Replies,
    /// The replies of the last job are not wanted.
    pub(crate) is_muted: bool,
    /// The commands queued since `MULTI`, and whether any was refused.
    transaction: Option<(Steps, bool)>,
    job: Steps,
    /// The job begins with [`redis_machine::wire::Task::Reset`].
    resets: bool,
    /// Bytes of the job already sent as fragments.
    sent: usize,
    /// Mail that arrived while a job was in flight, with its sequence number.
    held: Vec<(u64, News, Vec<u8>)>,
}

impl Conversation {
    pub(crate) fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    /// Makes the steps the next job. The conversation must be idle.
    pub(crate) fn submit(&mut self, steps: Vec<u8>, writes: bool) {
        self.job = Steps { bytes: steps, writes, reads_clock: true, ..Steps::default() };
        self.phase = Phase::Ready;
    }

    pub(crate) fn is_unauthenticated(&self, house: &House) -> bool {
        !self.has_password && (house.password.is_some() || house.users.are_in_use)
    }

    /// Parses commands until a job is complete. Returns whether it stopped because it needs more input.
    pub(crate) fn advance(&mut self, input: &mut Input, house: &House) -> bool {
        let (mut words, mut starves) = (Vec::new(), false);
        while !(self.is_over
            || self.job.ends_job
            || self.question.is_some()
            || self.tracking.is_waiting())
            && self.job.bytes.len() < house.job_bytes
            && self.output.len() < OUTPUT_FULL
            && (self.sentinel.is_some() || self.has_failed() || self.begin_login(house))
        {
            let rest = &input.bytes[input.at..];
            match input.scanner.next(
                rest,
                if self.has_small_commands(house) { UNAUTHENTICATED_MAX } else { COMMAND_MAX },
            ) {
                Ok(Some(frame)) => {
                    let is_taken = match &frame.typed {
                        Some(typed) => self.take(typed, &mut Vec::new(), house),
                        None => self.take(&rest[..frame.len], &mut words, house),
                    };
                    if !is_taken {
                        break;
                    }
                    input.at += frame.len;
                }
                Ok(None) => {
                    starves = true;
                    break;
                }
                Err(why) => {
                    self.refuse(&format!("ERR Protocol error: {why}"));
                    self.is_over = true;
                }
            }
        }
        input.tidy();
        if !self.job.bytes.is_empty() {
            self.put_user(house);
            self.phase = Phase::Ready;
        }
        starves
    }

    /// The buffer for a one-line reply, ordered after the replies that the cluster still owes.
    fn lines(&mut self) -> &mut Vec<u8> {
        if self.job.bytes.is_empty() { &mut self.output } else { &mut self.job.bytes }
    }

    fn refuse(&mut self, error: &str) {
        resp::put_error(self.lines(), error);
        if let Some((_, is_refused)) = &mut self.transaction {
            *is_refused = true;
        }
    }

    /// False when the command has to wait for the job before it.
    fn take<'a>(&mut self, frame: &'a [u8], words: &mut Vec<&'a [u8]>, house: &House) -> bool {
        if resp::words(&mut &*frame, words).is_none() {
            return true;
        }
        if let Some(error) = &self.failure {
            resp::put_error(&mut self.output, error);
            return true;
        }
        if let Some(session) = &mut self.sentinel {
            self.is_over = !session.answer(words, house, &mut self.output);
            return true;
        }
        // Subscriptions are confirmed in any case.
        let subscribes =
            || words[0].to_ascii_lowercase().ends_with(b"subscribe") && self.transaction.is_none();
        let (before, mutes) = (self.replies, self.replies != Replies::On && !subscribes());
        if mutes != self.is_muted && !self.job.bytes.is_empty() {
            return false;
        }
        self.is_muted = mutes;
        if before == Replies::Skip {
            self.replies = Replies::On;
        }
        let (at, mark) = (self.output.len(), self.mark());
        if !self.authorize(frame, words, house) {
            self.replies = before;
            return false;
        }
        self.end_caching(words[0]);
        self.count_command(mark, words, house);
        if self.is_muted {
            self.output.truncate(at);
        }
        true
    }

    /// Answers a command, queues it, or adds it to the job. Returns false like [`Self::take`].
    fn sort(&mut self, frame: &[u8], words: &[&[u8]], house: &House) -> bool {
        if self.exports(words, house) {
            return true;
        }
        let command = match house.check(words) {
            Ok(command) => command,
            Err(error) => {
                // Guards against a web page that makes a browser send commands to the proxy.
                self.is_over = words[0].eq_ignore_ascii_case(b"post")
                    || words[0].eq_ignore_ascii_case(b"host:");
                if words[0].eq_ignore_ascii_case(b"exec") {
                    self.discard(
                        format!("-EXECABORT Transaction discarded because of: {}\r\n", &error[4..])
                            .as_bytes(),
                    );
                } else {
                    self.refuse(&error);
                }
                return true;
            }
        };
        let (name, only_listens) = (command.name.as_str(), self.is_subscribed && !self.resp3);
        if self.job.reads > READS_BEFORE_WRITE && self.adds_write(command, words) {
            return false;
        }
        let leaves = matches!(name, "quit" | "reset");
        if self.is_unauthenticated(house) && !leaves && !matches!(name, "auth" | "hello") {
            self.refuse("NOAUTH Authentication required.");
        } else if only_listens && !leaves && name != "ping" && !name.ends_with("subscribe") {
            self.refuse(&format!(
                "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
            ));
        } else if matches!(name, "multi" | "exec" | "discard")
            || (self.transaction.is_some() && !leaves)
        {
            if self.prepare_transaction(name, house) {
                self.transact(command, words, frame, house);
            }
        } else if is_of_door(name) || (only_listens && name == "ping") {
            if !matches!(name, "wait" | "client|caching") && !self.job.bytes.is_empty() {
                return false;
            }
            if let Err(error) = self.answer(name, &words[1..], house) {
                self.refuse(&error);
            }
        } else if !self.prepare_counters(name, words, house) {
            return false;
        } else {
            self.watches = name == "watch" || (self.watches && name != "unwatch");
            self.prepare_command(name, words, house);
            self.track_command(command, words);
            self.job.add(command, words, frame);
        }
        true
    }

    fn adds_write(&self, command: &Command, words: &[&[u8]]) -> bool {
        match &self.transaction {
            Some((queued, _)) => {
                matches!(command.name.as_str(), "exec" | "discard")
                    && (queued.writes || self.watches || self.tracking.records_reads())
            }
            None => is_write(command, words) || self.tracking.records_reads(),
        }
    }

    fn transact(&mut self, command: &Command, words: &[&[u8]], frame: &[u8], house: &House) {
        self.track_transaction(command);
        match (command.name.as_str(), &mut self.transaction) {
            ("multi", None) => {
                self.transaction = Some(Default::default());
                self.lines().extend_from_slice(resp::OK);
            }
            (name, None) => self.refuse(&format!("ERR {} without MULTI", name.to_uppercase())),
            ("multi", _) => resp::put_error(self.lines(), "ERR MULTI calls can not be nested"),
            ("watch", _) => resp::put_error(self.lines(), "ERR WATCH inside MULTI is not allowed"),
            ("discard", _) => self.discard(resp::OK),
            ("exec", Some((_, true))) => {
                self.discard(b"-EXECABORT Transaction discarded because of previous errors.\r\n")
            }
            ("exec", Some((queued, false))) => {
                resp::put_number(&mut self.job.bytes, b'#', queued.count);
                self.job.bytes.extend_from_slice(&queued.bytes);
                self.job.weight += queued.weight;
                self.job.reads += queued.reads;
                self.job.reads_clock |= queued.reads_clock;
                if mem::take(&mut self.watches) || queued.writes {
                    self.job.note_write();
                }
                self.job.ends_job |= queued.ends_job;
                self.transaction = None;
            }
            (name, _) if is_of_door(name) => self.refuse(&unsupported(
                &format!("'{name}' inside MULTI"),
                "the proxy handles it, not the nodes",
            )),
            (_, Some((queued, _))) if queued.bytes.len() + frame.len() > COMMAND_MAX => {
                self.refuse(&format!("ERR a transaction is limited to {COMMAND_MAX} bytes"));
            }
            (_, Some((queued, _))) => {
                queued.add(command, words, frame);
                self.confirm_queued(words, house);
            }
        }
    }

    fn discard(&mut self, reply: &[u8]) {
        self.transaction = None;
        if mem::take(&mut self.watches) {
            resp::put_strings(&mut self.job.bytes, &["discard"]);
            self.job.note_write();
        }
        self.lines().extend_from_slice(reply);
    }
}
