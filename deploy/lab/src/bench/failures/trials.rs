//! The cost of trial restores. Two clusters take turns under load, and one of them runs no trials.

use anyhow::{Context as _, ensure};
use hovercraft_config::Mode;

use super::table::Aim::{AtLeast, AtMost};
use super::table::{Cell, Figure, Row, number};
use super::{Phase, Setup, interrupted, with_lab_on};
use crate::cluster::{Lab, Plan};
use crate::disks::Disks;
use crate::ffi;
use crate::network::Nics;
use crate::run::ELECTION;

/// Records of 1,000 bytes. The state is about as large as `snapshot_after`, so trials read the most per byte of log.
const RECORDS: f64 = 64_000.0;

const SAMPLED: [Figure; 3] = [
    ("sampled", "sampled trials: throughput against none", "%", Some(AtLeast(97.0))),
    ("sampled_cpu", "their share of the nodes' CPU time", "%", Some(AtMost(3.0))),
    ("sampled_gap", "longest gap between writes", "ms", None),
];

const EVERY: [Figure; 3] = [
    ("every", "every snapshot tried: throughput against none", "%", Some(AtLeast(97.0))),
    ("every_cpu", "their share of the nodes' CPU time", "%", Some(AtMost(3.0))),
    ("every_gap", "longest gap between writes", "ms", None),
];

pub(super) fn rows(setup: &Setup<'_>) -> Vec<Row> {
    let measure = |environment| {
        with_cluster(setup, "-off", &[("HOVERCRAFT_SKIP_TRIAL_RESTORES", "1")], &|without| {
            with_cluster(setup, "", environment, &|with| compare(setup, [with, without]))
        })
    };
    let mut rows = Row::all(SAMPLED, measure(&[]));
    rows.extend(Row::all(EVERY, measure(&[("HOVERCRAFT_TRY_EVERY_SNAPSHOT", "1")])));
    rows
}

fn load(setup: &Setup<'_>) -> String {
    format!("--open 64 --workload ycsb-a --zipf 0 --keys {:.0}", RECORDS * setup.scale)
}

/// Starts a cluster like that of `hovercraft-ctl init`, and fills it.
fn with_cluster(
    setup: &Setup<'_>,
    suffix: &str,
    environment: &[(&str, &str)],
    measure: &dyn Fn(&Lab) -> anyhow::Result<[Cell; 3]>,
) -> anyhow::Result<[Cell; 3]> {
    let plan = Plan {
        name: format!("{}{suffix}", setup.cluster.name),
        disks: Disks::Real,
        unicast: true,
        // The cluster that waits for its turn must leave the cores to the other.
        idle: "sleep".to_owned(),
        ..setup.on_loopback(Mode::Hovercraft, "kv")
    };
    with_lab_on(&plan, &Nics { encryption: true, ..Nics::default() }, None, |lab| {
        setup.run_load(lab, &format!("{} --preload", load(setup)), setup.seconds(1.0))?;
        // The first snapshot after a start is always tried, so the rounds include trials even if they are sampled.
        for node in 1..=plan.nodes {
            lab.restart_with(node, environment)?;
            lab.wait_for_leader(ELECTION, &interrupted)?;
        }
        measure(lab)
    })
}

/// The sums over the nodes of a cluster, since their start.
struct Totals {
    cpu_seconds: f64,
    metrics: String,
}

impl Totals {
    fn of(lab: &Lab) -> anyhow::Result<Self> {
        let mut totals = Self { cpu_seconds: 0.0, metrics: String::new() };
        for node in lab.view.nodes() {
            totals.cpu_seconds += ffi::cpu_time(lab.view.process(node)?.pid)
                .context("a node has exited")?
                .as_secs_f64();
            totals.metrics += str::from_utf8(&lab.view.ask(node, "GET", "/metrics")?.body)?;
        }
        Ok(totals)
    }

    fn metric(&self, name: &str, label: &str) -> anyhow::Result<f64> {
        let series =
            self.metrics.lines().filter(|line| line.starts_with(name) && line.contains(label));
        let values = series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        values
            .reduce(|sum, value| sum + value)
            .with_context(|| format!("the nodes do not export {name}"))
    }
}

/// The first cluster has the trials.
fn compare(setup: &Setup<'_>, labs: [&Lab; 2]) -> anyhow::Result<[Cell; 3]> {
    let totals = || anyhow::Ok([Totals::of(labs[0])?, Totals::of(labs[1])?]);
    let (before, mut rounds) = (totals()?, [Vec::<Phase>::new(), Vec::new()]);
    // This order cancels a steady drift of the machine's speed.
    for side in (0..setup.rounds()).flat_map(|_| [0, 1, 1, 0]) {
        rounds[side].push(setup.run_load(labs[side], &load(setup), setup.seconds(5.0))?);
    }
    let after = totals()?;
    let rise = |side: usize, name, label| {
        anyhow::Ok(after[side].metric(name, label)? - before[side].metric(name, label)?)
    };
    let compactions = |side| rise(side, "hovercraft_disk_snapshots_total", "");
    let trials = rise(0, "hovercraft_snapshot_trials_total", "passed")?;
    let counts = format!(
        "{trials} trials in {} compactions, against {} compactions",
        compactions(0)?,
        compactions(1)?
    );
    ensure!(trials > 0.0 || setup.scale < 1.0, "{counts}. Raise --scale");

    let rates = |side: usize| rounds[side].iter().map(|round| round.achieved_rps);
    let listed = |side| Vec::from_iter(rates(side).map(number)).join(", ");
    let gap = |side: usize| {
        rounds[side].iter().filter_map(|it| it.longest_write_gap_ms).fold(0.0, f64::max)
    };
    let cpu_seconds = after[0].cpu_seconds - before[0].cpu_seconds;
    let trial_seconds =
        rise(0, "hovercraft_snapshot_trial_cpu_seconds_total", "").context(counts.clone());
    Ok([
        // A median would leave out the few rounds that have a trial.
        Cell::new(
            100.0 * rates(0).sum::<f64>() / rates(1).sum::<f64>(),
            format!("{} against {} /s", listed(0), listed(1)),
        ),
        Cell::of(trial_seconds.map(|seconds| Cell::new(100.0 * seconds / cpu_seconds, counts))),
        Cell::new(gap(0), format!("{} ms without trials", number(gap(1)))),
    ])
}
