//! `hovercraft-bench`: measures the CPU cost of an ordered operation.
//!
//! One thread steps a client and 3 to 9 complete nodes (replica, application side, service) over an in-memory
//! network. CPU time and instruction counts therefore exclude the kernel, waiting and cross-core traffic. The leader's
//! share is measured by replaying its received packets to a copy of it. With `--wire inproc` (feature `dpdk`), all
//! packets pass through the DPDK queues, network stack and ports of real nodes, connected by an in-process link that
//! copies frames.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

#[cfg(feature = "dpdk")]
mod cables;
mod clients;
mod costs;
#[cfg(feature = "dpdk")]
mod engines;
mod machine;
mod measurement;
mod network;
mod ports;
mod reference;
mod report;
mod rings;
mod services;
mod setup;
mod shape;
mod stages;
mod switch;
mod tape;
mod world;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use clap::Parser;

use measure::callgrind;
use measurement::{Counted, Effort};
use services::ServiceName;
use shape::{Mode, REPLY_MIN, REQUEST_MIN, Replier, Shape, Wire};
use stdio::eprintln;

/// Measures CPU time and instructions per ordered operation, from request to reply, in one thread. Prints a row for
/// each combination of the listed values.
#[derive(Debug, Parser)]
#[command(version)]
struct Options {
    /// Replication mode. hovercraft++ adds an aggregator between the nodes, and needs the in-memory network.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "raft,hovercraft,hovercraft++",
        default_value_if("wire", "inproc", "raft,hovercraft"),
        default_value_if("wire", "rdma", "raft,hovercraft")
    )]
    mode: Vec<Mode>,
    /// Number of nodes.
    #[arg(long, value_delimiter = ',', default_value = "3,5,7,9", value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: Vec<u8>,
    /// Request size in bytes, at least 24 (the service's header).
    #[arg(long, value_delimiter = ',', default_value = "24,64,512")]
    request: Vec<usize>,
    /// Reply size in bytes, at least 8 (the service's header).
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "8,6000",
        default_value_if("service", "kv", "8")
    )]
    reply: Vec<usize>,
    /// Requests per batch. The next batch arrives while the previous one commits.
    #[arg(long, value_delimiter = ',', default_value = "1,16")]
    batch: Vec<usize>,
    /// Send a batch only when the previous one is answered and the network is idle.
    #[arg(long)]
    alone: bool,
    /// Number of sessions. They take turns, and send one request per packet to nodes with their default settings.
    /// Without this option, one session coalesces its requests, and the nodes keep neither a trace nor long replies.
    #[arg(long, value_name = "N", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=i64::from(SESSIONS_MAX)))]
    sessions: Vec<u32>,
    /// The service. For kv, --request is the size of a key and its value together, and --reply has no effect.
    #[arg(long, default_value = "synthetic")]
    service: ServiceName,
    /// Share of the requests that are linearizable reads, from 0 to 1.
    #[arg(long, value_name = "SHARE", default_value = "0", value_parser = per_thousand)]
    reads: u32,
    /// Send all reads to one follower, as ReadIndex reads. The leader is then a node that answers none of them.
    #[arg(long, requires = "reads")]
    read_index: bool,
    /// Which node replies in mode hovercraft.
    #[arg(long, default_value = "jbsq")]
    replier: Replier,
    /// The network. inproc runs DPDK in this process, with ports connected by a link that copies frames. rdma
    /// uses the RDMA back end on a simulated fabric.
    #[arg(long, default_value = "memory")]
    wire: Wire,
    /// Run the poll loop of a real node, with its command ring and statistics. This needs --wire inproc. By default,
    /// a shorter loop drives the protocol code.
    #[arg(long)]
    engine: bool,
    /// Keep the logs on disk, in a temporary directory. The disk's own threads are not measured.
    #[arg(long, requires = "engine")]
    disk: bool,
    /// Make the last of the nodes a learner, which receives the log but does not vote.
    #[arg(long)]
    learner: bool,
    /// Do not authenticate messages between nodes, as on a trusted network.
    #[arg(long)]
    no_key: bool,
    /// Use a client key, so that requests and replies carry MACs.
    #[arg(long, conflicts_with = "no_key")]
    client_key: bool,
    /// Encrypt all packets, as with `encryption: required`. This implies --client-key.
    #[arg(long, conflicts_with = "no_key")]
    encryption: bool,
    /// Operations per round.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(1_000..=10_000_000))]
    ops: u64,
    /// Number of rounds. The fastest is reported.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rounds: u32,
    /// Do not count instructions. Counting needs valgrind and several seconds per row.
    #[arg(long)]
    no_instructions: bool,
    /// Also print the leader's instructions by stage.
    #[arg(long, conflicts_with = "no_instructions")]
    split: bool,
    /// Also count a follower's instructions, and the leader's misses in simulated caches of 32 kB and 1 MB.
    #[arg(long, conflicts_with = "no_instructions")]
    details: bool,
    /// Write the rows to this file as JSON: {"rows": [...]}.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Compare instruction counts with the --json file of an earlier run. Fail if any rose by more than --margin.
    #[arg(long, conflicts_with = "no_instructions")]
    against: Option<PathBuf>,
    /// Allowed increase for --against, in percent.
    #[arg(long, default_value_t = 10.0)]
    margin: f64,
    /// Measure the rows of this file, as --json writes it, instead of those that the other options describe.
    #[arg(long, value_name = "FILE", conflicts_with_all = SHAPE_OPTIONS)]
    rows: Option<PathBuf>,
    /// Print no rows. Measure this machine's costs for `hovercraft-lab figures --simulated`, and write them to this
    /// file as JSON.
    #[arg(long, value_name = "FILE", conflicts_with_all = SHAPE_OPTIONS.iter().chain(&ROW_OPTIONS))]
    costs: Option<PathBuf>,
    /// The workload of a child process under callgrind.
    #[arg(long, hide = true)]
    counted: Option<Counted>,
}

/// The options that describe rows.
const SHAPE_OPTIONS: [&str; 18] = [
    "mode",
    "nodes",
    "request",
    "reply",
    "batch",
    "sessions",
    "service",
    "reads",
    "read_index",
    "replier",
    "wire",
    "no_key",
    "client_key",
    "encryption",
    "engine",
    "disk",
    "alone",
    "learner",
];

/// The further options that have no effect with `--costs`.
const ROW_OPTIONS: [&str; 8] =
    ["rows", "ops", "no_instructions", "split", "details", "json", "against", "margin"];

/// Longer requests are paced. `hovercraft-lab bench` measures them.
const REQUEST_MAX: usize = 12_000;
const SESSIONS_MAX: u16 = 50_000;
const REPLY_MAX: usize = 1 << 20;
const BATCH_MAX: usize = 64;

fn main() -> ExitCode {
    stdio::run(Options::try_parse(), 2, program)
}

fn program(options: Options) -> ExitCode {
    match run(&options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("hovercraft-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Result<()> {
    if let Some(file) = &options.costs {
        return costs::write(file, options.rounds);
    }
    let shapes = match &options.rows {
        Some(file) => reference::shapes(file)?,
        None => options.shapes(),
    };
    for (row, shape) in (1..).zip(&shapes) {
        check(shape).map_err(|error| match &options.rows {
            Some(file) => error.context(format!("{}, row {row}", file.display())),
            None => error,
        })?;
    }
    options.against.as_deref().map(reference::shapes).transpose()?;
    if let Some(what) = options.counted {
        return measurement::run_counted(shapes[0], what);
    }
    let missing = callgrind::missing().filter(|_| !options.no_instructions);
    if let Some(missing) = &missing {
        eprintln!("instructions are not counted: {missing}");
    }
    let instructions = !options.no_instructions && missing.is_none();
    let effort =
        Effort { ops: options.ops, rounds: options.rounds, instructions, details: options.details };
    stdio::can_write(&options.json)?;
    let mut rows = Vec::new();
    report::head();
    for shape in shapes {
        let row =
            measurement::measure(shape, effort).with_context(|| shape.arguments().join(" "))?;
        report::row(&row, options.split);
        rows.push(row);
    }
    if let Some(file) = &options.json {
        report::json(file, &rows)?;
    }
    if let Some(file) = &options.against {
        reference::compare(file, options.margin, &rows)?;
    }
    Ok(())
}

impl Options {
    fn shapes(&self) -> Vec<Shape> {
        let first = Shape {
            mode: Mode::Raft,
            nodes: 0,
            request: 0,
            reply: 0,
            batch: 0,
            replier: self.replier,
            key: !self.no_key,
            client_key: self.client_key,
            encryption: self.encryption,
            wire: self.wire,
            sessions: 0,
            service: self.service,
            reads_per_thousand: self.reads,
            read_index: self.read_index,
            engine: self.engine,
            disk: self.disk,
            alone: self.alone,
            learner: self.learner,
        };
        let shapes = vary(&[first], &self.mode, |it, mode| Shape { mode, ..it });
        let shapes = vary(&shapes, &self.nodes, |it, nodes| Shape { nodes, ..it });
        let shapes = vary(&shapes, &self.request, |it, request| Shape { request, ..it });
        let shapes = vary(&shapes, &self.reply, |it, reply| Shape { reply, ..it });
        let shapes = vary(&shapes, &self.batch, |it, batch| Shape { batch, ..it });
        let sessions = if self.sessions.is_empty() { &[0] } else { &self.sessions[..] };
        vary(&shapes, sessions, |it, sessions| Shape { sessions, ..it })
    }
}

/// Each of the shapes with each of the values.
fn vary<T: Copy>(shapes: &[Shape], values: &[T], with: fn(Shape, T) -> Shape) -> Vec<Shape> {
    shapes.iter().flat_map(|&shape| values.iter().map(move |&value| with(shape, value))).collect()
}

/// Parses a share.
fn per_thousand(text: &str) -> Result<u32, &'static str> {
    let share = text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
    let share: f64 = share.ok_or("must be a number from 0 to 1, such as 0.95")?;
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to 1,000")]
    Ok((share * 1_000.0).round() as u32)
}

fn check(shape: &Shape) -> Result<()> {
    for (option, value, min, max) in [
        ("--nodes", shape.nodes.into(), 1, 9),
        ("--request", shape.request, REQUEST_MIN, REQUEST_MAX),
        ("--reply", shape.reply, REPLY_MIN, REPLY_MAX),
        ("--batch", shape.batch, 1, BATCH_MAX),
        ("--sessions", shape.sessions as usize, 0, SESSIONS_MAX.into()),
        ("reads_per_thousand", shape.reads_per_thousand as usize, 0, 1_000),
    ] {
        ensure!((min..=max).contains(&value), "{option} {value}: must be {min} to {max}");
    }
    ensure!(
        !shape.read_index || (shape.reads_per_thousand > 0 && shape.nodes > 1),
        "--read-index needs reads and a follower. Give --reads above 0, and at least 2 nodes"
    );
    ensure!(
        !shape.engine || shape.wire == Wire::Inproc,
        "--engine runs on DPDK. Add --wire inproc"
    );
    ensure!(!shape.learner || shape.nodes > 1, "--learner needs a voter. Give at least 2 nodes");
    ensure!(
        !shape.learner || !shape.engine,
        "only the benchmark's own loop can add a learner. Omit --engine"
    );
    ensure!(!shape.disk || shape.engine, "only the engine has a disk. Add --engine");
    ensure!(
        shape.wire == Wire::Memory || shape.mode != Mode::HovercraftPlusPlus,
        "--mode hovercraft++ needs an aggregator, which --wire inproc and rdma do not have. Omit --wire"
    );
    Ok(())
}
