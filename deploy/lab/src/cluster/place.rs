//! Adds, moves and removes the nodes of a running lab, as an operator does with machines.
//!
//! This module does not change the cluster's membership. `hovercraft-ctl members` does that. The lab's cluster.ron
//! lists all current nodes, so that nodes and clients that start later find them.

use std::fmt;
use std::fs;
use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use hovercraft_config::{Cluster, MemberSettings, Settings};

use super::{HOSTS_MAX, KILL_TIMEOUT, Lab};
use crate::process::wait_for_end;

/// A node's ID and addresses. They are displayed as arguments for `hovercraft-ctl members`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Place {
    /// The node's ID.
    pub node: u8,
    /// Its data plane address.
    pub data: SocketAddr,
    /// Its admin address.
    pub admin: SocketAddr,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--id {} --data {} --admin {}", self.node, self.data, self.admin)
    }
}

impl Lab {
    /// Starts a node on a free host and adds it to cluster.ron. It gets the ID of a dead node, or the lowest free ID.
    ///
    /// # Errors
    ///
    /// If no host or ID is free, a node with this ID is running, or with `--wire inproc`.
    pub fn add_node(&mut self, node: Option<u8>) -> anyhow::Result<Place> {
        let state = &self.view.state;
        ensure!(
            !state.network.is_one_process(),
            "--wire inproc cannot add a node. Use another wire"
        );
        let is_free = |&node: &u8| self.view.process(node).is_err();
        let node = node.or_else(|| (1..=HOSTS_MAX).find(is_free)).context("no node ID is free")?;
        ensure!(
            (1..=HOSTS_MAX).contains(&node),
            "node {node}: node IDs range from 1 to {HOSTS_MAX}"
        );
        ensure!(!self.view.living().contains(&node), "node {node} is running. Kill it first");
        let free = (1..=state.hosts).find(|&host| state.node_on(host).is_none());
        let host = free.context("no host is free. Free one with `hovercraft-lab remove-node`")?;
        let [data, admin] =
            [state.network.data(host), state.network.admin(host)].map(|it| state.nics.address(it));
        let place = Place { node, data, admin };
        self.view.wipe(node)?;
        let (moved, cluster) =
            (self.view.state.moved.insert(node, host), self.view.cluster.clone());
        let started = self.list(node, Some(place)).and_then(|()| self.start_node(node));
        if started.is_err() {
            // Roll back.
            match moved {
                Some(before) => self.view.state.moved.insert(node, before),
                None => self.view.state.moved.remove(&node),
            };
            self.write(&Settings::from(&cluster))?;
        }
        started.map(|()| place)
    }

    /// Permanently stops a node that is no longer a member, and frees its host.
    ///
    /// # Errors
    ///
    /// If there is no such node, it is the only node, or it does not exit.
    pub fn remove_node(&mut self, node: u8) -> anyhow::Result<()> {
        let process = self.view.process(node)?;
        ensure!(
            !self.view.state.network.is_one_process(),
            "--wire inproc cannot remove a node. Use `kill` to stop one"
        );
        ensure!(
            self.view.nodes().count() > 1,
            "node {node} is the only node. Use `down` to stop the lab"
        );
        self.view.kill(node, libc::SIGKILL)?;
        let left = wait_for_end(&[process], KILL_TIMEOUT);
        ensure!(left.is_empty(), "node {node} did not exit after SIGKILL");
        self.list(node, None)?;
        self.view.state.nodes.retain(|&(other, _)| other != node);
        self.view.state.moved.remove(&node);
        self.directory.record(&self.view.state)
    }

    /// Rewrites cluster.ron with this node at `place`, or without the node.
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

    /// Replaces the file atomically, because a client may be reading it.
    fn write(&mut self, settings: &Settings) -> anyhow::Result<()> {
        let (new, file) =
            (self.directory.file("cluster.ron.new"), self.directory.file("cluster.ron"));
        let old = fs::read_to_string(&file)?;
        let is_kept = |line: &&str| line.starts_with("server:") || line.starts_with("settings:");
        fs::write(
            &new,
            super::file::text_of(
                settings,
                &self.view.state.nics,
                old.lines().map(str::trim).filter(is_kept),
            ),
        )?;
        fs::rename(new, &file).with_context(|| format!("cannot write {}", file.display()))?;
        self.view.cluster = Cluster::load(&file)?;
        Ok(())
    }
}
