//! Virtual hosts that run the groups' switches inside a bridging process. Each switch address is one host, connected to
//! the bridge by a virtual cable.
//!
//! ```text
//!   nodes, clients ── ports ── bridge ── cable ── Dpdk (ARP, IPv4, UDP) ── Switch of a group, or of several by their ports
//! ```
//!
//! Invariants:
//! - T1. The forwarding thread drives a host, and the host never blocks. Its frames leave the cable before it sends
//!   more.
//! - T2. A forwarded request keeps the client's IP address but has the host's Ethernet address. Nodes behind a
//!   middlebox therefore resolve their clients' addresses with ARP (`StackConfig::hears_senders`).

use core::time::Duration;
use std::io;
use std::net::{IpAddr, SocketAddr};

use dataplane::backend::{ArrivedAt, Queue as _};
use dataplane::clock::Clock;
use dataplane::dpdk::cable::Plug;
use dataplane::dpdk::forward::Switch;
use dataplane::dpdk::packet::Pool;
use dataplane::dpdk::port::{Device, PortConfig, PortError, PortOptions};
use dataplane::dpdk::queue::Pools;
use dataplane::dpdk::{Dpdk, DpdkConfig, DpdkError, Eal};
use dataplane::nic::Routing;
use hovercraft::middlebox::Sent;
use hovercraft_engine::data_path::board::queue_totals;
use thiserror::Error;
use tracing::{info, warn};

use super::groups::{GroupSwitch, Groups};

/// Frame capacity of each end of the cable, and the descriptor count of its ports.
pub(super) const CABLE_CAPACITY: u16 = 1_023;

/// Why the host for an address cannot be created.
#[derive(Debug, Error)]
#[error("{address}: {cause}")]
pub(super) struct VirtualHostError {
    address: SocketAddr,
    cause: Cause,
}

#[derive(Debug, Error)]
enum Cause {
    #[error("cannot create a virtual cable: {0}")]
    Cable(#[from] io::Error),
    #[error(transparent)]
    Port(#[from] PortError),
    #[error(transparent)]
    Host(#[from] DpdkError),
}

/// The virtual host for one switch address.
#[derive(Debug)]
pub(super) struct VirtualHost {
    /// The index of its port on the switch.
    port: usize,
    queue: Dpdk,
    /// The queue that sends while the other one receives.
    out: Dpdk,
    /// The group switches, each with its address.
    group_switches: Vec<(SocketAddr, GroupSwitch)>,
}

/// Creates a host for each switch address of the groups, on the last ports of `switch`.
pub(super) fn open(
    eal: &Eal,
    switch: &mut Switch,
    pool: &Pool,
    groups: &mut Groups,
    clock: Clock,
) -> Result<Vec<VirtualHost>, VirtualHostError> {
    let mut hosts: Vec<(IpAddr, Vec<SocketAddr>)> = Vec::new();
    for (_, own) in groups.iter() {
        match hosts.iter_mut().find(|(ip, _)| *ip == own.ip()) {
            Some((_, all)) => all.push(own),
            None => hosts.push((own.ip(), vec![own])),
        }
    }
    let host = |(_, all): (IpAddr, Vec<SocketAddr>)| {
        let at = |cause| VirtualHostError { address: all[0], cause };
        VirtualHost::open(eal, switch, pool, groups, &all, clock).map_err(at)
    };
    hosts.into_iter().map(host).collect()
}

/// Decides and logs the routes of the host with this address.
fn routing(groups: &Groups, own: IpAddr) -> Routing {
    let served = || groups.iter().filter(|(_, at)| at.ip() == own).map(|(group, _)| group);
    let subnets = served().next().map(|group| group.subnets_at(own));
    let routing = Routing::new(own, subnets.unwrap_or_default(), None);
    info!("routes: {routing}");
    let members = served().flat_map(|group| group.peers(own)).filter(|peer| peer.id.is_some());
    for member in members.filter(|member| !routing.reaches(member.address)) {
        warn!(
            "no route to {member}. Set the group's `dpdk.prefix` and `dpdk.gateway` in cluster.ron"
        );
    }
    routing
}

impl VirtualHost {
    fn open(
        eal: &Eal,
        switch: &mut Switch,
        pool: &Pool,
        groups: &mut Groups,
        all: &[SocketAddr],
        clock: Clock,
    ) -> Result<Self, Cause> {
        let place = switch.ports().count();
        let [ours, bridges] = Plug::pair(pool, CABLE_CAPACITY.into(), 2)?;
        switch.add(port(Device::Plugged(bridges), 1))?;
        let settings = groups.iter().find(|(_, own)| own == &all[0]);
        let network = settings
            .map(|(group, _)| (group.node.dpdk, group.limits.packet_life, group.datagram_max()));
        let mut config = DpdkConfig::new(all[0], 24, Device::Plugged(ours.clone()));
        if let Some((dpdk, packet_life, datagram_max)) = network {
            config.vlan = dpdk.vlan;
            config.hold_for = packet_life / 2;
            config.datagram_max = datagram_max;
        }
        let mtu = network.map_or(config.port.mtu, |(dpdk, ..)| dpdk.mtu);
        config.port = PortConfig { mtu, ..port(Device::Plugged(ours), 2) };
        config.groups = all[1..].to_vec();
        config.clock = clock;
        // Its frames go to the ports without a copy, and devices may hold them for a while. The switch's pool allows
        // for that.
        config.pools = Some(Pools { receive: pool.clone(), transmit: pool.clone() });
        let routing = [routing(groups, all[0].ip())];
        let mut queue =
            Dpdk::open_routed(eal, config, PortOptions::default(), None, &routing, None)?;
        let out = queue.transmit_queue()?;
        let group_switch = |(place, &own): (usize, &SocketAddr)| {
            Some((own, groups.group_switch(own, (place == 0).then_some(&queue))?))
        };
        let group_switches = all.iter().enumerate().filter_map(group_switch).collect();
        Ok(Self { port: place, queue, out, group_switches })
    }

    /// Handles the frames from all ports and sends the replies. Returns whether any frame arrived.
    #[inline]
    pub(super) fn turns(&mut self, now: Duration, switch: &mut Switch) -> bool {
        let mut busy = false;
        for _ in 0..switch.ports().count() {
            if !self.turn(now) {
                break;
            }
            busy = true;
            while switch.step_port(self.port, now) > 0 {}
        }
        busy
    }

    fn turn(&mut self, now: Duration) -> bool {
        let Self { queue, out, group_switches, .. } = self;
        let count = queue.receive(&mut |arrival| {
            let place = match arrival.to {
                ArrivedAt::Own => 0,
                ArrivedAt::Group(place) => usize::from(place) + 1,
            };
            if let Some((own, group_switch)) = group_switches.get_mut(place) {
                let own = *own;
                group_switch
                    .receive(now, arrival.from, arrival.bytes, &mut |sent| pass(out, own, sent));
            }
        });
        for (own, group_switch) in &mut *group_switches {
            group_switch.end_turn(now, &mut |sent| pass(out, *own, sent));
        }
        out.flush();
        for (place, (_, group_switch)) in group_switches.iter_mut().enumerate() {
            group_switch.publish(now, count > 0, |tell| {
                if place == 0 {
                    totals(queue, out, tell);
                }
            });
        }
        count > 0
    }
}

fn pass(out: &mut Dpdk, own: SocketAddr, Sent { from, to, bytes }: Sent<'_>) {
    out.send_as(from.unwrap_or(own), to, bytes);
}

/// Sums the counters of the receiving and the sending queue. The sender's counters come first in both lists.
fn totals(queue: &Dpdk, out: &Dpdk, tell: &mut dyn FnMut(&'static str, u64)) {
    let (mut sent, mut count, mut place) = ([0; SENDERS_MAX], 0, 0);
    queue_totals(out, &mut |_, value| {
        sent[count] = value;
        count += 1;
    });
    queue_totals(queue, &mut |name, value| {
        tell(name, value + sent.get(place).copied().unwrap_or(0));
        place += 1;
    });
}

/// Maximum number of counters of a send-only queue.
const SENDERS_MAX: usize = 32;

/// The port configuration for one end of the cable.
fn port(device: Device, tx_queues: u16) -> PortConfig {
    PortConfig {
        rx_descriptors: CABLE_CAPACITY,
        tx_descriptors: CABLE_CAPACITY,
        tx_queues,
        // A cable does not go away.
        is_watched: false,
        ..PortConfig::new(device)
    }
}
