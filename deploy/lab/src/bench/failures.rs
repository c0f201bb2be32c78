//! `bench --failures`: how a cluster of real processes performs when things go wrong, in one table.
//!
//! Each case starts its own clusters of three nodes with default settings, loads them, and returns its rows.
//! docs/reference/lab-benchmarks.md defines the figures.
//!
//! Invariants:
//! 1. A case always returns the same rows. A figure that could not be measured has a reason and no value.
//! 2. A failed case does not stop the others. Only a signal does.
//! 3. Clients keep their default retry and timeout settings, because they are part of what is measured.

mod catchup;
mod failover;
mod loss;
mod overload;
mod partial;
mod slow_rdb;
mod table;
mod throughput;
mod trials;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use hovercraft_config::{Mode, TimingSettings};
use serde::{Deserialize, Serialize};
use stdio::{eprintln, print};

use super::round::with_replies;
use super::{Options, System};
use crate::cli;
use crate::cluster::{Lab, Plan};
use crate::load::Load;
use crate::network::{self, Namespaces, Nics};
use crate::run::ELECTION;
use crate::wait::interrupted;
use crate::wire::Wire;
use table::{Cell, Row};

/// Load that precedes each measurement.
const WARM_UP: Duration = Duration::from_millis(300);

/// A group of rows in the table.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Case {
    /// Latency with 1 % packet loss at every host.
    Loss,
    /// Fail-over when the leader's process is killed.
    Kill,
    /// Fail-over when all packets of the leader's host are dropped.
    Silent,
    /// A slow service at five times its capacity.
    Overload,
    /// A follower restarts with 200 MB of state to fetch.
    Snapshot,
    /// A follower returns to a backlog of 116 MB on 100 Mbit/s links.
    Backlog,
    /// Throughput with 6,000-byte replies.
    Replies,
    /// Throughput with 64 clients that have one request open each.
    Clients,
    /// Throughput with one client that has 256 requests in flight.
    Pipelined,
    /// A Redis node returns while an RDB file takes 10 s to write.
    Rdb,
    /// The leader's packets to the client are dropped.
    Unreachable,
    /// Packets above 1,400 bytes do not reach the followers.
    Mtu,
    /// A follower is mute, or its disk hangs: the verdicts of `health` and `drain`.
    Health,
    /// A watch on a mute follower.
    Watch,
    /// Throughput with and without trial restores, on disk and with encryption.
    Trials,
}

/// Runs the cases, prints the table and writes the JSON file. Returns whether every figure was measured.
///
/// `cluster` is a cluster of three nodes on loopback, from which each case derives its own.
///
/// # Errors
///
/// When a program is missing, the JSON file cannot be written, or a signal arrives.
pub fn run(
    cluster: &Plan,
    load_program: &Path,
    bench: &cli::Bench,
    options: &Options,
) -> anyhow::Result<bool> {
    stdio::can_write(&bench.json)?;
    bench.beside.iter().try_for_each(|system| system.check_with_client())?;
    let scale = options.scale.unwrap_or(1.0);
    let setup = Setup { cluster, load_program, beside: &bench.beside, scale };
    let is_selected = |case: &&Case| options.cases.is_empty() || options.cases.contains(case);
    let mut cases = Vec::new();
    for &case in Case::value_variants().iter().filter(is_selected) {
        eprintln!("measuring {}", case.name());
        let rows = case.measure(&setup);
        ensure!(!interrupted(), "interrupted; everything was taken down");
        cases.push((case, rows));
    }
    print!("{}", table::text(&cases, &bench.beside, scale));
    if let Some(file) = &bench.json {
        std::fs::write(file, table::json(&cases, scale)?)
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(cases.iter().flat_map(|(_, rows)| rows).all(|row| row.errors().next().is_none()))
}

impl Case {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn measure(self, setup: &Setup<'_>) -> Vec<Row> {
        match self {
            Self::Loss => loss::rows(setup),
            Self::Kill => failover::kill_rows(setup),
            Self::Silent => failover::silent_rows(setup),
            Self::Overload => overload::rows(setup),
            Self::Snapshot => catchup::snapshot_rows(setup),
            Self::Backlog => catchup::backlog_rows(setup),
            Self::Replies => throughput::reply_rows(setup),
            Self::Clients => throughput::client_rows(setup),
            Self::Pipelined => throughput::pipelined_rows(setup),
            Self::Rdb => slow_rdb::rows(setup),
            Self::Unreachable => partial::unreachable_rows(setup),
            Self::Mtu => partial::mtu_rows(setup),
            Self::Health => partial::health_rows(setup),
            Self::Watch => partial::watch_rows(setup),
            Self::Trials => trials::rows(setup),
        }
    }
}

/// What all cases share.
struct Setup<'a> {
    cluster: &'a Plan,
    load_program: &'a Path,
    beside: &'a [System],
    scale: f64,
}

impl Setup<'_> {
    fn on_loopback(&self, mode: Mode, service: &str) -> Plan {
        Plan { mode, service: service.to_owned(), ..self.cluster.clone() }
    }

    fn in_namespaces(&self, mode: Mode, service: &str) -> anyhow::Result<Plan> {
        // Without this check the lab would fall back to loopback.
        network::namespaces_possible()?;
        Ok(Plan { loopback: false, wire: Some(Wire::Udp), ..self.on_loopback(mode, service) })
    }

    /// A scaled duration, but long enough to contain requests.
    fn seconds(&self, seconds: f64) -> Duration {
        Duration::from_secs_f64((seconds * self.scale).max(0.3))
    }

    /// The scaled number of rounds of a figure that is a median.
    fn rounds(&self) -> u32 {
        (1..).find(|&rounds| f64::from(rounds) >= 3.0 * self.scale).unwrap_or(1)
    }

    /// The median over the rounds. One failed round fails the figure.
    fn median(&self, round: impl Fn() -> anyhow::Result<f64>) -> Cell {
        let rounds: anyhow::Result<Vec<f64>> = (0..self.rounds()).map(|_| round()).collect();
        Cell::of(rounds.map(|rounds| Cell::median(&rounds)))
    }

    /// Starts `lancet`. Its first phase is the warm-up, and the second one lasts `length`.
    fn start_load(&self, lab: &Lab, arguments: &str, length: Duration) -> anyhow::Result<Load> {
        let (warm_up, length) = (WARM_UP.as_millis(), length.as_millis());
        let arguments = format!("{arguments} --phases warm-up:{warm_up}ms,run:{length}ms");
        Load::start_unrecorded(lab, self.load_program, "lancet", &arguments)
    }

    /// Runs `lancet` to its end, and returns the phase after the warm-up. That phase has replies.
    fn run_load(&self, lab: &Lab, arguments: &str, length: Duration) -> anyhow::Result<Phase> {
        let measure = |length| {
            let mut load = self.start_load(lab, arguments, length)?;
            wait(&mut load, None)?;
            last_phase(&load)
        };
        with_replies(length, measure, |phase| phase.achieved_rps > 0.0)
    }
}

/// Starts a cluster, waits for a leader, measures, and takes the cluster down.
fn with_lab<T>(
    plan: &Plan,
    timing: Option<TimingSettings>,
    measure: impl FnOnce(&mut Lab) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    with_lab_on(plan, &Nics::default(), timing, measure)
}

fn with_lab_on<T>(
    plan: &Plan,
    nics: &Nics,
    timing: Option<TimingSettings>,
    measure: impl FnOnce(&mut Lab) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    ensure!(!interrupted(), "interrupted");
    let mut lab = Lab::up_on(plan, nics, (timing, None), &mut |line| eprintln!("{line}"))?;
    let measured = lab.wait_for_leader(ELECTION, &interrupted).and_then(|_| measure(&mut lab));
    let measured = measured.map_err(|error| match lab.view.dead().first() {
        Some(&node) => {
            anyhow::anyhow!("{error:#}\nnode {node} is down: {}", lab.view.tail_of_log(node))
        }
        None => error,
    });
    lab.down()?;
    measured
}

fn namespaces(lab: &Lab) -> anyhow::Result<&Namespaces> {
    lab.view.state.namespaces.as_ref().context("the lab has no network namespaces")
}

/// Waits until a time in the load's schedule, or for its end.
fn wait(load: &mut Load, until: Option<Duration>) -> anyhow::Result<()> {
    load.wait(until, &mut |_| (), &interrupted)
}

/// The fields of `lancet`'s report that the cases read.
#[derive(Debug, Deserialize)]
struct Report {
    phases: Vec<Phase>,
    /// Empty if `lancet` is of an earlier release, whose percentiles leave out unanswered requests anyway.
    #[serde(default)]
    points: Vec<Point>,
}

#[derive(Debug, Deserialize)]
struct Point {
    answered_p99_us: Option<f64>,
}

/// Latencies count from the scheduled time unless the name says otherwise.
#[derive(Debug, Deserialize)]
struct Phase {
    achieved_rps: f64,
    p50_us: Option<f64>,
    p99_us: Option<f64>,
    p999_us: Option<f64>,
    from_send_p99_us: Option<f64>,
    longest_write_gap_ms: Option<f64>,
    answered: f64,
    retries: f64,
    unknown: f64,
    refused: f64,
    unsent: f64,
    /// Answered with an error by the service.
    failed: f64,
}

impl Phase {
    fn scheduled(&self) -> f64 {
        self.answered + self.unknown + self.refused + self.unsent
    }

    /// How the requests ended, for the details column.
    fn outcomes(&self) -> String {
        let Self { answered, refused, unknown, unsent, .. } = self;
        format!("{answered} answered, {refused} refused, {unknown} unknown, {unsent} not sent")
    }
}

const NO_ANSWERS: &str = "no request was answered within the measurement";

/// The measured phase of a load that has ended.
fn last_phase(load: &Load) -> anyhow::Result<Phase> {
    load.report_as::<Report>()?.phases.pop().context("the load generator reported no phase")
}
