//! The CPU times of servers, nodes and proxies, in microseconds.

use std::collections::BTreeMap;

use anyhow::Context as _;

use crate::ffi;
use crate::process::Stat;

/// The unit of CPU times in /proc/PID/stat.
const TICK_US: f64 = 10_000.0;

/// The CPU times of a system since its start.
pub(super) struct Sample {
    /// Each replica's server and node.
    replicas: Vec<(Server, f64)>,
    proxy: f64,
}

impl Sample {
    /// Servers without nodes.
    pub(super) fn of_servers(pids: impl Iterator<Item = u32>) -> anyhow::Result<Self> {
        let alone = |pid| Ok((Server { running: [(pid, own_us(pid)?)].into(), reaped: 0.0 }, 0.0));
        Ok(Self { replicas: pids.map(alone).collect::<anyhow::Result<_>>()?, proxy: 0.0 })
    }

    /// All descendants of a node count as its server, including those that have exited.
    pub(super) fn of_cluster(
        nodes: impl Iterator<Item = u32>,
        proxy: Option<u32>,
    ) -> anyhow::Result<Self> {
        let all: Vec<Stat> = Stat::all()?.collect();
        let replicas = nodes.map(|node| {
            let mut server = Server::default();
            server.add_descendants(&all, node);
            Ok((server, own_us(node)?))
        });
        let proxy = proxy.map_or(Ok(0.0), own_us)?;
        Ok(Self { replicas: replicas.collect::<anyhow::Result<_>>()?, proxy })
    }

    pub(super) fn per_request(&self, before: &Self, requests: u64) -> Times {
        let each = |time: f64| time / requests as f64;
        let pairs = self.replicas.iter().zip(&before.replicas);
        let replicas = pairs.map(|((server, node), (server_before, node_before))| {
            [server.since(server_before), node - node_before].map(each)
        });
        Times { replicas: replicas.collect(), proxy: each(self.proxy - before.proxy) }
    }
}

#[derive(Default)]
struct Server {
    /// The time of each process, by its ID.
    running: BTreeMap<u32, f64>,
    /// The time of the processes that have exited. The kernel rounds it down to ticks.
    reaped: f64,
}

impl Server {
    fn add_descendants(&mut self, all: &[Stat], ancestor: u32) {
        for process in all {
            let pid = process.identity.pid;
            if pid == ancestor {
                self.reaped += process.reaped as f64 * TICK_US;
            } else if process.parent == ancestor {
                self.running.extend(own_us(pid).map(|time| (pid, time)));
                self.add_descendants(all, pid);
            }
        }
    }

    /// Compares each process with itself, because the total can fall when one exits, as after a checkpoint.
    fn since(&self, before: &Self) -> f64 {
        let used = |(pid, time): (&u32, &f64)| time - before.running.get(pid).unwrap_or(&0.0);
        let exited = before.running.iter().filter(|(pid, _)| !self.running.contains_key(pid));
        let counted = before.reaped + exited.map(|(_, time)| time).sum::<f64>();
        self.running.iter().map(used).sum::<f64>() + (self.reaped - counted).max(0.0)
    }
}

/// A process and its descendants.
pub(super) fn family(ancestor: u32) -> anyhow::Result<Vec<u32>> {
    let mut server = Server::default();
    server.add_descendants(&Stat::all()?.collect::<Vec<_>>(), ancestor);
    Ok([ancestor].into_iter().chain(server.running.into_keys()).collect())
}

fn own_us(pid: u32) -> anyhow::Result<f64> {
    Ok(ffi::cpu_time(pid).context("a process has exited")?.as_secs_f64() * 1e6)
}

/// CPU times per request.
pub(super) struct Times {
    /// Each replica's server and node.
    pub(super) replicas: Vec<[f64; 2]>,
    pub(super) proxy: f64,
}

impl Times {
    /// The times of an average server, of an average node, and of the proxy.
    pub(super) fn means(&self) -> [f64; 3] {
        let sum = |at: usize| self.replicas.iter().map(|times| times[at]).sum::<f64>();
        let count = self.replicas.len() as f64;
        [sum(0) / count, sum(1) / count, self.proxy]
    }

    /// The times of the server and the node of the replica that needs the most.
    pub(super) fn of_busiest_replica(&self) -> [f64; 2] {
        let total = |[server, node]: &[f64; 2]| server + node;
        let busiest = self.replicas.iter().max_by(|one, other| total(one).total_cmp(&total(other)));
        busiest.copied().unwrap_or_default()
    }

    /// The time of the busiest machine, if each replica and the proxy had its own.
    pub(super) fn of_busiest(&self) -> f64 {
        self.replicas.iter().map(|[server, node]| server + node).fold(self.proxy, f64::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_exits_does_not_hide_the_time_of_the_others() {
        let before = Server { running: [(1, 50_000.0), (2, 19_000.0)].into(), reaped: 0.0 };
        // The exited process's time is missing, is rounded down, or has grown.
        for (reaped, expected) in [(0.0, 2_500.0), (10_000.0, 2_500.0), (30_000.0, 13_500.0)] {
            let after = Server { running: [(1, 52_000.0), (3, 500.0)].into(), reaped };
            assert!((after.since(&before) - expected).abs() < 1.0, "{reaped}");
        }
    }
}
