//! The wire format of messages between nodes and switches (design, section 5).
//!
//! Every message is one big-endian datagram of at most [`PACKET_MAX`] bytes. Section 2 of `docs/internals/wire.md`
//! documents the header, each message kind and the MAC. The modules [`configuration`] and [`snapshot`] document their
//! own payloads.
//!
//! [`Head`] holds the header fields that all messages share. A field that a kind does not use must be zero, or the
//! packet is rejected. An append or acknowledgement that goes through the switch carries a [`Ticket`] instead of a
//! round.
//!
//! These values are zero:
//! - the sender ID and incarnation of an aggregator, which is not a member (no member has these values)
//! - all fields of a no-op or configuration entry except its term and kind
//! - the client address in a request for the body of a request with a session
//!
//! Invariants:
//! - W1. [`parse()`] never panics or allocates, whatever the bytes. [`Encoder`] reproduces the bytes that it accepts.
//! - W2. Indexes and log times are below 2^62, so that adding to them cannot overflow.
//! - W3. With a key, only the version is examined before the MAC is verified (HC13).

use core::fmt;

use raft_core::ids::{LogIndex, Member, NodeSet, Round, Term};
use raft_core::message::{Append, Message};
use thiserror::Error;

use crate::entry::ENTRY_LEN;

pub mod body;
pub mod configuration;
mod encode;
pub mod entries;
mod halves;
mod layout;
mod leave;
mod notice;
mod parse;
mod retries;
mod slots;
pub mod snapshot;
#[cfg(test)]
mod tests;
mod verifier;

pub(crate) use body::WANTED_MAX;
pub use body::{
    BodyQuestion, CHUNK_LEN, Chunk, Forward, Wanted, WantedList, chunk_range, chunks_of,
};
pub use configuration::{ConfigurationError, GroupConfig, MemberAddress};
pub use encode::{AppendWriter, Encoder};
pub use entries::{Bodies, Entries};
pub(crate) use halves::{Half, Joiner, PATH_MIN, Splitter, parse_half};
pub use hovercraft_types::keys::{
    BodyHashKey, ClusterKeys, KeyCheck, MacKey, WrappedHashKey, body_hash,
};
pub use hovercraft_types::{FAST_VERSION, MAC_LEN, PACKET_MAX, fast_mac, keys};
pub use layout::SWITCH_NUMBERS;
pub use leave::{Leave, Word};
pub(crate) use notice::{
    FULL_LINK, NOTICES, PROGRESS, READS, SPLIT_PROBES, TIMED_PROBES, is_about_reads,
};
pub use notice::{Notice, ReadReply, Rollback, parse_notice};
pub use parse::parse;
pub(crate) use parse::{
    AppendMessage, Frequent, head_of, parse_ack, parse_aggregate, parse_append,
};
pub use retries::{Occupancy, RetryQuery};
pub(crate) use retries::{RETRY_CHECKS, ReadName};
pub use slots::{
    Configure, Configured, InSystem, OrderNumber, Passing, SLOTS_MAX, Slot, SlotList,
    SwitchMessage, at_switch,
};
pub use snapshot::{NoSnapshot, SnapshotChunk, SnapshotRequest};
#[doc(hidden)]
pub use verifier::decrypt;
pub(crate) use verifier::{Rejected, Verifier, hkdf_log_time};

/// Version of this layout.
pub const VERSION: u8 = 1;

/// The protocol level that this release supports (design HC14).
///
/// - 1 is the first release, which sends 0.
/// - 2 adds messages 24 and 25, and configurations that bound the delay of duplicate packets.
/// - 3 adds access list entries and [`FAST_VERSION`].
/// - 4 adds [`Notice`].
/// - 5 adds upgrade entries and ordered sessions.
/// - 6 adds messages 28 to 34, which report progress, route around faults and confirm reads. Its upgrade entry enables
///   the faster body hash and client MAC, and access lists that are sealed under the cluster key. Its nodes accept
///   encrypted packets.
/// - 7 adds message 35, which tells a follower that its disk was rolled back.
///   Its messages 36 and 37 check the retries of reads. Its nodes can undo a change of the service's version.
/// - 8 adds keys that HKDF derives. Its upgrade entry enables them.
///   It also enables the entries of a restore.
/// - 9 adds message 39, which reports a voter's clock. Its upgrade entry enables the descriptions and the date of typed
///   services.
pub const PROTOCOL: u16 = 9;

/// The protocol level that introduced ordered sessions (design HC22). It is the lowest level of an upgrade entry.
pub(crate) const ORDERED_SESSIONS: u16 = 5;

/// The protocol level that introduced the faster body hash (design HC6b) and the faster MAC of clients (wire.md 9).
pub(crate) const FAST_HASHES: u16 = 6;

/// The protocol level that introduced keys that HKDF derives.
pub(crate) const HKDF_KEYS: u16 = 8;

/// The protocol level that introduced restores into a running cluster.
pub(crate) const ONLINE_RESTORES: u16 = 8;

/// The protocol level that introduced the descriptions and the date of typed services (design HC23d, HC23e).
pub(crate) const DESCRIPTIONS: u16 = 9;

/// The level to which this release upgrades a cluster: the last one that changed entries or how they are applied.
pub(crate) const NEWEST_RULES: u16 = DESCRIPTIONS;

/// Whether an upgrade entry may name this level. The other levels add only messages.
pub(crate) const fn is_upgrade_level(level: u16) -> bool {
    matches!(level, ORDERED_SESSIONS | FAST_HASHES | HKDF_KEYS | DESCRIPTIONS)
}

/// Bytes before the entries.
pub const HEAD_LEN: usize = 112;

/// Maximum number of entries in one append, leaving space for a MAC.
pub const ENTRIES_MAX: usize = (PACKET_MAX - HEAD_LEN - MAC_LEN) / ENTRY_LEN;

/// Indexes and log times are below this (W2).
pub const NUMBER_MAX: u64 = 1 << 62;

/// A buffer for one message.
pub type Packet = [u8; PACKET_MAX];

/// The route of an append or its reply (HC1b).
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Way {
    /// From node to node.
    #[default]
    Direct,
    /// Through the switch.
    Switch(Ticket),
}

/// The fields by which a switch counts acknowledgements (HC9a). Nodes do not interpret them.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Ticket {
    /// The sender's place among the voters of the order, from 0.
    pub place: u8,
    /// The order's number.
    pub number: OrderNumber,
    /// The index that is appended or acknowledged, counted from the order's base: 1 to [`Ticket::LAST`].
    pub index: u32,
}

impl Ticket {
    /// The highest index. A switch's registers compare two numbers by their difference, and one value is reserved for
    /// "none".
    pub const LAST: u32 = (u32::MAX >> 1) - 1;

    /// The ticket for the voter at `place` in the same order, which acknowledges `behind` entries less. `None` if that
    /// is not above the base.
    #[must_use]
    pub fn of_answer(self, place: u8, behind: u64) -> Option<Self> {
        let behind = u32::try_from(behind).ok()?;
        let index = self.index.checked_sub(behind).filter(|&index| index > 0)?;
        Some(Self { place, index, ..self })
    }
}

/// The header fields that every message has.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Head {
    /// The route of the reply.
    pub way: Way,
    /// The sender's ID and incarnation (HC11a).
    pub sender: Member,
    /// The sender's cluster; 0 while it has none.
    pub cluster_id: u64,
    /// Log time in microseconds (HC3c). A leader sends the timestamp that a request would get now. Other nodes send the
    /// latest one that they received.
    pub log_time_us: u64,
    /// The sender's applied index (HC4).
    pub applied: LogIndex,
    /// In a report, the hash of the initial state of the sender's cluster. In other messages, the sender's protocol
    /// level ([`PROTOCOL`]) and, in a durable node's acknowledgements and rejections, its disk space (HC15d).
    pub state_hash: u64,
}

/// A parsed message. Long fields borrow from the packet.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum NodeMessage<'a> {
    /// Request for a vote, vote, ack, reject, or timeout-now: raft-core's as they are.
    Raft(Message),
    /// An append. Without entries, it is a heartbeat or a commit notification.
    Append {
        /// The head of it.
        append: Append,
        /// `append.count` entries.
        entries: Entries<'a>,
        /// Bytes of the configuration, when the last entry is one; see [`GroupConfig`].
        configuration: Option<&'a [u8]>,
        /// Bodies that travel with their entries (mode `raft`).
        bodies: Bodies<'a>,
    },
    /// A majority acknowledged, as an aggregator saw it (HC9a).
    Aggregate(Aggregate),
    /// An elected leader's order to an aggregator (HC9c).
    Configure(Configure<'a>),
    /// An aggregator's answer to an order, and to an append that it does not pass on.
    Configured(Configured),
    /// The leader's report to a middlebox of the number of requests in flight (HC10).
    InSystem(InSystem<'a>),
    /// Recovery: which chunks of which bodies are wanted (HC6c).
    BodyRequest {
        /// The query whether any member has the first of these bodies.
        question: BodyQuestion,
        /// What is wanted.
        list: WantedList<'a>,
    },
    /// The sender lacks the requested body (HC1d). The header shows whether it has applied that entry.
    NoBody {
        /// The request's.
        question: BodyQuestion,
        /// As it was asked.
        wanted: Wanted,
    },
    /// One chunk of a body, asked for or pushed ahead of its entry.
    BodyChunk(Chunk<'a>),
    /// One chunk of a request that a follower passes on to its leader (mode `raft`).
    Forward(Forward<'a>),
    /// A discovery query for the receiver's identity. A reply counts only with this nonce (HC11b).
    Question {
        /// Fresh and random.
        nonce: u64,
    },
    /// The reply to a discovery query.
    Report(Report<'a>),
    /// The sender's applied index (in the head), outside an ack (HC4).
    Applied {
        /// The term in which it is reported.
        term: Term,
    },
    /// The leader's report that every member acknowledged an index. Bodies up to it need not be retained (HC1d).
    HeldByAll {
        /// The leader's.
        term: Term,
        /// Up to here.
        index: LogIndex,
    },
    /// Requests a snapshot, or chunks of the one that is being transferred.
    SnapshotRequest(SnapshotRequest),
    /// A chunk of one.
    SnapshotChunk(SnapshotChunk<'a>),
    /// Ask another node for a snapshot.
    NoSnapshot {
        /// The request's.
        stream: u64,
        /// Whether another member, or this one later, can give it.
        why: NoSnapshot,
    },
    /// The leader's notice that its log starts after the end of the receiver's log.
    SnapshotNeeded {
        /// The leader's.
        term: Term,
        /// Entries up to here are not in its log.
        index: LogIndex,
    },
    /// A follower's report that it holds requests that the leader has not ordered.
    RequestsWait(RequestsWait),
    /// A member's request to stop (HC11e).
    WantsLeave {
        /// Its own.
        term: Term,
    },
    /// The reply to a request to stop.
    Leave(Leave),
}

/// The fields of a [`Message::Ack`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Ack {
    pub(crate) epoch: LogIndex,
    pub(crate) term: Term,
    pub(crate) index: LogIndex,
    pub(crate) round: Round,
}

impl From<Ack> for Message {
    fn from(Ack { epoch, term, index, round }: Ack) -> Self {
        Self::Ack { epoch, term, index, round }
    }
}

/// See [`NodeMessage::RequestsWait`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RequestsWait {
    /// The leader's.
    pub term: Term,
    /// The newest that the sender has heard of it.
    pub round: Round,
    /// Milliseconds since a request came to the sender by the group.
    pub heard_ms: u16,
}

/// An aggregator's report that a quorum holds an index (HC9a, b).
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Aggregate {
    /// Epoch that it was configured with.
    pub epoch: LogIndex,
    /// Its term.
    pub term: Term,
    /// Acknowledged by every member of the set.
    pub index: LogIndex,
    /// Bit `n`: the `n`-th voter of the epoch's configuration; see [`Self::set_among`].
    pub voters: u16,
    /// Each voter's applied index, in the same order.
    pub applied: AppliedList,
}

/// The lower 32 bits of each voter's applied index, as in a switch's registers, in configuration order. 0 means that
/// the voter has not reported. They are decoded relative to `index`, from three quarters of 2^32 below it to one
/// quarter above.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AppliedList {
    index: LogIndex,
    lower: [u32; SLOTS_MAX],
}

/// What a report says of its sender.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ReportHead {
    /// The question's.
    pub nonce: u64,
    /// Whether the sender has state of the cluster in the message's header.
    pub memory: bool,
    /// Whether it runs mode `raft` instead of `hovercraft`. Nodes with different modes never form a cluster.
    pub raft: bool,
}

/// The reply to a discovery query: the sender's identity and the incarnations that it knows (HC11c).
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Report<'a> {
    /// The fixed-size fields.
    pub head: ReportHead,
    /// The incarnations that it currently reports.
    pub lives: Lives<'a>,
    /// The newest committed configuration of its cluster; see [`GroupConfig`].
    pub configuration: Option<&'a [u8]>,
    /// Whether it keeps its log on disk. Nodes that differ in this never form a cluster (HC11d).
    pub disk: bool,
}

/// Members with their known incarnations, sorted by ID. Incarnation 0 means unknown.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Lives<'a> {
    bytes: &'a [u8],
}

/// Why bytes are not a valid message. The caller counts the error and drops the packet.
#[derive(Clone, Copy, Debug, Eq, Error, Hash, PartialEq)]
pub enum WireError {
    /// Shorter than the head and what must follow, or longer than a packet.
    #[error("invalid message length: {0} bytes")]
    Length(usize),
    /// Not R2P2, or not of types 5 to 7 in the one form that nodes send.
    #[error("not a message between nodes")]
    Header,
    /// Another version of this layout: counted, and named once per peer.
    #[error("unsupported version {0}: this node uses version {VERSION}")]
    Version(u8),
    /// The MAC is wrong or missing.
    #[error("bad MAC")]
    Mac,
    /// No such kind, or not under this R2P2 type.
    #[error("unknown kind {0}")]
    Kind(u8),
    /// A field has a value that this kind does not allow.
    #[error("bad {0}")]
    Field(Field),
}

/// The part of a message that is wrong.
#[derive(Clone, Copy, Debug, Eq, Error, Hash, PartialEq)]
pub enum Field {
    /// The route of the reply.
    #[error("way")]
    Way,
    /// Sender's id or incarnation.
    #[error("sender")]
    Sender,
    /// Count.
    #[error("count")]
    Count,
    /// Flags.
    #[error("flags")]
    Flags,
    /// A field that this kind does not use is not zero.
    #[error("unused field")]
    Unused,
    /// An index, or a log time, that no cluster reaches (W2).
    #[error("number")]
    Number,
    /// Set of voters.
    #[error("set")]
    Set,
    /// An entry.
    #[error("entry")]
    Entry,
    /// Configuration.
    #[error("configuration")]
    Configuration,
    /// Bodies behind the entries.
    #[error("bodies")]
    Bodies,
    /// A body's name, length or chunk.
    #[error("chunk")]
    Chunk,
    /// The list of incarnations.
    #[error("lives")]
    Lives,
}

impl Aggregate {
    /// Converts the bitmap to node IDs. `voters` are the epoch's voters in configuration order. `None` if the bitmap
    /// has a bit beyond them.
    #[must_use]
    pub fn set_among(&self, voters: &[Member]) -> Option<NodeSet> {
        let (mut set, mut left) = (NodeSet::EMPTY, self.voters);
        while left != 0 {
            set.insert(voters.get(usize::try_from(left.trailing_zeros()).ok()?)?.id);
            left &= left - 1;
        }
        Some(set)
    }
}

impl AppliedList {
    /// Creates the list that was sent with `index`.
    #[must_use]
    pub fn new(index: LogIndex, lower: [u32; SLOTS_MAX]) -> Self {
        Self { index, lower }
    }

    /// In the order of the configured voters; zero: unknown.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = LogIndex> + '_ {
        const AHEAD: u32 = 1 << 30;
        let most = self.index.to_wire() + u64::from(AHEAD);
        self.lower.iter().map(move |&lower| {
            if lower == 0 {
                return LogIndex::ZERO;
            }
            #[expect(clippy::cast_possible_truncation, reason = "the lower half")]
            let lacks = (most as u32).wrapping_sub(lower);
            LogIndex::from_wire(most.saturating_sub(lacks.into()))
        })
    }
}

/// Omits trailing voters that have not reported.
impl fmt::Display for AppliedList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let heard = self.lower.iter().rposition(|&lower| lower != 0).map_or(0, |last| last + 1);
        for (place, applied) in self.iter().take(heard).enumerate() {
            write!(f, "{}{applied}", if place > 0 { "," } else { "" })?;
        }
        Ok(())
    }
}

impl Lives<'_> {
    /// Ascending by id.
    pub fn iter(&self) -> impl Iterator<Item = Member> + '_ {
        self.bytes.as_chunks().0.iter().filter_map(layout::read_incarnation)
    }
}
