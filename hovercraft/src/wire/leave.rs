//! Graceful shutdown messages: a member's request to stop, and the leader's reply (design HC11e).
//!
//! The request carries the member's term, and its incarnation in the header. The reply names that incarnation, so it
//! has no effect on other members or on the member's next incarnation (HC13).

use raft_core::ids::{Incarnation, LogIndex, NodeId, Term};
use zerocopy::byteorder::network_endian::{U16, U64};

use super::encode::{flag, of_term};
use super::layout::{GRANTED, Kind, RawHead};
use super::{Encoder, Field, Head, Packet, WireError};

/// The reply to a request to stop. It comes from the leader, or from any node that knows that the sender is no longer a
/// member.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Leave {
    /// The term of the request.
    pub term: Term,
    /// The sender's newest committed configuration.
    pub epoch: LogIndex,
    /// The incarnation that asked.
    pub life: Incarnation,
    /// Whether it may stop.
    pub word: Word,
}

/// The leader's decision about a request to stop.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Word {
    /// The others can do without it.
    Granted,
    /// Not yet: this member has to be back first, where one can be named.
    NotYet(Option<NodeId>),
}

impl Leave {
    pub(super) fn parse(raw: &RawHead) -> Result<Self, WireError> {
        let bad = WireError::Field(Field::Count);
        let word = match (raw.flags.get() & GRANTED != 0, raw.count.get()) {
            (true, 0) => Word::Granted,
            (false, 0) => Word::NotYet(None),
            (false, number) => {
                let id = u8::try_from(number).ok().and_then(NodeId::new);
                Word::NotYet(Some(id.ok_or(bad)?))
            }
            _ => return Err(bad),
        };
        let life = Incarnation::from_wire(raw.round.get());
        let epoch = LogIndex::from_wire(raw.epoch.get());
        Ok(Self { term: Term::from_wire(raw.term.get()), epoch, life, word })
    }
}

impl Encoder {
    /// Encodes the sender's request to stop.
    pub fn wants_leave(&self, packet: &mut Packet, head: &Head, term: Term) -> usize {
        self.begin(packet).finish(Kind::WantsLeave, head, of_term(term))
    }

    /// Encodes the reply.
    pub fn leave(&self, packet: &mut Packet, head: &Head, leave: &Leave) -> usize {
        let waits_for = match leave.word {
            Word::NotYet(Some(id)) => id.number().into(),
            _ => 0,
        };
        let raw = RawHead {
            count: U16::new(waits_for),
            flags: U16::new(flag(leave.word == Word::Granted, GRANTED)),
            epoch: U64::new(leave.epoch.to_wire()),
            round: U64::new(leave.life.to_wire()),
            ..of_term(leave.term)
        };
        self.begin(packet).finish(Kind::Leave, head, raw)
    }
}
