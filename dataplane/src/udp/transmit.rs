//! Queues outgoing packets in preallocated buffers until the flush.
//!
//! Invariants:
//! - T1. No packet is sent twice. Each accepted packet is counted once, as sent or as dropped.
//! - T2. A flush terminates. Each iteration sends packets, drops packets, splits a batch, or uses one of [`RETRIES`].

use core::net::SocketAddr;
use core::ops::Range;
use core::time::Duration;
use std::io;
use std::os::fd::BorrowedFd;

use super::batches::{Batches, Place};
#[cfg(feature = "xdp")]
use super::copies::{Copies, DESTINATIONS_MAX};
use super::ffi::{self, BURST, Buffer, Leaving, PACKET_MAX, Readiness};

/// The maximum number of times that a flush waits for space in the send buffer.
const RETRIES: u32 = 4;

/// The maximum length of each wait. Together with [`RETRIES`], it bounds the delay that a stalled NIC can cause.
const RETRY_WAIT: Duration = Duration::from_micros(250);

/// Packets that wait for the flush.
#[derive(Debug)]
pub(super) struct Outbox {
    payloads: Box<[Buffer]>,
    payloads_used: usize,
    packets: Vec<Packet>,
    batches: Batches,
    pub(super) sent: u64,
    pub(super) dropped: u64,
    lost_interface: bool,
    #[cfg(feature = "xdp")]
    pub(super) copies: Option<Box<Copies>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Packet {
    pub(super) to: SocketAddr,
    /// The index of the payload, which several packets may share.
    payload: usize,
    pub(super) len: usize,
}

#[cfg(test)]
impl Packet {
    pub(super) fn new(to: SocketAddr, len: usize) -> Self {
        Self { to, payload: 0, len }
    }
}

impl Outbox {
    pub(super) fn new(batches: Batches) -> Self {
        Self {
            payloads: vec![[0; PACKET_MAX]; BURST].into_boxed_slice(),
            payloads_used: 0,
            packets: Vec::with_capacity(BURST),
            batches,
            sent: 0,
            dropped: 0,
            lost_interface: false,
            #[cfg(feature = "xdp")]
            copies: None,
        }
    }

    /// Queues one packet for each address in `to`, and returns how many were accepted. A full burst is sent first.
    pub(super) fn take(
        &mut self,
        socket: BorrowedFd<'_>,
        to: &[SocketAddr],
        head: &[u8],
        tail: &[u8],
    ) -> usize {
        let len = head.len() + tail.len();
        if len > PACKET_MAX {
            self.dropped += to.len() as u64;
            return 0;
        }
        for burst in to.chunks(BURST) {
            if self.payloads_used == BURST || self.packets.len() + burst.len() > BURST {
                self.flush(socket);
            }
            let payload = self.payloads_used;
            self.payloads_used += 1;
            self.payloads[payload][..head.len()].copy_from_slice(head);
            self.payloads[payload][head.len()..len].copy_from_slice(tail);
            for &to in burst {
                self.packets.push(Packet { to, payload, len });
            }
        }
        to.len()
    }

    /// For another thread that sends from the same address.
    pub(super) fn sibling(&self) -> Self {
        Self::new(self.batches.clone())
    }

    /// Passes all packets to the kernel, or counts them as dropped.
    pub(super) fn flush(&mut self, socket: BorrowedFd<'_>) {
        if self.packets.is_empty() {
            return;
        }
        #[cfg(feature = "xdp")]
        if let Some(mut copies) = self.copies.take() {
            self.send_equal(socket, &mut copies);
            self.copies = Some(copies);
        }
        self.send(socket, 0..self.packets.len());
        self.packets.clear();
        self.payloads_used = 0;
    }

    /// Sends each sequence of equal packets through tc, and the packets between them normally, in order. The packets
    /// after the last sequence stay queued.
    #[cfg(feature = "xdp")]
    fn send_equal(&mut self, socket: BorrowedFd<'_>, copies: &mut Copies) {
        let (mut done, mut at) = (0, 0);
        while let Some(&first) = self.packets.get(at) {
            let bytes = |one: &Packet| &self.payloads[one.payload][..one.len];
            let is_equal =
                |one: &&Packet| one.payload == first.payload || bytes(one) == bytes(&first);
            let count =
                self.packets[at..].iter().take(DESTINATIONS_MAX).take_while(is_equal).count();
            if count > 1 {
                self.send(socket, done..at);
                done = at + count;
                let bytes = &self.payloads[first.payload][..first.len];
                let left = copies.send(socket, &self.packets[at..done], bytes);
                self.sent += count as u64 - u64::from(left.count_ones());
                for place in (at..done).filter(|place| left >> (place - at) & 1 != 0) {
                    self.send(socket, place..place + 1);
                }
            }
            at += count;
        }
        self.packets.drain(..done);
    }

    fn send(&mut self, socket: BorrowedFd<'_>, which: Range<usize>) {
        let taken = &self.packets[which];
        let mut places = [Place::default(); BURST];
        let mut rest = self.batches.arrange(taken, &mut places);
        let mut retries = RETRIES;
        while !rest.is_empty() {
            let packets = rest.iter().map(|&Place { packet, joins }| {
                let Packet { to, payload, len } = &taken[usize::from(packet)];
                Leaving { to, bytes: &self.payloads[*payload][..*len], joins }
            });
            match ffi::send_burst(socket, packets) {
                Ok(batches) if batches > 0 => {
                    let sent = packets_of(rest, batches);
                    self.sent += sent as u64;
                    rest = &mut rest[sent..];
                }
                Err(error) if retries > 0 && is_passing(&error) => {
                    retries -= 1;
                    ffi::wait_for([socket].into_iter(), Readiness::Writable, RETRY_WAIT);
                }
                Err(error) if is_full(&error) => {
                    self.dropped += rest.len() as u64;
                    break;
                }
                // The first batch cannot be sent.
                other => {
                    let code = other.err().and_then(|error| error.raw_os_error());
                    let first = packets_of(rest, 1);
                    if first > 1 && rejects_batch(code) {
                        self.batches.were_refused(taken[usize::from(rest[0].packet)].len);
                        rest[..first].iter_mut().for_each(|place| place.joins = false);
                        continue;
                    }
                    // The error (no route, forbidden or refused) concerns this batch. The others may still succeed.
                    // Without its interface, IPv4 multicast fails with the first error, and IPv6 with the second.
                    self.lost_interface |= matches!(code, Some(libc::ENODEV | libc::ENETUNREACH))
                        && taken[usize::from(rest[0].packet)].to.ip().is_multicast();
                    self.dropped += first as u64;
                    rest = &mut rest[first..];
                }
            }
        }
    }

    /// Whether the multicast interface has disappeared. Clears the flag.
    pub(super) fn has_lost_interface(&mut self) -> bool {
        core::mem::take(&mut self.lost_interface)
    }
}

/// The number of packets in the first `batches` batches.
fn packets_of(places: &[Place], batches: usize) -> usize {
    let begin = places.iter().enumerate().filter(|(_, place)| !place.joins);
    begin.map(|(at, _)| at).nth(batches).unwrap_or(places.len())
}

/// Whether the error means that the kernel or the path rejects such a batch. Its packets may succeed individually.
fn rejects_batch(code: Option<i32>) -> bool {
    matches!(code, Some(libc::EINVAL | libc::EMSGSIZE | libc::EIO | libc::EOPNOTSUPP))
}

/// Whether the send buffer is full.
fn is_full(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::ENOBUFS | libc::ENOMEM))
}

/// Whether the error is transient: a full buffer, an interruption, or an error from an earlier packet (`ECONNREFUSED`).
fn is_passing(error: &io::Error) -> bool {
    is_full(error) || matches!(error.raw_os_error(), Some(libc::EINTR | libc::ECONNREFUSED))
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::os::fd::AsFd as _;

    use super::*;

    /// A socket may not broadcast without `SO_BROADCAST`. That error must not disable batching.
    #[test]
    fn t1_a_run_that_is_forbidden_is_dropped_whole_and_the_next_one_leaves() {
        let [socket, other] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let mut outbox = Outbox::new(Batches::new(true));
        for to in ["255.255.255.255:9".parse().unwrap(), other.local_addr().unwrap()] {
            for _ in 0..3 {
                outbox.take(socket.as_fd(), &[to], b"abc", &[]);
            }
        }
        outbox.flush(socket.as_fd());
        assert_eq!((outbox.sent, outbox.dropped), (3, 3));
        assert!(outbox.batches.takes(3), "runs go on");
    }
}
