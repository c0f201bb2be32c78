//! AF_XDP sockets (Documentation/networking/af_xdp.rst): receiving, sending and the ownership of frames.
//!
//! Safety rules:
//! - A [`Frame`] is the exclusive right to access one chunk of the UMEM. It is created with the UMEM, passed to the
//!   kernel through a ring, and recreated when a ring returns the chunk.
//! - Addresses that the kernel writes into a ring are checked against the UMEM's bounds.

use core::mem::{size_of, zeroed};
use core::net::Ipv4Addr;
use core::ptr::{null, null_mut};
use core::time::Duration;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::sync::Arc;

use super::memory::{Mapping, Ring};

/// The maximum number of transmit wake-ups without progress.
const TRIES: u32 = 16;

/// The kernel frees a queue shortly after its socket is closed. Binding is tried this often, with this pause.
const BINDS: u32 = 100;
const BIND_PAUSE: Duration = Duration::from_millis(10);

/// Copies that the NIC has not sent yet count against the send buffer. One long burst fills the default size.
const SEND_BUFFER: libc::c_int = 8 << 20;

/// The leading bytes that are overwritten to cancel a queued frame: the Ethernet header.
const ADDRESSED: usize = 14;

/// The exclusive right to access one frame of the UMEM. It holds the frame's offset.
#[derive(Debug)]
pub(super) struct Frame(u64);

impl Frame {
    pub(super) fn place(&self) -> u64 {
        self.0
    }
}

/// The sizes of frames and rings. All are powers of two.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    /// The size of a frame, in bytes.
    pub(super) frame: u32,
    /// The capacity of the receive ring.
    pub(super) receive: u32,
    /// The number of frames that one thread can send before the kernel returns any.
    pub(super) transmit: u32,
    /// The NIC reads and writes the frames itself.
    pub(super) zero_copy: bool,
}

impl Sizes {
    /// The number of frames for the fill ring.
    ///
    /// With zero copy, all traffic of the queue arrives in these frames, including the kernel's. There are more of them
    /// than the receive ring holds, so that the NIC still has buffers when the node stops reading.
    fn to_fill(self) -> u32 {
        if self.zero_copy { self.receive + self.receive / 2 } else { self.receive }
    }
}

/// The receive and fill rings of one NIC queue.
#[derive(Debug)]
pub(super) struct Receiver {
    socket: Arc<OwnedFd>,
    memory: Arc<Mapping>,
    frame: u64,
    receive_ring: Ring<libc::xdp_desc>,
    empty: Ring<u64>,
}

/// One thread's transmit ring.
#[derive(Debug)]
pub(super) struct Sender {
    socket: Arc<OwnedFd>,
    memory: Arc<Mapping>,
    frame: usize,
    ring: Ring<libc::xdp_desc>,
    /// The free frames that this sender owns.
    free: Vec<Frame>,
}

/// The completion ring, which returns sent frames.
#[derive(Debug)]
pub(super) struct Done {
    memory: Arc<Mapping>,
    frame: u64,
    ring: Ring<u64>,
}

/// A socket on one NIC queue.
#[derive(Debug)]
pub(super) struct Opened {
    pub(super) receiver: Receiver,
    pub(super) sender: Sender,
    /// For another thread's [`sibling`].
    pub(super) spare: Vec<Frame>,
    pub(super) done: Done,
}

/// Opens a socket on one queue of the interface with this index.
pub(super) fn open(interface: u32, queue: u32, sizes: Sizes) -> io::Result<Opened> {
    let socket = Arc::new(new_socket()?);
    let fd = socket.as_fd();
    let fill_ring = sizes.to_fill().next_power_of_two();
    let frames = sizes.to_fill() + 2 * sizes.transmit;
    let len = frames as usize * sizes.frame as usize;
    let memory = Arc::new(Mapping::new(None, 0, len)?);
    // SAFETY: all zeros is a valid value for this struct of integers.
    let mut registration: libc::xdp_umem_reg = unsafe { zeroed() };
    registration.addr = memory.address();
    registration.len = len as u64;
    registration.chunk_size = sizes.frame;
    set(fd, libc::XDP_UMEM_REG, &registration)?;
    set(fd, libc::XDP_UMEM_FILL_RING, &fill_ring)?;
    // The completion ring serves both sending threads.
    set(fd, libc::XDP_UMEM_COMPLETION_RING, &(2 * sizes.transmit))?;
    set(fd, libc::XDP_RX_RING, &sizes.receive)?;
    set(fd, libc::XDP_TX_RING, &sizes.transmit)?;
    let offsets = offsets(fd)?;
    let (filling, completing) =
        (libc::XDP_UMEM_PGOFF_FILL_RING, libc::XDP_UMEM_PGOFF_COMPLETION_RING);
    let mut empty = Ring::new(fd, &offsets.fr, filling, fill_ring)?;
    let done = Ring::new(fd, &offsets.cr, completing, 2 * sizes.transmit)?;
    let receive_ring = Ring::new(fd, &offsets.rx, at(libc::XDP_PGOFF_RX_RING), sizes.receive)?;
    let ring = Ring::new(fd, &offsets.tx, at(libc::XDP_PGOFF_TX_RING), sizes.transmit)?;
    let frame = u64::from(sizes.frame);
    let mut all = (0..u64::from(frames)).map(|place| Frame(place * frame));
    for Frame(at) in all.by_ref().take(sizes.to_fill() as usize) {
        empty.push(at);
    }
    empty.publish();
    let free = all.by_ref().take(sizes.transmit as usize).collect();
    let spare = all.collect();
    take_queue(fd, interface, queue, sizes.zero_copy)?;
    let receiver = Receiver {
        socket: Arc::clone(&socket),
        memory: Arc::clone(&memory),
        frame,
        receive_ring,
        empty,
    };
    let done = Done { memory: Arc::clone(&memory), frame, ring: done };
    let sender = Sender { socket, memory, frame: sizes.frame as usize, ring, free };
    Ok(Opened { receiver, sender, spare, done })
}

fn take_queue(
    socket: BorrowedFd<'_>,
    interface: u32,
    queue: u32,
    zero_copy: bool,
) -> io::Result<()> {
    let mode = if zero_copy { libc::XDP_ZEROCOPY } else { libc::XDP_COPY };
    let take = || bind(socket, interface, queue, mode | libc::XDP_USE_NEED_WAKEUP, None);
    for _ in 1..BINDS {
        match take() {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                std::thread::sleep(BIND_PAUSE)
            }
            result => return result,
        }
    }
    take()
}

/// Opens a transmit socket for another thread on the same queue. It shares the UMEM and has its own frames.
pub(super) fn sibling(
    first: &Sender,
    (interface, queue): (u32, u32),
    free: Vec<Frame>,
) -> io::Result<Sender> {
    let socket = new_socket()?;
    let size = u32::try_from(free.len()).map_err(io::Error::other)?;
    set(socket.as_fd(), libc::XDP_TX_RING, &size)?;
    let offsets = offsets(socket.as_fd())?;
    let ring = Ring::new(socket.as_fd(), &offsets.tx, at(libc::XDP_PGOFF_TX_RING), size)?;
    bind(socket.as_fd(), interface, queue, libc::XDP_SHARED_UMEM, Some(first.socket.as_fd()))?;
    let memory = Arc::clone(&first.memory);
    Ok(Sender { socket: Arc::new(socket), memory, frame: first.frame, ring, free })
}

impl Receiver {
    /// The number of frames in the receive ring.
    #[inline]
    pub(super) fn waiting(&self) -> usize {
        self.receive_ring.filled() as usize
    }

    /// Calls `take` for up to `most` received frames, and returns their number.
    pub(super) fn read(&mut self, most: usize, take: &mut dyn FnMut(&[u8])) -> usize {
        let mut count = 0;
        while count < most
            && let Some(libc::xdp_desc { addr, len, .. }) = self.receive_ring.pop()
        {
            count += 1;
            if let Some(bytes) = self.memory.part(addr, len as usize) {
                // SAFETY: the range is within the UMEM. The kernel has passed the frame to us, and does not touch it
                // until it is back in the fill ring (`empty`).
                take(unsafe { core::slice::from_raw_parts(bytes.as_ptr(), len as usize) });
            }
            self.empty.push(addr - addr % self.frame);
        }
        if count > 0 {
            self.receive_ring.release();
            self.empty.publish();
            if self.empty.needs_wakeup() {
                // SAFETY: the call gets no buffer.
                unsafe {
                    let fd = self.socket.as_raw_fd();
                    libc::recvfrom(fd, null_mut(), 0, libc::MSG_DONTWAIT, null_mut(), null_mut());
                }
            }
        }
        count
    }

    /// The number of frames that the kernel dropped instead of queuing them.
    pub(super) fn lost(&self) -> u64 {
        // SAFETY: all zeros is a valid value for this struct of integers.
        let mut statistics: libc::xdp_statistics = unsafe { zeroed() };
        get(self.socket.as_fd(), libc::XDP_STATISTICS, &mut statistics).map_or(0, |()| {
            statistics.rx_dropped + statistics.rx_ring_full + statistics.rx_invalid_descs
        })
    }
}

impl AsFd for Receiver {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Sender {
    /// Queues a frame that consists of `parts`. Returns false if no frame is free or the parts are too long.
    #[inline]
    pub(super) fn put(&mut self, parts: [&[u8]; 3]) -> bool {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        let (Ok(length), true) = (u32::try_from(len), len <= self.frame) else { return false };
        let Some(Frame(addr)) = self.free.pop() else { return false };
        let Some(space) = self.memory.part(addr, len) else { return false };
        let mut at = 0;
        for part in parts {
            // SAFETY: `space` has `len` bytes, the total length of all parts. Its `Frame` grants exclusive access.
            unsafe { space.as_ptr().add(at).copy_from_nonoverlapping(part.as_ptr(), part.len()) };
            at += part.len();
        }
        self.ring.push(libc::xdp_desc { addr, len: length, options: 0 });
        true
    }

    /// Returns a sent frame to the free list.
    pub(super) fn take_back(&mut self, frame: Frame) {
        self.free.push(frame);
    }

    /// Submits the queued frames. Returns their number, and the number of frames that the NIC has not consumed yet.
    pub(super) fn flush(&mut self) -> (u32, u32) {
        let (count, mut tries) = (self.ring.publish(), 0);
        while self.ring.needs_wakeup() && self.ring.left() > 0 && tries < TRIES {
            let before = self.ring.left();
            // SAFETY: the call gets no buffer.
            unsafe {
                libc::sendto(self.socket.as_raw_fd(), null(), 0, libc::MSG_DONTWAIT, null(), 0)
            };
            tries = if self.ring.left() < before { 0 } else { tries + 1 };
        }
        (count, self.ring.left())
    }

    /// Whether the socket's interface has disappeared. The socket is never bound to another one.
    pub(super) fn is_unbound(&self) -> bool {
        // SAFETY: the call gets no buffer.
        let sent = unsafe {
            libc::sendto(self.socket.as_raw_fd(), null(), 0, libc::MSG_DONTWAIT, null(), 0)
        };
        sent < 0 && io::Error::last_os_error().raw_os_error() == Some(libc::ENXIO)
    }

    /// The ring position after the last flushed frame.
    pub(super) fn mark(&self) -> u32 {
        self.ring.mark()
    }

    /// Whether the NIC has consumed all frames before this position.
    pub(super) fn has_passed(&self, mark: u32) -> bool {
        self.ring.has_passed(mark)
    }

    /// Cancels the frames that the NIC has not consumed, by zeroing their Ethernet headers. Returns their number.
    pub(super) fn cancel(&mut self) -> u32 {
        self.ring.each_left(|desc| {
            if let Some(begin) = self.memory.part(desc.addr, ADDRESSED) {
                // SAFETY: the range is within the UMEM. The kernel may read it concurrently, and then sends the frame
                // either to its receiver or to no host.
                unsafe { begin.as_ptr().write_bytes(0, ADDRESSED) };
            }
        });
        self.ring.left()
    }
}

impl Done {
    /// Calls `give` for each frame that the kernel has sent.
    pub(super) fn each(&mut self, mut give: impl FnMut(Frame)) {
        let mut any = false;
        while let Some(addr) = self.ring.pop() {
            any = true;
            if self.memory.part(addr, 1).is_some() {
                give(Frame(addr - addr % self.frame));
            }
        }
        if any {
            self.ring.release();
        }
    }
}

fn new_socket() -> io::Result<OwnedFd> {
    // SAFETY: the call takes no pointer.
    let fd = unsafe { libc::socket(libc::AF_XDP, libc::SOCK_RAW | libc::SOCK_CLOEXEC, 0) };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    let bytes: *const libc::c_int = &SEND_BUFFER;
    // SAFETY: the kernel reads one int. If it refuses, the default size stays.
    unsafe {
        libc::setsockopt(
            fd,
            libc::SOL_SOCKET,
            libc::SO_SNDBUFFORCE,
            bytes.cast(),
            length_of::<libc::c_int>(),
        )
    };
    // SAFETY: the descriptor is new, and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

fn bind(
    socket: BorrowedFd<'_>,
    interface: u32,
    queue: u32,
    flags: u16,
    shared: Option<BorrowedFd<'_>>,
) -> io::Result<()> {
    let address = libc::sockaddr_xdp {
        sxdp_family: FAMILY,
        sxdp_flags: flags,
        sxdp_ifindex: interface,
        sxdp_queue_id: queue,
        sxdp_shared_umem_fd: shared.map_or(0, |other| other.as_raw_fd().unsigned_abs()),
    };
    // SAFETY: `address` has the length that is passed, and outlives the call.
    let result = unsafe {
        libc::bind(
            socket.as_raw_fd(),
            (&raw const address).cast(),
            length_of::<libc::sockaddr_xdp>(),
        )
    };
    done(result)
}

fn offsets(socket: BorrowedFd<'_>) -> io::Result<libc::xdp_mmap_offsets> {
    // SAFETY: all zeros is a valid value for this struct of integers.
    let mut offsets = unsafe { zeroed() };
    get(socket, libc::XDP_MMAP_OFFSETS, &mut offsets)?;
    Ok(offsets)
}

fn set<T>(socket: BorrowedFd<'_>, option: libc::c_int, value: &T) -> io::Result<()> {
    let value: *const T = value;
    // SAFETY: the kernel reads a `T`, which outlives the call.
    let result = unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::SOL_XDP, option, value.cast(), length_of::<T>())
    };
    done(result)
}

/// `T` is a plain C struct of integers.
fn get<T>(socket: BorrowedFd<'_>, option: libc::c_int, value: &mut T) -> io::Result<()> {
    let mut len = length_of::<T>();
    let value: *mut T = value;
    // SAFETY: the kernel writes at most `len` bytes, which is the size of `value`. Both outlive the call.
    let result = unsafe {
        libc::getsockopt(socket.as_raw_fd(), libc::SOL_XDP, option, value.cast(), &raw mut len)
    };
    done(result)
}

fn done(result: libc::c_int) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn at(page: libc::off_t) -> u64 {
    page.unsigned_abs()
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "44")]
const FAMILY: u16 = libc::AF_XDP as u16;

#[allow(clippy::cast_possible_truncation, reason = "tens of bytes")]
const fn length_of<T>() -> libc::socklen_t {
    size_of::<T>() as libc::socklen_t
}

/// The prefix length of an IPv4 address of the named interface. `socket` can be any socket.
pub(super) fn prefix_of(socket: BorrowedFd<'_>, name: &str, own: Ipv4Addr) -> Option<u8> {
    /// `struct ifreq` with a `sockaddr_in`.
    #[repr(C, align(8))]
    struct Request {
        name: [u8; libc::IFNAMSIZ],
        family_and_port: [u16; 2],
        address: [u8; 4],
        rest: [u8; 16],
    }
    const _: () = assert!(size_of::<Request>() >= size_of::<libc::ifreq>());
    // The address selects among those of the interface.
    let (family_and_port, address) = ([libc::AF_INET.try_into().ok()?, 0], own.octets());
    let mut request = Request { name: [0; _], family_and_port, address, rest: [0; _] };
    request.name.get_mut(..name.len())?.copy_from_slice(name.as_bytes());
    // SAFETY: the kernel reads and writes one `ifreq`, which fits in `request`.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCGIFNETMASK, &raw mut request) };
    u32::from_be_bytes(request.address).leading_ones().try_into().ok().filter(|_| result == 0)
}
