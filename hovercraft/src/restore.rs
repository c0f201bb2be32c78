//! Restoring a backup into a running cluster: the replicated state, and the entries that change it (design HC31).
//!
//! ```text
//!   Begin ── Chunk ... Chunk ── Commit      every node loads the uploaded backup at this entry
//!                            └─ Cancel, another Begin, or an hour without a chunk
//! ```
//!
//! The backup travels in the log. Replication, snapshots, replays and observers therefore need no other source for it.
//! The body of an entry is, big endian: `kind 1 · upload ID 8 · first 8 · second 8 · bytes`.
//!
//! Invariants:
//! - U1. Only entries and log time change this state, so all nodes hold the same bytes at one index.
//! - U2. A commit consumes its upload, so a repeated or late entry restores nothing.
//! - U3. A new upload ends the previous one, so a late commit of an interrupted command has no effect.

use core::fmt;
use core::time::Duration;
use std::sync::Arc;

use r2p2::service::{NextPiece, Pieces, Snapshot};

use crate::log_time::micros;

/// The bytes of an entry's body before those of the backup.
pub(crate) const HEAD_LEN: usize = 25;

/// The most bytes of a backup in one entry.
pub(crate) const CHUNK_MAX: usize = 128 << 10;

/// An upload is dropped after this much log time without a chunk.
const UPLOAD_EXPIRY: Duration = Duration::from_secs(3_600);

const BEGIN: u8 = 1;
const CHUNK: u8 = 2;
const COMMIT: u8 = 3;
const CANCEL: u8 = 4;

/// What an operator asks of the leader. `id` names one upload, and the operator chooses it at random.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Operation {
    /// Starts an upload, in place of any other.
    Begin {
        /// The upload.
        id: u64,
        /// The hash at the end of the backup.
        hash: u64,
        /// The backup's length in bytes.
        len: u64,
    },
    /// Continues an upload. It has no effect unless it starts at the end of the bytes so far.
    Chunk {
        /// The upload.
        id: u64,
        /// The position of the bytes in the backup.
        offset: u64,
        /// At most [`Replica::restore_chunk_max`](crate::replica::Replica::restore_chunk_max).
        bytes: Vec<u8>,
    },
    /// Makes the leader order no write for some seconds. It has no entry.
    Hold {
        /// The upload.
        id: u64,
    },
    /// Replaces the service's state with a complete upload.
    Commit {
        /// The upload.
        id: u64,
        /// The index at which the operator has saved the state. The leader refuses if a write may follow it.
        saved: Option<u64>,
    },
    /// Drops an upload.
    Cancel {
        /// The upload.
        id: u64,
    },
}

impl Operation {
    /// The upload that it concerns.
    #[must_use]
    pub fn id(&self) -> u64 {
        match *self {
            Self::Begin { id, .. }
            | Self::Chunk { id, .. }
            | Self::Hold { id }
            | Self::Commit { id, .. }
            | Self::Cancel { id } => id,
        }
    }

    /// The body of its entry, if it has one.
    pub(crate) fn body(&self) -> Option<Vec<u8>> {
        let (kind, first, second, bytes) = match *self {
            Self::Begin { hash, len, .. } => (BEGIN, hash, len, &[][..]),
            Self::Chunk { offset, ref bytes, .. } => (CHUNK, offset, 0, &bytes[..]),
            Self::Commit { saved, .. } => (COMMIT, saved.unwrap_or(0), 0, &[][..]),
            Self::Cancel { .. } => (CANCEL, 0, 0, &[][..]),
            Self::Hold { .. } => return None,
        };
        let numbers = [self.id(), first, second].map(u64::to_be_bytes);
        Some([&[kind][..], numbers.as_flattened(), bytes].concat())
    }
}

/// The bytes of a backup, or their beginning. A clone shares them.
#[derive(Clone, Default, Eq, PartialEq)]
pub struct Backup {
    chunks: Vec<Arc<[u8]>>,
    len: u64,
}

impl Backup {
    /// The number of bytes so far.
    #[must_use]
    pub fn received(&self) -> u64 {
        self.len
    }

    /// Reads the bytes.
    #[must_use]
    pub fn reader(&self) -> impl Snapshot + use<> {
        Pieces::new(Chunks(self.chunks.clone().into_iter()))
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Self {
        Self { chunks: bytes.chunks(CHUNK_MAX).map(Arc::from).collect(), len: bytes.len() as u64 }
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        self.chunks.concat()
    }

    pub(crate) fn chunk(&self, number: usize) -> Option<&[u8]> {
        self.chunks.get(number).map(|chunk| &**chunk)
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup").field("len", &self.len).finish_non_exhaustive()
    }
}

struct Chunks(std::vec::IntoIter<Arc<[u8]>>);

impl NextPiece for Chunks {
    fn next_piece(&mut self, piece: &mut Vec<u8>) -> bool {
        self.0.next().map(|chunk| piece.extend_from_slice(&chunk)).is_some()
    }
}

/// A backup that is being uploaded, or that waits for its commit.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Upload {
    /// As in [`Operation::Begin`].
    pub id: u64,
    /// As in [`Operation::Begin`].
    pub hash: u64,
    /// As in [`Operation::Begin`].
    pub len: u64,
    /// The index of the entry that began it.
    pub began: u64,
    /// The bytes so far.
    pub backup: Backup,
    touched_us: u64,
}

impl Upload {
    /// Adds bytes, unless there are none or too many. Returns whether it did.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> bool {
        let fits = !bytes.is_empty()
            && bytes.len() <= CHUNK_MAX
            && bytes.len() as u64 <= self.len - self.backup.len;
        if fits {
            self.backup.len += bytes.len() as u64;
            self.backup.chunks.push(bytes.into());
        }
        fits
    }
}

/// A restore that has happened.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Restored {
    /// [`Upload::id`].
    pub id: u64,
    /// [`Upload::hash`].
    pub hash: u64,
    /// [`Upload::began`].
    pub began: u64,
    /// The index of its commit.
    pub index: u64,
    /// The index at which the operator has saved the previous state, or 0.
    pub saved: u64,
}

/// The cluster's record of restores. It is part of the replicated tables.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Restores {
    /// The current upload.
    pub upload: Option<Upload>,
    /// The last restore.
    pub last: Option<Restored>,
}

impl Restores {
    /// The length of [`Self::to_words`].
    pub(crate) const WORDS: usize = 10;

    /// Applies an entry. Returns the backup if the entry commits it. A malformed entry has no effect.
    pub(crate) fn apply(&mut self, index: u64, now_us: u64, body: &[u8]) -> Option<Backup> {
        let ([kind, numbers @ ..], bytes) = body.split_first_chunk::<HEAD_LEN>()?;
        let [id, first, second] =
            core::array::from_fn(|at| u64::from_be_bytes(numbers.as_chunks().0[at]));
        match (*kind, self.upload.as_mut().filter(|upload| upload.id == id)) {
            (BEGIN, None) => {
                let (hash, len, backup) = (first, second, Backup::default());
                self.upload =
                    Some(Upload { id, hash, len, began: index, backup, touched_us: now_us }); // U3
            }
            (CHUNK, Some(upload)) if first == upload.backup.len => {
                upload.push(bytes);
                upload.touched_us = now_us;
            }
            (COMMIT, Some(upload)) if upload.backup.len == upload.len => {
                let Upload { hash, began, backup, .. } = self.upload.take()?; // U2
                self.last = Some(Restored { id, hash, began, index, saved: first });
                return Some(backup);
            }
            (CANCEL, Some(_)) => self.upload = None,
            _ => {}
        }
        None
    }

    /// Drops an abandoned upload. Returns the log time up to which the current one is kept.
    pub(crate) fn expire(&mut self, now_us: u64) -> u64 {
        let end = |upload: &Upload| upload.touched_us.saturating_add(micros(UPLOAD_EXPIRY));
        self.upload.take_if(|upload| now_us > end(upload));
        self.upload.as_ref().map_or(u64::MAX, end)
    }

    /// All but the upload's bytes, for a snapshot. An absent part is zeros.
    pub(crate) fn to_words(&self) -> [[u64; Self::WORDS / 2]; 2] {
        let upload =
            self.upload.as_ref().map(|it| [it.began, it.id, it.hash, it.len, it.touched_us]);
        let last = self.last.map(|it| [it.began, it.id, it.hash, it.index, it.saved]);
        [upload.unwrap_or_default(), last.unwrap_or_default()]
    }

    /// The inverse of [`Self::to_words`].
    pub(crate) fn from_words([upload, last]: [[u64; Self::WORDS / 2]; 2]) -> Self {
        let ([began, id, hash, len, touched_us], backup) = (upload, Backup::default());
        let upload = (began > 0).then_some(Upload { id, hash, len, began, backup, touched_us });
        let [began, id, hash, index, saved] = last;
        Self { upload, last: (began > 0).then_some(Restored { id, hash, began, index, saved }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMIT_7: Operation = Operation::Commit { id: 7, saved: Some(3) };

    fn apply(restores: &mut Restores, operation: &Operation) -> Option<Backup> {
        restores.apply(5, 0, &operation.body().unwrap())
    }

    fn chunk(offset: u64, bytes: &[u8]) -> Operation {
        Operation::Chunk { id: 7, offset, bytes: bytes.to_vec() }
    }

    fn uploaded() -> Restores {
        let (mut restores, begin) =
            (Restores::default(), Operation::Begin { id: 7, hash: 9, len: 4 });
        // Repeated, early and overlong chunks have no effect, and neither has an early commit.
        let (ab, cd) = (chunk(0, b"ab"), chunk(2, b"cd"));
        for operation in [&begin, &cd, &ab, &ab, &begin, &COMMIT_7, &chunk(2, b"cde"), &cd] {
            assert_eq!(apply(&mut restores, operation), None);
        }
        restores
    }

    #[test]
    fn an_entry_has_the_documented_bytes() {
        let bytes = b"\x02\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\0ab";
        assert_eq!(chunk(258, b"ab").body().unwrap(), bytes);
    }

    #[test]
    fn u2_a_complete_upload_is_committed_once() {
        let (mut restores, mut bytes) = (uploaded(), [0; 5]);
        assert_eq!(apply(&mut restores, &COMMIT_7).unwrap().reader().read(&mut bytes), 4);
        assert_eq!(&bytes, b"abcd\0");
        assert_eq!(restores.last, Some(Restored { id: 7, hash: 9, began: 5, index: 5, saved: 3 }));
        assert_eq!(apply(&mut restores, &COMMIT_7), None);
        assert_eq!(Restores::from_words(restores.to_words()), restores);
    }

    #[test]
    fn u3_an_upload_ends_with_another_a_cancellation_or_its_expiry() {
        for end in [Operation::Begin { id: 8, hash: 9, len: 4 }, Operation::Cancel { id: 7 }] {
            let mut restores = uploaded();
            apply(&mut restores, &end);
            assert_eq!(apply(&mut restores, &COMMIT_7), None);
        }
        let mut restores = uploaded();
        assert_eq!(restores.expire(3_600_000_000), 3_600_000_000);
        assert_eq!((restores.expire(3_600_000_001), restores.upload), (u64::MAX, None));
    }
}
