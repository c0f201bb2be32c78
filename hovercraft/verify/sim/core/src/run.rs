//! One seed, one run: random faults, then [lasting faults](crate::lasting), then a calm phase in which everything must
//! come to an end.

use core::time::Duration;
use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use dataplane::sim::Weather;

use hovercraft::members::MemberChange;
use hovercraft::replica::Mode;
use hovercraft::wire::MemberAddress;
use raft_core::ids::NodeId;

use crate::checks::{Found, Violation};
use crate::client::SimClient;
use crate::cluster::{Cluster, address};
use crate::coverage::{Coverage, note_shape};
use crate::faults::{Fault, MemberFault, Plan, Target, Ways};

use crate::knobs::Knobs;
use crate::node::ELECTION_TIMEOUT;
use crate::ordered;
use crate::random::micros;
use crate::stops::has_quorum;
use crate::switch::RESYNC;
use crate::workload::Workload;

/// In a calm network everything comes to an end within so many of the longest election timeouts.
const CALM_TIMEOUTS: u32 = 20;
/// A window of plain ids, or a session, that has to end first comes on top.
const PROBES: u32 = 40;

/// Rule that a stuck run breaks.
pub const LIVENESS: &str = "liveness";
/// The rule that a panic breaks.
pub const ASSERTION: &str = "an assertion of the code's own";

/// What became of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// Nothing, or the first thing wrong.
    pub found: Result<(), Violation>,
    /// States that it reached.
    pub coverage: Coverage,
    /// Hash of all packets: equal for equal runs.
    pub trace: u64,
    /// Requests that clients made.
    pub operations: u64,
    /// Whether the history could not be decided: only where plain clients used ids again without learning their outcome.
    pub undecided: bool,
    /// Virtual time.
    pub virtual_us: u64,
    /// What happened, in words: faults as they met nodes, elections, the end.
    pub story: Vec<String>,
}

/// Runs a plan of faults, which may be a shorter one than the seed's. Returns the workload in its final state.
pub fn run_plan<W: Workload>(knobs: &Knobs, plan: &Plan, workload: W) -> (Outcome, W) {
    run_with(knobs, workload, &mut |run| run.inject(plan).and_then(|()| run.finish()))
}

/// Runs a plan of faults, and then `end` in place of the checks of liveness and histories.
pub(crate) fn run_plan_until<W: Workload>(
    knobs: &Knobs,
    plan: &Plan,
    workload: W,
    end: fn(&mut Cluster<W>) -> Found,
) -> Outcome {
    run_with(knobs, workload, &mut |run| run.inject(plan).and_then(|()| end(&mut run.cluster))).0
}

/// Runs a script in place of a plan.
pub fn run_script<W: Workload + Default>(
    knobs: &Knobs,
    script: &dyn Fn(&mut Cluster<W>) -> Found,
) -> Outcome {
    run_with(knobs, W::default(), &mut |run| script(&mut run.cluster).and_then(|()| run.finish())).0
}

fn run_with<W: Workload>(
    knobs: &Knobs,
    workload: W,
    steps: &mut dyn FnMut(&mut Run<W>) -> Found,
) -> (Outcome, W) {
    quiet_panics();
    let cluster = Cluster::with_workload(knobs.clone(), Weather::CALM, workload);
    let mut run = Run { cluster, undecided: false, story: Vec::new() };
    RUNNING.set(true);
    let caught = panic::catch_unwind(AssertUnwindSafe(|| steps(&mut run)));
    RUNNING.set(false);
    run.outcome(caught.unwrap_or_else(|_| Err(Violation::new(ASSERTION, last_panic()))))
}

/// The text and place of the last panic in a run on this thread.
#[must_use]
pub fn last_panic() -> String {
    PANIC.take()
}

thread_local! {
    /// Text and place of the last panic of a run on this thread.
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
    static RUNNING: RefCell<bool> = const { RefCell::new(false) };
}

/// A panic inside a run is a finding, and told as one.
fn quiet_panics() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if RUNNING.with_borrow(|running| *running) {
                PANIC.with_borrow_mut(|text| *text = info.to_string().replace('\n', " "));
            } else {
                usual(info);
            }
        }));
    });
}

struct Run<W: Workload> {
    cluster: Cluster<W>,
    undecided: bool,
    story: Vec<String>,
}

impl<W: Workload> Run<W> {
    fn inject(&mut self, plan: &Plan) -> Found {
        let leader = self.cluster.settle()?;
        self.tell(&format!("n{leader} leads"));
        if self.cluster.hints.is_on {
            self.cluster.watch_leaders();
        }
        for habits in self.cluster.knobs.clients.clone() {
            self.cluster.add_drawn_client(habits);
        }
        if !ordered::upgrades_late(self.cluster.knobs.seed) {
            self.cluster.upgrade_if_ordered()?;
        }
        if let Some(weather) = plan.weather {
            self.cluster.network.set_weather(weather);
            self.tell(&crate::faults::in_words(&weather));
        }
        let began = self.cluster.now;
        for planned in &plan.faults {
            self.cluster.run_until(began + planned.at)?;
            if let Fault::Crash(Target::Node(node)) = planned.fault {
                self.cluster.aim_at_kernel(node)?;
            }
            self.cluster.upgrade_if_ordered()?;
            let leader = self.cluster.leader();
            self.strike(planned.fault);
            self.cluster.draw_hints(leader);
        }
        self.cluster.run_until(began + self.cluster.knobs.storm)
    }

    /// The liveness check, the phase without faults, and the checks of the history.
    fn finish(&mut self) -> Found {
        let mut story = Vec::new();
        let has_lasted = self.cluster.check_liveness(&mut story);
        let lines = story.iter().map(|(at, what)| format!("{:>6} ms  {what}", micros(*at) / 1_000));
        self.story.extend(lines);
        let has_lasted = has_lasted?;
        self.tell("calm");
        self.cluster.calm();
        self.cluster.mend_disks();
        let ended = self.cluster.end_stops().and_then(|()| self.come_to_an_end());
        let has_ended = match ended.and_then(|()| W::come_to_rest(&mut self.cluster)) {
            Err(stuck) if stuck.rule == LIVENESS && !has_quorum(&self.cluster, |_| true) => {
                self.end_without_quorum().map(|()| false)?
            }
            Err(stuck) => return Err(stuck),
            Ok(()) => self.cluster.check_order().map(|()| true)?,
        };
        if has_ended && has_lasted {
            self.cluster.check_sound_verdict()?;
        }
        W::judge(&mut self.cluster, has_ended).map(|is_decided| self.undecided = !is_decided)
    }

    fn tell(&mut self, what: &str) {
        let ms = micros(self.cluster.now) / 1_000;
        let leader = self.cluster.leader().unwrap_or(0);
        self.story.push(format!("{ms:>6} ms  {what}  [leader: {leader}]"));
    }

    fn place_of(&self, target: Target) -> u8 {
        match target {
            Target::Node(node) => node,
            Target::Leader => self.cluster.leader().unwrap_or(1),
        }
    }

    fn strike(&mut self, fault: Fault) {
        self.tell(&fault.to_string());
        let cluster = &mut self.cluster;
        let now = cluster.now;
        match fault {
            Fault::Weather(weather) => cluster.network.set_weather(weather),
            Fault::Heal => cluster.network.heal(),
            Fault::HandOver => self.hand_over(),
            Fault::StopAll { apart, back } => cluster.stop_all(apart, back),
            Fault::PowerCut(back) => cluster.cut_power(back),
            Fault::Disk(target, fault) => self.cluster.strike_disk(self.place_of(target), fault),
            Fault::Member(node, wish) => self.wish(node, wish),
            Fault::Split(side) => self.split(side),
            Fault::Strand(other) => {
                let leader = self.place_of(Target::Leader);
                self.split(1 << (leader - 1) | 1 << (other - 1));
            }
            Fault::Restart => {
                if let Some(dead) = cluster.nodes.iter().find(|node| !node.alive) {
                    let id = dead.id.number();
                    cluster.restart(id);
                    cluster.checks.coverage.note("later_lives");
                }
            }
            Fault::Burst(client, count) => cluster.clients[usize::from(client)].hurry(now, count),
            Fault::PauseClient(client, span) => {
                let client = &mut cluster.clients[usize::from(client)];
                client.paused_until = client.paused_until.max(now + span);
                cluster.network.set_paused(client.endpoint, true);
                cluster.checks.coverage.note("client_pauses");
            }
            Fault::NewClient(client) => {
                let client = &mut cluster.clients[usize::from(client)];
                client.begin_anew(now).expect("it made a client before");
                cluster.checks.coverage.note("clients_replaced");
            }
            Fault::Isolate(target)
            | Fault::Fence(target)
            | Fault::Cut(target, ..)
            | Fault::Deaf(target)
            | Fault::Pause(target, _)
            | Fault::PauseApplication(target, _)
            | Fault::Crash(target)
            | Fault::Clock(target, _) => {
                let victim = self.place_of(target);
                self.strike_node(victim, fault);
            }
        }
    }

    /// Nothing passes between these nodes, node 1 being bit 0, and the others.
    fn split(&mut self, side: u16) {
        let cluster = &mut self.cluster;
        cluster.checks.coverage.note("splits");
        let ends: Vec<_> = cluster.nodes.iter().map(|node| node.endpoint).collect();
        let on_side = |place: &usize| side & 1 << place != 0;
        for one in (0..ends.len()).filter(on_side) {
            for other in (0..ends.len()).filter(|place| !on_side(place)) {
                cluster.network.partition(ends[one], ends[other]);
            }
        }
    }

    fn strike_node(&mut self, victim: u8, fault: Fault) {
        let cluster = &mut self.cluster;
        let (now, place) = (cluster.now, usize::from(victim - 1));
        let endpoint = cluster.nodes[place].endpoint;
        let coverage = &mut cluster.checks.coverage;
        match fault {
            Fault::Isolate(_) => cluster.network.isolate(endpoint),
            Fault::Fence(_) => {
                coverage.note("fenced_nodes");
                for other in 0..cluster.nodes.len() {
                    let other = cluster.nodes[other].endpoint;
                    cluster.network.partition(endpoint, other);
                }
            }
            Fault::Cut(_, other, ways) => {
                let other = cluster.nodes[usize::from(other - 1)].endpoint;
                cluster.network.block(endpoint, other);
                match ways {
                    Ways::Both => cluster.network.block(other, endpoint),
                    Ways::There => coverage.note("one_way_cuts"),
                }
            }
            Fault::Deaf(_) => {
                cluster.network.set_deaf(endpoint, true);
                coverage.note("members_deaf_to_multicast");
            }
            Fault::Pause(_, span) => {
                coverage.note("pauses");
                cluster.pause(victim, now + span);
            }
            Fault::PauseApplication(_, span) => {
                coverage.note("stalls_of_the_application");
                cluster.nodes[place].application_paused_until = now + span;
            }
            Fault::Crash(_) if cluster.may_crash(victim) => {
                cluster.checks.coverage.note("crashes");
                cluster.crash(victim);
            }
            Fault::Clock(_, rate) => {
                cluster.checks.coverage.note("clocks_changed");
                cluster.nodes[place].clock.set_rate(now, rate);
            }
            _ => {}
        }
    }

    fn wish(&mut self, node: u8, wish: MemberFault) {
        let cluster = &mut self.cluster;
        let Some(leader) = cluster.leader() else { return };
        let now = cluster.own_time(leader);
        let at = MemberAddress {
            id: NodeId::new(node).expect("from 1 on"),
            data: address(node),
            admin: core::net::SocketAddr::from(([10, 0, 1, node], 9_000)),
        };
        let (wish, state) = match wish {
            // HC11e: who is left alone ends at once, and everything with it.
            MemberFault::Remove if !cluster.are_stops_over() => return,
            MemberFault::Remove => (MemberChange::Remove(at.id), "members_removed"),
            MemberFault::Add => (MemberChange::Add(at), "members_added"),
            MemberFault::Promote => (MemberChange::Promote(at.id), "members_promoted"),
        };
        let leader = &mut cluster.nodes[usize::from(leader - 1)];
        if leader.paused_until > cluster.now {
            return;
        }
        leader.touched = true;
        let taken = leader.replica.wish(now, wish).is_ok();
        cluster.checks.coverage.note(if taken { state } else { "wishes_refused" });
    }

    fn hand_over(&mut self) {
        let cluster = &mut self.cluster;
        let Some(leader) = cluster.leader() else { return };
        let now = cluster.own_time(leader);
        let node = &mut cluster.nodes[usize::from(leader - 1)];
        if node.replica.hand_leadership_over(now, None) {
            node.touched = true;
            cluster.checks.coverage.note("hand_overs");
        }
    }

    /// Liveness: with the network whole, every request ends, every client gets an answer to a new one, and the members agree.
    fn come_to_an_end(&mut self) -> Found {
        let limit = ELECTION_TIMEOUT.1 * CALM_TIMEOUTS;
        let cluster = &mut self.cluster;
        for client in &mut cluster.clients {
            client.stopping = true;
        }
        let waits = |cluster: &Cluster<W>| !cluster.clients.iter().all(SimClient::is_idle);
        if !cluster.run_while(limit, waits)? {
            return Err(self.cluster.stuck(limit, "clients still wait"));
        }
        // Whoever is refused for what is full now gets an answer when that has passed.
        let ends =
            self.cluster.knobs.limits.plain_window.max(self.cluster.knobs.limits.session_expiry);
        for place in 0..self.cluster.clients.len() {
            if !self.is_answered(place, ends)? {
                return Err(self.cluster.stuck(limit, &format!("client {place} gets no answer")));
            }
        }
        let differ = |cluster: &Cluster<W>| !members_agree(cluster);
        if !self.cluster.run_while(limit, differ)? {
            return Err(self.cluster.stuck(limit, "members do not agree"));
        }
        self.nothing_is_counted()
    }

    /// HC10: whatever was lost or came twice, a middlebox counts what there is once its leader has said so: nothing.
    fn nothing_is_counted(&mut self) -> Found {
        let cluster = &mut self.cluster;
        if cluster.knobs.middlebox.is_none() {
            return Ok(());
        }
        let left = |cluster: &Cluster<W>| {
            let switch = cluster.switch.as_ref();
            switch.and_then(|switch| switch.in_system(cluster.now)).unwrap_or(0)
        };
        // What nobody ordered waits until it expires, by a clock that may be slow; a late copy counts until the leader's next word.
        let rest = 3 * (cluster.knobs.limits.unordered_expiry + RESYNC);
        if cluster.run_while(rest, |cluster| left(cluster) > 0)? {
            return Ok(());
        }
        let text = format!("{} requests count as in the system, where none are", left(cluster));
        Err(Violation::new("HC10", text))
    }

    /// A majority died: nothing is promised but that nothing goes wrong. What was answered may stand committed in a log, and nobody can say so: there is no history to judge.
    fn end_without_quorum(&mut self) -> Found {
        self.tell("no quorum can be had");
        self.cluster.checks.coverage.note("left_without_quorum");
        for client in &mut self.cluster.clients {
            client.stopping = true;
        }
        let waits = |cluster: &Cluster<W>| !cluster.clients.iter().all(SimClient::is_idle);
        self.cluster.run_while(Duration::from_secs(10), waits)?;
        Ok(())
    }

    /// Asks for one thing until it is answered, or refused for good: the session table may be full of others.
    fn is_answered(&mut self, place: usize, ends: Duration) -> Result<bool, Violation> {
        let limit = ELECTION_TIMEOUT.1 * CALM_TIMEOUTS;
        let full = self.cluster.knobs.clients.len() as u64
            > u64::from(self.cluster.knobs.limits.sessions_max);
        let asks_from = self.cluster.clients[place].asks_from();
        self.cluster.run_until(self.cluster.now.max(asks_from))?;
        for probe in 0..PROBES {
            self.cluster.upgrade_if_ordered()?;
            let cluster = &mut self.cluster;
            let before = cluster.clients[place].answered();
            let value = format!("{place}.{probe}");
            let request = cluster.workload.probe(&value, &mut cluster.random);
            cluster.clients[place].submit(cluster.now, request);
            cluster.run_while(limit, |cluster| !cluster.clients[place].is_idle())?;
            if cluster.clients[place].answered() > before || full {
                return Ok(true);
            }
            cluster.run_until(cluster.now + ends / 8)?;
        }
        Ok(false)
    }

    fn outcome(mut self, found: Found) -> (Outcome, W) {
        let cluster = &mut self.cluster;
        for node in cluster.nodes.iter().filter(|node| node.alive) {
            cluster.checks.coverage.add_totals(node);
        }
        note_shape(cluster);
        let operations = cluster.clients.iter().map(|client| client.history.len() as u64).sum();
        if let Err(violation) = &found {
            self.story.push(format!("{:>6} ms  {violation}", micros(cluster.now) / 1_000));
        }
        let outcome = Outcome {
            found,
            coverage: core::mem::take(&mut cluster.checks.coverage),
            trace: cluster.network.trace(),
            operations,
            undecided: self.undecided,
            virtual_us: micros(cluster.now),
            story: self.story,
        };
        (outcome, self.cluster.workload)
    }
}

impl<W: Workload> Cluster<W> {
    /// The violation of a run that has made no progress for `limit`.
    pub(crate) fn stuck(&self, limit: Duration, what: &str) -> Violation {
        let mut text = format!("{what} after {limit:?} of calm");
        for node in self.nodes.iter().filter(|node| node.alive) {
            text += &format!("\n    {:?}", node.replica.status());
            text += &format!("\n      {:?}", node.replica.counters());
        }
        Violation::new(LIVENESS, text)
    }
}

/// Whether every living node votes, in the life that it has, and has applied all that the leader has in its log.
pub(crate) fn members_agree<W: Workload>(cluster: &Cluster<W>) -> bool {
    if cluster.knobs.mode == Mode::Unreplicated {
        return true;
    }
    let Some(leader) = cluster.leader() else { return false };
    let leader = &cluster.nodes[usize::from(leader - 1)].replica;
    let Some(core) = leader.core() else { return false };
    let (last, configuration) = (core.last_index(), core.configuration());
    let settled = !configuration.is_joint() && configuration.epoch <= core.commit();
    settled
        && cluster.nodes.iter().filter(|node| node.alive).all(|node| {
            let status = node.replica.status();
            let stands = if configuration.electorate().contains(node.id) {
                configuration.voters.contains(&node.life())
            } else {
                // One that the operator removed, or has not promoted.
                let learns = configuration.learners.iter().any(|one| one.id == node.id);
                if !learns {
                    return true;
                }
                configuration.learners.contains(&node.life())
            };
            stands && status.applied == last && status.commit == last
        })
}
