//! Processes of a lab, and what is done to nodes: started, started again, stopped and continued.

use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::{DYING, Lab, View};
use crate::ffi;
use crate::process::{Identity, wait_for_end};
use crate::state::{self, MARK};

/// Settings of the nodes' allocator, jemalloc.
const ALLOCATOR: &str = "_RJEM_MALLOC_CONF";

/// Its threads keep nothing above 1 KiB for themselves: a megabyte of long values or none, as it happens, where growth is looked for.
const NO_LONG_CACHES: &str = "lg_tcache_max:10";

impl View {
    /// Numbers of the living nodes that are stopped (`SIGSTOP`).
    #[must_use]
    pub fn paused(&self) -> Vec<u8> {
        let paused = self.state.nodes.iter().filter(|(_, process)| process.is_stopped());
        paused.map(|&(node, _)| node).collect()
    }

    /// Numbers of the living nodes that can answer.
    #[must_use]
    pub fn awake(&self) -> Vec<u8> {
        let paused = self.paused();
        self.living().into_iter().filter(|node| !paused.contains(node)).collect()
    }

    /// Numbers of the nodes that have ended.
    #[must_use]
    pub fn dead(&self) -> Vec<u8> {
        let living = self.living();
        self.nodes().filter(|node| !living.contains(node)).collect()
    }

    /// Of those that take themselves for the leader the one of the highest term, whatever others think.
    #[must_use]
    pub fn latest_leader(&self) -> Option<u8> {
        let statuses = self.awake().into_iter().filter_map(|node| self.status(node).ok());
        let leaders = statuses.filter(|status| status.role == "leader");
        leaders.max_by_key(|status| status.term).map(|status| status.id)
    }
}

impl Lab {
    /// Starts a node: the first time, or after it has ended.
    pub(super) fn start_node(&mut self, node: u8) -> anyhow::Result<()> {
        let mut command = Command::new(self.view.state.next_program());
        if self.view.state.small_tables && std::env::var_os(ALLOCATOR).is_none() {
            command.env(ALLOCATOR, NO_LONG_CACHES);
        }
        let (network, host) = (self.view.state.network, self.view.state.host(node));
        let threads = self.view.group().node.threads;
        let on_pci = self.view.state.nics.back_end(host, threads);
        command.args(on_pci.unwrap_or_else(|| network.back_end(threads)));
        command.args(["--", "--config"]).arg(self.directory.file("cluster.ron"));
        command.args(["--id", &node.to_string()]);
        command.args(network.node_arguments(self.directory.path(), host)?);
        let namespaces = self.view.state.namespaces.as_ref();
        let network = namespaces.map(|namespaces| namespaces.node(host)).transpose()?;
        let log = format!("node-{node}.log");
        let started = self.spawn(&mut command, network, &log)?;
        self.view.state.nodes.retain(|&(other, _)| other != node);
        self.view.state.nodes.push((node, started));
        self.view.state.nodes.sort_unstable_by_key(|&(node, _)| node);
        self.directory.record(&self.view.state)
    }

    /// Starts a node again, after killing it if it lives: it remembers nothing but what its disk has.
    ///
    /// # Errors
    ///
    /// When there is no such node, or it cannot be started.
    pub fn restart(&mut self, node: u8) -> anyhow::Result<()> {
        let process = self.view.process(node)?;
        ensure!(
            !self.view.state.network.is_one_process(),
            "all nodes are one process, and none can be started again; that can be had on --wire udp, af_packet or vhost"
        );
        self.view.kill(node, libc::SIGKILL)?;
        let left = wait_for_end(&[process], DYING);
        ensure!(left.is_empty(), "node {node} does not end, though killed");
        // Those that ended are waited for, so that a long run leaves no entries in the table of processes.
        self.children.retain_mut(|child| !matches!(child.try_wait(), Ok(Some(_))));
        self.start_node(node)
    }

    /// Starts a process that belongs to the lab, its output in a log of the lab's directory.
    pub(super) fn spawn(
        &mut self,
        command: &mut Command,
        network: Option<File>,
        log: &str,
    ) -> anyhow::Result<Identity> {
        // Behind what an earlier life said.
        let log = OpenOptions::new().create(true).append(true).open(self.directory.file(log))?;
        command.stdout(log.try_clone()?);
        self.spawn_speaking(command, network, log)
    }

    /// The same, with an output that is the caller's to set: the log has its complaints.
    pub(super) fn spawn_speaking(
        &mut self,
        command: &mut Command,
        network: Option<File>,
        log: File,
    ) -> anyhow::Result<Identity> {
        command.stderr(log);
        command.env(MARK, self.directory.path());
        state::detach(command);
        ffi::prepare(command, network, self.ends_with_us);
        let name = command.get_program().display().to_string();
        let child = command.spawn().with_context(|| format!("cannot start {name}"))?;
        let identity = Identity::of(child.id());
        self.children.push(child);
        identity.with_context(|| format!("{name} ended at once"))
    }

    /// Starts a process of ours beside a node, in its namespace; its output goes to `log` in the lab's directory.
    ///
    /// # Errors
    ///
    /// When the lab's network is gone or the program cannot be started.
    pub fn start_beside(
        &mut self,
        node: u8,
        command: &mut Command,
        log: &str,
    ) -> anyhow::Result<Identity> {
        let namespaces = self.view.state.namespaces.as_ref();
        let network = namespaces.map(|namespaces| namespaces.node(node)).transpose()?;
        self.spawn(command, network, log)
    }

    /// A command that runs where clients are, ends with us, and is found by its mark if it does not.
    ///
    /// # Errors
    ///
    /// When the lab's network is gone.
    pub fn client_command(&self, program: &OsStr) -> anyhow::Result<Command> {
        let mut command = self.view.client_command(program, true)?;
        command.env(MARK, self.directory.path());
        state::detach(&mut command);
        Ok(command)
    }
}
