//! Starts a lab's processes, restarts nodes, and reports which nodes are running, paused or dead.

use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::{KILL_TIMEOUT, Lab, View};
use crate::process::{self, Identity, wait_for_end};
use crate::slowdown::stretched;
use crate::state::{self, MARK};
use crate::{ffi, wait};

/// How long an action that refers to the leader waits for an election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The environment variable that configures jemalloc in the nodes.
const ALLOCATOR: &str = "_RJEM_MALLOC_CONF";

/// Limits thread caches to allocations of 1 KiB. Cached large values would add a megabyte of noise to leak checks.
const SMALL_THREAD_CACHES: &str = "lg_tcache_max:10";

impl View {
    /// The IDs of the paused nodes (`SIGSTOP`).
    #[must_use]
    pub fn paused(&self) -> Vec<u8> {
        let paused = self.state.nodes.iter().filter(|(_, process)| process.is_stopped());
        paused.map(|&(node, _)| node).collect()
    }

    /// The IDs of the nodes that are running and not paused.
    #[must_use]
    pub fn awake(&self) -> Vec<u8> {
        let paused = self.paused();
        self.living().into_iter().filter(|node| !paused.contains(node)).collect()
    }

    /// The IDs of the nodes that have exited.
    #[must_use]
    pub fn dead(&self) -> Vec<u8> {
        let living = self.living();
        self.nodes().filter(|node| !living.contains(node)).collect()
    }

    /// The node with the highest term among those that claim to be the leader. Other nodes may disagree.
    #[must_use]
    pub fn latest_leader(&self) -> Option<u8> {
        let statuses = self.awake().into_iter().filter_map(|node| self.status(node).ok());
        let leaders = statuses.filter(|status| status.role == "leader");
        leaders.max_by_key(|status| status.term).map(|status| status.id)
    }

    /// Like [`latest_leader`](Self::latest_leader), but waits for an election that is in progress.
    pub(crate) fn elected_leader(
        &self,
        interrupted: &dyn Fn() -> bool,
    ) -> anyhow::Result<Option<u8>> {
        wait::until(stretched(LEADER_TIMEOUT), wait::POLL, || {
            ensure!(!interrupted(), "interrupted");
            Ok(self.latest_leader())
        })
    }
}

impl Lab {
    /// Starts a node that is not running.
    pub(super) fn start_node(&mut self, node: u8) -> anyhow::Result<()> {
        self.start_node_with(node, &[])
    }

    fn start_node_with(&mut self, node: u8, environment: &[(&str, &str)]) -> anyhow::Result<()> {
        let program = self.view.state.next_program();
        let mut command = Command::new(&program);
        command.envs(environment.iter().copied());
        if self.view.state.small_tables && std::env::var_os(ALLOCATOR).is_none() {
            command.env(ALLOCATOR, SMALL_THREAD_CACHES);
        }
        let (network, host) = (self.view.state.network, self.view.state.host(node));
        let threads = self.view.group().node.threads;
        let on_pci = self.view.state.nics.back_end(host, threads);
        command.args(on_pci.unwrap_or_else(|| network.back_end(threads)));
        command.args(["--", "--config"]).arg(self.file_for(&program)?);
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

    /// Restarts a node, killing it first if it is running. The node keeps only the data on its disk.
    ///
    /// # Errors
    ///
    /// If there is no such node, or it cannot be started.
    pub fn restart(&mut self, node: u8) -> anyhow::Result<()> {
        self.restart_with(node, &[])
    }

    /// Like [`Self::restart`], with more environment variables for this start.
    pub(crate) fn restart_with(
        &mut self,
        node: u8,
        environment: &[(&str, &str)],
    ) -> anyhow::Result<()> {
        let process = self.view.process(node)?;
        ensure!(
            !self.view.state.network.is_one_process(),
            "--wire inproc cannot restart a node. Use another wire"
        );
        self.view.kill(node, libc::SIGKILL)?;
        let left = wait_for_end(&[process], KILL_TIMEOUT);
        ensure!(left.is_empty(), "node {node} did not exit after SIGKILL");
        // Reap exited children, so that a long run does not accumulate zombies.
        self.children.retain_mut(|child| !matches!(child.try_wait(), Ok(Some(_))));
        self.start_node_with(node, environment)
    }

    /// Starts a process of the lab. Its output goes to `log` in the lab's directory.
    pub(super) fn spawn(
        &mut self,
        command: &mut Command,
        network: Option<File>,
        log: &str,
    ) -> anyhow::Result<Identity> {
        // Append to the log of earlier incarnations.
        let log = OpenOptions::new().create(true).append(true).open(self.directory.file(log))?;
        command.stdout(log.try_clone()?);
        self.spawn_with_stdout(command, network, log)
    }

    /// Like [`Self::spawn`], but only standard error goes to the log. The caller sets standard output.
    pub(super) fn spawn_with_stdout(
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
        let child = process::spawn(command)?;
        let identity = Identity::of(child.id());
        self.children.push(child);
        identity.with_context(|| format!("{name} exited immediately"))
    }

    /// Starts a process in a node's namespace. Its output goes to `log` in the lab's directory.
    ///
    /// # Errors
    ///
    /// If the lab's namespaces are gone, or the program cannot be started.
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

    /// Creates a command that runs in the clients' network and dies with the caller. It has the lab's [`MARK`].
    ///
    /// # Errors
    ///
    /// If the lab's namespaces are gone.
    pub fn client_command(&self, program: &OsStr) -> anyhow::Result<Command> {
        let mut command = self.view.client_command(program, true)?;
        command.env(MARK, self.directory.path());
        state::detach(&mut command);
        Ok(command)
    }
}
