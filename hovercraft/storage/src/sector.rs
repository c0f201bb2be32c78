//! The sector format. Each sector identifies its write, because sectors can reach the disk in any order.
//!
//! Invariants:
//! - S1. A write covers whole blocks of one file, so it never touches a block that an earlier write made durable.
//! - S2. A sector is valid at only one position in one incarnation's log. Leftovers in a reused file identify an
//!   earlier write.
//! - S3. A sector's padding ends with the number of bytes before its write that were not synced when the write started.
//!   A write without such padding starts only when all earlier ones are synced. Earlier releases pad with zeros.

use planted::Plant;

use crate::identity::Identity;

/// The number of bytes that a disk may write as a unit, and therefore corrupt as a unit.
pub const BLOCK: usize = 4_096;

/// The number of bytes that a disk writes atomically.
pub(crate) const SECTOR: usize = 512;

/// The record bytes in a sector.
pub(crate) const PAYLOAD: usize = SECTOR - 16;

/// The offset in a sector of the count of unsynced bytes (S3).
const UNSYNCED_AT: usize = PAYLOAD - 4;

const BEGINS: u32 = 1 << 31;
const ENDS: u32 = 1 << 30;

/// The description of a write that each of its sectors carries.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Extent {
    /// The write's position, in bytes from the start of file 0.
    pub(crate) position: u64,
    /// Bytes of records.
    pub(crate) len: usize,
    /// Whether the write starts a batch, and whether it ends one.
    pub(crate) begins: bool,
    pub(crate) ends: bool,
}

impl Extent {
    /// The write's size on disk (S1).
    pub(crate) fn bytes(&self) -> usize {
        (self.len.div_ceil(PAYLOAD).max(1) * SECTOR).next_multiple_of(BLOCK)
    }

    /// Where the next write begins.
    pub(crate) fn end(&self) -> u64 {
        self.position + self.bytes() as u64
    }

    /// The bytes that the write needs only to fill its last block.
    pub(crate) fn padding(&self) -> u64 {
        (self.bytes() - (self.len * SECTOR).div_ceil(PAYLOAD)) as u64
    }

    /// Whether the write may start before the earlier ones are synced (S3).
    pub(crate) fn can_overlap(&self) -> bool {
        self.counts_unsynced(self.end() - SECTOR as u64)
    }

    /// Whether the sector at `at` has padding for the count of unsynced bytes.
    fn counts_unsynced(&self, at: u64) -> bool {
        let sectors_before = (at - self.position) / SECTOR as u64;
        self.len as u64 <= sectors_before * PAYLOAD as u64 + UNSYNCED_AT as u64
    }

    /// The position up to which the log was synced when this write started, if its sector at `at` tells (S3).
    pub(crate) fn synced_before(&self, at: u64, sector: &[u8]) -> Option<u64> {
        if !self.can_overlap() {
            return Some(self.position);
        }
        let count = sector[UNSYNCED_AT..].first_chunk().filter(|_| self.counts_unsynced(at))?;
        Some(self.position.saturating_sub(u32::from_be_bytes(*count).into()))
    }

    /// Encodes `records` as the sectors of this write, replacing the contents of `out`. The log is durable up to the
    /// position `synced`.
    pub(crate) fn write(
        &self,
        identity: &Identity,
        records: &[u8],
        synced: u64,
        out: &mut Vec<u8>,
    ) {
        let unsynced = u32::try_from(self.position - synced).unwrap_or(u32::MAX);
        assert!(unsynced == 0 || self.can_overlap(), "S3");
        assert!(records.len() == self.len && self.len < ENDS as usize, "a write fits a file");
        let flags = if self.begins { BEGINS } else { 0 } | if self.ends { ENDS } else { 0 };
        let word = u32::try_from(self.len).unwrap_or(0) | flags;
        out.clear();
        let mut pieces = records.chunks(PAYLOAD);
        for at in (self.position..self.end()).step_by(SECTOR) {
            let (mut sector, piece) = ([0; SECTOR], pieces.next().unwrap_or_default());
            sector[..piece.len()].copy_from_slice(piece);
            if self.counts_unsynced(at) {
                sector[UNSYNCED_AT..PAYLOAD].copy_from_slice(&unsynced.to_be_bytes());
            }
            sector[PAYLOAD..PAYLOAD + 8].copy_from_slice(&self.position.to_be_bytes());
            sector[PAYLOAD + 8..SECTOR - 4].copy_from_slice(&word.to_be_bytes());
            let sum = checksum(identity, at, &sector[..SECTOR - 4]);
            sector[SECTOR - 4..].copy_from_slice(&sum.to_be_bytes());
            out.extend_from_slice(&sector);
        }
    }

    /// The write that the sector read at `at` belongs to. `None` if the sector is not valid there (S2).
    pub(crate) fn of(identity: &Identity, at: u64, sector: &[u8]) -> Option<Self> {
        let (summed, sum) = sector.split_last_chunk()?;
        let (front, word) = summed.split_last_chunk()?;
        let (word, mut position) =
            (u32::from_be_bytes(*word), u64::from_be_bytes(*front.last_chunk()?));
        let file = at - at % identity.file_bytes;
        if planted::is(Plant::Hc15Old) {
            position = file + position % identity.file_bytes;
        }
        let len = (word & (ENDS - 1)) as usize;
        let extent = Self { position, len, begins: word & BEGINS != 0, ends: word & ENDS != 0 };
        let is_here = (file..=at).contains(&position)
            && position.is_multiple_of(BLOCK as u64)
            && (at + 1..=file + identity.file_bytes).contains(&extent.end());
        (is_here && checksum(identity, at, summed) == u32::from_be_bytes(*sum)).then_some(extent)
    }
}

fn checksum(identity: &Identity, at: u64, bytes: &[u8]) -> u32 {
    let at = if planted::is(Plant::Hc15Old) { at % identity.file_bytes } else { at };
    let mut summed = [0; 16 + SECTOR - 4];
    summed[..8].copy_from_slice(&identity.incarnation.to_wire().to_be_bytes());
    summed[8..16].copy_from_slice(&at.to_be_bytes());
    summed[16..].copy_from_slice(bytes);
    crc32fast::hash(&summed)
}
