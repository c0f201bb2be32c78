//! Configures and starts a device, initially and after each loss.

use std::io;
use std::os::unix::net::UnixStream;

use super::drivers::Setup;
use super::ffi::{self, PortId};
use super::sharing::Sharing;
use super::{Abilities, Device, Hearing, PortConfig, PortOptions};
use crate::dpdk::eal::CloseOnExec;
use crate::dpdk::packet::{Pool, REFILL_MAX};
use crate::nic::BOND;

/// The driver whose link stays down after its peer exits. The device must be removed and added again.
pub(super) const FOLLOWS_PEER: &str = "net_virtio_user";

/// The driver that spreads incoming packets over all of its queues, even those that are not polled.
const SPREADS_FLOWS: &str = "net_af_packet";

/// The steps that fail if a driver cannot isolate flows.
pub(super) const ISOLATE: &str = "isolate it from the host's traffic";
pub(super) const STEER: &str = "steer the node's traffic to it";

/// A port that was started.
#[derive(Clone, Debug)]
pub(super) struct Up {
    pub(super) port: PortId,
    pub(super) abilities: Abilities,
    pub(super) mac: [u8; 6],
    pub(super) hearing: Hearing,
    pub(super) rx_descriptors: u16,
    pub(super) tx_queues: u16,
    pub(super) setup: Setup,
    /// Buffers that the driver took for its receive queue.
    pub(super) rx_buffers: u32,
    /// Why the device refused to register the VLAN.
    pub(super) vlan_refusal: Option<String>,
}

impl Up {
    /// Restores the device's original MAC address, if possible. Without a configured address, `net_virtio_user` picks a
    /// new one each time and cannot change it. That is harmless, because it receives all frames.
    pub(super) fn with_mac_of(mut self, first: &Self) -> Self {
        let takes_all = self.abilities.driver == FOLLOWS_PEER;
        if self.mac != first.mac && (ffi::set_mac(self.port, first.mac).is_ok() || takes_all) {
            self.mac = first.mac;
        }
        self
    }

    /// The first capability of `first` that this recovered device lacks. Receive offloads are not compared, because
    /// each packet carries its own flags.
    pub(super) fn lacks(&self, first: &Self) -> Option<&'static str> {
        let (now, then) = (&self.abilities, &first.abilities);
        let has = |now: bool, then: bool| now || !then;
        let is_heard = self.hearing == first.hearing || self.hearing != Hearing::Unasked;
        let all = [
            (now.driver == then.driver, "the same driver"),
            (self.mac == first.mac, "the same address"),
            (self.tx_queues >= first.tx_queues, "as many transmit queues"),
            // Packet ages rely on the maximum queue length.
            (self.rx_descriptors <= first.rx_descriptors, "as few receive descriptors"),
            (is_heard, "multicast reception"),
            (has(now.transmit_ipv4_checksum, then.transmit_ipv4_checksum), "IPv4 checksums"),
            (has(now.transmit_udp_checksum, then.transmit_udp_checksum), "UDP checksums"),
            (has(now.multi_segments, then.multi_segments), "multi-segment packets"),
        ];
        all.into_iter().find(|(is_there, _)| !is_there).map(|(_, what)| what)
    }
}

/// Configures and starts a device's port. An error names the step that failed.
pub(super) fn bring_up(
    config: &PortConfig,
    options: &PortOptions,
    sharing: Option<&Sharing>,
    name: &str,
    pools: &[Pool],
) -> Result<Up, (&'static str, io::Error)> {
    let at = |operation| move |cause| (operation, cause);
    let _private = CloseOnExec::begin();
    let port = ffi::find(name).map_err(at("find its port"))?;
    let abilities = ffi::abilities(port).map_err(at("query its capabilities"))?;
    if config.mtu > abilities.mtu_max {
        let what =
            format!("its maximum MTU is {}, but {} is configured", abilities.mtu_max, config.mtu);
        return Err(("set its MTU", io::Error::other(what)));
    }
    if abilities.driver == SPREADS_FLOWS && abilities.tx_queues_max > 1 {
        let what =
            "with qpairs above 1 it spreads packets over queues that are not polled; remove qpairs";
        return Err(("use it", io::Error::other(what)));
    }
    if abilities.driver == BOND && !dpdk_sys::SHIM_HAS_BONDS {
        let what =
            "this program was built against a DPDK without the bonding driver; build it again";
        return Err(("use it", io::Error::other(what)));
    }
    let pool = pools.first().ok_or(("receive", io::Error::other("no pool was given")))?;
    let mut setup = Setup::new(&abilities, config, options);
    setup.mtu = sharing.map_or(setup.mtu, |sharing| sharing.mtu);
    let isolate =
        |is_due: bool| if is_due && sharing.is_some() { ffi::isolate(port) } else { Ok(()) };
    let free = pool.available();
    isolate(!setup.isolates_late).map_err(at(ISOLATE))?;
    let configured = ffi::configure(port, &abilities, &setup, pool);
    let (rx_descriptors, _) = configured.map_err(at("configure and start it"))?;
    let nics = if setup.is_bond { ffi::members(port) } else { vec![port] };
    if setup.is_bond {
        for &member in &nics {
            let member = ffi::abilities(member).map_err(at("query its members"))?;
            setup.include(&Setup::new(&member, config, options));
        }
        // A bond offers its members' VLAN filter only once it has been configured.
        if setup.vlan_filter.is_some() {
            ffi::configure(port, &abilities, &setup, pool).map_err(at("enable its VLAN filter"))?;
        }
    }
    isolate(setup.isolates_late).map_err(at(ISOLATE))?;
    ffi::start(port).map_err(at("configure and start it"))?;
    let rx_buffers = free.saturating_sub(pool.available());
    if rx_buffers > 0 && pool.available() < REFILL_MAX {
        let what = format!(
            "the driver took {rx_buffers} of {free} free buffers, and has too few left to refill its queue"
        );
        return Err(("receive", io::Error::other(what)));
    }
    // Some drivers register the VLAN and still report an error, so the port stays in use. A bond would hide the errors
    // of its members.
    let refusals = nics.iter().filter_map(|&nic| ffi::allow_vlan(nic, setup.vlan_filter?).err());
    let vlan_refusal = refusals.map(|error| error.to_string()).reduce(|a, b| format!("{a}, {b}"));
    let mac = ffi::mac(port).map_err(at("read its MAC address"))?;
    let mut flows = sharing.iter().flat_map(|sharing| &sharing.flows);
    if let Err(cause) = flows.try_for_each(|&flow| ffi::steer(port, mac, options.vlan, flow)) {
        ffi::stop(port);
        return Err((STEER, cause));
    }
    let hearing =
        if sharing.is_some() { Hearing::Groups } else { hear(port, config, setup.filters_groups) };
    Ok(Up {
        port,
        abilities,
        mac,
        hearing,
        rx_descriptors,
        tx_queues: setup.tx_queues,
        setup,
        rx_buffers,
        vlan_refusal,
    })
}

/// Enables multicast reception with the narrowest filter that the device supports.
pub(super) fn hear(port: PortId, config: &PortConfig, filters_groups: bool) -> Hearing {
    if config.promiscuous {
        return if ffi::enable_promiscuous(port).is_ok() { Hearing::All } else { Hearing::Unasked };
    }
    if filters_groups && ffi::set_multicast_filter(port, &config.groups).is_ok() {
        Hearing::Groups
    } else if ffi::enable_all_multicast(port).is_ok() {
        Hearing::AllGroups
    } else if ffi::enable_promiscuous(port).is_ok() {
        Hearing::All
    } else {
        Hearing::Unasked
    }
}

/// Removes a stale `net_vhost` socket that an earlier process left behind, because it would prevent listening. A socket
/// that still has a listener stays.
pub(super) fn clear_path(line: &str) {
    let Some(path) = line.split(',').find_map(|argument| argument.strip_prefix("iface=")) else {
        return;
    };
    let is_dead = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    if line.starts_with("net_vhost") && UnixStream::connect(path).is_err_and(is_dead) {
        let _gone_already = std::fs::remove_file(path);
    }
}

/// Removes a device that was added. One that is gone already is no error.
pub(super) fn remove_added(config: &PortConfig, name: &str) {
    if matches!(config.device, Device::Added(_)) {
        let _gone_already = ffi::detach("vdev", name);
    }
}
