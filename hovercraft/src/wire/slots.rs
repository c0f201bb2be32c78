//! The messages that configure an aggregator (HC9c), and a switch's view of node messages.
//!
//! The leader's configuration message is called an *order*. A switch need not read the list of voters and addresses
//! after its header. The order's number gives the count of voters and the leader's position ([`OrderNumber`]). The
//! header has two 16-bit sets of IDs: all voters, and all voters except the leader.

use core::fmt;

use r2p2::request_id::ClientAddress;
use raft_core::ids::{Incarnation, LogIndex, Member, NodeId, Term};

use super::encode::{flag, halves, of_term};
use super::layout::{GRANTED, Kind, RawHead, RawSlot, SLOT_LEN};
use super::parse::{open, read, read_halves, read_path};
use super::{Encoder, Field, Head, MacKey, NodeMessage, Packet, Ticket, Way, WireError};
use zerocopy::byteorder::network_endian::{U16, U64};
use zerocopy::{FromBytes, IntoBytes};

/// Maximum number of voters in an aggregator.
pub const SLOTS_MAX: usize = 9;

/// A voter's place in an aggregator.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Slot {
    /// Who acknowledges.
    pub member: Member,
    /// Where appends for it go.
    pub address: ClientAddress,
}

/// An order's number. The upper 24 bits count the orders of a term from 1. The number of voters and the leader's
/// position follow in four bits each, so every packet under an order carries them.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct OrderNumber(u32);

impl OrderNumber {
    /// The `count`-th order of a term, for 1 to [`SLOTS_MAX`] voters with the leader at position `leader`.
    #[must_use]
    pub fn new(count: u32, voters: usize, leader: usize) -> Self {
        debug_assert!(voters <= SLOTS_MAX && leader < voters);
        let four_bits = |number: usize| u32::try_from(number & 15).unwrap_or_default();
        Self(count << 8 | four_bits(voters) << 4 | four_bits(leader))
    }

    pub(super) const fn from_wire(number: u32) -> Self {
        Self(number)
    }

    pub(super) const fn to_wire(self) -> u32 {
        self.0
    }

    /// Its sequence number within the term.
    #[must_use]
    pub const fn count(self) -> u32 {
        self.0 >> 8
    }

    /// How many voters there are; none when that is more than an order can have.
    #[must_use]
    pub const fn voters(self) -> u8 {
        let voters = (self.0 >> 4 & 15) as u8;
        if voters as usize <= SLOTS_MAX { voters } else { 0 }
    }

    /// The leader's place, from 0.
    #[must_use]
    pub const fn leader(self) -> u8 {
        (self.0 & 15) as u8
    }
}

impl fmt::Display for OrderNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.count())
    }
}

/// An elected leader's order to reset the aggregator with these voters.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Configure<'a> {
    /// The configuration's.
    pub epoch: LogIndex,
    /// The leader's.
    pub term: Term,
    /// Its number.
    pub number: OrderNumber,
    /// Nothing below is committed (HC2a): the term's first index, or the first above the base. Counted from the base,
    /// as in a [`Ticket`].
    pub floor: u32,
    /// In the order of the configuration.
    pub voters: SlotList<'a>,
}

/// An aggregator's reply: whether the order that it was sent, or that an append referred to, is in force.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Configured {
    /// The configuration's.
    pub epoch: LogIndex,
    /// The leader's.
    pub term: Term,
    /// The order's number.
    pub number: OrderNumber,
    /// Whether that order is in force.
    pub in_force: bool,
}

/// A switch's view of a message: the part that a programmable switch's parser can reach.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum SwitchMessage<'a> {
    /// To be passed on.
    Append(Passing),
    /// To be counted.
    Ack(Passing),
    /// From an elected leader.
    Configure(Head, Configure<'a>),
    /// The same.
    InSystem(Head, InSystem<'a>),
}

/// A switch's view of an append or acknowledgement. The switch trusts the ticket.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Passing {
    /// The sender's cluster.
    pub cluster_id: u64,
    /// As in the order.
    pub epoch: LogIndex,
    /// The same.
    pub term: Term,
    /// What it counts by.
    pub ticket: Ticket,
    /// Of an acknowledgement: the index.
    pub index: LogIndex,
    /// Lower half of the index that the sender has applied.
    pub applied: u32,
}

/// Reads a message as a switch does: of appends and acknowledgements the head alone.
///
/// # Errors
///
/// [`WireError`]. This includes messages that are not meant for a switch, and terms that do not fit its 32-bit
/// registers.
pub fn at_switch<'a>(
    packet: &'a [u8],
    key: Option<&MacKey>,
) -> Result<SwitchMessage<'a>, WireError> {
    let (kind, raw, tail) = open(packet, key)?;
    if u32::try_from(raw.term.get()).is_err() {
        return Err(WireError::Field(Field::Number));
    }
    if matches!(kind, Kind::Append | Kind::Ack) {
        let Way::Switch(ticket) = read_path(raw)? else { return Err(WireError::Field(Field::Way)) };
        if (raw.epoch.get() | raw.previous_index.get()) >= super::NUMBER_MAX {
            return Err(WireError::Field(Field::Number));
        }
        let passing = Passing {
            cluster_id: raw.cluster_id.get(),
            epoch: LogIndex::from_wire(raw.epoch.get()),
            term: Term::from_wire(raw.term.get()),
            ticket,
            index: LogIndex::from_wire(raw.previous_index.get()),
            applied: read_halves(raw.applied.get()).1,
        };
        let is_append = kind == Kind::Append;
        let said = if is_append { SwitchMessage::Append } else { SwitchMessage::Ack };
        return Ok(said(passing));
    }
    match read(kind, raw, tail)? {
        (head, NodeMessage::Configure(order)) => Ok(SwitchMessage::Configure(head, order)),
        (head, NodeMessage::InSystem(said)) => Ok(SwitchMessage::InSystem(head, said)),
        _ => Err(WireError::Kind(raw.kind)),
    }
}

/// How many requests are in the system, as its leader counts them (HC10).
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct InSystem<'a> {
    /// The leader's.
    pub term: Term,
    /// Unordered there, or appended and not yet applied there.
    pub requests: u32,
    /// Who serves.
    pub voters: SlotList<'a>,
}

/// Voters in the order of their configuration, 1 to [`SLOTS_MAX`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SlotList<'a> {
    bytes: &'a [u8],
}

impl Encoder {
    /// An order to an aggregator.
    pub fn configure(&self, packet: &mut Packet, head: &Head, order: &Configure<'_>) -> usize {
        let mut writer = self.begin(packet);
        writer.put(order.voters.bytes());
        let raw = RawHead {
            count: U16::new(order.voters.count()),
            epoch: U64::new(order.epoch.to_wire()),
            commit: U64::new(order.voters.sets(order.number.leader())),
            round: U64::new(halves(order.number.to_wire(), order.floor)),
            ..of_term(order.term)
        };
        writer.finish(Kind::Configure, head, raw)
    }

    /// An aggregator's answer to an order, and to an append under another one than it goes by.
    pub fn configured(&self, packet: &mut Packet, head: &Head, order: &Configured) -> usize {
        let raw = RawHead {
            flags: U16::new(flag(order.in_force, GRANTED)),
            epoch: U64::new(order.epoch.to_wire()),
            round: U64::new(halves(order.number.to_wire(), 0)),
            ..of_term(order.term)
        };
        self.begin(packet).finish(Kind::Configured, head, raw)
    }

    /// How many requests there are, for a middlebox.
    pub fn in_system(&self, packet: &mut Packet, head: &Head, said: &InSystem<'_>) -> usize {
        let mut writer = self.begin(packet);
        writer.put(said.voters.bytes());
        let raw = RawHead {
            count: U16::new(said.voters.count()),
            round: U64::new(said.requests.into()),
            ..of_term(said.term)
        };
        writer.finish(Kind::InSystem, head, raw)
    }
}

impl<'a> Configure<'a> {
    pub(super) fn parse(raw: &RawHead, tail: &'a [u8]) -> Result<Self, WireError> {
        let voters = SlotList::check(raw.count.get(), tail)?;
        let (number, floor) = read_halves(raw.round.get());
        let number = OrderNumber::from_wire(number);
        let leads = voters.iter().nth(number.leader().into()).map(|slot| slot.member);
        let sound = leads == read_member(raw.sender, raw.incarnation)
            && u16::from(number.voters()) == voters.count()
            && voters.sets(number.leader()) == raw.commit.get();
        if !sound || !(1..=Ticket::LAST).contains(&floor) {
            return Err(WireError::Field(Field::Set));
        }
        let (epoch, term) = (raw.epoch.get(), raw.term.get());
        let (epoch, term) = (LogIndex::from_wire(epoch), Term::from_wire(term));
        Ok(Self { epoch, term, number, floor, voters })
    }
}

impl Configured {
    pub(super) fn parse(raw: &RawHead) -> Result<Self, WireError> {
        let (number, rest) = read_halves(raw.round.get());
        let number = OrderNumber::from_wire(number);
        if rest != 0 {
            return Err(WireError::Field(Field::Unused));
        }
        Ok(Self {
            epoch: LogIndex::from_wire(raw.epoch.get()),
            term: Term::from_wire(raw.term.get()),
            number,
            in_force: raw.flags.get() & GRANTED != 0,
        })
    }
}

fn read_member(id: u8, incarnation: U64) -> Option<Member> {
    Some(Member { id: NodeId::new(id)?, incarnation: Incarnation::from_wire(incarnation.get()) })
}

impl<'a> SlotList<'a> {
    /// A buffer for the longest list.
    #[must_use]
    pub const fn buffer() -> [u8; SLOTS_MAX * SLOT_LEN] {
        [0; SLOTS_MAX * SLOT_LEN]
    }

    /// Writes `slots`, at most [`SLOTS_MAX`], into `buffer`.
    pub fn write(
        buffer: &'a mut [u8; SLOTS_MAX * SLOT_LEN],
        slots: impl IntoIterator<Item = Slot>,
    ) -> Self {
        let mut len = 0;
        for (place, slot) in buffer.as_chunks_mut::<SLOT_LEN>().0.iter_mut().zip(slots) {
            let raw = RawSlot {
                id: slot.member.id.number(),
                incarnation: U64::new(slot.member.incarnation.to_wire()),
                ip: slot.address.ip,
                port: U16::new(slot.address.port),
            };
            place.copy_from_slice(raw.as_bytes());
            len += SLOT_LEN;
        }
        Self { bytes: &buffer[..len] }
    }

    pub(super) fn check(count: u16, bytes: &'a [u8]) -> Result<Self, WireError> {
        let count = usize::from(count);
        if count == 0 || count > SLOTS_MAX || bytes.len() != count * SLOT_LEN {
            return Err(WireError::Field(Field::Count));
        }
        let list = Self { bytes };
        let real = |slot: Slot| slot.member.incarnation != Incarnation::ZERO;
        // No two voters have one number, and none is left out.
        let distinct = |(at, slot): (usize, Slot)| {
            list.iter().take(at).all(|other| other.member.id != slot.member.id)
        };
        let sound = list.iter().count() == count
            && list.iter().all(real)
            && list.iter().enumerate().all(distinct);
        if sound { Ok(list) } else { Err(WireError::Field(Field::Set)) }
    }

    /// The two ID sets of an order whose leader is at position `leader`.
    fn sets(&self, leader: u8) -> u64 {
        let (mut all, mut others) = (0_u64, 0_u64);
        for (place, slot) in self.iter().enumerate() {
            let id = 1 << slot.member.id.number();
            all |= id;
            others |= if place == usize::from(leader) { 0 } else { id };
        }
        all << 16 | others
    }

    pub(super) fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// How many.
    #[must_use]
    pub fn count(&self) -> u16 {
        u16::try_from(self.bytes.len() / SLOT_LEN).unwrap_or(u16::MAX)
    }

    /// In the order of the configuration.
    pub fn iter(&self) -> impl Iterator<Item = Slot> + 'a {
        self.bytes.as_chunks::<SLOT_LEN>().0.iter().filter_map(|bytes| {
            let raw = RawSlot::read_from_bytes(bytes).ok()?;
            Some(Slot {
                member: read_member(raw.id, raw.incarnation)?,
                address: ClientAddress { ip: raw.ip, port: raw.port.get() },
            })
        })
    }
}
