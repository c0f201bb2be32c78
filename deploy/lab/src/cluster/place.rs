//! Nodes that come to a lab that is up, move to another host, or leave it: what an operator does to machines when members change.
//!
//! The cluster is told by `hovercraft-ctl members`, not from here. The lab's cluster.ron has everybody who is there now, so that nodes
//! and clients that start later find them.

use std::fmt;
use std::fs;
use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use hovercraft_config::{Cluster, MemberSettings, Settings};

use super::{DYING, HOSTS_MAX, Lab};
use crate::process::wait_for_end;

/// Where a node is to be found: as `hovercraft-ctl members` takes it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Place {
    /// Its number.
    pub node: u8,
    /// Where its data plane is.
    pub data: SocketAddr,
    /// Where it is administered.
    pub admin: SocketAddr,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--id {} --data {} --admin {}", self.node, self.data, self.admin)
    }
}

impl Lab {
    /// Starts a node on a free host, with a file that lists it and all others: with the number of one that has ended, or with the
    /// lowest free one.
    ///
    /// # Errors
    ///
    /// When no host or number is free, the node with this number lives, or all nodes are one process.
    pub fn add_node(&mut self, node: Option<u8>) -> anyhow::Result<Place> {
        let state = &self.view.state;
        ensure!(
            !state.network.is_one_process(),
            "all nodes are one process, and none can come later; that can be had on every other --wire"
        );
        let is_free = |&node: &u8| self.view.process(node).is_err();
        let node = node.or_else(|| (1..=HOSTS_MAX).find(is_free)).context("no number is free")?;
        ensure!(
            (1..=HOSTS_MAX).contains(&node),
            "node {node}: nodes have the numbers 1 to {HOSTS_MAX}"
        );
        ensure!(!self.view.living().contains(&node), "node {node} lives; kill it first");
        let free = (1..=state.hosts).find(|&host| state.node_on(host).is_none());
        let host =
            free.context("no host is free; take a node away with `hovercraft-lab remove-node`")?;
        let place =
            Place { node, data: state.network.data(host), admin: state.network.admin(host) };
        self.view.wipe(node)?;
        let (moved, cluster) =
            (self.view.state.moved.insert(node, host), self.view.cluster.clone());
        let started = self.list(node, Some(place)).and_then(|()| self.start_node(node));
        if started.is_err() {
            // As if nobody had asked.
            match moved {
                Some(before) => self.view.state.moved.insert(node, before),
                None => self.view.state.moved.remove(&node),
            };
            self.write(&Settings::from(&cluster))?;
        }
        started.map(|()| place)
    }

    /// Ends a node, which is no member any more, for good: its host is free then.
    ///
    /// # Errors
    ///
    /// When there is no such node, it is the only one, or it does not end.
    pub fn remove_node(&mut self, node: u8) -> anyhow::Result<()> {
        let process = self.view.process(node)?;
        ensure!(
            !self.view.state.network.is_one_process(),
            "all nodes are one process; `kill` ends one"
        );
        ensure!(self.view.nodes().count() > 1, "node {node} is the only one; `down` ends the lab");
        self.view.kill(node, libc::SIGKILL)?;
        let left = wait_for_end(&[process], DYING);
        ensure!(left.is_empty(), "node {node} does not end, though killed");
        self.list(node, None)?;
        self.view.state.nodes.retain(|&(other, _)| other != node);
        self.view.state.moved.remove(&node);
        self.directory.record(&self.view.state)
    }

    /// Writes cluster.ron anew: this node is there, or nowhere.
    fn list(&mut self, node: u8, place: Option<Place>) -> anyhow::Result<()> {
        let mut settings = Settings::from(&self.view.cluster);
        let members = &mut settings.groups[0].members;
        members.retain(|member| member.id != u64::from(node));
        members.extend(place.map(|place| MemberSettings {
            id: node.into(),
            data: place.data.to_string(),
            admin: place.admin.to_string(),
        }));
        self.write(&settings)
    }

    /// Whole or not at all: a client may be reading it.
    fn write(&mut self, settings: &Settings) -> anyhow::Result<()> {
        let (new, file) =
            (self.directory.file("cluster.ron.new"), self.directory.file("cluster.ron"));
        fs::write(&new, super::releases::text_of(settings))?;
        fs::rename(new, &file).with_context(|| format!("cannot write {}", file.display()))?;
        self.view.cluster = Cluster::load(&file)?;
        Ok(())
    }
}
