//! Measures one row. Times come from this thread's CPU clock. Instruction counts come from callgrind, on a child
//! process that runs the same shape.

use std::collections::BTreeMap;
use std::env;
use std::panic::resume_unwind;
use std::path::Path;
use std::thread;
use std::time::Duration;

#[cfg(not(feature = "dpdk"))]
use anyhow::bail;
use anyhow::{Context as _, Result};
use measure::callgrind;
use serde::Serialize;

#[cfg(feature = "dpdk")]
use crate::cables::Cables;
#[cfg(feature = "dpdk")]
use crate::engines::Engines;
use crate::network::{Memory, Network, Node as _};
use crate::ports::Ports;
use crate::rings::Rings;
use crate::services;
use crate::shape::{Mode, Shape, Wire, word};
use crate::stages;
use crate::world::World;

/// One row of the table and of the JSON. All values are per operation.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    /// Its fields stand beside the others.
    #[serde(flatten)]
    pub shape: Shape,
    /// Client, all nodes, both halves, and the copies in between.
    pub cpu_ns_per_op: f64,
    /// The same in instructions; null without valgrind.
    pub instructions_per_op: Option<f64>,
    /// The leader alone, both halves.
    pub leader_ns_per_op: f64,
    pub leader_instructions_per_op: Option<f64>,
    /// The service's own part of that.
    pub service_instructions_per_op: Option<f64>,
    /// Null without `--details`.
    pub details: Option<Details>,
    /// Packets.
    pub leader_rx_per_op: f64,
    pub leader_tx_per_op: f64,
    /// The leader's, as Table 1 of the paper counts them.
    pub messages: Messages,
    /// The leader's instructions by stage.
    pub stages: Option<BTreeMap<&'static str, f64>>,
}

/// Further counts per operation.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Details {
    pub follower_instructions: f64,
    /// The leader's misses of data in the first and the last simulated cache.
    pub leader_l1_misses: f64,
    pub leader_l2_misses: f64,
}

/// Instructions per operation.
struct Instructions {
    whole: f64,
    leader: f64,
    service: f64,
    stages: BTreeMap<&'static str, f64>,
}

/// One node's message counts. Heartbeats and pure commit notifications are excluded.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Messages {
    pub operations: u64,
    pub requests_in: u64,
    /// From followers, or quorum notifications from an aggregator.
    pub acknowledgements_in: u64,
    pub appends_out: u64,
    pub answers_out: u64,
}

impl Messages {
    /// Totals of the leader, in the order of the fields.
    fn totals<N: Network>(world: &World<N>, mode: Mode) -> [u64; 5] {
        let leader = &world.machines[world.measured];
        let counters = leader.replica().counters();
        let acknowledgements = match mode {
            Mode::HovercraftPlusPlus => counters.aggregates_received,
            Mode::Raft | Mode::Hovercraft => counters.append_acks_received,
        };
        let appends = counters.appends_sent + counters.appends_aggregated;
        let answers = leader.counters().answers;
        [world.clients.answered, counters.request_packets, acknowledgements, appends, answers]
    }

    fn between(before: [u64; 5], after: [u64; 5]) -> Self {
        let [operations, requests_in, acknowledgements_in, appends_out, answers_out] =
            core::array::from_fn(|place| after[place] - before[place]);
        Self { operations, requests_in, acknowledgements_in, appends_out, answers_out }
    }
}

/// How long to measure.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Effort {
    /// Operations of a round.
    pub ops: u64,
    /// Number of rounds. The fastest is reported, because the others were disturbed.
    pub rounds: u32,
    /// Count instructions, too.
    pub instructions: bool,
    /// Count the [`Details`], too.
    pub details: bool,
}

/// What a child under callgrind is to run.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub(crate) enum Counted {
    /// The whole operation.
    Whole,
    /// The leader's share.
    Leader,
    /// A follower's share.
    Follower,
}

/// Operations under callgrind, after as many of warm-up.
const COUNTED_OPS: u64 = 2_048;

/// Measures one shape.
///
/// # Errors
///
/// Requests without an answer, nodes that differ, callgrind failing, DPDK not starting.
pub(crate) fn measure(shape: Shape, effort: Effort) -> Result<Row> {
    match shape.wire {
        Wire::Memory => measure_on::<Memory>(shape, effort),
        Wire::Rdma => measure_on::<Ports<Rings>>(shape, effort),
        #[cfg(feature = "dpdk")]
        Wire::Inproc if shape.engine => measure_on::<Engines>(shape, effort),
        #[cfg(feature = "dpdk")]
        Wire::Inproc => measure_on::<Ports<Cables>>(shape, effort),
        #[cfg(not(feature = "dpdk"))]
        Wire::Inproc => bail!(WITHOUT_DPDK),
    }
}

/// What the child does: warm up, then the part that callgrind counts.
///
/// # Errors
///
/// As [`measure()`].
pub(crate) fn run_counted(shape: Shape, what: Counted) -> Result<()> {
    match shape.wire {
        Wire::Memory => run_counted_on::<Memory>(shape, what),
        Wire::Rdma => run_counted_on::<Ports<Rings>>(shape, what),
        #[cfg(feature = "dpdk")]
        Wire::Inproc if shape.engine => run_counted_on::<Engines>(shape, what),
        #[cfg(feature = "dpdk")]
        Wire::Inproc => run_counted_on::<Ports<Cables>>(shape, what),
        #[cfg(not(feature = "dpdk"))]
        Wire::Inproc => bail!(WITHOUT_DPDK),
    }
}

#[cfg(not(feature = "dpdk"))]
const WITHOUT_DPDK: &str =
    "--wire inproc: this program was built without DPDK: build it with the feature `dpdk`";

fn measure_on<N: Network>(shape: Shape, effort: Effort) -> Result<Row> {
    let batches = (effort.ops / shape.batch as u64).max(1);
    let mut world = World::<N>::start(shape)?;
    world.run(batches, None)?;
    let (rx, tx, answered) = (world.leader_rx, world.leader_tx, world.clients.answered);
    let before = Messages::totals(&world, shape.mode);
    let mut whole = Duration::MAX;
    for _ in 0..effort.rounds {
        let begin = measure::thread_cpu();
        world.run(batches, None)?;
        whole = whole.min(measure::thread_cpu().saturating_sub(begin));
    }
    let answered = world.clients.answered - answered;
    let (rx, tx) = (world.leader_rx - rx, world.leader_tx - tx);
    let messages = Messages::between(before, Messages::totals(&world, shape.mode));
    world.check()?;
    let leader = N::time(world, batches, effort.rounds)?;
    let ops = batches * shape.batch as u64;
    let counts = effort.instructions.then(|| count::<N>(shape)).transpose()?;
    Ok(Row {
        shape,
        cpu_ns_per_op: per(whole.as_nanos(), ops),
        instructions_per_op: counts.as_ref().map(|counts| counts.whole),
        leader_ns_per_op: per(leader.as_nanos(), ops),
        leader_instructions_per_op: counts.as_ref().map(|counts| counts.leader),
        service_instructions_per_op: counts.as_ref().map(|counts| counts.service),
        details: (effort.instructions && effort.details)
            .then(|| details::<N>(shape))
            .transpose()?,
        leader_rx_per_op: per(rx.into(), answered),
        leader_tx_per_op: per(tx.into(), answered),
        messages,
        stages: counts.map(|counts| counts.stages),
    })
}

fn run_counted_on<N: Network>(shape: Shape, what: Counted) -> Result<()> {
    let batches = COUNTED_OPS / shape.batch as u64;
    let mut world = World::<N>::start(shape)?;
    world.run(batches, None)?;
    match what {
        Counted::Whole => world.run_counted(batches),
        Counted::Leader => N::count(world, batches),
        Counted::Follower => {
            world.measure_follower();
            N::count(world, batches)
        }
    }
}

/// Runs `count` on this program, as a child that runs one part of a shape.
fn of_child<T>(
    shape: Shape,
    what: Counted,
    count: impl FnOnce(&Path, &[&str]) -> Result<T, callgrind::Error>,
) -> Result<T> {
    let program = env::current_exe().context("cannot find this program's executable")?;
    let mut args = shape.arguments();
    args.extend(["--counted".to_owned(), word(what)]);
    Ok(count(&program, &Vec::from_iter(args.iter().map(String::as_str)))?)
}

fn instructions(shape: Shape, what: Counted, toggle: &str) -> Result<callgrind::Counts> {
    of_child(shape, what, |program, args| callgrind::instructions(program, args, Some(toggle)))
}

/// A child's count per operation.
fn per_counted(sum: u64, shape: Shape) -> f64 {
    per(sum.into(), COUNTED_OPS / shape.batch as u64 * shape.batch as u64)
}

fn count<N: Network>(shape: Shape) -> Result<Instructions> {
    // Counts are exact, whatever runs beside them.
    let (whole, leader) = thread::scope(|scope| {
        let whole = scope.spawn(|| instructions(shape, Counted::Whole, "*World*>::run_counted"));
        let leader = instructions(shape, Counted::Leader, N::COUNTED);
        (whole.join().unwrap_or_else(|panic| resume_unwind(panic)), leader)
    });
    let (whole, leader) = (whole?, leader?);
    let stages = stages::split(shape.wire, &leader.sources)?.into_iter();
    Ok(Instructions {
        whole: per_counted(whole.total, shape),
        leader: per_counted(leader.total, shape),
        service: per_counted(services::instructions(&leader), shape),
        stages: stages.map(|(stage, cost)| (stage, per_counted(cost, shape))).collect(),
    })
}

fn details<N: Network>(shape: Shape) -> Result<Details> {
    let follower = instructions(shape, Counted::Follower, N::COUNTED)?.total;
    let [l1, l2] = of_child(shape, Counted::Leader, |program, args| {
        callgrind::data_cache_misses(program, args, N::COUNTED)
    })?;
    Ok(Details {
        follower_instructions: per_counted(follower, shape),
        leader_l1_misses: per_counted(l1, shape),
        leader_l2_misses: per_counted(l2, shape),
    })
}

#[expect(clippy::cast_precision_loss, reason = "nanoseconds and counts far below 2^52")]
fn per(sum: u128, ops: u64) -> f64 {
    // Two digits: more would be noise.
    (sum as f64 / ops as f64 * 100.0).round() / 100.0
}
