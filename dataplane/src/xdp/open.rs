//! Opens the AF_XDP back end: its sockets, rings and XDP program.
//!
//! Zero copy always uses frames of 4,096 bytes. Intel's drivers size the NIC's receive buffers by the frame, and round
//! down to 1 KiB. Smaller frames would limit the whole host to 1,024 bytes.

use core::net::SocketAddr;
use std::io;
use std::os::fd::AsFd as _;

use thiserror::Error;

use super::ffi::{self, Frame, Sender, Sizes};
use super::outlet::{Outlet, Routes};
use super::program::Program;
use super::too_big::TooBig;
use super::{Heard, Listens, Network, Port, Xdp};
use crate::backend::{ArrivedAt, Instant};
use crate::error::BackendError;
use crate::interface::{
    Interface, interface, interface_number, interface_of, sends_through_others,
};
use crate::memlock;
use crate::net::beside_kernel::{Headers, Ipv6Headers, LearnedMacs};
use crate::net::{MacAddress, NarrowPaths};
use crate::not_before::{BURST, NotBefore, Short};
use crate::pieces::Reassembler;
use crate::udp::{Udp, UdpConfig, UdpOptions};

/// The maximum number of NIC queues that get a ring. Packets on other queues go through the kernel.
const QUEUES_MAX: u32 = 16;

/// The kernel's headroom in each frame, plus the Ethernet header.
const BESIDE: usize = 256 + 14;

/// The possible frame sizes. A frame is at most one page.
const FRAMES: [u32; 2] = [2_048, 4_096];

/// The largest MTU that the AF_XDP back end supports.
pub const MTU_MAX: usize = FRAMES[1] as usize - BESIDE;

/// The largest MTU for zero copy, whose frames have 4,096 bytes. Intel's NICs round the usable part of a frame down to
/// whole KiB, and drop longer packets. The packet's Ethernet header, two VLAN tags and check sequence must fit too.
const ZERO_COPY_MTU_MAX: usize = 3_072 - 26;

/// Additional settings. See also [`XdpConfig`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct XdpOptions {
    /// Whether to use zero-copy mode where the driver supports it.
    pub zero_copy: bool,
    /// See [`UdpOptions::secondary`]. It must belong to the same interface.
    pub secondary: Option<SocketAddr>,
}

impl XdpOptions {
    /// With `false`, copy mode is forced.
    #[must_use]
    pub fn new(zero_copy: bool) -> Self {
        Self { zero_copy, secondary: None }
    }
}

impl Default for XdpOptions {
    fn default() -> Self {
        Self::new(true)
    }
}

/// The configuration of the AF_XDP back end.
#[derive(Clone, Debug)]
pub struct XdpConfig {
    /// The name of the network interface.
    pub interface: String,
    /// The kernel UDP sockets that accompany the rings. Their address must belong to the interface.
    pub sockets: UdpConfig,
    /// The capacity of each queue's ring, in frames. It must be a power of two. It is reduced if the limit on locked
    /// memory is too low.
    pub ring: u32,
    /// If set, MAC addresses are learned only from these peers. Use it behind a middlebox that forwards datagrams with
    /// their original source address, because those frames do not show the return path.
    pub learns_from: Option<Vec<SocketAddr>>,
}

impl XdpConfig {
    /// Rings of 2,048 frames.
    #[must_use]
    pub fn new(interface: &str, sockets: UdpConfig) -> Self {
        Self { interface: interface.to_owned(), sockets, ring: 2_048, learns_from: None }
    }
}

/// The AF_XDP back end could not be opened.
#[derive(Debug, Error)]
pub enum XdpError {
    /// The kernel UDP sockets could not be opened.
    #[error(transparent)]
    Sockets(#[from] BackendError),
    /// An operation on the interface failed.
    #[error("{interface}: cannot {operation}: {cause}; {remedy}")]
    Card {
        /// The interface's name.
        interface: String,
        /// The operation that failed.
        operation: &'static str,
        /// The operating system's error.
        cause: io::Error,
        /// The suggested remedy.
        remedy: &'static str,
    },
    /// The interface's MTU does not fit in a frame of one page.
    #[error(
        "{interface}: the MTU is {mtu}, but AF_XDP supports at most {MTU_MAX}; lower it, or use kernel UDP"
    )]
    Mtu {
        /// The interface's name.
        interface: String,
        /// Its MTU.
        mtu: usize,
    },
    /// The transmit queue for another thread could not be created.
    #[error("cannot create a transmit queue for another thread: {0}")]
    Second(#[from] io::Error),
}

const CAPABILITIES: &str =
    "run as root, or with CAP_NET_ADMIN, CAP_NET_RAW, CAP_BPF and CAP_PERFMON";

const LOCKED: &str = "AF_XDP rings need locked memory: raise `ulimit -l`, or grant CAP_IPC_LOCK";

const OCCUPIED: &str = "a NIC runs only one XDP program: check whether another node or program \
                        uses it (see `ip link show`)";

const OTHER_INTERFACE: &str = "name the interface that has the address, or none: replies for a VLAN would leave \
         this interface untagged";

/// Builds the errors for one interface.
struct Refusals(String);

impl Refusals {
    fn of(
        &self,
        operation: &'static str,
        remedy: &'static str,
    ) -> impl FnOnce(io::Error) -> XdpError + use<> {
        let interface = self.0.clone();
        move |cause| XdpError::Card { interface, operation, cause, remedy }
    }
}

/// The NIC's queues, each with a ring.
struct Rings {
    ports: Vec<Port>,
    /// All packets are sent through the first queue.
    sender: Sender,
    spare: Vec<Frame>,
    /// The sizes of the first queue.
    sizes: Sizes,
}

pub(super) fn open(config: XdpConfig, options: XdpOptions) -> Result<Xdp, XdpError> {
    let XdpConfig { interface: name, sockets, ring, learns_from } = config;
    let nic = Refusals(name.clone());
    let (groups, clock, ttl) = (sockets.groups.clone(), sockets.clock, sockets.multicast_ttl);
    // Open the sockets first. An interface that was not named was looked up by this address, so a foreign address is
    // the real cause of a missing interface.
    let kernel = Udp::open_with(sockets, UdpOptions::new(options.secondary))?;
    kernel.take_no_runs();
    let (number, known) = find(&kernel, &nic)?;
    let mac = MacAddress(known.mac);
    let frame = FRAMES.into_iter().find(|&frame| known.mtu + BESIDE <= frame as usize);
    let Some(frame) = frame else {
        return Err(XdpError::Mtu { interface: name, mtu: known.mtu });
    };
    let own = [kernel.own()].into_iter().chain(kernel.secondary());
    let too_big = TooBig::open(own.clone()).map_err(nic.of("open an ICMP socket", CAPABILITIES))?;
    let own = own.map(|own| (own, ArrivedAt::Own));
    let addresses: Vec<_> =
        own.chain(groups.into_iter().zip((0..).map(ArrivedAt::Group))).collect();
    let mut program = Program::attach(number).map_err(|cause| {
        let is_there =
            matches!(cause.kind(), io::ErrorKind::AlreadyExists | io::ErrorKind::ResourceBusy);
        nic.of("attach an XDP program", if is_there { OCCUPIED } else { CAPABILITIES })(cause)
    })?;
    let queues = known.receive_queues.min(QUEUES_MAX);
    let sizes = |frame, zero_copy| {
        let ring = memlock::limit()
            .map_or(ring, |bytes| ring_within(bytes, queues, frame, zero_copy).min(ring));
        Sizes { frame, receive: ring, transmit: ring, zero_copy }
    };
    // Intel's drivers accept a zero-copy socket beside a generic program, and then send nothing.
    let may_zero_copy = options.zero_copy && program.native && known.mtu <= ZERO_COPY_MTU_MAX;
    let choices = (may_zero_copy.then(|| sizes(FRAMES[1], true)), sizes(frame, false));
    let Rings { ports, sender, spare, sizes: Sizes { zero_copy, receive: ring, .. } } =
        rings(&mut program, (number, queues), choices, clock.now()).map_err(|cause| {
            let remedy = match cause.raw_os_error() {
                Some(libc::ENOBUFS | libc::ENOMEM) => LOCKED,
                Some(libc::EBUSY) => OCCUPIED,
                _ => CAPABILITIES,
            };
            nic.of("open an AF_XDP socket", remedy)(cause)
        })?;
    for &(address, _) in &addresses {
        let given = program.listen(address);
        given.map_err(nic.of("redirect its packets to AF_XDP", CAPABILITIES))?;
    }
    let (listens, heard, routes) = by_family(&kernel, addresses, (mac, known.mtu), ttl);
    let outlet = Outlet::new(sender, routes, clock, !zero_copy);
    let description = format!(
        "AF_XDP on {name}: packets are {}, the program runs {}, {queues} of {} receive queues, rings of {ring} frames",
        if zero_copy { "read and written in place (zero copy)" } else { "copied by the kernel" },
        if program.native { "in the driver" } else { "behind the driver (generic)" },
        known.receive_queues,
    );
    let network = Network {
        ports,
        listens,
        heard,
        learns_from,
        too_big,
        reassembler: Reassembler::new(kernel.peers()),
        answers: Vec::with_capacity(BURST),
        spare,
        back: None,
        interface: number,
        look_at: clock.now(),
        stamped_until: Instant::ZERO,
        received: 0,
        damaged: 0,
        description,
        _program: program,
    };
    let (paths, network) = (NarrowPaths::default(), Some(Box::new(network)));
    Ok(Xdp { kernel, sockets_need_flush: false, clock, outlet, paths, network })
}

/// Prepares receiving and sending for each family among the addresses.
fn by_family(
    kernel: &Udp,
    addresses: Vec<(SocketAddr, ArrivedAt)>,
    (mac, mtu): (MacAddress, usize),
    ttl: u8,
) -> (Listens, Heard, Routes) {
    let (mut listens, mut routes) = ((Vec::new(), Vec::new()), Routes::default());
    let prefix = kernel.secondary().into_iter().chain([kernel.own()]).find_map(|own| match own {
        SocketAddr::V4(own) => {
            ffi::prefix_of(kernel.as_fd(), &interface_of((*own.ip()).into())?, *own.ip())
        }
        SocketAddr::V6(_) => None,
    });
    let mut heard = (LearnedMacs::new(prefix.unwrap_or(32)), None);
    // The node's own addresses come first.
    for (address, at) in addresses {
        match address {
            SocketAddr::V4(own) => {
                listens.0.push((own, at));
                routes
                    .ipv4
                    .get_or_insert_with(|| (Headers::new(mac, own, mtu, ttl), heard.0.reader()));
            }
            SocketAddr::V6(own) => {
                listens.1.push((own, at));
                let heard = heard.1.get_or_insert_with(|| LearnedMacs::new(64)).reader();
                routes.ipv6.get_or_insert_with(|| (Ipv6Headers::new(mac, own, mtu, ttl), heard));
            }
        }
    }
    (listens, heard, routes)
}

/// The interface's index and properties, if it can carry the packets of the sockets' address.
fn find(kernel: &Udp, nic: &Refusals) -> Result<(u32, Interface), XdpError> {
    let name = &nic.0;
    let number = interface_number(name);
    let number = number.map_err(nic.of("find it", "`ip link` lists the interfaces"))?;
    let known = interface(kernel.as_fd(), name);
    let known = known.map_err(nic.of("read its MAC address", "give an Ethernet interface"))?;
    if !MacAddress(known.mac).is_one_interface() {
        let refuse = nic.of("use it", "give an Ethernet interface, not loopback");
        return Err(refuse(io::ErrorKind::Unsupported.into()));
    }
    for own in [kernel.own()].into_iter().chain(kernel.secondary()).map(|own| own.ip()) {
        // A NIC strips VLAN tags before XDP, so the program cannot tell a VLAN's packets from the NIC's own.
        let is_foreign =
            |owner: &String| owner != name && !sends_through_others(kernel.as_fd(), owner);
        if let Some(owner) = interface_of(own).filter(is_foreign) {
            let cause = io::Error::other(format!("{own} is an address of {owner}"));
            return Err(nic.of("use it", OTHER_INTERFACE)(cause));
        }
    }
    Ok((number, known))
}

/// The largest ring size that uses at most half of `bytes`. The kernel frees the rings of a previous process only after
/// a delay.
fn ring_within(bytes: u64, queues: u32, frame: u32, zero_copy: bool) -> u32 {
    // Counted in half rings: a receive ring for each queue, and transmit rings for two threads.
    let halves = queues * if zero_copy { 3 } else { 2 } + 4;
    let frames = bytes / u64::from(halves * frame);
    1 << frames.clamp(64, 1 << 16).ilog2()
}

/// Opens a ring for each NIC queue, with zero copy if that is allowed and the driver supports it. `opened_at` is a time
/// from before any packet could be queued (X1).
fn rings(
    program: &mut Program,
    (interface, queues): (u32, u32),
    (mut zero_copy, copy): (Option<Sizes>, Sizes),
    opened_at: Instant,
) -> io::Result<Rings> {
    let mut port = |queue| {
        let open = |sizes: Sizes| {
            // Only the first queue sends.
            let sizes = if queue == 0 { sizes } else { Sizes { transmit: 1, ..sizes } };
            ffi::open(interface, queue, sizes).map(|opened| (opened, sizes))
        };
        let (opened, sizes) = match zero_copy.map(open) {
            Some(Ok(opened)) => opened,
            Some(Err(_)) | None => {
                zero_copy = None;
                open(copy)?
            }
        };
        program.give(queue, opened.receiver.as_fd())?;
        let arrival_bound =
            NotBefore::new(opened_at, sizes.receive as usize + BURST, Short::Emptied);
        let port = Port { receiver: opened.receiver, done: opened.done, arrival_bound };
        io::Result::Ok((port, opened.sender, opened.spare, sizes))
    };
    let (first, sender, spare, sizes) = port(0)?;
    let mut ports = vec![first];
    for queue in 1..queues {
        ports.push(port(queue)?.0);
    }
    Ok(Rings { ports, sender, spare, sizes })
}
