//! Newtypes for Raft's numbers. Each has only the arithmetic that makes sense for it.

use core::fmt;
use core::num::NonZeroU16;

/// A Raft term. It never decreases on a node, and is zero before the first election.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Term(u64);

/// Position of an entry in the log. The first entry is 1; zero is "before the log".
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct LogIndex(u64);

/// The number of a leader's heartbeat round. Only a round above the last one seen shows that the leader is alive
/// (design HC9b).
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Round(u64);

/// The sequence number of a write that must be durable before a message is sent. 0 means none.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Seq(u64);

/// A member's permanent ID, from 0 to 15.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct NodeId(u8);

/// The identity of a node's stored state. A node that loses its state gets a new incarnation (design HC11).
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Incarnation(u64);

/// A member, as identified in votes and acknowledgements (HC11a).
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Member {
    /// The node's ID.
    pub id: NodeId,
    /// The node's current incarnation.
    pub incarnation: Incarnation,
}

/// A set of nodes, one bit each.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct NodeSet(u16);

macro_rules! wire_number {
    ($name:ident) => {
        impl $name {
            /// Zero.
            pub const ZERO: Self = Self(0);

            /// From a number out of a packet or a file.
            #[must_use]
            pub const fn from_wire(number: u64) -> Self {
                Self(number)
            }

            /// As a number for a packet or a file.
            #[must_use]
            pub const fn to_wire(self) -> u64 {
                self.0
            }
        }
    };
}

wire_number!(Term);
wire_number!(LogIndex);
wire_number!(Round);
wire_number!(Seq);
wire_number!(Incarnation);

impl Term {
    /// The term that a new candidate opens; `None` at the limit (HC13: an error, not an overflow).
    #[must_use]
    pub const fn next(self) -> Option<Self> {
        match self.0.checked_add(1) {
            Some(next) => Some(Self(next)),
            None => None,
        }
    }
}

impl LogIndex {
    /// The entry after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The entry before this one; zero has none and stays.
    #[must_use]
    pub const fn prev(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// The entry `count` after this one.
    #[must_use]
    pub const fn plus(self, count: u64) -> Self {
        Self(self.0.saturating_add(count))
    }

    /// How far this is beyond `earlier`; 0 when it is not.
    #[must_use]
    pub const fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl Round {
    /// The next round.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl Seq {
    /// The next one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl NodeId {
    /// Ids are below this.
    pub const MAX_NODES: u8 = 16;

    /// The node with this number; `None` at 16 and above.
    #[must_use]
    pub const fn new(number: u8) -> Option<Self> {
        if number < Self::MAX_NODES { Some(Self(number)) } else { None }
    }

    /// Its number, 0 to 15.
    #[must_use]
    pub const fn number(self) -> u8 {
        self.0
    }

    /// Its index in arrays of length [`Self::MAX_NODES`].
    #[must_use]
    pub const fn place(self) -> usize {
        // The remainder changes nothing, and saves the caller a bounds check.
        (self.0 % Self::MAX_NODES) as usize
    }

    const ALL_BITS: u16 = {
        assert!(Self::MAX_NODES <= 16);
        u16::MAX >> (16 - Self::MAX_NODES)
    };

    /// Its bit in a [`NodeSet`]. The shift needs no check, because every ID is below 16.
    const fn bit(self) -> u16 {
        1u16.wrapping_shl(self.0 as u32)
    }

    /// All possible ids.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..Self::MAX_NODES).map(Self)
    }
}

impl NodeSet {
    /// The empty set.
    pub const EMPTY: Self = Self(0);

    /// The set holding `node` alone.
    #[must_use]
    pub const fn only(node: NodeId) -> Self {
        Self(node.bit())
    }

    /// Adds `node`.
    pub const fn insert(&mut self, node: NodeId) {
        self.0 |= node.bit();
    }

    /// Takes `node` out.
    pub const fn remove(&mut self, node: NodeId) {
        self.0 &= !node.bit();
    }

    /// Whether `node` is in it.
    #[must_use]
    pub const fn contains(self, node: NodeId) -> bool {
        self.0 & node.bit() != 0
    }

    /// The number of nodes.
    #[must_use]
    pub const fn len(self) -> u32 {
        // The baseline x86-64 has no instruction for this, and `count_ones` takes 17.
        const ONES: [u8; 256] = {
            let (mut ones, mut byte) = ([0; 256], 1);
            while byte < ones.len() {
                ones[byte] = ones[byte / 2] + (byte % 2 == 1) as u8;
                byte += 1;
            }
            ones
        };
        let [low, high] = self.0.to_le_bytes();
        ONES[low as usize] as u32 + ONES[high as usize] as u32
    }

    /// Whether the set is empty.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The intersection.
    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// The nodes that are not in `other`.
    #[must_use]
    pub const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// The union.
    #[must_use]
    pub const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Its members, lowest first.
    pub fn iter(self) -> impl Iterator<Item = NodeId> {
        let mut rest = self.0 & NodeId::ALL_BITS;
        core::iter::from_fn(move || {
            let [lowest, ..] = NonZeroU16::new(rest)?.trailing_zeros().to_le_bytes();
            rest &= rest - 1;
            Some(NodeId(lowest))
        })
    }

    /// From a bitmap out of a packet: bit `n` is node `n`.
    #[must_use]
    pub const fn from_wire(bits: u16) -> Self {
        Self(bits)
    }

    /// As a bitmap for a packet.
    #[must_use]
    pub const fn to_wire(self) -> u16 {
        self.0
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}", self.0)
    }
}

impl fmt::Display for LogIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "i{}", self.0)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

impl fmt::Display for NodeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (at, node) in self.iter().enumerate() {
            if at > 0 {
                f.write_str(" ")?;
            }
            write!(f, "{node}")?;
        }
        f.write_str("}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_as_many_nodes_as_bits() {
        assert!((0..=u16::MAX).all(|bits| NodeSet::from_wire(bits).len() == bits.count_ones()));
    }
}
