//! `GET /hash?index=I`: a hash of the service's state right after the entry at index I. With a deterministic service it
//! is equal on all nodes.
//!
//! The application thread provides a detached snapshot reader when it passes that index. The connection's thread reads
//! it at low priority, one request at a time.
//!
//! Taking a snapshot can stall the service, because a simple service copies its whole state. The leader's periodic
//! comparison therefore passes `&background`, which limits such stalls to one ten-thousandth of the time.
//!
//! `GET /output-hash?index=I` returns the service's output hash at a recent index. It takes no snapshot.

use core::time::Duration;
use std::sync::{Mutex, PoisonError, TryLockError};
use std::thread;
use std::time::Instant;

use crossbeam::channel::{self, RecvTimeoutError};
use r2p2::service::{Snapshot, snapshot_hash};
use raft_core::ids::LogIndex;

use super::http::{Answer, Request, Status};
use super::routes::{Routes, json, unavailable};
use crate::admin_client::compare::BUSY;
use crate::admin_client::responses::StateHash;
use crate::ffi;
use crate::handle::Handle;
use crate::questions::{ApplicationQuestion, State, View, Wanted};

/// The time allowed for the node to reach the index.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The same for an output hash, whose index is already committed.
pub(super) const OUTPUT_TIMEOUT: Duration = Duration::from_millis(700);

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

fn later(text: &str) -> Result<Answer, Answer> {
    Err(Answer::text(Status::ServiceUnavailable, text))
}

fn index_of(request: &Request<'_>) -> Result<LogIndex, Answer> {
    let index = request.field("index").and_then(|index| index.parse().ok());
    let index = index.map(LogIndex::from_wire).filter(|index| *index > LogIndex::ZERO);
    index.ok_or_else(|| Answer::text(Status::BadRequest, "index must be a log index of at least 1"))
}

impl Routes {
    pub(super) fn hash(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        let index = index_of(request)?;
        let Hashing { one, quiet_until } = &self.hashing;
        let _one = match one.try_lock() {
            Err(TryLockError::WouldBlock) => {
                return later(BUSY);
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
        let view = self.comparable_view()?;
        let (_, State { snapshot, stall }) = state_at(&self.handle, Some(index))?;
        *quiet_until = Instant::now().checked_add(stall * STALL_SHARE);
        drop(quiet_until);
        ffi::lower_priority();
        let begin = Instant::now();
        let mut counted = Counted { snapshot, letters: 0, bytes: 0 };
        let state_hash = snapshot_hash(&mut counted);
        Ok(json(&StateHash {
            state_hash: format!("{state_hash:016x}"),
            letters: format!("{:016x}", counted.letters),
            bytes: counted.bytes,
            took_ms: u64::try_from(begin.elapsed().as_millis()).unwrap_or(u64::MAX),
            ..self.blank_hash(&view, index)
        }))
    }

    pub(super) fn output_hash(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        let index = index_of(request)?;
        if !self.handle.boards().divergence.repairs_itself() {
            return Err(Answer::text(Status::NotFound, "the service has no output hash"));
        }
        let (view, end) = (self.comparable_view()?, Instant::now() + OUTPUT_TIMEOUT);
        while self.handle.boards().network.read().get("applied") < index.to_wire() {
            if Instant::now() > end {
                return later(&format!(
                    "this node did not reach that index within {OUTPUT_TIMEOUT:?}"
                ));
            }
            thread::sleep(POLL_INTERVAL);
        }
        let hash = self.handle.ask_application(|to| ApplicationQuestion::OutputHash(index, to));
        let past = || Answer::text(Status::Conflict, "this node is too far past that index");
        let hash = format!("{:016x}", hash.map_err(unavailable)?.ok_or_else(past)?);
        Ok(json(&StateHash {
            state_hash: hash.clone(),
            letters: hash,
            ..self.blank_hash(&view, index)
        }))
    }

    /// The node's status, unless it has no state to compare.
    fn comparable_view(&self) -> Result<View, Answer> {
        let view = self.handle.view().map_err(unavailable)?;
        if !self.handle.is_serving() {
            later("its service has panicked")?;
        }
        if view.repair.is_active {
            later("it is restoring its state from the majority")?;
        }
        Ok(view)
    }

    /// A response without the hash.
    fn blank_hash(&self, view: &View, index: LogIndex) -> StateHash {
        let divergence = &self.handle.boards().divergence;
        StateHash {
            node: view.status.id.number(),
            cluster_id: format!("{:016x}", view.status.cluster_id),
            index: index.to_wire(),
            state_hash: String::new(),
            letters: String::new(),
            bytes: 0,
            took_ms: 0,
            repaired_at: divergence.repairs_itself().then_some(view.repair.index.to_wire()),
            has_alarm: divergence.open().is_some(),
        }
    }
}

/// The state after the entry at `index`, or else after the entry that the service has reached.
fn state_at(handle: &Handle, index: Option<LogIndex>) -> Result<(LogIndex, State), Answer> {
    let tell = |wanted| {
        let told = handle.ask_application(|done| ApplicationQuestion::AtIndex(wanted, done));
        told.map_err(unavailable)
    };
    let (to, taken) = channel::bounded(1);
    let index = match index {
        Some(index) => tell(Wanted::At(index, to)).map(|_| index)?,
        None => tell(Wanted::Current(to))?,
    };
    let end = Instant::now() + TIMEOUT;
    let mut is_reached = false;
    loop {
        match taken.recv_timeout(POLL_INTERVAL) {
            Ok(taken) => return Ok((index, taken)),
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
        let applied = handle.boards().network.read().get("applied");
        if !is_reached && applied >= index.to_wire() {
            is_reached = true;
            tell(Wanted::Reached(index))?;
        }
    }
}

/// The state after the entry that the service has reached, and that entry's index.
pub(crate) fn current_state(handle: &Handle) -> Option<(LogIndex, Box<dyn Snapshot>)> {
    state_at(handle, None).ok().map(|(index, state)| (index, state.snapshot))
}

/// The checksum by which a comparison decides that states differ. It ignores the order of the bytes.
pub(crate) fn checksum(snapshot: Box<dyn Snapshot>) -> u64 {
    let (mut counted, mut buffer) = (Counted { snapshot, letters: 0, bytes: 0 }, [0; 4_096]);
    counted.only_compared();
    while counted.read(&mut buffer) > 0 {}
    counted.letters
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
