//! The cluster as the replica of another Redis server, the *source*. See docs/guide/redis-migration.md.
//!
//! A *follower* process reads the source's replication stream, and sends it in batches as the internal step `import`.
//!
//! Invariants:
//! - I1. A batch and its offset are applied in one log entry. Only the follower that claimed the import last can send
//!   a batch, and each sequence number is accepted once.
//! - I2. The server's clock does not pass a time at which the source had executed nothing beyond the applied offset.
//!   A key therefore expires here only if every later write of the source also found it expired.
//! - I3. Clients cannot change keys until the import ends.
//! - I4. A cut-over succeeds only if every write up to its offset was applied without an error.

use std::time::Instant;

use super::{Machine, fields};
use crate::codec::{Local, coded};
use crate::commands::Command;
use crate::resp::{self, Value, integer};
use crate::server::{Server, Type};
use crate::wire::Said;
use crate::{Bytes, DATABASES, hooks, preload, rules};

const LOADING: &str = "loading";
const STREAMING: &str = "streaming";
const FAILED: &str = "failed";
const FINISHED: &str = "finished";
const STOPPED: &str = "stopped";

const MALFORMED: &str = "ERR the import step is malformed";

/// Commands that are replicated, but change no value.
const KEEP_VALUES: &str = "acl client config discard eval_ro pfcount psubscribe publish punsubscribe script slowlog \
    spublish ssubscribe subscribe sunsubscribe unsubscribe unwatch watch";
/// Further commands that work while the copy is incomplete.
const NEED_NO_VALUES: &str = "command dbsize echo info latency memory ping pubsub role select time";

/// When this node last applied a follower's step, or loaded the state. Log time would stop without any proxy.
#[derive(Debug)]
struct Progress(Instant);

impl Default for Progress {
    fn default() -> Self {
        Self(Instant::now())
    }
}

/// The replicated state of an import.
#[derive(Debug, Default)]
pub(super) struct Import {
    /// Empty before the first import.
    phase: String,
    /// The source's address.
    source: Bytes,
    replication_id: Bytes,
    /// The applied offset, and the source's last known one.
    offset: u64,
    source_offset: u64,
    /// The database that the stream has selected.
    db: u64,
    /// I2, in microseconds since 1970.
    clock_us: u64,
    /// The follower's random number, and the sequence number of its last step.
    follower: u64,
    sequence: u64,
    error: String,
    /// Only for metrics.
    progress: Local<Progress>,
}
coded!(Import: phase, source, replication_id, offset, source_offset, db, clock_us, follower, sequence, error, progress);

impl Import {
    fn is_active(&self) -> bool {
        matches!(self.phase.as_str(), LOADING | STREAMING | FAILED)
    }

    /// Whether the keys are only a part of the source's.
    pub(super) fn is_incomplete(&self) -> bool {
        matches!(self.phase.as_str(), LOADING | FAILED)
    }

    /// 1 if the import has failed, and the seconds since an active one made progress.
    pub(super) fn gauges(&self) -> [u64; 2] {
        let Local(Progress(at)) = self.progress;
        [(self.phase == FAILED).into(), if self.is_active() { at.elapsed().as_secs() } else { 0 }]
    }

    /// Limits the cluster's time (I2).
    pub(super) fn hold_back(&self, time_us: u64) -> u64 {
        if self.is_active() { time_us.min(self.clock_us) } else { time_us }
    }

    /// The error for a client's command, if the import forbids it (I3).
    pub(super) fn refusal(&self, command: &Command, words: &[&[u8]]) -> Option<&'static str> {
        if !self.is_active() {
            return None;
        }
        let family = command.name.split('|').next().unwrap_or_default();
        let is_among = |names: &str| names.split(' ').any(|name| name == family);
        if is_among(KEEP_VALUES) {
            None
        } else if command.writes(words) && family != "xread" {
            Some(
                "READONLY The cluster follows another Redis server. It accepts writes after hovercraft-redis --cut-over.",
            )
        } else if self.is_incomplete() && !is_among(NEED_NO_VALUES) {
            Some(
                "LOADING The cluster's copy of another Redis server is incomplete. See hovercraft-redis --follow-status.",
            )
        } else {
            None
        }
    }

    /// Whether a follower's step is new (I1).
    fn admits(&self, follower: &[u8], sequence: &[u8]) -> Result<bool, String> {
        if self.follower == 0 {
            return Err("ENDED the import has ended".to_owned());
        }
        if number(follower)? != self.follower {
            return Err("ERR another follower has taken over".to_owned());
        }
        match number(sequence)?.checked_sub(self.sequence) {
            Some(0) => Ok(false),
            Some(1) => Ok(true),
            _ => Err(MALFORMED.to_owned()),
        }
    }

    fn end(&mut self, phase: &str) {
        (self.phase, self.follower) = (phase.to_owned(), 0);
    }

    /// I4.
    fn finish(&mut self, replication_id: &[u8], offset: u64) -> Result<(), String> {
        let is_complete = matches!(self.phase.as_str(), STREAMING | FINISHED)
            && self.replication_id == replication_id
            && self.offset >= offset;
        if !is_complete {
            return Err("BEHIND the cluster lacks writes of the source".to_owned());
        }
        self.end(FINISHED);
        Ok(())
    }

    fn put_status(&self, now_us: u64, out: &mut Bytes) {
        let lag_ms = now_us.saturating_sub(self.clock_us) / 1_000;
        let [offset, source_offset, lag_ms] =
            [self.offset, self.source_offset, lag_ms].map(|number| number.to_string());
        let fields = [
            self.phase.as_bytes(),
            &self.source,
            &self.replication_id,
            offset.as_bytes(),
            source_offset.as_bytes(),
            lag_ms.as_bytes(),
            self.error.as_bytes(),
        ];
        resp::put_strings(out, &fields);
    }
}

fn number(word: &[u8]) -> Result<u64, String> {
    integer(word).and_then(|number| number.try_into().ok()).ok_or_else(|| MALFORMED.to_owned())
}

fn checked(reply: Value) -> Result<Value, String> {
    if reply.is_error() { Err(String::from_utf8_lossy(reply.bytes()).into()) } else { Ok(reply) }
}

fn check_empty(server: &Server) -> Result<(), String> {
    let has_keys = (0..DATABASES).any(|db| {
        server.select(db);
        server.ask(&[b"dbsize"]).bytes() != b"0"
    });
    if has_keys || !server.ask(&[b"function", b"list"]).elements().is_empty() {
        return Err("NOTEMPTY the cluster is not empty".to_owned());
    }
    Ok(())
}

impl Machine {
    /// Whether the cluster follows a source. Only the source may then delete keys that have not expired.
    pub(super) fn is_importing(&self) -> bool {
        self.extended.import.is_active()
    }

    /// The internal step `import`, without that word. It replies with the status or an error.
    pub(super) fn import(
        &mut self,
        server: &Server,
        words: &[&[u8]],
        out: &mut Bytes,
    ) -> Result<(), Said> {
        if self.is_read && words != [b"status"] {
            return Err(Said::AsWrite);
        }
        match self.import_step(server, words) {
            Ok(()) => self.extended.import.put_status(self.state.proxies.time_us(self.log_us), out),
            Err(error) => resp::put_error(out, &error),
        }
        Ok(())
    }

    fn import_step(&mut self, server: &Server, words: &[&[u8]]) -> Result<(), String> {
        let import = &mut self.extended.import;
        match *words {
            [b"status"] => {}
            [b"claim", follower] => (import.follower, import.sequence) = (number(follower)?, 0),
            [b"finish", replication_id, offset] => {
                import.finish(replication_id, number(offset)?)?
            }
            [b"stop"] if import.is_active() => import.end(STOPPED),
            [b"reset"] if !import.is_active() => *import = Import::default(),
            [b"stop" | b"reset"] => {}
            [b"empty"] => check_empty(server)?,
            [step @ (b"begin" | b"apply"), follower, sequence, ref rest @ ..] => {
                if import.admits(follower, sequence)? {
                    match step {
                        b"begin" => self.begin_import(server, rest)?,
                        _ => self.apply_batch(server, rest)?,
                    }
                    self.extended.import.sequence += 1;
                    self.extended.import.progress = Local::default();
                }
            }
            _ => return Err(MALFORMED.to_owned()),
        }
        Ok(())
    }

    /// Empties the cluster for a full copy. `sample` is a value in the source's RDB version.
    fn begin_import(&mut self, server: &Server, words: &[&[u8]]) -> Result<(), String> {
        let [source, clock_us, overwrite, sample] = *words else {
            return Err(MALFORMED.to_owned());
        };
        let clock_us = number(clock_us)?.max(preload::EARLY_US);
        if overwrite != b"1" {
            check_empty(server)?;
        }
        // Reads have selected a different database on each node.
        server.select(0);
        let scratch = self.scratch_key();
        let restored = checked(server.ask(&[b"restore", &scratch, b"0", sample]));
        restored.map_err(|error| format!("VERSION {error}"))?;
        server.ask(&[b"del", &scratch]);
        self.replay(server, &[b"flushall", b"async"])?;
        self.replay(server, &[b"function", b"flush"])?;
        // A blocked client would pop the source's elements (I3).
        let blocked: Vec<_> = self.state.waiters.clients().copied().collect();
        for client in blocked {
            let error = b"-UNBLOCKED the cluster now follows another Redis server\r\n";
            self.unblock(client, Some(error.to_vec()));
        }
        let Import { follower, sequence, .. } = self.extended.import;
        let (phase, source) = (LOADING.to_owned(), source.to_vec());
        self.extended.import =
            Import { phase, source, clock_us, follower, sequence, ..Import::default() };
        Ok(())
    }

    /// Executes commands, and records the position after them. The replication ID is empty until the copy is complete.
    fn apply_batch(&mut self, server: &Server, words: &[&[u8]]) -> Result<(), String> {
        let [source, replication_id, offset, source_offset, clock_us, mut commands] = *words else {
            return Err(MALFORMED.to_owned());
        };
        let (offset, source_offset) = (number(offset)?, number(source_offset)?);
        let clock_us = number(clock_us)?;
        if !matches!(self.extended.import.phase.as_str(), LOADING | STREAMING) {
            return Err(MALFORMED.to_owned());
        }
        self.expire_fields(server, usize::MAX); // F1
        let mut command = Vec::new();
        while !commands.is_empty() {
            let parsed = resp::words(&mut commands, &mut command).ok_or(MALFORMED.to_owned());
            if let Err(error) = parsed.and_then(|()| self.replay(server, &command)) {
                let shown = command.iter().take(2).map(|word| &word[..word.len().min(100)]);
                let shown = shown.collect::<Vec<_>>().join(&b' ');
                let import = &mut self.extended.import;
                import.error = format!("`{}` failed: {error}", shown.escape_ascii());
                import.phase = FAILED.to_owned();
                return Ok(());
            }
        }
        let import = &mut self.extended.import;
        (import.source, import.replication_id) = (source.to_vec(), replication_id.to_vec());
        (import.offset, import.source_offset) = (offset, source_offset.max(offset));
        import.clock_us = import.clock_us.max(clock_us);
        if !replication_id.is_empty() {
            import.phase = STREAMING.to_owned();
        }
        Ok(())
    }

    /// Executes a command of the source.
    fn replay(&mut self, server: &Server, words: &[&[u8]]) -> Result<(), String> {
        server.select(self.extended.import.db.try_into().unwrap_or(0));
        let mut reply = Vec::new();
        if let [b"import.merge", key, part] = *words {
            self.merge(server, key, part)?;
        } else {
            let name = hooks::commands(server).check(words)?.name.as_str();
            if let Some(error) =
                rules::refusal_under(rules::in_force(), name, words.iter().copied())
            {
                return Err(error);
            }
            match name {
                "select" => {
                    let db = number(words[1]).ok().filter(|&db| db < DATABASES.into());
                    self.extended.import.db = db.ok_or(
                        "the cluster has only the databases 0 to 15. MOVE the keys to one of them",
                    )?;
                }
                "eval" | "evalsha" => {
                    return Err("the source replicates scripts instead of their effects. \
                        Set its lua-replicate-commands to yes"
                        .to_owned());
                }
                _ => self.execute(server, name, words, &mut reply),
            }
        }
        self.follow_events(server);
        match reply.strip_prefix(b"-") {
            Some(error) => Err(String::from_utf8_lossy(error.trim_ascii_end()).into()),
            None => Ok(()),
        }
    }

    /// Adds the elements of a serialized collection to a key. A large collection arrives in such parts.
    fn merge(&self, server: &Server, key: &[u8], part: &[u8]) -> Result<(), String> {
        let scratch = self.scratch_key();
        checked(server.ask(&[b"restore", &scratch, b"0", part]))?;
        let (add, elements) = match server.look(&scratch).0 {
            Type::List => ("rpush", server.ask(&[b"lrange", &scratch, b"0", b"-1"])),
            Type::Set => ("sadd", server.ask(&[b"smembers", &scratch])),
            Type::SortedSet => {
                ("zadd", server.ask(&[b"zrange", &scratch, b"0", b"-1", b"withscores"]))
            }
            _ => ("hset", server.ask(&[b"hgetall", &scratch])),
        };
        let mut words = vec![add.as_bytes(), key];
        words.extend(elements.elements().iter().map(Value::bytes));
        let has_times = rules::at_least(5) && rules::has_expiring_fields(part);
        let names: Vec<&[u8]> =
            words[2..].iter().copied().step_by(2).filter(|_| has_times).collect();
        let times = fields::times(server, &scratch, &names, self.now_us);
        server.ask(&[b"del", &scratch]);
        if has_times && names.is_empty() {
            return Ok(());
        }
        if add == "zadd" {
            // Each score precedes its member.
            words[2..].reverse();
        }
        checked(server.ask(&words))?;
        fields::set_times(server, key, &names, &times);
        Ok(())
    }

    /// A name that no client has used. The key exists only within one step.
    fn scratch_key(&self) -> Bytes {
        format!("hovercraft-import-{:x}", self.extended.import.follower).into()
    }
}
