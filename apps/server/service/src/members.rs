//! Follows the members of a group, which may no longer be those of cluster.ron.

use std::net::SocketAddr;

use hovercraft_client::{Options, Reader, Sources};
use hovercraft_config::Cluster;

use crate::wire::STATUS;

/// The admin addresses of a group's members.
#[derive(Clone, Debug)]
pub struct Members {
    cluster: Cluster,
    options: Options,
    /// They are sorted.
    addresses: Vec<SocketAddr>,
    /// The log index of the newest answer. A node that is cut off cannot reach it later.
    index: u64,
}

impl Members {
    /// The members in cluster.ron of the group [`Options::group`].
    #[must_use]
    pub fn new(cluster: &Cluster, options: &Options) -> Self {
        let group = cluster.group(options.group).into_iter();
        let mut addresses: Vec<_> = group.flat_map(|it| &it.members).map(|it| it.admin).collect();
        addresses.sort_unstable();
        Self { cluster: cluster.clone(), options: *options, addresses, index: 0 }
    }

    /// The addresses, in ascending order.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// "node 2" for a member that cluster.ron lists, and otherwise its address.
    #[must_use]
    pub fn name(&self, admin: SocketAddr) -> String {
        match self.cluster.member_at(admin) {
            Some((_, member)) => format!("node {}", member.id.number()),
            None => format!("the node at {admin}"),
        }
    }

    /// Asks a member that has applied `index`, and returns whether the addresses changed. It blocks.
    ///
    /// A list without the answering node is ignored. That node was removed, or is reached through NAT.
    pub fn refresh(&mut self, index: u64) -> bool {
        let mut sources = self.addresses.clone();
        sources.rotate_left(rand::random_range(0..self.addresses.len().max(1)));
        let Ok(mut reader) = Reader::new(&self.cluster, &self.options, &Sources::only(sources))
        else {
            return false;
        };
        let Ok(answer) = reader.read_at_least(index.max(self.index), STATUS) else { return false };
        let mut addresses = reader.members().to_vec();
        addresses.sort_unstable();
        addresses.dedup();
        let has_changed = addresses != self.addresses && addresses.contains(&answer.from);
        if has_changed {
            self.addresses = addresses;
        }
        self.index = answer.index;
        has_changed
    }
}
