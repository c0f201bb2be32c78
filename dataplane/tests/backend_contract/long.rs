//! Datagrams above the path MTU use application-level fragments if the peer supports them, and IP fragments otherwise.

use core::net::{Ipv4Addr, SocketAddr};
use core::time::Duration;
use std::net::UdpSocket;

use dataplane::backend::Queue;
use dataplane::udp::{Udp, UdpConfig};

use super::labs::at;
use super::namespaces::Namespace;

/// The first bytes of a reply in a session, and of a standard R2P2 reply.
const OURS: [u8; 4] = [0xCC, 40, 0x11, 0xC0];
const STANDARD_R2P2: [u8; 4] = [0xCC, 8, 0x11, 0xC0];

fn open(last: u8, datagram_max: usize) -> Udp {
    let own = at(Ipv4Addr::new(127, 81, 0, last), 0);
    Udp::open(UdpConfig { datagram_max, ..UdpConfig::new(own) }).unwrap()
}

/// Sends a datagram of 1,472 bytes, and returns the number of packets sent.
fn send(queue: &mut Udp, to: SocketAddr, head: [u8; 4]) -> u64 {
    let before = queue.counters().sent;
    assert!(queue.send(to, &head, &[7; 1_468]));
    queue.flush();
    queue.counters().sent - before
}

/// The next delivered datagram.
fn next(queue: &mut Udp) -> Vec<u8> {
    let mut came = Vec::new();
    while came.is_empty() {
        queue.wait(Duration::from_secs(10));
        queue.receive(&mut |arrival| came.push(arrival.bytes.to_vec()));
    }
    assert_eq!(came.len(), 1);
    came.remove(0)
}

#[test]
fn what_no_path_carries_leaves_in_pieces() {
    let (mut sender, mut receiver) = (open(1, 1_000), open(2, 1_472));
    assert_eq!(send(&mut sender, receiver.own(), OURS), 2);
    let whole = next(&mut receiver);
    assert_eq!((whole.len(), &whole[..4]), (1_472, &OURS[..]));
    assert_eq!(send(&mut sender, receiver.own(), STANDARD_R2P2), 1, "it may know no pieces");
    assert_eq!(next(&mut receiver).len(), 1_472);
}

#[test]
fn what_the_interface_does_not_carry_leaves_in_pieces_for_those_who_take_them() {
    let narrow = Namespace::new().and_then(|made| made.ip("link set lo mtu 1400").map(|()| made));
    let narrow = match narrow {
        Ok(narrow) => narrow,
        Err(why) => {
            return super::skipped("what_the_interface_does_not_carry_leaves_in_pieces", &why);
        }
    };
    narrow.inside(|| {
        let (mut sender, mut receiver) = (open(1, 1_472), open(2, 1_472));
        let older = UdpSocket::bind("127.81.0.3:0").unwrap();
        for _ in 0..2 {
            send(&mut sender, older.local_addr().unwrap(), OURS);
        }
        let mut packet = [0; 2_048];
        let lengths = [(); 3].map(|()| older.recv(&mut packet).unwrap());
        assert_eq!(lengths, [16, 1_472, 1_472], "a question, and fragments that the kernel made");
        assert_eq!(send(&mut sender, receiver.own(), OURS), 2, "whole, behind a question");
        assert_eq!(next(&mut receiver).len(), 1_472);
        sender.wait(Duration::from_secs(10));
        sender.receive(&mut |_| unreachable!("an answer is the queue's own matter"));
        assert_eq!(send(&mut sender, receiver.own(), OURS), 2, "two pieces");
        assert_eq!(next(&mut receiver).len(), 1_472);
    });
}
