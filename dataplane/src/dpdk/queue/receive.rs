//! The receive path of the network thread.
//!
//! A burst has up to 32 frames, which are all prefetched. The stack's fast path compares each frame's headers with the
//! expected ones, and its sender with a cache of valid senders. It verifies the checksums that the NIC has not. Other
//! frames, and all of IPv6, take the general path. The callback gets each datagram in place, without an indirect call.
//!
//! The standby members of a bond are drained. Their frames would otherwise be delivered as new after a failover (HC8).

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use core::time::Duration;
use std::{io, thread};

use super::handed::Handed;
use super::narrow::Narrow;
use super::stacks::Stacks;
use super::transmit::Sender;
use super::{Dpdk, DpdkError, Network};
use crate::backend::{Arrival, ArrivedAt, Instant, Queue as _};
use crate::capture::Direction;
use crate::dpdk::packet::{Burst, DeviceChecksums, Mbuf, Pool, REFILL_MAX, Verdict};
use crate::dpdk::port::{Port, PortError, PortWatch, RxQueue};
use crate::net::{Checksum, Datagram, DeviceSays, Duplicate, Stack};
use crate::not_before::{NotBefore, Read};
use crate::pieces::{Peers, Reassembler, is_fragment};

/// How long a start waits for the link, and for another host to release the address.
const CLAIM_PATIENCE: Duration = Duration::from_secs(2);

impl Dpdk {
    /// Checks that no other host has this queue's addresses, which takes 0.3 s. Call it before the first receive.
    /// Datagrams that arrive in the meantime are dropped.
    ///
    /// If the link stays down for two seconds, this succeeds, and the check is repeated when the link comes up. The
    /// queue then leaves an address unused for as long as another host has it. See [`Self::duplicates`].
    ///
    /// # Errors
    ///
    /// Fails if another host still has an address after two seconds. The error names its MAC address.
    pub fn claim_addresses(&mut self) -> Result<(), DpdkError> {
        let now = self.now();
        let end = now + CLAIM_PATIENCE;
        let Some(Network { receiver, .. }) = self.network.as_deref_mut() else { return Ok(()) };
        // The probes run at the end in any case, because a driver may report a working link as down.
        receiver.must_probe = !receiver.port.link().is_up;
        receiver.stacks.probe_addresses(if receiver.must_probe { end } else { now });
        while self.now() < end {
            if self.receive(&mut |_| ()) == 0 {
                thread::sleep(Duration::from_millis(1));
            }
            if !self.network.iter().any(|network| network.receiver.stacks.is_tentative()) {
                return Ok(());
            }
        }
        let mut duplicates = self.duplicates().into_iter();
        let Some((address, other)) = duplicates.find_map(|(own, it)| Some((own, it.get()?))) else {
            return Ok(());
        };
        let cause = format!("the host with the MAC address {other} has it");
        Err(DpdkError::Port(PortError {
            device: address.to_string(),
            operation: "use this address",
            cause: io::Error::new(io::ErrorKind::AddrInUse, cause),
            remedy: "choose an unused address, or stop an earlier instance that still runs on that host",
        }))
    }

    /// Each address of the queue, with a handle that names another host that has claimed it. Empty for a transmit-only
    /// queue.
    #[must_use]
    pub fn duplicates(&self) -> Vec<(IpAddr, Duplicate)> {
        self.network.iter().flat_map(|network| network.receiver.stacks.duplicates()).collect()
    }
}

/// The state of the receiving thread.
#[derive(Debug)]
pub(super) struct Receiver {
    queue: RxQueue,
    /// The pool that the driver allocates from.
    pool: Pool,
    pub(super) stacks: Stacks,
    reassembler: Reassembler,
    arrival_bound: NotBefore,
    /// Frames that were read and not yet delivered.
    staged: Burst,
    /// The buffer for linearizing multi-segment frames.
    space: Box<[u8]>,
    /// Frames from threads that have no transmit queue on the device.
    handed: Vec<Handed>,
    watch: PortWatch,
    link_changes: u64,
    /// The addresses must be probed when the link comes up.
    must_probe: bool,
    pub(super) received: u64,
    /// Frames that exceeded the maximum frame size.
    pub(super) too_long: u64,
    /// Control frames of the stack that could not be sent.
    pub(super) own_lost: u64,
    /// Declared last, so that the queues are dropped before the port closes.
    pub(super) port: Port,
}

impl Receiver {
    pub(super) fn new(
        (port, queue): (Port, RxQueue),
        pool: Pool,
        stacks: Stacks,
        arrival_bound: NotBefore,
        frame_max: usize,
    ) -> Self {
        let watch = port.watch();
        Self {
            queue,
            pool,
            stacks,
            reassembler: Reassembler::new(Peers::new()),
            arrival_bound,
            staged: Burst::default(),
            space: vec![0; frame_max].into_boxed_slice(),
            handed: Vec::new(),
            link_changes: 0,
            must_probe: false,
            watch,
            received: 0,
            too_long: 0,
            own_lost: 0,
            port,
        }
    }

    /// Creates a sending thread's view of the paths and peers that this thread learns about.
    pub(super) fn narrow(&self) -> Narrow {
        Narrow { paths: self.stacks.paths.clone(), peers: self.reassembler.peers.clone() }
    }

    /// Adds a ring whose frames this thread transmits.
    pub(super) fn take_from(&mut self, ring: Handed) {
        self.handed.push(ring);
    }

    /// The frames that expired in those rings.
    pub(super) fn expired(&self) -> u64 {
        self.handed.iter().map(|ring| ring.expired).sum()
    }

    /// Reads one burst, unless one is staged already. Returns whether a burst is staged. `now` must be read before the
    /// call.
    #[inline(always)]
    pub(super) fn poll(&mut self, now: Instant) -> bool {
        if !self.staged.is_empty() {
            return true;
        }
        let (read, is_staged) = match self.queue.receive(&mut self.staged) {
            None => (Read::Failed, false),
            Some(0) if !self.pool.has(REFILL_MAX) => (Read::Failed, false),
            Some(0) => (Read::Empty, false),
            Some(count) => {
                self.staged.prefetch();
                (Read::Packets(count), true)
            }
        };
        self.arrival_bound.of_burst(now, read);
        is_staged
    }

    /// Delivers the datagrams of the staged burst, frees its buffers with one call, and returns the number of datagrams.
    #[inline(always)]
    pub(super) fn hand_up(
        &mut self,
        now: Instant,
        sender: &mut Sender,
        mut take: impl FnMut(&Arrival<'_>),
    ) -> usize {
        // A frame holds at most one datagram for this node.
        let (mut left, mut handed_up) = (self.staged.len(), self.staged.len());
        loop {
            if sender.tap().is_none() {
                left = self.hand_up_recognized(left, &mut take);
            }
            if left == 0 {
                break;
            }
            let index = self.staged.len() - left;
            handed_up -= 1 - self.hand_up_general(now, index, sender, &mut |it| take(&it));
            left -= 1;
        }
        self.staged.clear();
        self.received += handed_up as u64;
        handed_up
    }

    /// Delivers the last `left` staged frames, as long as the stack's fast path recognizes them. Returns how many are
    /// left then.
    #[inline(always)]
    fn hand_up_recognized(&mut self, left: usize, take: &mut impl FnMut(&Arrival<'_>)) -> usize {
        let Some(stack) = self.stacks.ipv4() else { return left };
        let mut frames = &self.staged.packets()[self.staged.len() - left..];
        let (from, to) = (SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)), ArrivedAt::Own);
        let mut arrival = Arrival { from, to, not_before: self.arrival_bound.bound(), bytes: &[] };
        while let [frame, rest @ ..] = frames
            && recognize(stack, frame, &mut arrival)
        {
            take(&arrival);
            frames = rest;
        }
        stack.count_recognized(left - frames.len());
        frames.len()
    }

    /// Processes any staged frame. Returns the number of delivered datagrams, which is 0 or 1.
    fn hand_up_general(
        &mut self,
        now: Instant,
        index: usize,
        sender: &mut Sender,
        take: &mut dyn FnMut(Arrival<'_>),
    ) -> usize {
        let (frame, mut handed_up) = (&self.staged.packets()[index], 0);
        let Some(bytes) = frame.contiguous(&mut self.space) else {
            self.too_long += 1;
            return 0;
        };
        if let Some(tap) = sender.tap() {
            tap.frame(now, Direction::In, &[bytes]);
        }
        self.stacks.take(
            now,
            bytes,
            metadata_of(frame),
            #[inline(always)]
            |Datagram { from, to, bytes }| {
                let arrival = Arrival { from, to, not_before: self.arrival_bound.bound(), bytes };
                let came = self.reassembler.hand_up(now, arrival, take);
                handed_up = came.whole;
                // Only IPv4 peers send probes.
                if let Some(answer) = came.answer.filter(|_| from.is_ipv4()) {
                    sender.take_as(None, &[from], &answer, &[]);
                    sender.flush();
                }
            },
        );
        handed_up
    }

    /// Sends the stack's control frames, packets whose next hop was resolved, and other threads' frames.
    #[inline(always)]
    pub(super) fn serve(&mut self, now: Instant, sender: &mut Sender) {
        if self.watch.link_changes() != self.link_changes
            || self.stacks.is_due(now)
            || sender.may_release()
            || self.handed.iter().any(Handed::has_frames)
        {
            self.serve_due(now, sender);
        }
    }

    #[inline(never)]
    fn serve_due(&mut self, now: Instant, sender: &mut Sender) {
        if self.watch.link_changes() != self.link_changes {
            self.on_link_change(now);
        }
        let lost = &mut self.own_lost;
        self.stacks.poll(now, &mut |frame| *lost += u64::from(!sender.send_frame(now, frame)));
        sender.release(now);
        for handed in self.handed.iter_mut().filter(|it| it.has_frames()) {
            handed.pass_on(now, |burst| sender.send_handed(burst));
        }
    }

    #[cold]
    fn on_link_change(&mut self, now: Instant) {
        self.link_changes = self.watch.link_changes();
        if self.watch.is_up() {
            if core::mem::take(&mut self.must_probe) {
                self.stacks.probe_addresses(now);
            }
            self.stacks.link_up(now);
        }
    }

    /// Sends the messages that leave the groups.
    pub(super) fn leave(&mut self, now: Instant, sender: &mut Sender) {
        self.stacks.leave(now, &mut |frame| {
            sender.send_frame(now, frame);
        });
    }
}

/// Describes a frame's datagram in `arrival`, if the fast path recognizes it and it is not a fragment. Inlined into the
/// caller's loop, this would keep most of its values on the stack.
#[inline(never)]
fn recognize<'a>(stack: &Stack, frame: &'a Mbuf, arrival: &mut Arrival<'a>) -> bool {
    // A datagram that continues in another segment is longer than its first one, and is not recognized.
    let Some(candidate) = stack.recognize_headers(frame.first(), metadata_of(frame)) else {
        return false;
    };
    let Datagram { from, to, bytes } = candidate.datagram;
    *arrival = Arrival { from, to, bytes, ..*arrival };
    !is_fragment(bytes) && candidate.is_intact()
}

/// Converts a frame's offload flags to the stack's types.
#[inline(always)]
fn metadata_of(frame: &Mbuf) -> DeviceSays {
    let DeviceChecksums { ipv4, udp } = frame.checksums();
    DeviceSays { ipv4: to_checksum(ipv4), udp: to_checksum(udp), vlan: frame.stripped_vlan() }
}

#[inline(always)]
fn to_checksum(verdict: Verdict) -> Checksum {
    match verdict {
        Verdict::Good | Verdict::Trusted => Checksum::Good,
        Verdict::Bad => Checksum::Bad,
        Verdict::Unknown => Checksum::Unknown,
    }
}
