//! `--follow`: copies the source's data into the cluster, and then applies its writes.
//!
//! The process keeps no state of its own. It reads the position from the cluster, and sends one batch at a time. The
//! invariants I1 to I4 are in `redis-machine`'s module `import`.
//!
//! A refusal changes nothing. So the follower claims the import only after all checks, and it reads a whole copy as a
//! trial before it deletes any data.

use std::io::{self, Read};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use stdio::eprintln;

use super::backlog::Backlog;
use super::backup::Backups;
use super::clock::{self, Clock};
use super::session::{Refusal, Session, Status};
use super::source::{Connection, Sample, Source};
use crate::rdb::reader::{NO_EXPIRING_FIELDS, Reader};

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
    /// `None` with `--skip-save`.
    backups: Option<Backups>,
    has_claimed: bool,
    /// A trial has found no unsupported data since the last copy began.
    has_passed_trial: bool,
    /// Full copies since the cluster last caught up.
    copies: u32,
    reported_at: Instant,
}

/// A supervisor may restart the follower with its old arguments.
fn check_not_ended(status: &Status, source: &Source) -> Result<()> {
    ensure!(
        status.is_active() || status.source != source.address,
        "the import from {} has ended, and the cluster may have newer writes. To import again, run --reset-import \
         first",
        source.address
    );
    Ok(())
}

fn unreadable(version: u16) -> anyhow::Error {
    anyhow!(
        "the cluster's servers cannot read the source's RDB version {version}. Run the cluster with the source's \
         server or a later version of it. The cluster is unchanged"
    )
}

/// Follows the source until the import ends.
pub(super) fn run(
    source: &Source,
    session: &mut Session,
    overwrite: bool,
    backups: Option<Backups>,
) -> Result<()> {
    let status = session.status()?;
    check_not_ended(&status, source)?;
    // A wrong address or password is not retried.
    let mut link = source.connect()?;
    link.sample().map_err(|error| match error.is::<io::Error>() {
        true => {
            error.context("the source does not answer. If it uses TLS, add --remote-ca-cert-file")
        }
        false => error,
    })?;
    link.ask(&CAPABILITIES)?;
    drop(link);
    session.is_patient = true;
    let mut follower = Follower {
        source,
        session,
        name: rand::random_range(1..i64::MAX).to_string(),
        sequence: 0,
        status,
        overwrite,
        backups,
        has_claimed: false,
        has_passed_trial: false,
        copies: 0,
        reported_at: Instant::now(),
    };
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
        if !follower.has_claimed {
            follower.renew(current)?;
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
        let mut before = link.sample()?;
        if !self.has_claimed && self.can_resume(&before) {
            self.claim()?;
            // The previous follower may have passed the first sample.
            before = link.sample()?;
        }
        if !self.can_resume(&before) {
            // Fail before the source forks.
            self.may_copy(&before)?;
        }
        link.ask(&CAPABILITIES)?;
        if before.is_valkey && before.has_expiring_fields {
            // Otherwise Valkey writes an older RDB version, which cannot hold such fields.
            link.ask(&["replconf", "version", "9.0.0"])?;
        }
        link.socket.set_read_timeout(Some(SILENCE_MAX))?;
        let (known_id, next) = (self.status.replication_id.clone(), self.status.offset + 1);
        let reply = match self.status.phase.as_str() {
            "streaming" if self.has_claimed => {
                link.ask(&["psync", &known_id, &next.to_string()])?
            }
            _ => link.ask(&["psync", "?", "-1"])?,
        };
        match reply.split(' ').collect::<Vec<_>>()[..] {
            ["CONTINUE", id] if self.status.phase == "streaming" && self.has_claimed => {
                eprintln!("hovercraft-redis: resuming at offset {}", self.status.offset);
                self.overwrite = false;
                let mut clock = Clock::new(before, id);
                self.apply(&[], id, self.status.offset, &mut clock)?;
                self.stream(link, clock)
            }
            ["FULLRESYNC", id, offset] => {
                let offset = offset.parse().context("the reply to PSYNC has no offset")?;
                if self.may_copy(&before)? && !self.has_passed_trial && self.has_data()? {
                    self.try_copy(link)?;
                    self.save_backup()?;
                    return self.replicate();
                }
                let mut clock = Clock::new(before.clone(), id);
                self.copy(&mut link, &before, offset, &mut clock)?;
                self.apply(&[], id, offset, &mut clock)?;
                self.stream(link, clock)
            }
            _ => bail!("the source answered PSYNC with \"{reply}\""),
        }
    }

    fn can_resume(&self, sample: &Sample) -> bool {
        let Status { phase, replication_id, offset, .. } = &self.status;
        phase == "streaming" && sample.can_resume(replication_id, *offset)
    }

    /// Accepts a status that another follower or a cut-over may have changed.
    fn renew(&mut self, status: Status) -> Result<()> {
        check_not_ended(&status, self.source)?;
        ensure!(status.is_active() || !self.status.is_active(), "the import has ended");
        self.status = status;
        Ok(())
    }

    /// Takes the import over from any other follower. A later cut-over revokes the claim.
    fn claim(&mut self) -> Result<()> {
        let status = self.session.import(&[b"claim", self.name.as_bytes()])?;
        self.renew(status)?;
        self.has_claimed = true;
        Ok(())
    }

    /// Claims the import for a copy that the source has prepared. Returns whether the copy may delete data.
    fn claim_for_copy(&mut self, before: &Sample) -> Result<bool> {
        if self.has_claimed {
            return self.may_delete(before);
        }
        // Another follower may have made progress meanwhile. The sample must be newer than that progress.
        let status = self.session.status()?;
        self.renew(status)?;
        let now = self.source.connect()?.sample()?;
        let overwrite = self.may_delete(if now.replication_id == before.replication_id {
            &now
        } else {
            before
        })?;
        self.claim().map(|()| overwrite)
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
        ensure!(
            !before.has_high_database,
            "the source has keys in a high database. The cluster has only the databases 0 to 15, so MOVE them. No key \
             of the cluster was deleted"
        );
        ensure!(
            !before.has_expiring_fields || self.session.expires_fields,
            "the source has hashes with expiring fields. {NO_EXPIRING_FIELDS}. No key of the cluster was deleted"
        );
        self.may_delete(before)
    }

    /// Whether a full copy may delete data. It is an error if it may not, and the cluster has data.
    fn may_delete(&mut self, before: &Sample) -> Result<bool> {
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
        match self.is_empty()? {
            false if starts_over || is_lagging_replica => bail!(
                "the source {}. To keep the cluster's copy without the source's later writes, run --stop-following. To \
                 replace it with the source's data, add --overwrite",
                if before.has_keys {
                    "has another replication history, so it may have lost writes in a restart or a failover"
                } else {
                    "has lost all its keys"
                }
            ),
            false => bail!(NOT_EMPTY),
            true => Ok(false),
        }
    }

    fn is_empty(&mut self) -> Result<bool> {
        match self.session.import(&[b"empty"]) {
            Err(error) if Refusal::is(&error, "NOTEMPTY") => Ok(false),
            reply => reply.map(|_| true),
        }
    }

    /// Whether the cluster has anything but a part of a copy.
    fn has_data(&mut self) -> Result<bool> {
        let is_partial = self.status.is_active() && self.status.replication_id.is_empty();
        Ok(!is_partial && !self.is_empty()?)
    }

    /// Reads the header of the RDB data. Nodes of release 0.2.0 check its version only in [`Self::begin`].
    fn open<R: Read>(&mut self, data: R) -> Result<Reader<R>> {
        let reader = Reader::new(data, self.session.expires_fields)?;
        if self.session.refuses_version(&reader.empty_payload())? {
            return Err(unreadable(reader.version()));
        }
        Ok(reader)
    }

    /// Reads the RDB data that follows `FULLRESYNC` and discards it, to find what the cluster cannot take.
    fn try_copy(&mut self, mut link: Connection) -> Result<()> {
        eprintln!(
            "hovercraft-redis: checking a full copy of the source before deleting the cluster's data"
        );
        // Only a trial that breaks off counts as a copy.
        self.copies += 1;
        let header = link.line()?;
        ensure!(header.starts_with('$'), "the source sent no copy: {header}");
        let (mut reader, mut commands) = (self.open(&mut link.stream)?, Vec::new());
        while reader.next(&mut commands).context("no key of the cluster was deleted")? {
            commands.clear();
            if self.is_report_due() {
                eprintln!("hovercraft-redis: checking: {} keys", reader.keys);
            }
        }
        (self.copies, self.has_passed_trial) = (self.copies - 1, true);
        Ok(())
    }

    /// Saves the data that `--overwrite` deletes. Without that option, the source has all of it.
    fn save_backup(&self) -> Result<()> {
        let Some(backups) = self.backups.as_ref().filter(|_| self.overwrite) else { return Ok(()) };
        // Without its cause, because the follower retries after an I/O error.
        let file = backups.save_before_import().map_err(|error| {
            anyhow!("cannot save a backup, so no key was deleted: {error:#}. To continue without one, add --skip-save")
        })?;
        eprintln!(
            "hovercraft-redis: saved the cluster's data as {file}, for `hovercraft-ctl snapshot restore`"
        );
        Ok(())
    }

    /// Empties the cluster.
    fn begin(&mut self, overwrite: bool, reader: &Reader<impl Read>, clock_us: u64) -> Result<()> {
        let (flag, clock_us) = (if overwrite { b"1" } else { b"0" }, clock_us.to_string());
        self.step("begin", &[clock_us.as_bytes(), flag, &reader.sample()]).map_err(|error| {
            if Refusal::is(&error, "NOTEMPTY") {
                anyhow!(NOT_EMPTY)
            } else if Refusal::is(&error, "VERSION") {
                unreadable(reader.version())
            } else {
                error
            }
        })?;
        (self.overwrite, self.has_passed_trial) = (false, false);
        Ok(())
    }

    /// Loads the RDB data that follows `FULLRESYNC`.
    fn copy(
        &mut self,
        link: &mut Connection,
        before: &Sample,
        offset: u64,
        clock: &mut Clock,
    ) -> Result<()> {
        self.copies += 1;
        eprintln!("hovercraft-redis: the source is preparing a full copy");
        let (header, began) = (link.line()?, Instant::now());
        // Without a file on the source's disk, a random marker follows the data.
        let marker = header.strip_prefix("$EOF:").unwrap_or_default();
        let size = header.strip_prefix('$').and_then(|size| size.parse::<u64>().ok());
        ensure!(size.is_some() || !marker.is_empty(), "the source sent no copy: {header}");
        let mut reader = self.open(&mut link.stream)?;
        let overwrite = self.claim_for_copy(before)?;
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
            let (batch, len) = backlog.take(&clock, self.session.expires_fields)?;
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
