//! `GET /hash?index=I` on an observer, so that it can be compared with the members.

use std::sync::TryLockError;

use crossbeam_channel::{self as channel, RecvTimeoutError};
use hovercraft_integrity::checksum::Checksums;

use super::{NO_STATE, Observer, QUERY_TIMEOUT, Query};
use crate::admin::hashes::index_of;
use crate::admin_client::compare::{BUSY, NOT_REACHED};
use crate::admin_client::responses::StateHash;
use crate::http::{Answer, Request, Status, json};
use crate::os::ffi;

pub(super) fn answer(observer: &Observer, request: &Request<'_>) -> Result<Answer, Answer> {
    let later = |text: &str| Answer::text(Status::ServiceUnavailable, text);
    let index = index_of(request)?.to_wire();
    let cluster_id = observer.state().cluster_id.ok_or_else(|| later(NO_STATE))?;
    let _only = match observer.hashing.try_lock() {
        Ok(only) => only,
        Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
        Err(TryLockError::WouldBlock) => return Err(later(BUSY)),
    };
    let (to, taken) = channel::bounded(1);
    let sent = observer.queries.try_send(Query::State(index, to));
    sent.map_err(|_| later("the observer is busy"))?;
    let state = taken.recv_timeout(QUERY_TIMEOUT).map_err(|error| match error {
        RecvTimeoutError::Timeout => later(&format!("{NOT_REACHED} within {QUERY_TIMEOUT:?}")),
        RecvTimeoutError::Disconnected => {
            Answer::text(Status::Conflict, "the observer is past that index, or has stopped")
        }
    })?;
    ffi::lower_priority();
    let Checksums { hash, letters, bytes, .. } = Checksums::of(state.snapshot);
    let mut answer = StateHash::default();
    answer.cluster_id = format!("{cluster_id:016x}");
    answer.index = index;
    answer.state_hash = format!("{hash:016x}");
    answer.letters = format!("{letters:016x}");
    answer.bytes = bytes;
    answer.is_unordered = observer.plan.profile.has_unordered_snapshot;
    Ok(json(&answer))
}
