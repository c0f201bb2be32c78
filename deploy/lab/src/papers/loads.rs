//! Applies an experiment's load to real processes with `lancet`, and turns its reports into points.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use figures::{Experiment, Load, Point, Setting, Workload};
use serde::Deserialize;
use serde_json::Value;

use super::PAPER_SLO_US;
use super::child::{Line, Process};
use super::deployment::{AGENT_KEY, CONFIG, Deployment, LANCET, PROXY, agent_address, launch};
use super::host::busy_seconds;
use super::results::Outcome;
use super::testbed::{Testbed, in_parallel};
use crate::wait::sleep_until;

/// `lancet`'s exit status when no rate meets the SLO.
const SLO_MISSED: i32 = 3;

/// The numbers of requests in flight with which the capacity is measured.
const WINDOWS: [u32; 5] = [2, 8, 32, 128, 512];

/// No larger window is tried after the throughput has fallen to this fraction of its maximum.
const OVERLOADED: f64 = 0.9;

/// The clients of the closed loop that `Load::Paced` refers to.
const PACED_CLIENTS: u32 = 32;

/// The sizes of the synthetic service's headers, which `lancet`'s workloads do not count.
const REQUEST_HEADER: u32 = 24;
const REPLY_HEADER: u32 = 8;

/// How long and how finely to measure.
#[derive(Debug)]
struct Effort {
    /// The duration of one measurement.
    step: Duration,
    /// The width of a search's final bracket.
    precision: &'static str,
    /// The rates of a curve, as fractions of the capacity.
    curve: &'static [f64],
    /// The number of intervals before the leader is killed, and after that. Each lasts a third of a step.
    intervals: u32,
    /// The number of YCSB records.
    records: u32,
}

const FULL: Effort = Effort {
    step: Duration::from_secs(3),
    precision: "3%",
    curve: &[0.1, 0.3, 0.5, 0.7, 0.8, 0.9, 0.95, 1.0, 1.1],
    intervals: 10,
    records: 100_000,
};

const QUICK: Effort = Effort {
    step: Duration::from_millis(600),
    precision: "50%",
    curve: &[0.2, 0.6, 1.0],
    intervals: 8,
    records: 1_000,
};

/// Runs experiments on a testbed, each on a new cluster.
#[derive(Debug)]
pub(super) struct Runner<'a> {
    testbed: &'a Testbed,
    effort: Effort,
    /// The capacities that `Load::Paced` has measured, so that the series of a figure use the same rates.
    capacities: Vec<(Experiment, f64)>,
}

/// The part of `lancet`'s report that is used here.
#[derive(Debug, Deserialize)]
struct Report {
    points: Vec<Step>,
    #[serde(default)]
    phases: Vec<Phase>,
    bracket: Option<Bracket>,
}

#[derive(Debug, Deserialize)]
struct Step {
    kind: String,
    seconds: f64,
    rate_rps: Option<f64>,
    achieved_rps: f64,
    answered: f64,
    answered_p99_us: Option<f64>,
    estimates: Vec<Estimate>,
    checks: Vec<Check>,
    transactions: Option<Transactions>,
}

#[derive(Debug, Deserialize)]
struct Transactions {
    committed: f64,
}

#[derive(Debug, Deserialize)]
struct Estimate {
    percentile: f64,
    value: Latency,
}

#[derive(Debug, Deserialize)]
struct Latency {
    us: f64,
    unanswered: bool,
}

#[derive(Debug, Deserialize)]
struct Check {
    name: String,
    passed: Option<bool>,
}

#[derive(Debug, Deserialize)]
struct Phase {
    refused: f64,
    unsent: f64,
}

#[derive(Debug, Deserialize)]
struct Bracket {
    highest_met_rps: Option<f64>,
    generator_limit_rps: Option<f64>,
}

impl Report {
    /// The point of the phase or step with this index.
    fn point(&self, index: usize) -> anyhow::Result<Point> {
        let step = self.points.get(index).context("lancet's report is incomplete")?;
        let percentile = |wanted: f64| {
            let found = step.estimates.iter().find(|it| it.percentile.total_cmp(&wanted).is_eq());
            found.map(|it| if it.value.unanswered { f64::INFINITY } else { it.value.us })
        };
        let mut point = Point::default();
        (point.offered_rps, point.achieved_rps) = (step.rate_rps, step.achieved_rps);
        if let Some(Transactions { committed }) = step.transactions {
            point.achieved_rps *= committed / step.answered.max(1.0);
        }
        (point.p50_us, point.p99_us) = (percentile(50.0), percentile(99.0));
        let refused = self.phases.get(index).map_or(0.0, |phase| phase.refused + phase.unsent);
        point.refused_rps = refused / step.seconds;
        Ok(point)
    }
}

/// The options of `lancet` that describe the requests.
fn workload_options(experiment: &Experiment, records: u32) -> anyhow::Result<String> {
    let is_paper = experiment.system.setting == Setting::Paper;
    let setting = if is_paper { " --no-batching --no-retry-refused" } else { "" };
    match experiment.workload {
        Workload::Synthetic { service_us, slow_share, request_bytes, reply_bytes, reads } => {
            let time = if slow_share > 0.0 {
                // The last number is the share of the first time.
                format!("bimodal:{service_us:.3}:{:.3}:{}", service_us * 10.0, 1.0 - slow_share)
            } else {
                service_us.to_string()
            };
            let request = request_bytes.saturating_sub(REQUEST_HEADER);
            let reply = reply_bytes.saturating_sub(REPLY_HEADER);
            Ok(format!(
                "--config {CONFIG} --workload stssr_{time}_{request}_{reply}_{reads}{setting}"
            ))
        }
        Workload::YcsbE => Ok(format!(
            "--protocol resp --server {PROXY} --workload ycsb-e --keys {records} --value 1000 --scan-max 10 --preload"
        )),
        Workload::YcsbEOnKv => Ok(format!(
            "--config {CONFIG} --workload ycsb-e --keys {records} --value 1000 --scan-max 10 --preload{setting}"
        )),
        Workload::RetwisAddUser => {
            Ok(format!("--config {CONFIG} --workload retwis-add-user{setting}"))
        }
        other => bail!("the workload {other:?} is not supported on real processes"),
    }
}

impl<'a> Runner<'a> {
    pub(super) fn new(testbed: &'a Testbed, is_quick: bool) -> Self {
        Self { testbed, effort: if is_quick { QUICK } else { FULL }, capacities: Vec::new() }
    }

    pub(super) fn run(&mut self, experiment: &Experiment) -> Outcome {
        if let Some(reason) = self.testbed.obstacle(experiment) {
            return Outcome::Skipped(reason);
        }
        Outcome::of(self.measure(experiment))
    }

    fn measure(&mut self, experiment: &Experiment) -> anyhow::Result<(Vec<Point>, Vec<String>)> {
        let is_paced = matches!(experiment.load, Load::Paced { .. });
        let capacity = if is_paced { self.capacity_without_offloads(experiment)? } else { 0.0 };
        let mut run = self.deploy(experiment)?;
        let points = match &experiment.load {
            Load::Curve => run.curve(),
            Load::UnderSlo { p99_us } => run.search(*p99_us).map(|point| vec![point]),
            Load::Closed { clients } => clients.iter().map(|&count| run.clients(count)).collect(),
            Load::Paced { utilizations } => {
                utilizations.iter().map(|share| run.paced(share * capacity)).collect()
            }
            Load::LeaderKilled { utilization } => run.kill_leader(*utilization),
            other => bail!("the load {other:?} is not supported on real processes"),
        };
        // A process that has exited explains a failed load better than `lancet` can.
        run.deployment.check_alive()?;
        let points = points?;
        run.warnings.extend(run.deployment.verify()?);
        Ok((points, run.warnings))
    }

    fn deploy<'b>(&'b self, experiment: &'b Experiment) -> anyhow::Result<Run<'b>> {
        let deployment = Deployment::start(self.testbed, experiment)?;
        Ok(Run { testbed: self.testbed, effort: &self.effort, deployment, warnings: Vec::new() })
    }

    fn capacity_without_offloads(&mut self, experiment: &Experiment) -> anyhow::Result<f64> {
        let mut baseline = experiment.clone();
        baseline.system.in_kernel.clear();
        if let Some((_, capacity)) = self.capacities.iter().find(|(known, _)| *known == baseline) {
            return Ok(*capacity);
        }
        let capacity = self.deploy(&baseline)?.clients(PACED_CLIENTS)?.achieved_rps;
        self.capacities.push((baseline, capacity));
        Ok(capacity)
    }
}

/// The measurements on one cluster.
struct Run<'a> {
    testbed: &'a Testbed,
    effort: &'a Effort,
    deployment: Deployment<'a>,
    warnings: Vec<String>,
}

impl Run<'_> {
    /// Starts `lancet` on at most `hosts` of the clients' hosts. No option in `load` may contain a space.
    fn start_lancet(&self, load: &str, hosts: u32) -> anyhow::Result<Process> {
        let Deployment { experiment, clients, .. } = &self.deployment;
        let workload = workload_options(experiment, self.effort.records)?;
        let mut line = format!("{workload} {load} --progress json");
        if clients.len() > 1 {
            line += &format!(" --key-file {AGENT_KEY}");
            for (_, client) in (0..hosts).zip(clients) {
                line += &format!(" --agent {}", agent_address(client));
            }
        } else if experiment.workload != Workload::YcsbE {
            line += &format!(" --from {}", clients[0].entry.data);
        }
        let own = self.testbed.file.lancet_options.iter().map(String::as_str);
        let options: Vec<&str> = line.split(' ').chain(own).collect();
        match clients[..] {
            [only] => launch(experiment, only, LANCET, &options),
            // The coordinator sends no load, so it needs no back end.
            _ => clients[0].start(LANCET, &options),
        }
    }

    /// Measures one step after a warm-up.
    fn step(&mut self, load: &str, hosts: u32) -> anyhow::Result<Point> {
        let step_ms = self.effort.step.as_millis();
        let load = format!("{load} --phases warm-up:{}ms,run:{step_ms}ms", step_ms / 5);
        let report = report(self.start_lancet(&load, hosts)?)?;
        self.note_lateness(&report, 1);
        report.point(1)
    }

    fn note_lateness(&mut self, report: &Report, index: usize) {
        let Some(step) = report.points.get(index) else { return };
        if step.checks.iter().any(|it| it.name == "generator" && it.passed == Some(false)) {
            let rate = step.rate_rps.unwrap_or_default();
            self.warnings.push(format!("the generator was late at {rate:.0} requests/s"));
        }
    }

    /// A closed loop in which each client has a session of its own.
    fn clients(&mut self, count: u32) -> anyhow::Result<Point> {
        let mut point = self.step(&format!("--open {count} --sessions {count}"), count)?;
        point.clients = Some(count);
        Ok(point)
    }

    fn curve(&mut self) -> anyhow::Result<Vec<Point>> {
        let mut capacity: f64 = 0.0;
        for window in WINDOWS {
            let rate = self.step(&format!("--open {window}"), window)?.achieved_rps;
            capacity = capacity.max(rate);
            if rate < capacity * OVERLOADED {
                break;
            }
        }
        let rates = self.effort.curve.iter().map(|share| (share * capacity).ceil());
        // With an SLO, `lancet` ignores lateness that is small in relation to the limit.
        let slo = format!("--slo p99:{}us", self.testbed.file.slo.0.as_micros());
        rates.map(|rate| self.step(&format!("--rate {rate} {slo}"), u32::MAX)).collect()
    }

    /// The step with the highest rate that met the SLO.
    fn search(&mut self, paper_p99_us: u32) -> anyhow::Result<Point> {
        let limit_us = (f64::from(paper_p99_us) * self.testbed.slo_scale).round();
        let Effort { step, precision, .. } = self.effort;
        let step_ms = step.as_millis();
        let load = format!(
            "--slo p99:{limit_us}us --precision {precision} --duration {step_ms}ms --max-duration {step_ms}ms"
        );
        let report = report(self.start_lancet(&load, u32::MAX)?)?;
        let bracket = report.bracket.as_ref().context("lancet reported no search")?;
        let rate = bracket.highest_met_rps.with_context(|| {
            format!("no rate had a p99 within {limit_us} us. Raise `slo` in the hosts file, or lower --link-mbit")
        })?;
        if let Some(limit) = bracket.generator_limit_rps {
            self.warnings
                .push(format!("the generator limited the search at {limit:.0} requests/s"));
        }
        let is_best = |step: &Step| step.kind == "step" && step.rate_rps == Some(rate);
        report.point(report.points.iter().rposition(is_best).unwrap_or(usize::MAX))
    }

    /// Evenly spaced arrivals, with the CPU use of the nodes' hosts.
    fn paced(&mut self, rate: f64) -> anyhow::Result<Point> {
        let leader = usize::from(self.deployment.leader()?.id);
        let mut meters = in_parallel(&self.deployment.node_hosts, |host| host.start_cpu_meter())?;
        let step = self.effort.step;
        // The load also covers a warm-up before the sample, and a margin after it.
        let load = format!(
            "--rate {} --arrivals fixed --duration {}ms",
            rate.ceil(),
            step.as_millis() * 2
        );
        let mut lancet = self.start_lancet(&load, u32::MAX)?;
        sleep_until(wait_for_begin(&mut lancet)? + step / 2)?;
        let (start, before) = (Instant::now(), busy_seconds(&mut meters)?);
        sleep_until(start + step)?;
        let (seconds, after) = (start.elapsed().as_secs_f64(), busy_seconds(&mut meters)?);
        let report = report(lancet)?;
        self.note_lateness(&report, 0);
        let used =
            after.iter().zip(before).map(|(after, before)| (after - before) / seconds * 100.0);
        let mut followers: Vec<f64> = used.collect();
        let mut point = report.point(0)?;
        point.leader_cpu_percent = Some(followers.remove(leader - 1));
        let count = f64::from(self.deployment.experiment.system.nodes) - 1.0;
        point.follower_cpu_percent = (count > 0.0).then(|| followers.iter().sum::<f64>() / count);
        Ok(point)
    }

    fn kill_leader(&mut self, utilization: f64) -> anyhow::Result<Vec<Point>> {
        let rate = self.search(PAPER_SLO_US)?.offered_rps.unwrap_or_default() * utilization;
        let leader = self.deployment.leader()?.id;
        let (interval, count) = (self.effort.step / 3, self.effort.intervals);
        let phases: Vec<String> =
            (0..2 * count).map(|index| format!("t{index}:{}ms", interval.as_millis())).collect();
        let load = format!("--rate {} --phases {}", rate.ceil(), phases.join(","));
        let mut lancet = self.start_lancet(&load, u32::MAX)?;
        let begin = wait_for_begin(&mut lancet)?;
        sleep_until(begin + interval * count)?;
        let killed_at = begin.elapsed().as_secs_f64();
        self.deployment.kill(leader);
        let report = report(lancet)?;
        let mut points = Vec::new();
        for (index, (step, number)) in report.points.iter().zip(0..2 * count).enumerate() {
            let mut point = report.point(index)?;
            point.seconds = Some((f64::from(number) + 0.5) * interval.as_secs_f64() - killed_at);
            (point.achieved_rps, point.p99_us) =
                (step.answered / step.seconds, step.answered_p99_us);
            points.push(point);
        }
        Ok(points)
    }
}

/// Waits for an event in `lancet`'s JSON output. Returns `None` if the output ends first.
fn event(lancet: &mut Process, name: &str) -> anyhow::Result<Option<Value>> {
    while let Some(line) = lancet.line(None)? {
        let Line::Output(line) = line else { continue };
        if let Some(event) =
            serde_json::from_str::<Value>(&line).ok().filter(|it| it["event"] == name)
        {
            return Ok(Some(event));
        }
    }
    Ok(None)
}

/// Returns the time at which the load began.
fn wait_for_begin(lancet: &mut Process) -> anyhow::Result<Instant> {
    if event(lancet, "begin")?.is_none() {
        let (status, _) = lancet.finish()?;
        bail!(lancet.failure(status));
    }
    Ok(Instant::now())
}

fn report(mut lancet: Process) -> anyhow::Result<Report> {
    let report = event(&mut lancet, "report")?;
    let (status, _) = lancet.finish()?;
    ensure!(matches!(status.code(), Some(0 | SLO_MISSED)), lancet.failure(status));
    serde_json::from_value(report.unwrap_or_default()).context("cannot read lancet's report")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workloads_are_written_without_the_headers() {
        let options = |setting, name: &str| {
            let figure = figures::all(setting).into_iter().find(|it| it.name == name).unwrap();
            workload_options(&figure.series[0].experiments[0], 7).unwrap()
        };
        let expected = "--config cluster.ron --workload stssr_1_0_5992_0";
        assert_eq!(options(Setting::Shipped, "hovercraft-10"), expected);
        let expected = "stssr_bimodal:5.263:52.632:0.9_0_0_0.75 --no-batching --no-retry-refused";
        assert!(options(Setting::Paper, "hovercraft-11").ends_with(expected));
    }

    #[test]
    fn the_throughput_of_transactions_excludes_aborts() {
        let text = r#"{"points": [{"kind": "total", "seconds": 2, "achieved_rps": 50, "answered": 100,
            "checks": [], "estimates": [], "transactions": {"committed": 80, "aborted": 20}}]}"#;
        let point = serde_json::from_str::<Report>(text).unwrap().point(0).unwrap();
        assert_eq!(point.achieved_rps.round(), 40.0);
    }

    #[test]
    fn an_unanswered_percentile_is_infinite() {
        let text = r#"{"phases": [{"refused": 4, "unsent": 2}], "points": [{"kind": "total", "seconds": 2,
            "rate_rps": 50, "achieved_rps": 47, "answered": 94, "checks": [], "estimates": [
            {"percentile": 50, "value": {"us": 80, "unanswered": false}},
            {"percentile": 99, "value": {"us": 2e6, "unanswered": true}}]}]}"#;
        let point = serde_json::from_str::<Report>(text).unwrap().point(0).unwrap();
        assert_eq!((point.p50_us, point.p99_us), (Some(80.0), Some(f64::INFINITY)));
        assert_eq!(
            (point.offered_rps, point.achieved_rps, point.refused_rps),
            (Some(50.0), 47.0, 3.0)
        );
    }
}
