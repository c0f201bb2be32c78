//! A thread's packet queue. It coalesces with the real [`Coalescing`], and charges the back end's costs.

use core::cell::{Cell, RefCell};
use core::net::SocketAddr;
use core::time::Duration;
use std::collections::VecDeque;
use std::sync::Arc;

use dataplane::backend::{Arrival, ArrivedAt, BackendCounters, Queue};
use dataplane::coalesce::Coalescing;
use figures::costs::Stack;

use super::network::{Network, Packet};

/// Datagrams that may wait for a thread.
pub(super) const RECEIVE_QUEUE: usize = 4_096;

/// Datagrams per call, as in the real back ends.
const BURST: usize = 32;

/// A datagram with its destination, and whether it repeats the one before it.
type Outgoing = (SocketAddr, Arc<[u8]>, bool);

/// The back end below [`Coalescing`], which lends it only by shared reference.
#[derive(Default)]
pub(super) struct Buffers {
    now: Cell<Duration>,
    received: RefCell<VecDeque<(Duration, Packet)>>,
    /// The CPU time of the last burst's datagrams.
    receive_time: Cell<Duration>,
    sent: RefCell<Vec<Outgoing>>,
    scratch: Vec<u8>,
    stack: Stack,
}

pub(super) struct Port {
    pub(super) queue: Coalescing<Buffers>,
    /// The host's place in the network.
    place: usize,
    /// The cost of a copy, if tc makes the copies of a broadcast.
    tc_copy: Option<Duration>,
}

impl Queue for Buffers {
    fn now(&self) -> Duration {
        self.now.get()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        let received = self.received.get_mut();
        let count = received.len().min(BURST);
        for (not_before, packet) in received.drain(..count) {
            *self.receive_time.get_mut() += self.stack.receive.datagram(packet.bytes.len());
            let to = if packet.is_multicast { ArrivedAt::Group(0) } else { ArrivedAt::Own };
            take(Arrival { from: packet.from, to, not_before, bytes: &packet.bytes });
        }
        count
    }

    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        self.send_all(&[to], head, tail) == 1
    }

    fn send_all(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        self.scratch.clear();
        self.scratch.extend_from_slice(head);
        self.scratch.extend_from_slice(tail);
        let bytes = Arc::from(&self.scratch[..]);
        let copies = to.iter().enumerate().map(|(at, &to)| (to, Arc::clone(&bytes), at > 0));
        self.sent.get_mut().extend(copies);
        to.len()
    }

    fn flush(&mut self) {}

    fn wait(&mut self, _: Duration) {}

    fn counters(&self) -> BackendCounters {
        BackendCounters::default()
    }
}

impl Port {
    pub(super) fn new(place: usize, stack: Stack, tc_copy: Option<Duration>) -> Self {
        Self { queue: Coalescing::new(Buffers { stack, ..Buffers::default() }), place, tc_copy }
    }

    /// The port of the host's second thread, which only sends.
    pub(super) fn sibling(&self) -> Self {
        let buffers = Buffers { stack: self.queue.inner().stack, ..Buffers::default() };
        Self { queue: self.queue.sibling(buffers), ..*self }
    }

    pub(super) fn enqueue(&mut self, now: Duration, packet: Packet) {
        let mut received = self.queue.inner().received.borrow_mut();
        if received.len() < RECEIVE_QUEUE {
            received.push_back((now, packet));
        }
    }

    pub(super) fn has_packets(&self) -> bool {
        !self.queue.inner().received.borrow().is_empty()
    }

    pub(super) fn set_time(&mut self, now: Duration) {
        self.queue.inner().now.set(now);
    }

    /// Passes the packets of one burst to `take`. Returns the back end's CPU time.
    pub(super) fn receive(&mut self, take: impl FnMut(&Arrival<'_>)) -> Duration {
        self.queue.receive_each(take);
        let buffers = self.queue.inner();
        buffers.stack.receive.call() + buffers.receive_time.take()
    }

    /// Whether a back end would send without waiting for a flush.
    pub(super) fn is_full(&self) -> bool {
        self.queue.inner().sent.borrow().len() >= BURST
    }

    /// Sends the waiting datagrams, beginning at `at`. Returns when the thread has finished with them.
    pub(super) fn flush(&mut self, mut at: Duration, network: &mut Network) -> Duration {
        self.queue.flush();
        let Buffers { sent, stack, .. } = self.queue.inner();
        for (count, (to, bytes, is_copy)) in sent.borrow_mut().drain(..).enumerate() {
            if count % BURST == 0 {
                at += stack.send.call();
            }
            let copy = self.tc_copy.filter(|_| is_copy);
            at += copy.unwrap_or_else(|| stack.send.datagram(bytes.len()));
            network.send(at, self.place, to, bytes);
        }
        at
    }
}
