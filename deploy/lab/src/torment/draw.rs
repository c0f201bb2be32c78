//! Which fault comes next, by a seed.

use std::time::Duration;

use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::Serialize;

use crate::action::{Action, Target};
use crate::faults::Link;

/// Kinds of faults.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A follower is stopped, and goes on.
    Pause,
    /// The leader is, for longer than followers wait or shorter.
    PauseLeader,
    /// One way of one link is cut: the leader is not heard by a follower, or the other way about.
    OneWay,
    /// The leader hears nobody, or nobody hears it.
    DeafLeader,
    /// The leader and a follower cannot reach each other, and both reach all others.
    Partial,
    /// A node is cut off from everybody.
    Isolated,
    /// A node is cut off from all nodes, and clients reach it.
    FromNodes,
    /// A node is cut off from clients only.
    FromClients,
    /// Multicast of clients does not reach a node.
    Multicast,
    /// All clients are cut off.
    Clients,
    /// Packets are lost everywhere.
    Loss,
    /// Packets are late, and overtake one another, everywhere.
    Delay,
    /// The switch is killed with -9, and started again.
    Switch,
    /// Aggregator and middlebox, one process, are killed with -9 and started again; where there are any.
    Aggregator,
    /// A node is killed with -9, and started again.
    Kill,
    /// Another member leads.
    Transfer,
    /// A node is killed with -9, and one on another host takes its place.
    Replace,
    /// A further node gets the log, and a vote.
    Grow,
    /// A member of a cluster that has grown is removed, and ended.
    Shrink,
    /// A node loses its power, and is started again; with --durability disk.
    PowerCut,
    /// All do at once.
    Blackout,
}

/// Those for nodes with disks alone.
pub const OF_DISKS: [Kind; 2] = [Kind::PowerCut, Kind::Blackout];

/// All others.
pub const ALL: [Kind; 19] = [
    Kind::Pause,
    Kind::PauseLeader,
    Kind::OneWay,
    Kind::DeafLeader,
    Kind::Partial,
    Kind::Isolated,
    Kind::FromNodes,
    Kind::FromClients,
    Kind::Multicast,
    Kind::Clients,
    Kind::Loss,
    Kind::Delay,
    Kind::Switch,
    Kind::Aggregator,
    Kind::Kill,
    Kind::Transfer,
    Kind::Replace,
    Kind::Grow,
    Kind::Shrink,
];

/// What is done.
#[derive(Clone, Debug, PartialEq)]
pub enum Deed {
    /// To a process or to packets; undone when it has held.
    Fault(Action),
    /// By an operator; waited for, and it stays.
    Change(Change),
}

/// What an operator does to the members.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Change {
    /// Somebody else is to lead: whoever has most of the log, or the first that does not lead.
    Transfer {
        /// Whether that one is named.
        named: bool,
    },
    /// This one is killed with -9, and its number goes to a node on another host.
    Replace {
        /// Whose.
        node: Target,
    },
    /// A node with a free number is added, and promoted.
    Grow,
    /// This one is removed, then ended.
    Shrink {
        /// A number, or the leader.
        node: Target,
    },
}

/// A fault, how long it holds, and how long the cluster rests behind it.
#[derive(Clone, Debug, PartialEq)]
pub struct Fault {
    /// What kind.
    pub kind: Kind,
    /// What is done.
    pub deed: Deed,
    /// Until it is undone.
    pub hold: Duration,
    /// Until the next.
    pub rest: Duration,
}

/// Draws faults.
#[derive(Debug)]
pub struct Draw {
    random: StdRng,
    kinds: Vec<Kind>,
    /// Those of `kinds` that are to come before any comes again.
    left: Vec<Kind>,
}

impl Draw {
    /// Of these kinds; equal seeds draw alike.
    ///
    /// # Panics
    ///
    /// Without kinds.
    #[must_use]
    pub fn new(seed: u64, kinds: &[Kind]) -> Self {
        assert!(!kinds.is_empty(), "no kinds of faults");
        Self { random: StdRng::seed_from_u64(seed), kinds: kinds.to_vec(), left: Vec::new() }
    }

    /// The next one. Every kind comes once in a round of all of them, in an order of its own.
    #[must_use]
    pub fn draw(&mut self) -> Fault {
        if self.left.is_empty() {
            self.left.clone_from(&self.kinds);
        }
        let place = self.random.random_range(0..self.left.len());
        let kind = self.left.swap_remove(place);
        let deed = self.deed(kind);
        let mut ms = |least, most| Duration::from_millis(self.random.random_range(least..=most));
        Fault { kind, deed, hold: ms(300, 3_000), rest: ms(300, 1_500) }
    }

    fn deed(&mut self, kind: Kind) -> Deed {
        let mut one_of = |links: &[&str]| {
            let link = links[self.random.random_range(0..links.len())];
            let link: Link = link.parse().unwrap_or(Link::ALL);
            Action::Partition { links: vec![link], multicast: kind == Kind::Multicast }
        };
        let action = match kind {
            Kind::Pause => Action::Pause { node: Target::Follower },
            Kind::PauseLeader => Action::Pause { node: Target::Leader },
            Kind::OneWay => one_of(&["leader>follower", "follower>leader"]),
            Kind::DeafLeader => one_of(&["followers>leader", "leader>followers"]),
            Kind::Partial => one_of(&["leader-follower"]),
            Kind::Isolated => one_of(&["leader-all", "follower-all"]),
            Kind::FromNodes => one_of(&["leader-nodes", "follower-nodes"]),
            Kind::FromClients => one_of(&["leader-clients", "follower-clients"]),
            Kind::Multicast => one_of(&["clients>leader", "clients>follower"]),
            Kind::Clients => one_of(&["clients-nodes"]),
            Kind::Loss => {
                Action::Loss { per_mille: self.random.random_range(5..=200), links: Vec::new() }
            }
            Kind::Delay => {
                let mut ms = |most: u32| f64::from(self.random.random_range(1..=most));
                Action::Delay { ms: ms(10), jitter_ms: ms(10), links: Vec::new() }
            }
            Kind::Switch => Action::Kill { node: Target::Switch },
            Kind::Aggregator => Action::Kill { node: Target::Aggregator },
            Kind::Kill => Action::Kill { node: self.one() },
            Kind::PowerCut => Action::PowerCut { node: self.one() },
            Kind::Blackout => Action::PowerCut { node: Target::All },
            Kind::Transfer => {
                return Deed::Change(Change::Transfer { named: self.random.random_bool(0.5) });
            }
            Kind::Replace => return Deed::Change(Change::Replace { node: self.one() }),
            Kind::Grow => return Deed::Change(Change::Grow),
            Kind::Shrink => return Deed::Change(Change::Shrink { node: self.one() }),
        };
        Deed::Fault(action)
    }

    fn one(&mut self) -> Target {
        if self.random.random_bool(0.5) { Target::Leader } else { Target::Follower }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_seeds_draw_alike_and_others_do_not() {
        let drawn = |seed| {
            let mut draw = Draw::new(seed, &ALL);
            core::iter::repeat_with(|| draw.draw()).take(40).collect::<Vec<_>>()
        };
        assert_eq!(drawn(1), drawn(1));
        assert_ne!(drawn(1), drawn(2));
    }

    #[test]
    fn leaders_and_followers_are_killed_replaced_and_removed() {
        let node = Target::Leader;
        for (kind, leader) in [
            (Kind::Kill, Deed::Fault(Action::Kill { node })),
            (Kind::Replace, Deed::Change(Change::Replace { node })),
            (Kind::Shrink, Deed::Change(Change::Shrink { node })),
        ] {
            let mut draw = Draw::new(5, &[kind]);
            let drawn = core::iter::repeat_with(|| draw.draw()).take(100);
            let leaders = drawn.filter(|fault| fault.deed == leader).count();
            assert!((30..70).contains(&leaders), "{kind:?}: {leaders} of 100");
        }
    }

    #[test]
    fn every_kind_comes_once_in_a_round_and_cuts_what_it_says() {
        let mut draw = Draw::new(3, &ALL);
        for _ in 0..20 {
            let mut round: Vec<Fault> =
                core::iter::repeat_with(|| draw.draw()).take(ALL.len()).collect();
            round.sort_by_key(|fault| fault.kind);
            let kinds: Vec<Kind> = round.iter().map(|fault| fault.kind).collect();
            assert_eq!(kinds, ALL);
            for fault in round {
                let Deed::Fault(Action::Partition { links, .. }) = fault.deed else { continue };
                // A link that could not be read would be everything.
                assert_ne!(links, [Link::ALL], "{:?}", fault.kind);
            }
        }
    }
}
