//! Finds, configures, starts, stops and queries DPDK ports.
//!
//! Safety rule: code that stops, closes or removes a port first shuts its gate, which waits until all queues have left.

use core::ffi::{CStr, c_char, c_int, c_void};
use core::net::IpAddr;
use core::ptr::null;
use std::ffi::CString;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use dpdk_sys as sys;

use super::drivers::Setup;
use super::sharing::Flow;
use super::{Abilities, Link, PortStats};
use crate::dpdk::eal::{CloseOnExec, error_of};
use crate::dpdk::packet::Pool;

/// A port ID. It is valid while the port exists. The functions here return an error for an invalid ID.
pub(super) type PortId = u16;

fn done(status: c_int) -> io::Result<()> {
    if status < 0 { Err(error_of(status)) } else { Ok(()) }
}

fn text(text: &str) -> io::Result<CString> {
    CString::new(text).map_err(io::Error::other)
}

/// Adds a device: `net_virtio_user0,path=/run/x`, `0000:01:00.0`.
pub(super) fn attach(device: &str) -> io::Result<()> {
    let device = text(device)?;
    let _private = CloseOnExec::begin();
    // SAFETY: DPDK copies the string.
    done(unsafe { sys::rte_dev_probe(device.as_ptr()) })
}

/// Removes a device from its bus, which closes its port.
pub(super) fn detach(bus: &str, name: &str) -> io::Result<()> {
    let (bus, name) = (text(bus)?, text(name)?);
    // SAFETY: both strings outlive the call.
    done(unsafe { sys::rte_eal_hotplug_remove(bus.as_ptr(), name.as_ptr()) })
}

/// The device string that the EAL was given (`name,arguments`), and the device's bus.
pub(super) fn given(port: PortId) -> io::Result<(String, String)> {
    let (mut device, mut bus) = ([0; 1_024], [0; 64]);
    // SAFETY: the buffers have the sizes that are passed, and each receives a zero-terminated string.
    unsafe {
        done(sys::shim_port_device(
            port,
            device.as_mut_ptr(),
            device.len(),
            bus.as_mut_ptr(),
            bus.len(),
        ))?;
        let text = |at| CStr::from_ptr(at).to_string_lossy().into_owned();
        Ok((text(device.as_ptr()), text(bus.as_ptr())))
    }
}

/// The port of a device.
pub(super) fn find(name: &str) -> io::Result<PortId> {
    let name = text(name)?;
    let mut port = 0;
    // SAFETY: the string and the output variable outlive the call.
    done(unsafe { sys::rte_eth_dev_get_port_by_name(name.as_ptr(), &raw mut port) })?;
    Ok(port)
}

/// The names of the ports, in DPDK's order. Ports that another driver owns, as netvsc owns its virtual function, are
/// left out.
pub(super) fn names() -> Vec<String> {
    let mut names = Vec::new();
    // SAFETY: the other arguments are integers, and `name` is longer than `RTE_ETH_NAME_MAX_LEN` (64 bytes).
    unsafe {
        let mut port = next_unowned(0);
        while port < sys::SHIM_PORTS_MAX {
            let mut name = [0; 256];
            if sys::rte_eth_dev_get_name_by_port(port, name.as_mut_ptr()) == 0 {
                names.push(CStr::from_ptr(name.as_ptr()).to_string_lossy().into_owned());
            }
            port = next_unowned(port + 1);
        }
    }
    names
}

fn next_unowned(from: PortId) -> PortId {
    // SAFETY: all arguments are integers.
    let port = unsafe { sys::rte_eth_find_next_owned_by(from, sys::SHIM_NO_OWNER) };
    port.try_into().unwrap_or(sys::SHIM_PORTS_MAX)
}

/// The kernel interface that the driver reports.
pub(super) fn interface(port: PortId) -> Option<String> {
    let mut name = [0; libc::IF_NAMESIZE];
    // SAFETY: `name` has the length that the call requires, and is zero-terminated after a success.
    unsafe {
        let found = libc::if_indextoname(sys::shim_port_interface(port), name.as_mut_ptr());
        (!found.is_null()).then(|| CStr::from_ptr(found).to_string_lossy().into_owned())
    }
}

fn info(port: PortId) -> io::Result<sys::shim_port_info> {
    let mut info = sys::shim_port_info {
        driver: null(),
        socket: -1,
        min_mtu: 0,
        max_mtu: 0,
        max_rx_queues: 0,
        max_tx_queues: 0,
        rx_descriptors_max: 0,
        tx_descriptors_max: 0,
        max_rx_segments: 0,
        max_tx_segments: 0,
        rx_offloads: 0,
        tx_offloads: 0,
        link_interrupt: false,
        removal_interrupt: false,
    };
    // SAFETY: the output variable outlives the call.
    done(unsafe { sys::shim_port_info(port, &raw mut info) })?;
    Ok(info)
}

/// The device's capabilities.
pub(super) fn abilities(port: PortId) -> io::Result<Abilities> {
    let info = info(port)?;
    // SAFETY: the name is a string constant of the driver, or null.
    let driver = unsafe {
        let is_named = !info.driver.is_null();
        if is_named {
            CStr::from_ptr(info.driver).to_string_lossy().into_owned()
        } else {
            String::new()
        }
    };
    let has = |offloads: u64, flag: u64| offloads & flag == flag;
    Ok(Abilities {
        driver,
        socket: u32::try_from(info.socket).ok(),
        mtu_max: info.max_mtu,
        tx_queues_max: info.max_tx_queues,
        receive_ipv4_checksum: has(info.rx_offloads, sys::SHIM_RX_CHECKSUM_IPV4),
        receive_udp_checksum: has(info.rx_offloads, sys::SHIM_RX_CHECKSUM_UDP),
        strip_vlan: has(info.rx_offloads, sys::SHIM_RX_VLAN_STRIP),
        transmit_ipv4_checksum: has(info.tx_offloads, sys::SHIM_TX_CHECKSUM_IPV4),
        transmit_udp_checksum: has(info.tx_offloads, sys::SHIM_TX_CHECKSUM_UDP),
        multi_segments: has(info.tx_offloads, sys::SHIM_TX_MULTI_SEGMENTS),
        link_interrupt: info.link_interrupt,
        removal_interrupt: info.removal_interrupt,
    })
}

/// Configures a port and its queues. Returns the numbers of receive and transmit descriptors.
pub(super) fn configure(
    port: PortId,
    abilities: &Abilities,
    setup: &Setup,
    pool: &Pool,
) -> io::Result<(u16, u16)> {
    let only = |wanted: bool, flag: u64| if wanted { flag } else { 0 };
    let vlan =
        setup.vlan_filter.is_some() && info(port)?.rx_offloads & sys::SHIM_RX_VLAN_FILTER != 0;
    let rx_offloads = only(setup.rx_checksums.0, sys::SHIM_RX_CHECKSUM_IPV4)
        | only(setup.rx_checksums.1, sys::SHIM_RX_CHECKSUM_UDP)
        | only(setup.strip_vlan, sys::SHIM_RX_VLAN_STRIP)
        | only(vlan, sys::SHIM_RX_VLAN_FILTER);
    let tx_offloads = only(setup.tx_checksums.0, sys::SHIM_TX_CHECKSUM_IPV4)
        | only(setup.tx_checksums.1, sys::SHIM_TX_CHECKSUM_UDP)
        | only(setup.multi_segments, sys::SHIM_TX_MULTI_SEGMENTS)
        | only(setup.fast_free, info(port)?.tx_offloads & sys::SHIM_TX_FAST_FREE);
    let (mut rx, mut tx) = (setup.rx_descriptors, setup.tx_descriptors);
    let theirs = sys::shim_port_setup {
        rx_queues: 1,
        tx_queues: setup.tx_queues,
        rx_descriptors: rx,
        tx_descriptors: tx,
        mtu: setup.mtu.into(),
        rx_offloads,
        tx_offloads,
        link_interrupt: setup.link_interrupt,
        removal_interrupt: abilities.removal_interrupt,
    };
    // SAFETY: all pointers outlive the calls. The pool lives as long as the port's owner (`super::Port`).
    unsafe {
        done(sys::shim_port_configure(port, &raw const theirs))?;
        done(sys::rte_eth_dev_adjust_nb_rx_tx_desc(port, &raw mut rx, &raw mut tx))?;
        done(sys::shim_rx_queue(port, 0, rx, rx_offloads, pool.raw()))?;
        for queue in 0..setup.tx_queues {
            done(sys::shim_tx_queue(port, queue, tx, tx_offloads))?;
        }
        if setup.needs_set_mtu {
            done(sys::rte_eth_dev_set_mtu(port, setup.mtu))?;
        }
    }
    Ok((rx, tx))
}

/// Starts a configured port.
pub(super) fn start(port: PortId) -> io::Result<()> {
    // SAFETY: the argument is an integer.
    done(unsafe { sys::rte_eth_dev_start(port) })
}

/// Makes a call of the flow API. An error has the driver's message.
fn with_message(call: impl FnOnce(*mut *const c_char) -> c_int) -> io::Result<()> {
    let mut message = null();
    let status = call(&raw mut message);
    done(status).map_err(|error| {
        if message.is_null() {
            return error;
        }
        // SAFETY: the driver's message is zero-terminated, and valid while the port is configured.
        io::Error::new(error.kind(), unsafe { CStr::from_ptr(message) }.to_string_lossy())
    })
}

/// Makes a stopped port receive only what its flow rules match.
pub(super) fn isolate(port: PortId) -> io::Result<()> {
    // SAFETY: the output variable outlives the call.
    with_message(|message| unsafe { sys::shim_port_isolate(port, message) })
}

/// Steers a flow to the receive queue of a started port whose address is `mac`.
pub(super) fn steer(port: PortId, mac: [u8; 6], vlan: Option<u16>, flow: Flow) -> io::Result<()> {
    let mut address = [0; 16];
    match flow.address {
        IpAddr::V4(ipv4) => address[..4].copy_from_slice(&ipv4.octets()),
        IpAddr::V6(ipv6) => address = ipv6.octets(),
    }
    let rule = sys::shim_flow {
        mac: flow.mac(mac),
        vlan: vlan.unwrap_or(0),
        is_ipv6: flow.address.is_ipv6(),
        address,
        udp_port: flow.port.unwrap_or(0),
    };
    // SAFETY: the rule and the output variable outlive the call.
    with_message(|message| unsafe { sys::shim_port_steer(port, &raw const rule, message) })
}

/// The state of a bond.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Bond {
    pub(super) members: u16,
    /// The members whose link is up.
    pub(super) active: u16,
    primary: PortId,
}

/// The state of a port that is a bond.
pub(super) fn bond(port: PortId) -> io::Result<Bond> {
    let mut bond = sys::shim_bond::default();
    // SAFETY: the output variable outlives the call. DPDK rejects a port that is no bond.
    done(unsafe { sys::shim_bond_state(port, &raw mut bond) })?;
    Ok(Bond { members: bond.members, active: bond.active, primary: bond.primary })
}

/// The members of a bond. It has none before it is configured.
pub(super) fn members(bond: PortId) -> Vec<PortId> {
    let mut members = vec![0; sys::SHIM_PORTS_MAX.into()];
    // SAFETY: the array has the length that the call requires. DPDK rejects a port that is no bond.
    let count = unsafe { sys::shim_bond_members(bond, members.as_mut_ptr()) };
    members.truncate(count.try_into().unwrap_or(0));
    members
}

/// Adds a port to a running bond, which configures and starts it.
pub(super) fn add_member(bond: PortId, member: PortId) -> io::Result<()> {
    let _private = CloseOnExec::begin();
    // SAFETY: the gate is shut, so no queue is in use.
    done(unsafe { sys::shim_bond_add(bond, member) })
}

/// Takes a port out of a running bond, which must have another member.
pub(super) fn remove_member(bond: PortId, member: PortId) -> io::Result<()> {
    // SAFETY: the gate is shut, so no queue is in use.
    done(unsafe { sys::shim_bond_remove(bond, member) })
}

/// Whether a bond is in mode 802.3ad.
pub(super) fn uses_lacp(port: PortId) -> bool {
    // SAFETY: the argument is an integer. DPDK rejects a port that is no bond.
    unsafe { sys::shim_bond_uses_lacp(port) }
}

/// Stops and closes a port. Its packets return to their pools.
pub(super) fn stop(port: PortId) {
    // SAFETY: the gate is shut, so no queue is in use. Both functions reject a port that does not exist.
    unsafe {
        sys::rte_eth_dev_stop(port);
        sys::rte_eth_dev_close(port);
    }
}

/// The device's MAC address.
pub(super) fn mac(port: PortId) -> io::Result<[u8; 6]> {
    let mut mac = [0; 6];
    // SAFETY: the call writes six bytes, which is the length of `mac`.
    done(unsafe { sys::shim_port_mac(port, mac.as_mut_ptr()) })?;
    Ok(mac)
}

/// Sets the device's MAC address.
pub(super) fn set_mac(port: PortId, mut mac: [u8; 6]) -> io::Result<()> {
    // SAFETY: the call copies the six bytes of `mac`.
    done(unsafe { sys::rte_eth_dev_default_mac_addr_set(port, mac.as_mut_ptr().cast()) })
}

/// Sets the multicast filter to these addresses.
pub(super) fn set_multicast_filter(port: PortId, groups: &[[u8; 6]]) -> io::Result<()> {
    let count = u32::try_from(groups.len()).unwrap_or(u32::MAX);
    // SAFETY: `groups` holds `count` consecutive addresses of six bytes.
    done(unsafe { sys::shim_port_groups(port, groups.as_ptr().cast(), count) })
}

/// Adds a VLAN to the filter. The port must be started.
pub(super) fn allow_vlan(port: PortId, vlan: u16) -> io::Result<()> {
    // SAFETY: all arguments are integers.
    done(unsafe { sys::rte_eth_dev_vlan_filter(port, vlan, 1) })
}

/// Bytes of memory that the EAL has mapped for devices.
pub(super) fn mapped_bytes() -> u64 {
    // SAFETY: reads the EAL's own table under its lock.
    unsafe { sys::rte_eal_get_physmem_size() }
}

/// Enables all-multicast mode.
pub(super) fn enable_all_multicast(port: PortId) -> io::Result<()> {
    // SAFETY: the argument is an integer.
    done(unsafe { sys::rte_eth_allmulticast_enable(port) })
}

/// Enables promiscuous mode.
pub(super) fn enable_promiscuous(port: PortId) -> io::Result<()> {
    // SAFETY: the argument is an integer.
    done(unsafe { sys::rte_eth_promiscuous_enable(port) })
}

/// Reads the link state without waiting.
pub(super) fn link(port: PortId) -> io::Result<Link> {
    let mut link = sys::shim_link { megabits: 0, is_up: false, full_duplex: false };
    // SAFETY: the output variable outlives the call.
    done(unsafe { sys::shim_link_nowait(port, &raw mut link) })?;
    Ok(Link { is_up: link.is_up, megabits: link.megabits })
}

/// The driver's counters.
pub(super) fn stats(port: PortId) -> io::Result<PortStats> {
    let mut stats = sys::shim_port_stats {
        received: 0,
        sent: 0,
        missed: 0,
        errors_in: 0,
        errors_out: 0,
        no_buffer: 0,
    };
    // SAFETY: the output variable outlives the call.
    done(unsafe { sys::shim_port_stats(port, &raw mut stats) })?;
    Ok(PortStats {
        received: stats.received,
        sent: stats.sent,
        missed: stats.missed,
        errors_in: stats.errors_in,
        errors_out: stats.errors_out,
        no_buffer: stats.no_buffer,
    })
}

/// Device events, set by the EAL's interrupt thread.
#[derive(Debug, Default)]
pub(super) struct Events {
    /// The device was removed or reset.
    pub(super) removed: AtomicBool,
    /// The number of such events.
    pub(super) removals: AtomicU64,
}

extern "C" fn was_removed(
    _port: u16,
    _event: sys::rte_eth_event_type,
    events: *mut c_void,
    _unused: *mut c_void,
) -> c_int {
    // SAFETY: this is the `'static` reference that `listen` registered.
    unsafe { &*events.cast::<Events>() }.removal();
    0
}

extern "C" fn was_unplugged(
    _device: *const c_char,
    event: sys::rte_dev_event_type,
    events: *mut c_void,
) {
    if event == sys::RTE_DEV_EVENT_REMOVE {
        // SAFETY: as above.
        unsafe { &*events.cast::<Events>() }.removal();
    }
}

impl Events {
    fn removal(&self) {
        self.removed.store(true, Ordering::Release);
        self.removals.fetch_add(1, Ordering::Relaxed);
    }
}

/// Registers for removal events. The bus reports them, for example when the host reclaims a NIC from vfio-pci. The
/// driver reports them too if `tells` is set.
pub(super) fn listen(
    port: PortId,
    device: &str,
    tells: bool,
    events: &'static Events,
) -> io::Result<()> {
    let device = text(device)?;
    let events = core::ptr::from_ref(events).cast_mut().cast();
    // SAFETY: DPDK copies the string. The callback has the right type, and its argument is `'static`.
    let by_bus = done(unsafe {
        sys::rte_dev_event_callback_register(device.as_ptr(), Some(was_unplugged), events)
    });
    let register = |event| {
        // SAFETY: the callback has the right type, and its argument is `'static`.
        done(unsafe { sys::rte_eth_dev_callback_register(port, event, Some(was_removed), events) })
    };
    // A virtual function is dead after its physical function was reset, until it is set up again.
    register(sys::RTE_ETH_EVENT_INTR_RESET)?;
    if tells { register(sys::RTE_ETH_EVENT_INTR_RMV) } else { by_bus }
}
