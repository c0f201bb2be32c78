//! Tracks the source's time along its replication stream, which carries no timestamps.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use redis_machine::resp::{self, integer};

use super::source::{Connection, Sample, Source};

/// The interval between samples.
pub(super) const INTERVAL: Duration = Duration::from_millis(100);
/// After a failed sample, the next one waits this long.
const RETRY: Duration = Duration::from_secs(2);
/// Above this number, every second sample is dropped.
const SAMPLES_MAX: usize = 4_096;
/// Commands differ in whether a key is valid during its last millisecond.
const MARGIN_US: u64 = 2_000;

/// Samples the source over a second connection.
pub(super) struct Clock {
    connection: Option<Connection>,
    replication_id: String,
    /// Offsets that the cluster has not reached, and their times.
    samples: VecDeque<(u64, u64)>,
    safe_us: u64,
    due: Instant,
    pub(super) latest: Sample,
    latest_at: Instant,
}

impl Clock {
    /// `before` was taken before `PSYNC`, whose reply named the stream's ID.
    pub(super) fn new(before: Sample, replication_id: &str) -> Self {
        // A stream with another ID began after the sample.
        let offset = if before.replication_id == replication_id { before.offset } else { 0 };
        Self {
            connection: None,
            replication_id: replication_id.to_owned(),
            samples: [(offset, before.time_us)].into(),
            safe_us: 0,
            due: Instant::now(),
            latest: Sample { offset, ..before },
            latest_at: Instant::now(),
        }
    }

    /// Takes a sample if one is due, and returns whether it was. A failure only holds the cluster's clock back.
    pub(super) fn tick(&mut self, source: &Source) -> bool {
        if Instant::now() < self.due {
            return false;
        }
        self.connection = self.connection.take().or_else(|| source.connect().ok());
        let sample = self.connection.as_mut().and_then(|connection| connection.sample().ok());
        let Some(sample) = sample.filter(|it| it.replication_id == self.replication_id) else {
            (self.connection, self.due) = (None, Instant::now() + RETRY);
            return true;
        };
        if self.samples.len() >= SAMPLES_MAX {
            self.samples = self.samples.iter().step_by(2).copied().collect();
        }
        self.samples.push_back((sample.offset, sample.time_us));
        (self.latest, self.latest_at) = (sample, Instant::now());
        self.due = self.latest_at + INTERVAL;
        true
    }

    /// A time before every write beyond `offset`, in microseconds since 1970. It is 0 if none is known.
    pub(super) fn safe_us(&mut self, offset: u64) -> u64 {
        while let Some(&(_, time_us)) = self.samples.front().filter(|(at, _)| *at <= offset) {
            self.safe_us = time_us.saturating_sub(MARGIN_US);
            self.samples.pop_front();
        }
        self.safe_us
    }

    /// Whether the cluster has every write that is older than a second.
    pub(super) fn is_close(&self) -> bool {
        self.connection.is_some() && self.latest.time_us < self.safe_us + 1_000_000
    }

    /// Appends a command of the stream. Redis 6.2 sends relative expiry times, which would count from the cluster's
    /// delayed clock. They are replaced by absolute times that count from now.
    pub(super) fn put_command(&self, words: &[&[u8]], frame: &[u8], out: &mut Vec<u8>) {
        let is = |place: usize, name: &str| {
            words.get(place).is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()))
        };
        let deadline = |place: usize, unit_ms: i64| {
            let now = Duration::from_micros(self.latest.time_us) + self.latest_at.elapsed();
            let span_ms = integer(words.get(place)?)?.checked_mul(unit_ms)?;
            Some(span_ms.checked_add(now.as_millis().try_into().ok()?)?.to_string())
        };
        let unit_ms = |is_seconds| if is_seconds { 1_000 } else { 1 };
        if (is(0, "expire") || is(0, "pexpire"))
            && let Some(time) = deadline(2, unit_ms(is(0, "expire")))
        {
            resp::put_strings(out, &[b"pexpireat", words[1], time.as_bytes()]);
        } else if is(0, "set")
            && let Some(at) = (3..words.len()).find(|&at| is(at, "ex") || is(at, "px"))
            && let Some(time) = deadline(at + 1, unit_ms(is(at, "ex")))
        {
            let absolute = [b"pxat", time.as_bytes()];
            resp::put_strings(out, &[&words[..at], &absolute, &words[at + 2..]].concat());
        } else if is(0, "restore")
            && !is(2, "0")
            && !(4..words.len()).any(|at| is(at, "absttl"))
            && let Some(time) = deadline(2, 1)
        {
            let (time, option) = ([time.as_bytes()], [&b"absttl"[..]]);
            resp::put_strings(out, &[&words[..2], &time, &words[3..], &option].concat());
        } else {
            out.extend_from_slice(frame);
        }
    }
}
