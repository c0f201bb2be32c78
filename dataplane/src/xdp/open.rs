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
use crate::net::MacAddress;
use crate::net::beside_kernel::{Headers, Heard};
use crate::not_before::{BURST, NotBefore, Short};
use crate::pieces::Joiner;
use crate::udp::path::interface;
use crate::udp::{Udp, UdpConfig};

/// Queues of a card that are read, at most; what comes to others goes by the kernel.
const QUEUES_MAX: u32 = 16;

/// Bytes that the kernel keeps for itself in front of each frame, and those of Ethernet.
const BESIDE: usize = 256 + 14;

/// Bytes of a frame: as large as a page at most.
const FRAMES: [u32; 2] = [2_048, 4_096];

/// The largest MTU of a card whose packets can come by rings.
pub const MTU_MAX: usize = FRAMES[1] as usize - BESIDE;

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
        "{interface}: has an MTU of {mtu}, and rings carry {MTU_MAX} at most; lower it, or use kernel UDP alone"
    )]
    Mtu {
        /// The card's name.
        interface: String,
        /// Its MTU.
        mtu: usize,
    },
    /// For the other thread.
    #[error("cannot make another thread's queue: {0}")]
    Second(#[from] io::Error),
}

const CAPABILITIES: &str =
    "run as root, or with CAP_NET_ADMIN, CAP_NET_RAW, CAP_BPF and CAP_PERFMON";

const LOCKED: &str = "rings are locked memory: raise `ulimit -l`, or give CAP_IPC_LOCK";

const OCCUPIED: &str =
    "another program may be on it, such as another node's: a card has one (see `ip link show`)";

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
    zero_copy: bool,
}

pub(super) fn open(config: XdpConfig) -> Result<Xdp, XdpError> {
    let XdpConfig { interface: name, sockets, ring, learns_from } = config;
    let card = Refusals(name.clone());
    let (groups, clock, ttl) = (sockets.groups.clone(), sockets.clock, sockets.multicast_ttl);
    // First: a card that was not named was looked for by this address, and is not there where the address is not this machine's.
    let kernel = Udp::open(sockets)?;
    kernel.take_no_runs();
    let number = ffi::interface_number(&name);
    let number = number.map_err(card.of("find it", "`ip link` lists the interfaces"))?;
    let known = interface(kernel.as_fd(), &name);
    let known = known.map_err(card.of("learn its address", "give an Ethernet interface"))?;
    let mac = MacAddress(known.mac);
    if !mac.is_one_interface() {
        let refuse = card.of("use it", "give an Ethernet interface; loopback is none");
        return Err(refuse(io::ErrorKind::Unsupported.into()));
    }
    let frame = FRAMES.into_iter().find(|&frame| known.mtu + BESIDE <= frame as usize);
    let Some(frame) = frame else {
        return Err(XdpError::Mtu { interface: name, mtu: known.mtu });
    };
    let SocketAddr::V4(own) = kernel.own() else { unreachable!("`Udp::open` takes no other") };
    let groups = groups.iter().filter_map(|group| match group {
        SocketAddr::V4(group) => Some(*group),
        SocketAddr::V6(_) => None,
    });
    let listens: Vec<SocketAddrV4> = core::iter::once(own).chain(groups).collect();
    let mut program = Program::attach(number).map_err(|cause| {
        let is_there = cause.kind() == io::ErrorKind::AlreadyExists;
        card.of("put a program on it", if is_there { OCCUPIED } else { CAPABILITIES })(cause)
    })?;
    let queues = known.receive_queues.min(QUEUES_MAX);
    let ring = ffi::lockable().map_or(ring, |bytes| ring_within(bytes, queues, frame).min(ring));
    let sizes = Sizes { frame, receive: ring, transmit: ring };
    let Rings { ports, sender, spare, zero_copy } =
        rings(&mut program, (number, queues), sizes, clock.now()).map_err(|cause| {
            let remedy = match cause.raw_os_error() {
                Some(libc::ENOBUFS | libc::ENOMEM) => LOCKED,
                Some(libc::EBUSY) => OCCUPIED,
                _ => CAPABILITIES,
            };
            card.of("open a ring on it", remedy)(cause)
        })?;
    for &address in &listens {
        let given = program.listen(address);
        given.map_err(card.of("have its packets given to a ring", CAPABILITIES))?;
    }
    let heard = Heard::new();
    let headers = Headers::new(mac, own, known.mtu, ttl);
    let outlet = Outlet::new(sender, (headers, heard.reader()), clock, !zero_copy);
    let description = format!(
        "AF_XDP on {name}: packets are {}, the program runs {}, {queues} of {} receive queues, rings of {ring} frames",
        if zero_copy { "read and written in place" } else { "copied by the kernel" },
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

/// The longest rings that take half of so many bytes: the kernel gives back those of a life before only after a while.
fn ring_within(bytes: u64, queues: u32, frame: u32) -> u32 {
    let frames = bytes / 2 / u64::from((queues + 2) * frame);
    1 << frames.clamp(64, 1 << 16).ilog2()
}

/// A ring for each of the card's queues. `born` is from before anything could wait there (X1).
fn rings(
    program: &mut Program,
    (interface, queues): (u32, u32),
    sizes: Sizes,
    born: Instant,
) -> io::Result<Rings> {
    let port = |program: &mut Program, queue| {
        // All leaves by the first.
        let sizes = if queue == 0 { sizes } else { Sizes { transmit: 1, ..sizes } };
        let opened = ffi::open(interface, queue, sizes)?;
        program.give(queue, opened.receiver.as_fd())?;
        let moments = NotBefore::new(born, sizes.receive as usize + BURST, Short::Emptied);
        let port = Port { receiver: opened.receiver, done: opened.done, moments };
        io::Result::Ok((port, opened.sender, opened.spare, opened.zero_copy))
    };
    let (first, sender, spare, mut zero_copy) = port(program, 0)?;
    let mut ports = vec![first];
    for queue in 1..queues {
        let (other, _, _, is_zero_copy) = port(program, queue)?;
        zero_copy &= is_zero_copy;
        ports.push(other);
    }
    Ok(Rings { ports, sender, spare, zero_copy })
}
