//! Rings and program, opened; or why not.

use core::net::{SocketAddr, SocketAddrV4};
use std::io;
use std::os::fd::AsFd as _;

use thiserror::Error;

use super::ffi::{self, Frame, Sender, Sizes};
use super::program::Program;
use super::{Network, Outlet, Port, Xdp};
use crate::backend::Instant;
use crate::error::BackendError;
use crate::interface::{
    Interface, interface, interface_number, interface_of, sends_through_others,
};
use crate::memlock;
use crate::net::MacAddress;
use crate::net::beside_kernel::{Headers, Heard};
use crate::not_before::{BURST, NotBefore, Short};
use crate::pieces::Joiner;
use crate::udp::{Udp, UdpConfig};

/// Queues of a card that are read, at most; what comes to others goes by the kernel.
const QUEUES_MAX: u32 = 16;

/// Bytes that the kernel keeps for itself in front of each frame, and those of Ethernet.
const BESIDE: usize = 256 + 14;

/// Bytes of a frame: as large as a page at most.
const FRAMES: [u32; 2] = [2_048, 4_096];

/// The largest MTU of a card whose packets can come by rings.
pub const MTU_MAX: usize = FRAMES[1] as usize - BESIDE;

/// The largest MTU for zero copy, whose frames have 4,096 bytes. Intel's NICs round the usable part of a frame down to whole KiB,
/// and drop longer packets. The packet's Ethernet header, two VLAN tags and check sequence must fit too.
const ZERO_COPY_MTU_MAX: usize = 3_072 - 26;

/// More settings, beside [`XdpConfig`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct XdpOptions {
    /// Whether to use zero-copy mode where the driver supports it.
    pub zero_copy: bool,
}

impl XdpOptions {
    /// With `false`, copy mode is forced.
    #[must_use]
    pub fn new(zero_copy: bool) -> Self {
        Self { zero_copy }
    }
}

impl Default for XdpOptions {
    fn default() -> Self {
        Self::new(true)
    }
}

/// What to open.
#[derive(Clone, Debug)]
pub struct XdpConfig {
    /// The card's name.
    pub interface: String,
    /// The sockets beside it; their address is one of the card's.
    pub sockets: UdpConfig,
    /// Frames that can wait in each queue's ring; a power of two. Fewer where the process may not lock so much memory.
    pub ring: u32,
    /// Where a middlebox passes datagrams on in their senders' names, a frame does not say the way back: it is learned of these alone.
    pub learns_from: Option<Vec<SocketAddr>>,
}

impl XdpConfig {
    /// Rings of 2,048 frames.
    #[must_use]
    pub fn new(interface: &str, sockets: UdpConfig) -> Self {
        Self { interface: interface.to_owned(), sockets, ring: 2_048, learns_from: None }
    }
}

/// Why a card gives nothing by rings.
#[derive(Debug, Error)]
pub enum XdpError {
    /// The sockets.
    #[error(transparent)]
    Sockets(#[from] BackendError),
    /// A step on the card.
    #[error("{interface}: cannot {operation}: {cause}; {remedy}")]
    Card {
        /// Its name.
        interface: String,
        /// What was asked.
        operation: &'static str,
        /// The answer.
        cause: io::Error,
        /// What to do.
        remedy: &'static str,
    },
    /// Packets that are longer than a page.
    #[error(
        "{interface}: the MTU is {mtu}, but AF_XDP supports at most {MTU_MAX}; lower it, or use kernel UDP"
    )]
    Mtu {
        /// The card's name.
        interface: String,
        /// Its MTU.
        mtu: usize,
    },
    /// For the other thread.
    #[error("cannot create a transmit queue for another thread: {0}")]
    Second(#[from] io::Error),
}

const CAPABILITIES: &str =
    "run as root, or with CAP_NET_ADMIN, CAP_NET_RAW, CAP_BPF and CAP_PERFMON";

const LOCKED: &str = "AF_XDP rings need locked memory: raise `ulimit -l`, or grant CAP_IPC_LOCK";

const OCCUPIED: &str = "a NIC runs only one XDP program: check whether another node or program uses it (see `ip link show`)";

const OTHER_INTERFACE: &str = "name the interface that has the address, or none: replies for a VLAN would leave \
         this interface untagged";

/// What the kernel refused on a card.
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

/// The card's queues, each with a ring.
struct Rings {
    ports: Vec<Port>,
    /// All leaves by the first.
    sender: Sender,
    spare: Vec<Frame>,
    /// Those of the first.
    sizes: Sizes,
}

pub(super) fn open(config: XdpConfig, options: XdpOptions) -> Result<Xdp, XdpError> {
    let XdpConfig { interface: name, sockets, ring, learns_from } = config;
    let card = Refusals(name.clone());
    let (groups, clock, ttl) = (sockets.groups.clone(), sockets.clock, sockets.multicast_ttl);
    // First: a card that was not named was looked for by this address, and is not there where the address is not this machine's.
    let kernel = Udp::open(sockets)?;
    kernel.take_no_runs();
    let (number, known) = find(&kernel, &card)?;
    let mac = MacAddress(known.mac);
    let frame = FRAMES.into_iter().find(|&frame| known.mtu + BESIDE <= frame as usize);
    let Some(frame) = frame else {
        return Err(XdpError::Mtu { interface: name, mtu: known.mtu });
    };
    let SocketAddr::V4(own) = kernel.own() else { unreachable!("`Udp::open` accepts only IPv4") };
    let groups = groups.iter().filter_map(|group| match group {
        SocketAddr::V4(group) => Some(*group),
        SocketAddr::V6(_) => None,
    });
    let listens: Vec<SocketAddrV4> = core::iter::once(own).chain(groups).collect();
    let mut program = Program::attach(number).map_err(|cause| {
        let is_there =
            matches!(cause.kind(), io::ErrorKind::AlreadyExists | io::ErrorKind::ResourceBusy);
        card.of("attach an XDP program", if is_there { OCCUPIED } else { CAPABILITIES })(cause)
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
            card.of("open an AF_XDP socket", remedy)(cause)
        })?;
    for &address in &listens {
        let given = program.listen(address);
        given.map_err(card.of("redirect its packets to AF_XDP", CAPABILITIES))?;
    }
    let heard = Heard::new();
    let headers = Headers::new(mac, own, known.mtu, ttl);
    let outlet = Outlet::new(sender, (headers, heard.reader()), clock, !zero_copy);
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
        joiner: Joiner::new(kernel.peers()),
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
    Ok(Xdp { kernel, kernel_owes: false, clock, outlet, network: Some(Box::new(network)) })
}

/// The interface's number and properties, if it can carry the packets of the sockets' address.
fn find(kernel: &Udp, card: &Refusals) -> Result<(u32, Interface), XdpError> {
    let name = &card.0;
    let number = interface_number(name);
    let number = number.map_err(card.of("find it", "`ip link` lists the interfaces"))?;
    let known = interface(kernel.as_fd(), name);
    let known = known.map_err(card.of("read its MAC address", "give an Ethernet interface"))?;
    if !MacAddress(known.mac).is_one_interface() {
        let refuse = card.of("use it", "give an Ethernet interface, not loopback");
        return Err(refuse(io::ErrorKind::Unsupported.into()));
    }
    let own = kernel.own().ip();
    match interface_of(own) {
        // A NIC strips VLAN tags before XDP, so the program cannot tell a VLAN's packets from the NIC's own.
        Some(owner) if owner != *name && !sends_through_others(kernel.as_fd(), &owner) => {
            let cause = io::Error::other(format!("{own} is an address of {owner}"));
            Err(card.of("use it", OTHER_INTERFACE)(cause))
        }
        _ => Ok((number, known)),
    }
}

/// The longest rings that take half of so many bytes: the kernel gives back those of a life before only after a while.
fn ring_within(bytes: u64, queues: u32, frame: u32, zero_copy: bool) -> u32 {
    // In halves of a ring: to receive on each queue, and to send from two threads.
    let halves = queues * if zero_copy { 3 } else { 2 } + 4;
    let frames = bytes / u64::from(halves * frame);
    1 << frames.clamp(64, 1 << 16).ilog2()
}

/// A ring for each of the card's queues, with zero copy if that is a choice and the driver supports it. `born` is from before
/// anything could wait there (X1).
fn rings(
    program: &mut Program,
    (interface, queues): (u32, u32),
    (mut zero_copy, copy): (Option<Sizes>, Sizes),
    born: Instant,
) -> io::Result<Rings> {
    let mut port = |queue| {
        let open = |sizes: Sizes| {
            // All leaves by the first.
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
        let moments = NotBefore::new(born, sizes.receive as usize + BURST, Short::Emptied);
        let port = Port { receiver: opened.receiver, done: opened.done, moments };
        io::Result::Ok((port, opened.sender, opened.spare, sizes))
    };
    let (first, sender, spare, sizes) = port(0)?;
    let mut ports = vec![first];
    for queue in 1..queues {
        ports.push(port(queue)?.0);
    }
    Ok(Rings { ports, sender, spare, sizes })
}
