//! `hovercraft-lab run`: applies load to a cluster and kills its nodes, as in the quickstart, or plays a scenario.

mod aggregation;
pub mod custom;
mod outage;
mod schedule;

use std::collections::BTreeSet;
use std::fs;
use std::io::{IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use serde::Serialize;
use stdio::{eprint, print, println};

use self::aggregation::Aggregation;
use self::outage::Outage;
use crate::action::{Action, Target};
use crate::catchup::Watch;
use crate::cluster::{self, Lab};
use crate::evidence::{Auditor, read_history};
use crate::load::{self, Load, Tick};
use crate::network::Nics;
use crate::report::{Outcome, Taken, live};
use crate::scenario::{Scenario, Step};
use crate::slowdown::{self, stretched};
use crate::{ffi, memcached};

/// How long a new cluster may take to elect a leader. On a busy machine, opening a simulated disk has taken 18 s.
pub const ELECTION: Duration = Duration::from_secs(60);

/// The default number of nodes.
pub const NODES: u8 = 3;

/// The default load in requests/s.
pub const RATE: u32 = 2_000;

/// The default load with BMv2, which forwards only a few thousand packets per second.
pub const RATE_OF_BMV2: u32 = 300;

/// The default duration of the load.
pub const SECONDS: u32 = 20;

/// How long a restarted node may take to catch up.
const CATCH_UP: Duration = Duration::from_secs(120);

/// What to run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The cluster.
    pub cluster: cluster::Plan,
    /// The load generator.
    pub load_program: PathBuf,
    /// Requests per second.
    pub rate: u32,
    /// The duration of the load.
    pub length: Duration,
    /// The faults to inject. With `None`, the leader is killed, and then all nodes if they have disks.
    pub scenario: Option<Scenario>,
    /// Whether to restart the killed leader.
    pub restart: bool,
    /// Whether to leave the cluster running.
    pub keep: bool,
    /// A file for the result as JSON.
    pub json: Option<PathBuf>,
}

/// The live progress line on standard error. All other output goes to standard output.
#[derive(Debug)]
struct Screen {
    /// Whether the line is overwritten in place.
    terminal: bool,
    /// The length of the line currently shown.
    line: usize,
}

/// The steps taken so far.
#[derive(Default)]
struct Progress {
    taken: Vec<Taken>,
    /// Nodes that were killed and not restarted.
    killed: BTreeSet<u8>,
    watches: Vec<Watch>,
    /// The results of the watches that have ended.
    caught_up: Vec<anyhow::Result<Duration>>,
    /// The time in the schedule until which steps had to wait for a catch-up.
    delayed_until: Duration,
    /// When all nodes were dead, on the monotonic clock.
    all_killed: Option<Duration>,
    aggregation: Option<Aggregation>,
}

/// The JSON result of a run.
#[derive(Serialize)]
struct Measured {
    #[serde(flatten)]
    outcome: Outcome,
    /// The share of the appends that went through the aggregator, if the cluster has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    aggregated_share: Option<f64>,
    /// The kill of all nodes, if the run had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    all_killed: Option<Outage>,
}

impl Measured {
    fn holds(&self) -> bool {
        self.outcome.holds()
            && self.aggregated_share.is_none_or(|share| share > 0.0)
            && self.all_killed.as_ref().is_none_or(|outage| outage.recovered)
    }
}

impl Plan {
    fn workload(&self) -> anyhow::Result<String> {
        Ok(match self.cluster.service.as_str() {
            same @ ("kv" | "redis") => same.to_owned(),
            same if memcached::SERVICES.contains(&same) => same.to_owned(),
            // 10 us of service time, as in the paper's first measurements. Half of the requests are reads.
            "synthetic" => "stssr_10_64_64_0.5".to_owned(),
            other => bail!(
                "--service {other}: the lab has no workload for it. Choose kv, synthetic, redis or memcached, or give your own load with --load PROGRAM"
            ),
        })
    }
}

/// Performs the run, and returns whether all checks passed.
///
/// # Errors
///
/// If the run itself fails, as opposed to a check. All its processes are then stopped.
pub fn run(plan: &Plan, interrupted: &dyn Fn() -> bool) -> anyhow::Result<bool> {
    run_on(plan, &Nics::default(), interrupted)
}

/// As [`run`], on these NICs. With NICs, the plan's wire must be `Wire::AfPacket`.
///
/// # Errors
///
/// As [`run`].
pub fn run_on(plan: &Plan, nics: &Nics, interrupted: &dyn Fn() -> bool) -> anyhow::Result<bool> {
    let load = load::Plan {
        program: plan.load_program.clone(),
        rate: plan.rate,
        workload: plan.workload()?,
        phases: plan.phases(),
        more: slow_client(),
    };
    let mut screen = Screen { terminal: std::io::stderr().is_terminal(), line: 0 };
    with_lab(plan, nics, interrupted, |lab| {
        let result = drive(plan, &load, lab, &mut screen, interrupted);
        screen.clear();
        result.map(|outcome| (outcome.holds(), outcome))
    })
}

/// Starts the cluster, calls `drive`, and cleans up. `drive` returns whether all checks passed, and the JSON result.
fn with_lab<R: Serialize>(
    plan: &Plan,
    nics: &Nics,
    interrupted: &dyn Fn() -> bool,
    drive: impl FnOnce(&mut Lab) -> anyhow::Result<(bool, R)>,
) -> anyhow::Result<bool> {
    if let Some(scenario) = &plan.scenario {
        scenario.check_length(plan.length)?;
    }
    stdio::can_write(&plan.json)?;
    let mut lab = Lab::up_with(&plan.cluster, nics, &mut |line| println!("{line}"))?;
    let result = await_leader(plan, &mut lab, interrupted).and_then(|()| drive(&mut lab));
    if interrupted() {
        // An interrupted run leaves no logs either.
        lab.down()?;
        bail!("interrupted; everything was taken down");
    }
    let (holds, outcome) = result?;
    if let Some(file) = &plan.json {
        let json = serde_json::to_vec_pretty(&outcome)?;
        fs::write(file, json).with_context(|| format!("cannot write {}", file.display()))?;
    }
    if plan.keep {
        println!("\n{}", lab.keep()?.how_to_talk(&plan.cluster.name));
    } else if holds {
        lab.down()?;
    } else {
        let path = lab.view.path.clone();
        drop(lab);
        println!("logs are left in {}", path.display());
    }
    Ok(holds)
}

/// Arguments that make `lancet` wait longer on a slow machine. A request times out well before its session expires.
fn slow_client() -> Vec<String> {
    if slowdown::factor() == 1 {
        return Vec::new();
    }
    let retry_after = format!("{}ms", stretched(Duration::from_millis(50)).as_millis());
    ["--timeout", "25s", "--retry-after", &retry_after].map(str::to_owned).to_vec()
}

/// Waits for the first leader, and describes the cluster.
fn await_leader(plan: &Plan, lab: &mut Lab, interrupted: &dyn Fn() -> bool) -> anyhow::Result<()> {
    let leader = lab.wait_for_leader(ELECTION, interrupted)?;
    let group = lab.view.group();
    println!(
        "mode {}, {} node(s), service {}; {}",
        plan.cluster.mode_word(),
        group.members.len(),
        plan.cluster.service,
        lab.view.state.wire().1
    );
    println!("{}", lab.view.protection());
    match leader {
        Some(leader) => println!("node {leader} is the leader"),
        None => println!("one server without replication: there is no leader to kill"),
    }
    if let Some(scenario) = &plan.scenario {
        println!("{}", scenario.about);
    }
    Ok(())
}

fn drive(
    plan: &Plan,
    load: &load::Plan,
    lab: &mut Lab,
    screen: &mut Screen,
    interrupted: &dyn Fn() -> bool,
) -> anyhow::Result<Measured> {
    println!("{} requests/s for {:?}", plan.rate, plan.length);
    let mut auditor = Auditor::new(&lab.view.group().service)?;
    let mut running = Load::start(lab, load)?;
    let total = load.duration().as_secs_f64();
    let (steps, aggregation) = (plan.steps(), Aggregation::of(&plan.cluster));
    let mut progress = Progress { aggregation, ..Progress::default() };
    for step in &steps {
        let mut show = |tick: &Tick| screen.show(&live(tick, total));
        // On a slow machine, the previous step can outlast the load.
        if running.now().is_none_or(|now| now < step.at) {
            running.wait(Some(step.at), &mut show, interrupted)?;
        }
        let said = progress.take(plan, lab, Some(&mut auditor), step, interrupted)?;
        screen.clear();
        println!("{said}");
    }
    running.wait(None, &mut |tick| screen.show(&live(tick, total)), interrupted)?;
    screen.clear();
    progress.end(lab)?;
    let report = running.report()?;
    let warnings = report.warnings.clone();
    let catchups = progress.catchups();
    let history = read_history(&running.history)?;
    let recovered = matches!(catchups, Some(Ok(_)));
    let (all_killed, failover_ms) =
        progress.all_killed.map(|at| Outage::of(&history, at, recovered)).unzip();
    let verdict = auditor.check(&lab.view, history, interrupted)?;
    let wire = lab.view.state.wire().0;
    let mut outcome = Outcome::new(wire, report, &verdict, !steps.is_empty());
    if let Some(failover_ms) = failover_ms {
        outcome.failover_ms = failover_ms.filter(|_| plan.kills_leader());
    }
    if lab.view.state.faults.is_some() {
        outcome.ways = lab.view.ways()?;
        outcome.ways.retain(|way| way.dropped() + way.delayed_frames > 0);
    }
    outcome.steps = progress.taken;
    if let Some(longest) = catchups {
        (outcome.catchup_ms, outcome.catchup_none_because) = match longest {
            Ok(time) => (Some(time.as_secs_f64() * 1e3), None),
            Err(why) => (None, Some(format!("{why:#}"))),
        };
    }
    print!("\n{}\n{}", outcome.table(), outcome.sentences());
    if let Some(outage) = &all_killed {
        println!("{outage}");
    }
    println!("{}", verdict.to_string().trim_end());
    let aggregated_share = progress.aggregation.as_ref().map(Aggregation::share);
    if let Some(share) = aggregated_share {
        println!("{}", aggregation::sentence(share));
    }
    for warning in warnings {
        println!("warning: {warning}");
    }
    Ok(Measured { outcome, aggregated_share, all_killed })
}

impl Progress {
    /// Performs a step and returns a description.
    fn take(
        &mut self,
        plan: &Plan,
        lab: &mut Lab,
        auditor: Option<&mut Auditor>,
        step: &Step,
        interrupted: &dyn Fn() -> bool,
    ) -> anyhow::Result<String> {
        // An election may be in progress.
        if step.action.names_a_role() {
            lab.view.elected_leader(interrupted)?;
        }
        let ends_nodes = matches!(
            step.action,
            Action::Kill { .. } | Action::PowerCut { .. } | Action::Restart { .. }
        );
        if ends_nodes && let Some(aggregation) = &mut self.aggregation {
            aggregation.sample(&lab.view);
        }
        let kills_all = plan.kills_all() && matches!(step.action, Action::PowerCut { .. });
        if kills_all {
            // The restarted leader catches up first.
            let due = Instant::now();
            self.end_watches();
            self.delayed_until = step.at + due.elapsed();
        }
        let began = Instant::now();
        let done = match (&step.action, auditor) {
            (&Action::PowerCut { node }, Some(auditor)) => auditor.power_cut(&lab.view, node)?,
            (action, _) => lab.act(action)?,
        };
        if kills_all {
            self.all_killed = Some(ffi::monotonic());
        }
        match step.action {
            Action::Kill { .. } | Action::PowerCut { .. } => self.killed.extend(&done.nodes),
            Action::Restart { .. } => {
                self.killed.retain(|node| !done.nodes.contains(node));
                if let Some(aggregation) = &mut self.aggregation {
                    aggregation.restarted(&done.nodes);
                }
                for &node in &done.nodes {
                    self.watches.push(Watch::start(&lab.view, node, began, CATCH_UP)?);
                }
            }
            _ => {}
        }
        let how = match step.action {
            Action::Kill { .. } if lab.view.state.network.is_one_process() => {
                ": it is no longer stepped, and its memory is dropped"
            }
            Action::Kill { .. } => " with SIGKILL",
            _ => "",
        };
        let at = step.at.max(self.delayed_until).as_secs_f64();
        let what = format!("{}{how}", done.words);
        let said = format!("{at:5.1} s: {what}");
        self.taken.push(Taken { at, what });
        Ok(said)
    }

    /// Removes all faults after the load, and checks that no process exited unexpectedly.
    fn end(&mut self, lab: &Lab) -> anyhow::Result<()> {
        let view = &lab.view;
        if !view.paused().is_empty() {
            view.act(&Action::Resume { node: Target::Paused })?;
        }
        lab.check_switches()?;
        if view.state.faults.is_some() {
            view.act(&Action::Heal { links: Vec::new() })?;
        }
        if let Some(aggregation) = &mut self.aggregation {
            aggregation.sample(view);
        }
        let dead: Vec<u8> =
            view.dead().into_iter().filter(|node| !self.killed.contains(node)).collect();
        if !dead.is_empty() {
            let logs: String = dead.iter().map(|&node| view.tail_of_log(node)).collect();
            bail!("nodes {dead:?} exited unexpectedly:\n{logs}");
        }
        Ok(())
    }

    /// Waits until the restarted nodes have caught up.
    fn end_watches(&mut self) {
        self.caught_up.extend(self.watches.drain(..).map(Watch::end));
    }

    /// The longest catch-up time of a restarted node.
    fn catchups(&mut self) -> Option<anyhow::Result<Duration>> {
        self.end_watches();
        let times: anyhow::Result<Vec<Duration>> = self.caught_up.drain(..).collect();
        times.map(|times| times.into_iter().max()).transpose()
    }
}

impl Screen {
    fn show(&mut self, line: &str) {
        let mut out = std::io::stderr();
        // A closed standard error does not stop the run.
        let _ = if self.terminal {
            write!(out, "\r{line:<width$}", width = self.line)
        } else {
            writeln!(out, "{line}")
        };
        let _ = out.flush();
        self.line = line.len();
    }

    fn clear(&mut self) {
        if self.terminal && self.line > 0 {
            eprint!("\r{:width$}\r", "", width = self.line);
        }
        self.line = 0;
    }
}
