//! A sequential snapshot parser. It counts and hashes the bytes, and checks each length against its limit.

use core::hash::Hasher;

use r2p2::opening::OPENING_REPLY_LEN;
use r2p2::service::Snapshot;
use raft_core::ids::LogIndex;
use siphasher::sip::SipHasher13;

use super::{AFTER_PANIC, BLOCK, MAGIC, RESTORES, SnapshotError, SnapshotHead, UPLOADED};
use crate::application::kept::{Kept, KeptResult};
use crate::limits::Limits;
use crate::restore::{CHUNK_MAX, Restores};
use crate::table::{Slot, Table};
use crate::wire::configuration::CONFIGURATION_MAX;

/// A head is never longer.
const HEAD_MAX: usize = 5 * 8 + CONFIGURATION_MAX;

/// The longest reply that a snapshot may have in this slot.
pub(super) fn kept_len_max(slot: Slot, limits: &Limits) -> u64 {
    let most = if Table::keeps_reply(slot, limits) { limits.reply_keep_max } else { 0 };
    // The answer to an opening is kept everywhere.
    u64::from(most).max(OPENING_REPLY_LEN as u64)
}

/// Counts and hashes what it reads.
pub(super) struct Reader<'a> {
    stream: &'a mut dyn Snapshot,
    pub(super) read: u64,
    /// What the bytes begin with.
    pub(super) magic: [u8; 8],
    /// `None` if another thread computes the hash.
    pub(super) hasher: Option<SipHasher13>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(stream: &'a mut dyn Snapshot) -> Self {
        Self { stream, read: 0, magic: [0; 8], hasher: Some(SipHasher13::new()) }
    }

    pub(super) fn head(&mut self) -> Result<SnapshotHead, SnapshotError> {
        self.magic = self.array()?;
        let panicked = match self.magic {
            MAGIC => None,
            AFTER_PANIC => Some(LogIndex::from_wire(u64::from_be_bytes(self.array()?))),
            _ => return Err(SnapshotError::Unreadable(self.read)),
        };
        let len = u64::from(u32::from_be_bytes(self.array()?));
        let head = self.bytes(len, HEAD_MAX as u64)?;
        let head = SnapshotHead::read(&head).ok_or(SnapshotError::Unreadable(self.read))?;
        Ok(SnapshotHead { panicked, ..head })
    }

    /// `seed` as in [`Table::new`].
    pub(super) fn table(&mut self, limits: &Limits, seed: u64) -> Result<Table, SnapshotError> {
        let len = u64::from_be_bytes(self.array()?);
        let image = self.bytes(len, Table::image_len_max(limits))?;
        Ok(Table::restore(&image, limits, seed)?)
    }

    /// P2. Hands each kept reply to `keep`, and gives the table the fingerprints of their bodies and its restores.
    pub(super) fn kept(
        &mut self,
        table: &mut Table,
        limits: &Limits,
        mut keep: impl FnMut(Slot, Kept),
    ) -> Result<(), SnapshotError> {
        let used = table.slot_indexes().zip(0..).filter(|(index, _)| *index > LogIndex::ZERO);
        let mut fingerprints = Vec::new();
        for (index, number) in used {
            let named = self.array()? == [1] && u32::from_be_bytes(self.array()?) == number;
            self.check(named)?;
            let said = u64::from_be_bytes(self.array()?);
            let reported = u64::from_be_bytes(self.array()?);
            let [result] = self.array()?;
            let more = u64::from_be_bytes(self.array()?);
            let len = u32::from_be_bytes(self.array()?);
            let result = KeptResult::from_wire(result, more);
            let result = result.ok_or(SnapshotError::Unreadable(self.read))?;
            self.check(said == index.to_wire())?;
            let slot = Slot::from_u32(number);
            let bytes = self.bytes(len.into(), kept_len_max(slot, limits))?;
            if more > 1 && !matches!(result, KeptResult::Opened(_)) {
                fingerprints.push((slot, more));
            }
            keep(slot, Kept { index, reported, result, bytes });
        }
        for (slot, fingerprint) in fingerprints {
            table.restore_fingerprint(slot, fingerprint);
        }
        match self.array()? {
            [RESTORES] => self.restores().map(|restores| *table.restores = restores),
            [end] => self.check(end == 0),
        }
    }

    fn restores(&mut self) -> Result<Restores, SnapshotError> {
        let mut words = [[0; Restores::WORDS / 2]; 2];
        for word in words.as_flattened_mut() {
            *word = u64::from_be_bytes(self.array()?);
        }
        let mut restores = Restores::from_words(words);
        loop {
            let [kind] = self.array()?;
            if kind != UPLOADED {
                return self.check(kind == 0).map(|()| restores);
            }
            let len = u32::from_be_bytes(self.array()?);
            let chunk = self.bytes(len.into(), CHUNK_MAX as u64)?;
            self.check(restores.upload.as_mut().is_some_and(|upload| upload.push(&chunk)))?;
        }
    }

    /// Gives `take` the service's bytes, which it must read to their end; how many they are.
    pub(super) fn service<E: Into<SnapshotError>>(
        &mut self,
        take: impl FnOnce(&mut dyn Snapshot) -> Result<(), E>,
    ) -> Result<u64, SnapshotError> {
        let mut blocks = Blocks { reader: self, left: 0, len: 0, ended: false, failed: None };
        let taken = take(&mut blocks);
        if let Some(error) = blocks.failed {
            return Err(error);
        }
        taken.map_err(Into::into)?;
        let more = blocks.next(&mut [0])?;
        blocks.reader.check(more == 0)?;
        Ok(blocks.len)
    }

    /// The hash of all that was read, and whether the bytes say the same.
    pub(super) fn hash(&mut self) -> Result<(u64, bool), SnapshotError> {
        let hash = self.hasher.as_ref().map(Hasher::finish);
        let said = u64::from_be_bytes(self.array()?);
        Ok(hash.map_or((said, true), |hash| (hash, hash == said)))
    }

    fn check(&self, sound: bool) -> Result<(), SnapshotError> {
        if sound { Ok(()) } else { Err(SnapshotError::Unreadable(self.read)) }
    }

    pub(super) fn fill(&mut self, buffer: &mut [u8]) -> Result<(), SnapshotError> {
        let mut filled = 0;
        while filled < buffer.len() {
            let len = self.stream.read(&mut buffer[filled..]);
            self.check(len > 0)?;
            filled += len;
            self.read += len as u64;
        }
        if let Some(hasher) = &mut self.hasher {
            hasher.write(buffer);
        }
        Ok(())
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], SnapshotError> {
        let mut array = [0; N];
        self.fill(&mut array)?;
        Ok(array)
    }

    /// `len` bytes, of `max` that there can be; memory is taken as they come.
    fn bytes(&mut self, len: u64, max: u64) -> Result<Vec<u8>, SnapshotError> {
        self.check(len <= max)?;
        let mut bytes = Vec::new();
        let mut left = usize::try_from(len).unwrap_or(usize::MAX);
        while left > 0 {
            let from = bytes.len();
            bytes.resize(from + left.min(BLOCK), 0);
            self.fill(&mut bytes[from..])?;
            left -= bytes.len() - from;
        }
        Ok(bytes)
    }
}

/// The service's bytes, out of their blocks.
struct Blocks<'a, 'b> {
    reader: &'a mut Reader<'b>,
    left: usize,
    len: u64,
    ended: bool,
    failed: Option<SnapshotError>,
}

impl Blocks<'_, '_> {
    fn next(&mut self, buffer: &mut [u8]) -> Result<usize, SnapshotError> {
        if self.left == 0 && !self.ended {
            let len = u32::from_be_bytes(self.reader.array()?) as usize;
            self.reader.check(len <= BLOCK)?;
            (self.left, self.ended) = (len, len == 0);
        }
        let len = self.left.min(buffer.len());
        self.reader.fill(&mut buffer[..len])?;
        self.left -= len;
        self.len += len as u64;
        Ok(len)
    }
}

impl Snapshot for Blocks<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        if self.failed.is_some() {
            return 0;
        }
        self.next(buffer).unwrap_or_else(|error| {
            self.failed = Some(error);
            0
        })
    }
}
