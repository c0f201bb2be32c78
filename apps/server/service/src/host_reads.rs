//! Lets a proxy check that a majority has read the same host files. The formats are internal to this workspace.
//!
//! After a step that has read from the host, the server's hash of calls becomes its *host hash*. It covers all host
//! files so far. Each frame ends with a [`Stamp`], and a member tells whether it has had the stamp's hash too.
//!
//! ```text
//! stamp:    a data record of connection 0, with log index 8 · host hash 8
//! question: "SRV" · version 1 · kind 7 · host hashes of 8 bytes      reply: code 1 · whether it has had them all 1
//! ```
//!
//! No connection has the number 0, so a proxy of release 0.2.0 ignores stamps. Only a server that was started under
//! version 3 of the service has them, because an earlier runtime reads the host without asking its node.

use std::collections::VecDeque;

use crate::wire::{Code, Put, Record, Take};

const QUESTION: &[u8] = b"SRV\x01\x07";

/// The most hashes in a question.
pub const ASKED_MAX: usize = 256;

/// The hashes that a node remembers. A proxy that falls further behind resets its connections.
const KEPT_MAX: usize = 16_384;

/// The host files on which a frame may depend.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Stamp {
    /// The log index of the frame. Ask a member that has applied it.
    pub index: u64,
    /// The host hash of the node that sent the frame.
    pub hash: u64,
}

impl Stamp {
    /// The bytes of its record.
    pub(crate) const LEN: usize = 29;

    pub(crate) fn put(self, to: &mut Vec<u8>) {
        Record::Data(0, [self.index, self.hash].map(u64::to_be_bytes).as_flattened()).put(to);
    }

    /// The stamp among the records of a frame.
    #[must_use]
    pub fn of(mut records: &[u8]) -> Option<Self> {
        loop {
            if let Record::Data(0, mut bytes) = Record::take(&mut records)? {
                return Some(Self { index: bytes.u64()?, hash: bytes.u64()? });
            }
        }
    }
}

/// The read that asks a member about up to [`ASKED_MAX`] host hashes.
#[must_use]
pub fn question(hashes: &[u64]) -> Vec<u8> {
    let mut request = QUESTION.to_vec();
    hashes.iter().for_each(|&hash| request.put_u64(hash));
    request
}

/// Whether this reply to a [`question`] confirms all its hashes.
#[must_use]
pub fn confirms(reply: &[u8]) -> bool {
    matches!(Code::split(reply), Some((Code::Done, [1])))
}

/// The last host hashes, newest first. They are replicated state.
#[derive(Debug, Default)]
pub(crate) struct HostHashes(VecDeque<u64>);

impl HostHashes {
    pub(crate) fn push(&mut self, hash: u64) {
        self.0.truncate(KEPT_MAX - 1);
        self.0.push_front(hash);
    }

    pub(crate) fn newest(&self) -> Option<u64> {
        self.0.front().copied()
    }

    /// Returns `None` unless the request is a [`question`].
    pub(crate) fn answer(&self, request: &[u8]) -> Option<bool> {
        let (hashes, rest) = request.strip_prefix(QUESTION)?.as_chunks();
        (rest.is_empty() && hashes.len() <= ASKED_MAX)
            .then(|| hashes.iter().all(|&hash| self.0.contains(&u64::from_be_bytes(hash))))
    }

    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        to.put_list(&self.0, |to, &hash| to.put_u64(hash));
    }

    pub(crate) fn take(from: &mut &[u8]) -> Option<Self> {
        from.list(Take::u64).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_is_a_record_that_a_client_cannot_imitate() {
        let bytes: &[u8; Stamp::LEN] =
            b"\x02\0\0\0\0\0\0\0\0\0\0\0\x10\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x09";
        let (stamp, mut records) = (Stamp { index: 5, hash: 9 }, Vec::new());
        Record::Data(1, bytes).put(&mut records);
        assert_eq!(Stamp::of(&records), None);
        stamp.put(&mut records);
        assert!(records.ends_with(bytes));
        assert_eq!(Stamp::of(&records), Some(stamp));
    }

    #[test]
    fn only_remembered_hashes_are_confirmed() {
        let mut hashes = HostHashes::default();
        (0..=KEPT_MAX as u64).for_each(|hash| hashes.push(hash));
        assert_eq!(hashes.answer(&question(&[1, 7])), Some(true));
        assert_eq!(hashes.answer(&question(&[7, 0])), Some(false));
        assert_eq!(hashes.answer(&question(&[1; ASKED_MAX + 1])), None);
        assert_eq!(hashes.answer(b"SRV\x01\x07\0"), None);
    }
}
