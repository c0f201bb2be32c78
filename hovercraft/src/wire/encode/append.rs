//! Incremental encoding of an append.

use raft_core::entry::Entry;
use raft_core::message::Append;
use zerocopy::byteorder::network_endian::{U16, U64};

use super::{Encoder, Writer, flag};
use crate::entry::{ENTRY_LEN, Request};
use crate::wire::layout::{ANSWER, BODIES, CONFIGURATION, Kind, RawHead};
use crate::wire::{Head, Packet, entries};

/// An append being written: [`Self::entry`] for each, then [`Self::configuration`], then [`Self::body`], then
/// [`Self::finish`].
#[derive(Debug)]
pub struct AppendWriter<'a> {
    writer: Writer<'a>,
    /// Entries still to come.
    missing: u16,
    /// Where the bitmap of bodies stands, once there is one.
    bodies_at: Option<usize>,
    present: u32,
}

impl Encoder {
    /// Begins an append; `append.count` entries are to follow.
    #[inline(always)]
    pub fn append<'a>(
        &'a self,
        packet: &'a mut Packet,
        head: &Head,
        append: &Append,
    ) -> AppendWriter<'a> {
        let raw = RawHead {
            count: U16::new(append.count),
            flags: U16::new(flag(append.answer, ANSWER)),
            epoch: U64::new(append.epoch.to_wire()),
            term: U64::new(append.term.to_wire()),
            previous_index: U64::new(append.previous_index.to_wire()),
            previous_term: U64::new(append.previous_term.to_wire()),
            first_of_term: U64::new(append.first_of_term.to_wire()),
            commit: U64::new(append.commit.to_wire()),
            round: U64::new(append.round.to_wire()),
            ..RawHead::default()
        };
        let mut writer = self.begin(packet);
        writer.put_head(Kind::Append, head, raw);
        AppendWriter { writer, missing: append.count, bodies_at: None, present: 0 }
    }
}

impl AppendWriter<'_> {
    /// The next entry.
    ///
    /// # Panics
    ///
    /// When there are more than the append's count says, or than fit.
    #[inline]
    pub fn entry(&mut self, entry: &Entry<Request>) {
        self.entries(core::slice::from_ref(entry));
    }

    /// [`Self::entry`] for each.
    #[inline(always)]
    pub(crate) fn entries(&mut self, run: &[Entry<Request>]) {
        let missing = u16::try_from(run.len()).ok().and_then(|len| self.missing.checked_sub(len));
        self.missing = missing.unwrap_or_else(|| panic!("more entries than the append counts"));
        let places = self.writer.take(run.len() * ENTRY_LEN).as_chunks_mut::<ENTRY_LEN>().0;
        entries::write_all(places, run);
    }

    /// The number of entries that are still to come.
    #[inline(always)]
    pub(crate) fn missing(&self) -> usize {
        self.missing.into()
    }

    /// The configuration whose entry was the last one.
    ///
    /// # Panics
    ///
    /// When it does not fit: an append with a configuration of the largest size has room for one entry.
    #[inline(always)]
    pub fn configuration(&mut self, bytes: &[u8]) {
        assert!(self.missing == 0 && self.bodies_at.is_none(), "entries, configuration, bodies");
        self.writer.put_counted(bytes);
        self.writer.head().flags |= CONFIGURATION;
    }

    /// Puts the body of entry `place` (0 = the first one carried) into the append; places ascend. False when it does
    /// not fit: it has to be there before the append.
    #[inline(always)]
    pub fn body(&mut self, place: usize, body: &[u8]) -> bool {
        assert!(self.missing == 0 && self.present >> place == 0, "bodies follow entries, in order");
        let bitmap_len = if self.bodies_at.is_none() { size_of::<u32>() } else { 0 };
        if self.writer.room() < bitmap_len + body.len() {
            return false;
        }
        if self.bodies_at.is_none() {
            self.bodies_at = Some(self.writer.len);
            self.writer.put(&[0; size_of::<u32>()]);
            self.writer.head().flags |= BODIES;
        }
        self.present |= 1 << place;
        self.writer.put(body);
        true
    }

    /// Bytes left for a configuration or bodies.
    #[must_use]
    pub fn room(&self) -> usize {
        self.writer.room()
    }

    /// Finishes the append and returns the number of bytes to send.
    ///
    /// # Panics
    ///
    /// When entries are missing.
    #[inline(always)]
    pub fn finish(self) -> usize {
        assert!(self.missing == 0, "the append counts more entries");
        if let Some(at) = self.bodies_at {
            self.writer.packet[at..at + 4].copy_from_slice(&self.present.to_be_bytes());
        }
        self.writer.seal()
    }
}
