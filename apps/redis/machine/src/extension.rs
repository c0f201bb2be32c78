//! Extensions of [`crate::wire`] that are compatible with nodes of release 0.1.0.
//!
//! An *extended* request encodes its kind in two bytes instead of one. An older node decodes the same number and
//! replies as before. A newer node concludes that the proxy understands the replies below. An older node refuses the
//! new request kinds, none of which changes the state that digests cover.

use std::collections::BTreeMap;

use crate::codec::Coded;
use crate::statistics::HAS_TRAILER;
use crate::wire::{Ask, Head, Said, VERSION};

/// A read that requests more of its long reply. Followed by the bytes that the proxy has of each version, by hash, and
/// the jobs again.
pub const CONTINUE_READ: u8 = 0x40;

/// A write that records the flavour and version of the cluster's servers, unless one is already recorded. Followed by
/// that name, from the reply to an extended [`Ask::Hello`].
pub const RECORD_SERVER: u8 = 0x41;

/// Jobs that only read, and that may be executed without a log entry. The node's log time is then that of an earlier
/// entry. It replies [`Said::Later`] if the jobs need the current time, and the proxy sends them as [`Ask::Jobs`].
pub const INDEX_READ: u8 = 0x42;

/// The reply to [`RECORD_SERVER`] on a node with a different server. Followed by the recorded name. That node must
/// stop.
pub const OTHER_SERVER: u8 = 0x41;

/// A snapshot's state ends with the recorded name, its length in one byte, and this. An older node ignores all three.
const SERVER_TAG: &[u8] = b"HCSERVER";

/// Maximum length of the state's suffix that [`recorded_server`] reads.
pub const SERVER_RECORD_MAX: usize = u8::MAX as usize + 1 + SERVER_TAG.len();

/// A reply: [`Postponed`], then as after [`Said::Done`].
pub(crate) const PARTIAL: u8 = 0x40;

/// By the position of a job in its request: how many bytes at the end of its steps were not executed. They only read.
pub type Postponed = BTreeMap<usize, usize>;

/// The bit of LEB128 that announces another byte.
const TWO_BYTES: u8 = 0x80;

/// Begins an extended request. `kind` is an [`Ask`] or a constant of this module.
pub fn put_request(head: &Head, kind: u8, out: &mut Vec<u8>) {
    out.extend_from_slice(&[VERSION, kind | TWO_BYTES, 0]);
    head.put(out);
}

/// Whether a request has the kind [`INDEX_READ`].
#[must_use]
pub fn is_index_read(request: &[u8]) -> bool {
    request.starts_with(&[VERSION, INDEX_READ | TWO_BYTES, 0])
}

/// Decodes the header of a reply to an extended request.
pub fn take_reply(bytes: &mut &[u8]) -> Option<(Said, Postponed)> {
    match *bytes.split_off_first()? & !HAS_TRAILER {
        PARTIAL => Some((Said::Done, Coded::take(bytes)?)),
        said => Some((Said::take(&mut &[said][..])?, Postponed::new())),
    }
}

/// The server that a snapshot's state records, if any.
#[must_use]
pub fn recorded_server(state: &[u8]) -> Option<&[u8]> {
    let (&len, front) = state.strip_suffix(SERVER_TAG)?.split_last()?;
    front.get(front.len().checked_sub(len.into())?..)
}

pub(crate) fn put_recorded_server(name: &[u8], out: &mut Vec<u8>) {
    if let Ok(len) = u8::try_from(name.len()) {
        out.extend([name, &[len], SERVER_TAG].concat());
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Basic(Ask),
    ContinueRead,
    IndexRead,
    RecordServer,
}

/// Decodes the header of any request: its kind, whether it is extended, and its head.
pub(crate) fn take_request(bytes: &mut &[u8]) -> Option<(Kind, bool, Head)> {
    bytes.split_off_first().filter(|&&version| version == VERSION)?;
    let extended = match **bytes {
        [kind @ TWO_BYTES..=u8::MAX, 0, ..] => Some(kind - TWO_BYTES),
        _ => None,
    };
    let kind = match extended {
        Some(CONTINUE_READ) => bytes.split_off(..2).map(|_| Kind::ContinueRead)?,
        Some(INDEX_READ) => bytes.split_off(..2).map(|_| Kind::IndexRead)?,
        Some(RECORD_SERVER) => bytes.split_off(..2).map(|_| Kind::RecordServer)?,
        _ => Kind::Basic(Ask::take(bytes)?),
    };
    Some((kind, extended.is_some(), Head::take(bytes)?))
}
