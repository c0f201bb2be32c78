//! Sends the load through DPDK instead of kernel sockets (feature `dpdk`).

use crate::cli::DpdkPlan;
use crate::connections::{Connections, ConnectionsError};
use crate::run::Opening;

/// Opens the sessions of a single-threaded run.
///
/// # Errors
///
/// [`ConnectionsError`] if DPDK fails, with a remedy, or if no node responds.
#[cfg(feature = "dpdk")]
pub(crate) fn connect(
    wanted: &DpdkPlan,
    opening: Opening<'_>,
) -> Result<Connections, ConnectionsError> {
    use dataplane::dpdk::port::PortOptions;
    use dataplane::dpdk::{Addresses, Dpdk, DpdkConfig, Eal, choose_port_for};

    let plan = opening.plan;
    let told = |error: &dyn core::fmt::Display| ConnectionsError::Dpdk(error.to_string());
    let eal = Eal::start(&wanted.eal).map_err(|error| told(&error))?;
    let device = choose_port_for(&eal, &wanted.port, Some(wanted.from.ip()))
        .map_err(|error| told(&error))?;
    let group = &plan.cluster.groups[plan.group];
    let network = group.node.dpdk;
    let mut config = DpdkConfig {
        gateway: network.gateway,
        vlan: network.vlan,
        datagram_max: group.datagram_max(),
        hold_for: group.limits.packet_life / 2,
        clock: opening.clock(),
        ..DpdkConfig::new(wanted.from, network.prefix, device)
    };
    config.port.mtu = network.mtu;
    config.port.rx_descriptors = network.receive_descriptors;
    config.port.tx_descriptors = network.transmit_descriptors;
    config.port.tx_queues = 1;
    let port_options = PortOptions::new(None, group.node.nic.offloads);
    let addresses = Addresses::new(None, group.node.nic.ipv6_prefix, group.node.nic.ipv6_gateway);
    let mut queue =
        Dpdk::open_on(&eal, config, port_options, addresses).map_err(|error| told(&error))?;
    queue.claim_addresses().map_err(|error| told(&error))?;
    // Pin after opening the port, so that the port's background thread does not inherit this core.
    if let [core] = eal.lcores()[0].cpus[..] {
        let mut cores = rustix::thread::CpuSet::new();
        cores.set(core as usize);
        // An unpinned thread is only less accurate.
        let _ = rustix::thread::sched_setaffinity(None, &cores);
    }
    Connections::sharing(Box::new(queue), wanted.from, opening)
}

/// The stub for a build without DPDK.
///
/// # Errors
///
/// Always fails, and explains how to build with DPDK.
#[cfg(not(feature = "dpdk"))]
pub(crate) fn connect(
    _wanted: &DpdkPlan,
    _opening: Opening<'_>,
) -> Result<Connections, ConnectionsError> {
    let how = "this program was built without DPDK: build it with `--features dpdk` (on Debian first `apt-get install \
               dpdk libdpdk-dev libclang-dev clang`), or leave --dpdk out";
    Err(ConnectionsError::Dpdk(how.to_owned()))
}
