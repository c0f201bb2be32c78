//! AF_XDP between namespaces. Each peer's NIC is one end of a `veth`.

use core::net::{Ipv4Addr, SocketAddr};
use core::time::Duration;
use std::process::Command;
use std::time::Instant;

use dataplane::backend::Queue as _;
use dataplane::clock::Clock;
use dataplane::udp::UdpConfig;
use dataplane::xdp::{Xdp, XdpConfig, XdpError};

use super::labs::{Inbox, Lab, Peer, at};
use super::namespaces::Bridged;
use super::skipped;

/// The same hosts as kernel UDP has them.
pub(crate) struct Rings {
    bridged: Bridged,
    clock: Clock,
    next_host: usize,
}

impl Rings {
    pub(crate) fn new(hosts: u8) -> std::io::Result<Self> {
        Ok(Self { bridged: Bridged::new(hosts)?, clock: Clock::start(), next_host: 0 })
    }
}

impl Lab for Rings {
    fn name(&self) -> &'static str {
        "AF_XDP between namespaces"
    }

    fn open(&mut self, groups: &[SocketAddr], inbox: Inbox) -> Peer {
        let place = self.next_host;
        self.next_host += 1;
        let own = at(Ipv4Addr::new(10, 77, 0, u8::try_from(place + 1).unwrap()), 0);
        let mut sockets =
            UdpConfig { groups: groups.to_vec(), clock: self.clock, ..UdpConfig::new(own) };
        let mut config = XdpConfig::new("net", sockets.clone());
        if inbox == Inbox::Small {
            sockets.receive_buffer = 8_192;
            config = XdpConfig { ring: 64, sockets, ..config };
        }
        self.bridged.host(place).inside(|| {
            let mut queue = Xdp::open(config).unwrap();
            let transmit = queue.transmit_queue().unwrap();
            Peer { own: queue.own(), queue: Box::new(queue), transmit: Box::new(transmit) }
        })
    }

    fn group(&mut self) -> SocketAddr {
        self.bridged.group()
    }

    fn nobody(&self) -> SocketAddr {
        self.bridged.nobody()
    }

    fn drops_in_silence(&self) -> Option<&'static str> {
        Some("what a veth's own ring has no room for is counted by its other end")
    }

    fn pass_time(&mut self) {
        std::thread::sleep(Duration::from_micros(200));
    }

    fn close(&mut self, peers: Vec<Peer>) {
        drop(peers);
        self.next_host = 0;
    }
}

/// A peer on the AF_XDP back end.
fn peer(bridged: &Bridged, number: u8, port: u16) -> Result<Xdp, XdpError> {
    let own = at(Ipv4Addr::new(10, 77, 0, number), port);
    let host = bridged.host(usize::from(number - 1));
    host.inside(|| Xdp::open(XdpConfig::new("net", UdpConfig::new(own))))
}

/// Sends, and waits until it is there.
fn pass(from: &mut Xdp, to: &mut Xdp, bytes: &[u8]) {
    assert!(from.send(to.own(), bytes, &[]));
    from.flush();
    let mut came = Vec::new();
    for _ in 0..200 {
        if to.receive(&mut |arrival| came.push(arrival.bytes.to_vec())) > 0 {
            break;
        }
        to.wait(Duration::from_millis(10));
    }
    assert_eq!(came, [bytes]);
}

fn detail(queue: &Xdp, wanted: &str) -> u64 {
    let mut found = None;
    queue.details(&mut |name, value| found = found.or((name == wanted).then_some(value)));
    found.unwrap()
}

/// The first packet to a peer goes through the kernel, which resolves the route. After the reply, all use the rings.
#[test]
fn whoever_was_heard_is_sent_to_by_the_rings_and_all_else_is_the_kernels() {
    let bridged = match Bridged::new(2) {
        Ok(bridged) => bridged,
        Err(why) => {
            return skipped(
                "whoever_was_heard_is_sent_to_by_the_rings_and_all_else_is_the_kernels",
                &why,
            );
        }
    };
    let (mut a, mut b) = (peer(&bridged, 1, 8_000).unwrap(), peer(&bridged, 2, 8_000).unwrap());
    println!("{}", a.description());
    for number in 0..20_u8 {
        pass(&mut a, &mut b, &[number; 100]);
        pass(&mut b, &mut a, &[number; 1_472]);
    }
    assert_eq!((detail(&a, "sockets_sent"), detail(&a, "rings_sent")), (1, 19));
    assert_eq!((detail(&b, "sockets_sent"), detail(&b, "rings_sent")), (0, 20));
    assert_eq!((detail(&a, "rings_received"), detail(&b, "rings_received")), (20, 20));
    // Above the MTU, the kernel handles the IP fragments on both sides.
    pass(&mut a, &mut b, &[7; 2_000]);
    assert_eq!((detail(&a, "sockets_sent"), detail(&b, "sockets_received")), (2, 1));
    // Other sockets on the same NIC are unaffected.
    let sockets = [1, 2].map(|number| {
        let own = at(Ipv4Addr::new(10, 77, 0, number), 8_001);
        bridged.host(usize::from(number - 1)).inside(|| std::net::UdpSocket::bind(own).unwrap())
    });
    sockets[0].send_to(b"ssh", sockets[1].local_addr().unwrap()).unwrap();
    let mut room = [0; 8];
    sockets[1].set_read_timeout(Some(Duration::from_secs(2))).unwrap();
    assert_eq!(sockets[1].recv(&mut room).unwrap(), 3);
}

#[test]
fn a_nic_has_one_program_and_is_free_when_its_node_is_gone() {
    let bridged = match Bridged::new(1) {
        Ok(bridged) => bridged,
        Err(why) => {
            return skipped("a_nic_has_one_program_and_is_free_when_its_node_is_gone", &why);
        }
    };
    let first = peer(&bridged, 1, 8_000).unwrap();
    let refused = peer(&bridged, 1, 8_001).unwrap_err().to_string();
    assert!(refused.contains("runs only one XDP program"), "{refused}");
    drop(first);
    drop(peer(&bridged, 1, 8_001).unwrap());
    let host = bridged.host(0);
    let own = at(Ipv4Addr::new(10, 77, 0, 1), 8_000);
    for (name, why) in [("none-such", "`ip link` lists"), ("lo", "not loopback")] {
        let config = XdpConfig::new(name, UdpConfig::new(own));
        let refused = host.inside(|| Xdp::open(config)).unwrap_err().to_string();
        assert!(refused.starts_with(name) && refused.contains(why), "{refused}");
    }
}

/// X3: packets sent while the NIC is down are dropped and never sent later. Traffic resumes when it is up again.
#[test]
fn x3_a_nic_that_was_down_sends_nothing_old() {
    let bridged = match Bridged::new(2) {
        Ok(bridged) => bridged,
        Err(why) => return skipped("x3_a_nic_that_was_down_sends_nothing_old", &why),
    };
    let (mut a, mut b) = (peer(&bridged, 1, 8_000).unwrap(), peer(&bridged, 2, 8_000).unwrap());
    pass(&mut b, &mut a, b"here");
    pass(&mut a, &mut b, b"by the rings");
    bridged.host(0).ip("link set net down").unwrap();
    for _ in 0..3 {
        a.send(b.own(), b"old", &[]);
        a.flush();
    }
    assert!(a.counters().dropped_send >= 3, "{:?}", a.counters());
    bridged.host(0).ip("link set net up").unwrap();
    std::thread::sleep(Duration::from_millis(300));
    // A kernel worker notifies the bridge, and can be late. Until then the bridge drops the frames.
    let forwards = || {
        let show = || Command::new("bridge").args(["link", "show", "dev", "port1"]).output();
        String::from_utf8_lossy(&bridged.outer.inside(show).unwrap().stdout).contains("forwarding")
    };
    let begin = Instant::now();
    while !forwards() {
        assert!(begin.elapsed() < Duration::from_secs(20), "the bridge does not forward");
        std::thread::sleep(Duration::from_millis(10));
    }
    pass(&mut a, &mut b, b"new");
    pass(&mut b, &mut a, b"new");
}

fn hosts(test: &str) -> Option<Bridged> {
    Bridged::new(2).inspect_err(|why| skipped(test, why)).ok()
}

/// Recreates the first host's NIC with this many queues.
fn recreate_nic(bridged: &Bridged, queues: u8) {
    let (host, queues) = (bridged.host(0), format!("numrxqueues {queues} numtxqueues {queues}"));
    host.ip("link delete net").unwrap();
    let pair =
        format!("link add port1 {queues} type veth peer name net {queues} netns {}", host.path());
    bridged.outer.ip(&pair).unwrap();
    bridged.outer.ip("link set port1 master bridge up").unwrap();
    host.ip("address add 10.77.0.1/24 dev net").unwrap();
    host.ip("link set net up").unwrap();
}

#[test]
fn every_queue_of_a_nic_is_read() {
    let Some(bridged) = hosts("every_queue_of_a_nic_is_read") else { return };
    recreate_nic(&bridged, 4);
    let mut node = peer(&bridged, 1, 8_000).unwrap();
    assert!(node.description().contains("4 of 4 receive queues"), "{}", node.description());
    for _ in 0..64 {
        let flow = bridged.host(1).inside(|| std::net::UdpSocket::bind("10.77.0.2:0").unwrap());
        flow.send_to(b"by its port to any queue", node.own()).unwrap();
        assert!((0..200).any(|_| {
            node.wait(Duration::from_millis(10));
            node.receive(&mut |_| {}) == 1
        }));
    }
    assert_eq!(detail(&node, "rings_received"), 64);
}

#[test]
fn a_recreated_nic_costs_one_flush_and_then_the_sockets_serve() {
    let Some(bridged) = hosts("a_recreated_nic") else { return };
    let (mut a, mut b) = (peer(&bridged, 1, 8_000).unwrap(), peer(&bridged, 2, 8_000).unwrap());
    pass(&mut b, &mut a, b"here");
    recreate_nic(&bridged, 1);
    a.send(b.own(), b"lost", &[]);
    a.flush();
    std::thread::sleep(Duration::from_millis(300));
    pass(&mut a, &mut b, b"by the sockets");
}

#[test]
fn behind_a_middlebox_the_kernel_finds_the_way_to_a_client() {
    let Some(bridged) = hosts("behind_a_middlebox") else { return };
    let [own, member] = [1, 2].map(|number| at(Ipv4Addr::new(10, 77, 0, number), 8_000));
    let config =
        XdpConfig { learns_from: Some(vec![member]), ..XdpConfig::new("net", UdpConfig::new(own)) };
    let mut node = bridged.host(0).inside(|| Xdp::open(config)).unwrap();
    for (port, by_rings) in [(4_000, 0), (member.port(), 1)] {
        let mut other = peer(&bridged, 2, port).unwrap();
        pass(&mut other, &mut node, b"request");
        pass(&mut node, &mut other, b"answer");
        assert_eq!(detail(&node, "rings_sent"), by_rings);
    }
}

#[test]
fn four_capabilities_are_enough() {
    use rustix::thread::{CapabilitySet as Set, CapabilitySets, capabilities, set_capabilities};
    let Some(bridged) = hosts("four_capabilities_are_enough") else { return };
    let config = XdpConfig::new("net", UdpConfig::new(at(Ipv4Addr::new(10, 77, 0, 1), 8_000)));
    // On a thread of its own.
    let mut node = bridged.host(0).inside(|| {
        let effective = Set::NET_ADMIN | Set::NET_RAW | Set::BPF | Set::PERFMON;
        set_capabilities(None, CapabilitySets { effective, ..capabilities(None).unwrap() })
            .unwrap();
        Xdp::open(config).unwrap()
    });
    pass(&mut peer(&bridged, 2, 8_000).unwrap(), &mut node, b"by the rings");
    assert_eq!(detail(&node, "rings_received"), 1);
}

/// The interface `shared` with the address 10.78.0.`number`: a macvlan on the bridge, as containers have.
fn add_macvlan(bridged: &Bridged, number: u8) -> std::io::Result<SocketAddr> {
    let host = bridged.host(usize::from(number - 1));
    bridged.outer.ip(&format!(
        "link add shared link bridge netns {} type macvlan mode bridge",
        host.path()
    ))?;
    host.ip(&format!("address add 10.78.0.{number}/24 dev shared"))?;
    host.ip("link set shared up")?;
    Ok(at(Ipv4Addr::new(10, 78, 0, number), 8_000))
}

/// The control message `UDP_SEGMENT`.
#[derive(zerocopy::Immutable, zerocopy::IntoBytes)]
#[repr(C)]
struct Segment {
    len: usize,
    level: i32,
    kind: i32,
    size: u16,
    padding: [u8; 6],
}

#[test]
fn generic_xdp_leaves_a_batch_of_datagrams_to_the_kernel() {
    let set_up = Bridged::new(2)
        .and_then(|bridged| Ok((add_macvlan(&bridged, 1)?, add_macvlan(&bridged, 2)?, bridged)));
    let (own, other, bridged) = match set_up {
        Ok(made) => made,
        Err(why) => return skipped("generic XDP on macvlan", &why),
    };
    let open =
        |name, own| bridged.host(0).inside(|| Xdp::open(XdpConfig::new(name, UdpConfig::new(own))));
    let refused = open("net", own).unwrap_err().to_string();
    assert!(refused.contains("10.78.0.1 is an address of shared"), "{refused}");
    let mut node = open("shared", own).unwrap();
    assert!(node.description().contains("generic"), "{}", node.description());
    let refused = open("shared", SocketAddr::new(own.ip(), 8_001)).unwrap_err().to_string();
    assert!(refused.contains("runs only one XDP program"), "{refused}");

    let sender = bridged.host(1).inside(|| std::net::UdpSocket::bind(other)).unwrap();
    let len = core::mem::offset_of!(Segment, padding);
    let control =
        Segment { len, level: libc::SOL_UDP, kind: libc::UDP_SEGMENT, size: 3, padding: [0; 6] };
    let (to, parts) = (own.into(), [std::io::IoSlice::new(b"onetwo")]);
    let batch = socket2::MsgHdr::new().with_addr(&to).with_buffers(&parts);
    socket2::SockRef::from(&sender)
        .sendmsg(&batch.with_control(zerocopy::IntoBytes::as_bytes(&control)), 0)
        .unwrap();
    let mut came = Vec::new();
    for _ in 0..1_000 {
        node.receive(&mut |arrival| came.push(arrival.bytes.to_vec()));
        if came.concat().len() >= 6 {
            break;
        }
        node.wait(Duration::from_millis(10));
    }
    assert_eq!(came, [b"one", b"two"]);
}
