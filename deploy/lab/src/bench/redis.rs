//! `bench-redis`: compares the `redis` service with standalone Redis and Redis with `WAIT 1`, then runs large reads
//! and YCSB-E.
//!
//! One client thread runs a closed loop on loopback. The systems alternate within each round, and the round with the
//! median throughput is reported. YCSB-E runs on clusters of several sizes.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::Serialize;
use stdio::eprintln;

use super::System;
use super::beside::Members;
use crate::cluster::{Lab, Plan};
use crate::disks::Disks;
use crate::redis::{DOOR, Door, server_of};
use crate::run::ELECTION;
use crate::{cli, ffi};

pub(super) mod client;
mod work;

use work::Work;

/// The connections for YCSB-E. They are enough to saturate seven nodes.
const SCANNERS: usize = 256;

/// The connections that read a large value.
const READERS: usize = 50;

/// The options of `bench-redis`.
#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// The cluster to start.
    #[command(flatten)]
    pub cluster: cli::Cluster,
    /// Numbers of writing connections to measure.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 64, 256], value_parser = clap::value_parser!(u16).range(1..=900))]
    connections: Vec<u16>,
    /// Pipeline depths to measure, as with `redis-benchmark -P`. Redis with replicas gets one WAIT per pipeline.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16], value_parser = clap::value_parser!(u16).range(1..=1_024))]
    pipeline: Vec<u16>,
    /// Size of the value that 50 connections read. 0 skips that workload.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(..=10_000_000))]
    read_bytes: u32,
    /// Cluster sizes for YCSB-E. Give no value to skip it.
    #[arg(long, value_delimiter = ',', num_args = 0..=1, default_values_t = [1, 3, 5, 7], value_parser = clap::value_parser!(u8).range(1..=9))]
    ycsb_nodes: Vec<u8>,
    /// Rounds per row.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Duration of a round.
    #[arg(long, default_value_t = 1.0, value_parser = cli::parse::seconds)]
    seconds: f64,
    /// Also write the rows to this file as JSON, for `cargo xtask load --redis FILE`.
    #[arg(long)]
    json: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct Row {
    workload: &'static str,
    system: &'static str,
    connections: usize,
    pipeline: usize,
    rate: f64,
    p50_us: f64,
    p99_us: f64,
    /// CPU time per operation of each member's server, of each node, and of the proxy.
    servers_us: Vec<f64>,
    nodes_us: Vec<f64>,
    door_us: f64,
}

/// A running system under test.
struct Target {
    name: &'static str,
    address: SocketAddr,
    /// The PIDs of servers, nodes and proxies.
    processes: [Vec<u32>; 3],
}

impl Target {
    fn of(name: &'static str, members: &Members) -> anyhow::Result<Self> {
        let servers = members.identities()?.iter().map(|server| server.pid).collect();
        Ok(Self {
            name,
            address: members.leader.into(),
            processes: [servers, Vec::new(), Vec::new()],
        })
    }

    /// Runs a HovercRaft cluster for the duration of `measure`.
    fn ours<T>(plan: &Plan, measure: impl FnOnce(&Self) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let mut lab = Lab::up(plan, &mut |line| eprintln!("{line}"))?;
        lab.wait_for_leader(ELECTION, &|| ffi::caught().is_some())?;
        let door = Door::start(
            &plan.lab_program.with_file_name(DOOR),
            &lab.view.path.join("cluster.ron"),
        )?;
        let nodes = lab.view.state.nodes.iter().map(|(_, node)| *node);
        let servers =
            nodes.clone().map(|node| Ok(server_of(node)?.pid)).collect::<anyhow::Result<_>>()?;
        let processes = [servers, nodes.map(|node| node.pid).collect(), vec![door.pid()]];
        let measured = measure(&Self { name: "hovercraft", address: door.address, processes });
        drop(door);
        lab.down().and(measured)
    }

    fn measure(
        &self,
        work: &mut Work,
        connections: usize,
        length: Duration,
    ) -> anyhow::Result<Row> {
        ensure!(ffi::caught().is_none(), "interrupted");
        let times = || {
            self.processes
                .concat()
                .into_iter()
                .map(ffi::cpu_time)
                .collect::<Result<Vec<_>, _>>()
                .context("a server has exited")
        };
        let mut clients = client::Clients::connect(self.address, connections)?;
        clients.load(&mut |out| work.next(out), super::WARM)?;
        let before = times()?;
        let report = clients.load(&mut |out| work.next(out), length)?;
        let (pipeline, after) = (work.pipeline(), times()?);
        let operations = (report.answered * pipeline as u64) as f64;
        let mut each = after.into_iter().zip(before).map(|(after, before)| {
            (after.saturating_sub(before).as_secs_f64() * 1e9 / operations).round() / 1e3
        });
        let [servers_us, nodes_us, door] = [0, 1, 2]
            .map(|kind| each.by_ref().take(self.processes[kind].len()).collect::<Vec<_>>());
        Ok(Row {
            workload: work.name(),
            system: self.name,
            connections,
            pipeline,
            rate: (report.rate * pipeline as f64).round(),
            p50_us: report.p50_us,
            p99_us: report.p99_us,
            servers_us,
            nodes_us,
            door_us: door.first().copied().unwrap_or(0.0),
        })
    }
}

impl Arguments {
    /// Returns one row per system.
    fn medians(
        &self,
        turns: &mut [(&Target, Work)],
        connections: usize,
    ) -> anyhow::Result<Vec<Row>> {
        let mut all: Vec<Vec<Row>> = turns.iter().map(|_| Vec::new()).collect();
        for _ in 0..self.rounds {
            for ((target, work), rows) in turns.iter_mut().zip(&mut all) {
                rows.push(
                    target
                        .measure(work, connections, Duration::from_secs_f64(self.seconds))
                        .context(target.name)?,
                );
                rows.sort_by(|one, other| one.rate.total_cmp(&other.rate));
            }
        }
        Ok(all.into_iter().map(|mut rows| rows.swap_remove(rows.len() / 2)).collect())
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
        "bench-redis uses loopback: omit --wire and --faults"
    );
    stdio::can_write(&arguments.json)?;
    let (synced, mut rows) = (plan.disks != Disks::None, Vec::new());
    let (one, three) = (Members::redis_alone(synced)?, Members::start(System::Redis, synced)?);
    let (alone, waiting) = (Target::of("alone", &one)?, Target::of("WAIT 1", &three)?);
    Target::ours(plan, |ours| {
        for &pipeline in &arguments.pipeline {
            for &connections in &arguments.connections {
                eprintln!("SET, {connections} connections, pipeline depth {pipeline}");
                let mut turns = [(&alone, false), (&waiting, true), (ours, false)]
                    .map(|(target, waits)| (target, Work::sets(pipeline.into(), waits)));
                rows.extend(arguments.medians(&mut turns, connections.into())?);
            }
        }
        if let bytes @ 1.. = arguments.read_bytes as usize {
            eprintln!("GET of {bytes} bytes");
            let works = (Work::gets(alone.address, bytes)?, Work::gets(ours.address, bytes)?);
            rows.extend(arguments.medians(&mut [(&alone, works.0), (ours, works.1)], READERS)?);
        }
        Ok(())
    })?;
    drop(three);
    // The machine's speed varies, so the standalone server alternates with each cluster.
    let scans = |ours: &Target| {
        let mut turns = [(&alone, Work::ycsb(alone.address)?), (ours, Work::ycsb(ours.address)?)];
        arguments.medians(&mut turns, SCANNERS)
    };
    for &nodes in &arguments.ycsb_nodes {
        eprintln!("YCSB-E, {nodes} nodes");
        rows.extend(Target::ours(&Plan { nodes, ..plan.clone() }, scans)?);
    }
    if let Some(file) = &arguments.json {
        let lines = rows.iter().map(serde_json::to_string).collect::<Result<Vec<_>, _>>()?;
        std::fs::write(file, format!("[\n{}\n]\n", lines.join(",\n")))
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(table(&rows))
}

fn table(rows: &[Row]) -> String {
    let mut text = "workload  system      members  connections  pipeline      ops/s   p50 us   p99 us  CPU us/op: all  servers    nodes     door\n".to_owned();
    for Row {
        workload,
        system,
        connections,
        pipeline,
        rate,
        p50_us,
        p99_us,
        servers_us,
        nodes_us,
        door_us,
    } in rows
    {
        let [servers, nodes] =
            [servers_us, nodes_us].map(|times| times.iter().fold(0.0, |sum, time| sum + time));
        let (members, all) = (servers_us.len(), servers + nodes + door_us);
        let _ = writeln!(
            text,
            "{workload:9} {system:11} {members:7} {connections:12} {pipeline:9} {rate:10.0} {p50_us:8.0} {p99_us:8.0} {all:15.2} {servers:8.2} {nodes:8.2} {door_us:8.2}"
        );
    }
    text
}
