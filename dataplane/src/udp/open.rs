//! Creates, binds and sizes the sockets, and joins the groups.

use core::net::{IpAddr, SocketAddr};
use std::io;
use std::os::fd::AsFd;

use socket2::{Domain, Protocol, Socket, Type};

use super::Udp;
use super::ffi::{self, Forced};
use super::memberships::{Membership, Memberships, join};
use super::outlet::Outlet;
use super::receive::{Inbox, Receiver, arrival_bound};
use super::waker::Waker;
use crate::backend::ArrivedAt;
use crate::clock::Clock;
use crate::error::BackendError;
use crate::interface::{index_of, send_multicast_from};
use crate::limits::GROUPS_MAX;

/// The configuration of the kernel UDP back end.
#[derive(Clone, Debug)]
pub struct UdpConfig {
    /// The node's address, which must be a unicast address of this machine. With port 0, the kernel chooses a port.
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
    /// The largest UDP payload that all paths carry on IPv4, in bytes. On IPv6 it is 20 bytes less. Longer datagrams
    /// are split into [application-level fragments](crate::pieces).
    pub datagram_max: usize,
    /// The process's clock.
    pub clock: Clock,
}

/// Additional settings. See also [`UdpConfig`].
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct UdpOptions {
    /// The node's address in the other family. Packets to it count as [`ArrivedAt::Own`], and groups of its family are
    /// joined on its interface.
    pub secondary: Option<SocketAddr>,
}

impl UdpOptions {
    /// Options with this secondary address.
    #[must_use]
    pub fn new(secondary: Option<SocketAddr>) -> Self {
        Self { secondary }
    }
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

pub(super) fn open(config: &UdpConfig, options: UdpOptions) -> Result<Udp, BackendError> {
    if config.groups.len() > GROUPS_MAX {
        let cause = invalid("more groups than a node can join");
        return Err(refuse(config.own, "join the groups", "configure at most 32 groups")(cause));
    }
    if let Some(same) = options.secondary.filter(|it| it.is_ipv4() == config.own.is_ipv4()) {
        let cause = invalid("it has the family of the primary address");
        return Err(refuse(same, "use this address", "give one IPv4 and one IPv6 address")(cause));
    }
    // Read the time before binding, when no packet can be queued yet (`not_before`, N1).
    let opened_at = config.clock.now();
    let mut buffers = BufferSizes { receive: usize::MAX, send: usize::MAX };
    let mut receiver = |socket, at, receives: usize| {
        buffers.receive = buffers.receive.min(receives);
        Receiver::new(socket, at, arrival_bound(opened_at, 2 * receives))
    };
    let mut bound = |own| {
        let (socket, receives) = bind_own(own, config)?;
        let own = local_address(&socket, own)?;
        buffers.send = buffers.send.min(sized(&socket, Forced::Send, config.send_buffer, own)?);
        let second = socket.try_clone().map_err(refuse(own, "duplicate the socket", FILES))?;
        let outlet = Outlet::new(socket, own, config.datagram_max);
        Ok::<_, BackendError>((outlet, receiver(second, ArrivedAt::Own, receives)))
    };
    let (primary, first) = bound(config.own)?;
    let (secondary, last) = options.secondary.map(bound).transpose()?.unzip();
    let mut receivers = vec![first];
    for (place, &group) in (0_u8..).zip(&config.groups) {
        let own = [Some(config.own), options.secondary].into_iter().flatten();
        let (socket, receives) = join_group(group, own, config.receive_buffer)?;
        receivers.push(receiver(socket, ArrivedAt::Group(place), receives));
    }
    receivers.extend(last);
    // Only IPv4 peers are probed for fragment support.
    let ipv4 = secondary.as_ref().filter(|outlet| outlet.own.is_ipv4()).unwrap_or(&primary);
    Ok(Udp {
        clock: config.clock,
        inbox: Inbox::new(ipv4.long.peers.clone()),
        waker: Waker::new().map_err(refuse(primary.own, "create an eventfd", FILES))?,
        primary,
        secondary: secondary.map(Box::new),
        receivers,
        buffers,
        stamped: false,
        timestamping: None,
        roaming: None,
    })
}

/// Binds a socket to a free port. Returns it with its address and the size of its receive buffer.
pub(super) fn bind_client(
    own: IpAddr,
    config: &UdpConfig,
) -> Result<(Socket, SocketAddr, usize), BackendError> {
    let own = SocketAddr::new(own, 0);
    let (socket, receives) = bind_own(own, config)?;
    sized(&socket, Forced::Send, config.send_buffer, own)?;
    let own = local_address(&socket, own)?;
    Ok((socket, own, receives))
}

pub(super) fn transmit_queue(udp: &Udp) -> Result<Udp, BackendError> {
    let sibling = |outlet: &Outlet| {
        outlet.sibling().map_err(refuse(outlet.own, "duplicate the socket", FILES))
    };
    Ok(Udp {
        clock: udp.clock,
        primary: sibling(&udp.primary)?,
        secondary: udp.secondary.as_deref().map(sibling).transpose()?.map(Box::new),
        receivers: Vec::new(),
        inbox: Inbox::new(udp.inbox.peers()),
        waker: Waker::new().map_err(refuse(udp.own(), "create an eventfd", FILES))?,
        buffers: udp.buffers,
        stamped: false,
        timestamping: None,
        roaming: None,
    })
}

pub(super) fn memberships(udp: &Udp) -> Result<Memberships, BackendError> {
    let mut memberships = Vec::new();
    for receiver in &udp.receivers {
        let socket = receiver.copy().map_err(refuse(udp.own(), "duplicate the socket", FILES))?;
        let bound = local_address(&socket, udp.own())?.ip();
        let own = udp.outlets().map(|it| it.own.ip()).find(|own| own.is_ipv4() == bound.is_ipv4());
        if let Some(own) = own.filter(|_| bound.is_multicast()) {
            memberships.push(Membership { socket, group: bound, own });
        }
    }
    Ok(Memberships::new(memberships))
}

/// Binds a socket to the node's address, and makes it send multicast through the same interface. Also returns the size
/// of its receive buffer.
fn bind_own(own: SocketAddr, config: &UdpConfig) -> Result<(Socket, usize), BackendError> {
    if !is_one_machine(own.ip()) {
        let cause = invalid("not a unicast address");
        return Err(refuse(own, "use this address", "give one address of this machine")(cause));
    }
    let socket = new_socket(own)?;
    let receives = sized(&socket, Forced::Receive, config.receive_buffer, own)?;
    socket.bind(&own.into()).map_err(refuse(
        own,
        "bind a socket",
        "give a free port and an address that this machine has (see `ip address`)",
    ))?;
    let through = |operation| refuse(own, operation, INTERFACE);
    send_multicast_from(&socket, own.ip()).map_err(through("send multicast through it"))?;
    let ttl = u32::from(config.multicast_ttl);
    let (looped, limited) = match own {
        SocketAddr::V4(_) => (socket.set_multicast_loop_v4(true), socket.set_multicast_ttl_v4(ttl)),
        SocketAddr::V6(_) => {
            (socket.set_multicast_loop_v6(true), socket.set_multicast_hops_v6(ttl))
        }
    };
    looped.map_err(through("enable multicast loopback"))?;
    limited.map_err(through("set the multicast TTL"))?;
    Ok((socket, receives))
}

/// Opens a socket that receives only one group, on the interface of the node's address in the group's family. Also
/// returns the size of its receive buffer.
fn join_group(
    mut group: SocketAddr,
    mut own: impl Iterator<Item = SocketAddr>,
    receive_buffer: usize,
) -> Result<(Socket, usize), BackendError> {
    const ADDRESS: &str = "give a multicast address (224.0.0.0/4 or ff00::/8) in the family of the node's address, and a port above 0";
    let own = own.find(|own| own.is_ipv4() == group.is_ipv4());
    let Some(own) = own.filter(|_| group.ip().is_multicast() && group.port() != 0) else {
        return Err(refuse(group, "join the group", ADDRESS)(invalid("not a multicast address")));
    };
    let refused = move |operation, remedy| refuse(group, operation, remedy);
    let socket = new_socket(group)?;
    // Other members on this machine bind the same address. Each gets a copy of every packet.
    socket
        .set_reuse_address(true)
        .map_err(refused("share the group's address", "report this as a bug"))?;
    let receives = sized(&socket, Forced::Receive, receive_buffer, group)?;
    let only_this_group = match &mut group {
        SocketAddr::V4(_) => socket.set_multicast_all_v4(false),
        SocketAddr::V6(group) => {
            // Only a link-local group uses the scope.
            group.set_scope_id(index_of(own.ip()).map_err(refused("join the group", INTERFACE))?);
            socket.set_multicast_all_v6(false)
        }
    };
    only_this_group.map_err(refused("receive only this group", "use Linux 4.20 or later"))?;
    let free = "stop the process that has bound this port exclusively (see `ss -ulnp`)";
    socket.bind(&group.into()).map_err(refused("bind a socket", free))?;
    join(&socket, group.ip(), own.ip()).map_err(refused("join the group", INTERFACE))?;
    Ok((socket, receives))
}

fn new_socket(address: SocketAddr) -> Result<Socket, BackendError> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP));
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

fn is_one_machine(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(address) => address.is_broadcast(),
        IpAddr::V6(address) => address.to_ipv4_mapped().is_some(),
    };
    !(address.is_unspecified() || address.is_multicast() || is_special)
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
