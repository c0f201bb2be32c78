//! `bench-redis`: compares the `redis` service with standalone Redis and Redis with `WAIT 1`, then runs large reads
//! and YCSB-E.

use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use lancet_rs::closed_loop::ClosedLoop;
use serde::Serialize;
use stdio::eprintln;

use super::System;
use super::beside::{KEYS, Members};
use super::target::{KV, Measured, Target, medians};
use crate::cli;
use crate::cluster::Plan;
use crate::disks::Disks;
use crate::redis::Client;

/// The connections for YCSB-E. They are enough to saturate seven nodes.
const SCANNERS: u16 = 256;

/// The connections that read a large value.
const READERS: u16 = 50;

/// The name of Redis with two replicas.
const WAITING: &str = "WAIT 1";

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
    /// For YCSB-E, limit each member and the standalone Redis to this percentage of a core (10 to 100), and also measure
    /// the service kv. Choose it so that all members, the proxy and the load fit on this machine. Needs root.
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(10..=100))]
    cpu_quota: Option<u32>,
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
    connections: u16,
    pipeline: u16,
    rate: f64,
    p50_us: f64,
    p99_us: f64,
    /// CPU time per operation of each member's server, of each node, and of the proxy.
    servers_us: Vec<f64>,
    nodes_us: Vec<f64>,
    door_us: f64,
}

impl Arguments {
    /// Returns one row per target.
    fn rows(
        &self,
        (workload, connections, pipeline): (&'static str, u16, u16),
        targets: &[&Target],
        load: impl Fn(&Target) -> anyhow::Result<ClosedLoop>,
    ) -> anyhow::Result<Vec<Row>> {
        let each = |time: f64| (time * 1e3 / f64::from(pipeline)).round() / 1e3;
        let row = |(target, Measured { report, cpu }): (&&Target, _)| Row {
            workload,
            system: target.name,
            connections,
            pipeline,
            rate: (report.rate * f64::from(pipeline)).round(),
            p50_us: report.p50_us,
            p99_us: report.p99_us,
            servers_us: cpu.replicas.iter().map(|&[server, _]| each(server)).collect(),
            nodes_us: (cpu.replicas.iter().map(|&[_, node]| each(node)))
                .filter(|_| target.is_replicated())
                .collect(),
            door_us: each(cpu.proxy),
        };
        let measured = medians(targets, (self.rounds, self.seconds), load)?;
        Ok(targets.iter().zip(measured).map(row).collect())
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
    let mut alone = Target::redis("alone", Members::redis_alone(synced)?);
    let waiting = Target::redis(WAITING, Members::start(System::Redis, synced)?);
    let ours = Target::replicated("hovercraft", plan)?;
    for &pipeline in &arguments.pipeline {
        for &connections in &arguments.connections {
            eprintln!("SET, {connections} connections, pipeline depth {pipeline}");
            let sets = |target: &Target| {
                let wait = if target.name == WAITING { "--wait 1" } else { "" };
                let options = format!("--keys {KEYS} --reads 0 {wait}");
                Ok(target.load(&options, connections, 24)?.pipelined(pipeline))
            };
            let targets = [&alone, &waiting, &ours];
            rows.extend(arguments.rows(("SET", connections, pipeline), &targets, sets)?);
        }
    }
    if let bytes @ 1.. = arguments.read_bytes {
        eprintln!("GET of {bytes} bytes");
        let gets = |target: &Target| target.load("--keys 1 --reads 1 --preload", READERS, bytes);
        rows.extend(arguments.rows(("GET", READERS, 1), &[&alone, &ours], gets)?);
    }
    [waiting, ours].into_iter().try_for_each(Target::stop)?;
    alone.cpu_quota = arguments.cpu_quota;
    for &nodes in &arguments.ycsb_nodes {
        let with_kv = arguments.cpu_quota.map(|_| (KV, KV));
        for (name, service) in [("hovercraft", plan.service.as_str())].into_iter().chain(with_kv) {
            eprintln!("YCSB-E, {nodes} nodes, service {service}");
            let mut plan = Plan { nodes, service: service.to_owned(), ..plan.clone() };
            if arguments.cpu_quota.is_some() && arguments.cluster.idle.is_none() {
                // `auto` would choose this too, but the nodes get their quota only after they have started.
                "sleep".clone_into(&mut plan.idle);
            }
            let mut ours = Target::replicated(name, &plan)?;
            ours.cpu_quota = arguments.cpu_quota;
            // The machine's speed varies, so the standalone server alternates with each cluster.
            rows.extend(arguments.rows(("YCSB-E", SCANNERS, 1), &[&alone, &ours], scans)?);
            ours.stop()?;
        }
    }
    if let Some(file) = &arguments.json {
        let lines = rows.iter().map(serde_json::to_string).collect::<Result<Vec<_>, _>>()?;
        std::fs::write(file, format!("[\n{}\n]\n", lines.join(",\n")))
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(table(&rows))
}

fn scans(target: &Target) -> anyhow::Result<ClosedLoop> {
    if target.name != KV {
        Client::to(target.address)?.ask(&["flushall"])?;
    }
    target.load("--workload ycsb-e --keys 10000 --scan-max 10 --preload", SCANNERS, 1_000)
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
