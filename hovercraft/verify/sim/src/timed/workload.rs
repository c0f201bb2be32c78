//! What clients send, and when.

use core::time::Duration;

use r2p2::header::Policy;

use super::retwis;
use super::service::Request;
use crate::random::Random;

/// A YCSB record of 1,000 bytes, with the framing of Redis.
const RECORD_BYTES: usize = 1_009;

/// A call of `lancet`'s scan script, and about what a call of its insert script adds to the record.
const CALL_BYTES: usize = 210;

/// The requests that clients send.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Workload {
    /// Arrivals per second; zero for a closed loop.
    pub rate: u32,
    /// Whether arrivals are evenly spaced. Otherwise they are a Poisson process.
    pub is_paced: bool,
    /// Requests that arrive together in an open loop.
    pub(crate) burst: u32,
    /// Requests that each client has open, at most. A closed loop keeps that many open.
    pub open: usize,
    /// The application thread's time for each.
    pub service_time: Duration,
    /// Bytes of each, at least 24.
    pub request_bytes: usize,
    /// Bytes of each reply.
    pub reply_bytes: usize,
    /// How requests differ from each other.
    pub mix: Mix,
}

/// How the requests of a [`Workload`] differ.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Mix {
    /// Equal writes.
    Writes,
    /// Reads and writes of equal size.
    Bimodal {
        /// The fraction of requests that take ten times the service time.
        slow_share: f64,
        /// The fraction of requests that are reads.
        reads: f64,
    },
    /// Reads and writes of equal size. One in ten takes eleven times the service time, so the mean is twice that time.
    Skewed {
        /// The share of reads.
        read_percent: u64,
    },
    /// YCSB-E: 95 % scans of 1 to 10 records, and 5 % inserts. It replaces the workload's sizes and service time.
    YcsbE {
        /// The time of a scan without its records.
        scan: Duration,
        /// The time of each record in a scan.
        record: Duration,
        /// The time of an insert.
        insert: Duration,
    },
    /// Optimistic transactions that read one key and then write three. It replaces the workload's sizes. An outcome
    /// covers both requests, and an aborted transaction has none.
    RetwisAddUser,
}

impl Default for Workload {
    fn default() -> Self {
        Self {
            rate: 0,
            is_paced: false,
            burst: 1,
            open: 4_096,
            service_time: Duration::from_micros(1),
            request_bytes: 24,
            reply_bytes: 8,
            mix: Mix::Writes,
        }
    }
}

impl Workload {
    /// The time until the next burst of an open loop.
    pub(super) fn draw_gap(&self, random: &mut Random) -> Duration {
        let in_means = if self.is_paced { 1.0 } else { -random.fraction().ln() };
        Duration::from_secs_f64(in_means * f64::from(self.burst) / f64::from(self.rate))
    }

    /// The next request's policy and body.
    pub(super) fn draw_request(&self, tag: u64, random: &mut Random) -> (Policy, Vec<u8>) {
        let (is_read, service_time, request_bytes, reply_bytes) = match self.mix {
            Mix::Writes => (false, self.service_time, self.request_bytes, self.reply_bytes),
            Mix::Bimodal { slow_share, reads } => {
                let time = self.service_time * if random.fraction() <= slow_share { 10 } else { 1 };
                (random.fraction() <= reads, time, self.request_bytes, self.reply_bytes)
            }
            Mix::Skewed { read_percent } => {
                let time = self.service_time * if random.chance(10) { 11 } else { 1 };
                (random.chance(read_percent), time, self.request_bytes, self.reply_bytes)
            }
            Mix::RetwisAddUser => (true, self.service_time, retwis::READ.0, retwis::READ.1),
            Mix::YcsbE { insert, .. } if random.chance(5) => {
                (false, insert, CALL_BYTES + RECORD_BYTES, 4)
            }
            Mix::YcsbE { scan, record, .. } => {
                let records = u8::try_from(random.below(10) + 1).expect("at most ten");
                (
                    true,
                    scan + record * records.into(),
                    CALL_BYTES,
                    RECORD_BYTES * usize::from(records),
                )
            }
        };
        let policy = if is_read { Policy::ReplicatedRead } else { Policy::Replicated };
        (policy, Request { tag, service_time, reply_bytes }.encode(request_bytes))
    }
}
