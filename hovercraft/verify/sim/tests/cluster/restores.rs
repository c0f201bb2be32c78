//! `hovercraft-ctl snapshot restore`, interrupted at each of its steps (design HC31).

use std::collections::{BTreeMap, BTreeSet};

use dataplane::sim::Weather;
use hovercraft::replica::{Mode, RestoreRefusal};
use hovercraft::restore::Operation;
use hovercraft::snapshot::{Summary, inspect};
use hovercraft_health::restore::{Refusal, Restore, Restored, Status, Step};
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::Cluster;
use hovercraft_sim::disk::DiskKnobs;
use hovercraft_sim::knobs::Knobs;
use kv::{Request, Response};
use r2p2::service::{Context, Reply, Service as _, SnapshotBytes, state_hash};

use super::{ms, pass};

/// What happens after a step, before its entry is committed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Fault {
    None,
    PowerCut,
    LeaderRestarts,
    /// The leader's hold of writes runs out.
    Delay,
}

/// A cluster under a load of writes to new keys, and the operator's machine.
struct Site {
    cluster: Cluster,
    writes: u64,
    /// The saved states, by the index in their names.
    files: BTreeMap<u64, Vec<u8>>,
    /// The indexes of all restores that any node has decided.
    restores: BTreeSet<u64>,
}

/// One run of the command.
struct Run {
    id: u64,
    restore: Restore,
    backup: Vec<u8>,
}

fn summary(bytes: &[u8]) -> Summary {
    inspect(&mut SnapshotBytes::new(bytes.to_vec())).unwrap()
}

impl Run {
    fn new(id: u64, backup: &[u8], again: Option<u64>) -> Self {
        Self {
            id,
            restore: Restore::new(id, summary(backup), again, true),
            backup: backup.to_vec(),
        }
    }
}

impl Site {
    /// Also returns a backup, which lacks the latest writes.
    fn new(seed: u64) -> (Self, Vec<u8>) {
        let mode = [Mode::Hovercraft, Mode::Raft][usize::from(seed % 4 == 3)];
        let disk = Some(DiskKnobs { latency: ms(1), snapshot_after: 64 << 10 });
        let mut knobs = Knobs { disk, key: true, ..Knobs::usual(seed, 3, mode) };
        // A node that is down needs a snapshot in some runs, and only entries in others.
        knobs.room.log_entries = [128, 4_096][usize::from(seed.is_multiple_of(3))];
        let mut cluster = Cluster::new(knobs, Weather::CALM);
        let leader = cluster.settle().unwrap();
        cluster.add_scripted_client(Habits { open_max: 16, ..Habits::USUAL }).unwrap();
        cluster.write(0, &[7; 6_000]).unwrap();
        let mut site =
            Self { cluster, writes: 0, files: BTreeMap::new(), restores: BTreeSet::new() };
        site.pass(20);
        site.cluster.upgrade().unwrap();
        site.pass(20);
        let backup = site.cluster.save_backup(leader).unwrap().unwrap();
        site.pass(20);
        (site, backup)
    }

    fn pass(&mut self, milliseconds: u64) {
        for _ in 0..milliseconds.div_ceil(2) {
            self.writes += 1;
            let key = format!("k{}", self.writes);
            self.cluster.clients[0].put(self.cluster.now, key.as_bytes(), b"v");
            pass(&mut self.cluster, 2);
            let last = self.cluster.nodes.iter().filter_map(|it| it.replica.restores().1.last);
            self.restores.extend(last.map(|last| last.index));
        }
    }

    fn send(&mut self, leader: u8, operation: &Operation) {
        let (now, node) = (self.cluster.own_time(leader), self.cluster.node_mut(leader));
        let _ = node.replica.request_restore(now, operation);
        node.touched = true;
        self.cluster.step_nodes().unwrap();
    }

    /// Takes the next step, and does not wait for its effect.
    fn step(&mut self, run: &mut Run) -> Step {
        let Some(leader) = self.cluster.leader() else { return Step::Wait };
        let step = run.restore.next(&Status::of(&self.cluster.node(leader).replica));
        match step {
            Step::Confirm => run.restore.on_confirmed(),
            Step::Send(ref operation) => self.send(leader, operation),
            Step::Upload(offset) => {
                let rest = &run.backup[usize::try_from(offset).unwrap()..];
                let bytes = rest[..rest.len().min(run.backup.len() / 2 + 1)].to_vec();
                self.send(leader, &Operation::Chunk { id: run.id, offset, bytes });
            }
            Step::Check => run.restore.on_checked(),
            Step::Save(name) => {
                if let Some(bytes) = self.cluster.save_backup(leader).unwrap() {
                    run.restore.on_saved(summary(&bytes).head.point.index.to_wire());
                    self.files.insert(name, bytes);
                }
            }
            _ => {}
        }
        step
    }

    fn finish(&mut self, run: &mut Run) -> Step {
        for _ in 0..1_000 {
            match self.step(run) {
                end @ (Step::Done(_) | Step::DoneBefore(_) | Step::Refuse(_)) => return end,
                _ => self.pass(10),
            }
        }
        panic!("the command does not end");
    }

    fn restore(&mut self, run: &mut Run) -> Restored {
        match self.finish(run) {
            Step::Done(restored) | Step::DoneBefore(restored) => restored,
            other => panic!("{other:?}"),
        }
    }

    fn strike(&mut self, fault: Fault) {
        match (fault, self.cluster.leader()) {
            (Fault::PowerCut, _) => {
                let running = Vec::from_iter((1..=3).filter(|&it| self.cluster.node(it).alive));
                running.iter().for_each(|&node| self.cluster.end(node, Some(true)));
                self.pass(10);
                running.iter().for_each(|&node| self.cluster.restart(node));
            }
            (Fault::LeaderRestarts, Some(leader)) => {
                self.cluster.crash(leader);
                self.pass(400);
                self.cluster.restart(leader);
            }
            (Fault::Delay, _) => {
                pass(&mut self.cluster, 5_000);
                self.assert_writes_work();
            }
            _ => {}
        }
    }

    fn assert_writes_work(&mut self) {
        let before = self.cluster.clients[0].answered();
        let works = (0..100).any(|_| {
            self.pass(10);
            self.cluster.clients[0].answered() > before + 20
        });
        assert!(works, "writes are locked out");
    }

    /// Checks that each node has exactly those acknowledged writes whose indexes are `kept`.
    fn assert_state(&mut self, case: &str, kept: impl Fn(u64) -> bool) {
        self.assert_writes_work();
        self.cluster.wait_for_client(0).unwrap();
        self.cluster.wait_for_agreement().unwrap();
        let services = Vec::from_iter(self.cluster.nodes.iter().map(|it| it.application.service()));
        assert!(services.iter().all(|&it| state_hash(it) == state_hash(services[0])), "{case}");
        for write in self.cluster.clients[0].history.iter().filter(|it| it.is_answered()) {
            let Ok(Request::Put { key, .. }) = Request::parse(&write.request) else { continue };
            let (mut request, mut reply) = (Vec::new(), Vec::new());
            Request::Get { key }.encode(&mut request).unwrap();
            let context = Context { index: 0, log_time_us: 0 };
            services[0].query(&context, &request, &mut Reply::new(&mut reply, 8_192)).unwrap();
            let is_there = matches!(Response::parse(&reply), Ok(Response::Value(_)));
            assert_eq!(is_there, kept(write.index), "{case}: the write at {}", write.index);
        }
    }
}

/// Returns false if the command has fewer steps.
fn interrupt(seed: u64, steps: usize, fault: Fault, is_killed: bool, is_one_down: bool) -> bool {
    let case = format!("seed {seed}, {fault:?} after {steps} steps, {is_killed}, {is_one_down}");
    let (mut site, backup) = Site::new(seed);
    let (at, mut run) = (summary(&backup).head.point.index.to_wire(), Run::new(1, &backup, None));
    let down = is_one_down.then(|| site.cluster.leader().unwrap() % 3 + 1);
    down.inspect(|&node| site.cluster.crash(node));
    for _ in 0..steps {
        site.pass(10);
        if matches!(site.step(&mut run), Step::Done(_)) {
            return false;
        }
    }
    // The entry has reached no disk, some, or all.
    site.cluster.run_for(ms(seed % 4) * 7 / 10).unwrap();
    site.strike(fault);
    if is_killed {
        run = Run::new(2, &backup, None);
    }
    let restored = site.restore(&mut run);
    site.pass(300);
    down.inspect(|&node| site.cluster.restart(node));
    let files = site.files.clone();
    assert_eq!(site.finish(&mut Run::new(3, &backup, None)), Step::DoneBefore(restored), "{case}");
    site.assert_state(&case, |index| index <= at || index > restored.index);
    assert!(site.restores.iter().eq([&restored.index]) && site.files == files, "{case}");

    let undone = site.restore(&mut Run::new(4, &files[&restored.began], None));
    site.strike(Fault::PowerCut);
    site.cluster.settle().unwrap();
    site.assert_state(&case, |index| index < restored.index || index > undone.index);
    true
}

#[test]
fn hc31_an_interrupted_restore_happens_once_and_its_saved_state_has_every_write() {
    let mut seed = 0;
    for fault in [Fault::None, Fault::PowerCut, Fault::LeaderRestarts, Fault::Delay] {
        for (is_killed, is_one_down) in [(true, false), (true, true), (false, true)] {
            let steps = (1..).take_while(|&steps| {
                seed += 1;
                interrupt(seed, steps, fault, is_killed, is_one_down)
            });
            assert!(steps.count() >= 8);
        }
    }
}

#[test]
fn hc31_the_leader_refuses_a_commit_if_a_write_has_followed_the_saved_state() {
    let (mut site, backup) = Site::new(1);
    let (mut run, leader) = (Run::new(1, &backup, None), site.cluster.leader().unwrap());
    while !matches!(site.step(&mut run), Step::Save(_)) {
        site.pass(10);
    }
    let saved = site.files.values().next().map(|it| summary(it).head.point.index.to_wire());
    site.strike(Fault::Delay);
    for operation in
        [Operation::Commit { id: 1, saved }, Operation::Hold { id: 1 }].iter().cycle().take(3)
    {
        site.send(leader, operation);
        site.pass(10);
    }
    assert_eq!(site.restores, BTreeSet::new());
    assert!(site.restore(&mut run).saved > saved);
}

#[test]
fn hc31_a_later_run_ends_an_earlier_one_and_a_repetition_must_name_the_last_restore() {
    let (mut site, backup) = Site::new(2);
    let mut earlier = Run::new(1, &backup, None);
    while site.step(&mut earlier) != Step::Check {
        site.pass(10);
    }
    let mut later = Run::new(2, &backup, None);
    while site.step(&mut later) != Step::Check {
        site.pass(10);
    }
    assert_eq!(site.finish(&mut earlier), Step::Refuse(Refusal::Superseded));
    let first = site.restore(&mut later);
    let second = site.restore(&mut Run::new(3, &backup, Some(first.index)));
    assert!(second.index > first.index);
    assert_eq!(site.finish(&mut Run::new(4, &backup, Some(first.index))), Step::DoneBefore(second));
}

#[test]
fn hc31_a_cluster_with_earlier_rules_gets_no_entry_of_a_restore() {
    let mut cluster = Cluster::new(Knobs::usual(1, 3, Mode::Hovercraft), Weather::CALM);
    let leader = cluster.settle().unwrap();
    cluster.add_scripted_client(Habits::USUAL).unwrap();
    let mut run = Run::new(1, &cluster.save_backup(leader).unwrap().unwrap(), None);
    let (now, replica) = (cluster.own_time(leader), &mut cluster.node_mut(leader).replica);
    assert_eq!(run.restore.next(&Status::of(replica)), Step::Refuse(Refusal::NotUpgraded));
    let begin = Operation::Begin { id: 1, hash: 0, len: 1 };
    assert_eq!(replica.request_restore(now, &begin), Err(RestoreRefusal::NotUpgraded));
}

#[test]
fn hc31_an_upload_without_clients_is_no_sign_of_missing_multicast() {
    let mut cluster = Cluster::new(Knobs::usual(1, 3, Mode::Hovercraft), Weather::CALM);
    let leader = cluster.settle().unwrap();
    pass(&mut cluster, 100);
    cluster.upgrade().unwrap();
    for id in 1..=10 {
        pass(&mut cluster, 1_000);
        let (now, node) = (cluster.own_time(leader), cluster.node_mut(leader));
        node.replica.request_restore(now, &Operation::Begin { id, hash: 0, len: 1 }).unwrap();
        node.touched = true;
        cluster.step_nodes().unwrap();
    }
    assert!(cluster.nodes.iter().all(|node| node.replica.gauges().deaf == 0));
}
