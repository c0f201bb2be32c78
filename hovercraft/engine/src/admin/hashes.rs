//! `GET /hash?index=I`: a hash of the service's state right after the entry at index I. With a deterministic service it
//! is equal on all nodes.
//!
//! The application thread provides a detached snapshot reader when it passes that index. The connection's thread reads
//! it at low priority, one request at a time.
//!
//! Taking a snapshot can stall the service, because a simple service copies its whole state. The leader's periodic
//! comparison therefore passes `&background`, which limits such stalls to one ten-thousandth of the time. With
//! `&paced`, the leader applies that limit itself, so that all members are due together and a failure can be retried.
//!
//! `GET /output-hash?index=I` returns the service's output hash at a recent index. It takes no snapshot.
//!
//! A comparison names an index slightly ahead of the present. Every member receives its result and keeps the alarm. The
//! state machines in `hovercraft-integrity` decide when to compare, at which index, and when to repair.

use core::time::Duration;
use std::sync::{Mutex, PoisonError, TryLockError};
use std::thread;
use std::time::Instant;

use hovercraft_integrity::checksum::Checksums;
use raft_core::ids::LogIndex;

use super::routes::Routes;
use crate::admin_client::compare::{BUSY, NOT_REACHED, REPAIRING, STALL_SHARE};
use crate::admin_client::responses::StateHash;
use crate::control_plane::checksums::{POLL_INTERVAL, state_at};
use crate::control_plane::handle::unavailable;
use crate::data_path::questions::{ApplicationQuestion, State, View};
use crate::http::{Answer, Request, Status, json};
use crate::os::ffi;

/// The time allowed for the node to reach the index of an output hash, which is already committed.
pub(super) const OUTPUT_TIMEOUT: Duration = Duration::from_millis(700);

/// Serializes hashing, and rate-limits background requests.
#[derive(Debug, Default)]
pub(super) struct Hashing {
    pub(super) one: Mutex<()>,
    quiet_until: Mutex<Option<Instant>>,
}

fn later(text: &str) -> Result<Answer, Answer> {
    Err(Answer::text(Status::ServiceUnavailable, text))
}

pub(crate) fn index_of(request: &Request<'_>) -> Result<LogIndex, Answer> {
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
        if request.has("background")
            && !request.has("paced")
            && quiet_until.is_some_and(|until| Instant::now() < until)
        {
            return later(
                "background comparisons are rate-limited, because taking a snapshot stalls the service",
            );
        }
        self.comparable_view()?;
        let (_, State { snapshot, stall }) = state_at(&self.handle, Some(index))?;
        *quiet_until = Instant::now().checked_add(stall * STALL_SHARE);
        drop(quiet_until);
        // The node may have installed a snapshot on its way to the index.
        let blank = self.blank_hash(&self.comparable_view()?, index);
        ffi::lower_priority();
        let begin = Instant::now();
        let Checksums { hash, letters, bytes, .. } = Checksums::of(snapshot);
        let mut answer = blank;
        answer.state_hash = format!("{hash:016x}");
        answer.letters = format!("{letters:016x}");
        answer.bytes = bytes;
        answer.took_ms = u64::try_from(begin.elapsed().as_millis()).unwrap_or(u64::MAX);
        answer.stall_us = u64::try_from(stall.as_micros()).unwrap_or(u64::MAX);
        Ok(json(&answer))
    }

    pub(super) fn output_hash(&self, request: &Request<'_>) -> Result<Answer, Answer> {
        let index = index_of(request)?;
        if !self.handle.boards().divergence.repairs_itself() {
            return Err(Answer::text(Status::NotFound, "the service has no output hash"));
        }
        self.comparable_view()?;
        let end = Instant::now() + OUTPUT_TIMEOUT;
        while self.handle.boards().network.get("applied") < index.to_wire() {
            if Instant::now() > end {
                return later(&format!("{NOT_REACHED} within {OUTPUT_TIMEOUT:?}"));
            }
            thread::sleep(POLL_INTERVAL);
        }
        let hash = self.handle.ask_application(|to| ApplicationQuestion::OutputHash(index, to));
        let past = || Answer::text(Status::Conflict, "this node is too far past that index");
        let hash = format!("{:016x}", hash.map_err(unavailable)?.ok_or_else(past)?);
        let mut answer = self.blank_hash(&self.comparable_view()?, index);
        answer.state_hash = hash.clone();
        answer.letters = hash;
        Ok(json(&answer))
    }

    /// The node's status, unless it has no state to compare.
    fn comparable_view(&self) -> Result<View, Answer> {
        let view = self.handle.view().map_err(unavailable)?;
        if !self.handle.is_serving() {
            later("its service has panicked")?;
        }
        if view.repair.is_active {
            later(REPAIRING)?;
        }
        Ok(view)
    }

    /// A response without the hash.
    fn blank_hash(&self, view: &View, index: LogIndex) -> StateHash {
        let divergence = &self.handle.boards().divergence;
        let profile = self.handle.plan().profile;
        let wrong_state =
            profile.wrong_state_metric.and_then(|name| self.handle.service_view()?.count(name));
        let is_outvoted = divergence.is_wrong(view.status.id.number(), view.repair.index.to_wire());
        let (has_alarm, provenance) = (divergence.open().is_some(), divergence.provenance());
        let mut answer = StateHash::default();
        answer.node = view.status.id.number();
        answer.cluster_id = format!("{:016x}", view.status.cluster_id);
        answer.index = index.to_wire();
        answer.repaired_at = divergence.repairs_itself().then_some(view.repair.index.to_wire());
        answer.has_alarm = has_alarm;
        answer.is_unordered = profile.has_unordered_snapshot;
        answer.is_copy = provenance.is_copy();
        answer.restored_at = (!profile.has_complete_snapshot).then(|| provenance.restored_at(view));
        answer.is_wrong = is_outvoted || wrong_state > Some(0);
        answer
    }
}
