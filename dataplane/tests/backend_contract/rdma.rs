//! The contract on RDMA: on the simulated fabric, and on real devices (`deploy/tests/rdma.sh`).

use core::net::{Ipv4Addr, SocketAddr};
use core::time::Duration;

use dataplane::clock::Clock;
use dataplane::rdma::{Connector, Device, Fabric, Rdma, State};
use dataplane::udp::{Udp, UdpConfig};

use super::keeps_every_promise;
use super::labs::{Inbox, Peer, at};
use super::meshed::{Mesh, Meshed};

/// Peers on loopback addresses, which use the devices in turn. Two peers cannot share a Soft-RoCE device.
pub(crate) struct Connected {
    devices: Vec<Device>,
    /// The time within which a write arrives.
    latency: Duration,
    clock: Clock,
    connectors: Vec<(SocketAddr, Connector)>,
}

impl Connected {
    fn new(devices: Vec<Device>, latency: Duration) -> Self {
        Self { devices, latency, clock: Clock::start(), connectors: Vec::new() }
    }

    pub(crate) fn simulated() -> Self {
        Self::new(vec![Fabric::default().device()], Duration::from_micros(100))
    }
}

impl Mesh for Connected {
    const NAME: &str = "RDMA";

    fn open(&mut self, number: u8, groups: &[SocketAddr], inbox: Inbox) -> Peer {
        let own = at(Ipv4Addr::new(127, 76, 0, number), 0);
        let mut config =
            UdpConfig { groups: groups.to_vec(), clock: self.clock, ..UdpConfig::new(own) };
        if inbox == Inbox::Small {
            config.receive_buffer = 8_192;
        }
        let udp = Udp::open(config).unwrap();
        let (own, second) = (udp.own(), udp.transmit_queue().unwrap());
        let device = self.devices[usize::from(number) % self.devices.len()].clone();
        let (mut queue, connector) = Rdma::new(udp, device, 200 * self.latency);
        let transmit = queue.transmit_queue(second).unwrap();
        self.connectors.retain(|(_, connector)| !connector.is_abandoned());
        for (peer, theirs) in &self.connectors {
            connector.connect(*peer, |offer| theirs.accept(own, offer)).unwrap();
        }
        self.connectors.push((own, connector));
        Peer { own, queue: Box::new(queue), transmit: Box::new(transmit) }
    }

    fn group(&self, number: u8) -> SocketAddr {
        at(Ipv4Addr::new(239, 76, 0, number), testing::reserve_port())
    }

    fn nobody(&self) -> SocketAddr {
        at(Ipv4Addr::new(127, 78, 0, 1), testing::reserve_port())
    }

    fn is_ready(&mut self) -> bool {
        let all = &self.connectors;
        all.iter().all(|(own, connector)| {
            assert_eq!(connector.maintain(), []);
            all.iter().all(|(peer, _)| peer == own || connector.state(*peer) == Some(State::Up))
        })
    }

    fn pass_time(&mut self) {
        std::thread::sleep(self.latency);
    }
}

fn keeps_every_promise_through_its_rings(mesh: Connected) {
    let mut lab = Meshed::new(mesh);
    keeps_every_promise(&mut lab);
    let details = &lab.details;
    assert!(details["rdma_received"] > 1_500 && details["rdma_full"] > 0, "{details:?}");
    assert_eq!(details["rdma_connections_ended"], 0);
}

#[test]
fn simulated_rdma_keeps_every_promise() {
    keeps_every_promise_through_its_rings(Connected::simulated());
}

#[test]
#[ignore = "needs RDMA devices; deploy/tests/rdma.sh runs it"]
fn real_rdma_keeps_every_promise() {
    let names = std::env::var("HOVERCRAFT_RDMA_DEVICES").unwrap();
    let devices = names.split(',').map(|name| Device::open(name, [127, 0, 0, 1].into()).unwrap());
    keeps_every_promise_through_its_rings(Connected::new(
        devices.collect(),
        Duration::from_millis(10),
    ));
}
