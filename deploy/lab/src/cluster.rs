//! A cluster of real processes on this machine.
//!
//! [`Lab::up`] starts a cluster and holds its lock. Dropping the [`Lab`] stops the cluster, also after an error, a
//! panic or a signal, unless [`Lab::keep`] was called. [`View`] gives any command access to a running lab.

mod aggregator;
mod bmv2;
mod data_directories;
mod file;
mod inproc;
mod loopback;
mod place;
mod processes;
mod releases;
mod settings;
mod switch;
mod view;

use std::fs::{self, File};
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hovercraft_config::{Cluster, Mode, TimingSettings};
use stdio::eprintln;

use crate::disks::{DATA, Disks};
use crate::memcached;
use crate::network::{Namespaces, Network, Nics};
use crate::process::{Identity, require};
use crate::slowdown::stretched;
use crate::state::{Directory, MARK, State};
use crate::wait;
use crate::wire::{self, Wire};

pub use place::Place;

/// How long processes may take to shut down before they are killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a killed process may take to exit.
pub(crate) const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Node IDs and host numbers range from 1 to 15.
const HOSTS_MAX: u8 = 15;

/// The capacity of a small log in entries. It wraps around in about 90 seconds at 400 requests/s.
pub const SMALL_LOG: u32 = 32_768;

/// Spare hosts in a lab whose membership may change: one for an added node, and one for a node that is being replaced.
pub const SPARE: u8 = 2;

/// The description of a lab to start.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The lab's name.
    pub name: String,
    /// The replication mode.
    pub mode: Mode,
    /// Whether appends go through an aggregator: mode `hovercraft++`.
    pub aggregated: bool,
    /// The middlebox's limit on ordered requests in flight, or `None` for no middlebox.
    pub admitted: Option<u32>,
    /// The number of aggregators and middleboxes, if the lab has any. All but one are standbys.
    pub switches: u8,
    /// The number of nodes, 1 to 9. Mode `unreplicated` always has one.
    pub nodes: u8,
    /// Spare hosts for [`Lab::add_node`]. A lab has at most 15 hosts.
    pub spare: u8,
    /// The service to replicate.
    pub service: String,
    /// `split` or `inline`.
    pub threads: String,
    /// `spin`, `yield` or `sleep`.
    pub idle: String,
    /// Whether nodes keep the audit records that the history check needs.
    pub audit: bool,
    /// The capacity of a small log in entries, with all tables sized in proportion. `None` keeps the default sizes.
    pub small_log: Option<u32>,
    /// Whether to use loopback addresses even if namespaces are available.
    pub loopback: bool,
    /// The network back end. `None` selects the best one available.
    pub wire: Option<Wire>,
    /// Enables packet faults, with this seed. On vhost they are always enabled.
    pub faults: Option<u64>,
    /// Whether clients send a copy to each node instead of using multicast.
    pub unicast: bool,
    /// The parts to offload to BPF programs. If there are any, the cluster has no key.
    pub in_kernel: Vec<crate::kernel::Part>,
    /// Where nodes keep their logs.
    pub disks: Disks,
    /// Whether BMv2 connects the nodes and acts as their aggregator and middlebox.
    pub bmv2: bool,
    /// The node program.
    pub node_program: PathBuf,
    /// The program for every second node start, in a cluster of two releases.
    pub other_program: Option<PathBuf>,
    /// The switch program, if the wire has a switch.
    pub switch_program: PathBuf,
    /// The lab's own program, which holds the namespaces ([`crate::network::HOLD`]).
    pub lab_program: PathBuf,
    /// Whether the lab's processes die with the thread that calls [`Lab::up`], even if it is killed.
    pub ends_with_us: bool,
}

/// A lab that this command started.
#[derive(Debug)]
pub struct Lab {
    /// The running cluster.
    pub view: View,
    directory: Directory,
    children: Vec<Child>,
    keep: bool,
    /// Whether the lab's processes die with the thread that called [`Lab::up`].
    ends_with_us: bool,
    /// Switches, aggregators and middleboxes that were killed on purpose.
    killed: Vec<Identity>,
    /// The nodes that have yet to accept the request to bootstrap. Only a new lab on disk has any. No node is added
    /// later, so nodes that lose their data never form a second cluster.
    awaiting_bootstrap: Vec<u8>,
    /// Keeps other labs off this one's loopback addresses.
    _reservation: Option<UdpSocket>,
}

/// A running lab.
#[derive(Clone, Debug)]
pub struct View {
    /// The directory with its configuration, key and logs.
    pub path: PathBuf,
    /// Its processes.
    pub state: State,
    /// Its validated cluster.ron.
    pub cluster: Cluster,
}

impl Plan {
    /// The number of nodes to start.
    #[must_use]
    pub fn node_count(&self) -> u8 {
        if self.mode == Mode::Unreplicated { 1 } else { self.nodes }
    }

    /// The number of hosts for nodes, including spares.
    #[must_use]
    pub fn host_count(&self) -> u8 {
        self.node_count().saturating_add(self.spare).min(HOSTS_MAX)
    }

    /// Whether the lab has an aggregator, a middlebox or both.
    #[must_use]
    pub fn has_aggregator(&self) -> bool {
        self.aggregated || self.admitted.is_some()
    }

    /// The number of aggregator and middlebox processes.
    #[must_use]
    pub fn aggregators(&self) -> u8 {
        if self.has_aggregator() { self.switches.max(1) } else { 0 }
    }

    /// The mode's name in cluster.ron.
    #[must_use]
    pub const fn mode_word(&self) -> &'static str {
        match self.mode {
            Mode::Unreplicated => "unreplicated",
            Mode::Raft => "raft",
            Mode::Hovercraft if self.aggregated => "hovercraft++",
            Mode::Hovercraft => "hovercraft",
        }
    }
}

impl Lab {
    /// Cleans up after a crashed run, then starts the network and the nodes. Passes progress messages to `say`.
    ///
    /// # Errors
    ///
    /// If a lab of this name is already up, or something cannot be started. No new process is left running.
    pub fn up(plan: &Plan, say: &mut dyn FnMut(&str)) -> anyhow::Result<Self> {
        Self::up_with(plan, &Nics::default(), say)
    }

    /// Like [`Self::up`], with more network options.
    ///
    /// # Errors
    ///
    /// As [`Self::up`].
    pub fn up_with(plan: &Plan, nics: &Nics, say: &mut dyn FnMut(&str)) -> anyhow::Result<Self> {
        Self::up_on(plan, nics, (None, None), say)
    }

    /// Like [`Self::up_with`], with a text for the service's `settings` in cluster.ron.
    ///
    /// # Errors
    ///
    /// As [`Self::up`].
    pub fn up_with_settings(
        plan: &Plan,
        nics: &Nics,
        settings: Option<&str>,
        say: &mut dyn FnMut(&str),
    ) -> anyhow::Result<Self> {
        Self::up_on(plan, nics, (None, settings), say)
    }

    /// `timing` replaces the default heartbeat and election timeouts.
    pub(crate) fn up_on(
        plan: &Plan,
        nics: &Nics,
        (timing, service_settings): (Option<TimingSettings>, Option<&str>),
        say: &mut dyn FnMut(&str),
    ) -> anyhow::Result<Self> {
        let inside = plan.wire == Some(Wire::Inproc);
        let program = if inside { &plan.lab_program } else { &plan.node_program };
        require(program)?;
        let directory = Directory::lock(&plan.name)?;
        check_replaceable(&directory, &plan.name)?;
        let ended = directory.clear(Duration::ZERO, false)?;
        if ended > 0 {
            say(&format!("stopped {ended} processes that an earlier run left behind"));
        }
        let (network, reasons) = wire::choose(plan)?;
        let (network, _reservation) = loopback::reserve(network, plan.host_count())?;
        nics.check(plan, network)?;
        crate::kernel::check(&plan.in_kernel, network)?;
        reasons.iter().for_each(|reason| say(reason));
        let settings = plan.settings(network, nics, timing);
        let file = directory.file("cluster.ron");
        let faults = plan.faults.or_else(|| (network == Network::Vhost).then_some(0));
        let mut state = State::new(network, plan, faults);
        state.nics = nics.clone();
        let text = service_settings.map(ron::to_string).transpose()?;
        let lines = [memcached::section(&plan.service), text.map(|it| format!("settings: {it},"))];
        fs::write(
            &file,
            file::text_of(&settings, nics, lines.iter().flatten().map(String::as_str)),
        )?;
        file::write_keys(directory.path(), nics)?;
        let cluster = Cluster::load(&file)?;
        directory.record(&state)?;
        let view = View { path: directory.path().to_owned(), state, cluster };
        let mut lab = Self {
            view,
            directory,
            children: Vec::new(),
            keep: false,
            ends_with_us: plan.ends_with_us,
            killed: Vec::new(),
            awaiting_bootstrap: Vec::new(),
            _reservation,
        };
        lab.start_disks(plan, say)?;
        lab.start(plan)?;
        Ok(lab)
    }

    fn start(&mut self, plan: &Plan) -> anyhow::Result<()> {
        let nodes = plan.node_count();
        let network = self.view.state.network;
        if network.has_namespaces() {
            let mark = (MARK, self.directory.path().as_os_str());
            let log = File::create(self.directory.file("network.log"))?;
            let (namespaces, holder) = Namespaces::create_on(
                &plan.lab_program,
                plan.host_count(),
                (network, &self.view.state.nics),
                mark,
                log,
                plan.ends_with_us,
            )?;
            self.children.push(holder);
            self.view.state.namespaces = Some(namespaces.clone());
            self.directory.record(&self.view.state)?;
            namespaces.connect_clients(&self.view.state.nics)?;
        }
        if network.has_switch() {
            self.start_switch(&plan.switch_program)?;
        }
        if plan.has_aggregator() {
            ensure!(
                !network.is_one_process(),
                "--mode hovercraft++ and --middlebox: not supported with --wire inproc, where other programs cannot reach the nodes"
            );
            self.start_aggregators()?;
        }
        if network.is_one_process() {
            return self.start_inproc(plan);
        }
        self.find_earlier_programs()?;
        for node in 1..=nodes {
            self.start_node(node)?;
        }
        if plan.disks != Disks::None {
            self.awaiting_bootstrap.extend(1..=nodes);
        }
        Ok(())
    }

    /// Waits until every node answers and all agree on a leader. Returns its ID, or `None` in mode `unreplicated`.
    ///
    /// The first call bootstraps a new lab on disk.
    ///
    /// # Errors
    ///
    /// If `timeout` expires, a node exits, or `interrupted` returns true.
    pub fn wait_for_leader(
        &mut self,
        timeout: Duration,
        interrupted: &dyn Fn() -> bool,
    ) -> anyhow::Result<Option<u8>> {
        let leader = wait::until(stretched(timeout), Duration::from_millis(50), || {
            ensure!(!interrupted(), "interrupted");
            for (node, process) in &self.view.state.nodes {
                ensure!(process.is_alive(), "node {node} ended:\n{}", self.view.tail_of_log(*node));
            }
            self.check_switches()?;
            // A node may not listen yet. One of a release before 0.5 rejects the request, and needs none.
            let view = &self.view;
            self.awaiting_bootstrap.retain(|&node| view.ask(node, "POST", "/bootstrap").is_err());
            Ok(view.agreed_leader())
        });
        self.awaiting_bootstrap.clear();
        leader?.with_context(|| {
            let logs: String = self.view.nodes().map(|node| self.view.tail_of_log(node)).collect();
            format!("the nodes did not agree on a leader within {timeout:?}\n{logs}")
        })
    }

    /// Leaves the lab running after this value is dropped.
    ///
    /// # Errors
    ///
    /// If the state file cannot be written.
    pub fn keep(mut self) -> anyhow::Result<View> {
        self.view.state.kept = true;
        self.directory.record(&self.view.state)?;
        self.keep = true;
        Ok(self.view.clone())
    }

    /// Stops all processes and removes the lab's files.
    ///
    /// # Errors
    ///
    /// If a process cannot be stopped.
    pub fn down(mut self) -> anyhow::Result<()> {
        self.keep = true;
        let cleared = self.directory.clear(SHUTDOWN_TIMEOUT, false);
        self.reap();
        cleared.and_then(|_| self.directory.remove())
    }

    fn reap(&mut self) {
        for child in &mut self.children {
            // An error means that the child has already been reaped.
            let _ = child.try_wait();
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if self.keep {
            return;
        }
        if let Err(error) = self.directory.clear(SHUTDOWN_TIMEOUT, true) {
            eprintln!("{error:#}");
        }
        self.reap();
    }
}

/// Stops the lab of this name. Returns the number of processes stopped.
///
/// # Errors
///
/// If another command holds the lab's lock, or a process cannot be stopped.
pub fn down(name: &str) -> anyhow::Result<usize> {
    let directory = Directory::lock(name)?;
    let ended = directory.clear(SHUTDOWN_TIMEOUT, false)?;
    directory.remove()?;
    Ok(ended)
}

/// Fails if a lab was left running on purpose, and still has processes or data.
fn check_replaceable(directory: &Directory, name: &str) -> anyhow::Result<()> {
    let Some(state) = directory.state().ok().flatten().filter(|it| it.kept) else { return Ok(()) };
    let down = format!("`hovercraft-lab down --name {name}`");
    ensure!(!state.is_alive(), "the lab {name} is up already. Stop it with {down}");
    let data = directory.file(DATA);
    let remedy = if state.is_up() {
        format!(
            "Start them with `hovercraft-lab restart --node dead --name {name}`, or erase it with {down}"
        )
    } else {
        format!("Copy what you need, and erase it with {down}")
    };
    ensure!(
        !data.exists(),
        "the nodes of the lab {name} are dead, and their data is in {}. {remedy}",
        data.display()
    );
    Ok(())
}

/// The last `count` lines of a file, with its name.
fn tail(path: &Path, count: usize) -> String {
    let text = fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    let last = &lines[lines.len().saturating_sub(count)..];
    format!("{}:\n  {}\n", path.display(), last.join("\n  "))
}
