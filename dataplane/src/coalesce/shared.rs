//! The format of a coalesced datagram. It starts with an R2P2 header prefix that no other packet uses.
//!
//! ```text
//!   0  CC 04 81 C0
//!   4  for each packet: its length, u16, and its bytes
//! ```

use core::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use crate::backend::Queue;

/// The number of destinations that can have a partly filled datagram at the same time.
const FILLING: usize = 8;

/// A combination of R2P2 header length and type that no other packet has.
const MARK: [u8; 2] = [4, 0x81];

/// The first four bytes of a coalesced datagram or a probe. The last byte gives the kind.
pub(super) const fn head(kind: u8) -> [u8; 4] {
    [0xCC, MARK[0], MARK[1], kind]
}

/// The kind of a coalesced datagram. In R2P2, these are the flags for the first and the last packet.
const PACKETS: u8 = 0xC0;

/// No R2P2 packet is shorter.
pub(super) const PACKET_MIN: usize = 8;

/// Whether a datagram is a coalesced datagram or a probe.
#[inline]
pub(super) fn is_shared(bytes: &[u8]) -> bool {
    matches!(bytes, [_, rest @ ..] if rest.first_chunk() == Some(&MARK))
}

/// The packets of a datagram for which [`is_shared`] holds. Iteration ends at the first malformed packet.
#[inline]
pub(super) fn packets(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = match bytes {
        [_, _, _, PACKETS, rest @ ..] => rest,
        _ => &[],
    };
    core::iter::from_fn(move || {
        let (&len, behind) = rest.split_first_chunk::<2>()?;
        let len = usize::from(u16::from_be_bytes(len));
        let (packet, others) = behind.split_at_checked(len)?;
        rest = others;
        (len >= PACKET_MIN).then_some(packet)
    })
}

/// A datagram of up to `N` bytes that is being filled.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shared<const N: usize> {
    to: SocketAddr,
    /// The bytes in use, or 0 if the datagram is empty.
    len: usize,
    count: u64,
    bytes: [u8; N],
}

impl<const N: usize> Shared<N> {
    pub(super) const NEW: Self = Self {
        to: SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0)),
        len: 0,
        count: 0,
        bytes: [0; N],
    };

    pub(super) fn to(&self) -> SocketAddr {
        self.to
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Starts a datagram with its first packet, which must fit.
    #[inline]
    pub(super) fn begin(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) {
        self.bytes[..4].copy_from_slice(&self::head(PACKETS));
        (self.to, self.len, self.count) = (to, 4, 0);
        self.put(head, tail);
    }

    /// Adds a packet, if it fits.
    #[inline(always)]
    pub(super) fn put(&mut self, head: &[u8], tail: &[u8]) -> bool {
        let len = head.len() + tail.len();
        let free = self.bytes.get_mut(self.len..).and_then(<[u8]>::split_first_chunk_mut);
        let Some((length, free)) = free.filter(|(_, free)| len <= free.len()) else { return false };
        *length = u16::try_from(len).unwrap_or(0).to_be_bytes();
        self.len += 2 + len;
        self.count += 1;
        free[..head.len()].copy_from_slice(head);
        if !tail.is_empty() {
            free[head.len()..len].copy_from_slice(tail);
        }
        true
    }

    /// Empties the datagram, and returns its destination, bytes and packet count. A single packet is returned without
    /// the coalescing header.
    #[inline]
    pub(super) fn take(&mut self) -> Option<(SocketAddr, &[u8], u64)> {
        let len = core::mem::take(&mut self.len);
        let start = if self.count == 1 { 6 } else { 0 };
        (len > 0).then(|| (self.to, &self.bytes[start..len], self.count))
    }
}

/// The partly filled datagrams of one thread, at most one for each destination.
#[derive(Debug)]
pub(super) struct Filling<const N: usize> {
    datagrams: Box<[Shared<N>]>,
    /// The number of datagrams that are in use.
    filled: usize,
    /// The datagram that was evicted last. They are evicted in turn when all are in use.
    turn: usize,
    /// Sent packets that were not the first in their datagram.
    pub(super) more_sent: u64,
}

impl<const N: usize> Filling<N> {
    pub(super) fn new() -> Self {
        Self { datagrams: vec![Shared::NEW; FILLING].into(), filled: 0, turn: 0, more_sent: 0 }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.filled == 0
    }

    #[inline]
    pub(super) fn place_of(&self, to: &SocketAddr) -> Option<usize> {
        self.datagrams[..self.filled].iter().position(|shared| shared.to == *to)
    }

    /// Adds a packet to the datagram for its destination.
    pub(super) fn put(
        &mut self,
        queue: &mut impl Queue,
        to: &SocketAddr,
        head: &[u8],
        tail: &[u8],
    ) {
        let place = match self.place_of(to) {
            Some(place) if self.datagrams[place].put(head, tail) => return,
            None if self.filled < FILLING => {
                self.filled += 1;
                self.filled - 1
            }
            full => self.evict(queue, full),
        };
        self.datagrams[place].begin(*to, head, tail);
    }

    /// Sends the datagram at `full`, or else the next one in turn. Returns its place.
    #[inline(never)]
    fn evict(&mut self, queue: &mut impl Queue, full: Option<usize>) -> usize {
        let place = full.unwrap_or_else(|| {
            self.turn = (self.turn + 1) % FILLING;
            self.turn
        });
        self.send(queue, place);
        place
    }

    /// Passes all datagrams to the back end.
    pub(super) fn flush(&mut self, queue: &mut impl Queue) {
        for place in 0..core::mem::take(&mut self.filled) {
            self.send(queue, place);
        }
    }

    #[inline]
    fn send(&mut self, queue: &mut impl Queue, place: usize) {
        if let Some((to, bytes, count)) = self.datagrams[place].take() {
            self.more_sent += count - 1;
            queue.send(to, bytes, &[]);
        }
    }
}
