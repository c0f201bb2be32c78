//! Creates, binds and sizes the sockets, and joins the groups.

use core::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::io;
use std::os::fd::AsFd;

use socket2::{Domain, InterfaceIndexOrAddress, Protocol, Socket, Type};

use super::Udp;
use super::batches::Batches;
use super::ffi::{self, Forced};
use super::long::Long;
use super::memberships::Memberships;
use super::receive::{Inbox, Receiver, arrival_bound};
use super::transmit::Outbox;
use super::waker::Waker;
use crate::backend::ArrivedAt;
use crate::clock::Clock;
use crate::error::BackendError;
use crate::interface::{interface_of, supports_gso};
use crate::limits::GROUPS_MAX;

/// The configuration of the kernel UDP back end.
#[derive(Clone, Debug)]
pub struct UdpConfig {
    /// The node's address, which must be a unicast IPv4 address of this machine. With port 0, the kernel chooses a
    /// port.
    pub own: SocketAddr,
    /// The multicast groups to join on that address's interface, at most [`GROUPS_MAX`]. [`ArrivedAt::Group`] is an
    /// index into this list.
    pub groups: Vec<SocketAddr>,
    /// The requested receive buffer of each socket, in bytes of kernel memory. A small packet uses about 750 bytes.
    pub receive_buffer: usize,
    /// The requested send buffer, in bytes of kernel memory.
    pub send_buffer: usize,
    /// The TTL of multicast packets. 1 keeps them on the network segment.
    pub multicast_ttl: u8,
    /// The largest UDP payload that all paths carry, in bytes. Longer datagrams are split into [application-level
    /// fragments](crate::pieces).
    pub datagram_max: usize,
    /// The process's clock.
    pub clock: Clock,
}

/// Sizes of the socket buffers, in bytes of kernel memory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BufferSizes {
    /// The smallest receive buffer.
    pub receive: usize,
    /// The send buffer.
    pub send: usize,
}

impl UdpConfig {
    /// The defaults: no groups, buffers of 4 MiB and a new clock.
    #[must_use]
    pub fn new(own: SocketAddr) -> Self {
        Self {
            own,
            groups: Vec::new(),
            receive_buffer: 4 << 20,
            send_buffer: 4 << 20,
            multicast_ttl: 1,
            datagram_max: ffi::PACKET_MAX,
            clock: Clock::start(),
        }
    }
}

pub(super) fn open(config: UdpConfig) -> Result<Udp, BackendError> {
    let own = own_address(config.own)?;
    if config.groups.len() > GROUPS_MAX {
        let cause = invalid("more groups than a node can join");
        return Err(refuse(config.own, "join the groups", "configure at most 32 groups")(cause));
    }
    // Read the time before binding, when no packet can be queued yet (`not_before`, N1).
    let opened_at = config.clock.now();
    let (socket, own_receives) = bind_own(own, &config)?;
    let interface = *own.ip();
    let own = local_address(&socket, config.own)?;
    let send = sized(&socket, Forced::Send, config.send_buffer, own)?;
    let second = socket.try_clone().map_err(refuse(own, "duplicate the socket", FILES))?;
    let name = interface_of(interface.into());
    let batches = name.as_deref().is_some_and(|name| supports_gso(socket.as_fd(), name));
    let batches = Batches::new(batches);
    let long = Long::new(socket.as_fd(), name.as_deref(), config.datagram_max);
    let mut smallest = own_receives;
    let mut receivers =
        vec![Receiver::new(second, ArrivedAt::Own, arrival_bound(opened_at, 2 * own_receives))];
    for (place, &group) in (0_u8..).zip(&config.groups) {
        let (socket, receives) = join_group(group, interface, config.receive_buffer)?;
        smallest = smallest.min(receives);
        let arrival_bound = arrival_bound(opened_at, 2 * receives);
        receivers.push(Receiver::new(socket, ArrivedAt::Group(place), arrival_bound));
    }
    Ok(Udp {
        own,
        clock: config.clock,
        socket,
        receivers,
        inbox: Inbox::new(long.peers.clone()),
        outbox: Outbox::new(batches),
        long,
        waker: Waker::new().map_err(refuse(own, "create an eventfd", FILES))?,
        buffers: BufferSizes { receive: smallest, send },
        stamped: false,
        timestamping: None,
    })
}

pub(super) fn transmit_queue(udp: &Udp) -> Result<Udp, BackendError> {
    Ok(Udp {
        own: udp.own,
        clock: udp.clock,
        socket: udp.socket.try_clone().map_err(refuse(udp.own, "duplicate the socket", FILES))?,
        receivers: Vec::new(),
        inbox: Inbox::new(udp.long.peers.clone()),
        outbox: udp.outbox.sibling(),
        long: udp.long.sibling(),
        waker: Waker::new().map_err(refuse(udp.own, "create an eventfd", FILES))?,
        buffers: udp.buffers,
        stamped: false,
        timestamping: None,
    })
}

pub(super) fn memberships(udp: &Udp) -> Result<Memberships, BackendError> {
    let copied = |receiver: &Receiver| {
        let socket = receiver.copy().map_err(refuse(udp.own, "duplicate the socket", FILES))?;
        let bound = socket.local_addr().ok().and_then(|address| address.as_socket_ipv4());
        Ok(bound.filter(|address| address.ip().is_multicast()).map(|group| (socket, group)))
    };
    let sockets = udp.receivers.iter().filter_map(|receiver| copied(receiver).transpose());
    let SocketAddr::V4(own) = udp.own else { unreachable!("`own_address` accepts only IPv4") };
    Ok(Memberships::new(*own.ip(), sockets.collect::<Result<_, _>>()?))
}

/// Binds a socket to the node's address, and makes it send multicast through the same interface. Also returns the size
/// of its receive buffer.
fn bind_own(own: SocketAddrV4, config: &UdpConfig) -> Result<(Socket, usize), BackendError> {
    let socket = new_socket(config.own)?;
    let receives = sized(&socket, Forced::Receive, config.receive_buffer, config.own)?;
    socket.bind(&own.into()).map_err(refuse(
        config.own,
        "bind a socket",
        "give a free port and an address that this machine has (see `ip address`)",
    ))?;
    let through = |operation| refuse(config.own, operation, INTERFACE);
    socket.set_multicast_if_v4(own.ip()).map_err(through("send multicast through it"))?;
    socket.set_multicast_loop_v4(true).map_err(through("enable multicast loopback"))?;
    let ttl = u32::from(config.multicast_ttl);
    socket.set_multicast_ttl_v4(ttl).map_err(through("set the multicast TTL"))?;
    Ok((socket, receives))
}

/// Opens a socket that receives only one group, on the interface with this address. Also returns the size of its
/// receive buffer.
fn join_group(
    group: SocketAddr,
    interface: Ipv4Addr,
    receive_buffer: usize,
) -> Result<(Socket, usize), BackendError> {
    const ADDRESS: &str = "give an IPv4 multicast address (224.0.0.0/4) and a port above 0";
    let group_v4 = match group {
        SocketAddr::V4(v4) if v4.ip().is_multicast() && v4.port() != 0 => v4,
        _ => {
            return Err(refuse(group, "join the group", ADDRESS)(invalid(
                "not a multicast address",
            )));
        }
    };
    let socket = new_socket(group)?;
    // Other members on this machine bind the same address. Each gets a copy of every packet.
    let share = refuse(group, "share the group's address", "report this as a bug");
    socket.set_reuse_address(true).map_err(share)?;
    let receives = sized(&socket, Forced::Receive, receive_buffer, group)?;
    let free = "stop the process that has bound this port exclusively (see `ss -ulnp`)";
    socket.bind(&group.into()).map_err(refuse(group, "bind a socket", free))?;
    let only = refuse(group, "receive only this group", "use Linux 2.6.31 or later");
    socket.set_multicast_all_v4(false).map_err(only)?;
    let interface = InterfaceIndexOrAddress::Address(interface);
    let joined = socket.join_multicast_v4_n(group_v4.ip(), &interface);
    joined.map_err(refuse(group, "join the group", INTERFACE))?;
    Ok((socket, receives))
}

fn new_socket(address: SocketAddr) -> Result<Socket, BackendError> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP));
    let socket = socket.map_err(refuse(address, "create a socket", FILES))?;
    socket.set_nonblocking(true).map_err(refuse(address, "create a socket", FILES))?;
    // A kernel without UDP GRO delivers each packet separately.
    let _ = ffi::set_gro(socket.as_fd(), true);
    Ok(socket)
}

/// Resizes a buffer, beyond the system's limit if permitted. Returns the resulting size.
fn sized(
    socket: &Socket,
    which: Forced,
    bytes: usize,
    address: SocketAddr,
) -> Result<usize, BackendError> {
    let failed = || refuse(address, "size a socket buffer", "lower the configured size");
    if ffi::force_buffer(socket.as_fd(), which, bytes).is_err() {
        let plain = match which {
            Forced::Receive => socket.set_recv_buffer_size(bytes),
            Forced::Send => socket.set_send_buffer_size(bytes),
        };
        plain.map_err(failed())?;
    }
    let reported = match which {
        Forced::Receive => socket.recv_buffer_size(),
        Forced::Send => socket.send_buffer_size(),
    };
    // The kernel doubles the requested size, and reports the doubled value (socket(7)).
    Ok(reported.map_err(failed())? / 2)
}

fn own_address(own: SocketAddr) -> Result<SocketAddrV4, BackendError> {
    match own {
        SocketAddr::V4(v4) if is_one_machine(*v4.ip()) => Ok(v4),
        _ => Err(refuse(own, "use this address", "give one IPv4 address of this machine")(
            invalid("not a unicast IPv4 address"),
        )),
    }
}

fn is_one_machine(address: Ipv4Addr) -> bool {
    !(address.is_unspecified() || address.is_multicast() || address.is_broadcast())
}

fn local_address(socket: &Socket, wanted: SocketAddr) -> Result<SocketAddr, BackendError> {
    let failed = || refuse(wanted, "read the socket's port", "report this as a bug");
    let local = socket.local_addr().map_err(failed())?;
    local.as_socket().ok_or_else(|| failed()(invalid("not an IP address")))
}

const FILES: &str = "raise the limit on open files (`ulimit -n`)";
const INTERFACE: &str = "give the address of an interface that is up (see `ip address`)";

fn invalid(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, what)
}

/// Adds the operation, the address and a remedy to an I/O error.
fn refuse(
    address: SocketAddr,
    operation: &'static str,
    remedy: &'static str,
) -> impl FnOnce(io::Error) -> BackendError {
    move |cause| BackendError { address, operation, cause, remedy }
}
