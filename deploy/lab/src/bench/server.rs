//! `bench-server`: compares a replicated memcached with the plain one and with the `redis` service.

use std::fmt::Write as _;

use anyhow::ensure;
use stdio::eprintln;

use super::target::{Measured, Target, medians};
use crate::cluster::Plan;
use crate::floor::FloorReport;
use crate::{cli, memcached, redis};

#[cfg(feature = "checkpoint-bench")]
mod pause;
mod postgresql;
mod ratios;

/// Each request's name, and its options for `lancet`. Every read is a hit.
const WORKLOADS: [(&str, &str); 2] =
    [("set", "--keys 10000 --reads 0"), ("get", "--keys 10000 --reads 1 --preload")];

const VALUE_BYTES: u32 = 24;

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
    /// Instead compare the CPU time of these servers, plain and in the cluster that `hovercraft-ctl init` writes.
    #[arg(long, value_name = "SERVER,…", value_delimiter = ',')]
    init: Vec<ratios::Server>,
}

impl Arguments {
    fn table(&self, systems: &[&Target]) -> anyhow::Result<String> {
        let mut text = "request  connections  system             requests/s   p50 us   p99 us  CPU us: server    node   proxy  computed/s\n".to_owned();
        for (name, workload) in WORKLOADS {
            for &connections in &self.connections {
                eprintln!("{name}, {connections} connections");
                let load = |system: &Target| system.load(workload, connections, VALUE_BYTES);
                let rows = medians(systems, (self.rounds, self.seconds), load)?;
                for (system, Measured { report, cpu }) in systems.iter().zip(rows) {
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
    if !arguments.init.is_empty() {
        return ratios::table(arguments, &plan.node_program);
    }
    ensure!(
        arguments.checkpoint == 0 || cfg!(feature = "checkpoint-bench"),
        "this program was built without the Cargo feature `checkpoint-bench`. Give --checkpoint 0"
    );
    let [later, before] = memcached::SERVICES;
    let mut systems = vec![Target::memcached()?];
    let clusters =
        [("check: later", later), ("check: before", before), ("redis service", redis::SERVICE)];
    for (number, (name, service)) in clusters.into_iter().enumerate() {
        let (lab, service) = (format!("{}-{number}", plan.name), service.to_owned());
        systems.push(Target::replicated(name, &Plan { name: lab, service, ..plan.clone() })?);
    }
    let text = arguments.table(&Vec::from_iter(&systems))?;
    systems.into_iter().try_for_each(Target::stop)?;
    #[cfg(feature = "checkpoint-bench")]
    if arguments.checkpoint > 0 {
        eprintln!("checkpoints");
        return Ok(text + &pause::measure(arguments.checkpoint, arguments.rounds)?);
    }
    Ok(text)
}
