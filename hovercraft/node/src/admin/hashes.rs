//! `GET /hash?index=I`: a hash of the service's state right after the entry at index I. With a deterministic service it
//! is equal on all nodes.
//!
//! The application thread provides a detached snapshot reader when it passes that index. The connection's thread reads
//! it at low priority, one request at a time.
//!
//! Taking a snapshot can stall the service, because a simple service copies its whole state. The leader's periodic
//! comparison therefore passes `&background`, which limits such stalls to one ten-thousandth of the time.

use core::time::Duration;
use std::sync::{Mutex, PoisonError, TryLockError};
use std::time::Instant;

use crossbeam::channel::{self, RecvTimeoutError};
use r2p2::service::{Snapshot, snapshot_hash};
use raft_core::ids::LogIndex;

use super::http::{Answer, Request, Status};
use super::routes::{Routes, json, unavailable};
use crate::admin_client::responses::StateHash;
use crate::ffi;
use crate::questions::{ApplicationQuestion, State, Wanted};

/// The time allowed for the node to reach the index.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The interval for polling the applied index.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Background comparisons may stall the service for one part in this many of the time.
const STALL_SHARE: u32 = 10_000;

/// Serializes hashing, and rate-limits background requests.
#[derive(Debug, Default)]
pub(super) struct Hashing {
    one: Mutex<()>,
    quiet_until: Mutex<Option<Instant>>,
}

impl Routes {
    pub(super) fn hash(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        let later = |text: &str| Err(Answer::text(Status::ServiceUnavailable, text));
        let index = request.field("index").and_then(|index| index.parse().ok());
        let Some(index) = index.map(LogIndex::from_wire).filter(|index| *index > LogIndex::ZERO)
        else {
            return Err(Answer::text(
                Status::BadRequest,
                "index must be a log index of at least 1",
            ));
        };
        let Hashing { one, quiet_until } = &self.hashing;
        let _one = match one.try_lock() {
            Err(TryLockError::WouldBlock) => {
                return later("another comparison is in progress on this node");
            }
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Ok(one) => one,
        };
        let mut quiet_until = quiet_until.lock().unwrap_or_else(PoisonError::into_inner);
        if request.has("background") && quiet_until.is_some_and(|until| Instant::now() < until) {
            return later(
                "background comparisons are rate-limited, because taking a snapshot stalls the service",
            );
        }
        let view = self.handle.view().map_err(unavailable)?;
        if !self.handle.is_serving() {
            return later("its service has panicked");
        }
        let State { snapshot, stall } = self.state_at(index)?;
        *quiet_until = Instant::now().checked_add(stall * STALL_SHARE);
        drop(quiet_until);
        ffi::step_back();
        let begin = Instant::now();
        let mut counted = Counted { snapshot, letters: 0, bytes: 0 };
        let state_hash = snapshot_hash(&mut counted);
        Ok(json(&StateHash {
            node: view.status.id.number(),
            cluster_id: format!("{:016x}", view.status.cluster_id),
            index: index.to_wire(),
            state_hash: format!("{state_hash:016x}"),
            letters: format!("{:016x}", counted.letters),
            bytes: counted.bytes,
            took_ms: u64::try_from(begin.elapsed().as_millis()).unwrap_or(u64::MAX),
        }))
    }

    fn state_at(&self, index: LogIndex) -> Result<State, Answer> {
        let tell = |wanted| {
            let told =
                self.handle.ask_application(|done| ApplicationQuestion::AtIndex(wanted, done));
            told.map_err(unavailable)
        };
        let (to, taken) = channel::bounded(1);
        tell(Wanted::At(index, to))?;
        let end = Instant::now() + TIMEOUT;
        let mut is_reached = false;
        loop {
            match taken.recv_timeout(POLL_INTERVAL) {
                Ok(taken) => return Ok(taken),
                Err(RecvTimeoutError::Disconnected) => {
                    let text = "this node is past that index, or its service provides no snapshot";
                    return Err(Answer::text(Status::Conflict, text));
                }
                Err(RecvTimeoutError::Timeout) if Instant::now() > end => {
                    tell(Wanted::No)?;
                    let text = format!("this node did not reach that index within {TIMEOUT:?}");
                    return Err(Answer::text(Status::ServiceUnavailable, &text));
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
            let applied = self.handle.boards().network.read().get("applied");
            if !is_reached && applied >= index.to_wire() {
                is_reached = true;
                tell(Wanted::Reached(index))?;
            }
        }
    }
}

/// Counts and sums the bytes that are read from a snapshot.
struct Counted {
    snapshot: Box<dyn Snapshot>,
    letters: u64,
    bytes: u64,
}

/// A pseudo-random weight for each byte value. The sum of the weights does not depend on the order of the bytes.
const BYTE_WEIGHTS: [u64; 256] = {
    let (mut letters, mut place, mut state) = ([0; 256], 0, 0_u64);
    while place < letters.len() {
        // SplitMix64.
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        letters[place] = mixed ^ (mixed >> 31);
        place += 1;
    }
    letters
};

impl Snapshot for Counted {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        let len = self.snapshot.read(buffer);
        let letters = buffer[..len].iter().map(|&byte| BYTE_WEIGHTS[usize::from(byte)]);
        self.letters = letters.fold(self.letters, u64::wrapping_add);
        self.bytes += len as u64;
        len
    }

    fn only_compared(&mut self) {
        self.snapshot.only_compared();
    }
}

#[cfg(test)]
mod tests {
    use r2p2::service::SnapshotBytes;

    use super::*;

    fn hashes(bytes: &[u8]) -> (u64, u64) {
        let snapshot = Box::new(SnapshotBytes::new(bytes.to_vec()));
        let mut counted = Counted { snapshot, letters: 0, bytes: 0 };
        (snapshot_hash(&mut counted), counted.letters)
    }

    #[test]
    fn the_same_bytes_in_another_order_have_equal_checksums() {
        let (one, other, third) = (hashes(b"a=1,b=2"), hashes(b"b=2,a=1"), hashes(b"a=1,b=3"));
        assert!(one.0 != other.0 && one.1 == other.1 && one.1 != third.1);
    }
}
