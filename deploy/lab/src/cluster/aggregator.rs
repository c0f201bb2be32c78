//! The aggregators of a lab in mode `hovercraft++`, the middleboxes of one that has such: processes where clients are, or the switch that
//! joins the nodes; started, and started again.

use std::process::Command;

use anyhow::{Context as _, ensure};

use super::{DYING, Lab, View};
use crate::network::Namespaces;
use crate::process::{Identity, wait_for_end};

/// What one hears of an aggregator that is not there.
const NONE: &str = "this lab has no aggregator: it was started neither with --mode hovercraft++ nor with --middlebox";

impl View {
    /// Their processes, dead or alive, by number.
    fn aggregators(&self) -> Vec<(u8, Identity)> {
        let at_switch = self.state.network.is_aggregated_at_switch();
        let switch = self.state.switch.filter(|_| at_switch && !self.group().switches.is_empty());
        let beside = self.state.aggregators.iter().copied();
        switch.map(|switch| (1, switch)).into_iter().chain(beside).collect()
    }

    /// The one by way of which the leader sends; else the first that lives, or did.
    ///
    /// # Errors
    ///
    /// When the lab has none.
    pub fn aggregator(&self) -> anyhow::Result<(u8, Identity)> {
        let all = self.aggregators();
        let leader = self.latest_leader().and_then(|leader| self.status(leader).ok());
        let used = leader.and_then(|leader| leader.more.get("aggregator")?.as_u64());
        let used = all.iter().find(|&&(number, _)| Some(number.into()) == used);
        let alive = || all.iter().find(|(_, process)| process.is_alive());
        used.or_else(alive).or(all.first()).copied().context(NONE)
    }

    /// One that stands still.
    #[must_use]
    pub fn stopped_aggregator(&self) -> Option<(u8, Identity)> {
        self.aggregators().into_iter().find(|(_, process)| process.is_stopped())
    }
}

impl Lab {
    /// Starts those that do not run.
    ///
    /// # Errors
    ///
    /// When one cannot be started.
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

    /// Starts those again that have ended, or stand still; where none has, the one in use is killed first. Says so.
    ///
    /// # Errors
    ///
    /// When the lab has none, or one cannot be started.
    pub fn restart_aggregators(&mut self) -> anyhow::Result<String> {
        let is_gone = |(_, process): &(u8, Identity)| !process.is_alive() || process.is_stopped();
        let mut gone: Vec<_> = self.view.aggregators().into_iter().filter(is_gone).collect();
        if gone.is_empty() {
            gone.push(self.view.aggregator()?);
        }
        for &(number, process) in gone.iter().filter(|(_, process)| process.is_alive()) {
            process.signal(libc::SIGKILL)?;
            let left = wait_for_end(&[process], DYING);
            ensure!(left.is_empty(), "aggregator {number} does not end, though killed");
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
        // A card has the program of one.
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
