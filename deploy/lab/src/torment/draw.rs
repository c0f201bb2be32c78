//! Draws a sequence of faults from a seed.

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
    /// Pause a follower and resume it.
    Pause,
    /// Pause the leader, for more or less than the election timeout.
    PauseLeader,
    /// Cut one direction of the link between the leader and a follower.
    OneWay,
    /// Drop all packets to the leader, or all packets from it.
    DeafLeader,
    /// Cut the link between the leader and one follower. Both still reach all others.
    Partial,
    /// Isolate a node from all nodes and clients.
    Isolated,
    /// Isolate a node from the other nodes only.
    FromNodes,
    /// Isolate a node from the clients only.
    FromClients,
    /// Drop the clients' multicast to one node.
    Multicast,
    /// Isolate all clients.
    Clients,
    /// Drop random packets on all links.
    Loss,
    /// Delay and reorder packets on all links.
    Delay,
    /// Kill the switch and restart it.
    Switch,
    /// Kill the process of the aggregator and middlebox and restart it, if the lab has one.
    Aggregator,
    /// Kill a node and restart it.
    Kill,
    /// Transfer leadership.
    Transfer,
    /// Kill a node and replace it with one on another host.
    Replace,
    /// Add a node and promote it to voter.
    Grow,
    /// Remove a member from a cluster that has grown, and stop it.
    Shrink,
    /// Cut a node's power and restart it. Needs --durability disk.
    PowerCut,
    /// Cut the power of all nodes and restart them. Needs --durability disk.
    Blackout,
}

/// The kinds that need disks.
pub const OF_DISKS: [Kind; 2] = [Kind::PowerCut, Kind::Blackout];

/// All other kinds.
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

/// A fault or a membership change.
#[derive(Clone, Debug, PartialEq)]
pub enum Deed {
    /// A process or network fault, which is undone after its hold time.
    Fault(Action),
    /// An operator's change. The test waits for it and does not undo it.
    Change(Change),
}

/// A change of membership or leadership.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Change {
    /// Transfers leadership to the node with the longest log, or to the first follower.
    Transfer {
        /// Whether the command names the follower.
        named: bool,
    },
    /// Kills a node and gives its ID to a node on another host.
    Replace {
        /// The node to replace.
        node: Target,
    },
    /// Adds a node with an unused ID and promotes it.
    Grow,
    /// Removes a node and stops it.
    Shrink {
        /// The node to remove.
        node: Target,
    },
}

/// A fault with its timing.
#[derive(Clone, Debug, PartialEq)]
pub struct Fault {
    /// The kind that was drawn.
    pub kind: Kind,
    /// The action to perform.
    pub deed: Deed,
    /// The time until the fault is undone.
    pub hold: Duration,
    /// The pause before the next fault.
    pub rest: Duration,
}

/// Draws faults.
#[derive(Debug)]
pub struct Draw {
    random: StdRng,
    kinds: Vec<Kind>,
    /// The kinds that remain in the current round.
    left: Vec<Kind>,
}

impl Draw {
    /// Draws faults of these kinds. The same seed gives the same sequence.
    ///
    /// # Panics
    ///
    /// If `kinds` is empty.
    #[must_use]
    pub fn new(seed: u64, kinds: &[Kind]) -> Self {
        assert!(!kinds.is_empty(), "no kinds of faults");
        Self { random: StdRng::seed_from_u64(seed), kinds: kinds.to_vec(), left: Vec::new() }
    }

    /// Draws the next fault. Each round has every kind once, in random order.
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
                // A link that failed to parse would mean all links.
                assert_ne!(links, [Link::ALL], "{:?}", fault.kind);
            }
        }
    }
}
