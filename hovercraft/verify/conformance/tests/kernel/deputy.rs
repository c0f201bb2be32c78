//! A replica's deputy (HC17).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, UdpSocket};
use std::sync::mpsc;

use dataplane::bpf;
use hovercraft::deputy::{Deputy, LEASE, Mandate, RING, Verdict, peer};
use hovercraft_kernel::deputy::Gate;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use switch_conformance::cable::{Cable, HOST, frame};
use switch_conformance::vector::Datagram;

use crate::{cable, many};

fn own() -> SocketAddr {
    (HOST, 8_000).into()
}

fn node(id: u8) -> SocketAddr {
    ([10, 0, 0, id], 8_000).into()
}

/// Bodies of odd numbers are a session's, the others a plain client's.
fn mandate(leads: bool) -> Mandate {
    let mut mandate = Mandate {
        leads: leads.into(),
        cluster_id: 0xC1,
        epoch: 2,
        term: 3,
        round: 4,
        first_of_term: 5,
        commit: 90,
        last: 100,
        last_max: 200,
        counted: 1 << 2,
        lacking: 3,
        id: 9,
        signature: [11, 12, 13, 2],
        named: 60,
        ..Mandate::default()
    };
    for id in 1..=if leads { 7 } else { 1 } {
        mandate.peers[usize::from(id)] = peer(u64::from(id) << 8, node(id));
    }
    for (number, name) in (0..).zip(&mut mandate.names) {
        let plain = [0xAB_CDEF, 0, number, 0, 0xFFFF_0A00_0101, 4_000];
        *name = if number % 2 == 1 { [0xAB_CDEF, 77, number, 0, 0, 0] } else { plain };
    }
    mandate
}

fn packet(by: u8, words: impl IntoIterator<Item = u64>) -> Datagram {
    Datagram {
        from: node(by),
        to: own(),
        bytes: words.into_iter().flat_map(u64::to_be_bytes).collect(),
    }
}

fn ack(by: u8, index: u64) -> Datagram {
    let (kind, life) = (0x0104 << 48 | u64::from(by) << 32, u64::from(by) << 8);
    packet(by, [0xCC08_61C0_0000_0001, kind, 0xC1, 2, 3, index, 0, 0, 0, 4, 7, life, 80, 2])
}

fn append(previous: u64, commit: u64, bodies: &[u64]) -> Datagram {
    let kind = 0x0103_0001_0000_0001 | (bodies.len() as u64) << 16;
    let head =
        [0xCC08_51C0_0000_0001, kind, 0xC1, 2, 3, previous, 3, 5, commit, 4, 7, 1 << 8, 80, 2];
    let entry = |&number: &u64| {
        let (session, kind) = if number % 2 == 1 { (77, 0x21) } else { (0, 0xB1) };
        let rest = 0xCDEF << 48 | kind << 40 | 24 << 16;
        [3, session, number, 0, 0xFFFF_0A00_0101, 4_000 << 48 | 0xAB, rest, 7]
    };
    packet(1, head.into_iter().chain(bodies.iter().flat_map(entry)))
}

struct Host {
    cable: Cable,
    socket: UdpSocket,
}

impl Host {
    fn new(test: &str) -> Option<(Self, Gate)> {
        let cable = cable(test)?;
        let socket = UdpSocket::bind(own()).unwrap();
        socket.set_nonblocking(true).unwrap();
        Some((Self { cable, socket }, Gate::attach(own()).unwrap_or_else(|why| panic!("{why}"))))
    }

    /// What became of it, as seen from outside.
    fn verdict(&mut self, packet: &Datagram) -> Verdict {
        let mut left = self.cable.exchange(&frame(packet).unwrap()).unwrap();
        let mut bytes = [0; 2_048];
        let came = self.socket.recv(&mut bytes).ok();
        // What wakes is the append, but that it wants no answer.
        bytes[15] ^= u8::from(!left.is_empty());
        assert!(came.is_none_or(|len| bytes[..len] == packet.bytes), "{packet}");
        let Some(Datagram { from, to, bytes: ack }) = left.pop() else {
            return if came.is_some() { Verdict::Passes } else { Verdict::Kept };
        };
        assert_eq!((from, to, left), (own(), packet.from, Vec::new()));
        Verdict::Acknowledged { ack, wakes: came.is_some() }
    }
}

fn recall(gate: &mut Gate) -> Vec<(SocketAddr, Vec<u8>)> {
    let mut kept = Vec::new();
    gate.recall(|from, bytes| kept.push((from, bytes.to_vec())));
    kept
}

fn word(bytes: &[u8], at: usize) -> u64 {
    u64::from_be_bytes(bytes[at..at + 8].try_into().unwrap())
}

fn draw(random: &mut SmallRng, leads: bool, last: u64) -> Datagram {
    let mut packet = if leads == random.random_ratio(19, 20) {
        ack(random.random_range(1..=8), random.random_range(88..94))
    } else {
        let most = if random.random_ratio(1, 5) { 21 } else { 2 };
        let bodies: Vec<_> =
            (0..random.random_range(0..=most)).map(|_| random.random_range(0..61)).collect();
        append(last, random.random_range(89..93), &bodies)
    };
    let at = random.random_range(0..packet.bytes.len());
    match random.random_range(0..20) {
        0 => packet.bytes.truncate(at),
        1 => packet.bytes.resize(packet.bytes.len() + at % 17, 0),
        2 => packet.from.set_port(8_001),
        3..8 => packet.bytes[at] ^= 1 << random.random_range(0..8),
        // Where bounds and kinds are.
        8..10 => packet.bytes[at / 8 * 8 + at % 2 * 2] ^= 1 << random.random_range(4..8),
        _ => {}
    }
    packet
}

#[test]
fn the_program_does_what_simulator_and_model_take_it_to_do() {
    let Some((mut host, mut gate)) = Host::new("the deputy") else { return };
    let mut seen = BTreeMap::<_, u64>::new();
    for seed in 0..many(300) {
        let (mut random, leads) = (SmallRng::seed_from_u64(seed), seed % 3 == 0);
        let (mut twin, mut last) = (Deputy::new(RING), 100);
        twin.lend(mandate(leads));
        let mut next = || {
            let packet = draw(&mut random, leads, last);
            twin.look(packet.from, &packet.bytes);
            let verdict = twin.answer();
            if let Verdict::Acknowledged { ack, .. } = &verdict {
                last = word(ack, 40);
            }
            (packet, verdict)
        };
        let wanted: Vec<_> = (0..70).map(|_| next()).collect();
        // Once more where the machine has stood still for a lease.
        let played = (0..100).find_map(|_| {
            let began = bpf::now();
            gate.lend(&mandate(leads));
            let verdicts: Vec<_> = wanted.iter().map(|(packet, _)| host.verdict(packet)).collect();
            let recalled = recall(&mut gate);
            (bpf::now() < began + LEASE).then_some((verdicts, recalled))
        });
        let (verdicts, kept) = played.unwrap();
        for ((packet, wanted), verdict) in wanted.iter().zip(verdicts) {
            assert_eq!(verdict, *wanted, "seed {seed}: {packet}");
            let class = match verdict {
                Verdict::Passes => "passes",
                Verdict::Kept => "kept",
                Verdict::Acknowledged { wakes: true, .. } => "wakes",
                Verdict::Acknowledged { .. } => "acknowledged",
            };
            *seen.entry(class).or_default() += 1;
        }
        *seen.entry("full").or_default() += u64::from(kept.len() == RING);
        assert_eq!(kept, twin.recall(), "seed {seed}");
    }
    assert!(seen.len() == 5 && seen.values().all(|&count| count > 30), "{seen:?}");
}

#[test]
fn hc17d_of_the_followers_acknowledgements_one_wakes_the_leader_and_it_gets_all() {
    let mut twin = Deputy::new(RING);
    twin.lend(Mandate { counted: 0, ..mandate(true) });
    let passes = [1, 1, 2, 3, 4, 5, 6].map(|by| {
        twin.look(node(by), &ack(by, 91).bytes);
        twin.answer() == Verdict::Passes
    });
    assert_eq!(passes, [false, false, false, true, false, false, false]);
    assert_eq!(twin.recall().len(), 6);
}

#[test]
fn nothing_is_acknowledged_with_a_wrong_checksum_after_the_lease_or_for_a_replica_that_is_gone() {
    let Some((mut host, mut gate)) = Host::new("the deputy's end") else { return };
    let packet = append(100, 90, &[1]);
    gate.lend(&mandate(false));
    let mut spoilt = frame(&packet).unwrap();
    *spoilt.last_mut().unwrap() ^= 1;
    assert_eq!(host.cable.exchange(&spoilt).unwrap(), []);
    std::thread::sleep(LEASE);
    assert_eq!(host.verdict(&packet), Verdict::Passes);
    assert_eq!(recall(&mut gate), []);
    gate.lend(&mandate(false));
    let _program = gate.program().clone();
    drop(gate);
    assert_eq!(host.verdict(&packet), Verdict::Passes);
}

#[test]
fn g1_what_is_acknowledged_is_in_the_ring_of_its_term_while_another_core_recalls() {
    // Begins before this thread is bound to one core.
    let (give, take) = mpsc::channel::<Gate>();
    let replica = std::thread::spawn(move || {
        let (mut gate, mut mandate, mut kept) =
            (take.recv().ok()?, mandate(false), BTreeSet::new());
        while take.try_recv().is_err_and(|why| why == mpsc::TryRecvError::Empty) {
            mandate.term ^= 1;
            gate.lend(&mandate);
            (0..200).for_each(|_| std::hint::spin_loop());
            for (_, bytes) in recall(&mut gate) {
                assert_eq!(word(&bytes, 32), mandate.term);
                assert!(kept.insert(word(&bytes, 64)));
            }
        }
        Some(kept)
    });
    let Some((mut host, gate)) = Host::new("the deputy's gate") else { return };
    give.send(gate).unwrap();
    let (mut acknowledged, mut number) = (BTreeSet::new(), 0);
    while number < many(5_000) || acknowledged.len() < 20 {
        number += 1;
        assert!(number < 1_000_000, "nothing is acknowledged");
        // The longest look there is; its commit index tells it from the others.
        if host.verdict(&append(100, number, &[59; 21])) != Verdict::Passes {
            acknowledged.insert(number);
        }
    }
    drop(give);
    assert_eq!(replica.join().unwrap(), Some(acknowledged));
}
