//! The coordinator's options, and how it divides the load among agents.

use core::fmt;
use core::str::FromStr;
use std::path::PathBuf;

use anyhow::ensure;
use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};

use super::message::Share;
use crate::cli::{Arguments, RATE_MAX, parse_rate};
use crate::help;
use crate::pace::Pace;

/// The default rate of the latency agents: this share of the load, up to this many requests per second.
const LATENCY_SHARE: f64 = 0.1;
const LATENCY_RATE_MAX: f64 = 10_000.0;

// A doc comment here would replace the program's description in the help.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Agents {
    /// Send the load from the `lancet agent` at this address instead of from here. Repeat the option for each agent.
    /// ROLE is `symmetric` (the default: sends load and measures it), `throughput` (its latencies are ignored) or
    /// `latency` (sends little, and measures it).
    #[arg(
        long = "agent",
        value_name = "[ROLE@]HOST:PORT",
        requires = "key_file",
        conflicts_with_all = ["history", "from"],
        help_heading = help::AGENTS
    )]
    pub(crate) list: Vec<Member>,
    /// The key that the agents were started with.
    #[arg(long, value_name = "FILE", requires = "list", help_heading = help::AGENTS)]
    pub(crate) key_file: Option<PathBuf>,
    /// The rate of all latency agents together, at most half of the load. Default: a tenth of the load, and at most 10k.
    #[arg(long, value_name = "PER_SECOND", value_parser = parse_rate, requires = "list")]
    #[arg(help_heading = help::AGENTS)]
    pub(crate) latency_rate: Option<f64>,
}

/// An agent, as the command line names it.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) role: Role,
    pub(crate) address: String,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Role {
    Symmetric,
    Throughput,
    Latency,
}

impl FromStr for Member {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (role, address) = text.split_once('@').unwrap_or(("symmetric", text));
        let role = Role::from_str(role, false);
        let role = role.map_err(|_| "the role must be symmetric, throughput or latency")?;
        Ok(Self { role, address: address.to_owned() })
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Symmetric => "symmetric",
            Self::Throughput => "throughput",
            Self::Latency => "latency",
        })
    }
}

impl Agents {
    /// Checks that the roles fit each other and the load.
    pub(crate) fn check(&self, arguments: &Arguments) -> anyhow::Result<()> {
        let count = |role| self.list.iter().filter(|member| member.role == role).count();
        if self.list.is_empty() {
            return Ok(());
        }
        ensure!(
            arguments.dpdk.is_none() && arguments.xdp.is_none(),
            "a coordinator sends no load: give --dpdk or --xdp to the agents"
        );
        ensure!(
            count(Role::Throughput) < self.list.len(),
            "no agent measures latency: add a latency or symmetric agent"
        );
        ensure!(
            count(Role::Latency) == 0 || arguments.open.is_none(),
            "a latency agent needs an open loop: use --rate, or make the agent symmetric"
        );
        if let Some(rate) = self.latency_rate {
            ensure!(
                rate > 0.0 && rate <= RATE_MAX,
                "--latency-rate must be above 0 and at most {RATE_MAX:e}"
            );
            ensure!(
                (1..self.list.len()).contains(&count(Role::Latency)),
                "--latency-rate needs a latency agent and another agent"
            );
        }
        Ok(())
    }

    /// Divides the load among the agents, in proportion to their `threads`.
    pub(super) fn shares(&self, pace: Pace, threads: &[u32]) -> anyhow::Result<Vec<Share>> {
        let all: u32 = threads.iter().sum();
        let rate = match pace {
            Pace::Open(schedule) => schedule.rate,
            Pace::Closed { open, .. } => {
                ensure!(
                    open >= all,
                    "--open {open}: must be at least {all}, the number of the agents' threads"
                );
                let mut left = open % all;
                let share = |&threads: &u32| {
                    let extra = left.min(threads);
                    left -= extra;
                    Share::Open(open / all * threads + extra)
                };
                return Ok(threads.iter().map(share).collect());
            }
        };
        let agents = || self.list.iter().map(|it| it.role == Role::Latency).zip(threads);
        let probing: u32 = agents().filter(|it| it.0).map(|it| it.1).sum();
        let probes = match self.latency_rate {
            _ if probing == 0 => 0.0,
            _ if probing == all => rate,
            Some(probes) => probes.min(rate / 2.0),
            None => (rate * LATENCY_SHARE).min(LATENCY_RATE_MAX),
        };
        let share = |(is_probing, &threads): (bool, &u32)| {
            let (rate, among) =
                if is_probing { (probes, probing) } else { (rate - probes, all - probing) };
            Share::Rate(rate * f64::from(threads) / f64::from(among))
        };
        Ok(agents().map(share).collect())
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::arrivals::{Gaps, Schedule};

    fn shares(roles: &str, latency_rate: Option<f64>, pace: Pace, threads: &[u32]) -> Vec<Share> {
        let list = roles.split(' ').map(|role| format!("{role}@a:1").parse().unwrap()).collect();
        Agents { list, key_file: None, latency_rate }.shares(pace, threads).unwrap()
    }

    #[test]
    fn the_shares_add_up_to_the_load() {
        let duration = Duration::from_secs(1);
        let open =
            |rate| Pace::Open(Schedule { gaps: Gaps::Fixed, rate, duration, seed: 0, threads: 1 });
        let rates = |rates: &[f64]| rates.iter().map(|&it| Share::Rate(it)).collect::<Vec<_>>();
        let three = "throughput latency symmetric";
        assert_eq!(shares(three, None, open(1e3), &[2, 4, 1]), rates(&[600.0, 100.0, 300.0]));
        assert_eq!(shares(three, None, open(1e6), &[1, 1, 1]), rates(&[495e3, 1e4, 495e3]));
        assert_eq!(
            shares(three, Some(900.0), open(1e3), &[1, 1, 1]),
            rates(&[250.0, 500.0, 250.0])
        );
        assert_eq!(shares("latency latency", None, open(1e3), &[1, 3]), rates(&[250.0, 750.0]));
        let closed = Pace::Closed { open: 14, threads: 1, duration };
        assert_eq!(shares("symmetric throughput", None, closed, &[2, 3]), [6, 8].map(Share::Open));
    }
}
