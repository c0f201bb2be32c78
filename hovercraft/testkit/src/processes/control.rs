//! Starts and ends the processes of a cluster, and runs `hovercraft-ctl`.

use core::fmt::Display;
use core::sync::atomic::Ordering::Relaxed;
use std::ffi::OsStr;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Instant;

use hovercraft_config::Durability;
use hovercraft_engine::admin_client::auth::command;
use hovercraft_engine::admin_client::bootstrap::bootstrap;
use hovercraft_engine::admin_client::transport::AdminError;

use super::clients::STATUS_TIMEOUT;
use super::{CONFIG, Network, OBSERVER, Processes, Program, lock};
use crate::os::{Output, Process, Signal, built, must, run, wait_for, wait_until};
use crate::{PATIENCE, TestCluster};

impl Processes {
    fn command_on(&self, host: u8, program: impl AsRef<OsStr>) -> Command {
        let mut command = match &self.network {
            Some(network) if host != Network::CLIENT => network.command(host, program),
            _ => Command::new(program),
        };
        let directory = self.directory.path();
        command.current_dir(directory).env("HOVERCRAFT_CONFIG", directory.join(CONFIG));
        self.janitor.watch(command.stdin(Stdio::null()));
        command
    }

    fn node_command(&self, node: u8, more: &str) -> Command {
        let config = self.directory.path().join(CONFIG).display().to_string();
        let role = match node {
            ..OBSERVER => format!("--udp -- --id {node}"),
            _ => format!("-- --observe {}", self.admin(node)),
        };
        let line = format!("{role} {} {more}", self.arguments().get(&node).map_or("", |it| it));
        let mut arguments = Vec::from_iter(line.split_whitespace());
        if !arguments.contains(&"--config") {
            arguments.extend(["--config", &config]);
        }
        let program = lock(&self.programs).get(&node).unwrap_or(&self.program).clone();
        let mut command = self.command_on(node, &program.path);
        program.apply(&mut command, &arguments);
        command
    }

    /// Permits the bootstrap of a cluster on disk, when all its members run for the first time. After that, a test that
    /// deletes the data sees what an operator would.
    pub(super) fn permit_first_bootstrap(&self) {
        let config = lock(&self.config).clone();
        let group = &config.groups[0];
        let is_running =
            |node| lock(&self.nodes).get_mut(&node).is_some_and(|it| !it.process.has_exited());
        let all_run = || group.members.iter().all(|member| is_running(member.id.number()));
        if group.durability != Durability::Disk || self.was_bootstrapped.load(Relaxed) || !all_run()
        {
            return;
        }
        let keys = config.load_keys().ok().flatten().map(|file| file.keys());
        for member in &group.members {
            let has_responded =
                || match command(member.admin, STATUS_TIMEOUT, keys.as_ref(), "/bootstrap") {
                    Err(AdminError::Silent(_) | AdminError::Refused { status: 503, .. }) => false,
                    // A refusal shows in the test's next wait.
                    _ => true,
                };
            wait_until("the nodes' admin ports", || !all_run() || has_responded());
        }
        self.was_bootstrapped.store(all_run(), Relaxed);
    }

    pub(super) fn spawn_node(&self, node: u8, more: &str) -> Process {
        Process::logged(&mut self.node_command(node, more), self.log_file(node))
    }
}

/// Processes. An argument that is a command line is split at spaces, without any quoting.
impl TestCluster<Processes> {
    /// Starts all members of cluster.ron. None may be running.
    pub fn start_all(&self) {
        self.start_all_with("");
    }

    /// Does what `hovercraft-ctl bootstrap` does: begins a cluster unless a member has one, and waits for a leader. A
    /// cluster on disk does not need this when all its members run for the first time.
    #[track_caller]
    pub fn bootstrap(&self) {
        let keys = must("read the cluster key", self.config().load_keys()).map(|file| file.keys());
        let end = Instant::now() + PATIENCE;
        must("bootstrap the cluster", bootstrap(&self.group(), keys.as_ref(), STATUS_TIMEOUT, end));
    }

    /// Like [`start_all`](Self::start_all), with more arguments.
    pub fn start_all_with(&self, arguments: &str) {
        self.group().members.iter().for_each(|it| self.start_with(it.id.number(), arguments));
    }

    /// Starts a node with more arguments, such as `--restore backup` or `--config other.ron`.
    pub fn start_with(&self, node: u8, arguments: &str) {
        self.backend.adopt(node, self.spawn_node(node, arguments));
    }

    /// Like [`start_with`](Self::start_with), but the process does not count as the node, and the caller owns it.
    pub fn spawn_node(&self, node: u8, arguments: &str) -> Process {
        self.backend.spawn_node(node, arguments)
    }

    /// The command that [`start_with`](Self::start_with) runs.
    pub fn node_command(&self, node: u8, arguments: &str) -> Command {
        self.backend.node_command(node, arguments)
    }

    /// Makes a process count as this node.
    pub fn adopt(&self, node: u8, process: Process) {
        self.backend.adopt(node, process);
    }

    /// Sets the program for the later starts of a node.
    pub fn set_program(&self, node: u8, program: impl Into<Program>) {
        lock(&self.backend.programs).insert(node, program.into());
    }

    /// Kills all nodes, including observers.
    pub fn kill_all(&self) {
        let killed = core::mem::take(&mut *lock(&self.backend.nodes));
        drop(killed);
    }

    /// The process ID of a running node.
    #[track_caller]
    pub fn pid(&self, node: u8) -> u32 {
        self.backend.with_node(node, |node| node.process.id())
    }

    /// Sends a signal to a running node.
    #[track_caller]
    pub fn signal(&self, node: u8, signal: Signal) {
        self.backend.with_node(node, |node| node.process.signal(signal));
    }

    /// Waits until a node exits. Returns its exit code, or `None` if a signal has ended it.
    #[track_caller]
    pub fn exit_code(&self, node: u8) -> Option<i32> {
        let has_exited = || self.backend.with_node(node, |node| node.process.has_exited());
        wait_until(&format!("the end of node {node}"), has_exited);
        let code = self.backend.with_node(node, |node| node.process.exit_code());
        self.kill(node);
        code
    }

    /// Stops a node with `SIGTERM` as an operator would, and asserts that it exits with code 0.
    #[track_caller]
    pub fn stop(&self, node: u8) {
        self.signal(node, Signal::TERM);
        assert_eq!(self.exit_code(node), Some(0), "the exit code of node {node}");
    }

    /// A command that runs in the cluster's directory, with `HOVERCRAFT_CONFIG` set.
    pub fn command(&self, program: impl AsRef<OsStr>, line: &str) -> Command {
        self.command_on(Network::CLIENT, program, line)
    }

    /// Like [`command`](Self::command), in a node's namespace if it has one.
    pub fn command_on(&self, node: u8, program: impl AsRef<OsStr>, line: &str) -> Command {
        let mut command = self.backend.command_on(node, program);
        command.args(line.split_whitespace());
        command
    }

    /// Starts a command, whose output goes to the [log](Self::log) with this name.
    #[track_caller]
    pub fn spawn(&self, name: impl Display, command: &mut Command) -> Process {
        Process::logged(command, self.backend.log_file(name))
    }

    /// Runs `hovercraft-ctl`, which must be among the [`built`] programs.
    #[track_caller]
    pub fn ctl(&self, line: &str) -> Output {
        run(&mut self.command(built("hovercraft-ctl"), line))
    }

    /// Repeats [`ctl`](Self::ctl) until its result has this property. A failed test shows the last result.
    #[track_caller]
    pub fn ctl_until(&self, line: &str, mut is_it: impl FnMut(&Output) -> bool) -> Output {
        let start = Instant::now();
        wait_for(&format!("the expected result of `hovercraft-ctl {line}`"), || {
            // Each attempt starts a process, so a long wait would otherwise occupy a core.
            thread::sleep(start.elapsed() / 20);
            let output = self.ctl(line);
            let _ = std::fs::write(self.backend.log_file("ctl"), output.to_string());
            Some(output).filter(&mut is_it)
        })
    }
}
