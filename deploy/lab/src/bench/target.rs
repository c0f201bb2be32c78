//! The Redis and memcached servers that `bench-redis` and `bench-server` compare, with and without a cluster.
//!
//! One thread of `lancet` runs a closed loop on loopback. The targets alternate within each round, and the round with the
//! median throughput is reported.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use lancet_rs::closed_loop::ClosedLoop;
use lancet_rs::report::Line;
use stdio::eprintln;

use super::WARM;
use super::beside::{Members, reserve_address};
use super::cpu::{Sample, Times, family};
use super::init_nodes::InitNodes;
use super::quota::Quota;
use super::round::with_replies;
use crate::cluster::{Lab, Plan};
use crate::floor::FloorReport;
use crate::process::Owned;
use crate::redis::{self, Door};
use crate::run::ELECTION;
use crate::wait;
use crate::{ffi, memcached};

/// The name of the key-value service.
pub(super) const KV: &str = "kv";

/// A running system under test.
pub(super) struct Target {
    pub(super) name: &'static str,
    pub(super) address: SocketAddr,
    /// The value of `lancet --protocol`.
    protocol: &'static str,
    processes: Processes,
    /// The percentage of a core that each member gets during a measurement.
    pub(super) cpu_quota: Option<u32>,
}

enum Processes {
    Memcached(Owned),
    Redis(Members),
    Replicated(Door, Box<Lab>),
    /// The cluster that `init` writes.
    Init(Door, InitNodes),
    /// A cluster of the service `kv`, which needs no proxy.
    Kv(Box<Lab>),
}

/// One round.
pub(super) struct Measured {
    pub(super) report: FloorReport,
    /// CPU time per request.
    pub(super) cpu: Times,
}

impl Target {
    /// Starts memcached with the arguments that it has in a cluster.
    pub(super) fn memcached() -> anyhow::Result<Self> {
        let (address, [program, arguments @ ..]) = (reserve_address(), memcached::COMMAND);
        let mut command = Command::new(program);
        // memcached ignores -u unless it runs as root.
        command.args(arguments).args(["-u", "root", "-l", &address.to_string()]);
        ffi::prepare(command.stdin(Stdio::null()), None, true);
        let mut server = Owned(command.spawn().context("cannot start memcached. Install it")?);
        let connected = wait::retry(ELECTION, wait::POLL, || {
            ensure!(server.0.try_wait()?.is_none(), "memcached has exited");
            Ok(TcpStream::connect(address))
        });
        connected?.with_context(|| format!("memcached does not listen at {address}"))?;
        let (address, processes) = (address.into(), Processes::Memcached(server));
        Ok(Self {
            name: "plain memcached",
            address,
            protocol: "memcached",
            processes,
            cpu_quota: None,
        })
    }

    /// Starts memcached on an image, in the cluster that `init` writes.
    pub(super) fn memcached_on_init(node_program: &Path) -> anyhow::Result<Self> {
        let port = memcached::PORT.to_string();
        let options = ["--service", memcached::SERVER, "--ports", &port, "--command"];
        let nodes = InitNodes::start(node_program, &[&options[..], &memcached::COMMAND].concat())?;
        let proxy = nodes.start_server(&["--program", memcached::COMMAND[0]], None)?;
        let (address, processes) = (proxy.address, Processes::Init(proxy, nodes));
        Ok(Self { name: "init", address, protocol: "memcached", processes, cpu_quota: None })
    }

    pub(super) fn redis(name: &'static str, members: Members) -> Self {
        let (address, processes) = (members.leader.into(), Processes::Redis(members));
        Self { name, address, protocol: "resp", processes, cpu_quota: None }
    }

    /// Starts a cluster, and its proxy if the service has one.
    pub(super) fn replicated(name: &'static str, plan: &Plan) -> anyhow::Result<Self> {
        let mut lab = Lab::up(plan, &mut |line| eprintln!("{line}"))?;
        lab.wait_for_leader(ELECTION, &wait::interrupted)?;
        let config = lab.view.path.join("cluster.ron");
        let program = |name| plan.lab_program.with_file_name(name);
        if plan.service == KV {
            let (address, processes) =
                (lab.view.group().members[0].data, Processes::Kv(Box::new(lab)));
            return Ok(Self { name, address, protocol: "r2p2", processes, cpu_quota: None });
        }
        let (protocol, proxy) = if plan.service == redis::SERVICE {
            ("resp", Door::start(&program(redis::DOOR), &config)?)
        } else {
            ("memcached", memcached::start_proxy(&program(memcached::PROXY), &config)?)
        };
        let (address, processes) = (proxy.address, Processes::Replicated(proxy, Box::new(lab)));
        Ok(Self { name, address, protocol, processes, cpu_quota: None })
    }

    pub(super) fn stop(self) -> anyhow::Result<()> {
        match self.processes {
            Processes::Replicated(proxy, lab) => {
                drop(proxy);
                lab.down()
            }
            Processes::Kv(lab) => lab.down(),
            Processes::Memcached(_) | Processes::Redis(_) | Processes::Init(..) => Ok(()),
        }
    }

    pub(super) fn is_replicated(&self) -> bool {
        matches!(self.processes, Processes::Replicated(..) | Processes::Init(..) | Processes::Kv(_))
    }

    /// A load on this target. `workload` has options of `lancet`.
    pub(super) fn load(
        &self,
        workload: &str,
        connections: u16,
        value: u32,
    ) -> anyhow::Result<ClosedLoop> {
        let target = match &self.processes {
            Processes::Kv(lab) => {
                format!("--read-index --config {}", lab.view.path.join("cluster.ron").display())
            }
            _ => format!("--protocol {} --server {}", self.protocol, self.address),
        };
        ClosedLoop::new(&format!("{target} {workload}"), connections.into(), value)
    }

    /// The process ID of each server or node.
    fn members(&self) -> anyhow::Result<Vec<u32>> {
        Ok(match &self.processes {
            Processes::Memcached(server) => vec![server.0.id()],
            Processes::Redis(all) => all.identities()?.iter().map(|it| it.pid).collect(),
            Processes::Init(_, nodes) => nodes.pids().collect(),
            Processes::Replicated(_, lab) | Processes::Kv(lab) => {
                lab.view.state.nodes.iter().map(|(_, node)| node.pid).collect()
            }
        })
    }

    /// Reads the CPU times so far.
    fn sample(&self) -> anyhow::Result<Sample> {
        let members = self.members()?.into_iter();
        match &self.processes {
            Processes::Memcached(_) | Processes::Redis(_) => Sample::of_servers(members),
            Processes::Replicated(proxy, _) | Processes::Init(proxy, _) => {
                Sample::of_cluster(members, Some(proxy.pid()))
            }
            Processes::Kv(_) => Sample::of_cluster(members, None),
        }
    }

    /// Runs a load. The quota applies from the first sample on, so that it does not slow the preloading.
    fn run(&self, load: &ClosedLoop, length: Duration) -> anyhow::Result<(Line, [Sample; 2])> {
        let mut quotas = Vec::new();
        load.run(WARM, length, || {
            if let Some(percent) = self.cpu_quota.filter(|_| quotas.is_empty()) {
                for member in self.members()? {
                    quotas.push(Quota::new(percent, &family(member)?)?);
                }
            }
            self.sample()
        })
    }
}

/// Returns the median round of each target. `load` prepares a round.
pub(super) fn medians(
    targets: &[&Target],
    (rounds, seconds): (u16, f64),
    load: impl Fn(&Target) -> anyhow::Result<ClosedLoop>,
) -> anyhow::Result<Vec<Measured>> {
    let mut all: Vec<Vec<Measured>> = targets.iter().map(|_| Vec::new()).collect();
    for _ in 0..rounds {
        for (target, rounds) in targets.iter().zip(&mut all) {
            wait::check_interrupt()?;
            let measure = |length| target.run(&load(target)?, length);
            let run =
                with_replies(Duration::from_secs_f64(seconds), measure, |it| it.0.answered > 0);
            // Ctrl-C also ends the servers, so the load's error would be misleading.
            wait::check_interrupt()?;
            let (line, [before, after]) = run.context(target.name)?;
            let cpu = after.per_request(&before, line.answered);
            rounds.push(Measured { report: FloorReport::of(&line), cpu });
            rounds.sort_by(|one, other| one.report.rate.total_cmp(&other.report.rate));
        }
    }
    Ok(all.into_iter().map(|mut rounds| rounds.swap_remove(rounds.len() / 2)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The client misses a round of a nanosecond, as a stalled one misses a longer round.
    #[test]
    fn b4_a_round_that_the_client_misses_is_not_reported() {
        testing::needs!("memcached");
        let load = |target: &Target| target.load("--keys 10 --reads 0", 1, 8);
        let rows = medians(&[&Target::memcached().unwrap()], (1, 1e-9), load).unwrap();
        let Measured { report, cpu } = &rows[0];
        assert!(report.rate > 0.0 && report.p50_us > 0.0, "{report:?}");
        assert!(cpu.of_busiest().is_finite());
    }
}
