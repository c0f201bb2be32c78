//! A cluster of real processes under load and faults, for as long as asked: `hovercraft-lab torment`.
//!
//! ```text
//!   period  |--- load: one size of values ------------------------| heal, settle, check |--- the next …
//!   faults      pause      cut 1>3        loss 7 %      switch
//!               |--hold--| rest |--hold--| rest …            QUIET
//!   calm    |--- short values, no faults ---| check, nothing | look at memory |--- …   once for all sizes, where memory is judged
//! ```
//!
//! Faults are drawn from the seed ([`draw`]), one at a time, each held and then undone. Changes of the members are drawn among them
//! (`change.rs`), and stay: the cluster moves from host to host, grows and shrinks. Every operation of every period is
//! recorded and checked exactly, by log index, on one replay that goes through all periods ([`Auditor`]): memory is that of one
//! period. What comes out is [`Summary`].
//!
//! Invariants:
//! 1. Equal seeds draw equal faults in equal order; whom a drawn `leader` is and how many faults fit in a period, the machine
//!    decides.
//! 2. A node that ended and that nobody killed ends the torment, and is reported; so does a history that does not hold.
//! 3. Killed nodes are so few that those that take part are a majority, but for power cuts.
//! 4. At the end everybody takes part and follows one leader.
//! 5. Where memory is judged the two eldest are spared from shortly before the second half on, whoever leads, so that they live long enough
//!    for that, and all looks follow on the same calm ([`memory`]). With power cuts nobody does, and it is not judged.

mod change;
pub mod draw;
pub mod memory;
pub mod summary;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use evidence::history::{OperationKind, OperationOutcome};
use history_checker::Verdict;

use crate::action::{Action, Target};
use crate::cluster::{self, Lab};
use crate::disks::Disks;
use crate::evidence::{Auditor, read_history, takes_part};
use crate::ffi;
use crate::load::{self, Load};
use crate::process::Identity;
use crate::run::ELECTION;

use draw::{Deed, Draw, Fault, Kind};
use memory::{JUDGED, Resident, spares};
use summary::{Event, Summary};

/// What to do.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The cluster.
    pub cluster: cluster::Plan,
    /// The load generator.
    pub load_program: PathBuf,
    /// `hovercraft-ctl`.
    pub ctl_program: PathBuf,
    /// How long.
    pub length: Duration,
    /// Of the faults.
    pub seed: u64,
    /// Which faults.
    pub kinds: Vec<Kind>,
    /// Requests per second.
    pub rate: u32,
}

/// Entries of a log: at the usual rate all tables, and the audits, which have 16 for each of these, are full in less than six minutes.
pub const LOG: u32 = 8_192;

/// Length of a period.
const PERIOD: Duration = Duration::from_secs(20);

/// At the end of a period nothing is done any more.
const QUIET: Duration = Duration::from_secs(3);

/// Within this after its end everybody takes part again.
const WHOLE_AGAIN: Duration = Duration::from_secs(120);

/// Time between two looks at nodes.
const LOOK: Duration = Duration::from_millis(500);

/// Bytes of a value, one after the other in periods: of several packets, of one just too long, and of one with room.
const VALUES: [u32; 4] = [9_000, 1_440, 1_000, 32];

/// Load of a calm: it goes round all logs twice, and over all keys.
const CALM: Duration = Duration::from_secs(8);
const CALM_RATE: u32 = 2 * LOG / 8;

/// Without load, until pools and the allocator have given back what they do not need.
const REST: Duration = Duration::from_secs(20);

/// Lives by which memory is judged.
const SPARED: usize = 2;

struct Torment<'a> {
    plan: &'a Plan,
    lab: Lab,
    auditor: Auditor,
    draw: Draw,
    killed: BTreeSet<u8>,
    events: Vec<Event>,
    residents: Vec<Resident>,
    summary: Summary,
    began: Instant,
    interrupted: &'a dyn Fn() -> bool,
}

/// Runs it, and takes the cluster down; its logs stay when something was found.
///
/// # Errors
///
/// When anything fails that is not the cluster's answer to what is done to it.
pub fn run(
    plan: &Plan,
    say: &mut dyn FnMut(&str),
    interrupted: &dyn Fn() -> bool,
) -> anyhow::Result<Summary> {
    let cuts_power = plan.kinds.iter().any(|kind| draw::OF_DISKS.contains(kind));
    ensure!(
        !cuts_power || plan.cluster.disks != Disks::None,
        "--kinds power-cut and blackout are for --durability disk"
    );
    let mut lab = Lab::up(&plan.cluster, say)?;
    lab.wait_for_leader(ELECTION, interrupted)?;
    let auditor = Auditor::new(&lab.view.group().service)?;
    let mut kinds = plan.kinds.clone();
    kinds.retain(|&kind| kind != Kind::Aggregator || plan.cluster.has_aggregator());
    let mut torment = Torment {
        plan,
        auditor,
        draw: Draw::new(plan.seed, &kinds),
        killed: BTreeSet::new(),
        events: Vec::new(),
        residents: Vec::new(),
        summary: Summary::new(&lab.view, plan.seed),
        began: Instant::now(),
        interrupted,
        lab,
    };
    let mut number = 0;
    while torment.summary.holds() && torment.began.elapsed() < plan.length {
        let value = VALUES[number % VALUES.len()];
        // Behind a shorter one, pools would still be giving back what longer values took.
        let whole = torment.began.elapsed() + PERIOD <= plan.length;
        let verdict = torment.period(number, value);
        // What was found before may be why there is no verdict.
        let found = |error, text: &String| anyhow::Error::context(error, text.clone());
        let verdict =
            verdict.map_err(|error| torment.summary.findings.iter().fold(error, found))?;
        number += 1;
        say(&torment.line(value, &verdict));
        let rounds = !cuts_power && plan.length >= JUDGED && number % VALUES.len() == 0;
        if rounds && whole && torment.summary.holds() {
            say(&torment.calm(number)?);
        }
    }
    if torment.summary.holds() {
        torment.end_whole()?;
    }
    let Torment { mut summary, lab, began, residents, .. } = torment;
    summary.end(began.elapsed(), &residents);
    if summary.holds() {
        lab.down()?;
    } else {
        say(&format!("logs are left in {}", lab.view.path.display()));
    }
    Ok(summary)
}

impl Torment<'_> {
    /// One load, faults meanwhile, and the check of what clients saw.
    fn period(&mut self, number: usize, value: u32) -> anyhow::Result<Verdict> {
        let left = self.plan.length.saturating_sub(self.began.elapsed());
        let length = PERIOD.min(left).max(2 * QUIET);
        let mut running = self.load(number, value, self.plan.rate, length)?;
        let end = length.saturating_sub(QUIET);
        let mut at = Duration::from_secs(1);
        while at < end && self.summary.holds() {
            self.wait(&mut running, at)?;
            let fault = self.draw.draw();
            let hold = fault.hold.min(end.saturating_sub(at));
            let begun = self.begin(&fault)?;
            match &fault.deed {
                Deed::Fault(_) if begun => {
                    self.wait(&mut running, at + hold)?;
                    self.undo(&fault)?;
                }
                Deed::Fault(_) => {}
                // Which took its time.
                Deed::Change(_) => at = running.now().unwrap_or(at).max(at),
            }
            at += hold + fault.rest;
        }
        self.check(running)
    }

    /// Nothing is done to a cluster under load, then there is none: what nodes hold now does not depend on what came before. Says
    /// how much that is.
    fn calm(&mut self, number: usize) -> anyhow::Result<String> {
        let mut running = self.load(number, VALUES[3], CALM_RATE, CALM)?;
        self.wait(&mut running, CALM)?;
        self.check(running)?;
        let end = Instant::now() + REST;
        while Instant::now() < end && !(self.interrupted)() {
            std::thread::sleep(LOOK);
        }
        let now = self.began.elapsed();
        let mut text = format!("{:6.0} s  memory at rest:", now.as_secs_f64());
        for &(node, life) in &self.lab.view.state.nodes {
            if let Some(look) = Resident::of(life, now) {
                let _ =
                    write!(text, " node {node} (process {}) {:.2} MB", life.pid, look.megabytes());
                self.residents.push(look);
            }
        }
        Ok(text)
    }

    /// Starts a load with values of so many bytes.
    fn load(
        &mut self,
        number: usize,
        value: u32,
        rate: u32,
        length: Duration,
    ) -> anyhow::Result<Load> {
        let more = [
            ("--value", value.to_string()),
            ("--seed", (self.plan.seed ^ number as u64).to_string()),
            ("--idle", "sleep".to_owned()),
        ];
        let load = load::Plan {
            program: self.plan.load_program.clone(),
            rate,
            workload: "kv".to_owned(),
            phases: vec![("torment".to_owned(), length)],
            more: more.into_iter().flat_map(|(name, value)| [name.to_owned(), value]).collect(),
        };
        Load::start(&mut self.lab, &load)
    }

    /// Waits for the end of a load, and checks what clients saw.
    fn check(&mut self, mut running: Load) -> anyhow::Result<Verdict> {
        running.wait(None, &mut |_| {}, self.interrupted)?;
        if let Some(event) = self.events.last_mut() {
            event.until.get_or_insert(ffi::monotonic());
        }
        self.look();
        let history = read_history(&running.history)?;
        let writes = history.iter().filter(|operation| {
            let answered = operation.outcome == OperationOutcome::Answered;
            operation.kind == OperationKind::Write && answered
        });
        let times = writes.filter_map(|write| write.completed_us).collect();
        self.summary.add_events(self.events.drain(..), times);
        let verdict = self.auditor.check(&self.lab.view, history, self.interrupted)?;
        self.summary.add_verdict(&verdict);
        Ok(verdict)
    }

    /// Nothing is done to them any more: all must take part again, and follow one leader.
    fn end_whole(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + WHOLE_AGAIN;
        while !(self.interrupted)() {
            let view = &self.lab.view;
            let out =
                |&(node, _): &(u8, Identity)| !view.status(node).is_ok_and(|it| takes_part(&it));
            let out: Vec<u8> =
                view.state.nodes.iter().filter(|one| out(one)).map(|one| one.0).collect();
            if out.is_empty() && view.agreed_leader().is_some() {
                return Ok(());
            }
            if Instant::now() > deadline {
                let finding = format!(
                    "{WHOLE_AGAIN:?} after the last fault the cluster is not whole: nodes {out:?} take no part, leader {:?}",
                    view.latest_leader()
                );
                self.summary.find(finding);
                return Ok(());
            }
            std::thread::sleep(LOOK);
        }
        bail!("interrupted")
    }

    /// Until this moment of the load's schedule.
    fn wait(&mut self, running: &mut Load, until: Duration) -> anyhow::Result<()> {
        let mut next = Instant::now();
        loop {
            if Instant::now() >= next {
                self.look();
                next = Instant::now() + LOOK;
            }
            let soon = running.now().map_or(Duration::ZERO, |now| now + LOOK);
            running.wait(Some(soon.min(until)), &mut |_| {}, self.interrupted)?;
            if running.now().is_some_and(|now| now >= until) {
                return Ok(());
            }
        }
    }

    /// Audits, and whether everybody lives who should.
    fn look(&mut self) {
        let view = &self.lab.view;
        self.auditor.look(view);
        let dead = view.dead();
        for node in dead.iter().filter(|node| !self.killed.contains(node)) {
            self.summary.died(&format!("node {node}"), &view.tail_of_log(*node));
        }
        for (name, log) in self.lab.ended_switches() {
            self.summary.died(&name, &log);
        }
    }

    /// Begins a fault; false when it could not be, as there is nobody to whom it could be done now.
    fn begin(&mut self, fault: &Fault) -> anyhow::Result<bool> {
        let began = ffi::monotonic();
        let begun = match &fault.deed {
            Deed::Change(change) => self.change(*change)?,
            Deed::Fault(Action::Kill { node }) if fault.kind == Kind::Kill => self.kill(*node)?,
            Deed::Fault(Action::PowerCut { node }) => self.cut_power(*node)?,
            Deed::Fault(action) => self.act(action)?,
        };
        if begun {
            if let Some(event) = self.events.last_mut() {
                event.until.get_or_insert(began);
            }
            self.events.push(Event { kind: fault.kind, began, until: None });
        } else {
            self.summary.passed_over(fault.kind);
        }
        Ok(begun)
    }

    fn act(&mut self, action: &Action) -> anyhow::Result<bool> {
        let by_role = action.names_a_role();
        if by_role && self.lab.view.latest_leader().is_none() {
            return Ok(false);
        }
        match self.lab.act(action) {
            Ok(_) => Ok(true),
            // The leader that was drawn may have gone between the look and the deed.
            Err(_) if by_role => Ok(false),
            Err(error) => Err(error).context(format!("{action:?}")),
        }
    }

    fn kill(&mut self, node: Target) -> anyhow::Result<bool> {
        let Some(node) = self.victim(node).filter(|_| self.can_lose_one()) else {
            return Ok(false);
        };
        self.killed.insert(node);
        self.act(&Action::Kill { node: Target::Node(node) })
    }

    fn cut_power(&mut self, drawn: Target) -> anyhow::Result<bool> {
        // An election may be under way.
        let Ok(nodes) = drawn.nodes(&self.lab.view) else { return Ok(false) };
        let target = if drawn == Target::All { drawn } else { Target::Node(nodes[0]) };
        self.killed.extend(self.auditor.power_cut(&self.lab.view, target)?.nodes);
        Ok(true)
    }

    /// Who has to go when this one is drawn: another one where that is a life by which memory is judged.
    fn victim(&self, drawn: Target) -> Option<u8> {
        let view = &self.lab.view;
        let mut elders = view.state.nodes.clone();
        elders.sort_by_key(|(_, life)| life.start);
        elders.truncate(if spares(self.began.elapsed(), self.plan.length) { SPARED } else { 0 });
        let dies = |node: &u8| elders.iter().all(|(elder, _)| elder != node);
        let drawn = drawn.nodes(view).ok()?.first().copied();
        drawn.filter(dies).or_else(|| view.awake().into_iter().rfind(dies))
    }

    fn undo(&mut self, fault: &Fault) -> anyhow::Result<()> {
        let view = &self.lab.view;
        let ended = matches!(fault.kind, Kind::Kill | Kind::PowerCut | Kind::Blackout);
        let undone = match fault.kind {
            Kind::Pause | Kind::PauseLeader => {
                ensure!(!view.paused().is_empty(), "a stopped node went on by itself");
                Action::Resume { node: Target::Paused }
            }
            _ if ended => Action::Restart { node: Target::Dead },
            Kind::Switch => Action::Restart { node: Target::Switch },
            Kind::Aggregator => Action::Restart { node: Target::Aggregator },
            _ => Action::Heal { links: Vec::new() },
        };
        if ended && view.dead().iter().any(|node| !self.killed.contains(node)) {
            // It is reported, not started again.
            self.look();
            return Ok(());
        }
        self.lab.act(&undone)?;
        if ended {
            self.killed.clear();
        }
        Ok(())
    }

    /// Invariant 3.
    fn can_lose_one(&self) -> bool {
        let view = &self.lab.view;
        let statuses = view.awake().into_iter().filter_map(|node| view.status(node).ok());
        let taking_part = statuses.filter(takes_part).count();
        taking_part > view.nodes().count() / 2 + 1
    }

    fn line(&self, value: u32, verdict: &Verdict) -> String {
        let faults: u64 = self.summary.faults.values().sum();
        format!(
            "{:6.0} s  values of {value:>4} bytes: {} operations, linearizable: {:?}; {faults} faults so far",
            self.began.elapsed().as_secs_f64(),
            verdict.operations,
            verdict.linearizable
        )
    }
}
