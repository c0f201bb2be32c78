//! Reads a socket's packets in bursts, into buffers that all sockets of a queue share.

use core::cell::Cell;
use core::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use core::time::Duration;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use socket2::Socket;

use super::expect::Expect;
use super::ffi::{self, BURST, PACKET_MAX, Received};
use super::stamps::{Stamps, Times};
use crate::backend::{Arrival, ArrivedAt, Instant};
use crate::clock::Clock;
use crate::not_before::{NotBefore, Read, Short};
use crate::pieces::{Peers, Probe, Reassembler};

/// The minimum kernel memory that a queued packet uses: `sk_buff`, `skb_shared_info` and the data (64-bit Linux).
const PACKET_CHARGE_MIN: usize = 512;

/// The factor by which a queue can briefly exceed its limit while several CPUs add packets.
const OVERSHOOT: usize = 2;

/// The arrival time tracker for a socket that is created after `now`. `bytes` is its receive buffer as the kernel
/// counts it.
pub(super) fn arrival_bound(now: Instant, bytes: usize) -> NotBefore {
    NotBefore::new(now, OVERSHOOT * bytes / PACKET_CHARGE_MIN, Short::Emptied)
}

/// A socket that is read.
#[derive(Debug)]
pub(super) struct Receiver {
    socket: Socket,
    address: ArrivedAt,
    arrival_bound: NotBefore,
    /// Set if kernel timestamps are enabled.
    stamps: Option<Stamps>,
    expect: Expect,
    /// The last read returned a full burst, so more packets may be waiting.
    pub(super) was_full: bool,
    drops: Cell<Drops>,
}

/// The kernel's wrapping drop count, and a total that does not wrap.
#[derive(Clone, Copy, Debug)]
struct Drops {
    last_seen: u32,
    total: u64,
}

/// The reusable memory for one burst.
#[derive(Debug)]
pub(super) struct Inbox {
    memory: ffi::Inbox,
    described: Box<[Received; BURST]>,
    reassembler: Reassembler,
    /// Pending replies to fragmentation probes.
    pub(super) answers: Vec<(SocketAddr, Probe)>,
    received: u64,
    too_long: u64,
}

impl Receiver {
    /// `arrival_bound` must have been created before the socket was bound.
    pub(super) fn new(socket: Socket, address: ArrivedAt, arrival_bound: NotBefore) -> Self {
        let expect = Expect::default();
        Self {
            socket,
            address,
            arrival_bound,
            stamps: None,
            expect,
            was_full: false,
            drops: Cell::new(Drops { last_seen: 0, total: 0 }),
        }
    }

    /// Continues with another socket, and keeps the count of drops.
    pub(super) fn replace(&mut self, socket: Socket, arrival_bound: NotBefore) {
        let drops = Cell::new(Drops { last_seen: 0, total: self.kernel_drops() });
        *self = Self { drops, ..Self::new(socket, self.address, arrival_bound) };
    }

    /// The same socket, for another thread.
    pub(super) fn copy(&self) -> io::Result<Socket> {
        self.socket.try_clone()
    }

    pub(super) fn socket(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    /// See [`Queue::stamp_arrivals`](crate::backend::Queue::stamp_arrivals). Has no effect if the kernel refuses.
    pub(super) fn stamp_arrivals(&mut self) {
        self.stamps = ffi::stamp(self.socket.as_fd()).ok().map(|()| Stamps::new());
    }

    /// Whether the kernel has accepted [`Self::stamp_arrivals`].
    pub(super) fn is_stamped(&self) -> bool {
        self.stamps.is_some()
    }

    /// Records a wait that began at `before`, and that an event ended after `length`. `readable` states whether this
    /// socket was ready. If timestamps are enabled, `times` holds both clocks at `before`.
    pub(super) fn waited(
        &mut self,
        before: Instant,
        times: Option<Times>,
        length: Duration,
        readable: bool,
    ) {
        if !readable {
            // The wait checked the queue after `before`, and found neither a packet nor an error.
            self.arrival_bound.of_burst(before, Read::Empty);
            if let (Some(stamps), Some(times)) = (&mut self.stamps, times) {
                stamps.read(Read::Empty, times, times);
            }
        }
        self.expect.waited(length, readable);
    }

    /// Reads and delivers one burst, unless the socket is known to be empty. Returns the number of delivered packets.
    ///
    /// `announce` gets the burst and a place in it, before the packets of that place are delivered.
    pub(super) fn receive(
        &mut self,
        clock: Clock,
        inbox: &mut Inbox,
        take: &mut dyn FnMut(Arrival<'_>),
        mut announce: impl FnMut(&[Received], usize),
    ) -> usize {
        self.was_full = false;
        if !self.expect.asks() {
            return 0;
        }
        let before = clock.now();
        let times = self.stamps.map(|_| Times::at(before));
        let result = inbox.memory.receive(self.socket.as_fd(), &mut inbox.described);
        let read = match result {
            Ok(0) => Read::Failed,
            Ok(count) => Read::Packets(count),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Read::Empty,
            // An asynchronous error, for example about a sent packet. The call has cleared it.
            Err(_) => Read::Failed,
        };
        let not_before = self.arrival_bound.of_burst(before, read);
        if let (Some(stamps), Some(times)) = (&mut self.stamps, times) {
            stamps.read(read, times, Times::at(clock.now()));
        }
        let Read::Packets(count) = read else {
            self.expect.was_empty();
            return 0;
        };
        self.was_full = count == BURST;
        self.expect.gave(!self.was_full);
        let mut handed_up = 0;
        for (place, described) in inbox.described.iter().enumerate().take(count) {
            announce(&inbox.described[..count.min(BURST)], place);
            let stamped =
                self.stamps.map_or(Instant::ZERO, |stamps| stamps.moment(described.stamp));
            let not_before = not_before.max(stamped);
            for bytes in packets(&inbox.memory.buffer(place)[..described.len], described.each) {
                if bytes.len() > PACKET_MAX {
                    inbox.too_long += 1;
                    continue;
                }
                let arrival = Arrival { from: described.from, to: self.address, not_before, bytes };
                let came = inbox.reassembler.hand_up(before, arrival, take);
                handed_up += came.whole;
                if let Some(answer) = came.answer.filter(|_| inbox.answers.len() < BURST) {
                    inbox.answers.push((described.from, answer));
                }
            }
        }
        inbox.received += handed_up as u64;
        handed_up
    }

    /// Packets that the kernel dropped because this socket's queue was full (or their checksum was wrong).
    pub(super) fn kernel_drops(&self) -> u64 {
        let mut drops = self.drops.get();
        // A kernel without SO_MEMINFO (before 4.12) leaves the total where it is.
        let seen = ffi::drops(self.socket.as_fd()).unwrap_or(drops.last_seen);
        drops.total += u64::from(seen.wrapping_sub(drops.last_seen));
        drops.last_seen = seen;
        self.drops.set(drops);
        drops.total
    }
}

impl Inbox {
    pub(super) fn new(peers: Peers) -> Self {
        let nobody = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0));
        let nothing = Received { from: nobody, len: 0, each: 0, stamp: None, hardware_stamp: None };
        Self {
            memory: ffi::Inbox::new(),
            reassembler: Reassembler::new(peers),
            answers: Vec::with_capacity(BURST),
            described: Box::new([nothing; BURST]),
            received: 0,
            too_long: 0,
        }
    }

    /// Reads one burst from a socket without delivering it, and describes it.
    pub(super) fn discard(&mut self, socket: BorrowedFd<'_>) -> io::Result<&[Received]> {
        let count = self.memory.receive(socket, &mut self.described)?;
        Ok(&self.described[..count])
    }

    /// The table of peers that accept fragments.
    pub(super) fn peers(&self) -> Peers {
        self.reassembler.peers.clone()
    }

    /// The number of delivered packets.
    pub(super) fn received(&self) -> u64 {
        self.received
    }

    /// The number of packets dropped for exceeding the buffer size.
    pub(super) fn too_long(&self) -> u64 {
        self.too_long
    }
}

/// Splits a GRO batch into packets of `each` bytes. The last may be shorter. An empty datagram gives one empty packet.
fn packets(batch: &[u8], each: usize) -> impl Iterator<Item = &[u8]> {
    let alone = batch.is_empty().then_some(batch);
    alone.into_iter().chain(batch.chunks(each.max(1)))
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::thread;
    use std::time::Duration;

    use crate::backend::Queue;
    use crate::udp::{Udp, UdpConfig};

    /// U2: with timestamps, a loop that sleeps through two packets learns the time between them.
    #[test]
    fn packets_that_waited_are_told_apart_once_they_are_stamped() {
        let mut queue = Udp::open(UdpConfig::new("127.79.0.8:0".parse().unwrap())).unwrap();
        let outside_socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let mut round = || {
            let sent = [(); 2].map(|()| {
                outside_socket.send_to(b"x", queue.own()).unwrap();
                let sent = queue.now();
                thread::sleep(Duration::from_millis(20));
                sent
            });
            let mut arrival_bound = Vec::new();
            while arrival_bound.len() < 2 {
                queue.receive(&mut |arrival| arrival_bound.push(arrival.not_before));
            }
            queue.stamp_arrivals();
            assert!(
                arrival_bound[0] <= sent[0] && arrival_bound[1] <= sent[1],
                "D1: {arrival_bound:?} {sent:?}"
            );
            arrival_bound[1].saturating_sub(arrival_bound[0])
        };
        assert_eq!(round(), Duration::ZERO, "only a stamp tells");
        // The kernel enables timestamps asynchronously.
        let apart = (0..50).map(|_| round()).find(|apart| *apart >= Duration::from_millis(15));
        assert!(apart.is_some());
    }

    /// Checks the assumption behind the second rule of `NotBefore` on the running kernel.
    #[test]
    fn a_receive_queue_holds_no_more_packets_than_not_before_counts_on() {
        for bytes in [8_192, 212_992, 1 << 20] {
            let own = "127.79.0.7:0".parse().unwrap();
            let mut queue =
                Udp::open(UdpConfig { receive_buffer: bytes, ..UdpConfig::new(own) }).unwrap();
            let counted_on = queue.receivers[0].arrival_bound.queue_packets();
            let outside_socket = UdpSocket::bind("127.0.0.1:0").unwrap();
            for _ in 0..2 * counted_on {
                outside_socket.send_to(&[], queue.own()).unwrap();
            }
            let mut waited = 0;
            while let count @ 1.. = queue.receive(&mut |_| ()) {
                waited += count;
            }
            assert!(queue.counters().dropped_receive > 0, "the queue was full");
            assert!(waited <= counted_on, "{waited} waited, not {counted_on} at most");
            assert!(waited * 8 >= counted_on, "{waited} waited: {counted_on} is not close");
        }
    }
}
