//! Messages between nodes that came after [`NodeMessage`](super::NodeMessage) was frozen. [`parse`](super::parse())
//! refuses their kinds.

use raft_core::ids::{LogIndex, Term};
use zerocopy::byteorder::network_endian::U64;

use super::encode::of_term;
use super::layout::{Kind, RawHead};
use super::parse::{open, read_head};
use super::{Encoder, Head, MacKey, Packet};

/// The [`PROTOCOL`](super::PROTOCOL) with which they came.
pub(crate) const NOTICES: u16 = 4;

/// What such a message says.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Notice {
    /// The source of this snapshot stream is still preparing the chunks that were asked for.
    SnapshotPending(u64),
    /// To the leader of this term: the sender is catching up, makes progress, and will need the log after this index.
    CatchingUp(Term, LogIndex),
}

/// Reads a notice; `None` for any other packet. With `key` its MAC must be right.
#[must_use]
pub fn parse_notice(packet: &[u8], key: Option<&MacKey>) -> Option<(Head, Notice)> {
    let (kind, raw, tail) = open(packet, key).ok()?;
    let notice = match kind {
        Kind::SnapshotPending => Notice::SnapshotPending(raw.round.get()),
        Kind::CatchingUp => Notice::CatchingUp(
            Term::from_wire(raw.term.get()),
            LogIndex::from_wire(raw.previous_index.get()),
        ),
        _ => return None,
    };
    kind.check(raw).ok().filter(|()| tail.is_empty())?;
    Some((read_head(raw).ok()?, notice))
}

impl Encoder {
    /// Writes a notice.
    pub fn notice(&self, packet: &mut Packet, head: &Head, notice: Notice) -> usize {
        let (kind, raw) = match notice {
            Notice::SnapshotPending(stream) => {
                (Kind::SnapshotPending, RawHead { round: U64::new(stream), ..RawHead::default() })
            }
            Notice::CatchingUp(term, index) => {
                let previous_index = U64::new(index.to_wire());
                (Kind::CatchingUp, RawHead { previous_index, ..of_term(term) })
            }
        };
        self.begin(packet).finish(kind, head, raw)
    }
}

#[cfg(test)]
mod tests {
    use raft_core::ids::{Incarnation, Member, NodeId};

    use super::*;
    use crate::wire::{HEAD_LEN, PACKET_MAX, Way, WireError, parse};

    #[test]
    fn notices_have_their_documented_bytes_and_need_the_mac() {
        let sender = Member { id: NodeId::new(2).unwrap(), incarnation: Incarnation::from_wire(9) };
        let (way, applied) = (Way::Direct, LogIndex::ZERO);
        let head = Head { way, sender, cluster_id: 7, log_time_us: 0, applied, state_hash: 4 };
        let catching_up = Notice::CatchingUp(Term::from_wire(3), LogIndex::from_wire(5));
        let (key, mut packet) = (MacKey::derive(&[1; 32]), [0; PACKET_MAX]);
        for (notice, r2p2, kind, at) in
            [(Notice::SnapshotPending(5), 0x61, 26, 79), (catching_up, 0x71, 27, 47)]
        {
            let len = Encoder::new(None).notice(&mut packet, &head, notice);
            assert_eq!((len, packet[2], packet[9], packet[at]), (HEAD_LEN, r2p2, kind, 5));
            assert_eq!(parse(&packet[..len], None).err(), Some(WireError::Kind(kind)));
            assert_eq!(parse_notice(&packet[..=len], None), None);
            assert_eq!(parse_notice(&packet[..len], Some(&key)), None);
            let len = Encoder::new(Some(key.clone())).notice(&mut packet, &head, notice);
            assert_eq!(parse_notice(&packet[..len], Some(&key)), Some((head, notice)));
        }
    }
}
