//! Majorities of members, by ID and incarnation (design HC11a). A joint configuration needs a majority of both halves.

use crate::entry::Configuration;
use crate::ids::{LogIndex, Member, NodeId};
use planted::Plant;

/// Members of one half of a configuration, at most.
pub(crate) const VOTERS_MAX: usize = NodeId::MAX_NODES as usize;

/// Whether the members for which `holds` is true are a majority of the voters, and of the outgoing ones too.
pub(crate) fn agrees<C>(configuration: &Configuration<C>, holds: impl Fn(Member) -> bool) -> bool {
    let majority = |members: &[Member]| {
        members.iter().filter(|&&member| holds(member)).count() * 2 > members.len()
    };
    majority(&configuration.voters)
        && (configuration.outgoing.is_empty() || majority(&configuration.outgoing))
}

/// The highest index that more than half of `voters` have reached, or `floor` if that is higher. `matches` has the
/// match index of each voter.
///
/// Each pass raises the result to the lowest match index above it, if a majority is above it. An acknowledgement
/// usually needs one pass.
#[inline(always)]
pub(crate) fn majority_above(
    floor: LogIndex,
    voters: usize,
    matches: impl Iterator<Item = LogIndex> + Clone,
) -> LogIndex {
    let needed =
        if planted::is(Plant::Hc2Half) { voters.div_ceil(2).max(1) } else { voters / 2 + 1 };
    let mut held = floor;
    loop {
        let (mut above, mut lowest) = (0, LogIndex::from_wire(u64::MAX));
        matches.clone().filter(|&matched| matched > held).for_each(|matched| {
            above = usize::wrapping_add(above, 1);
            lowest = lowest.min(matched);
        });
        if above < needed {
            return held;
        }
        held = lowest;
        if above == needed {
            return held;
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::prelude::*;

    use super::*;
    use crate::ids::Incarnation;

    fn member(id: u8, incarnation: u64) -> Member {
        let id = NodeId::new(id).unwrap();
        Member { id, incarnation: Incarnation::from_wire(incarnation) }
    }

    #[test]
    fn hc11a_a_fresh_incarnation_does_not_count_for_the_old_one() {
        let configuration = Configuration {
            voters: [member(0, 1), member(1, 1), member(2, 2)].into(),
            outgoing: [member(0, 1), member(1, 1), member(2, 1)].into(),
            ..Configuration::<()>::default()
        };
        let quorum = |set: &[Member]| agrees(&configuration, |member| set.contains(&member));
        assert!(!quorum(&[member(0, 1), member(2, 2)]));
        assert!(quorum(&[member(0, 1), member(2, 2), member(2, 1)]));
        assert!(quorum(&[member(0, 1), member(1, 1)]));
    }

    proptest! {
        #[test]
        fn the_majority_index_is_the_slow_and_obvious_one(
            matched in prop::collection::vec(0u64..20, 0..=16),
            floor in 0u64..20,
        ) {
            let matches = matched.iter().map(|&index| LogIndex::from_wire(index));
            let fast = majority_above(LogIndex::from_wire(floor), matched.len(), matches);
            let reached = |index: u64| matched.iter().filter(|&&other| other >= index).count();
            let reaching: Vec<u64> =
                (0..20).filter(|&index| reached(index) * 2 > matched.len()).collect();
            let slow = reaching.last().map_or(floor, |&index| index.max(floor));
            prop_assert_eq!(fast.to_wire(), slow);
        }
    }
}
