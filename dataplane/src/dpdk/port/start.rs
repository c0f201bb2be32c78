//! Sets a device up and starts it, at first and again after it was lost.

use std::io;
use std::os::unix::net::UnixStream;

use super::drivers::Setup;
use super::ffi::{self, PortId};
use super::{Abilities, Device, Hearing, PortConfig, PortOptions};
use crate::dpdk::packet::{Pool, REFILL_MAX};

/// The driver whose link goes down for good when its peer ends: the device is removed, and added again.
pub(super) const FOLLOWS_PEER: &str = "net_virtio_user";

/// The driver that spreads what comes over all queues that it was given, whoever reads how many of them.
const SPREADS_FLOWS: &str = "net_af_packet";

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
    /// With the address that the device had at first, where it can be told. `net_virtio_user` that was given none draws another
    /// each time, cannot be told, and takes in all frames whatever it is.
    pub(super) fn with_mac_of(mut self, first: &Self) -> Self {
        let takes_all = self.abilities.driver == FOLLOWS_PEER;
        if self.mac != first.mac && (ffi::set_mac(self.port, first.mac).is_ok() || takes_all) {
            self.mac = first.mac;
        }
        self
    }

    /// What this device, that came back, has not got of what queues were made for on `first`. Not asked: what each packet
    /// says of itself, as checksums that the device has looked at.
    pub(super) fn lacks(&self, first: &Self) -> Option<&'static str> {
        let (now, then) = (&self.abilities, &first.abilities);
        let has = |now: bool, then: bool| now || !then;
        let is_heard = self.hearing == first.hearing || self.hearing != Hearing::Unasked;
        let all = [
            (now.driver == then.driver, "the same driver"),
            (self.mac == first.mac, "the same address"),
            (self.tx_queues >= first.tx_queues, "as many transmit queues"),
            // Ages count on what can wait at most.
            (self.rx_descriptors <= first.rx_descriptors, "as few receive descriptors"),
            (is_heard, "multicast reception"),
            (has(now.transmit_ipv4_checksum, then.transmit_ipv4_checksum), "IPv4 checksums"),
            (has(now.transmit_udp_checksum, then.transmit_udp_checksum), "UDP checksums"),
            (has(now.multi_segments, then.multi_segments), "multi-segment packets"),
        ];
        all.into_iter().find(|(is_there, _)| !is_there).map(|(_, what)| what)
    }
}

/// Sets a device's port up as configured, and starts it; or says which step failed.
pub(super) fn bring_up(
    config: &PortConfig,
    options: &PortOptions,
    name: &str,
    pools: &[Pool],
) -> Result<Up, (&'static str, io::Error)> {
    let at = |operation| move |cause| (operation, cause);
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
    let pool = pools.first().ok_or(("receive", io::Error::other("no pool was given")))?;
    let setup = Setup::new(&abilities, config, options);
    let free = pool.available();
    let started = ffi::start(port, &abilities, &setup, pool);
    let (rx_descriptors, _) = started.map_err(at("configure and start it"))?;
    let rx_buffers = free.saturating_sub(pool.available());
    if rx_buffers > 0 && pool.available() < REFILL_MAX {
        let what = format!(
            "the driver took {rx_buffers} of {free} free buffers, and has too few left to refill its queue"
        );
        return Err(("receive", io::Error::other(what)));
    }
    // Some drivers register the VLAN and still report an error, so the port stays in use.
    let refusal = setup.vlan_filter.and_then(|vlan| ffi::allow_vlan(port, vlan).err());
    let vlan_refusal = refusal.map(|error| error.to_string());
    let mac = ffi::mac(port).map_err(at("read its MAC address"))?;
    let hearing = hear(port, config, setup.filters_groups);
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

/// Has the groups' frames let in, by the narrowest filter that the device has.
fn hear(port: PortId, config: &PortConfig, filters_groups: bool) -> Hearing {
    if config.promiscuous {
        return if ffi::hear_all(port).is_ok() { Hearing::All } else { Hearing::Unasked };
    }
    if filters_groups && ffi::hear_groups(port, &config.groups).is_ok() {
        Hearing::Groups
    } else if ffi::hear_all_groups(port).is_ok() {
        Hearing::AllGroups
    } else if ffi::hear_all(port).is_ok() {
        Hearing::All
    } else {
        Hearing::Unasked
    }
}

/// Removes the socket that a `net_vhost` device's last life left at its path, at which it could not listen again. One at
/// which somebody listens stays.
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
pub(super) fn take_away(config: &PortConfig, name: &str) {
    if matches!(config.device, Device::Added(_)) {
        let _gone_already = ffi::detach("vdev", name);
    }
}
