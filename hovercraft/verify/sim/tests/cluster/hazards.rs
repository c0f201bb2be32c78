//! Single dangers, each of which once ended a cluster or left clients without an answer.

use core::time::Duration;

use dataplane::sim::Weather;
use hovercraft::entry::{EntryKind, Request};
use hovercraft::replica::{Arrival, Mode, Role};
use hovercraft::replier::ReplierPolicy;
use hovercraft::wire::{Encoder, Head, PACKET_MAX};
use r2p2::client::Mode as ClientMode;
use r2p2::extension::{Extension, Flags, HEAD_MAX};
use r2p2::header::{Header, MessageKind, Policy};
use r2p2::packet::emit_head;
use r2p2::request_id::{ClientAddress, RequestId};
use raft_core::entry::{Entry, Payload};
use raft_core::ids::{Incarnation, LogIndex, Member, NodeId, Term};
use raft_core::message::Append;

use hovercraft_sim::client::Habits;
use hovercraft_sim::cluster::{Cluster, GROUP, address};
use hovercraft_sim::disk::{DiskFault, DiskKnobs};
use hovercraft_sim::knobs::Knobs;

use super::calm;

/// A request that opens a session inside a session, or closes none, fits no entry: ordered, it would stand in the leader's log and
/// make every other node refuse every append, for good (HC13).
#[test]
fn hc13_a_request_that_fits_no_entry_is_dropped() {
    for flags in [Flags { opens: true, ..Flags::NONE }, Flags { closes: true, ..Flags::NONE }] {
        let mut cluster = calm(3, Mode::Hovercraft, 3);
        cluster.settle().unwrap();
        cluster.add_client(Habits::USUAL);
        cluster.clients[0].stopping = true;
        cluster.put_one_by_one(1).unwrap();
        // One that this cluster may have opened, or it is a stranger's.
        let session = if flags.opens { cluster.status(1).cluster_id ^ 7 } else { 0 };
        let extension = Extension { session, number: 5, packets: 1, flags, ..Extension::default() };
        let mut head = [0; HEAD_MAX];
        let header = Header::single(MessageKind::Request, Policy::Replicated, 5);
        let len = emit_head(&header, Some(&extension), &mut head);
        let (now, from) = (cluster.now, cluster.clients[0].endpoint);
        cluster.network.send(now, from, GROUP.parse().unwrap(), &head[..len]);
        cluster.run_until(now + Duration::from_millis(20)).unwrap();
        assert!(cluster.nodes.iter().all(|node| node.replica.counters().bad_packets == 1));
        cluster.put_one_by_one(3).unwrap();
    }
}

/// After an idle hour the next leader's log time is far behind what the last one's heartbeats told. Its entries are young all the
/// same: a plain client is answered at once, without asking again (HC3c, HC7e).
#[test]
fn hc3c_after_an_idle_time_and_a_new_leader_plain_clients_are_answered() {
    let mut cluster = calm(4, Mode::Hovercraft, 3);
    cluster.settle().unwrap();
    cluster.add_client(Habits { mode: ClientMode::Plain, ..Habits::USUAL });
    cluster.clients[0].stopping = true;
    cluster.put_one_by_one(1).unwrap();
    cluster.run_for(Duration::from_secs(8)).unwrap();
    let old = cluster.leader().unwrap();
    cluster.crash(old);
    let led = |cluster: &Cluster| cluster.leader().is_some_and(|leader| leader != old);
    assert!(cluster.run_while(Duration::from_secs(5), |cluster| !led(cluster)).unwrap());
    cluster.run_for(Duration::from_millis(200)).unwrap();
    cluster.put_one_by_one(10).unwrap();
    let alive = || cluster.nodes.iter().filter(|node| node.alive);
    let late: u64 = alive().map(|node| node.application.counters.too_late).sum();
    let asked_again: u64 = alive().map(|node| node.replica.counters().repetitions_answered).sum();
    assert_eq!((late, asked_again), (0, 0));
}

/// A leader whose application stands still refuses requests once too many are in the system, long before its log is full: then
/// somebody else has to lead (HC12).
#[test]
fn hc12_a_leader_that_refuses_because_its_application_stands_still_hands_over() {
    let mut cluster = calm(5, Mode::Hovercraft, 3);
    let leader = cluster.settle().unwrap();
    for _ in 0..8 {
        cluster.add_client(Habits {
            open_max: 64,
            pause: Duration::ZERO,
            reads: 0,
            ..Habits::USUAL
        });
    }
    cluster.run_for(Duration::from_millis(50)).unwrap();
    let forever = cluster.now + Duration::from_secs(3_600);
    cluster.nodes[usize::from(leader - 1)].application_paused_until = forever;
    let leads = |cluster: &Cluster| cluster.status(leader).role == Role::Leader;
    assert!(cluster.run_while(Duration::from_secs(20), leads).unwrap(), "it leads, and refuses");
    assert!(cluster.node(leader).replica.counters().handed_over_full > 0);
}

/// The same when so few requests are under way that nothing is refused: whoever waits for the leader's answers waits for ever. Behind a
/// middlebox, which lets in what the leader says that there is room for, nobody would be served at all.
#[test]
fn hc12_a_leader_whose_application_stands_still_hands_over_under_little_load() {
    for (seed, mode, limit) in
        [(13, Mode::Raft, None), (14, Mode::Hovercraft, None), (15, Mode::Hovercraft, Some(8))]
    {
        let mut knobs = Knobs::usual(seed, 3, mode);
        knobs.middlebox = limit;
        let mut cluster = Cluster::new(knobs, Weather::CALM);
        let leader = cluster.settle().unwrap();
        for _ in 0..3 {
            cluster.add_client(Habits::USUAL);
        }
        cluster.run_for(Duration::from_millis(50)).unwrap();
        let forever = cluster.now + Duration::from_secs(3_600);
        cluster.nodes[usize::from(leader - 1)].application_paused_until = forever;
        let leads = |cluster: &Cluster| cluster.status(leader).role == Role::Leader;
        let left = cluster.run_while(3 * hovercraft_sim::node::ELECTION_TIMEOUT.1, leads).unwrap();
        assert!(left, "{mode:?}, {limit:?}: it leads, and answers nobody");
        cluster.put_one_by_one(5).unwrap();
    }
}

/// All services but one lag equally under an overload. A successor that is two entries ahead would transfer again.
#[test]
fn hc12_leaders_that_lag_equally_do_not_pass_leadership_around() {
    assert_eq!(hovercraft_sim::run::run(960_001_036).found, Ok(()));
}

/// A leader is elected just before service returns. It and its successor hear no multicast, so each transfers once.
#[test]
fn an_election_before_service_returns_is_no_change_during_service() {
    assert_eq!(hovercraft_sim::run::run(962_005_888).found, Ok(()));
}

/// Multicast that misses the leader only: it lives and orders nothing. A follower says so, and clients wait no longer than for an election.
#[test]
fn a_leader_whom_multicast_does_not_reach_hands_over() {
    let mut cluster = calm(12, Mode::Hovercraft, 3);
    let leader = cluster.settle().unwrap();
    for _ in 0..4 {
        cluster.add_client(Habits::USUAL);
    }
    cluster.run_for(Duration::from_millis(600)).unwrap();
    let place = usize::from(leader - 1);
    let handed = |cluster: &Cluster| cluster.nodes[place].replica.counters().handed_over_deaf;
    assert_eq!((cluster.leader(), handed(&cluster)), (Some(leader), 0), "it hears them, and stays");
    cluster.network.set_deaf(cluster.nodes[place].endpoint, true);
    let leads = |cluster: &Cluster| cluster.status(leader).role == Role::Leader;
    assert!(cluster.run_while(Duration::from_millis(250), leads).unwrap(), "it leads, and is deaf");
    assert_eq!(handed(&cluster), 1);
    cluster.run_for(Duration::from_millis(50)).unwrap();
    cluster.put_one_by_one(5).unwrap();
}

/// Multicast that misses a follower: the others serve, and it says that it gets everything from them. Nobody else says so, nor does anybody
/// without clients, nor one that was away.
#[test]
fn a_follower_whom_multicast_does_not_reach_knows() {
    let mut cluster = calm(12, Mode::Hovercraft, 3);
    let leader = cluster.settle().unwrap();
    let place = usize::from(leader % 3);
    let deaf = |cluster: &Cluster| -> Vec<u64> {
        cluster.nodes.iter().map(|node| node.replica.gauges().deaf).collect()
    };
    cluster.run_for(Duration::from_secs(8)).unwrap();
    assert_eq!(deaf(&cluster), [0, 0, 0], "nobody asks anything");
    cluster.add_client(Habits::USUAL);
    cluster.run_for(Duration::from_secs(1)).unwrap();
    cluster.network.set_deaf(cluster.nodes[place].endpoint, true);
    cluster.run_for(Duration::from_secs(7)).unwrap();
    let mut only = [0; 3];
    only[place] = 1;
    assert_eq!(deaf(&cluster), only);
    cluster.network.set_deaf(cluster.nodes[place].endpoint, false);
    cluster.run_for(Duration::from_secs(1)).unwrap();
    assert_eq!(deaf(&cluster), [0, 0, 0]);
}

/// `SIGTERM` while another node is dead and nothing happens: the dead one holds all of the log, too, and must not be chosen.
#[test]
fn leadership_goes_to_a_node_that_lives() {
    for dead in 0..2 {
        let mut cluster = calm(6, Mode::Hovercraft, 3);
        let leader = cluster.settle().unwrap();
        let others: Vec<u8> = (1..=3).filter(|&id| id != leader).collect();
        cluster.run_for(Duration::from_millis(500)).unwrap();
        cluster.crash(others[dead]);
        cluster.run_for(Duration::from_millis(200)).unwrap();
        let place = usize::from(leader - 1);
        let now = cluster.own_time(leader);
        assert!(cluster.nodes[place].replica.hand_leadership_over(now, None));
        cluster.nodes[place].touched = true;
        let taken = |cluster: &Cluster| cluster.status(others[1 - dead]).role == Role::Leader;
        assert!(cluster.run_while(Duration::from_millis(100), |cluster| !taken(cluster)).unwrap());
    }
}

/// Without a key anybody may pass for a leader, and send a log that no leader has: an entry that differs, then one that has the term
/// of ours and a body that is not here. It must count as missing (HC1a), and nobody may end of it (HC13).
#[test]
fn hc13_a_forged_append_harms_no_node_without_a_key() {
    let mut cluster = forgeable(7);
    cluster.settle().unwrap();
    cluster.run_for(Duration::from_millis(200)).unwrap();
    let victim = cluster.status(3);
    let appends = [
        (20, vec![no_op(20), no_op(20)]),
        (21, vec![]),
        (21, vec![no_op(19), unknown(Term::from_wire(20))]),
    ];
    for (term, entries) in appends {
        forge(&mut cluster, 3, 2, Term::from_wire(term), &entries);
    }
    let status = cluster.status(3);
    assert_eq!((status.last, status.missing_bodies), (victim.commit.plus(1), 1));
}

/// HC1d, HC13: an append in the leader's name and term names a body that nobody has, and all members are there. The leader, which never
/// sent it, does not say that it lacks the body: the node must not stop.
#[test]
fn hc1d_a_forged_append_stops_no_node() {
    let mut cluster = forgeable(8);
    let leader = cluster.settle().unwrap();
    cluster.run_for(Duration::from_millis(200)).unwrap();
    let victim = if leader == 3 { 2 } else { 3 };
    let term = cluster.status(leader).term;
    forge(&mut cluster, victim, leader, term, &[unknown(term)]);
    assert_eq!(cluster.status(victim).missing_bodies, 1);
    cluster.run_for(Duration::from_secs(3)).unwrap();
    let status = cluster.status(victim);
    assert_eq!((status.term, status.lost_body), (term, None));
}

/// HC1c: a leader sends an append before its own disk has it. Back from a power cut it has the same life and term, and no such entry.
#[test]
fn hc1d_an_append_that_its_leader_lost_with_the_power_stops_no_node() {
    let disk = Some(DiskKnobs { latency: Duration::from_micros(100), snapshot_after: 1 << 20 });
    let knobs = Knobs { key: false, disk, ..Knobs::usual(8, 3, Mode::Hovercraft) };
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    cluster.checks.close_their_eyes();
    let leader = cluster.settle().unwrap();
    cluster.run_for(Duration::from_millis(200)).unwrap();
    let (victim, term) = (leader % 3 + 1, cluster.status(leader).term);
    forge(&mut cluster, victim, leader, term, &[unknown(term)]);
    cluster.run_for(Duration::from_secs(1)).unwrap();
    assert_eq!(cluster.status(victim).missing_bodies, 1);
    cluster.strike_disk(leader, DiskFault::Restarts);
    cluster.run_for(Duration::from_secs(2)).unwrap();
    let status = cluster.status(victim);
    assert_eq!((status.lost_body, status.missing_bodies), (None, 0));
}

/// Without a key, and with nobody who would see that somebody forges.
fn forgeable(seed: u64) -> Cluster {
    let knobs = Knobs { key: false, ..Knobs::usual(seed, 3, Mode::Hovercraft) };
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    cluster.checks.close_their_eyes();
    cluster
}

fn no_op(term: u64) -> Entry<Request> {
    Entry { term: Term::from_wire(term), payload: Payload::NoOp }
}

/// An entry whose body nobody has.
fn unknown(term: Term) -> Entry<Request> {
    let request = Request {
        id: RequestId::new(ClientAddress::default(), 9, 1),
        client: ClientAddress::default(),
        plain: false,
        kind: EntryKind::Write,
        hash: 1,
        len: 8,
        above_floor: 0,
        stamp_us: 0,
        replier: NodeId::new(1).unwrap(),
        inline: false,
    };
    Entry { term, payload: Payload::Command(request) }
}

/// Node `to` gets an append that passes for one of `leader`, after what it has committed.
fn forge(cluster: &mut Cluster, to: u8, leader: u8, term: Term, entries: &[Entry<Request>]) {
    let (victim, forged) = (cluster.status(to), cluster.status(leader));
    let incarnation = Incarnation::from_wire(forged.incarnation);
    let head = Head {
        sender: Member { id: NodeId::new(leader).unwrap(), incarnation },
        cluster_id: victim.cluster_id,
        ..Head::default()
    };
    let append = Append {
        term,
        previous_index: victim.commit,
        previous_term: victim.term,
        first_of_term: LogIndex::from_wire(1),
        count: u16::try_from(entries.len()).unwrap(),
        ..Append::default()
    };
    let (encoder, mut packet) = (Encoder::new(None), [0; PACKET_MAX]);
    let mut writer = encoder.append(&mut packet, &head, &append);
    entries.iter().for_each(|entry| writer.entry(entry));
    let len = writer.finish();
    let (now, from) = (cluster.own_time(to), address(leader));
    let arrival = Arrival { from, group: false, not_before: now, bytes: &packet[..len] };
    cluster.nodes[usize::from(to - 1)].replica.receive(now, &arrival);
}

/// HC1d: followers keep bodies until all have acknowledged them, and then let them go; they would fill their memory otherwise.
#[test]
fn hc1d_nobody_keeps_what_everybody_has() {
    let mut cluster = calm(3, Mode::Hovercraft, 3);
    let leader = cluster.settle().unwrap();
    cluster.add_client(Habits::USUAL);
    cluster.clients[0].stopping = true;
    let kept = |cluster: &Cluster| -> Vec<u64> {
        cluster.nodes.iter().map(|node| node.replica.gauges().body_bytes).collect()
    };
    cluster.put_one_by_one(50).unwrap();
    cluster.run_for(Duration::from_millis(250)).unwrap();
    assert_eq!(kept(&cluster), [0; 3]);

    let away = usize::from(leader % 3);
    let id = u8::try_from(away + 1).unwrap();
    cluster.pause(id, cluster.now + Duration::from_millis(100));
    cluster.put_one_by_one(50).unwrap();
    let others = kept(&cluster).into_iter().enumerate().filter(|(node, _)| *node != away);
    assert!(others.into_iter().all(|(_, bytes)| bytes >= 50 * 64), "{:?}", kept(&cluster));
    cluster.run_for(Duration::from_secs(1)).unwrap();
    assert_eq!(kept(&cluster), [0; 3]);
}

/// HC3c: what waited while a process stood still came when it came, not when it was read. A node is paused while the others commit what it
/// is to answer, and nobody is left who could tell it how late it is.
#[test]
fn hc3c_what_waited_unread_is_as_old_as_it_is() {
    let replier = ReplierPolicy::Random;
    let knobs = Knobs { replier, ..Knobs::usual(10, 3, Mode::Hovercraft) };
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    let leader = cluster.settle().unwrap();
    cluster.add_client(Habits { mode: ClientMode::Plain, open_max: 32, ..Habits::USUAL });
    cluster.clients[0].stopping = true;
    cluster.put_one_by_one(3).unwrap();
    let away = 1 + leader % 3;
    cluster.pause(away, cluster.now + Duration::from_secs(2));
    for number in 0..24u8 {
        cluster.clients[0].put(cluster.now, &[number], b"value");
        cluster.run_for(Duration::from_millis(2)).unwrap();
    }
    for id in (1..=3).filter(|id| *id != away) {
        cluster.crash(id);
    }
    let totals = |cluster: &Cluster| cluster.nodes[usize::from(away - 1)].application.counters;
    let before = totals(&cluster);
    cluster.run_for(Duration::from_secs(3)).unwrap();
    let after = totals(&cluster);
    assert!(after.executed > before.executed, "it applied what waited");
    assert!(after.too_late > before.too_late, "and it was to answer some of it");
    assert_eq!(after.answers, before.answers, "two seconds late");
}

/// HC7e: log time counts from when an entry was appended here, however long this node stood still before: ahead of the others' clocks, it
/// would forget plain ids too early. The checks see it.
#[test]
fn hc7e_a_leader_that_stood_still_is_not_ahead() {
    let knobs = Knobs { stamps: false, ..Knobs::usual(14, 3, Mode::Hovercraft) };
    let mut cluster = Cluster::new(knobs, Weather::CALM);
    let old = cluster.settle().unwrap();
    cluster.add_client(Habits { mode: ClientMode::Plain, ..Habits::USUAL });
    cluster.clients[0].stopping = true;
    cluster.put_one_by_one(3).unwrap();
    let next = 1 + old % 3;
    cluster.pause(next, cluster.now + Duration::from_millis(100));
    cluster.run_for(Duration::from_millis(95)).unwrap();
    cluster.clients[0].put(cluster.now, b"late", b"value");
    cluster.run_for(Duration::from_millis(6)).unwrap();
    let now = cluster.own_time(old);
    let leader = cluster.node_mut(old);
    assert!(leader.replica.hand_leadership_over(now, NodeId::new(next)));
    leader.touched = true;
    cluster.run_for(Duration::from_millis(5)).unwrap();
    assert_eq!(cluster.leader(), Some(next));
    cluster.put_one_by_one(1).unwrap();
}

/// HC8, one server alone: a copy that waited while its process stood still may be of a request that the window has forgotten since.
#[test]
fn hc8_a_server_alone_executes_nothing_that_waited_too_long() {
    let mut cluster = calm(13, Mode::Unreplicated, 1);
    cluster.run_for(Duration::from_secs(2)).unwrap();
    let (now, expiry) = (cluster.now, cluster.knobs.limits.unordered_expiry);
    let header = Header::single(MessageKind::Request, Policy::Replicated, 5);
    let mut head = [0; HEAD_MAX];
    let len = emit_head(&header, None, &mut head);
    let packet = [&head[..len], b"put \"a\" \"b\""].concat();
    let replica = &mut cluster.nodes[0].replica;
    for (waited, executed) in [(expiry, 0), (expiry / 2, 1)] {
        let from = "10.0.0.77:9".parse().unwrap();
        let not_before = now.saturating_sub(waited);
        replica.receive(now, &Arrival { from, group: false, not_before, bytes: &packet });
        assert_eq!(replica.counters().ordered, executed, "waited for {waited:?}");
    }
}
