//! Shares a bifurcated NIC with the host (N1 in [`crate::nic`]).
//!
//! The port is isolated, and flow rules steer the node's IP packets to it. A rule takes a frame away from the kernel,
//! and no NIC can match the target of an ARP request. The frames that both stacks need therefore stay with the kernel:
//! ARP, IGMP, ICMP errors, neighbour discovery and MLD. A thread copies them from a packet socket to the receive queue.

use core::net::{IpAddr, SocketAddr};
use core::sync::atomic::{AtomicBool, Ordering};
use core::time::Duration;
use std::io::{self, Read as _};
use std::net::UdpSocket;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use rtrb::{Consumer, Producer, RingBuffer};
use socket2::{Domain, SockFilter, Socket, Type};

use crate::dpdk::packet::{Mbuf, Pool};
use crate::interface::{interface_mtu, interface_number, interface_of};
use crate::net::MacAddress;

#[allow(unsafe_code, reason = "calls libc; see its header")]
mod ffi;

/// The copies that can wait. They come from the receive pool, so a flood of ARP must not take many.
const WAITING_MAX: usize = 32;

/// How often the thread checks whether it must end, or whether the interface was recreated.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Longer frames are cut off. An ICMPv6 error has at most 1,280 bytes.
const FRAME_MAX: usize = 1_536;

/// The packets that one flow rule steers to the port.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Flow {
    pub(super) address: IpAddr,
    /// The UDP port, or `None` for all packets to the address.
    pub(super) port: Option<u16>,
}

impl Flow {
    /// The destination of the frames on a port with the address `own`.
    pub(super) fn mac(self, own: [u8; 6]) -> [u8; 6] {
        match self.address {
            IpAddr::V4(group) if group.is_multicast() => MacAddress::of_group(group).0,
            IpAddr::V6(group) if group.is_multicast() => MacAddress::of_ipv6_group(group).0,
            _ => own,
        }
    }
}

/// How a port shares its NIC. It is decided once, so that a NIC that returns without its addresses is still shared.
#[derive(Debug)]
pub(super) struct Sharing {
    pub(super) interface: String,
    /// What the host uses the interface for.
    pub(super) usage: String,
    /// The interface's MTU. The driver would change it if the port had another one.
    pub(super) mtu: u16,
    pub(super) flows: Vec<Flow>,
    /// The result of [`reserve`].
    pub(super) _reserved: Vec<UdpSocket>,
}

/// The MTU of a kernel interface.
pub(super) fn mtu_of(interface: &str) -> Option<u16> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, None).ok()?;
    interface_mtu(std::os::fd::AsFd::as_fd(&socket), interface)?.try_into().ok()
}

/// The flows of a node that receives at these addresses. Of a group, and of an address that the host has too, the node
/// gets only its UDP port.
pub(super) fn flows(addresses: &[SocketAddr]) -> Vec<Flow> {
    let mut flows = Vec::new();
    for address in addresses {
        let is_shared = address.ip().is_multicast() || interface_of(address.ip()).is_some();
        let flow = Flow { address: address.ip(), port: is_shared.then_some(address.port()) };
        if !flows.contains(&flow) {
            flows.push(flow);
        }
    }
    flows
}

/// Binds the UDP ports that the flows take from the host's own addresses, so that no program of the host uses them.
/// Returns an address that is in use.
pub(super) fn reserve(flows: &[Flow]) -> Result<Vec<UdpSocket>, SocketAddr> {
    let unicast = flows.iter().filter(|flow| !flow.address.is_multicast());
    let addresses = unicast.filter_map(|flow| Some(SocketAddr::new(flow.address, flow.port?)));
    let bind = |address| match UdpSocket::bind(address) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Some(Err(address)),
        // DPDK can serve a privileged port or a tentative address, which the kernel refuses.
        bound => bound.ok().map(Ok),
    };
    addresses.filter_map(bind).collect()
}

/// A classic BPF program that accepts the control frames of a VLAN, or the untagged ones. The kernel has removed the
/// tag before it runs.
fn control_frames(vlan: Option<u16>) -> Vec<SockFilter> {
    use libc::{BPF_ABS, BPF_ALU, BPF_AND, BPF_B, BPF_H, BPF_IND, BPF_JEQ, BPF_JMP};
    use libc::{BPF_LD, BPF_LDX, BPF_MSH, BPF_RET, BPF_W};
    /// An operation, its value, and the targets of a jump.
    type Step = (u32, u32, Option<(u8, u8)>);
    const ACCEPT: u8 = 20;
    const DROP: u8 = 21;
    let step = |code: u32, value: u32| (code, value, None);
    let load = |size, at| step(BPF_LD | size | BPF_ABS, at);
    let metadata = |field: i32| load(BPF_W, (libc::SKF_AD_OFF + field).cast_unsigned());
    // The targets are positions in the program.
    let if_equal = |value, then: u8, or: u8| (BPF_JMP | BPF_JEQ, value, Some((then, or)));
    let program = [
        metadata(libc::SKF_AD_VLAN_TAG_PRESENT),
        if_equal(0, 4, 2),
        metadata(libc::SKF_AD_VLAN_TAG),
        step(BPF_ALU | BPF_AND, 0xfff),
        if_equal(vlan.unwrap_or(0).into(), 5, DROP),
        // 5: the EtherType. ARP and IPv4.
        load(BPF_H, 12),
        if_equal(0x0806, ACCEPT, 7),
        if_equal(0x0800, 8, 14),
        // 8: IGMP, and ICMP's Destination Unreachable.
        load(BPF_B, 23),
        if_equal(2, ACCEPT, 10),
        if_equal(1, 11, DROP),
        step(BPF_LDX | BPF_B | BPF_MSH, 14),
        step(BPF_LD | BPF_B | BPF_IND, 14),
        if_equal(3, ACCEPT, DROP),
        // 14: IPv6. MLD follows a hop-by-hop header. The kernel alone answers echo requests for its own addresses.
        if_equal(0x86dd, 15, DROP),
        load(BPF_B, 20),
        if_equal(0, ACCEPT, 17),
        if_equal(58, 18, DROP),
        load(BPF_B, 54),
        if_equal(128, DROP, ACCEPT),
        step(BPF_RET, u32::MAX),
        step(BPF_RET, 0),
    ];
    let assemble = |(next, (code, value, targets)): (u8, Step)| {
        let (then, or) = targets.unwrap_or((next, next));
        SockFilter::new(u16::try_from(code).unwrap_or(u16::MAX), then - next, or - next, value)
    };
    (1..).zip(program).map(assemble).collect()
}

/// The source of the control frames.
struct Listener {
    interface: String,
    vlan: Option<u16>,
    /// The multicast addresses that the NIC must accept. A virtual function filters them before any flow rule.
    groups: Vec<[u8; 6]>,
}

impl Listener {
    /// Returns the socket and the interface's index.
    fn open(&self) -> io::Result<(Socket, u32)> {
        let index = interface_number(&self.interface)?;
        // Without a protocol, it receives nothing until it is bound.
        let socket = Socket::new(Domain::PACKET, Type::RAW, None)?;
        socket.attach_filter(&control_frames(self.vlan))?;
        socket.set_read_timeout(Some(CHECK_INTERVAL))?;
        ffi::listen(&socket, index)?;
        self.groups.iter().try_for_each(|&group| ffi::join(&socket, index, group))?;
        Ok((socket, index))
    }

    fn copy(
        &self,
        mut open: (Socket, u32),
        pool: &Pool,
        mut to: Producer<Mbuf>,
        ends: &AtomicBool,
    ) {
        let mut frame = [0; FRAME_MAX];
        while !ends.load(Ordering::Acquire) {
            if let Ok(len) = (&open.0).read(&mut frame) {
                // Senders repeat a control frame that is lost.
                let _full = self.packet(&frame[..len], pool).map(|packet| to.push(packet));
            } else if interface_number(&self.interface).is_ok_and(|index| index != open.1) {
                open = self.open().unwrap_or(open);
            }
        }
    }

    /// The frame as it was on the wire, with its VLAN tag.
    fn packet(&self, frame: &[u8], pool: &Pool) -> Option<Mbuf> {
        let (addresses, rest) = frame.split_at_checked(12)?;
        let tag = self.vlan.map(|vlan| (0x8100_0000 | u32::from(vlan)).to_be_bytes());
        let mut packet = pool.take()?;
        let parts = [addresses, tag.as_ref().map_or(&[], |tag| tag), rest];
        parts.iter().all(|part| packet.append(part)).then_some(packet)
    }
}

/// The control frames that the kernel has received. Dropping this ends the thread that copies them.
#[derive(Debug)]
pub(super) struct ControlFrames {
    waiting: Consumer<Mbuf>,
    had_turn: bool,
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl ControlFrames {
    pub(super) fn start(
        interface: &str,
        vlan: Option<u16>,
        groups: &[[u8; 6]],
        pool: Pool,
    ) -> io::Result<Self> {
        let listener = Listener { interface: interface.to_owned(), vlan, groups: groups.to_vec() };
        let open = listener.open()?;
        let (producer, waiting) = RingBuffer::new(WAITING_MAX);
        let ends = Arc::new(AtomicBool::new(false));
        let must_end = Arc::clone(&ends);
        let copy = move || listener.copy(open, &pool, producer, &must_end);
        let thread = thread::Builder::new().name("dpdk-control".to_owned()).spawn(copy)?;
        Ok(Self { waiting, had_turn: false, ends, thread: Some(thread) })
    }

    /// The next frame. Every other call returns none, so that these frames and the device's cannot starve each other.
    pub(super) fn next(&mut self) -> Option<Mbuf> {
        let frame = if self.had_turn { None } else { self.waiting.pop().ok() };
        self.had_turn = frame.is_some();
        frame
    }
}

impl Drop for ControlFrames {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Release);
        let _panicked = self.thread.take().map(JoinHandle::join);
    }
}
