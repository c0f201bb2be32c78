//! What DPDK's drivers really support, where that differs from what they report. docs/reference/nics.md has the same
//! table.
//!
//! A driver that is not listed gets one transmit queue: several drivers advertise more, and then lose packets.
//!
//! Virtual devices get software checksums, because their offload sends the frame without one.

use core::time::Duration;

use super::{Abilities, PortConfig, PortOptions};
use crate::nic::{BOND, TAP, UPPER};

/// Drivers that work with one receive queue and two transmit queues.
///
/// These drivers do not:
/// - virtio, netvsc and iavf enable queues in pairs, so the host may deliver to a receive queue that is not polled.
/// - `net_e1000_em` advertises a second queue that older chips lack.
/// - tap and af_xdp refuse unequal numbers of queues.
const INDEPENDENT_QUEUES: [&str; 16] = [
    "mlx5_auxiliary",
    "mlx5_pci",
    "net_bnxt",
    "net_e1000_igb",
    "net_ena",
    "net_gve",
    "net_i40e",
    "net_ice",
    "net_igc",
    "net_ixgbe",
    "net_ixgbe_vf",
    "net_memif",
    "net_null",
    "net_ring",
    "net_vhost",
    "net_vmxnet3",
];

/// Drivers whose host or physical function passes only the VLANs that were registered. The others pass all tagged
/// frames.
const FILTER_VLANS: [&str; 4] = ["net_e1000_igb_vf", "net_iavf", "net_ixgbe_vf", "net_virtio"];

/// Drivers that pass the MTU to the device only in `rte_eth_dev_set_mtu`.
const NEED_SET_MTU: [&str; 2] = ["net_ena", "net_gve"];

/// Drivers that get their checksums from software. virtio and vhost send the frame without one, and rely on the peer to
/// know that. ENA needs `rte_eth_tx_prepare`, which the transmit path does not call.
const SOFTWARE_CHECKSUMS: [&str; 4] = ["net_ena", "net_vhost", "net_virtio", "net_virtio_user"];

/// Drivers that select a slower transmit function if multi-segment packets are requested.
const VECTORS_WITHOUT_SEGMENTS: [&str; 7] =
    ["mlx5_auxiliary", "mlx5_pci", "net_i40e", "net_iavf", "net_ice", "net_ixgbe", "net_ixgbe_vf"];

/// Those that also do so for checksum offload. bnxt is not listed, because its vector path does not pad short frames.
const VECTORS_WITHOUT_CHECKSUMS: [&str; 3] = ["net_i40e", "net_ixgbe", "net_ixgbe_vf"];

/// Drivers that learn the state of their link only if its interrupt is requested. Other drivers are polled, because
/// DPDK then stops asking them, and netvsc would never report a change.
const NEED_LINK_INTERRUPT: [&str; 1] = ["net_ena"];

/// Drivers whose link query is a request to the hypervisor. netvsc busy-waits for two answers, in steps of 10 ms.
const SLOW_LINK_QUERY: [&str; 2] = ["net_gve", "net_netvsc"];
const SLOW_LINK_INTERVAL: Duration = Duration::from_secs(1);

/// The ixgbe VF keeps only this many multicast addresses, and reports success for more.
const MULTICAST_FILTERS_MAX: usize = 30;

/// How a port is set up, after the driver and the settings were considered.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[allow(clippy::struct_excessive_bools, reason = "independent offloads")]
pub(in crate::dpdk) struct Setup {
    pub(super) tx_queues: u16,
    pub(super) rx_descriptors: u16,
    pub(super) tx_descriptors: u16,
    pub(super) mtu: u16,
    pub(super) needs_set_mtu: bool,
    pub(super) link_interrupt: bool,
    /// The least time between two link queries.
    pub(super) link_interval: Duration,
    pub(super) is_bond: bool,
    /// The device passes its calls on to NICs, which can take long to answer.
    pub(super) is_upper: bool,
    /// tap accepts the isolation before it has a queue, and then keeps the rules that take all frames.
    pub(super) isolates_late: bool,
    pub(super) strip_vlan: bool,
    /// The VLAN to register with the device.
    pub(super) vlan_filter: Option<u16>,
    pub(super) filters_groups: bool,
    /// IPv4 and UDP.
    pub(super) rx_checksums: (bool, bool),
    /// IPv4 and UDP.
    pub(in crate::dpdk) tx_checksums: (bool, bool),
    pub(in crate::dpdk) multi_segments: bool,
    /// The driver may return sent buffers to one pool, without reading their reference counts.
    pub(super) fast_free: bool,
}

impl Setup {
    pub(super) fn new(device: &Abilities, config: &PortConfig, options: &PortOptions) -> Self {
        let is = |drivers: &[&str]| drivers.contains(&device.driver.as_str());
        let safe_queues = if is(&INDEPENDENT_QUEUES) { config.tx_queues } else { 1 };
        let tx_queues = options.tx_queues.unwrap_or(safe_queues);
        let rx = config.checksums && options.offloads;
        let vectors = options.prefers_vectors && is(&VECTORS_WITHOUT_SEGMENTS);
        let tx = rx && !is(&SOFTWARE_CHECKSUMS) && !(vectors && is(&VECTORS_WITHOUT_CHECKSUMS));
        Self {
            tx_queues: tx_queues.min(device.tx_queues_max).max(1),
            rx_descriptors: config.rx_descriptors,
            tx_descriptors: config.tx_descriptors,
            mtu: config.mtu,
            needs_set_mtu: is(&NEED_SET_MTU),
            link_interrupt: is(&NEED_LINK_INTERRUPT) && device.link_interrupt,
            link_interval: if is(&SLOW_LINK_QUERY) { SLOW_LINK_INTERVAL } else { Duration::ZERO },
            is_bond: is(&[BOND]),
            is_upper: is(&UPPER),
            isolates_late: is(&[TAP]),
            strip_vlan: config.strip_vlan && device.strip_vlan && options.offloads,
            vlan_filter: options.vlan.filter(|_| is(&FILTER_VLANS)),
            filters_groups: options.offloads && config.groups.len() <= MULTICAST_FILTERS_MAX,
            rx_checksums: (rx && device.receive_ipv4_checksum, rx && device.receive_udp_checksum),
            tx_checksums: (tx && device.transmit_ipv4_checksum, tx && device.transmit_udp_checksum),
            multi_segments: options.offloads && device.multi_segments && !vectors,
            fast_free: options.offloads && vectors,
        }
    }

    /// Adds what a member of a bond needs. The bond itself sets its members' MTU and requests their link interrupts. It
    /// advertises no offloads before it is configured, so none is used.
    pub(super) fn include(&mut self, member: &Self) {
        self.vlan_filter = self.vlan_filter.or(member.vlan_filter);
        self.link_interval = self.link_interval.max(member.link_interval);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dpdk::port::Device;

    /// For a device that claims to support everything.
    fn setup(driver: &str, options: &PortOptions) -> Setup {
        let device = Abilities {
            driver: driver.to_owned(),
            socket: None,
            mtu_max: 9_000,
            tx_queues_max: 4,
            receive_ipv4_checksum: true,
            receive_udp_checksum: true,
            strip_vlan: true,
            transmit_ipv4_checksum: true,
            transmit_udp_checksum: true,
            multi_segments: true,
            link_interrupt: true,
            removal_interrupt: true,
        };
        Setup::new(&device, &PortConfig::new(Device::Named(String::new())), options)
    }

    #[test]
    fn a_second_transmit_queue_needs_a_known_driver_or_the_setting() {
        let default = PortOptions::default();
        for (driver, queues) in
            [("net_ice", 2), ("net_virtio", 1), ("net_e1000_em", 1), ("net_new", 1)]
        {
            assert_eq!(setup(driver, &default).tx_queues, queues, "{driver}");
        }
        assert_eq!(setup("net_new", &PortOptions { tx_queues: Some(2), ..default }).tx_queues, 2);
        assert_eq!(setup("net_ice", &PortOptions { tx_queues: Some(1), ..default }).tx_queues, 1);
    }

    #[test]
    fn no_offload_disables_a_vector_path_and_shared_buffers_are_never_freed_fast() {
        let vectors = PortOptions { prefers_vectors: true, ..PortOptions::default() };
        let transmit = |driver, options| {
            let Setup { tx_checksums, multi_segments, fast_free, .. } = setup(driver, &options);
            (tx_checksums.1, multi_segments, fast_free)
        };
        assert_eq!(transmit("net_ice", vectors), (true, false, true));
        assert_eq!(transmit("net_i40e", vectors), (false, false, true));
        assert_eq!(transmit("net_new", vectors), (true, true, false));
        assert_eq!(transmit("net_i40e", PortOptions::default()), (true, true, false));
        let plain = PortOptions { offloads: false, ..vectors };
        assert_eq!(transmit("net_ice", plain), (false, false, false));
    }

    #[test]
    fn without_offloads_only_the_vlan_filter_remains() {
        let options = PortOptions { vlan: Some(7), ..PortOptions::default() };
        let with = setup("net_iavf", &options);
        assert!(with.tx_checksums == (true, true) && with.multi_segments && with.filters_groups);
        let without = setup("net_iavf", &PortOptions { offloads: false, ..options });
        assert_eq!([without.rx_checksums, without.tx_checksums], [(false, false); 2]);
        assert!(!without.multi_segments && !without.filters_groups);
        assert_eq!((without.vlan_filter, setup("net_ice", &options).vlan_filter), (Some(7), None));
    }
}
