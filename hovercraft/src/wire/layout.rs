//! The raw structs of the wire format and the table of message kinds. `docs/internals/wire.md` documents the layout.

use raft_core::ids::{Incarnation, Member, NodeId};
use zerocopy::byteorder::network_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{Field, HEAD_LEN, NUMBER_MAX, VERSION, WireError};
use crate::entry::ENTRY_LEN;

pub(super) const ANSWER: u16 = 1;
pub(super) const PRE: u16 = 2;
pub(super) const GRANTED: u16 = 4;
pub(super) const TRANSFER: u16 = 8;
pub(super) const CONFIGURATION: u16 = 16;
pub(super) const BODIES: u16 = 32;
pub(super) const PLAIN: u16 = 64;
pub(super) const MEMORY: u16 = 128;
pub(super) const LAST: u16 = 256;
pub(super) const RAFT: u16 = 512;
pub(super) const DISK: u16 = 1_024;
pub(super) const TROUBLE: u16 = 2_048;
pub(super) const LONG: u16 = 4_096;

/// Bytes of one incarnation in a report.
pub(super) const INCARNATION_LEN: usize = 9;
/// Bytes of one voter in an order to an aggregator.
pub(super) const SLOT_LEN: usize = size_of::<RawSlot>();
/// Bytes of one wanted body in a request for them.
pub(super) const WANTED_LEN: usize = size_of::<RawWanted>();

/// The first 112 bytes, not validated.
#[derive(Clone, Copy, Debug, Default, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct RawHead {
    pub(super) r2p2: [u8; 8],
    pub(super) version: u8,
    pub(super) kind: u8,
    pub(super) way: u8,
    pub(super) sender: u8,
    pub(super) count: U16,
    pub(super) flags: U16,
    pub(super) cluster_id: U64,
    pub(super) epoch: U64,
    pub(super) term: U64,
    pub(super) previous_index: U64,
    pub(super) previous_term: U64,
    pub(super) first_of_term: U64,
    pub(super) commit: U64,
    pub(super) round: U64,
    pub(super) log_time: U64,
    pub(super) incarnation: U64,
    pub(super) applied: U64,
    pub(super) state_hash: U64,
}

const _: () = assert!(size_of::<RawHead>() == HEAD_LEN);

#[derive(Clone, Copy, Default, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct RawEntry {
    pub(super) term: U64,
    pub(super) session: U64,
    pub(super) number: U64,
    pub(super) ip: [u8; 16],
    pub(super) port: U16,
    pub(super) hash: U64,
    /// From the highest bit: the kind (4 bits), the replier (4 bits) and the body's length (24 bits).
    pub(super) kind_replier_len: U32,
    pub(super) above_floor: U16,
    pub(super) stamp: U64,
}

const _: () = assert!(size_of::<RawEntry>() == ENTRY_LEN);

/// Names a body and one place in it: common to what is wanted, chunks and forwards.
#[derive(Clone, Copy, Default, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct RawChunk {
    pub(super) session: U64,
    pub(super) number: U64,
    pub(super) ip: [u8; 16],
    pub(super) port: U16,
    pub(super) chunk: U16,
    pub(super) len: U32,
    pub(super) hash: U64,
}

#[derive(Clone, Copy, Default, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct RawWanted {
    pub(super) body: RawChunk,
    pub(super) chunks: U64,
}

#[derive(Clone, Copy, Default, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct RawSlot {
    pub(super) id: u8,
    pub(super) incarnation: U64,
    pub(super) ip: [u8; 16],
    pub(super) port: U16,
}

#[derive(Clone, Copy, Default, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct RawForward {
    pub(super) body: RawChunk,
    pub(super) policy: u8,
    pub(super) flags: u8,
    pub(super) above_floor: U16,
    pub(super) age_us: U32,
}

const _: () = assert!(size_of::<RawChunk>() == 48 && WANTED_LEN == 56);
const _: () = assert!(size_of::<RawForward>() == 56);

/// What a message is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub(super) enum Kind {
    RequestVote = 1,
    Vote = 2,
    Append = 3,
    Ack = 4,
    Reject = 5,
    TimeoutNow = 6,
    Aggregate = 7,
    BodyRequest = 8,
    BodyChunk = 9,
    Forward = 10,
    Question = 11,
    Report = 12,
    Applied = 13,
    NoBody = 14,
    HeldByAll = 15,
    SnapshotRequest = 16,
    SnapshotChunk = 17,
    NoSnapshot = 18,
    SnapshotNeeded = 19,
    RequestsWait = 20,
    Configure = 21,
    Configured = 22,
    InSystem = 23,
    WantsLeave = 24,
    Leave = 25,
    SnapshotPending = 26,
    CatchingUp = 27,
    Counted = 28,
    Probe = 29,
    Echo = 30,
    Relay = 31,
    Half = 32,
    ReadQuery = 33,
    ReadReply = 34,
    RolledBack = 35,
    RetryQuery = 36,
    RetryReply = 37,
    Holds = 38,
    Clock = 39,
}

const REQUEST: u8 = 5;
const REPLY: u8 = 6;
const ONE_WAY: u8 = 7;

/// Which of the head's own fields a kind uses, one bit each.
mod uses {
    pub(super) const COUNT: u8 = 1;
    pub(super) const EPOCH: u8 = 2;
    pub(super) const TERM: u8 = 4;
    pub(super) const PREVIOUS_INDEX: u8 = 8;
    pub(super) const PREVIOUS_TERM: u8 = 16;
    pub(super) const FIRST_OF_TERM: u8 = 32;
    pub(super) const COMMIT: u8 = 64;
    pub(super) const ROUND: u8 = 128;
}

impl Kind {
    const ALL: [Self; 39] = [
        Self::RequestVote,
        Self::Vote,
        Self::Append,
        Self::Ack,
        Self::Reject,
        Self::TimeoutNow,
        Self::Aggregate,
        Self::BodyRequest,
        Self::BodyChunk,
        Self::Forward,
        Self::Question,
        Self::Report,
        Self::Applied,
        Self::NoBody,
        Self::HeldByAll,
        Self::SnapshotRequest,
        Self::SnapshotChunk,
        Self::NoSnapshot,
        Self::SnapshotNeeded,
        Self::RequestsWait,
        Self::Configure,
        Self::Configured,
        Self::InSystem,
        Self::WantsLeave,
        Self::Leave,
        Self::SnapshotPending,
        Self::CatchingUp,
        Self::Counted,
        Self::Probe,
        Self::Echo,
        Self::Relay,
        Self::Half,
        Self::ReadQuery,
        Self::ReadReply,
        Self::RolledBack,
        Self::RetryQuery,
        Self::RetryReply,
        Self::Holds,
        Self::Clock,
    ];

    /// The kind with this number.
    pub(super) fn from_wire(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number).checked_sub(1)?).copied()
    }

    /// The R2P2 type, allowed flags and used fields of this kind, as listed in `docs/internals/wire.md`.
    #[inline(always)]
    const fn shape(self) -> (u8, u16, u8) {
        use uses::{COMMIT, COUNT, EPOCH, PREVIOUS_INDEX, PREVIOUS_TERM, ROUND, TERM};
        match self {
            Self::RequestVote => (REQUEST, PRE | TRANSFER, TERM | PREVIOUS_INDEX | PREVIOUS_TERM),
            Self::Vote => (REPLY, PRE | GRANTED, TERM),
            Self::Append => (REQUEST, ANSWER | CONFIGURATION | BODIES, u8::MAX),
            Self::Ack => (REPLY, 0, EPOCH | TERM | PREVIOUS_INDEX | ROUND),
            Self::Reject => (REPLY, 0, TERM | PREVIOUS_INDEX | COMMIT | ROUND),
            Self::TimeoutNow | Self::Applied => (ONE_WAY, 0, TERM),
            Self::WantsLeave => (REQUEST, 0, TERM),
            Self::Leave => (REPLY, GRANTED, COUNT | EPOCH | TERM | ROUND),
            Self::SnapshotPending => (REPLY, 0, ROUND),
            Self::HeldByAll | Self::SnapshotNeeded | Self::CatchingUp => {
                (ONE_WAY, 0, TERM | PREVIOUS_INDEX)
            }
            Self::Counted => (ONE_WAY, TROUBLE, COUNT | TERM),
            Self::Probe => (REQUEST, TROUBLE, ROUND),
            Self::Echo => (REPLY, LONG, ROUND | COMMIT),
            Self::Relay => (ONE_WAY, 0, TERM | ROUND),
            Self::RolledBack => {
                (ONE_WAY, 0, COUNT | TERM | PREVIOUS_INDEX | PREVIOUS_TERM | COMMIT | ROUND)
            }
            Self::Holds => (ONE_WAY, 0, COUNT | PREVIOUS_INDEX),
            Self::Clock => (ONE_WAY, 0, TERM | ROUND),
            Self::Half => (ONE_WAY, LAST, ROUND),
            Self::RequestsWait => (ONE_WAY, 0, COUNT | TERM | ROUND),
            Self::Configure => (REQUEST, 0, COUNT | EPOCH | TERM | COMMIT | ROUND),
            Self::Configured => (REPLY, GRANTED, EPOCH | TERM | ROUND),
            Self::InSystem => (ONE_WAY, 0, COUNT | TERM | ROUND),
            Self::SnapshotRequest => (REQUEST, 0, PREVIOUS_INDEX | ROUND),
            Self::SnapshotChunk => (REPLY, LAST, ROUND),
            Self::NoSnapshot => (REPLY, 0, COUNT | ROUND),
            Self::Aggregate => (ONE_WAY, 0, EPOCH | TERM | PREVIOUS_INDEX | COMMIT),
            Self::BodyRequest => (REQUEST, 0, COUNT | TERM | PREVIOUS_INDEX | ROUND),
            Self::BodyChunk => (REPLY, PLAIN, 0),
            Self::Forward => (ONE_WAY, PLAIN, 0),
            Self::Question | Self::ReadQuery => (REQUEST, 0, ROUND),
            Self::ReadReply => (REPLY, 0, EPOCH | TERM | PREVIOUS_INDEX | COMMIT | ROUND),
            Self::RetryQuery => (REQUEST, 0, COUNT | PREVIOUS_TERM | ROUND),
            Self::RetryReply => (REPLY, GRANTED | TROUBLE, COUNT | PREVIOUS_TERM | ROUND),
            Self::NoBody => (REPLY, 0, TERM | PREVIOUS_INDEX | ROUND),
            Self::Report => (REPLY, CONFIGURATION | MEMORY | RAFT | DISK, COUNT | ROUND),
        }
    }

    /// The R2P2 header in front of this kind.
    pub(super) const fn r2p2(self) -> [u8; 8] {
        [0xCC, 8, self.shape().0 << 4 | 1, 0xC0, 0, 0, 0, 1]
    }

    /// Whether `raw` uses only the flags and fields that this kind has, with numbers in range (W2).
    #[inline(always)]
    pub(super) fn check(self, raw: &RawHead) -> Result<(), WireError> {
        let (_, flags, fields) = self.shape();
        if raw.flags.get() & !flags != 0 {
            return Err(WireError::Field(Field::Flags));
        }
        // Zero is zero in any byte order.
        let unused = |field: u8, value: U64| {
            if fields & field == 0 { u64::from_le_bytes(value.to_bytes()) } else { 0 }
        };
        let set = u64::from(fields & uses::COUNT == 0 && raw.count != U16::ZERO)
            | unused(uses::EPOCH, raw.epoch)
            | unused(uses::TERM, raw.term)
            | unused(uses::PREVIOUS_INDEX, raw.previous_index)
            | unused(uses::PREVIOUS_TERM, raw.previous_term)
            | unused(uses::FIRST_OF_TERM, raw.first_of_term)
            | unused(uses::COMMIT, raw.commit)
            | unused(uses::ROUND, raw.round);
        if set != 0 {
            return Err(WireError::Field(Field::Unused));
        }
        // The commit index of an order is four sets.
        let commit = if self == Self::Configure { U64::ZERO } else { raw.commit };
        let bounded = raw.epoch.get()
            | raw.previous_index.get()
            | raw.first_of_term.get()
            | commit.get()
            | raw.log_time.get()
            | raw.applied.get();
        // A power of two: numbers below it are so together.
        if bounded >= NUMBER_MAX {
            return Err(WireError::Field(Field::Number));
        }
        if raw.way > 0 && !matches!(self, Self::Append | Self::Ack) {
            return Err(WireError::Field(Field::Way));
        }
        let nobody = raw.incarnation.get() == 0;
        if raw.sender >= NodeId::MAX_NODES
            || nobody != matches!(self, Self::Aggregate | Self::Configured)
            || (nobody && raw.sender != 0)
        {
            return Err(WireError::Field(Field::Sender));
        }
        Ok(())
    }
}

/// What the parser of a programmable switch has to know, by name (`p4/`).
pub const SWITCH_NUMBERS: [(&str, u64); 9] = [
    ("HEAD_LEN", HEAD_LEN as u64),
    ("VERSION", VERSION as u64),
    ("KIND_APPEND", Kind::Append as u64),
    ("KIND_ACK", Kind::Ack as u64),
    ("KIND_AGGREGATE", Kind::Aggregate as u64),
    ("KIND_CONFIGURE", Kind::Configure as u64),
    ("KIND_CONFIGURED", Kind::Configured as u64),
    ("KIND_IN_SYSTEM", Kind::InSystem as u64),
    ("FLAG_IN_FORCE", GRANTED as u64),
];

/// Reads one member of a report. `None` for an invalid node ID.
pub(super) fn read_incarnation(bytes: &[u8; INCARNATION_LEN]) -> Option<Member> {
    let (id, incarnation) = bytes.split_first()?;
    let incarnation = u64::from_be_bytes(incarnation.try_into().ok()?);
    Some(Member { id: NodeId::new(*id)?, incarnation: Incarnation::from_wire(incarnation) })
}

/// Encodes a member's ID and incarnation.
pub(super) fn write_incarnation(member: Member) -> [u8; INCARNATION_LEN] {
    let mut bytes = [0; INCARNATION_LEN];
    bytes[0] = member.id.number();
    bytes[1..].copy_from_slice(&member.incarnation.to_wire().to_be_bytes());
    bytes
}
