//! Runs a deliberately faulty service, and checks that the cluster reports the fault and keeps a correct state.
//!
//! | file | job |
//! |---|---|
//! | `bank.rs` | the service, which knows whether its own state is correct |
//! | `process.rs` | creates a node's instances, and restores snapshots on trial |
//! | `control.rs` | runs the rules of `hovercraft-integrity` in place of the engine's threads |
//! | `rounds.rs` | performs the steps of the leader's comparisons |
//! | `checks.rs` | [`UNREPORTED`] and [`DESTROYED`] |
//! | `scenarios.rs` | shows that these checks fail without each [`Rule`] |

use dataplane::sim::Weather;
use hovercraft::limits::Limits;
use hovercraft::replica::Mode;
use hovercraft_machine::Runtime;

use super::{Model, Services, Simulation, Step};
use crate::checks::Found;
use crate::client::Habits;
use crate::cluster::Cluster;
use crate::disk::{DiskFault, DiskKnobs};
use crate::faults::{Fault, Plan, Planned, Target};
use crate::knobs::{Knobs, short_limits};
use crate::random::Random;
use crate::run::{Outcome, run_plan_until};
use crate::steps::{links, ms};
use crate::workload::Request;

mod bank;
mod checks;
mod control;
mod process;
mod rounds;
mod scenarios;

use bank::Bank;
pub(crate) use bank::Unwritable;
pub use bank::{Callback, Defect};
pub use checks::{DESTROYED, UNREPORTED};
pub(super) use control::Control;
pub(crate) use process::Process;
pub use scenarios::run_scenario;

/// A rule of the product that a run can turn off, to show that a check fails without it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Rule {
    /// The leader compares the members.
    Comparisons,
    /// The same bytes in another order are a finding.
    OrderMatters,
    /// They confirm no copy either.
    ExactConfirmation,
    /// A copy does not vote.
    CopiesAbstain,
    /// That includes the copy of a repair.
    RepairsAreCopies,
    /// A restart does not forget that a state is a copy.
    DurableMark,
    /// Nodes with later snapshots do not outvote one with an earlier snapshot.
    RestoredAbstain,
    /// A node saves a disputed state before it catches up.
    KeepDisputed,
    /// That includes a dispute about the order of the bytes.
    KeepReordered,
    /// Snapshots are restored on trial.
    Trials,
    /// After a failed trial, an untried snapshot does not replace the log.
    FailureSticks,
    /// The state of a trial must give its snapshot again.
    RoundTrip,
}

/// What a seed selects for the service.
#[derive(Clone, Copy, Debug)]
struct Case {
    defect: Defect,
    without: Option<Rule>,
    /// The number of writes after which the defect begins.
    onset: u64,
    /// The number of writes after which it shows in the output.
    visible_from: u64,
    /// The write that each node executes differently, or 0.
    strikes: [u64; 5],
    has_output_hash: bool,
    survives_panics: bool,
}

impl Case {
    fn draw(random: &mut Random, seed: u64, defect: Defect) -> Self {
        let latest = if defect == Defect::Incomplete { 300 } else { 80 };
        let (onset, is_hidden) = (20 + random.below(latest), random.chance(50));
        // Node 1 stays correct by itself.
        let mut strikes = [0, onset, 0, 0, 0];
        if !is_hidden && random.chance(60) {
            strikes[2..].fill_with(|| onset + random.below(30));
        }
        Self {
            defect,
            without: None,
            onset,
            visible_from: onset + if is_hidden { 100 + random.below(300) } else { 0 },
            strikes,
            has_output_hash: random.chance(85) || defect == Defect::Panics(Callback::OutputHash),
            survives_panics: seed.is_multiple_of(2),
        }
    }

    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }
}

struct Requests;

impl Model for Requests {
    fn request(&mut self, random: &mut Random) -> Request {
        let body = random.draw().to_be_bytes();
        if random.chance(10) { Request::read(body) } else { Request::write(body) }
    }

    fn check(&mut self, _: &mut Step<'_>) -> Found {
        unreachable!("a faulty service has no reference instance")
    }
}

/// Runs one seed of a service with this defect.
#[must_use]
pub fn run(defect: Defect, seed: u64) -> Outcome {
    let mut random = Random::new(seed ^ 0xFA17);
    let case = Case::draw(&mut random, seed, defect);
    let knobs = Knobs {
        mode: random.one_of(&[Mode::Raft, Mode::Hovercraft]),
        storm: ms(if matches!(defect, Defect::Panics(_)) { 600 } else { 1_500 }),
        ..knobs(seed, random.one_of(&[3, 3, 3, 3, 3, 5]), random.chance(50))
    };
    run_case(case, &knobs, &draw_plan(&mut random, &knobs, defect), Cluster::finish_faulty)
}

fn run_case(case: Case, knobs: &Knobs, plan: &Plan, end: scenarios::Script) -> Outcome {
    let simulation = Simulation::new(move || Runtime::new(Bank::new(1, case)), || Requests);
    let faulty = Some(Box::new(Control::new(case, knobs.nodes)));
    let workload = Services { faulty, ..simulation.workload(knobs, plan) };
    let mut outcome = run_plan_until(knobs, plan, workload, end);
    let (nodes, has_disks) = (knobs.nodes, knobs.disk.is_some());
    outcome.story.insert(0, format!("{nodes} nodes, disks: {has_disks}, {case:?}"));
    outcome
}

/// The logs are short, in memory and on disk.
fn knobs(seed: u64, nodes: u8, has_disks: bool) -> Knobs {
    let mut knobs = Knobs { key: false, ..Knobs::usual(seed, nodes, Mode::Hovercraft) };
    knobs.limits = Limits { plain_ids_max: 256, sessions_max: 64, ..short_limits(knobs.limits) };
    (knobs.room.log_entries, knobs.room.unordered_max, knobs.room.commands_max) = (128, 128, 64);
    let disk = DiskKnobs { latency: ms(10), snapshot_after: 128 << 10 };
    knobs.disk = has_disks.then_some(disk);
    knobs.clients = vec![Habits { open_max: 8, pause: ms(5), ..Habits::USUAL }];
    knobs
}

/// One fault follows another. Many last until their node needs a snapshot.
fn draw_plan(random: &mut Random, knobs: &Knobs, defect: Defect) -> Plan {
    let loss_ppm = random.one_of(&[0, 5_000, 30_000]);
    let mut plan =
        Plan { weather: Some(Weather { loss_ppm, ..links(knobs.seed) }), faults: Vec::new() };
    let (spares_first, has_disks) = (random.chance(50), knobs.disk.is_some());
    let victims = Vec::from_iter((1 + u8::from(spares_first)..=knobs.nodes).map(Target::Node));
    let mut at = random.time_below(ms(400));
    if random.chance(40) {
        // This node misses the onset, and then copies the state of either side.
        at = ms(550);
        plan.faults.push(Planned { at: ms(20), fault: Fault::Isolate(Target::Node(3)) });
        plan.faults.push(Planned { at, fault: Fault::Heal });
        at += random.time_below(ms(400));
    }
    while at < knobs.storm {
        let node = random.one_of(&victims);
        let (fault, end) = match random.below(8) {
            0 | 1 => (Fault::Isolate(node), Some(Fault::Heal)),
            2 => (Fault::HandOver, None),
            3 | 4 if has_disks => (Fault::Disk(node, DiskFault::Restarts), None),
            5 if has_disks && !spares_first => (Fault::PowerCut(ms(50)), None),
            // The last disk that loads must not be lost to a fault.
            6 if has_disks && !defect.breaks_snapshots() => {
                (Fault::Disk(node, DiskFault::Wiped), None)
            }
            _ => (Fault::Crash(node), Some(Fault::Restart)),
        };
        plan.faults.push(Planned { at, fault });
        if let Some(fault) = end {
            at = knobs.storm.min(at + ms(random.one_of(&[10, 500, 600])));
            plan.faults.push(Planned { at, fault });
        }
        at += random.time_below(ms(300));
    }
    plan
}
