//! Starts, monitors and restarts the switch that connects a lab's nodes.

use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

use super::{Lab, View, tail};
use crate::admin::{self, Answer};
use crate::network::{Namespaces, Network};
use crate::process::Identity;
use crate::slowdown::stretched;
use crate::state::{Directory, State};
use crate::wait;

/// The error for a lab without a switch.
const NO_SWITCH: &str = "this lab has no switch: start it with --wire vhost or --faults";

/// A switch that has not opened its ports after this time hangs.
const START_TIMEOUT: Duration = Duration::from_secs(60);

impl View {
    /// The switch's process, which may have exited.
    ///
    /// # Errors
    ///
    /// If the lab has no switch.
    pub fn switch(&self) -> anyhow::Result<Identity> {
        self.state.switch.context(NO_SWITCH)
    }

    /// Sends an HTTP request to the switch's admin address.
    ///
    /// # Errors
    ///
    /// If the switch is dead or does not answer in time.
    pub fn ask_switch(&self, method: &str, path: &str) -> anyhow::Result<Answer> {
        ensure!(self.switch()?.is_alive(), "the switch is dead");
        let namespaces = self.state.namespaces.as_ref();
        let network = namespaces.map(Namespaces::clients).transpose()?;
        admin::request(
            network,
            self.state.nics.address(self.state.network.switch_admin()),
            method,
            path,
        )
    }
}

impl Lab {
    /// Locks a lab that another command left running, in order to change it. The lab stays up afterwards.
    ///
    /// # Errors
    ///
    /// If it is not up, or another command holds its lock.
    pub fn of(name: &str) -> anyhow::Result<Self> {
        // Check that the lab exists before locking it. Read it again afterwards, because the previous holder of the
        // lock may have changed it.
        View::of(name)?;
        let directory = Directory::lock(name)?;
        let view = View::of(name)?;
        let (children, killed) = (Vec::new(), Vec::new());
        Ok(Self {
            view,
            directory,
            children,
            keep: true,
            ends_with_us: false,
            killed,
            awaiting_bootstrap: Vec::new(),
            _reservation: None,
        })
    }

    /// The name and log tail of each switch, aggregator or middlebox that exited unexpectedly.
    #[must_use]
    pub fn ended_switches(&self) -> Vec<(String, String)> {
        let state = &self.view.state;
        let switch =
            state.switch.map(|process| ("the switch".to_owned(), process, "switch.log".to_owned()));
        let beside = state.aggregators.iter().map(|&(number, process)| {
            (format!("aggregator {number}"), process, format!("aggregator-{number}.log"))
        });
        let all = switch.into_iter().chain(beside);
        let ended =
            all.filter(|(_, process, _)| !process.is_alive() && !self.killed.contains(process));
        ended.map(|(name, _, log)| (name, tail(&self.view.path.join(log), 15))).collect()
    }

    /// Checks that no switch, aggregator or middlebox has exited unexpectedly.
    ///
    /// # Errors
    ///
    /// If one has. The error includes the tail of its log.
    pub fn check_switches(&self) -> anyhow::Result<()> {
        let ended = self.ended_switches();
        ended.first().map_or(Ok(()), |(name, log)| bail!("{name} exited unexpectedly:\n{log}"))
    }

    /// Kills a switch or aggregator, and returns a description.
    pub(crate) fn kill_switch(&mut self, name: &str, process: Identity) -> anyhow::Result<String> {
        ensure!(process.signal(libc::SIGKILL)?, "{name} is already dead");
        self.killed.push(process);
        Ok(format!("killed {name}"))
    }

    /// Starts or restarts the switch. If the lab has packet faults, a restart waits until the switch accepts them.
    ///
    /// # Errors
    ///
    /// If the lab has no switch, or the switch is already running or cannot be started.
    pub fn start_switch(&mut self, program: &Path) -> anyhow::Result<()> {
        let State { network, switch, faults, hosts, .. } = self.view.state;
        ensure!(network.has_switch(), NO_SWITCH);
        ensure!(switch.is_none_or(|switch| !switch.is_alive()), "the switch is already running");
        self.reap();
        let namespaces = self.view.state.namespaces.as_ref();
        let namespace: File = namespaces.context("the lab has no namespaces")?.outer()?;
        if network == Network::Bmv2 {
            return self.start_bmv2(namespace);
        }
        let mut command = Command::new(program);
        let idle = self.view.group().node.idle;
        let [ipv4, admin] =
            [network.switch_admin(), self.view.state.nics.address(network.switch_admin())]
                .map(|it| it.to_string());
        let arguments = network.switch_arguments(&self.view.path, 1..=hosts, idle, faults)?;
        command.args(arguments.iter().map(|word| if *word == ipv4 { &admin } else { word }));
        if network.is_aggregated_at_switch() && !self.view.group().switches.is_empty() {
            command.arg("--config").arg(self.directory.file("cluster.ron"));
        }
        let started = self.spawn(&mut command, Some(namespace), "switch.log")?;
        self.view.state.switch = Some(started);
        self.directory.record(&self.view.state)?;
        if switch.is_some() && faults.is_some() { self.wait_for_fault_table() } else { Ok(()) }
    }

    fn wait_for_fault_table(&self) -> anyhow::Result<()> {
        let ways = || self.check_switches().map(|()| self.view.ways().map(drop));
        wait::retry(stretched(START_TIMEOUT), wait::POLL, ways)?
            .context("the restarted switch does not answer")
    }
}
