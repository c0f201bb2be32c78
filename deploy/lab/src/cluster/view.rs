//! Access to a running lab, for any command.

use std::ffi::OsStr;
use std::process::Command;

use anyhow::{Context as _, ensure};
use hovercraft_config::{Cluster, Durability, Group, Mode};

use super::{View, tail};
use crate::admin::{self, Answer, Status};
use crate::inproc::LOG;
use crate::network::Namespaces;
use crate::process::Identity;
use crate::{ffi, memcached, state};

impl View {
    /// Opens the lab of this name.
    ///
    /// # Errors
    ///
    /// If it is not up.
    pub fn of(name: &str) -> anyhow::Result<Self> {
        let (path, state) = state::look(name)?;
        let cluster = Cluster::load(&path.join("cluster.ron"))?;
        Ok(Self { path, state, cluster })
    }

    /// The lab's only group.
    ///
    /// # Panics
    ///
    /// Never: a validated cluster has a group.
    #[must_use]
    pub fn group(&self) -> &Group {
        &self.cluster.groups[0]
    }

    /// The IDs of all nodes, including dead ones.
    pub fn nodes(&self) -> impl Iterator<Item = u8> {
        self.state.nodes.iter().map(|&(node, _)| node)
    }

    /// The process of a node.
    ///
    /// # Errors
    ///
    /// If there is no such node.
    pub fn process(&self, node: u8) -> anyhow::Result<Identity> {
        let found = self.state.nodes.iter().find(|&&(other, _)| other == node);
        found.map(|&(_, process)| process).with_context(|| format!("the lab has no node {node}"))
    }

    /// Sends an HTTP request to a node's admin address.
    ///
    /// # Errors
    ///
    /// If the node is dead or does not answer in time.
    pub fn ask(&self, node: u8, method: &str, path: &str) -> anyhow::Result<Answer> {
        self.process(node)?;
        ensure!(self.living().contains(&node), "node {node} is dead");
        let namespaces = self.state.namespaces.as_ref();
        let network = namespaces.map(Namespaces::clients).transpose()?;
        let host = self.state.host(node);
        // Even without client keys, a command needs the cluster key.
        let needs_key = self.state.nics.encryption || method == "POST";
        let keys = if needs_key { self.cluster.load_keys()? } else { None };
        admin::request_under(
            keys.map(|file| file.keys().first_mac()).as_ref(),
            network,
            self.state.nics.address(self.state.network.admin(host)),
            method,
            path,
        )
    }

    /// Fetches a node's `/status`.
    ///
    /// # Errors
    ///
    /// If the node does not answer, or the reply cannot be parsed.
    pub fn status(&self, node: u8) -> anyhow::Result<Status> {
        let answer = self.ask(node, "GET", "/status")?;
        serde_json::from_slice(&answer.body)
            .with_context(|| format!("cannot parse the status of node {node}"))
    }

    /// The leader, if all running nodes agree on it and it has that role. Returns `Some(None)` in mode `unreplicated`.
    #[must_use]
    pub fn agreed_leader(&self) -> Option<Option<u8>> {
        let living = self.living();
        let statuses: Option<Vec<Status>> =
            living.iter().map(|&node| self.status(node).ok()).collect();
        let statuses = statuses?;
        if self.group().mode == Mode::Unreplicated {
            return (!statuses.is_empty()).then_some(None);
        }
        let leader = statuses.iter().find(|status| status.role == "leader")?.id;
        let agreed = statuses.iter().all(|status| status.leader == Some(leader));
        agreed.then_some(Some(leader))
    }

    /// Creates a command that runs in the clients' network.
    ///
    /// # Errors
    ///
    /// If the lab's namespaces are gone, or with `--wire inproc`.
    pub fn client_command(&self, program: &OsStr, ends_with_us: bool) -> anyhow::Result<Command> {
        ensure!(
            !self.state.network.is_one_process(),
            "--wire inproc: other programs cannot reach the nodes"
        );
        let mut command = Command::new(program);
        let namespaces = self.state.namespaces.as_ref();
        let network = namespaces.map(Namespaces::clients).transpose()?;
        ffi::prepare(&mut command, network, ends_with_us);
        Ok(command)
    }

    /// Example commands for using the lab from a shell.
    #[must_use]
    pub fn how_to_talk(&self, name: &str) -> String {
        let name = if name == "default" { String::new() } else { format!(" --name {name}") };
        let us = std::env::current_exe().unwrap_or_else(|_| "hovercraft-lab".into());
        let us = us.display();
        let client = match self.group().service.as_str() {
            "redis" => format!("hovercraft-redis &\n{:14}{us} exec{name} -- redis-cli set k v", ""),
            memcached::SERVER => format!(
                "hovercraft-proxy --listen 127.0.0.1:11211 &\n{:14}{us} exec{name} -- nc 127.0.0.1 11211",
                ""
            ),
            _ => "kvctl put k v".to_owned(),
        };
        format!(
            "the cluster is up on {}\n\
             {}\n\
             use it:       {us} exec{name} -- {client}\n\
             show status:  {us} status{name}\n\
             kill a node:  {us} kill{name} --node leader\n\
             stop it:      {us} down{name}",
            self.state.wire().1,
            self.protection()
        )
    }

    /// Says who may use the cluster, and where it keeps its data.
    pub(crate) fn protection(&self) -> String {
        let access = match self.state.nics.encryption {
            true => "clients need a key, all traffic is encrypted",
            false => "clients need no key, nothing is encrypted",
        };
        let logs = match self.group().durability {
            Durability::Memory => "in memory",
            Durability::Disk if self.has_simulated_disks() => "on simulated disks",
            Durability::Disk => "on disk",
        };
        format!("{access}, and the logs are {logs}")
    }

    /// The last lines of a node's log.
    #[must_use]
    pub fn tail_of_log(&self, node: u8) -> String {
        let is_one = self.state.network.is_one_process();
        let log = if is_one { LOG.to_owned() } else { format!("node-{node}.log") };
        tail(&self.path.join(log), 15)
    }
}
