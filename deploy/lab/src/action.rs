//! What can be done to a lab that is up: to its processes, and to the packets between them.
//!
//! Commands, scenarios and `torment` do the same things in the same way. `act` says in words what was done, with the numbers of
//! those that it was done to: who led then, for instance.

use std::fmt;
use std::str::FromStr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde::{Deserialize, Serialize};

use crate::cluster::{DYING, Lab, View};
use crate::faults::{self, Cut, Link, Way};
use crate::process::{Identity, wait_for_end};

/// Which process.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(try_from = "String", into = "String")]
pub enum Target {
    /// This node.
    Node(u8),
    /// Whoever leads.
    Leader,
    /// The first node that lives and does not lead.
    Follower,
    /// All nodes that are stopped.
    Paused,
    /// All nodes that have ended.
    Dead,
    /// All nodes that live.
    All,
    /// What joins the nodes.
    Switch,
    /// Through which appends go.
    Aggregator,
}

/// What is done.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Action {
    /// `kill -9`.
    Kill {
        /// A number, or the leader.
        node: Target,
    },
    /// Nodes end at once, and their disks lose what was not synced.
    PowerCut {
        /// Whose; of all if not given.
        #[serde(default = "Target::all")]
        node: Target,
    },
    /// A new life of nodes, or of the switch; whoever lives is killed first.
    Restart {
        /// Whose; of all that have ended if not given.
        #[serde(default = "Target::dead")]
        node: Target,
    },
    /// `SIGSTOP`.
    Pause {
        /// A number, or the leader.
        node: Target,
    },
    /// `SIGCONT`.
    Resume {
        /// Whom; all that are stopped if not given.
        #[serde(default = "Target::paused")]
        node: Target,
    },
    /// The leader hands over to another member.
    Transfer {},
    /// No packets on these links; all if none is named.
    Partition {
        /// None = all links.
        #[serde(default)]
        links: Vec<Link>,
        /// Only of packets to multicast groups.
        #[serde(default)]
        multicast: bool,
    },
    /// These links are whole again, without loss and delay, too; all if none is named.
    Heal {
        /// None = all links.
        #[serde(default)]
        links: Vec<Link>,
    },
    /// Packets are lost.
    Loss {
        /// Of a thousand.
        per_mille: u16,
        /// Where; everywhere if none is named.
        #[serde(default)]
        links: Vec<Link>,
    },
    /// Packets come later.
    Delay {
        /// Milliseconds, of each packet.
        ms: f64,
        /// And up to so many more, drawn for each packet: they overtake one another.
        #[serde(default)]
        jitter_ms: f64,
        /// Where; everywhere if none is named.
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

    /// The nodes that it stands for now.
    ///
    /// # Errors
    ///
    /// When there is none.
    pub fn nodes(self, view: &View) -> anyhow::Result<Vec<u8>> {
        let leader = || view.latest_leader().context("no node leads; see `hovercraft-lab status`");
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
            Self::Switch | Self::Aggregator => bail!("the {self} is no node"),
        };
        ensure!(!nodes.is_empty(), "no node is {self}");
        Ok(nodes)
    }
}

impl Action {
    /// Whether the leader has to be known.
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
                |_| "must be a node's number or `leader`, `follower`, `paused`, `dead`, `all`, `switch` or `aggregator`",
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

/// What was done.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Done {
    /// In words.
    pub words: String,
    /// To which nodes, when it was done to processes.
    pub nodes: Vec<u8>,
}

impl Lab {
    /// Does it.
    ///
    /// # Errors
    ///
    /// When there is nobody to whom it could be done, or it cannot be done in this lab.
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
                let _ended = wait_for_end(&[switch], DYING);
            }
            let program = self.view.state.switch_program.clone();
            self.start_switch(&program)?;
            let words = "started the switch again; it loses and delays nothing".to_owned();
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
    /// Does it to nodes or packets, if it starts no process.
    ///
    /// # Errors
    ///
    /// When there is nobody to whom it could be done, or it cannot be done in this lab.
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
            Action::Restart { .. } => bail!("a process is started by who has the lab"),
            Action::Transfer {} => self.transfer()?,
            Action::Partition { links, multicast } => {
                let cut = if *multicast { Cut::Groups } else { Cut::All };
                let ways = each(links, &|way| way.cut = cut)?;
                let what = if *multicast { "cut multicast on" } else { "cut" };
                format!("{what} {ways}")
            }
            Action::Heal { links } => format!("healed {}", each(links, &Way::heal)?),
            Action::Loss { per_mille, links } => {
                ensure!(*per_mille <= 1_000, "a loss is 0 to 1000 per mille");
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

    /// As [`Self::cut_power`].
    pub(crate) fn power_cut(
        &self,
        target: Target,
        last_look: impl FnOnce(),
    ) -> anyhow::Result<Done> {
        let nodes = target.nodes(self)?;
        self.cut_power(&nodes, last_look)?;
        let lost = if self.has_simulated_disks() {
            "is gone"
        } else {
            "stays, for their disks are real ones"
        };
        Ok(Done {
            words: format!("cut the power of {}: what was not synced {lost}", names(&nodes)),
            nodes,
        })
    }

    /// By the operator's own tool, where clients are.
    fn transfer(&self) -> anyhow::Result<String> {
        let program = std::env::current_exe()?.with_file_name("hovercraft-ctl");
        let mut command = self.client_command(program.as_os_str(), false)?;
        let command = command.arg("--config").arg(self.path.join("cluster.ron")).arg("transfer");
        let output = command.output().with_context(|| format!("{}", program.display()))?;
        let said = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        ensure!(output.status.success(), "no transfer: {}", said(&output.stderr));
        Ok(said(&output.stdout))
    }

    fn signal(&self, target: Target, signal: i32, done: &str) -> anyhow::Result<Done> {
        let nodes = target.nodes(self)?;
        for &node in &nodes {
            ensure!(self.kill(node, signal)?, "node {node} is dead already");
        }
        if !self.state.network.is_one_process() {
            self.wait_until(signal, &nodes)?;
        }
        Ok(Done { words: format!("{done} {}", names(&nodes)), nodes })
    }
}

impl View {
    /// Until the kernel has done to the nodes what was asked for, a moment later.
    fn wait_until(&self, signal: i32, nodes: &[u8]) -> anyhow::Result<()> {
        let processes: anyhow::Result<Vec<Identity>> =
            nodes.iter().map(|&node| self.process(node)).collect();
        let processes = processes?;
        let is_done = |process: &Identity| match signal {
            libc::SIGKILL => !process.is_alive(),
            libc::SIGSTOP => process.is_stopped(),
            _ => !process.is_stopped(),
        };
        let deadline = Instant::now() + DYING;
        while !processes.iter().all(is_done) {
            ensure!(Instant::now() < deadline, "{} did not follow signal {signal}", names(nodes));
            thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }
}

/// For people.
fn names(nodes: &[u8]) -> String {
    let numbers: Vec<String> = nodes.iter().map(u8::to_string).collect();
    let noun = if nodes.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", numbers.join(", "))
}

/// Of a time in milliseconds that the switch would take.
fn microseconds(ms: f64) -> anyhow::Result<u64> {
    ensure!((0.0..=60_000.0).contains(&ms), "{ms} ms: a delay is 0 to 60000 ms");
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
