//! Parses and validates messages, once, on arrival.

use core::mem::offset_of;

use hovercraft_types::HKDF_VERSION;
use raft_core::entry::Entry;
use raft_core::ids::{Incarnation, LogIndex, Member, NodeId, Round, Term};
use raft_core::message::{Append, Message};
use zerocopy::FromBytes;

use super::entries::Shape;
use super::layout::{
    ANSWER, BODIES, CONFIGURATION, DISK, GRANTED, INCARNATION_LEN, Kind, LAST, MEMORY, PLAIN, PRE,
    RAFT, RawHead, TRANSFER, read_incarnation,
};
use super::{
    Ack, Aggregate, AppliedList, Bodies, BodyQuestion, Chunk, Configure, Configured, Entries,
    FAST_VERSION, Field, Forward, HEAD_LEN, Head, InSystem, Leave, Lives, MAC_LEN, MacKey,
    NoSnapshot, NodeMessage, OrderNumber, PACKET_MAX, Report, ReportHead, RequestsWait, SLOTS_MAX,
    SlotList, SnapshotChunk, SnapshotRequest, Ticket, VERSION, Wanted, WantedList, Way, WireError,
};
use crate::entry::{ENTRY_LEN, Request};

/// Reads one message between nodes out of a UDP payload; with `key` its MAC must be right.
///
/// # Errors
///
/// [`WireError`] for the first defect. An unknown version is reported before the MAC is checked, because it may use
/// another MAC.
#[inline(always)]
pub fn parse<'a>(
    packet: &'a [u8],
    key: Option<&MacKey>,
) -> Result<(Head, NodeMessage<'a>), WireError> {
    let (kind, raw, tail) = open(packet, key)?;
    read(kind, raw, tail)
}

/// The kinds of messages that every request causes. Each has its own entry point to the parser, which returns what
/// [`parse`] does without building a [`NodeMessage`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Frequent {
    Ack,
    Append,
    Aggregate,
}

impl Frequent {
    /// The kind that a packet claims to be, before any check. `None` for any other kind.
    #[inline(always)]
    pub(crate) fn of(packet: &[u8]) -> Option<Self> {
        match *packet.get(offset_of!(RawHead, kind))? {
            kind if kind == Kind::Ack as u8 => Some(Self::Ack),
            kind if kind == Kind::Append as u8 => Some(Self::Append),
            kind if kind == Kind::Aggregate as u8 => Some(Self::Aggregate),
            _ => None,
        }
    }
}

/// The fields of a [`NodeMessage::Append`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppendMessage<'a> {
    pub(crate) append: Append,
    pub(crate) entries: Entries<'a>,
    pub(crate) configuration: Option<&'a [u8]>,
    pub(crate) bodies: Bodies<'a>,
}

impl<'a> AppendMessage<'a> {
    pub(super) fn into_message(self) -> NodeMessage<'a> {
        let Self { append, entries, configuration, bodies } = self;
        NodeMessage::Append { append, entries, configuration, bodies }
    }
}

/// [`parse`] for a [`Frequent::Ack`].
#[inline(always)]
pub(crate) fn parse_ack(packet: &[u8], key: Option<&MacKey>) -> Result<(Head, Ack), WireError> {
    let (head, raw, tail) = open_as(Kind::Ack, packet, key)?;
    if !tail.is_empty() {
        return Err(WireError::Length(HEAD_LEN + tail.len()));
    }
    Ok((head, read_ack(raw)))
}

/// [`parse`] for a [`Frequent::Aggregate`].
#[inline(always)]
pub(crate) fn parse_aggregate(
    packet: &[u8],
    key: Option<&MacKey>,
) -> Result<(Head, Aggregate), WireError> {
    let (head, raw, tail) = open_as(Kind::Aggregate, packet, key)?;
    Ok((head, read_aggregate(raw, tail)?))
}

/// [`parse`] for a [`Frequent::Append`]. Its entries replace the contents of `entries`.
#[inline(always)]
pub(crate) fn parse_append<'a>(
    packet: &'a [u8],
    key: Option<&MacKey>,
    entries: &mut Vec<Entry<Request>>,
) -> Result<(Head, AppendMessage<'a>), WireError> {
    let (head, raw, tail) = open_as(Kind::Append, packet, key)?;
    Ok((head, read_append(raw, tail, |bytes| Entries::read_all(bytes, entries))?))
}

/// The header of a packet that was parsed before. A rare branch reads it again, so that the common one can keep it in
/// registers.
pub(crate) fn head_of(packet: &[u8]) -> Option<Head> {
    read_head(RawHead::ref_from_prefix(packet).ok()?.0).ok()
}

/// [`open`] and the checks of the header, for a message of this kind.
#[inline(always)]
fn open_as<'a>(
    kind: Kind,
    packet: &'a [u8],
    key: Option<&MacKey>,
) -> Result<(Head, &'a RawHead, &'a [u8]), WireError> {
    let (raw, tail) = authenticate(packet, key)?;
    if raw.kind != kind as u8 || raw.r2p2 != kind.r2p2() {
        return Err(WireError::Kind(raw.kind));
    }
    kind.check(raw)?;
    Ok((read_head(raw)?, raw, tail))
}

/// What was opened, whole.
#[inline(always)]
pub(super) fn read<'a>(
    kind: Kind,
    raw: &RawHead,
    tail: &'a [u8],
) -> Result<(Head, NodeMessage<'a>), WireError> {
    kind.check(raw)?;
    let head = read_head(raw)?;
    Ok((head, read_message(kind, raw, tail)?))
}

/// Head and tail of what is one of our messages by its first bytes and its MAC.
#[inline(always)]
pub(super) fn open<'a>(
    packet: &'a [u8],
    key: Option<&MacKey>,
) -> Result<(Kind, &'a RawHead, &'a [u8]), WireError> {
    let (raw, tail) = authenticate(packet, key)?;
    let kind = Kind::from_wire(raw.kind).filter(|kind| kind.r2p2() == raw.r2p2);
    Ok((kind.ok_or(WireError::Kind(raw.kind))?, raw, tail))
}

/// Checks length, R2P2 header, version and MAC.
#[inline(always)]
fn authenticate<'a>(
    packet: &'a [u8],
    key: Option<&MacKey>,
) -> Result<(&'a RawHead, &'a [u8]), WireError> {
    if packet.len() > PACKET_MAX {
        return Err(WireError::Length(packet.len()));
    }
    let Ok((raw, _)) = RawHead::ref_from_prefix(packet) else {
        return Err(WireError::Length(packet.len()));
    };
    // Only the type differs between kinds. It is 5, 6 or 7.
    let (r2p2, type_bits) = (u64::from_le_bytes(raw.r2p2), 0x30 << 16);
    if r2p2 | type_bits != u64::from_le_bytes(Kind::Aggregate.r2p2()) || r2p2 & type_bits == 0 {
        return Err(WireError::Header);
    }
    if raw.version != VERSION
        && (!matches!(raw.version, FAST_VERSION | HKDF_VERSION) || key.is_none())
    {
        return Err(WireError::Version(raw.version));
    }
    Ok((raw, &authentic(packet, raw.version, key)?[HEAD_LEN..]))
}

/// What the MAC vouches for; everything, when there is no key.
#[inline(always)]
fn authentic<'a>(
    packet: &'a [u8],
    version: u8,
    key: Option<&MacKey>,
) -> Result<&'a [u8], WireError> {
    let Some(key) = key else { return Ok(packet) };
    let Some((said, mac)) = packet.split_last_chunk::<MAC_LEN>() else {
        return Err(WireError::Mac);
    };
    if said.len() >= HEAD_LEN && key.verifies(version, said, mac) {
        Ok(said)
    } else {
        Err(WireError::Mac)
    }
}

/// By the switch there is no round, but a ticket in its place.
#[inline(always)]
pub(super) fn read_path(raw: &RawHead) -> Result<Way, WireError> {
    let Some(place) = raw.way.checked_sub(1) else { return Ok(Way::Direct) };
    let (number, index) = read_halves(raw.round.get());
    let number = OrderNumber::from_wire(number);
    let sound = place < number.voters() && (1..=Ticket::LAST).contains(&index);
    if sound {
        Ok(Way::Switch(Ticket { place, number, index }))
    } else {
        Err(WireError::Field(Field::Way))
    }
}

/// The upper and the lower half.
#[expect(clippy::cast_possible_truncation, reason = "that is what halves are")]
pub(super) fn read_halves(number: u64) -> (u32, u32) {
    ((number >> 32) as u32, number as u32)
}

fn read_round(raw: &RawHead) -> Round {
    Round::from_wire(if raw.way == 0 { raw.round.get() } else { 0 })
}

#[inline(always)]
pub(super) fn read_head(raw: &RawHead) -> Result<Head, WireError> {
    let way = read_path(raw)?;
    let id = NodeId::new(raw.sender).ok_or(WireError::Field(Field::Sender))?;
    let incarnation = Incarnation::from_wire(raw.incarnation.get());
    Ok(Head {
        way,
        sender: Member { id, incarnation },
        cluster_id: raw.cluster_id.get(),
        log_time_us: raw.log_time.get(),
        applied: LogIndex::from_wire(raw.applied.get()),
        state_hash: raw.state_hash.get(),
    })
}

#[inline(always)]
fn read_message<'a>(
    kind: Kind,
    raw: &RawHead,
    tail: &'a [u8],
) -> Result<NodeMessage<'a>, WireError> {
    let plain = raw.flags.get() & PLAIN != 0;
    Ok(match kind {
        Kind::Append => read_append(raw, tail, Entries::check)?.into_message(),
        Kind::SnapshotPending
        | Kind::CatchingUp
        | Kind::Counted
        | Kind::Probe
        | Kind::Echo
        | Kind::Relay
        | Kind::ReadQuery
        | Kind::ReadReply
        | Kind::RetryQuery
        | Kind::RetryReply
        | Kind::RolledBack
        | Kind::Holds
        | Kind::Clock
        | Kind::Half => return Err(WireError::Kind(raw.kind)),
        Kind::Aggregate => NodeMessage::Aggregate(read_aggregate(raw, tail)?),
        Kind::Configure => NodeMessage::Configure(Configure::parse(raw, tail)?),
        Kind::InSystem => NodeMessage::InSystem(InSystem {
            term: Term::from_wire(raw.term.get()),
            requests: u32::try_from(raw.round.get())
                .map_err(|_| WireError::Field(Field::Number))?,
            voters: SlotList::check(raw.count.get(), tail)?,
        }),
        Kind::BodyRequest => NodeMessage::BodyRequest {
            question: read_question(raw),
            list: WantedList::parse(raw.count.get(), tail)?,
        },
        Kind::NoBody => {
            NodeMessage::NoBody { question: read_question(raw), wanted: Wanted::parse(tail)? }
        }
        Kind::BodyChunk => NodeMessage::BodyChunk(Chunk::parse(plain, tail)?),
        Kind::Forward => NodeMessage::Forward(Forward::parse(plain, tail)?),
        Kind::Report => NodeMessage::Report(read_report(raw, tail)?),
        Kind::SnapshotRequest => {
            let needs = LogIndex::from_wire(raw.previous_index.get());
            NodeMessage::SnapshotRequest(SnapshotRequest::parse(raw.round.get(), needs, tail)?)
        }
        Kind::SnapshotChunk => {
            let last = raw.flags.get() & LAST != 0;
            NodeMessage::SnapshotChunk(SnapshotChunk::parse(raw.round.get(), last, tail)?)
        }
        _ if !tail.is_empty() => return Err(WireError::Length(HEAD_LEN + tail.len())),
        Kind::Configured => NodeMessage::Configured(Configured::parse(raw)?),
        Kind::Question => NodeMessage::Question { nonce: raw.round.get() },
        Kind::Applied => NodeMessage::Applied { term: Term::from_wire(raw.term.get()) },
        Kind::HeldByAll => NodeMessage::HeldByAll {
            term: Term::from_wire(raw.term.get()),
            index: LogIndex::from_wire(raw.previous_index.get()),
        },
        Kind::SnapshotNeeded => NodeMessage::SnapshotNeeded {
            term: Term::from_wire(raw.term.get()),
            index: LogIndex::from_wire(raw.previous_index.get()),
        },
        Kind::RequestsWait => NodeMessage::RequestsWait(RequestsWait {
            term: Term::from_wire(raw.term.get()),
            round: Round::from_wire(raw.round.get()),
            heard_ms: raw.count.get(),
        }),
        Kind::WantsLeave => NodeMessage::WantsLeave { term: Term::from_wire(raw.term.get()) },
        Kind::Leave => NodeMessage::Leave(Leave::parse(raw)?),
        Kind::NoSnapshot => NodeMessage::NoSnapshot {
            stream: raw.round.get(),
            why: NoSnapshot::from_wire(raw.count.get())?,
        },
        Kind::RequestVote | Kind::Vote | Kind::Ack | Kind::Reject | Kind::TimeoutNow => {
            NodeMessage::Raft(read_raft(kind, raw))
        }
    })
}

fn read_question(raw: &RawHead) -> BodyQuestion {
    BodyQuestion {
        term: Term::from_wire(raw.term.get()),
        index: LogIndex::from_wire(raw.previous_index.get()),
        number: raw.round.get(),
    }
}

#[inline(always)]
fn read_raft(kind: Kind, raw: &RawHead) -> Message {
    let term = Term::from_wire(raw.term.get());
    let previous_index = LogIndex::from_wire(raw.previous_index.get());
    let round = read_round(raw);
    let flag = |flag: u16| raw.flags.get() & flag != 0;
    match kind {
        Kind::RequestVote => Message::RequestVote {
            term,
            pre: flag(PRE),
            transfer: flag(TRANSFER),
            last_index: previous_index,
            last_term: Term::from_wire(raw.previous_term.get()),
        },
        Kind::Vote => Message::Vote { term, pre: flag(PRE), granted: flag(GRANTED) },
        Kind::Ack => read_ack(raw).into(),
        Kind::Reject => {
            let hint = LogIndex::from_wire(raw.commit.get());
            Message::Reject { term, previous_index, hint, round }
        }
        _ => Message::TimeoutNow { term },
    }
}

#[inline(always)]
fn read_ack(raw: &RawHead) -> Ack {
    Ack {
        epoch: LogIndex::from_wire(raw.epoch.get()),
        term: Term::from_wire(raw.term.get()),
        index: LogIndex::from_wire(raw.previous_index.get()),
        round: read_round(raw),
    }
}

#[inline(always)]
fn append_of(raw: &RawHead) -> Append {
    Append {
        epoch: LogIndex::from_wire(raw.epoch.get()),
        term: Term::from_wire(raw.term.get()),
        previous_index: LogIndex::from_wire(raw.previous_index.get()),
        previous_term: Term::from_wire(raw.previous_term.get()),
        first_of_term: LogIndex::from_wire(raw.first_of_term.get()),
        commit: LogIndex::from_wire(raw.commit.get()),
        round: read_round(raw),
        count: raw.count.get(),
        answer: raw.flags.get() & ANSWER != 0,
    }
}

#[inline(always)]
fn read_append<'a>(
    raw: &RawHead,
    tail: &'a [u8],
    check_entries: impl FnOnce(&'a [u8]) -> Result<(Entries<'a>, Shape), WireError>,
) -> Result<AppendMessage<'a>, WireError> {
    let (count, flags) = (raw.count.get(), raw.flags.get());
    let append = append_of(raw);
    let len = usize::from(count) * ENTRY_LEN;
    if len > tail.len() {
        return Err(WireError::Field(Field::Count));
    }
    let (bytes, rest) = tail.split_at(len);
    let (entries, shape) = check_entries(bytes)?;
    let (configuration, rest) = read_configuration(flags & CONFIGURATION != 0, rest)?;
    let is_last =
        if shape == Shape::Requests { Some(false) } else { entries.configuration_is_last() };
    if is_last != Some(configuration.is_some()) {
        return Err(WireError::Field(Field::Configuration));
    }
    let bodies = match rest.split_first_chunk() {
        _ if flags & BODIES == 0 && rest.is_empty() => Bodies::default(),
        Some((present, bytes)) if flags & BODIES != 0 => {
            Bodies::check(entries, u32::from_be_bytes(*present), bytes)?
        }
        _ => return Err(WireError::Field(Field::Bodies)),
    };
    Ok(AppendMessage { append, entries, configuration, bodies })
}

/// The configuration at the front of `bytes`, when there is one, and what follows.
#[inline(always)]
fn read_configuration(present: bool, bytes: &[u8]) -> Result<(Option<&[u8]>, &[u8]), WireError> {
    if !present {
        return Ok((None, bytes));
    }
    let bad = WireError::Field(Field::Configuration);
    let (len, rest) = bytes.split_first_chunk().ok_or(bad)?;
    let len = usize::from(u16::from_be_bytes(*len));
    let (configuration, rest) = rest.split_at_checked(len).ok_or(bad)?;
    Ok((Some(configuration), rest))
}

fn read_aggregate(raw: &RawHead, tail: &[u8]) -> Result<Aggregate, WireError> {
    let (chunks, rest) = tail.as_chunks();
    let Some(lower) = chunks.as_array::<SLOTS_MAX>().filter(|_| rest.is_empty()) else {
        return Err(WireError::Length(HEAD_LEN + tail.len()));
    };
    let set = WireError::Field(Field::Set);
    let voters = u16::try_from(raw.previous_index.get()).map_err(|_| set)?;
    if voters >> SLOTS_MAX != 0 {
        return Err(set);
    }
    let index = LogIndex::from_wire(raw.commit.get());
    Ok(Aggregate {
        epoch: LogIndex::from_wire(raw.epoch.get()),
        term: Term::from_wire(raw.term.get()),
        index,
        voters,
        applied: AppliedList::new(index, lower.map(u32::from_be_bytes)),
    })
}

fn read_report<'a>(raw: &RawHead, tail: &'a [u8]) -> Result<Report<'a>, WireError> {
    let (count, flags) = (raw.count.get(), raw.flags.get());
    let len = usize::from(count) * INCARNATION_LEN;
    if count > NodeId::MAX_NODES.into() || len > tail.len() {
        return Err(WireError::Field(Field::Count));
    }
    let (bytes, rest) = tail.split_at(len);
    let mut above = None;
    for life in bytes.as_chunks().0 {
        let member = read_incarnation(life).filter(|member| Some(member.id) > above);
        above = Some(member.ok_or(WireError::Field(Field::Lives))?.id);
    }
    let (configuration, rest) = read_configuration(flags & CONFIGURATION != 0, rest)?;
    if !rest.is_empty() {
        return Err(WireError::Length(HEAD_LEN + tail.len()));
    }
    let (memory, raft) = (flags & MEMORY != 0, flags & RAFT != 0);
    let head = ReportHead { nonce: raw.round.get(), memory, raft };
    Ok(Report { head, lives: Lives { bytes }, configuration, disk: flags & DISK != 0 })
}
