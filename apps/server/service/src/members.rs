//! Follows the members of a group, which may no longer be those of cluster.ron.

use std::net::SocketAddr;
use std::time::Instant;

use hovercraft_client::{ClientBuilder, Sources};
use hovercraft_config::MemberFinder;

use crate::wire::STATUS;

/// The admin addresses of a group's members.
#[derive(Clone, Debug)]
pub struct Members {
    builder: ClientBuilder,
    finder: MemberFinder,
    created_at: Instant,
    /// They are sorted.
    addresses: Vec<SocketAddr>,
    /// The addresses without those of learners.
    voters: Vec<SocketAddr>,
    /// The log index of the newest answer. A node that is cut off cannot reach it later.
    index: u64,
}

impl Members {
    /// The members in cluster.ron of the builder's group.
    #[must_use]
    pub fn of(builder: &ClientBuilder) -> Self {
        let group = builder.get_cluster().group(builder.get_group()).into_iter();
        let addresses = sorted(group.flat_map(|it| &it.members).map(|it| it.admin).collect());
        let voters = addresses.clone();
        let finder = MemberFinder::new(builder.get_cluster(), addresses.clone());
        Self {
            builder: builder.clone(),
            finder,
            created_at: Instant::now(),
            addresses,
            voters,
            index: 0,
        }
    }

    /// The addresses, in ascending order.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The addresses of the voters, in ascending order. Learners are included until a node of release 0.3.0 or later
    /// has answered.
    #[must_use]
    pub fn voters(&self) -> &[SocketAddr] {
        &self.voters
    }

    /// "node 2" for a member that cluster.ron lists, and otherwise its address.
    #[must_use]
    pub fn name(&self, admin: SocketAddr) -> String {
        match self.builder.get_cluster().member_at(admin) {
            Some((_, member)) => format!("node {}", member.id.number()),
            None => format!("the node at {admin}"),
        }
    }

    /// Asks a member that has applied `index`, and returns whether the addresses or the voters changed. It blocks.
    ///
    /// A list without the answering node is ignored. That node was removed, or is reached through NAT.
    pub fn refresh(&mut self, index: u64) -> bool {
        let mut sources = self.addresses.clone();
        sources.rotate_left(rand::random_range(0..self.addresses.len().max(1)));
        self.finder.set_reported(sources);
        let Ok(mut reader) = self.builder.reader(&Sources::only(self.finder.addresses())) else {
            return false;
        };
        let answer = reader.read_at_least(index.max(self.index), STATUS);
        self.finder.poll(self.created_at.elapsed(), answer.is_ok());
        let Ok(answer) = answer else { return false };
        self.index = answer.index;
        let addresses = sorted(reader.members().to_vec());
        if !addresses.contains(&answer.from) {
            return false;
        }
        // Only the node that has just answered is known not to be cut off.
        let same_node = Sources::only(vec![answer.from]);
        let asked = self.builder.reader(&same_node);
        let voters = match asked.and_then(|mut reader| reader.voters()) {
            Ok(voters) if !voters.is_empty() => sorted(voters),
            _ if addresses == self.addresses => return false,
            _ => addresses.clone(),
        };
        let has_changed = addresses != self.addresses || voters != self.voters;
        (self.addresses, self.voters) = (addresses, voters);
        has_changed
    }
}

/// Two incarnations of a member can have the same address.
fn sorted(mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}
