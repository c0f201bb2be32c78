use core::net::SocketAddr;
use core::time::Duration;

use raft_core::ids::{Incarnation, NodeId, Term};
use raft_core::message::{Append, Message};

use super::*;
use crate::outbox::Output;
use crate::replica::fixtures::{replica, settings};
use crate::wire::{Encoder, MemberAddress, NodeMessage, Ticket};

/// HC11a: node 2 was replaced after this node's file was written. It is the leader, and queries from an unlisted
/// address.
#[test]
fn hc11a_who_asks_is_answered_where_it_is() {
    let now = Duration::from_secs(1);
    let (there, here): (SocketAddr, SocketAddr) =
        ("10.0.0.2:1".parse().unwrap(), "10.0.9.2:1".parse().unwrap());
    let leader = Member { id: NodeId::new(2).unwrap(), incarnation: Incarnation::from_wire(20) };
    let mut settings = settings();
    settings.group.addresses.push(MemberAddress { id: leader.id, data: there, admin: there });
    let mut replica = Replica::new(settings, now);
    let mut packet = [0; PACKET_MAX];
    let head = Head { sender: leader, cluster_id: 5, ..Head::default() };
    let len = Encoder::new(None).question(&mut packet, &head, 7);
    let bytes = &packet[..len];
    replica.receive(now, &Arrival { from: here, group: false, not_before: now, bytes });
    let Some(Output::ToClient { to, packet }) = replica.poll_output() else { panic!("no answer") };
    let (_, answer) = wire::parse(packet, None).unwrap();
    let NodeMessage::Report(Report { head, .. }) = answer else { panic!("{answer:?}") };
    assert_eq!((to, head.nonce, head.memory), (here, 7, false));
}

/// HC11a: a member has lost its state and its address. The replica reports the new source address, so that the driver
/// can resolve the member's name again and update the listed address.
#[test]
fn hc11a_where_a_fresh_life_asks_from_is_known() {
    let mut replica = replica(Duration::from_secs(1));
    let now = Duration::from_secs(10);
    let here: SocketAddr = "10.0.9.2:1".parse().unwrap();
    let restarted = Member { id: NodeId::new(2).unwrap(), incarnation: Incarnation::from_wire(99) };
    let mut packet = [0; PACKET_MAX];
    let head = Head { sender: restarted, ..Head::default() };
    let len = Encoder::new(None).question(&mut packet, &head, 7);
    assert_eq!(replica.applicant(), None);
    let bytes = &packet[..len];
    replica.receive(now, &Arrival { from: here, group: false, not_before: now, bytes });
    assert_eq!(replica.applicant(), Some((restarted.id, here)));

    let mut settings = settings();
    let place = |data| MemberAddress { id: restarted.id, data, admin: here };
    settings.group.addresses.push(place("10.0.0.2:1".parse().unwrap()));
    let mut undiscovered = Replica::new(settings, now);
    let before = undiscovered.addresses_version();
    undiscovered.moved(place(here));
    assert_eq!(undiscovered.address_of(restarted.id), Some(here));
    assert_ne!(undiscovered.addresses_version(), before, "who sends asks again");
}

/// HC11c: this node's file lists only the node itself, and is older than the cluster that it belonged to.
#[test]
fn hc11c_nobody_is_born_beside_a_cluster_that_its_file_does_not_lead_to() {
    let here: SocketAddr = "10.0.9.2:1".parse().unwrap();
    let leader = Member { id: NodeId::new(2).unwrap(), incarnation: Incarnation::from_wire(20) };
    let head = Head { sender: leader, cluster_id: 5, ..Head::default() };
    let encoder = Encoder::new(None);
    let births = |lives_one_beside: bool| {
        let settings = settings();
        let (begin, step) = (Duration::from_secs(1), settings.election_timeout_max / 8);
        let mut replica = Replica::new(settings, begin);
        let mut packet = [0; PACKET_MAX];
        for turn in 0..100 {
            let now = begin + step * turn;
            let hear = |replica: &mut Replica, len: usize, packet: &[u8]| {
                let bytes = &packet[..len];
                replica.receive(now, &Arrival { from: here, group: false, not_before: now, bytes });
            };
            if lives_one_beside {
                // A message that a switch relays does not show an address to query.
                let by_switch = Head { way: Way::Switch(Ticket::default()), ..head };
                let len = encoder.append(&mut packet, &by_switch, &Append::default()).finish();
                let (bytes, from) = (&packet[..len], "10.0.9.99:1".parse().unwrap());
                replica.receive(now, &Arrival { from, group: false, not_before: now, bytes });
                let len = encoder.snapshot_needed(&mut packet, &head, Term::ZERO, LogIndex::ZERO);
                hear(&mut replica, len, &packet);
            }
            replica.tick(now);
            let mut asked = None;
            while let Some(output) = replica.poll_output() {
                let Output::ToClient { to, packet } = output else { continue };
                let (_, question) = wire::parse(packet, None).unwrap();
                let NodeMessage::Question { nonce } = question else { panic!("{question:?}") };
                assert_eq!(to, here);
                asked = Some(nonce);
            }
            if let Some(nonce) = asked {
                let about = ReportHead { nonce, memory: true, raft: false };
                let len = encoder.report(&mut packet, &head, about, &[leader], None);
                hear(&mut replica, len, &packet);
            }
        }
        replica.counters().births
    };
    assert_eq!((births(false), births(true)), (1, 0));
}

/// The candidate joined while this node was partitioned. Neither the file nor the log has its address, and it may need
/// this vote.
#[test]
fn a_candidate_that_nobody_here_knows_gets_its_answer() {
    let mut replica = replica(Duration::from_secs(1));
    let now = Duration::from_secs(10);
    let at: SocketAddr = "10.0.9.4:1".parse().unwrap();
    let candidate = Member { id: NodeId::new(4).unwrap(), incarnation: Incarnation::from_wire(40) };
    let head =
        Head { sender: candidate, cluster_id: replica.membership.cluster_id, ..Head::default() };
    let (term, last) = (Term::from_wire(90), LogIndex::from_wire(99));
    let ask = Message::RequestVote {
        term,
        pre: true,
        transfer: false,
        last_index: last,
        last_term: term,
    };
    let mut packet = [0; PACKET_MAX];
    let len = Encoder::new(None).raft(&mut packet, &head, &ask);
    let bytes = &packet[..len];
    replica.receive(now, &Arrival { from: at, group: false, not_before: now, bytes });
    let answered = core::iter::from_fn(|| match replica.poll_output()? {
        Output::ToClient { to, packet } => Some(to == at && wire::parse(packet, None).is_ok()),
        _ => Some(false),
    });
    assert_eq!(answered.filter(|answer| *answer).count(), 1);
}
