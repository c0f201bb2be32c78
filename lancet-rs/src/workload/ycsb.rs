//! The core workloads A to F of the Yahoo! Cloud Serving Benchmark (YCSB).
//!
//! Records are numbered, and a key is a hash of the number. Popular records are therefore spread over the key order.
//! The first `keys` records are preloaded. Threads insert further records in turns, so no two insert the same one.
//! The experiment's seed decides where the inserts start, so that a later experiment adds records too.

use core::fmt::Write as _;

use rand::{Rng, RngExt};
use rand_distr::Zipf;

use super::encoding::{Encoding, Operation};
use super::kv::Expected;
use super::mix::Judgement;
use super::{Check, Kind, keys};
use crate::job::Job;

/// The length of a key.
const KEY_LEN: u64 = 20;

/// A key is this prefix and 12 hexadecimal digits (keys.rs, K4).
const KEY_PREFIX: &str = "lancet:u";

/// The writes of a workload.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Writes {
    Update,
    Insert,
    /// A read, and an update of that record after the reply.
    ReadModifyWrite,
}

/// The reads of a workload.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Reads {
    Get,
    /// Gets that prefer the newest records.
    Latest,
    /// Scans of one up to this many records.
    Scan(u32),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Ycsb {
    pub(crate) encoding: Encoding,
    pub(crate) reads: Reads,
    pub(crate) writes: Writes,
    pub(crate) read_share: f64,
    pub(crate) keys: u32,
    pub(crate) value: u32,
    /// Draws a rank of popularity, from 1 to `keys`.
    pub(crate) popularity: Zipf<f64>,
    /// The number of further updates in the request of an update.
    pub(crate) more_writes: u16,
}

/// One thread's generator.
#[derive(Clone, Debug)]
pub(crate) struct Records {
    shape: Ycsb,
    /// The thread's index among all threads, and their number.
    thread: u32,
    threads: u32,
    /// The number of the first record that any thread inserts.
    first_insert: u64,
    /// The records that this thread has inserted, also in earlier runs.
    pub(crate) inserted: u64,
    values: u64,
    key: String,
    value: String,
}

/// The index of the server, among `servers`, that has the first record in an encoded request.
pub(crate) fn server_of(request: &[u8], servers: usize) -> usize {
    let prefix = KEY_PREFIX.as_bytes();
    let start = request.windows(prefix.len()).position(|window| window == prefix);
    // The high bits of the hash spread consecutive records evenly.
    let digits = start.and_then(|start| request[start + prefix.len()..].get(..4));
    let high = digits.and_then(|it| usize::from_str_radix(str::from_utf8(it).ok()?, 16).ok());
    (high.unwrap_or_default() * servers) >> 16
}

impl Ycsb {
    /// The longest request and reply of the `kv` service.
    pub(crate) fn sizes_max(&self) -> (u64, u64) {
        let record = KEY_LEN + u64::from(self.value) + 8;
        let records = if let Reads::Scan(most) = self.reads { most } else { 1 };
        (record, 8 + u64::from(records) * record)
    }
}

impl Records {
    pub(crate) fn new(shape: Ycsb, job: &Job, thread: u32, inserted: u64) -> Self {
        let (key, value) = (String::new(), String::new());
        let first_insert =
            u64::from(shape.keys) + (hovercraft_splitmix::first(job.experiment_seed) >> 1);
        Self {
            shape,
            thread,
            threads: job.all_threads,
            first_insert,
            inserted,
            values: 0,
            key,
            value,
        }
    }

    /// Draws a request into `body`. A read-modify-write leaves its update in `update`.
    pub(crate) fn draw(
        &mut self,
        random: &mut impl Rng,
        body: &mut Vec<u8>,
        update: &mut Vec<u8>,
    ) -> (Kind, Check) {
        update.clear();
        let Ycsb { reads, writes, read_share, .. } = self.shape;
        let record = self.popular(random);
        let (kind, expected) = match (random.random::<f64>() < read_share, reads, writes) {
            (true, Reads::Scan(most), _) => {
                self.read(record, Operation::Scan(random.random_range(1..=most)), body);
                (Kind::Read, Expected::Scan)
            }
            (true, ..) => {
                self.read(record, Operation::Get, body);
                (Kind::Read, Expected::Get)
            }
            (false, _, Writes::ReadModifyWrite) => {
                self.read(record, Operation::Get, body);
                self.write(record, update);
                (Kind::Read, Expected::Get)
            }
            (false, _, Writes::Update) => {
                self.write(record, body);
                for _ in 0..self.shape.more_writes {
                    self.write(self.popular(random), update);
                    body.append(update);
                }
                (Kind::Write, Expected::Put)
            }
            (false, _, Writes::Insert) => {
                self.write(self.own_record(self.inserted), body);
                self.inserted += 1;
                (Kind::Write, Expected::Put)
            }
        };
        (kind, Check::Kv(expected))
    }

    /// The numbers of the records that this thread preloads.
    pub(crate) fn initial(&self) -> impl Iterator<Item = u64> + use<> {
        (u64::from(self.thread)..u64::from(self.shape.keys)).step_by(self.threads as usize)
    }

    /// Replaces `body` with a write of this record.
    pub(crate) fn write(&mut self, record: u64, body: &mut Vec<u8>) {
        self.name(record);
        self.values += 1;
        keys::value(self.thread, self.values, self.shape.value as usize, &mut self.value);
        let operation = match self.shape.reads {
            Reads::Scan(_) => Operation::PutOrdered(self.value.as_bytes()),
            Reads::Get | Reads::Latest => Operation::Put(self.value.as_bytes()),
        };
        self.shape.encoding.encode(self.key.as_bytes(), operation, body);
    }

    /// An error reply from a TCP server is valid, and is counted as a failure.
    pub(crate) fn judge(&self, check: Check, reply: &[u8], is_failed: bool) -> Judgement {
        let encoding = self.shape.encoding;
        match check {
            _ if is_failed && encoding != Encoding::Kv => Judgement::Good,
            Check::Kv(Expected::Get) => encoding.judge_get(reply),
            Check::Kv(Expected::Scan) => encoding.judge_scan(reply),
            _ => encoding.judge_put(reply),
        }
    }

    fn read(&mut self, record: u64, operation: Operation<'_>, body: &mut Vec<u8>) {
        self.name(record);
        self.shape.encoding.encode(self.key.as_bytes(), operation, body);
    }

    fn name(&mut self, record: u64) {
        self.key.clear();
        // The multiplication is a bijection on 48 bits, so keys are distinct.
        let hash = record.wrapping_mul(0x9e37_79b9_7f4b) % (1 << 48);
        // Writing to a string cannot fail.
        let _ = write!(self.key, "{KEY_PREFIX}{hash:012x}");
    }

    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a rank up to keys")]
    fn popular(&self, random: &mut impl Rng) -> u64 {
        let keys = u64::from(self.shape.keys);
        let rank = (random.sample(self.shape.popularity) as u64).clamp(1, keys);
        match self.shape.reads {
            // A thread does not know how far the others are, so it reads its own inserts.
            Reads::Latest if rank <= self.inserted => self.own_record(self.inserted - rank),
            Reads::Latest => keys - (rank - self.inserted),
            Reads::Get | Reads::Scan(_) => rank - 1,
        }
    }

    /// The number of the record that this thread inserts after `earlier` others.
    fn own_record(&self, earlier: u64) -> u64 {
        self.first_insert + earlier * u64::from(self.threads) + u64::from(self.thread)
    }
}
