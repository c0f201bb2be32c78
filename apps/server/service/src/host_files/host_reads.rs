//! Lets a proxy check that a majority has read the same host files. The formats are internal to this workspace.
//!
//! After a step that has read from the host, the server's hash of calls becomes its *host hash*. It covers all host
//! files so far. Each frame ends with a [`Stamp`], and a member tells whether it has had the stamp's hash too.
//!
//! The proxy sends the last stamp that it has released back through the log. A node that has not had its hash is
//! *contradicted*: it has read other files than the majority did, so it must never be part of a later majority. It adds a
//! random salt to all that it is compared by, and so does each copy of its state.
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
    pub const LEN: usize = 29;

    /// Appends its record.
    pub fn put(self, to: &mut Vec<u8>) {
        Record::Data(0, [self.index, self.hash].map(u64::to_be_bytes).as_flattened()).put(to);
    }

    /// The stamp among the records of a frame.
    #[must_use]
    pub fn of(mut records: &[u8]) -> Option<Self> {
        loop {
            if let Some(stamp) = Self::in_record(&Record::take(&mut records)?) {
                return Some(stamp);
            }
        }
    }

    /// Returns `None` unless the record is a stamp.
    #[must_use]
    pub fn in_record(record: &Record<'_>) -> Option<Self> {
        let Record::Data(0, mut bytes) = *record else { return None };
        Some(Self { index: bytes.u64()?, hash: bytes.u64()? })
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

#[derive(Clone, Copy, Debug)]
struct Contradiction {
    /// The cluster in which it was found.
    cluster: u64,
    salt: u64,
}

impl Contradiction {
    fn new(cluster: u64) -> Self {
        Self { cluster, salt: rand::random::<u64>() | 1 }
    }
}

/// The last host hashes. They are replicated state.
#[derive(Debug, Default)]
pub(crate) struct HostHashes {
    /// Newest first, each with the index of its step.
    kept: VecDeque<Stamp>,
    contradiction: Option<Contradiction>,
}

impl HostHashes {
    pub(crate) fn push(&mut self, index: u64, hash: u64) {
        self.kept.truncate(KEPT_MAX - 1);
        self.kept.push_front(Stamp { index, hash });
    }

    /// 0 unless this state is contradicted.
    pub(crate) fn salt(&self) -> u64 {
        self.contradiction.map_or(0, |it| it.salt)
    }

    /// The hash for new stamps.
    pub(crate) fn newest(&self) -> Option<u64> {
        self.contradiction.map(|it| it.salt).or(self.kept.front().map(|it| it.hash))
    }

    fn has(&self, hash: u64) -> bool {
        self.kept.iter().any(|it| it.hash == hash)
    }

    /// Takes a stamp that a majority has confirmed. Returns whether it is the first to contradict this state.
    pub(crate) fn check(&mut self, cluster: u64, released: Stamp) -> bool {
        let may_be_dropped =
            self.kept.get(KEPT_MAX - 1).is_some_and(|it| it.index >= released.index);
        let is_first = self.contradiction.is_none() && !may_be_dropped && !self.has(released.hash);
        if is_first {
            self.contradiction = Some(Contradiction::new(cluster));
        }
        is_first
    }

    /// An operator who restores a backup of a contradicted state has accepted that state.
    pub(crate) fn enter_cluster(&mut self, cluster: u64) {
        self.contradiction.take_if(|it| it.cluster != cluster);
    }

    /// The same for a restore into the running cluster, whose ID stays.
    pub(crate) fn accept(&mut self) {
        self.contradiction = None;
    }

    /// Returns `None` unless the request is a [`question`].
    pub(crate) fn answer(&self, request: &[u8]) -> Option<bool> {
        let (hashes, rest) = request.strip_prefix(QUESTION)?.as_chunks();
        let has_all = || hashes.iter().all(|&hash| self.has(u64::from_be_bytes(hash)));
        (rest.is_empty() && hashes.len() <= ASKED_MAX)
            .then(|| self.contradiction.is_none() && has_all())
    }

    pub(crate) fn put(&self, to: &mut Vec<u8>) {
        let put_pair =
            |to: &mut Vec<u8>, pair: [u64; 2]| pair.into_iter().for_each(|it| to.put_u64(it));
        to.put_list(&self.kept, |to, it| put_pair(to, [it.index, it.hash]));
        put_pair(to, self.contradiction.map_or([0; 2], |it| [it.cluster, it.salt]));
    }

    pub(crate) fn take(from: &mut &[u8]) -> Option<Self> {
        let kept = from.list(|from| Some(Stamp { index: from.u64()?, hash: from.u64()? }))?;
        let (cluster, salt) = (from.u64()?, from.u64()?);
        Some(Self { kept, contradiction: (salt != 0).then(|| Contradiction::new(cluster)) })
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
        (0..=KEPT_MAX as u64).for_each(|hash| hashes.push(hash, hash));
        assert_eq!(hashes.answer(&question(&[1, 7])), Some(true));
        assert_eq!(hashes.answer(&question(&[7, 0])), Some(false));
        assert_eq!(hashes.answer(&question(&[1; ASKED_MAX + 1])), None);
        assert_eq!(hashes.answer(b"SRV\x01\x07\0"), None);
    }

    #[test]
    fn a_contradicted_state_and_its_copy_agree_with_nobody_until_a_restore() {
        let mut hashes = HostHashes::default();
        (0..=KEPT_MAX as u64).for_each(|hash| hashes.push(hash, hash));
        assert!(!hashes.check(1, Stamp { index: 9, hash: 7 }));
        assert!(!hashes.check(1, Stamp { index: 1, hash: 0 }), "that hash was dropped");
        assert!(hashes.check(1, Stamp { index: 9, hash: u64::MAX }));
        let mut bytes = Vec::new();
        hashes.put(&mut bytes);
        let mut copy = HostHashes::take(&mut &bytes[..]).unwrap();
        copy.enter_cluster(1);
        assert!(![0, hashes.salt()].contains(&copy.salt()) && copy.newest() != hashes.newest());
        assert_eq!(copy.answer(&question(&[7])), Some(false));
        copy.enter_cluster(2);
        assert_eq!((copy.salt(), copy.answer(&question(&[7]))), (0, Some(true)));
        hashes.accept();
        assert_eq!((hashes.salt(), hashes.newest()), (0, copy.newest()));
    }
}
