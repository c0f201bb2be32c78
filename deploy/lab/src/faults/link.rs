//! The notation for links: `1-2`, `leader>follower`, `clients-nodes`, `1,2-3`, `3`.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};

/// One end of a link.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Side {
    /// The node with this ID.
    Node(u8),
    /// The current leader.
    Leader,
    /// The first node that is not the leader.
    Follower,
    /// All nodes except the leader.
    Followers,
    /// All nodes.
    Nodes,
    /// The clients.
    Clients,
    /// All nodes, and the clients.
    All,
}

/// The links between two sets: `A-B` for both directions, `A>B` for one. `A` means `A-all`. Commas join sets.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct Link {
    from: Vec<Side>,
    to: Vec<Side>,
    one_way: bool,
}

impl Side {
    /// Resolves the side to node IDs, with 0 for the clients.
    fn places(self, nodes: &[u8], leader: Option<u8>) -> anyhow::Result<Vec<u8>> {
        let leads = || leader.context("the cluster has no leader. Give a node ID instead");
        let others = |leader: u8| nodes.iter().copied().filter(move |&node| node != leader);
        Ok(match self {
            Self::Node(node) => {
                ensure!(nodes.contains(&node), "the lab has no node {node}");
                vec![node]
            }
            Self::Leader => vec![leads()?],
            Self::Follower => others(leads()?).take(1).collect(),
            Self::Followers => others(leads()?).collect(),
            Self::Nodes => nodes.to_vec(),
            Self::Clients => vec![0],
            Self::All => core::iter::once(0).chain(nodes.iter().copied()).collect(),
        })
    }
}

impl Link {
    /// All links in both directions.
    pub const ALL: Self = Self { from: Vec::new(), to: Vec::new(), one_way: false };

    /// A link between two sides, in both directions unless `one_way` is set.
    #[must_use]
    pub fn new(from: Side, to: Side, one_way: bool) -> Self {
        Self { from: vec![from], to: vec![to], one_way }
    }

    /// Whether the link refers to a role, so that the leader must be known.
    #[must_use]
    pub fn names_a_role(&self) -> bool {
        let is_role = |side: &Side| matches!(side, Side::Leader | Side::Follower | Side::Followers);
        self.from.iter().chain(&self.to).any(is_role)
    }

    /// Resolves the link to directions, in a lab with these nodes and this leader.
    ///
    /// # Errors
    ///
    /// If it names a node or role that does not exist, or does not connect two different ports.
    pub fn ways(&self, nodes: &[u8], leader: Option<u8>) -> anyhow::Result<BTreeSet<(u8, u8)>> {
        let places = |sides: &[Side]| -> anyhow::Result<BTreeSet<u8>> {
            let sides = if sides.is_empty() { &[Side::All] } else { sides };
            let all: anyhow::Result<Vec<Vec<u8>>> =
                sides.iter().map(|side| side.places(nodes, leader)).collect();
            Ok(all?.into_iter().flatten().collect())
        };
        let (from, to) = (places(&self.from)?, places(&self.to)?);
        let there = from.iter().flat_map(|&from| to.iter().map(move |&to| (from, to)));
        let there: BTreeSet<(u8, u8)> = there.filter(|(from, to)| from != to).collect();
        ensure!(!there.is_empty(), "{self}: a link needs two different ends");
        let back = there.iter().map(|&(from, to)| (to, from)).filter(|_| !self.one_way);
        Ok(there.iter().copied().chain(back).collect())
    }
}

impl FromStr for Side {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(match text {
            "leader" => Self::Leader,
            "follower" => Self::Follower,
            "followers" => Self::Followers,
            "nodes" => Self::Nodes,
            "clients" => Self::Clients,
            "all" => Self::All,
            number => Self::Node(number.parse().map_err(|_| {
                format!(
                    "{number:?} is neither a node ID nor leader, follower, followers, nodes, clients or all"
                )
            })?),
        })
    }
}

impl FromStr for Link {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let sides = |text: &str| -> Result<Vec<Side>, String> {
            text.split(',').map(|side| side.trim().parse()).collect()
        };
        let one_way = text.contains('>');
        let (from, to) = match text.split_once(['-', '>']) {
            Some((from, to)) => (sides(from)?, sides(to)?),
            None => (sides(text)?, vec![Side::All]),
        };
        Ok(Self { from, to, one_way })
    }
}

impl TryFrom<String> for Link {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Link> for String {
    fn from(link: Link) -> Self {
        link.to_string()
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "{node}"),
            Self::Leader => f.write_str("leader"),
            Self::Follower => f.write_str("follower"),
            Self::Followers => f.write_str("followers"),
            Self::Nodes => f.write_str("nodes"),
            Self::Clients => f.write_str("clients"),
            Self::All => f.write_str("all"),
        }
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sides = |sides: &[Side]| {
            let names: Vec<String> = sides.iter().map(Side::to_string).collect();
            if names.is_empty() { "all".to_owned() } else { names.join(",") }
        };
        let sign = if self.one_way { '>' } else { '-' };
        write!(f, "{}{sign}{}", sides(&self.from), sides(&self.to))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Resolves a link in a lab of three nodes whose leader is node 2.
    fn ways(text: &str) -> Result<Vec<(u8, u8)>, String> {
        let link: Link = text.parse()?;
        assert_eq!(link.to_string().parse(), Ok(link.clone()));
        let ways = link.ways(&[1, 2, 3], Some(2)).map_err(|error| error.to_string())?;
        Ok(ways.into_iter().collect())
    }

    #[test]
    fn a_link_is_both_ways_or_one() {
        assert_eq!(ways("1-2"), Ok(vec![(1, 2), (2, 1)]));
        assert_eq!(ways("1>2"), Ok(vec![(1, 2)]));
        assert_eq!(ways("leader>follower"), Ok(vec![(2, 1)]));
        assert_eq!(ways("followers>leader"), Ok(vec![(1, 2), (3, 2)]));
    }

    #[test]
    fn sets_are_joined_and_lead_to_nobodys_self() {
        assert_eq!(ways("1,3>2"), Ok(vec![(1, 2), (3, 2)]));
        assert_eq!(ways("1-nodes"), Ok(vec![(1, 2), (1, 3), (2, 1), (3, 1)]));
        assert_eq!(ways("3>all"), Ok(vec![(3, 0), (3, 1), (3, 2)]));
        assert_eq!(ways("3").unwrap().len(), 6);
        assert_eq!(ways("clients>nodes"), Ok(vec![(0, 1), (0, 2), (0, 3)]));
        assert_eq!(Link::ALL.ways(&[1, 2], None).unwrap().len(), 6);
    }

    #[test]
    fn who_is_not_there_is_named() {
        assert!(ways("1-4").unwrap_err().contains("no node 4"));
        assert!(ways("1-1").unwrap_err().contains("two different ends"));
        assert!(ways("1-boss").unwrap_err().contains("\"boss\" is neither"));
        assert!(ways("").is_err());
        let none = "leader-1".parse::<Link>().unwrap().ways(&[1, 2], None).unwrap_err();
        assert!(none.to_string().contains("has no leader"));
    }
}
