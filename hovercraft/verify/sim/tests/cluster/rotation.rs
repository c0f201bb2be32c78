//! `hovercraft-ctl keys rotate`, interrupted after each step (design HC13). The rules of the tool and of the nodes are
//! the real ones. All key files keep the first key, as in a read-only directory.

use core::assert_matches;

use dataplane::sim::Weather;
use evidence::history::OperationOutcome;
use hovercraft::replica::Mode;
use hovercraft::wire::keys::Encryption;
use hovercraft::wire::{ClusterKeys, KeyCheck};
use hovercraft_health::rotation::{
    Action, Change, Goal, KeyReport, Keyring, Node, Obstacle, Step, next,
};
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::Cluster;
use hovercraft_sim::history;
use hovercraft_sim::knobs::Knobs;
use hovercraft_sim::node::CLUSTER_KEY as OLD;
use hovercraft_sim_core::disk::DiskKnobs;
use hovercraft_sim_core::steps::ms;

use super::pass;

const NEW: [u8; 32] = [8; 32];
const ALL: [u8; 3] = [1, 2, 3];

/// Three steps on each of three nodes.
const STEPS: usize = 9;

struct Site {
    cluster: Cluster,
    /// What each node has stored.
    keyrings: [Keyring; 3],
    case: String,
}

fn key_file() -> ClusterKeys {
    ClusterKeys::listed(Some(OLD), None, Encryption::Required)
}

fn rotation(old: [u8; 32], new: [u8; 32]) -> (Goal, [u8; 32]) {
    (Goal::rotate(KeyCheck::of(&old), KeyCheck::of(&new)), new)
}

impl Site {
    /// A cluster under load, with client keys, encryption and disks.
    fn new(number: usize, switch: bool, case: String) -> Self {
        // These seeds require encryption.
        let seed = 100 + 8 * u64::try_from(number).unwrap();
        let mode = if switch || number.is_multiple_of(2) { Mode::Hovercraft } else { Mode::Raft };
        let disk = Some(DiskKnobs { latency: ms(1), snapshot_after: 64 << 10 });
        let knobs = Knobs { closed: true, disk, switch, ..Knobs::usual(seed, 3, mode) };
        let mut cluster = Cluster::new(knobs, Weather::CALM);
        cluster.settle().unwrap();
        pass(&mut cluster, 50);
        cluster.upgrade().unwrap();
        cluster.add_client(Habits { pause: ms(20), ..Habits::USUAL });
        let mut site = Self { cluster, keyrings: ALL.map(|_| Keyring::new(key_file())), case };
        site.serves();
        site
    }

    fn serves(&mut self) {
        let before = self.cluster.clients[0].answered();
        let waits = |it: &Cluster| it.clients[0].answered() < before + 3;
        assert!(self.cluster.run_while(ms(10_000), waits).unwrap(), "{}", self.case);
    }

    fn facts(&self, goal: Goal) -> Vec<Node> {
        let report = |id: u8| {
            let node = self.cluster.node(id);
            let status = node.replica.rotation_status().filter(|_| node.alive);
            let status = status.ok_or(Obstacle::Down)?;
            let is_known = |key| key == goal.key || goal.old.is_none_or(|old| key == old);
            if !is_known(status.keys.sends) && !status.keys.accepts.is_some_and(is_known) {
                return Err(Obstacle::UnknownKey);
            }
            Ok(KeyReport::new(&status, &self.keyrings[usize::from(id - 1)]))
        };
        ALL.map(|id| Node::new(0, Some(id), report(id))).into()
    }

    fn tell(&mut self, place: usize, change: &Change) {
        let is_rewrapped =
            self.cluster.nodes[place].replica.rotation_status().unwrap().is_rewrapped;
        self.keyrings[place] = self.keyrings[place].changed(change, is_rewrapped).unwrap();
        self.cluster.reload(ALL[place], self.keyrings[place].keys());
    }

    /// Runs the tool until it ends, or until `stops` says so after a step. Returns its last decision if it has ended.
    fn run_until(
        &mut self,
        (goal, secret): (Goal, [u8; 32]),
        mut stops: impl FnMut(Action, u8) -> bool,
    ) -> Option<Step> {
        let end = self.cluster.now + ms(20_000);
        loop {
            let step = next(goal, &self.facts(goal));
            assert!(self.cluster.now < end, "{}: {step:?}", self.case);
            match step {
                Step::Tell(action, places) => {
                    for place in places {
                        self.tell(place, &Change::new(action, goal, Some(secret)));
                        if stops(action, ALL[place]) {
                            return None;
                        }
                        pass(&mut self.cluster, 2);
                    }
                }
                Step::Wait(_) => pass(&mut self.cluster, 5),
                _ => return Some(step),
            }
        }
    }

    fn run(&mut self, rotation: (Goal, [u8; 32])) -> Step {
        self.run_until(rotation, |_, _| false).unwrap()
    }

    fn interrupt_after(&mut self, mut steps: usize) {
        self.run_until(rotation(OLD, NEW), |_, _| {
            steps -= 1;
            steps == 0
        });
    }

    fn start(&mut self, id: u8) {
        let keyring = &mut self.keyrings[usize::from(id - 1)];
        *keyring = keyring.clone().at_start(&key_file());
        self.cluster.restart_with(id, keyring.keys());
    }

    fn cut_power(&mut self) {
        let running = Vec::from_iter(ALL.into_iter().filter(|&id| self.cluster.node(id).alive));
        running.iter().for_each(|&id| self.cluster.end(id, Some(true)));
        running.iter().for_each(|&id| self.start(id));
    }

    /// Finishes the rotation. After a power cut, all nodes must serve with only its key, and with every write.
    fn finish(mut self, rotation: (Goal, [u8; 32])) {
        assert_eq!(self.run(rotation), Step::End(Vec::new()), "{}", self.case);
        self.cut_power();
        self.serves();
        self.cluster.clients[0].stopping = true;
        self.cluster.wait_for_client(0).unwrap();
        self.cluster.wait_for_agreement().unwrap();
        for id in ALL {
            let keys = self.cluster.status(id).keys.unwrap();
            let found = (keys.sends, keys.accepts, keys.lacks);
            assert_eq!(found, (rotation.0.key, None, None), "{}", self.case);
        }
        let verdict = history::verdict(&self.cluster);
        let bad = (verdict.acknowledged_lost, verdict.executed_twice, verdict.violations.len());
        assert_eq!(bad, (0, 0, 0), "{}: {verdict:?}", self.case);
    }

    fn assert_all_answered(&self) {
        let mut history = self.cluster.clients[0].history.iter();
        assert!(history.all(|it| it.outcome == OperationOutcome::Answered), "{}", self.case);
    }
}

#[test]
fn hc13_a_power_cut_after_any_step_locks_nobody_out() {
    for steps in 1..=STEPS {
        let mut site = Site::new(steps, false, format!("after {steps} steps"));
        site.interrupt_after(steps);
        site.cut_power();
        site.serves();
        site.finish(rotation(OLD, NEW));
    }
}

#[test]
fn hc13_a_node_that_fails_after_any_step_gets_the_key_later() {
    for (steps, down) in (0..STEPS).flat_map(|steps| ALL.map(|down| (steps, down))) {
        let mut site = Site::new(steps, false, format!("node {down} after {steps} steps"));
        if steps > 0 {
            site.interrupt_after(steps);
        }
        site.cluster.end(down, Some(true));
        let behind = vec![(usize::from(down - 1), Obstacle::Down)];
        assert_eq!(site.run(rotation(OLD, NEW)), Step::End(behind), "{}", site.case);
        site.cut_power();
        site.start(down);
        site.serves();
        site.finish(rotation(OLD, NEW));
    }
}

#[test]
fn hc13_a_power_cut_after_any_step_with_a_node_down_locks_nobody_out() {
    // Six steps leave node 3 behind, and three more follow its return.
    for steps in 1..=STEPS {
        let mut site = Site::new(steps, false, format!("after {steps} steps"));
        site.cluster.crash(3);
        site.interrupt_after(steps);
        if steps > 6 {
            site.start(3);
            site.interrupt_after(steps - 6);
        }
        site.cut_power();
        site.serves();
        if steps <= 6 {
            site.start(3);
        }
        site.finish(rotation(OLD, NEW));
    }
}

#[test]
fn hc13_a_node_that_returns_gets_the_key_without_a_leader() {
    let mut site = Site::new(0, false, String::new());
    site.cluster.crash(3);
    site.run(rotation(OLD, NEW));
    site.cluster.crash(1);
    site.start(3);
    pass(&mut site.cluster, 1_000);
    assert_eq!(site.run(rotation(OLD, NEW)), Step::End(vec![(0, Obstacle::Down)]));
    site.serves();
    site.start(1);
    site.finish(rotation(OLD, NEW));
}

#[test]
fn hc13_a_slow_disk_keeps_the_old_key_until_it_has_the_rewrapped_hash_key() {
    let mut site = Site::new(0, false, String::new());
    let [_, slow] = site.cluster.roles().unwrap();
    site.cluster.node_mut(slow).disk.as_mut().unwrap().slow_down(ms(200));
    site.run_until(rotation(OLD, NEW), |action, id| (action, id) == (Action::Drop, slow));
    site.cut_power();
    site.finish(rotation(OLD, NEW));
}

#[test]
fn hc13_an_abort_returns_to_the_old_key_until_a_node_has_dropped_it() {
    let abort = (Goal::abort(KeyCheck::of(&OLD)), OLD);
    for steps in 1..=7 {
        let mut site = Site::new(steps, false, format!("after {steps} steps"));
        site.interrupt_after(steps);
        pass(&mut site.cluster, 1_200);
        if steps == 7 {
            assert_matches!(site.run(abort), Step::Refuse(..));
            site.finish(rotation(OLD, NEW));
        } else {
            site.run(abort);
            site.assert_all_answered();
            site.finish(abort);
        }
    }
}

#[test]
fn hc13_two_rotations_fail_no_request_even_if_a_switch_keeps_the_first_key() {
    for switch in [false, true] {
        let mut site = Site::new(0, switch, format!("switch: {switch}"));
        for (old, new) in [(OLD, NEW), (NEW, [9; 32])] {
            assert_eq!(site.run(rotation(old, new)), Step::End(Vec::new()));
            site.serves();
        }
        site.assert_all_answered();
        site.finish(rotation(NEW, [9; 32]));
    }
}

#[test]
fn hc13_an_abort_keeps_the_key_of_a_rewrap_that_is_not_committed() {
    let abort = (Goal::abort(KeyCheck::of(&OLD)), OLD);
    let mut site = Site::new(0, false, String::new());
    let epoch = |it: &Cluster| {
        ALL.map(|id| it.node(id).replica.rotation_status().unwrap().epoch).into_iter().max()
    };
    let before = epoch(&site.cluster);
    site.interrupt_after(6);
    assert!(site.cluster.run_while(ms(10_000), |it| epoch(it) == before).unwrap());
    for place in 0..ALL.len() {
        site.tell(place, &Change::new(Action::Send, abort.0, None));
    }
    let step = next(abort.0, &site.facts(abort.0));
    assert!(matches!(step, Step::Wait(_)), "{step:?}");
    site.run_until(abort, |action, _| action == Action::Drop);
    site.cut_power();
    site.finish(abort);
}
