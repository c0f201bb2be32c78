//! The records in a batch, and the Raft state that results from them.

use hovercraft::entry::ENTRY_LEN;
use raft_core::ids::{Incarnation, LogIndex, Member, NodeId, Term};

use crate::files::Point;

const MARK: u8 = 1;
const MEMBERSHIP: u8 = 2;
const VOTE: u8 = 3;
const COMMITTED: u8 = 4;
const ENTRY: u8 = 5;
const BEHIND: u8 = 6;

/// An upper bound for indexes, terms and counts. Larger values are rejected before any arithmetic.
const NUMBER_MAX: u64 = 1 << 62;

/// An entry of the log on disk.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FoundEntry<'a> {
    /// The entry's index.
    pub index: LogIndex,
    /// The entry, encoded as in messages between nodes.
    pub entry: &'a [u8; ENTRY_LEN],
    /// A request's body, or a configuration.
    pub bytes: &'a [u8],
}

/// A record as it is stored in a batch. See [`hovercraft::disk::Record`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Stored<'a> {
    /// Reading can start here. The remaining fields of a [`Standing`] follow.
    Mark {
        starts: u64,
        last: Point,
    },
    Membership(&'a [u8]),
    Vote(Term, Option<Member>),
    Committed(LogIndex),
    Entry(FoundEntry<'a>),
    Behind(Point),
}

/// The persistent state in a log, apart from its entries.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Standing {
    /// The number of times that a node has started on this directory.
    pub starts: u64,
    /// The encoded [`hovercraft::disk::Membership`]. Empty until the incarnation has joined a cluster.
    pub membership: Vec<u8>,
    /// The last term.
    pub term: Term,
    /// The vote in that term.
    pub vote: Option<Member>,
    /// The highest index that is known to be committed.
    pub committed: LogIndex,
    /// The last entry.
    pub last: Point,
}

impl FoundEntry<'_> {
    pub(crate) fn point(&self) -> Point {
        let term = self.entry.first_chunk().map_or(0, |term| u64::from_be_bytes(*term));
        Point { index: self.index, term: Term::from_wire(term) }
    }
}

impl<'a> Stored<'a> {
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let mut put = |kind: u8, numbers: &[u64], parts: &[&[u8]]| {
            let len = 8 * numbers.len() + parts.iter().map(|part| part.len()).sum::<usize>();
            out.push(kind);
            out.extend_from_slice(&u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes());
            numbers.iter().for_each(|number| out.extend_from_slice(&number.to_be_bytes()));
            parts.iter().for_each(|part| out.extend_from_slice(part));
        };
        match *self {
            Self::Mark { starts, last } => {
                put(MARK, &[starts, last.index.to_wire(), last.term.to_wire()], &[])
            }
            Self::Membership(bytes) => put(MEMBERSHIP, &[], &[bytes]),
            Self::Vote(term, None) => put(VOTE, &[term.to_wire()], &[]),
            Self::Vote(term, Some(Member { id, incarnation })) => {
                put(VOTE, &[term.to_wire(), incarnation.to_wire()], &[&[id.number()]]);
            }
            Self::Committed(index) => put(COMMITTED, &[index.to_wire()], &[]),
            Self::Entry(one) => put(ENTRY, &[one.index.to_wire()], &[one.entry, one.bytes]),
            Self::Behind(Point { index, term }) => {
                put(BEHIND, &[index.to_wire(), term.to_wire()], &[])
            }
        }
    }

    /// Takes the first record off a batch.
    pub(crate) fn read(batch: &mut &'a [u8]) -> Option<Self> {
        let [kind] = *take(batch)?;
        let len = u32::from_be_bytes(*take(batch)?) as usize;
        let bytes = &mut batch.split_off(..len)?;
        let record = match kind {
            MARK => Self::Mark { starts: count(bytes)?, last: point(bytes)? },
            MEMBERSHIP => Self::Membership(core::mem::take(bytes)),
            VOTE if len == 8 => Self::Vote(Term::from_wire(number(bytes)?), None),
            VOTE => {
                let (term, incarnation, [id]) = (number(bytes)?, number(bytes)?, *take(bytes)?);
                let vote = Member {
                    id: NodeId::new(id)?,
                    incarnation: Incarnation::from_wire(incarnation),
                };
                Self::Vote(Term::from_wire(term), Some(vote))
            }
            COMMITTED => Self::Committed(LogIndex::from_wire(count(bytes)?)),
            ENTRY => {
                let (index, entry) = (LogIndex::from_wire(count(bytes)?), take(bytes)?);
                Self::Entry(FoundEntry { index, entry, bytes: core::mem::take(bytes) })
            }
            BEHIND => Self::Behind(point(bytes)?),
            _ => return None,
        };
        bytes.is_empty().then_some(record)
    }
}

fn take<'a, const N: usize>(bytes: &mut &'a [u8]) -> Option<&'a [u8; N]> {
    bytes.split_off(..N)?.first_chunk()
}

fn number(bytes: &mut &[u8]) -> Option<u64> {
    take(bytes).map(|number| u64::from_be_bytes(*number))
}

fn count(bytes: &mut &[u8]) -> Option<u64> {
    number(bytes).filter(|&count| count <= NUMBER_MAX)
}

fn point(bytes: &mut &[u8]) -> Option<Point> {
    Some(Point { index: LogIndex::from_wire(count(bytes)?), term: Term::from_wire(number(bytes)?) })
}

impl Standing {
    /// Applies one record. Fails with a reason if the record is invalid at this point.
    pub(crate) fn follow(&mut self, record: &Stored<'_>) -> Result<(), &'static str> {
        match *record {
            Stored::Mark { starts, last } => (self.starts, self.last) = (starts, last),
            Stored::Membership(bytes) => bytes.clone_into(&mut self.membership),
            Stored::Vote(term, _) if term < self.term => return Err("the term decreases"),
            Stored::Vote(term, vote) => (self.term, self.vote) = (term, vote),
            Stored::Committed(index) if index > self.last.index => {
                return Err("the commit index is past the end of the log");
            }
            Stored::Committed(index) => self.committed = self.committed.max(index),
            Stored::Entry(one) if one.index > self.last.index.next() => {
                return Err("entries are missing");
            }
            Stored::Entry(one) if one.index <= self.committed => {
                return Err("an entry overwrites a committed entry");
            }
            Stored::Entry(one) => self.last = one.point(),
            Stored::Behind(point) => (self.last, self.committed) = (point, point.index),
        }
        Ok(())
    }

    /// Appends the records from which a reader can rebuild this state.
    pub(crate) fn restate(&self, out: &mut Vec<u8>) {
        // The second mark promises W4 of the writer. Earlier releases write one, and read both.
        let mark = Stored::Mark { starts: self.starts, last: self.last };
        mark.write(out);
        mark.write(out);
        Stored::Membership(&self.membership).write(out);
        Stored::Vote(self.term, self.vote).write(out);
        Stored::Committed(self.committed).write(out);
    }
}
