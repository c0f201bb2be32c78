//! Actions on a running lab: faults of processes and of the network, and their repair.
//!
//! Commands, scenarios and the chaos and soak tests share these actions. `act` returns a description of what it did,
//! with roles such as `leader` resolved to node IDs.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde::{Deserialize, Serialize};

use crate::cluster::{KILL_TIMEOUT, Lab, View};
use crate::faults::{self, Cut, Link, Way};
use crate::process::{Identity, wait_for_end};
use crate::wait;

/// The processes that an action applies to.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(try_from = "String", into = "String")]
pub enum Target {
    /// The node with this ID.
    Node(u8),
    /// The current leader.
    Leader,
    /// The first running node that is not the leader.
    Follower,
    /// All paused nodes.
    Paused,
    /// All nodes that have exited.
    Dead,
    /// All running nodes.
    All,
    /// The switch that connects the nodes.
    Switch,
    /// The aggregator that the leader uses.
    Aggregator,
}

/// A fault, or its repair.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Action {
    /// Sends `SIGKILL`.
    Kill {
        /// The process to kill.
        node: Target,
    },
    /// Kills nodes at once. Their disks lose all writes that were not synced.
    PowerCut {
        /// The nodes that lose power. The default is all.
        #[serde(default = "Target::all")]
        node: Target,
    },
    /// Restarts nodes or the switch. A running process is killed first.
    Restart {
        /// The processes to restart. The default is all dead nodes.
        #[serde(default = "Target::dead")]
        node: Target,
    },
    /// Sends `SIGSTOP`.
    Pause {
        /// The node to pause.
        node: Target,
    },
    /// Sends `SIGCONT`.
    Resume {
        /// The nodes to resume. The default is all paused nodes.
        #[serde(default = "Target::paused")]
        node: Target,
    },
    /// Transfers leadership to another member.
    Transfer {},
    /// Drops all packets on links.
    Partition {
        /// The links to cut. An empty list means all.
        #[serde(default)]
        links: Vec<Link>,
        /// Whether to drop only multicast packets.
        #[serde(default)]
        multicast: bool,
    },
    /// Removes partitions, packet loss and delay from links.
    Heal {
        /// The links to heal. An empty list means all.
        #[serde(default)]
        links: Vec<Link>,
    },
    /// Drops a random share of the packets.
    Loss {
        /// Packets to drop per thousand.
        per_mille: u16,
        /// The affected links. An empty list means all.
        #[serde(default)]
        links: Vec<Link>,
    },
    /// Delays packets.
    Delay {
        /// The delay of every packet in milliseconds.
        ms: f64,
        /// The largest additional random delay in milliseconds. Jitter reorders packets.
        #[serde(default)]
        jitter_ms: f64,
        /// The affected links. An empty list means all.
        #[serde(default)]
        links: Vec<Link>,
    },
}

impl Target {
    /// For `serde`.
    const fn all() -> Self {
        Self::All
    }

    /// For `serde`.
    const fn dead() -> Self {
        Self::Dead
    }

    /// For `serde`.
    const fn paused() -> Self {
        Self::Paused
    }

    /// Resolves the target to node IDs. For a role, it waits for an election that is in progress.
    ///
    /// # Errors
    ///
    /// If no node matches.
    pub fn nodes(self, view: &View) -> anyhow::Result<Vec<u8>> {
        let leader = || {
            view.elected_leader(&wait::interrupted)?
                .context("the cluster has no leader. See `hovercraft-lab status`")
        };
        let nodes = match self {
            Self::Node(node) => {
                view.process(node)?;
                vec![node]
            }
            Self::Leader => vec![leader()?],
            Self::Follower => {
                let leader = leader()?;
                view.awake().into_iter().filter(|&node| node != leader).take(1).collect()
            }
            Self::Paused => view.paused(),
            Self::Dead => view.dead(),
            Self::All => view.living(),
            Self::Switch | Self::Aggregator => bail!("the {self} is not a node"),
        };
        ensure!(!nodes.is_empty(), "no node is {self}");
        Ok(nodes)
    }
}

impl Action {
    /// Whether the action refers to a role, so that the leader must be known.
    #[must_use]
    pub fn names_a_role(&self) -> bool {
        match self {
            Self::Kill { node }
            | Self::PowerCut { node }
            | Self::Restart { node }
            | Self::Pause { node }
            | Self::Resume { node } => matches!(node, Target::Leader | Target::Follower),
            Self::Partition { links, .. }
            | Self::Heal { links }
            | Self::Loss { links, .. }
            | Self::Delay { links, .. } => links.iter().any(Link::names_a_role),
            Self::Transfer {} => true,
        }
    }
}

impl FromStr for Target {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(match text {
            "leader" => Self::Leader,
            "follower" => Self::Follower,
            "paused" => Self::Paused,
            "dead" => Self::Dead,
"all" => Self::All,
            "switch" => Self::Switch,
            "aggregator" => Self::Aggregator,
            number => Self::Node(number.parse().map_err(
                |_| "must be a node ID or `leader`, `follower`, `paused`, `dead`, `all`, `switch` or `aggregator`",
            )?),
        })
    }
}

impl TryFrom<String> for Target {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Target> for String {
    fn from(target: Target) -> Self {
        target.to_string()
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "{node}"),
            Self::Leader => f.write_str("leader"),
            Self::Follower => f.write_str("follower"),
            Self::Paused => f.write_str("paused"),
            Self::Dead => f.write_str("dead"),
            Self::All => f.write_str("all"),
            Self::Switch => f.write_str("switch"),
            Self::Aggregator => f.write_str("aggregator"),
        }
    }
}

/// The result of an action.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Done {
    /// A description for the user.
    pub words: String,
    /// The affected nodes, if the action applied to processes.
    pub nodes: Vec<u8>,
}

impl Lab {
    /// Performs an action.
    ///
    /// # Errors
    ///
    /// If no process matches the target, or this lab does not support the action.
    pub fn act(&mut self, action: &Action) -> anyhow::Result<Done> {
        let node = match action {
            Action::Restart { node } => node,
            Action::Kill { node: Target::Switch } => {
                let words = self.kill_switch("the switch", self.view.switch()?)?;
                return Ok(Done { words, nodes: Vec::new() });
            }
            Action::Kill { node: Target::Aggregator } => {
                let (number, process) = self.view.aggregator()?;
                let words = self.kill_switch(&format!("aggregator {number}"), process)?;
                return Ok(Done { words, nodes: Vec::new() });
            }
            _ => return self.view.act(action),
        };
        if *node == Target::Switch {
            if let Ok(switch) = self.view.switch()
                && switch.signal(libc::SIGKILL)?
            {
                let _ended = wait_for_end(&[switch], KILL_TIMEOUT);
            }
            let program = self.view.state.switch_program.clone();
            self.start_switch(&program)?;
            let words = "restarted the switch, without fault rules".to_owned();
            return Ok(Done { words, nodes: Vec::new() });
        }
        if *node == Target::Aggregator {
            let words = self.restart_aggregators()?;
            return Ok(Done { words, nodes: Vec::new() });
        }
        let nodes = node.nodes(&self.view)?;
        for &node in &nodes {
            self.restart(node)?;
        }
        Ok(Done { words: format!("started {} again", names(&nodes)), nodes })
    }
}

impl View {
    /// Performs an action that starts no process.
    ///
    /// # Errors
    ///
    /// If no process matches the target, or this lab does not support the action.
    pub fn act(&self, action: &Action) -> anyhow::Result<Done> {
        let each = |links: &[Link], change: &dyn Fn(&mut Way)| -> anyhow::Result<String> {
            let ways = self.resolve(links)?;
            self.change_ways(&ways, change)?;
            Ok(faults::names(&ways))
        };
        let words = match action {
            Action::Kill { node } => return self.signal(*node, libc::SIGKILL, "killed"),
            Action::PowerCut { node } => return self.power_cut(*node, || ()),
            Action::Pause { node } => return self.signal(*node, libc::SIGSTOP, "stopped"),
            Action::Resume { node } => return self.signal(*node, libc::SIGCONT, "continued"),
            Action::Restart { .. } => bail!("a restart needs the lab's lock: use `Lab::act`"),
            Action::Transfer {} => self.transfer()?,
            Action::Partition { links, multicast } => {
                let cut = if *multicast { Cut::Groups } else { Cut::All };
                let ways = each(links, &|way| way.cut = cut)?;
                let what = if *multicast { "cut multicast on" } else { "cut" };
                format!("{what} {ways}")
            }
            Action::Heal { links } => format!("healed {}", each(links, &Way::heal)?),
            Action::Loss { per_mille, links } => {
                ensure!(*per_mille <= 1_000, "the loss must be 0 to 1000 per mille");
                let ways = each(links, &|way| way.loss_per_mille = *per_mille)?;
                format!("lose {per_mille} per mille on {ways}")
            }
            Action::Delay { ms, jitter_ms, links } => {
                let (delay, jitter) = (microseconds(*ms)?, microseconds(*jitter_ms)?);
                let ways = each(links, &|way| (way.delay_us, way.jitter_us) = (delay, jitter))?;
                format!("delay by {ms} ms and up to {jitter_ms} more on {ways}")
            }
        };
        Ok(Done { words, nodes: Vec::new() })
    }

    /// Resolves the target and calls [`Self::cut_power`].
    pub(crate) fn power_cut(
        &self,
        target: Target,
        before_kill: impl FnOnce(),
    ) -> anyhow::Result<Done> {
        let nodes = target.nodes(self)?;
        self.cut_power(&nodes, before_kill)?;
        let words = if self.has_simulated_disks() {
            format!("cut the power of {}: unsynced writes were discarded", names(&nodes))
        } else {
            format!("killed {} with SIGKILL. Real disks keep unsynced writes", names(&nodes))
        };
        Ok(Done { words, nodes })
    }

    /// Runs `hovercraft-ctl transfer` in the clients' network.
    fn transfer(&self) -> anyhow::Result<String> {
        let program = std::env::current_exe()?.with_file_name("hovercraft-ctl");
        let mut command = self.client_command(program.as_os_str(), false)?;
        let command = command.arg("--config").arg(self.path.join("cluster.ron")).arg("transfer");
        let output = command.output().with_context(|| format!("{}", program.display()))?;
        let said = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        ensure!(
            output.status.success(),
            "the leadership transfer failed: {}",
            said(&output.stderr)
        );
        Ok(said(&output.stdout))
    }

    fn signal(&self, target: Target, signal: i32, done: &str) -> anyhow::Result<Done> {
        let nodes = target.nodes(self)?;
        for &node in &nodes {
            ensure!(self.kill(node, signal)?, "node {node} is already dead");
        }
        if !self.state.network.is_one_process() {
            self.wait_until(signal, &nodes)?;
        }
        Ok(Done { words: format!("{done} {}", names(&nodes)), nodes })
    }
}

impl View {
    /// Waits until the signal has taken effect. Signals are delivered asynchronously.
    fn wait_until(&self, signal: i32, nodes: &[u8]) -> anyhow::Result<()> {
        let processes: anyhow::Result<Vec<Identity>> =
            nodes.iter().map(|&node| self.process(node)).collect();
        let processes = processes?;
        let is_done = |process: &Identity| match signal {
            libc::SIGKILL => !process.is_alive(),
            libc::SIGSTOP => process.is_stopped(),
            _ => !process.is_stopped(),
        };
        let are_done = || Ok(processes.iter().all(is_done).then_some(()));
        wait::until(KILL_TIMEOUT, Duration::from_millis(1), are_done)?
            .with_context(|| format!("{} did not react to signal {signal}", names(nodes)))
    }
}

/// Formats node IDs for a message.
fn names(nodes: &[u8]) -> String {
    let numbers: Vec<String> = nodes.iter().map(u8::to_string).collect();
    let noun = if nodes.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", numbers.join(", "))
}

/// Converts a delay to microseconds, if it is in the range that the switch accepts.
fn microseconds(ms: f64) -> anyhow::Result<u64> {
    ensure!((0.0..=60_000.0).contains(&ms), "{ms} ms: the delay must be 0 to 60000 ms");
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "checked above: 0 to 60,000,000"
    )]
    Ok((ms * 1_000.0).round() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_a_number_or_a_part() {
        for text in ["7", "leader", "follower", "paused", "dead", "switch"] {
            assert_eq!(
                text.parse::<Target>().map(|target| target.to_string()),
                Ok(text.to_owned())
            );
        }
        assert!("boss".parse::<Target>().is_err());
        assert!("256".parse::<Target>().is_err());
    }

    #[test]
    fn delays_are_bounded() {
        assert_eq!(microseconds(1.5).unwrap(), 1_500);
        assert!(microseconds(-1.0).is_err() && microseconds(60_001.0).is_err());
        assert!(microseconds(f64::NAN).is_err());
    }
}
