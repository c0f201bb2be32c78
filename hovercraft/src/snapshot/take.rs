//! Taking a snapshot: the state that both halves capture for its reader.

use core::fmt;
use core::hash::Hasher;
use std::sync::{Mutex, PoisonError};

use r2p2::service::{NextPiece, Pieces, Snapshot};
use raft_core::ids::LogIndex;
use siphasher::sip::SipHasher13;

use super::reader::kept_len_max;
use super::{BLOCK, RESTORES, SnapshotHead, UPLOADED};
use crate::application::kept::{KeptReplies, KeptResult};
use crate::restore::Restores;
use crate::table::{Frozen, Slot, Table};

/// The network half's part: goes through the ring to the application half, which is at its index by then (P1).
#[derive(Clone, Debug)]
pub struct Start {
    /// The requester's stream number.
    pub stream: u64,
    head: SnapshotHead,
    table: Frozen,
}

/// A snapshot: an independent reader of both halves' state at one index. Read it on a background thread.
pub struct Taken {
    /// The requester's stream number.
    pub stream: u64,
    pieces: Pieces<Parts>,
}

/// What there is to read.
struct Parts {
    head: SnapshotHead,
    /// Released once it has been read, so that writes to the table no longer copy pages.
    table: Option<Frozen>,
    kept: KeptReplies,
    /// A restore ends all sessions, so a backup needs no bytes of their replies.
    is_backup: bool,
    /// Never locked. The mutex only makes the owner of an application half `Sync`.
    service: Mutex<Box<dyn Snapshot>>,
    stage: Stage,
    hasher: SipHasher13,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    Front,
    /// The next slot.
    Kept(usize),
    /// The next chunk of an upload.
    Upload(usize),
    Service,
    Hash,
    End,
}

impl Start {
    pub(crate) fn new(stream: u64, head: SnapshotHead, table: &mut Table) -> Self {
        Self { stream, head, table: table.freeze() }
    }

    /// Whether it was taken after a service panic (P4).
    pub(crate) fn is_after_panic(&self) -> bool {
        self.head.panicked.is_some()
    }

    /// The network half knows only up to where nothing was executed since.
    pub(crate) fn panicked_over(&mut self, index: LogIndex) {
        self.head.panicked = Some(index);
    }

    pub(crate) fn taken(self, kept: KeptReplies, service: Box<dyn Snapshot>) -> Taken {
        let Self { stream, head, table } = self;
        let parts = Parts {
            head,
            table: Some(table),
            kept,
            is_backup: false,
            service: Mutex::new(service),
            stage: Stage::Front,
            hasher: SipHasher13::new(),
        };
        Taken { stream, pieces: Pieces::new(parts) }
    }
}

impl Taken {
    /// Its cluster and log position.
    #[must_use]
    pub fn head(&self) -> &SnapshotHead {
        &self.pieces.source().head
    }

    /// Leaves out what only a replica needs, because it can contain deleted data: the record of restores with its
    /// upload, the bytes of stored replies, and the service's history. Call it before the first read.
    pub fn make_backup(&mut self) {
        let parts = self.pieces.source_mut();
        if let Some(table) = &mut parts.table {
            *table.restores() = Restores::default();
        }
        parts.is_backup = true;
        parts.service.get_mut().unwrap_or_else(PoisonError::into_inner).make_backup();
    }
}

impl NextPiece for Parts {
    fn next_piece(&mut self, piece: &mut Vec<u8>) -> bool {
        while piece.is_empty() {
            match self.stage {
                Stage::Front => {
                    self.head.write(piece);
                    let image = self.table.as_ref().map(Frozen::image).unwrap_or_default();
                    let len = u64::try_from(image.len()).unwrap_or(u64::MAX);
                    piece.extend(len.to_be_bytes());
                    piece.extend(image);
                    self.stage = Stage::Kept(0);
                }
                Stage::Kept(next) => self.stage_kept(next, piece),
                Stage::Upload(next) => self.stage_upload(next, piece),
                Stage::Service => self.stage_service(piece),
                Stage::Hash => {
                    piece.extend(self.hasher.finish().to_be_bytes());
                    self.stage = Stage::End;
                    return true;
                }
                Stage::End => return false,
            }
        }
        self.hasher.write(piece);
        true
    }
}

impl Parts {
    #[allow(clippy::expect_used, reason = "P2: without it a node would repeat what was done")]
    fn stage_kept(&mut self, next: usize, piece: &mut Vec<u8>) {
        let Some(index) = self.table.as_ref().and_then(|table| table.index_at(next)) else {
            let restores = self.table.as_mut().map(|table| &*table.restores());
            if let Some(restores) = restores.filter(|it| **it != Restores::default()) {
                piece.push(RESTORES);
                piece.extend(
                    restores.to_words().as_flattened().iter().flat_map(|it| it.to_be_bytes()),
                );
            }
            self.kept = KeptReplies::default();
            self.stage = Stage::Upload(0);
            return;
        };
        self.stage = Stage::Kept(next + 1);
        if index == LogIndex::ZERO {
            return;
        }
        let number = u32::try_from(next).unwrap_or(u32::MAX);
        let slot = Slot::from_u32(number);
        let kept = self.kept.get(slot).filter(|kept| kept.index == index);
        let kept = kept.expect("P2: every entry up to the index was handed over before");
        // The limits may have been lowered since the reply was kept.
        let limits = &self.head.point.configuration.data.limits;
        let len_max = if self.is_backup { 0 } else { kept_len_max(slot, limits) };
        let (result, bytes) = if kept.bytes.len() as u64 <= len_max {
            (kept.result, &kept.bytes[..])
        } else {
            (KeptResult::NotKept, &[][..])
        };
        let (result, mut number_of_it) = result.to_wire();
        if number_of_it == 0 {
            number_of_it = self.table.as_ref().map_or(0, |table| table.fingerprint(slot));
        }
        let out = piece;
        out.push(1);
        out.extend(number.to_be_bytes());
        out.extend(index.to_wire().to_be_bytes());
        out.extend(kept.reported.to_be_bytes());
        out.push(result);
        out.extend(u64::to_be_bytes(number_of_it));
        out.extend(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
        out.extend(bytes);
    }

    fn stage_upload(&mut self, next: usize, piece: &mut Vec<u8>) {
        let upload = self.table.as_mut().and_then(|table| table.restores().upload.as_ref());
        if let Some(chunk) = upload.and_then(|upload| upload.backup.chunk(next)) {
            piece.push(UPLOADED);
            piece.extend(u32::try_from(chunk.len()).unwrap_or(u32::MAX).to_be_bytes());
            piece.extend(chunk);
            self.stage = Stage::Upload(next + 1);
        } else {
            piece.push(0);
            (self.table, self.stage) = (None, Stage::Service);
        }
    }

    fn stage_service(&mut self, piece: &mut Vec<u8>) {
        piece.resize(4 + BLOCK, 0);
        let service = self.service.get_mut().unwrap_or_else(PoisonError::into_inner);
        let len = service.read(&mut piece[4..]);
        piece.truncate(4 + len);
        let len_bytes = u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes();
        piece[..4].copy_from_slice(&len_bytes);
        if len == 0 {
            self.stage = Stage::Hash;
        }
    }
}

impl Snapshot for Taken {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        self.pieces.read(buffer)
    }
}

impl fmt::Debug for Taken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Taken").field("stream", &self.stream).finish_non_exhaustive()
    }
}
