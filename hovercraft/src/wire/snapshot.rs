//! Snapshot transfer messages. The receiver requests the snapshot in chunks (design, section 4).
//!
//! ```text
//! request:  have 8 · first 8 · bitmap 8: bit n asks for chunk first + n; chunks below `have` are not asked for any more
//! chunk:    number 8 · up to 1,280 bytes, fewer in the last only
//! ```

use raft_core::ids::{LogIndex, Term};
use zerocopy::byteorder::network_endian::{U16, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::encode::{flag, of_term};
use super::layout::{Kind, LAST, RawHead};
use super::{CHUNK_LEN, Encoder, Field, Head, NUMBER_MAX, Packet, WireError};

const BAD: WireError = WireError::Field(Field::Chunk);

/// A request for chunks of a snapshot. The first request of a stream makes the source take a snapshot.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct SnapshotRequest {
    /// The requester's random stream number, which all messages of the transfer carry.
    pub stream: u64,
    /// The snapshot covers at least this.
    pub needs: LogIndex,
    /// Chunks below this have come.
    pub have: u64,
    /// The chunk that bit 0 asks for; not below `have`.
    pub first: u64,
    /// Bit `n` asks for chunk `first + n`.
    pub bitmap: u64,
}

/// One chunk of a snapshot.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct SnapshotChunk<'a> {
    /// The request's.
    pub stream: u64,
    /// Its number, from 0.
    pub number: u64,
    /// None follows.
    pub last: bool,
    /// Its bytes: [`CHUNK_LEN`], fewer or none in the last.
    pub bytes: &'a [u8],
}

/// Why a node does not serve a snapshot.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum NoSnapshot {
    /// It is serving another node, or its application is too far behind to take a snapshot now.
    Busy,
    /// It has not applied enough itself.
    Behind,
}

#[derive(Clone, Copy, Default, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct RawRequest {
    have: U64,
    first: U64,
    bitmap: U64,
}

impl SnapshotRequest {
    /// The chunks asked for, ascending.
    pub fn iter(&self) -> impl Iterator<Item = u64> + use<> {
        let (first, bitmap) = (self.first, self.bitmap);
        (0..64).filter(move |bit| bitmap >> bit & 1 == 1).map(move |bit| first + bit)
    }

    pub(super) fn parse(stream: u64, needs: LogIndex, tail: &[u8]) -> Result<Self, WireError> {
        let raw = RawRequest::read_from_bytes(tail).map_err(|_| BAD)?;
        let (have, first, bitmap) = (raw.have.get(), raw.first.get(), raw.bitmap.get());
        if stream == 0 || have > first || first >= NUMBER_MAX {
            return Err(BAD);
        }
        Ok(Self { stream, needs, have, first, bitmap })
    }

    pub(super) fn raw(&self) -> RawRequest {
        RawRequest {
            have: U64::new(self.have),
            first: U64::new(self.first),
            bitmap: U64::new(self.bitmap),
        }
    }
}

impl<'a> SnapshotChunk<'a> {
    pub(super) fn parse(stream: u64, last: bool, tail: &'a [u8]) -> Result<Self, WireError> {
        let (number, bytes) = tail.split_first_chunk().ok_or(BAD)?;
        let number = u64::from_be_bytes(*number);
        let whole = bytes.len() == CHUNK_LEN || (last && bytes.len() < CHUNK_LEN);
        if stream == 0 || number >= NUMBER_MAX || !whole {
            return Err(BAD);
        }
        Ok(Self { stream, number, last, bytes })
    }
}

impl NoSnapshot {
    pub(super) fn from_wire(number: u16) -> Result<Self, WireError> {
        match number {
            1 => Ok(Self::Busy),
            2 => Ok(Self::Behind),
            _ => Err(WireError::Field(Field::Count)),
        }
    }

    pub(super) const fn to_wire(self) -> u16 {
        match self {
            Self::Busy => 1,
            Self::Behind => 2,
        }
    }
}

impl Encoder {
    /// Asks for chunks of a snapshot.
    pub fn snapshot_request(
        &self,
        packet: &mut Packet,
        head: &Head,
        request: &SnapshotRequest,
    ) -> usize {
        let mut writer = self.begin(packet);
        writer.put(request.raw().as_bytes());
        let raw = RawHead {
            previous_index: U64::new(request.needs.to_wire()),
            round: U64::new(request.stream),
            ..RawHead::default()
        };
        writer.finish(Kind::SnapshotRequest, head, raw)
    }

    /// A chunk of a snapshot.
    pub fn snapshot_chunk(
        &self,
        packet: &mut Packet,
        head: &Head,
        chunk: &SnapshotChunk<'_>,
    ) -> usize {
        let mut writer = self.begin(packet);
        writer.put(&chunk.number.to_be_bytes());
        writer.put(chunk.bytes);
        let flags = U16::new(flag(chunk.last, LAST));
        let raw = RawHead { flags, round: U64::new(chunk.stream), ..RawHead::default() };
        writer.finish(Kind::SnapshotChunk, head, raw)
    }

    /// No snapshot here.
    pub fn no_snapshot(
        &self,
        packet: &mut Packet,
        head: &Head,
        stream: u64,
        why: NoSnapshot,
    ) -> usize {
        let count = U16::new(why.to_wire());
        let raw = RawHead { count, round: U64::new(stream), ..RawHead::default() };
        self.begin(packet).finish(Kind::NoSnapshot, head, raw)
    }

    /// The leader's log begins behind `index`.
    pub fn snapshot_needed(
        &self,
        packet: &mut Packet,
        head: &Head,
        term: Term,
        index: LogIndex,
    ) -> usize {
        let raw = RawHead { previous_index: U64::new(index.to_wire()), ..of_term(term) };
        self.begin(packet).finish(Kind::SnapshotNeeded, head, raw)
    }
}
