//! The node's DPDK back end: initializes the EAL, opens the port, and assigns each thread a core and a queue.
//!
//! The first core in the EAL's `-l` or `--lcores` runs the network thread, and the second runs the application thread.
//! Each has its own transmit queue, as in the paper (section 6), if the driver is known to support two.

use dataplane::capture::{Capture, CaptureConfig};
use dataplane::clock::Clock;
use dataplane::dpdk::port::{self, PortOptions, PortWatch};
use dataplane::dpdk::{Dpdk, DpdkConfig, DpdkError, Eal, Lcore, choose_port_for};
use dataplane::net::{MacAddress, Unrouted};
use dataplane::nic::AUTO;
use hovercraft_config::Idle;
use r2p2::header::{Header, MessageKind};
use tracing::{info, warn};

use crate::data_path::ends::Ends;
use crate::plan::routing::{self, PortRoutes};
use crate::plan::start_error::DpdkStartError;
use crate::plan::{DpdkOptions, Plan};

/// An open back end, with the resources that keep it open.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) ends: Ends<Dpdk>,
    /// The cores of the threads, network thread first.
    pub(crate) cores: Vec<Option<usize>>,
    /// DPDK version, device and queues, for the log.
    pub(crate) description: String,
    /// Writes the frames that the queues capture.
    pub(crate) capture: Option<Capture>,
    pub(crate) routes: PortRoutes,
}

/// Starts the EAL and opens the port for the member of the plan.
pub(crate) fn open(plan: &Plan, options: &DpdkOptions) -> Result<Opened, DpdkStartError> {
    // Other threads compare the published times with this clock. It started before the EAL, so no frame came before its
    // zero.
    let clock = plan.udp.clock;
    let eal =
        if plan.is_embedded { port::shared_eal(&options.eal)? } else { Eal::start(&options.eal)? };
    if let [Lcore { id, .. }] = eal.lcores()
        && !plan.is_inline()
    {
        return Err(DpdkStartError::OneCore(*id));
    }
    let device = choose_port_for(&eal, &options.port, Some(plan.member.data.ip()))?;
    // They are usually about NICs that the kernel keeps.
    for line in eal.complaints() {
        info!("DPDK reported while it started: {line}");
    }
    if let Some(warning) = unused_cores(plan, eal.lcores()) {
        warn!("{warning}");
    }
    let (mut network, routes) = open_port(plan, &eal, config(plan, device, clock))?;
    let watch = network.watch();
    let name = watch.as_ref().map_or(options.port.as_str(), PortWatch::name);
    let names = port::names(&eal);
    if options.port == AUTO && names.len() > 1 {
        info!(
            "the node uses {name}, and --port selects another of the EAL's ports: {}",
            names.join(", ")
        );
    }
    if let Some(mtu) =
        watch.as_ref().map(PortWatch::mtu).filter(|&mtu| mtu < plan.group.mtu.min(1_500))
    {
        warn!(
            "{name} has an MTU of {mtu}, and cannot receive longer packets. Set `mtu: {mtu}` for the group in every \
             cluster.ron, including the clients'"
        );
    }
    let mut application = network.transmit_queue().map_err(DpdkStartError::Second)?;
    let mut capture = None;
    if let Some((file, bytes_max)) = &options.pcap {
        let told = CaptureConfig::new(file, name);
        let told = CaptureConfig { bytes_max: *bytes_max, ..told };
        let (started, taps) = Capture::start(told, clock, 2)?;
        for (queue, tap) in [&mut network, &mut application].into_iter().zip(taps) {
            queue.capture(tap);
        }
        capture = Some(started);
    }
    let description = format!("{}; {}", eal.version(), network.description());
    // A half that may sleep is woken by the other half. A polling thread needs no waker.
    let sleeps = plan.group.node.idle == Idle::Sleep;
    let wakers = [&network, &application].map(|queue| sleeps.then(|| queue.waker()));
    let [wake_network, wake_application] = wakers;
    let cores = eal.lcores().iter().take(2).map(core).collect();
    Ok(Opened {
        ends: Ends { network, application, wake_network, wake_application },
        cores,
        description,
        capture,
        routes,
    })
}

/// Decides the member's routes, and opens the port with them.
fn open_port(plan: &Plan, eal: &Eal, config: DpdkConfig) -> Result<(Dpdk, PortRoutes), DpdkError> {
    let shared = config.port.device.shared_nic(eal, config.vlan);
    let refuse = |cause| port::PortError {
        device: plan.member.data.ip().to_string(),
        operation: "use this address",
        cause: std::io::Error::other(cause),
        remedy: routing::CORRECT_NETWORK,
    };
    let routing = routing::of_member(&plan.group, plan.member, shared.as_ref()).map_err(refuse)?;
    routing.iter().for_each(|it| info!("routes: {it}"));
    let nic = plan.group.node.nic;
    let options = PortOptions::new(nic.transmit_queues, nic.offloads);
    let (reporter, unrouted) = Unrouted::channel(is_for_admitted_client);
    let queue =
        Dpdk::open_routed(eal, config, options, plan.secondary(), &routing, Some(&reporter))?;
    let next_hops = queue.next_hops();
    Ok((queue, PortRoutes { routing, unrouted: unrouted.into(), next_hops }))
}

/// A sender that fails authentication gets at most a refusal, or the answer to a coalescing probe.
fn is_for_admitted_client(packet: &[u8]) -> bool {
    Header::parse(packet)
        .is_ok_and(|header| matches!(header.kind, MessageKind::Response | MessageKind::Ack))
}

/// The warning for lcores that get no thread.
fn unused_cores(plan: &Plan, lcores: &[Lcore]) -> Option<String> {
    let (used, threads) = if plan.is_inline() && plan.group.node.threads_chosen {
        (1, "with `threads: inline`, the node uses one core")
    } else {
        (2, "the node uses two cores, for its network thread and its application thread")
    };
    let unused: Vec<String> = lcores.iter().skip(used).map(|lcore| lcore.id.to_string()).collect();
    (!unused.is_empty()).then(|| {
        format!(
            "{threads}. Remove these unused lcores from the EAL's arguments: {}",
            unused.join(",")
        )
    })
}

/// The CPU that an lcore is pinned to. `None` if it may run on several.
pub fn core(lcore: &Lcore) -> Option<usize> {
    match lcore.cpus.as_slice() {
        &[one] => usize::try_from(one).ok(),
        _ => None,
    }
}

/// The port configuration for the plan's member. Its subnet is decided by [`open_port`].
pub(crate) fn config(plan: &Plan, device: port::Device, clock: Clock) -> DpdkConfig {
    let network = plan.group.node.dpdk;
    let mut config = DpdkConfig {
        vlan: network.vlan,
        groups: plan.group.joined_groups(),
        datagram_max: plan.group.datagram_max(),
        // A middlebox passes requests on under their clients' addresses.
        hears_senders: plan.group.middlebox.is_none(),
        mac: None::<MacAddress>,
        // The other half of the packet lifetime is left for the network (HC3c, HC8).
        hold_for: plan.group.limits.packet_life / 2,
        clock,
        ..DpdkConfig::new(plan.member.data, network.prefix, device)
    };
    config.port.mtu = network.mtu;
    config.port.rx_descriptors = network.receive_descriptors;
    config.port.tx_descriptors = network.transmit_descriptors;
    config
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use dataplane::dpdk::port::Device;

    use super::*;
    use crate::testing::cluster;

    #[test]
    fn lcores_without_a_thread_are_named() {
        let unused = |fields, count| {
            let plan = Plan::new(cluster(3, fields), None, Some(1)).unwrap();
            let lcores: Vec<_> =
                (2..).take(count).map(|id| Lcore { id, cpus: vec![id], socket: 0 }).collect();
            unused_cores(&plan, &lcores).map(|text| text.rsplit(' ').next().unwrap().to_owned())
        };
        assert_eq!(
            [unused("", 1), unused("", 2), unused("threads: inline,", 1)],
            [None, None, None]
        );
        assert_eq!(unused("", 4).as_deref(), Some("4,5"));
        assert_eq!(unused("threads: inline,", 2).as_deref(), Some("3"));
    }

    /// HC3c, HC8: what waited for longer at its sender would be older than its receiver can know.
    #[test]
    fn packets_wait_for_a_neighbour_no_longer_than_the_limits_allow() {
        for (limits, hold_for) in [("", 50), ("limits: (packet_life: \"30ms\"),", 15)] {
            let plan = Plan::new(cluster(3, limits), None, Some(1)).unwrap();
            let device = Device::Named("net_null0".to_owned());
            let config = config(&plan, device, Clock::start());
            assert_eq!(config.hold_for, Duration::from_millis(hold_for));
        }
    }
}
