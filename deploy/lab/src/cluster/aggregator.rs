//! Starts and restarts a lab's aggregators and middleboxes.
//!
//! They are separate processes in the clients' network, or part of the switch that connects the nodes.

use std::process::Command;

use anyhow::{Context as _, ensure};

use super::{KILL_TIMEOUT, Lab, View};
use crate::network::Namespaces;
use crate::process::{Identity, wait_for_end};

/// The error for a lab without an aggregator.
const NONE: &str = "this lab has no aggregator: start it with --mode hovercraft++ or --middlebox";

impl View {
    /// The aggregators' numbers and processes, including dead ones.
    fn aggregators(&self) -> Vec<(u8, Identity)> {
        let at_switch = self.state.network.is_aggregated_at_switch();
        let switch = self.state.switch.filter(|_| at_switch && !self.group().switches.is_empty());
        let beside = self.state.aggregators.iter().copied();
        switch.map(|switch| (1, switch)).into_iter().chain(beside).collect()
    }

    /// The aggregator that the leader uses. Falls back to the first running one, then to the first one.
    ///
    /// # Errors
    ///
    /// If the lab has no aggregator.
    pub fn aggregator(&self) -> anyhow::Result<(u8, Identity)> {
        let all = self.aggregators();
        let leader = self.latest_leader().and_then(|leader| self.status(leader).ok());
        let used = leader.and_then(|leader| leader.more.get("aggregator")?.as_u64());
        let used = all.iter().find(|&&(number, _)| Some(number.into()) == used);
        let alive = || all.iter().find(|(_, process)| process.is_alive());
        used.or_else(alive).or(all.first()).copied().context(NONE)
    }

    /// A paused aggregator, if there is one.
    #[must_use]
    pub fn stopped_aggregator(&self) -> Option<(u8, Identity)> {
        self.aggregators().into_iter().find(|(_, process)| process.is_stopped())
    }
}

impl Lab {
    /// Starts the aggregators that are not running.
    ///
    /// # Errors
    ///
    /// If one cannot be started.
    pub fn start_aggregators(&mut self) -> anyhow::Result<()> {
        let count = self.view.group().switches.len();
        for number in (1..).take(count) {
            let known = self.view.aggregators().into_iter().find(|one| one.0 == number);
            if known.is_none_or(|(_, process)| !process.is_alive()) {
                self.start_aggregator(number)?;
            }
        }
        Ok(())
    }

    /// Restarts the aggregators that are dead or paused, or else the one in use. Returns a description.
    ///
    /// # Errors
    ///
    /// If the lab has no aggregator, or one cannot be started.
    pub fn restart_aggregators(&mut self) -> anyhow::Result<String> {
        let is_gone = |(_, process): &(u8, Identity)| !process.is_alive() || process.is_stopped();
        let mut gone: Vec<_> = self.view.aggregators().into_iter().filter(is_gone).collect();
        if gone.is_empty() {
            gone.push(self.view.aggregator()?);
        }
        for &(number, process) in gone.iter().filter(|(_, process)| process.is_alive()) {
            process.signal(libc::SIGKILL)?;
            let left = wait_for_end(&[process], KILL_TIMEOUT);
            ensure!(left.is_empty(), "aggregator {number} did not exit after SIGKILL");
        }
        self.start_aggregators()?;
        let numbers: Vec<String> = gone.iter().map(|(number, _)| number.to_string()).collect();
        Ok(format!("started aggregator {} again", numbers.join(", ")))
    }

    fn start_aggregator(&mut self, number: u8) -> anyhow::Result<()> {
        if number == 1 && self.view.state.network.is_aggregated_at_switch() {
            let program = self.view.state.switch_program.clone();
            return self.start_switch(&program);
        }
        let namespaces = self.view.state.namespaces.as_ref();
        let network = namespaces.map(Namespaces::clients).transpose()?;
        let mut command = Command::new(&self.view.state.switch_program);
        // An interface can have the XDP program of only one aggregator.
        let in_kernel = self.view.state.switch_in_kernel;
        let is_alone = self.view.group().switches.len() == 1 && !in_kernel;
        let back_end = if self.view.state.network.is_xdp() && is_alone { "--xdp" } else { "--udp" };
        command.args([back_end, "--", "--config"]).arg(self.directory.file("cluster.ron"));
        command.args(["--number", &number.to_string()]).args(in_kernel.then_some("--in-kernel"));
        let log = format!("aggregator-{number}.log");
        let started = self.spawn(&mut command, network, &log)?;
        self.view.state.aggregators.retain(|(other, _)| *other != number);
        self.view.state.aggregators.push((number, started));
        self.directory.record(&self.view.state)
    }
}
