//! Opens the DPDK back end: its pools, port, network stack and receiving queue.

use core::net::{IpAddr, SocketAddr};
use std::path::Path;

use super::config::{Addresses, DpdkConfig, DpdkError, Pools};
use super::outlet::{BACKLOG_MAX, Outlet};
use super::receive::Receiver;
use super::stacks::{Configs, Stacks, derived_mac};
use super::transmit::{Sender, SenderParts};
use super::{Dpdk, HANDED_MAX, Network};
use crate::coalesce::JUMBO_MAX;
use crate::dpdk::eal::Eal;
use crate::dpdk::packet::{BURST, CACHE, FRAME_OVERHEAD, Pool, PoolError, room_for};
use crate::dpdk::port::{self, Device, Port, PortConfig, PortError, PortOptions, Survey};
use crate::net::{MacAddress, Offload};
use crate::nic;
use crate::not_before::{NotBefore, Short};
use crate::pieces::{Fragmenter, HEADERS, IPV6_EXTRA};
use crate::udp::Waker;

/// The threads that cache buffers: the network thread, the application thread, and the one that opens and closes the
/// port.
const THREADS: u32 = 3;

/// Creates the pools for a port on a NUMA socket. They have a buffer for each descriptor and each slot of a ring,
/// backlog or burst, plus 1.5 caches per thread.
///
/// # Errors
///
/// Fails if the EAL has too little memory.
pub fn pools_for(eal: &Eal, port: &PortConfig, socket: Option<u32>) -> Result<Pools, PoolError> {
    let room = room_for(port::buffer_mtu(&port.device, port.mtu));
    let bursts = 4 * u32::try_from(BURST).unwrap_or(0);
    let kept = THREADS * (CACHE + CACHE / 2) + bursts;
    let queues = u32::from(port.tx_queues.max(1));
    let waiting = u32::try_from(HANDED_MAX + 2 * (BACKLOG_MAX + BURST)).unwrap_or(0);
    let nics = port::nics(&port.device);
    // vmxnet3 fills two rings of that many descriptors.
    let receive = 2 * nics * u32::from(port.rx_descriptors) + kept;
    let transmit = u32::from(port.tx_descriptors) * queues * nics + waiting + kept;
    Ok(Pools {
        receive: Pool::new(eal, receive, room, socket)?,
        transmit: Pool::new(eal, transmit, room, socket)?,
    })
}

/// Resolves an operator's choice of device. `asked` is a port number (from 0), a port name, the device string of a
/// device to add (`net_virtio_user0,path=/run/switch/3`), or [`AUTO`](nic::AUTO).
///
/// # Errors
///
/// Fails if the EAL has no port, if the port is unknown, or if the device's kernel interface does not exist.
/// [`DpdkError::UnknownPort`] lists the available ports.
pub fn choose_port(eal: &Eal, asked: &str) -> Result<Device, DpdkError> {
    choose_port_for(eal, asked, None)
}

/// As [`choose_port`]. With [`AUTO`](nic::AUTO), the address `own` decides between NICs that the kernel keeps.
///
/// # Errors
///
/// As [`choose_port`].
pub fn choose_port_for(eal: &Eal, asked: &str, own: Option<IpAddr>) -> Result<Device, DpdkError> {
    if asked.contains(',') {
        nic::check_interface(asked, Path::new("/"))?;
        return Ok(Device::Added(asked.to_owned()));
    }
    let Survey { host, ports } = Survey::new();
    // The EAL continues without a device that it cannot create. A NIC below that device is no substitute (N2).
    let mut wanted = eal.virtual_devices().iter().map(|device| host.predict(device));
    let is_missing = |it: &nic::Candidate| it.is_upper() && nic::find(&ports, &it.name).is_none();
    if let Some(missing) = wanted.find(is_missing).filter(|_| asked == nic::AUTO) {
        return Err(DpdkError::Port(PortError {
            operation: "create it",
            cause: std::io::Error::other(eal.complaints().join("; ")),
            remedy: if missing.is_bond() {
                nic::BOND_FORM
            } else {
                "check its arguments, and the EAL log above"
            },
            device: missing.name,
        }));
    }
    let found =
        if asked == nic::AUTO { host.choose(&ports, own) } else { nic::find(&ports, asked) };
    if let Some(port) = found {
        return Ok(Device::Named(port.name.clone()));
    }
    if ports.is_empty() {
        return Err(no_port(eal));
    }
    let numbered = ports.iter().enumerate().map(|(number, port)| format!("{number} {}", port.name));
    let present: Vec<_> = numbered.collect();
    Err(DpdkError::UnknownPort { asked: asked.to_owned(), present: present.join(", ") })
}

/// The error for an EAL without ports. It quotes the EAL's log if that gives a reason.
fn no_port(eal: &Eal) -> DpdkError {
    let complaints = eal.complaints();
    if complaints.is_empty() {
        return DpdkError::NoPort;
    }
    DpdkError::Port(PortError {
        device: "EAL".to_owned(),
        operation: "open any Ethernet port",
        cause: std::io::Error::other(complaints.join(" / ")),
        remedy: "run `hovercraft-node doctor --for dpdk` as the same user: it checks the NIC's driver, access to /dev/vfio and \
                 the limit on locked memory",
    })
}

/// The work that the stack leaves to the device.
pub(super) fn offload_of((ipv4, udp): (bool, bool)) -> Offload {
    Offload { ipv4, udp, vlan: false }
}

pub(super) fn open(
    eal: &Eal,
    mut config: DpdkConfig,
    mut options: PortOptions,
    addresses: Addresses,
    add_routes: impl FnOnce(&mut Stacks),
) -> Result<Dpdk, DpdkError> {
    options.vlan = config.vlan;
    options.prefers_vectors = true;
    config.port.tx_queues = options.tx_queues.unwrap_or(config.port.tx_queues);
    config.port.groups = Configs::new(&config, addresses)?.macs();
    let pools = match config.pools.take() {
        Some(pools) => pools,
        None => pools_for(eal, &config.port, port::socket(&config.port.device))?,
    };
    let opened_at = config.clock.now();
    let both = vec![pools.receive.clone(), pools.transmit.clone()];
    let (port, rx, mut tx) =
        Port::open_for(config.port.clone(), options, both, &steered(&config, addresses))?;
    let mtu = port.mtu();
    config.port.mtu = mtu;
    let configs = Configs::new(&config, addresses)?;
    let mac = mac_of(&config, &port);
    let mut stacks = configs.start(mac, opened_at)?;
    add_routes(&mut stacks);
    stacks.shared = port.shared_addresses();
    let offload = port.setup().tx_checksums;
    let waiting = config.receive_queue.max(port.waiting_max());
    // Virtual devices queue frames from the EAL's start on. The clock was started before that.
    let arrival_bound = NotBefore::new(core::time::Duration::ZERO, waiting, Short::Unknown);
    // This thread uses the first queue. Other threads get theirs from the end of the list.
    let first = tx.remove(0);
    let writers = stacks.writers(offload_of(offload));
    let most = config.datagram_max.min(usize::from(mtu).saturating_sub(HEADERS));
    let ipv6_fragmenter =
        writers.ipv6.is_some().then(|| Fragmenter::new(most.saturating_sub(IPV6_EXTRA)));
    let sender = Sender::new(SenderParts {
        outlet: Outlet::Device(first),
        pool: pools.transmit.clone(),
        writers,
        offload,
        shares: port.setup().multi_segments,
        uses_lacp: port.uses_lacp(),
        hold_for: config.hold_for,
        clock: config.clock,
    });
    let jumbo_mtu = JUMBO_MAX + HEADERS + IPV6_EXTRA;
    let room = usize::from(pools.receive.room().min(pools.transmit.room()));
    let has_jumbo_frames = most >= Fragmenter::FRAGMENT_MAX
        && usize::from(mtu) >= jumbo_mtu
        && room >= jumbo_mtu + usize::from(FRAME_OVERHEAD);
    let mut description = describe(&port, (mac, mtu), offload);
    if has_jumbo_frames {
        description.push_str(", jumbo frames to peers that receive them");
    }
    let frame_max = usize::from(mtu) + usize::from(FRAME_OVERHEAD);
    let receiver =
        Receiver::new((port, rx), pools.receive.clone(), stacks, arrival_bound, frame_max);
    let plug = match config.port.device {
        Device::Plugged(plug) => Some(plug),
        Device::Named(_) | Device::Added(_) => None,
    };
    let spare_buffers = vec![sender.spare_count()];
    let network = Network { pools, spare: tx, spare_buffers, receiver, plug, description };
    let fragmenter = Fragmenter::new(most);
    Ok(Dpdk {
        short_max: sender.short_max().min(fragmenter.most()),
        own: config.own,
        eal: eal.clone(),
        clock: config.clock,
        sender,
        fragmenter,
        ipv6_fragmenter,
        narrow: network.receiver.narrow(),
        has_jumbo_frames,
        waker: Waker::new()?,
        network: Some(Box::new(network)),
    })
}

/// The addresses whose packets a NIC that is shared with the host must steer to the port. There are none for a
/// configured MAC address, because the kernel would not receive its ARP replies.
fn steered(config: &DpdkConfig, addresses: Addresses) -> Vec<SocketAddr> {
    let all = [config.own].into_iter().chain(addresses.secondary).chain(config.groups.clone());
    all.filter(|_| config.mac.is_none()).collect()
}

/// The configured MAC address, or else the device's, or else one that is derived from the IP address.
fn mac_of(config: &DpdkConfig, port: &Port) -> MacAddress {
    let device = Some(MacAddress(port.mac())).filter(|mac| mac.is_one_interface());
    config.mac.or(device).unwrap_or(derived_mac(config.own.ip()))
}

fn describe(port: &Port, (mac, mtu): (MacAddress, u16), offload: (bool, bool)) -> String {
    let by = |device: bool| if device { "device" } else { "software" };
    let vlan =
        port.vlan_refusal().map(|why| format!(", the device refused to register the VLAN: {why}"));
    let shared =
        port.host_usage().map(|usage| format!(", isolated from the host's traffic: {usage}"));
    format!(
        "{} ({}), {}, MTU {}, 1 receive queue with {} buffers, {} transmit queues, checksums sent: IPv4 by {}, UDP by {}, \
         multicast filter: {:?}, payload fan-out: {}{}{}",
        port.name(),
        port.abilities().driver,
        mac,
        mtu,
        port.rx_buffers(),
        port.tx_queues(),
        by(offload.0),
        by(offload.1),
        port.hearing(),
        if port.setup().multi_segments { "by reference" } else { "by copy" },
        vlan.unwrap_or_default(),
        shared.unwrap_or_default(),
    )
}
