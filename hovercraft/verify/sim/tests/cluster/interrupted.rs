//! `clients add`, `clients revoke` and `members add`, interrupted at each step and then repeated (HC16h, HC11).
//!
//! The commands are the requests that `hovercraft-ctl` repeats at the leader. A step ends whenever a node appends,
//! syncs, commits or applies an entry of the command. A change of keys is short, so each 50 µs is a step.

use core::time::Duration;

use dataplane::sim::Weather;
use hovercraft::access::{AccessList, ClientKey, KeyGrant, ListChange, Right};
use hovercraft::members::MemberChange;
use hovercraft::replica::{AccessError, Mode};
use hovercraft::wire::MemberAddress;
use hovercraft_sim::access::{key_of, list_of};
use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::{Cluster, address};
use hovercraft_sim::disk::{Disk, DiskKnobs};
use hovercraft_sim::history;
use hovercraft_sim::knobs::Knobs;
use raft_core::ids::{LogIndex, NodeId};

use super::contacts::voters;
use super::{ms, pass};

/// The seed with which a closed cluster requires encryption.
const ENCRYPTED: u64 = 100;

const NEW_NODE: u8 = 4;

const LOAD: Habits = Habits { pause: ms(5), ..Habits::USUAL };

#[derive(Clone, Copy, Debug)]
enum Fault {
    ToolEnds,
    LeaderLosesPower,
    AllLosePower,
}

#[derive(Clone, Debug)]
enum Command {
    Clients(ListChange),
    AddMember,
}

/// The list that the commands start from. It lacks the key of client 2.
fn two_keys() -> AccessList {
    list_of(&[Right::Write; 2]).without_addresses()
}

/// Like a cluster from `init`, under load.
fn secure(mode: Mode) -> Cluster {
    let disk = Some(DiskKnobs { latency: ms(1), snapshot_after: 64 << 10 });
    let knobs = Knobs { closed: true, disk, ..Knobs::usual(ENCRYPTED, 3, mode) };
    let mut cluster = Cluster::new(knobs.with_spares(1), Weather::CALM);
    cluster.settle().unwrap();
    cluster.upgrade().unwrap();
    complete(&mut cluster, &Command::Clients(ListChange::Replace(two_keys())));
    cluster.add_client(LOAD);
    cluster.wait_for("replies", |it| it.clients[0].answered() > 5).unwrap();
    cluster
}

/// Sends the command's next request. Returns whether the command is complete. Sets `mark` to its latest entry.
fn request(cluster: &mut Cluster, command: &Command, mark: &mut LogIndex) -> bool {
    let Some(leader) = cluster.leader() else { return false };
    let (now, is_voter) =
        (cluster.own_time(leader), voters(cluster).is_some_and(|all| all.contains(&NEW_NODE)));
    let node = cluster.node_mut(leader);
    node.touched = true;
    let (replica, id) = (&mut node.replica, NodeId::new(NEW_NODE).unwrap());
    let Command::Clients(change) = command else {
        let configuration = replica.core().unwrap().configuration();
        *mark = configuration.epoch;
        let admin = ([10, 0, 1, NEW_NODE], 9_000).into();
        let wish = match configuration.everybody().contains(id) {
            true => MemberChange::Promote(id),
            false => MemberChange::Add(MemberAddress { id, data: address(NEW_NODE), admin }),
        };
        let _ = replica.wish(now, wish);
        return is_voter;
    };
    let before = replica.status().last;
    let answer = replica.request_access(now, change, None);
    if replica.status().last > before {
        *mark = replica.status().last;
    }
    assert!(matches!(answer, Ok(_) | Err(AccessError::Cluster(_))), "{answer:?}");
    // A node ends its turn at once. The checks would otherwise date the new entry at the next event.
    cluster.step_nodes().unwrap();
    answer == Ok(true)
}

/// Runs the command for this many steps. Returns whether it is complete.
fn run_steps(cluster: &mut Cluster, command: &Command, steps: u32) -> bool {
    let (mut mark, mut seen, mut left) = (LogIndex::ZERO, None, steps);
    let end = cluster.now + Duration::from_secs(10);
    while !request(cluster, command, &mut mark) {
        assert!(cluster.now < end, "{command:?} does not end");
        let reached = cluster.nodes.iter().map(|node| {
            let status = node.replica.status();
            let has = [status.last, status.commit, status.applied].map(|index| index >= mark);
            let syncs = node.disk.as_ref().map(Disk::syncs).filter(|_| has == [true, false, false]);
            (has, syncs, node.replica.members().1.is_some())
        });
        let state = Some((mark, Vec::from_iter(reached)));
        if state != seen || matches!(command, Command::Clients(_)) {
            let Some(fewer) = left.checked_sub(1) else { return false };
            (seen, left) = (state, fewer);
        }
        cluster.run_for(Duration::from_micros(50)).unwrap();
    }
    true
}

fn complete(cluster: &mut Cluster, command: &Command) {
    let (end, mut mark) = (cluster.now + Duration::from_secs(10), LogIndex::ZERO);
    while !request(cluster, command, &mut mark) {
        assert!(cluster.now < end, "{command:?} does not end");
        pass(cluster, 2);
    }
}

fn inflict(cluster: &mut Cluster, fault: Fault) {
    let victims = match fault {
        Fault::ToolEnds => Vec::new(),
        Fault::LeaderLosesPower => Vec::from_iter(cluster.leader()),
        Fault::AllLosePower => (1..=NEW_NODE).filter(|&id| cluster.node(id).alive).collect(),
    };
    victims.iter().for_each(|&id| cluster.end(id, Some(true)));
    pass(cluster, 20);
    victims.iter().for_each(|&id| cluster.restart(id));
    cluster.settle().unwrap();
}

/// Checks that all nodes have this list, that exactly its keys are served, and that no acknowledged write is lost.
fn check(mut cluster: Cluster, list: &AccessList, case: &str) {
    let has_list =
        |it: &Cluster| it.nodes.iter().all(|node| !node.alive || **node.replica.access() == *list);
    cluster.wait_for(case, has_list).unwrap();
    (0..2).for_each(|_| cluster.add_client(LOAD));
    let before = Vec::from_iter(cluster.clients.iter().map(|it| it.answered()));
    let is_served = |it: &Cluster, client: u8| {
        it.clients[usize::from(client)].answered() > before[usize::from(client)]
    };
    let is_listed = |client| list.key(key_of(client).id()).is_some();
    let is_right = |it: &Cluster| (0..3).all(|client| is_served(it, client) == is_listed(client));
    cluster.wait_for(case, is_right).unwrap();
    pass(&mut cluster, 30);
    assert!(is_right(&cluster), "{case}");
    cluster.clients.iter_mut().for_each(|client| client.stopping = true);
    (0..3).filter(|&it| is_listed(it)).for_each(|it| cluster.wait_for_client(it.into()).unwrap());
    let verdict = history::verdict(&cluster);
    let bad = (verdict.acknowledged_lost, verdict.executed_twice, verdict.violations.len());
    assert_eq!(bad, (0, 0, 0), "{case}: {verdict:?}");
}

/// Interrupts the command at each step with each fault, with all nodes up and with a follower down.
fn interrupt(command: &Command) {
    let (list, members) = match command {
        Command::Clients(change) => (two_keys().changed(change).unwrap(), 3),
        Command::AddMember => (two_keys(), NEW_NODE),
    };
    let expected = Some(Vec::from_iter(1..=members));
    let faults = [Fault::ToolEnds, Fault::LeaderLosesPower, Fault::AllLosePower];
    let setups = [(Mode::Hovercraft, false), (Mode::Raft, true)];
    for (fault, (mode, is_one_down)) in faults.into_iter().flat_map(|it| setups.map(|of| (it, of)))
    {
        for step in 0.. {
            let case = format!("{fault:?} at step {step}, {mode:?}, a node is down: {is_one_down}");
            let mut cluster = secure(mode);
            let down = cluster.leader().filter(|_| is_one_down).map(|leader| leader % 3 + 1);
            down.inspect(|&id| cluster.end(id, Some(true)));
            if members == NEW_NODE {
                cluster.restart(NEW_NODE);
            }
            let is_complete = run_steps(&mut cluster, command, step);
            inflict(&mut cluster, fault);
            if is_complete {
                let has_list = |it: &Cluster| {
                    it.leader().is_some_and(|id| **it.node(id).replica.access() == list)
                };
                cluster.wait_for(&case, has_list).unwrap();
                cluster.wait_for(&case, |it| voters(it) == expected).unwrap();
            }
            // The tool may also have missed the last response.
            complete(&mut cluster, command);
            down.inspect(|&id| cluster.restart(id));
            cluster.wait_for(&case, |it| voters(it) == expected).unwrap();
            check(cluster, &list, &case);
            if is_complete {
                assert!(step >= 5, "{case}");
                break;
            }
        }
    }
}

#[test]
fn clients_add_survives_an_interruption_at_each_step() {
    let grant = KeyGrant { name: "c2".into(), key: key_of(2), may: Right::Write };
    interrupt(&Command::Clients(ListChange::Add(grant)));
}

#[test]
fn clients_revoke_survives_an_interruption_at_each_step() {
    interrupt(&Command::Clients(ListChange::Revoke(key_of(1).id().to_string())));
}

#[test]
fn members_add_survives_an_interruption_at_each_step() {
    interrupt(&Command::AddMember);
}

#[test]
fn a_full_record_reaches_a_node_that_was_down_and_survives_a_power_cut() {
    let mut cluster = secure(Mode::Hovercraft);
    let down = cluster.leader().unwrap() % 3 + 1;
    cluster.crash(down);
    let mut list = two_keys();
    for number in 0..260_u128 {
        let (name, key) = (format!("{number:063}"), ClientKey::new(number.to_be_bytes()));
        let id = key.id().to_string();
        for change in
            [ListChange::Add(KeyGrant { name, key, may: Right::Read }), ListChange::Revoke(id)]
        {
            // The IDs of two keys can collide.
            let Ok(next) = list.changed(&change) else { break };
            list = next;
            complete(&mut cluster, &Command::Clients(change));
        }
    }
    assert_eq!(list.revocations().len(), 255);
    cluster.restart(down);
    inflict(&mut cluster, Fault::AllLosePower);
    check(cluster, &list, "a full record");
}
