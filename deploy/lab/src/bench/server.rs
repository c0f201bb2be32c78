//! `bench-server`: compares a replicated memcached with the plain one and with the `redis` service.
//!
//! One client thread runs a closed loop on loopback. The systems alternate within each round, and the round with the
//! median throughput is reported.

use std::fmt::Write as _;
use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use redis_machine::resp::put_strings;
use stdio::eprintln;

use super::WARM;
use super::redis::client::Clients;
use crate::cluster::Plan;
use crate::floor::FloorReport;
use crate::{cli, ffi, memcached, redis};

mod cpu;
mod pause;
mod systems;

use cpu::Times;
use systems::System;

/// The number of keys, which are used in rotation.
const KEYS: u32 = 10_000;

const VALUE: &str = "vvvvvvvvvvvvvvvvvvvvvvvv";

/// Compare a replicated memcached with the plain one and with the redis service. Uses loopback.
#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// The clusters to start.
    #[command(flatten)]
    pub cluster: cli::Cluster,
    /// Numbers of connections to measure. Each has one request in flight.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 4, 16, 64], value_parser = clap::value_parser!(u16).range(1..=900))]
    connections: Vec<u16>,
    /// Rounds per row.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Duration of a round.
    #[arg(long, default_value_t = 1.0, value_parser = cli::parse::seconds)]
    seconds: f64,
    /// MiB of values in the memcached whose checkpoint pause is measured. 0 skips that measurement.
    #[arg(long, value_name = "MIB", default_value_t = 1_024, value_parser = clap::value_parser!(u16).range(..=3_072))]
    checkpoint: u16,
}

#[derive(Clone, Copy, Debug)]
enum Work {
    Set,
    Get,
}

impl Work {
    /// Writes a request, and returns the number of replies that [`Clients`] must expect.
    fn encode(self, is_redis: bool, key: u32, out: &mut Vec<u8>) -> usize {
        let key = format!("k{:05}", key % KEYS);
        // Writing to a vector cannot fail.
        match (self, is_redis) {
            (Self::Set, true) => put_strings(out, &["SET", &key, VALUE]),
            (Self::Get, true) => put_strings(out, &["GET", &key]),
            (Self::Set, false) => drop(write!(out, "set {key} 0 0 {}\r\n{VALUE}\r\n", VALUE.len())),
            (Self::Get, false) => drop(write!(out, "get {key}\r\n")),
        }
        if matches!((self, is_redis), (Self::Get, false)) { 3 } else { 1 }
    }
}

struct Row {
    report: FloorReport,
    /// CPU time per request.
    cpu: Times,
}

/// Stores all keys, so that every read is a hit.
fn preload(system: &System) -> anyhow::Result<()> {
    let mut clients = Clients::connect(system.address, 1)?;
    (0..KEYS).step_by(100).try_for_each(|first| {
        let mut next = |out: &mut Vec<u8>| {
            (first..first + 100).map(|key| Work::Set.encode(system.is_redis, key, out)).sum()
        };
        clients.load(&mut next, Duration::ZERO).map(drop)
    })
}

fn measure(system: &System, work: Work, connections: u16, length: Duration) -> anyhow::Result<Row> {
    ensure!(ffi::caught().is_none(), "interrupted");
    let (mut clients, mut key) = (Clients::connect(system.address, connections.into())?, 0);
    let mut next = |out: &mut Vec<u8>| {
        key = (key + 7_919) % KEYS;
        work.encode(system.is_redis, key, out)
    };
    clients.load(&mut next, WARM)?;
    let before = system.sample()?;
    let report = clients.load(&mut next, length)?;
    Ok(Row { report, cpu: system.sample()?.per_request(&before, report.answered) })
}

impl Arguments {
    /// Returns one row per system.
    fn medians(
        &self,
        systems: &[System],
        work: Work,
        connections: u16,
    ) -> anyhow::Result<Vec<Row>> {
        let length = Duration::from_secs_f64(self.seconds);
        let mut all: Vec<Vec<Row>> = systems.iter().map(|_| Vec::new()).collect();
        for _ in 0..self.rounds {
            for (system, rows) in systems.iter().zip(&mut all) {
                rows.push(measure(system, work, connections, length).context(system.name)?);
                rows.sort_by(|one, other| one.report.rate.total_cmp(&other.report.rate));
            }
        }
        Ok(all.into_iter().map(|mut rows| rows.swap_remove(rows.len() / 2)).collect())
    }

    fn table(&self, systems: &[System]) -> anyhow::Result<String> {
        let mut text = "request  connections  system             requests/s   p50 us   p99 us  CPU us: server    node   proxy  computed/s\n".to_owned();
        systems.iter().try_for_each(|system| preload(system).context(system.name))?;
        for (work, name) in [(Work::Set, "set"), (Work::Get, "get")] {
            for &connections in &self.connections {
                eprintln!("{name}, {connections} connections");
                for (system, Row { report, cpu }) in
                    systems.iter().zip(self.medians(systems, work, connections)?)
                {
                    let FloorReport { rate, p50_us, p99_us, .. } = report;
                    let ([server, node, proxy], computed) = (cpu.means(), 1e6 / cpu.of_busiest());
                    let _ = writeln!(
                        text,
                        "{name:8} {connections:11}  {:18} {rate:10.0} {p50_us:8.0} {p99_us:8.0} {server:15.2} {node:7.2} {proxy:7.2} {computed:11.0}",
                        system.name
                    );
                }
            }
        }
        Ok(text
            + "\nCPU times are per request. Those of the server and the node are means over the replicas.\n\
               computed/s is not measured. It is what the CPU times allow with one core for each replica and one for the proxy.\n")
    }
}

/// Runs the benchmark and returns the table.
///
/// # Errors
///
/// If a system does not start, or replies with an error.
pub fn run(arguments: &Arguments, plan: &Plan) -> anyhow::Result<String> {
    ensure!(
        arguments.cluster.wire.is_none() && plan.faults.is_none(),
        "bench-server uses loopback: omit --wire and --faults"
    );
    let [later, before] = memcached::SERVICES;
    let mut systems = vec![System::plain()?];
    let clusters =
        [("check: later", later), ("check: before", before), ("redis service", redis::SERVICE)];
    for (number, (name, service)) in clusters.into_iter().enumerate() {
        let (lab, service) = (format!("{}-{number}", plan.name), service.to_owned());
        systems.push(System::replicated(name, &Plan { name: lab, service, ..plan.clone() })?);
    }
    let mut text = arguments.table(&systems)?;
    systems.into_iter().try_for_each(System::stop)?;
    if arguments.checkpoint > 0 {
        eprintln!("checkpoints");
        text += &pause::measure(arguments.checkpoint, arguments.rounds)?;
    }
    Ok(text)
}
