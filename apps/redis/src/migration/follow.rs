//! `--follow`: copies the source's data into the cluster, and then applies its writes.
//!
//! The process keeps no state of its own. It reads the position from the cluster, and sends one batch at a time. The
//! invariants I1 to I4 are in `redis-machine`'s module `import`.

use std::io::{self, BufRead, ErrorKind, Read};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use redis_machine::resp;
use redis_machine::wire::COMMAND_MAX;
use stdio::eprintln;

use super::clock::{self, Clock};
use super::session::{Refusal, Session, Status};
use super::source::{Connection, Sample, Source, closed};
use super::translate::client_form;
use crate::input::Scanner;
use crate::rdb::reader::Reader;

/// The default `repl-timeout` of Redis. An idle source sends a `PING` every 10 s.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// Each full copy forks the source, so the follower gives up after this many that never caught up.
const COPIES_MAX: u32 = 3;

const CAPABILITIES: [&str; 5] = ["replconf", "capa", "eof", "capa", "psync2"];

const NOT_EMPTY: &str = "the cluster is not empty, and a full copy would delete its keys and functions. To allow that, add --overwrite";

struct Follower<'a> {
    source: &'a Source,
    session: &'a mut Session,
    /// A random number that identifies this process, and the sequence number of its last step (I1).
    name: String,
    sequence: u64,
    status: Status,
    /// `--overwrite`, until the first copy begins or the stream is resumed.
    overwrite: bool,
    /// Full copies since the cluster last caught up.
    copies: u32,
    reported_at: Instant,
}

/// Follows the source until the import ends.
pub(super) fn run(source: &Source, session: &mut Session, overwrite: bool) -> Result<()> {
    // A supervisor may restart the follower with its old arguments.
    let check = |status: Status| -> Result<Status> {
        ensure!(
            status.is_active() || status.source != source.address,
            "the import from {} has ended, and the cluster may have newer writes. To import again, run \
             --reset-import first",
            source.address
        );
        Ok(status)
    };
    let status = check(session.status()?)?;
    // A wrong address or password must not displace a running follower.
    let mut link = source.connect()?;
    let sample = link.sample().map_err(|error| match error.is::<io::Error>() {
        true => {
            error.context("the source does not answer. If it uses TLS, add --remote-ca-cert-file")
        }
        false => error,
    })?;
    link.ask(&CAPABILITIES)?;
    drop(link);
    let name = rand::random_range(1..i64::MAX).to_string();
    let can_resume =
        status.phase == "streaming" && sample.can_resume(&status.replication_id, status.offset);
    let reported_at = Instant::now();
    let mut follower =
        Follower { source, session, name, sequence: 0, status, overwrite, copies: 0, reported_at };
    if !can_resume {
        follower.may_copy(&sample)?;
    }
    // A cut-over may have finished meanwhile. One that finishes later revokes the claim.
    follower.status = check(follower.session.import(&[b"claim", follower.name.as_bytes()])?)?;
    follower.session.is_patient = true;
    let mut last_error = String::new();
    loop {
        let sequence = follower.sequence;
        let Err(error) = follower.replicate();
        let current = follower.session.status()?;
        // The operator may end the import while the source is unreachable.
        if Refusal::is(&error, "ENDED") || (follower.status.is_active() && !current.is_active()) {
            eprintln!("hovercraft-redis: the import has ended, and the cluster accepts writes");
            return Ok(());
        }
        ensure!(
            [&follower.status.source, &source.address].contains(&&current.source)
                || !current.is_active(),
            "a follower of {} has taken over",
            current.source
        );
        if !error.root_cause().is::<io::Error>() {
            return Err(error);
        }
        let error = format!("{error:#}");
        if error != last_error || follower.sequence != sequence {
            eprintln!("hovercraft-redis: {error}. Reconnecting");
        }
        last_error = error;
        sleep(RECONNECT_PAUSE);
    }
}

impl Follower<'_> {
    /// Uses one connection until it fails.
    fn replicate(&mut self) -> Result<std::convert::Infallible> {
        let mut link = self.source.connect()?;
        let before = link.sample()?;
        if self.status.phase != "streaming" {
            // Fail before the source forks.
            self.may_copy(&before)?;
        }
        link.ask(&CAPABILITIES)?;
        link.socket.set_read_timeout(Some(SILENCE_MAX))?;
        let (known_id, next) = (self.status.replication_id.clone(), self.status.offset + 1);
        let reply = match self.status.phase.as_str() {
            "streaming" => link.ask(&["psync", &known_id, &next.to_string()])?,
            _ => link.ask(&["psync", "?", "-1"])?,
        };
        match reply.split(' ').collect::<Vec<_>>()[..] {
            ["CONTINUE", id] if self.status.phase == "streaming" => {
                eprintln!("hovercraft-redis: resuming at offset {}", self.status.offset);
                self.overwrite = false;
                let mut clock = Clock::new(before, id);
                self.apply(&[], id, self.status.offset, &mut clock)?;
                self.stream(link, clock)
            }
            ["FULLRESYNC", id, offset] => {
                let offset = offset.parse().context("the reply to PSYNC has no offset")?;
                let overwrite = self.may_copy(&before)?;
                self.copies += 1;
                let mut clock = Clock::new(before, id);
                self.copy(&mut link, overwrite, offset, &mut clock)?;
                self.apply(&[], id, offset, &mut clock)?;
                self.stream(link, clock)
            }
            _ => bail!("the source answered PSYNC with \"{reply}\""),
        }
    }

    fn step(&mut self, step: &str, words: &[&[u8]]) -> Result<()> {
        let sequence = (self.sequence + 1).to_string();
        let front = [step, &self.name, &sequence, &self.source.address].map(str::as_bytes);
        self.status = self.session.import(&[&front, words].concat())?;
        self.sequence += 1;
        ensure!(
            self.status.phase != "failed",
            "the cluster cannot apply the source's data: {}. Remove the cause at the source, and start the follower \
             again for a new copy",
            self.status.error
        );
        Ok(())
    }

    /// Applies commands that end at `offset`. `id` is empty while the copy is incomplete.
    fn apply(&mut self, commands: &[u8], id: &str, offset: u64, clock: &mut Clock) -> Result<()> {
        let numbers = [offset, clock.latest.offset, clock.safe_us(offset)].map(|it| it.to_string());
        let [offset, source_offset, clock_us] = numbers.each_ref().map(String::as_bytes);
        self.step("apply", &[id.as_bytes(), offset, source_offset, clock_us, commands])
    }

    /// Checks that a full copy is allowed. Returns whether it may delete data.
    fn may_copy(&mut self, before: &Sample) -> Result<bool> {
        ensure!(
            self.copies < COPIES_MAX,
            "the link broke in each of {COPIES_MAX} full copies before the cluster caught up. See the source's log. \
             If its buffer overflowed, raise its client-output-buffer-limit for replicas and its repl-backlog-size"
        );
        if let Some(what) = before.unsupported {
            bail!("the source has {what}. No key of the cluster was deleted");
        }
        let starts_over = self.status.is_active() && self.status.source == self.source.address;
        // An incomplete copy has no replication ID.
        let Status { replication_id, offset, .. } = &self.status;
        let has_all_writes = replication_id.is_empty() || before.includes(replication_id, *offset);
        if self.overwrite || (starts_over && before.has_keys && has_all_writes) {
            return Ok(true);
        }
        let is_lagging_replica = self.status.is_active()
            && !has_all_writes
            && before.previous.as_ref().is_some_and(|(id, _)| id == replication_id);
        match self.session.import(&[b"empty"]) {
            Err(error) if !Refusal::is(&error, "NOTEMPTY") => Err(error),
            Err(_) if starts_over || is_lagging_replica => bail!(
                "the source {}. To keep the cluster's copy without the source's later writes, run --stop-following. To \
                 replace it with the source's data, add --overwrite",
                if before.has_keys {
                    "has another replication history, so it may have lost writes in a restart or a failover"
                } else {
                    "has lost all its keys"
                }
            ),
            Err(_) => bail!(NOT_EMPTY),
            Ok(_) => Ok(false),
        }
    }

    /// Empties the cluster.
    fn begin(&mut self, overwrite: bool, reader: &Reader<impl Read>, clock_us: u64) -> Result<()> {
        let (flag, clock_us) = (if overwrite { b"1" } else { b"0" }, clock_us.to_string());
        self.step("begin", &[clock_us.as_bytes(), flag, &reader.sample()]).map_err(|error| {
            if Refusal::is(&error, "NOTEMPTY") {
                anyhow!(NOT_EMPTY)
            } else if Refusal::is(&error, "VERSION") {
                anyhow!(
                    "the cluster's servers cannot read the source's RDB version {}. Run the cluster with the \
                     source's server or a later version of it. The cluster is unchanged",
                    reader.version()
                )
            } else {
                error
            }
        })?;
        self.overwrite = false;
        Ok(())
    }

    /// Loads the RDB data that follows `FULLRESYNC`.
    fn copy(
        &mut self,
        link: &mut Connection,
        overwrite: bool,
        offset: u64,
        clock: &mut Clock,
    ) -> Result<()> {
        eprintln!("hovercraft-redis: the source is preparing a full copy");
        let (header, began) = (link.line()?, Instant::now());
        // Without a file on the source's disk, a random marker follows the data.
        let marker = header.strip_prefix("$EOF:").unwrap_or_default();
        let size = header.strip_prefix('$').and_then(|size| size.parse::<u64>().ok());
        ensure!(size.is_some() || !marker.is_empty(), "the source sent no copy: {header}");
        let mut reader = Reader::new(&mut link.stream)?;
        self.begin(overwrite, &reader, clock.safe_us(offset))?;
        let (mut batch, mut has_more) = (Vec::new(), true);
        while has_more {
            has_more = reader.next(&mut batch)?;
            if let Some(name) = reader.skipped_module.take() {
                eprintln!(
                    "hovercraft-redis: warning: the cluster runs no modules, so the global data of {name} is not copied"
                );
            }
            if batch.len() >= self.batch_bytes() || !has_more {
                clock.tick(self.source);
                self.apply(&batch, "", offset, clock)?;
                batch = Vec::new();
                if self.is_report_due() {
                    let (keys, done) = (reader.keys, reader.position / 1_000_000);
                    let total = size.map(|size| format!(" of {}", size / 1_000_000));
                    let total = total.unwrap_or_default();
                    eprintln!("hovercraft-redis: copying: {keys} keys, {done}{total} MB");
                }
            }
        }
        let (keys, position, mut end) = (reader.keys, reader.position, vec![0; marker.len()]);
        link.stream.read_exact(&mut end)?;
        ensure!(
            end == marker.as_bytes() && size.is_none_or(|size| size == position),
            "the source's copy does not end where it announced"
        );
        eprintln!(
            "hovercraft-redis: copied {keys} keys, {position} bytes, in {:.1?}",
            began.elapsed()
        );
        Ok(())
    }

    /// Applies the replication stream.
    fn stream(
        &mut self,
        mut link: Connection,
        mut clock: Clock,
    ) -> Result<std::convert::Infallible> {
        link.socket.set_read_timeout(Some(clock::INTERVAL))?;
        let (id, mut backlog) = (self.status.replication_id.clone(), Backlog::default());
        let (mut heard_at, mut is_in_sync) = (Instant::now(), false);
        loop {
            // The source hears only of committed writes, so its WAIT counts the cluster as one replica.
            link.send(&["replconf", "ack", &self.status.offset.to_string()])?;
            if backlog.receive(&mut link, self.batch_bytes())? {
                heard_at = Instant::now();
            } else if heard_at.elapsed() > SILENCE_MAX {
                return Err(io::Error::other("the source has been silent for a minute").into());
            }
            let has_sample = clock.tick(self.source);
            let (batch, len) = backlog.take(&clock)?;
            if len > 0 || has_sample {
                self.apply(&batch, &id, self.status.offset + len, &mut clock)?;
            }
            let Status { offset, source_offset, lag_ms, .. } = self.status;
            if !is_in_sync && clock.is_close() {
                (is_in_sync, self.copies) = (true, 0);
                eprintln!("hovercraft-redis: in sync at offset {offset}, and ready for --cut-over");
            }
            if self.is_report_due() {
                let behind = source_offset - offset;
                eprintln!(
                    "hovercraft-redis: following: offset {offset}, {behind} bytes and {lag_ms} ms behind"
                );
            }
        }
    }

    /// A batch of this size usually fits one request.
    fn batch_bytes(&self) -> usize {
        self.session.steps_max / 2
    }

    fn is_report_due(&mut self) -> bool {
        let is_due = self.reported_at.elapsed() >= REPORT_EVERY;
        if is_due {
            self.reported_at = Instant::now();
        }
        is_due
    }
}

/// The received part of the stream that is not applied.
#[derive(Default)]
struct Backlog {
    bytes: Vec<u8>,
    scanner: Scanner,
    /// The commands of an incomplete transaction, and the length of their part of the stream.
    transaction: Option<(Vec<u8>, u64)>,
}

impl Backlog {
    /// Waits briefly for input, and then reads about `wanted` bytes if they are available. Returns whether any came.
    fn receive(&mut self, link: &mut Connection, wanted: usize) -> io::Result<bool> {
        let before = self.bytes.len();
        let result = loop {
            match link.stream.fill_buf() {
                // The bytes before the end are applied first.
                Ok([]) if self.bytes.len() > before => break Ok(()),
                Ok([]) => break Err(closed()),
                Ok(bytes) => {
                    let len = bytes.len();
                    self.bytes.extend_from_slice(bytes);
                    link.stream.consume(len);
                }
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) =>
                {
                    break Ok(());
                }
                Err(error) => break Err(error),
            }
            if self.bytes.len() - before >= wanted {
                break Ok(());
            }
            link.socket.set_nonblocking(true)?;
        };
        link.socket.set_nonblocking(false)?;
        result.map(|()| self.bytes.len() > before)
    }

    /// Removes the complete commands and transactions. Returns their writes, and their length in the stream.
    fn take(&mut self, clock: &Clock) -> Result<(Vec<u8>, u64)> {
        const TOO_LONG: &str = "Start the follower again. It makes a new copy once that write has left the source's backlog";
        let (mut batch, mut batch_len, mut at, mut words) = (Vec::new(), 0, 0, Vec::new());
        while let Some(frame) = (self.scanner.next(&self.bytes[at..], COMMAND_MAX))
            .map_err(|why| anyhow!("cannot read the source's next write: {why}. {TOO_LONG}"))?
        {
            let frame = &self.bytes[at..at + frame.len];
            at += frame.len();
            resp::words(&mut &*frame, &mut words).context("the source's stream is corrupt")?;
            let is = |name: &str| words[0].eq_ignore_ascii_case(name.as_bytes());
            if is("multi") {
                self.transaction.get_or_insert_default();
            }
            let (commands, len) = match &mut self.transaction {
                Some((commands, len)) => (commands, len),
                None => (&mut batch, &mut batch_len),
            };
            *len += frame.len() as u64;
            if let Some(translated) = client_form(&words) {
                resp::put_strings(commands, &translated);
            } else if !["multi", "exec", "ping", "replconf"].into_iter().any(is) {
                clock.put_command(&words, frame, commands);
            }
            if let Some((commands, len)) = self.transaction.take_if(|_| is("exec")) {
                batch.extend_from_slice(&commands);
                batch_len += len;
            }
            ensure!(
                self.transaction.as_ref().is_none_or(|(commands, _)| commands.len() <= COMMAND_MAX),
                "a transaction of the source exceeds {COMMAND_MAX} bytes. {TOO_LONG}"
            );
        }
        if at > 0 {
            self.bytes.drain(..at);
            self.bytes.shrink_to(1 << 20);
        }
        Ok((batch, batch_len))
    }
}
