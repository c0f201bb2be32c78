//! Messages between nodes that came after [`NodeMessage`](super::NodeMessage) was frozen. [`parse`](super::parse())
//! refuses their kinds.

use raft_core::ids::{Incarnation, LogIndex, Member, NodeId, NodeSet, Term};
use zerocopy::byteorder::network_endian::{U16, U64};

use super::encode::{flag, of_term};
use super::layout::{Kind, LONG, RawHead, TROUBLE};
use super::parse::{open, read_head};
use super::{
    DESCRIPTIONS, Encoder, Head, MAC_LEN, MacKey, Occupancy, PACKET_MAX, Packet, RETRY_CHECKS,
    RetryQuery,
};
use crate::verdict::Position;

/// The [`PROTOCOL`](super::PROTOCOL) level that introduced the first notices.
pub(crate) const NOTICES: u16 = 4;

/// The level that introduced the messages of design HC27.
pub(crate) const PROGRESS: u16 = 6;
/// The level that introduced the messages of design HC28.
pub(crate) const READS: u16 = 6;
/// The level that introduced the message of design HC18b.
const ROLLBACKS: u16 = 7;
/// The level that introduced the message of design HC29d.
const PROMISES: u16 = 8;

/// A probe with this number or a higher one asks for a [`Notice::TimedEcho`]. Earlier releases use lower numbers.
pub(crate) const TIMED_PROBES: u64 = 3 << 62;

/// The numbers from here to [`TIMED_PROBES`] belong to long probes that are sent in halves. A short probe with such a
/// number reports that those do not arrive if it is marked as narrow, and otherwise offers to lead (HC27d).
pub(crate) const SPLIT_PROBES: u64 = 2 << 62;

/// A probe with this number tells the leader that replies wait for its sender's link. It needs no echo.
pub(crate) const FULL_LINK: u64 = u64::MAX;

/// What such a message says.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Notice {
    /// The source of this snapshot stream is still preparing the chunks that were asked for.
    SnapshotPending(u64),
    /// To the leader of this term: the sender is catching up, makes progress, and will need the log after this index.
    CatchingUp(Term, LogIndex),
    /// The leader reports whose recent, durable acknowledgements it has.
    Counted {
        /// The leader's term.
        term: Term,
        /// The voters that count.
        voters: NodeSet,
        /// Whether those have been no majority for an election timeout, so that another leader may do better.
        is_stuck: bool,
    },
    /// Tests whether a path carries packets of some length.
    Probe {
        /// The number that the echo repeats.
        number: u64,
        /// Whether the probe is padded to the maximum length.
        is_long: bool,
        /// Whether the sender has found that the path drops long packets.
        is_narrow: bool,
    },
    /// The answer to a probe.
    Echo {
        /// The probe's number.
        number: u64,
        /// Whether the probe was long.
        is_long: bool,
    },
    /// The leader of this term asks a follower to forward all requests of the client host with this hash. From a
    /// follower, it tells the leader that its replies do not reach that host.
    Relay(Term, u64),
    /// Asks for the receiver's term, to confirm the reads of the sender's read round with this number.
    ReadQuery(u64),
    /// The answer to that.
    ReadReply(ReadReply),
    /// Asks whether a read that its client has retried occupies the receiver.
    RetryQuery(RetryQuery),
    /// The answer to that.
    RetryReply(RetryQuery, Occupancy),
    /// The leader suspects that the receiver has lost entries.
    RolledBack(Rollback),
    /// The answer to a probe of the output scheduler.
    TimedEcho {
        /// The probe's number.
        number: u64,
        /// When the probe arrived, in microseconds of the sender's monotonic clock. It is not zero.
        arrival_us: u64,
    },
    /// To the leader: the sender has not used this step of its service, and will not without a verdict.
    Holds(Position),
    /// The sender's wall clock, for the leader of this term.
    Clock {
        /// The leader's term.
        term: Term,
        /// Microseconds since 1970.
        date_us: u64,
    },
}

/// What a leader knows about the log of a follower that rejects entries which it has acknowledged.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub struct Rollback {
    /// The leader's term.
    pub term: Term,
    /// The follower. Another node or incarnation has acknowledged other entries.
    pub follower: Member,
    /// The last entry that the follower has acknowledged.
    pub acknowledged: LogIndex,
    /// The term of that entry, or zero if the leader has compacted it.
    pub acknowledged_term: Term,
    /// The end of the leader's log. It also covers acknowledgements that the leader has not seen.
    pub required: LogIndex,
}

/// A member's state when it received a [`Notice::ReadQuery`]. The indexes are zero unless it is a leader that has
/// committed an entry of its term.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub struct ReadReply {
    /// The query's number.
    pub number: u64,
    /// The sender's term.
    pub term: Term,
    /// The epoch of its newest configuration.
    pub epoch: LogIndex,
    /// The read index. No node has committed a later entry in this term or an earlier one.
    pub index: LogIndex,
    /// Its commit index.
    pub commit: LogIndex,
}

/// Whether a packet claims to be a [`Notice::ReadQuery`] or a [`Notice::ReadReply`].
#[inline]
pub(crate) fn is_about_reads(packet: &[u8]) -> bool {
    let kind = packet.get(core::mem::offset_of!(RawHead, kind));
    kind.is_some_and(|&kind| kind == Kind::ReadQuery as u8 || kind == Kind::ReadReply as u8)
}

impl Notice {
    /// The protocol level that a receiver needs.
    pub(crate) fn level(self) -> u16 {
        match self {
            Self::SnapshotPending(_) | Self::CatchingUp(..) => NOTICES,
            Self::ReadQuery(_) | Self::ReadReply(_) => READS,
            Self::RetryQuery(_) | Self::RetryReply(..) => RETRY_CHECKS,
            Self::RolledBack(_) => ROLLBACKS,
            Self::Holds(_) => PROMISES,
            Self::Clock { .. } => DESCRIPTIONS,
            Self::Counted { .. }
            | Self::Probe { .. }
            | Self::Echo { .. }
            | Self::TimedEcho { .. }
            | Self::Relay(..) => PROGRESS,
        }
    }
}

/// Reads a notice; `None` for any other packet. With `key` its MAC must be right.
#[must_use]
pub fn parse_notice(packet: &[u8], key: Option<&MacKey>) -> Option<(Head, Notice)> {
    let (kind, raw, tail) = open(packet, key).ok()?;
    let (term, number) = (Term::from_wire(raw.term.get()), raw.round.get());
    let has = |flag| raw.flags.get() & flag != 0;
    let notice = match kind {
        Kind::SnapshotPending => Notice::SnapshotPending(number),
        Kind::CatchingUp => Notice::CatchingUp(term, LogIndex::from_wire(raw.previous_index.get())),
        Kind::Counted => Notice::Counted {
            term,
            voters: NodeSet::from_wire(raw.count.get()),
            is_stuck: has(TROUBLE),
        },
        Kind::Probe => {
            // An opened message has lost its MAC.
            let is_long = [PACKET_MAX, PACKET_MAX - MAC_LEN].contains(&packet.len());
            Notice::Probe { number, is_long, is_narrow: has(TROUBLE) }
        }
        Kind::Echo if raw.commit.get() != 0 => {
            Notice::TimedEcho { number, arrival_us: raw.commit.get() }
        }
        Kind::Echo => Notice::Echo { number, is_long: has(LONG) },
        Kind::Relay => Notice::Relay(term, number),
        Kind::RetryQuery => Notice::RetryQuery(RetryQuery::from_raw(raw)),
        Kind::RetryReply => {
            Notice::RetryReply(RetryQuery::from_raw(raw), Occupancy::from_flags(raw.flags.get()))
        }
        Kind::ReadQuery => Notice::ReadQuery(number),
        Kind::ReadReply => {
            let [epoch, index, commit] =
                [raw.epoch, raw.previous_index, raw.commit].map(|it| LogIndex::from_wire(it.get()));
            Notice::ReadReply(ReadReply { number, term, epoch, index, commit })
        }
        Kind::RolledBack => Notice::RolledBack(Rollback {
            term,
            follower: Member {
                id: NodeId::new(u8::try_from(raw.count.get()).ok()?)?,
                incarnation: Incarnation::from_wire(number),
            },
            acknowledged: LogIndex::from_wire(raw.previous_index.get()),
            acknowledged_term: Term::from_wire(raw.previous_term.get()),
            required: LogIndex::from_wire(raw.commit.get()),
        }),
        Kind::Clock => Notice::Clock { term, date_us: number },
        Kind::Holds => {
            let index = LogIndex::from_wire(raw.previous_index.get());
            Notice::Holds(Position::new(index, raw.count.get()))
        }
        _ => return None,
    };
    let is_padded = matches!(notice, Notice::Probe { is_long: true, .. });
    kind.check(raw).ok().filter(|()| tail.is_empty() || is_padded)?;
    Some((read_head(raw).ok()?, notice))
}

impl Encoder {
    /// Writes a notice.
    pub fn notice(&self, packet: &mut Packet, head: &Head, notice: Notice) -> usize {
        let mut writer = self.begin(packet);
        let numbered = |number, flags| RawHead {
            round: U64::new(number),
            flags: U16::new(flags),
            ..RawHead::default()
        };
        let (kind, raw) = match notice {
            Notice::SnapshotPending(stream) => (Kind::SnapshotPending, numbered(stream, 0)),
            Notice::CatchingUp(term, index) => {
                let previous_index = U64::new(index.to_wire());
                (Kind::CatchingUp, RawHead { previous_index, ..of_term(term) })
            }
            Notice::Counted { term, voters, is_stuck } => {
                let (count, flags) =
                    (U16::new(voters.to_wire()), U16::new(flag(is_stuck, TROUBLE)));
                (Kind::Counted, RawHead { count, flags, ..of_term(term) })
            }
            Notice::Probe { number, is_long, is_narrow } => {
                if is_long {
                    writer.put(&[0; PACKET_MAX][..writer.room()]);
                }
                (Kind::Probe, numbered(number, flag(is_narrow, TROUBLE)))
            }
            Notice::Echo { number, is_long } => (Kind::Echo, numbered(number, flag(is_long, LONG))),
            Notice::TimedEcho { number, arrival_us } => {
                (Kind::Echo, RawHead { commit: U64::new(arrival_us), ..numbered(number, 0) })
            }
            Notice::RetryQuery(query) => (Kind::RetryQuery, query.to_raw(0)),
            Notice::RetryReply(query, occupancy) => {
                (Kind::RetryReply, query.to_raw(occupancy.to_flags()))
            }
            Notice::ReadQuery(number) => (Kind::ReadQuery, numbered(number, 0)),
            Notice::ReadReply(ReadReply { number, term, epoch, index, commit }) => {
                let [epoch, previous_index, commit] =
                    [epoch, index, commit].map(|it| U64::new(it.to_wire()));
                let round = U64::new(number);
                (Kind::ReadReply, RawHead { epoch, previous_index, commit, round, ..of_term(term) })
            }
            Notice::RolledBack(rollback) => {
                let raw = RawHead {
                    count: U16::new(rollback.follower.id.number().into()),
                    round: U64::new(rollback.follower.incarnation.to_wire()),
                    previous_index: U64::new(rollback.acknowledged.to_wire()),
                    previous_term: U64::new(rollback.acknowledged_term.to_wire()),
                    commit: U64::new(rollback.required.to_wire()),
                    ..of_term(rollback.term)
                };
                (Kind::RolledBack, raw)
            }
            Notice::Holds(step) => {
                let (count, previous_index) = (step.step().into(), step.index().to_wire().into());
                (Kind::Holds, RawHead { count, previous_index, ..RawHead::default() })
            }
            Notice::Clock { term, date_us } => {
                (Kind::Clock, RawHead { round: U64::new(date_us), ..of_term(term) })
            }
            Notice::Relay(term, host) => {
                (Kind::Relay, RawHead { round: U64::new(host), ..of_term(term) })
            }
        };
        writer.finish(kind, head, raw)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{HEAD_LEN, Way, WireError, parse};

    #[test]
    fn notices_have_their_documented_bytes_and_need_the_mac() {
        let sender = Member { id: NodeId::new(2).unwrap(), incarnation: Incarnation::from_wire(9) };
        let (way, applied) = (Way::Direct, LogIndex::ZERO);
        let head = Head { way, sender, cluster_id: 7, log_time_us: 0, applied, state_hash: 4 };
        let catching_up = Notice::CatchingUp(Term::from_wire(3), LogIndex::from_wire(5));
        let (key, mut packet) = (MacKey::derive(&[1; 32]), [0; PACKET_MAX]);
        let (term, voters) = (Term::from_wire(3), NodeSet::from_wire(5));
        let [acknowledged, required] = [4, 5].map(LogIndex::from_wire);
        let rollback =
            Rollback { term, follower: sender, acknowledged, acknowledged_term: term, required };
        for (notice, r2p2, kind, at) in [
            (Notice::SnapshotPending(5), 0x61, 26, 79),
            (catching_up, 0x71, 27, 47),
            (Notice::Counted { term, voters, is_stuck: true }, 0x71, 28, 13),
            (Notice::Probe { number: 5, is_long: false, is_narrow: true }, 0x51, 29, 79),
            (Notice::Echo { number: 5, is_long: true }, 0x61, 30, 79),
            (Notice::TimedEcho { number: 9, arrival_us: 5 }, 0x61, 30, 71),
            (Notice::Relay(term, 5), 0x71, 31, 79),
            (Notice::RolledBack(rollback), 0x71, 35, 71),
            (Notice::Holds(Position::new(required, 2)), 0x71, 38, 47),
            (Notice::Clock { term, date_us: 5 }, 0x71, 39, 79),
        ] {
            let len = Encoder::new(None).notice(&mut packet, &head, notice);
            assert_eq!((len, packet[2], packet[9], packet[at]), (HEAD_LEN, r2p2, kind, 5));
            assert_eq!(parse(&packet[..len], None).err(), Some(WireError::Kind(kind)));
            assert_eq!(parse_notice(&packet[..=len], None), None);
            assert_eq!(parse_notice(&packet[..len], Some(&key)), None);
            let len = Encoder::new(Some(key.clone())).notice(&mut packet, &head, notice);
            assert_eq!(parse_notice(&packet[..len], Some(&key)), Some((head, notice)));
        }
        let long = Notice::Probe { number: 5, is_long: true, is_narrow: false };
        let len = Encoder::new(Some(key.clone())).notice(&mut packet, &head, long);
        assert_eq!((len, parse_notice(&packet, Some(&key))), (PACKET_MAX, Some((head, long))));
    }
}
