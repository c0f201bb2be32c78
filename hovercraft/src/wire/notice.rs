//! Messages between nodes that came after [`NodeMessage`](super::NodeMessage) was frozen. [`parse`](super::parse()) refuses their kinds.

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
