//! `bench-server --init`: the CPU time of the busiest member, as a multiple of the plain server's.

use std::fmt::Write as _;
use std::path::Path;

use stdio::eprintln;

use super::postgresql::{self, Pair};
use super::{Arguments, VALUE_BYTES, WORKLOADS};
use crate::bench::cpu::Times;
use crate::bench::target::{Target, medians};

const HEADER: &str = "workload        connections    plain/s  cluster/s  CPU us: plain   server     node    proxy  ratio\n";

const FOOTER: &str = "\nCPU times are per request or transaction. Those of the server and the node are the busiest member's.\n\
                      ratio is their sum, divided by the plain server's time.\n";

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum Server {
    Memcached,
    Postgresql,
}

/// One round on one system.
pub(super) struct Cost {
    pub(super) rate: f64,
    pub(super) cpu: Times,
}

pub(super) fn table(arguments: &Arguments, node_program: &Path) -> anyhow::Result<String> {
    let mut text = HEADER.to_owned();
    for server in &arguments.init {
        match server {
            Server::Memcached => add_memcached(&mut text, arguments, node_program)?,
            Server::Postgresql => add_postgresql(&mut text, arguments, node_program)?,
        }
    }
    Ok(text + FOOTER)
}

fn add_memcached(
    text: &mut String,
    arguments: &Arguments,
    node_program: &Path,
) -> anyhow::Result<()> {
    let (plain, cluster) = (Target::memcached()?, Target::memcached_on_init(node_program)?);
    for (name, workload) in WORKLOADS {
        for &connections in &arguments.connections {
            eprintln!("memcached {name}, {connections} connections");
            let load = |system: &Target| system.load(workload, connections, VALUE_BYTES);
            let rows = medians(&[&plain, &cluster], (arguments.rounds, arguments.seconds), load)?;
            let costs = rows.into_iter().map(|row| Cost { rate: row.report.rate, cpu: row.cpu });
            let costs = Vec::from_iter(costs);
            add_row(text, &format!("memcached {name}"), connections, &costs[0], &costs[1]);
        }
    }
    Ok(())
}

fn add_postgresql(
    text: &mut String,
    arguments: &Arguments,
    node_program: &Path,
) -> anyhow::Result<()> {
    let pair = Pair::start(node_program)?;
    for (name, script) in postgresql::WORKLOADS {
        for &connections in &arguments.connections {
            eprintln!("pgbench {name}, {connections} connections");
            let (mut plain, mut cluster) = (Vec::new(), Vec::new());
            for _ in 0..arguments.rounds {
                plain.push(pair.measure_plain(script, connections, arguments.seconds)?);
                cluster.push(pair.measure_cluster(script, connections, arguments.seconds)?);
            }
            add_row(
                text,
                &format!("pgbench {name}"),
                connections,
                &median(plain),
                &median(cluster),
            );
        }
    }
    Ok(())
}

/// The round with the median throughput.
fn median(mut rounds: Vec<Cost>) -> Cost {
    rounds.sort_by(|one, other| one.rate.total_cmp(&other.rate));
    rounds.swap_remove(rounds.len() / 2)
}

fn add_row(text: &mut String, name: &str, connections: u16, plain: &Cost, cluster: &Cost) {
    let (alone, [server, node]) = (plain.cpu.of_busiest(), cluster.cpu.of_busiest_replica());
    let (proxy, ratio) = (cluster.cpu.proxy, (server + node) / alone);
    let _ = writeln!(
        text,
        "{name:15} {connections:11} {:10.0} {:10.0} {alone:14.1} {server:8.1} {node:8.1} {proxy:8.1} {ratio:6.2}",
        plain.rate, cluster.rate
    );
}
