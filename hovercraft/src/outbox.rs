//! The replica's output queue. The driver takes the packets in order, then the commands in order.
//!
//! Packets are stored in one arena that is emptied with the queue, so sending does not allocate. If the arena is full,
//! the packet is dropped and counted. The protocol tolerates such loss.

use core::hash::BuildHasher as _;
use core::net::SocketAddr;
use core::ops::Range;
use std::collections::VecDeque;

use foldhash::quality::FixedState;
use planted::Plant;
use r2p2::buffer::Body;
use r2p2::signed::trailer_to;
use raft_core::ids::{NodeSet, Seq};

use crate::access::Signer;
use crate::command::Execute;
use crate::compat;
use crate::ring::Command;
use crate::wire::{PACKET_MAX, PATH_MIN, Packet, Splitter};

/// One effect.
#[derive(Clone, Debug)]
pub enum Output<'a> {
    /// Send the packet once to each of these nodes, after `needs` is durable. Loss is tolerated.
    ToNodes {
        /// Destinations.
        nodes: NodeSet,
        /// UDP payload.
        packet: &'a [u8],
        /// Zero = nothing.
        needs: Seq,
    },
    /// Send the packet once.
    ToClient {
        /// Destination.
        to: SocketAddr,
        /// UDP payload.
        packet: &'a [u8],
    },
    /// For the application half, in the released form. It does not occur after
    /// [`Replica::drain_commands`](crate::replica::Replica::drain_commands).
    Command(compat::Command),
}

/// A packet.
#[derive(Clone, Debug)]
enum Item {
    ToNodes { nodes: NodeSet, packet: Range<usize>, needs: Seq },
    ToClient { to: SocketAddr, packet: Range<usize> },
}

/// The queue of one replica.
#[derive(Clone, Debug)]
pub struct Outbox {
    /// As long as it ever had to be.
    bytes: Vec<u8>,
    used: usize,
    /// The arena's limit. A clone starts with an unallocated buffer but has the same limit.
    bytes_max: usize,
    items: Vec<Item>,
    /// How many of them the driver has taken.
    taken: usize,
    /// The newest commands. Unlike a deque, a vector lets them be built in place.
    commands: Vec<Command>,
    /// Older ones, for a driver that takes them one by one.
    polled: VecDeque<Command>,
    /// The nodes that long packets were queued for (HC27d).
    long_destinations: NodeSet,
    /// `None` unless some path drops long packets.
    splitter: Option<Splitter>,
    /// Messages that were sent in two halves. Total.
    pub(crate) split: u64,
    /// For packets to clients with keys.
    pub(crate) signer: Signer,
    /// Packets dropped because the arena was full. Total.
    pub dropped: u64,
    /// Bytes of packets copied in. Total.
    pub copied: u64,
}

impl Outbox {
    /// Creates a queue that holds `bytes` of packets between two drains.
    #[must_use]
    pub fn new(bytes: usize, items: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(bytes + PACKET_MAX),
            used: 0,
            bytes_max: bytes,
            items: Vec::with_capacity(items),
            taken: 0,
            commands: Vec::with_capacity(items),
            polled: VecDeque::with_capacity(items),
            long_destinations: NodeSet::EMPTY,
            splitter: None,
            split: 0,
            signer: Signer::default(),
            dropped: 0,
            copied: 0,
        }
    }

    /// Queues a packet for nodes.
    pub fn to_nodes(&mut self, nodes: NodeSet, packet: &[u8], needs: Seq) {
        if let Some(packet) = self.keep(&[packet]) {
            self.push_to_nodes(nodes, packet, needs);
        }
    }

    /// Queues a packet for nodes, and never splits it.
    pub(crate) fn whole_to_nodes(&mut self, nodes: NodeSet, packet: &[u8]) {
        if let Some(packet) = self.keep(&[packet]) {
            self.items.push(Item::ToNodes { nodes, packet, needs: Seq::ZERO });
        }
    }

    #[inline(always)]
    fn push_to_nodes(&mut self, nodes: NodeSet, packet: Range<usize>, needs: Seq) {
        if packet.end.wrapping_sub(packet.start) > PATH_MIN {
            self.long_destinations = self.long_destinations.or(nodes);
            if self.splitter.is_some() {
                return self.push_halves(nodes, packet, needs);
            }
        }
        self.items.push(Item::ToNodes { nodes, packet, needs });
    }

    /// Queues a long message in halves for the nodes that need that, and whole for the others.
    #[cold]
    fn push_halves(&mut self, nodes: NodeSet, message: Range<usize>, needs: Seq) {
        let Some(splitter) = self.splitter.take() else { return };
        let (narrow, wide) = (nodes.and(splitter.nodes), nodes.without(splitter.nodes));
        if !wide.is_empty() {
            self.items.push(Item::ToNodes { nodes: wide, packet: message.clone(), needs });
        }
        if !narrow.is_empty() {
            self.split += 1;
            // A counter would begin again after a restart, which keeps the incarnation of a node with a disk. A half
            // that still waits at the receiver could then be joined with a half of another message.
            let number = FixedState::default().hash_one(&self.bytes[message.clone()]);
            let mut half = [0; PACKET_MAX];
            for is_last in [false, true] {
                let len = splitter.write(&mut half, number, &self.bytes[message.clone()], is_last);
                if let Some(packet) = self.keep(&[&half[..len]]) {
                    self.items.push(Item::ToNodes { nodes: narrow, packet, needs });
                }
            }
        }
        self.splitter = Some(splitter);
    }

    /// The nodes that long packets were queued for since the last call.
    pub(crate) fn take_long_destinations(&mut self) -> NodeSet {
        core::mem::take(&mut self.long_destinations)
    }

    /// Sets which nodes get long messages in halves.
    pub(crate) fn set_splitter(&mut self, splitter: Option<Splitter>) {
        self.splitter = splitter;
    }

    /// Where the next message is written, for [`Self::written_to_nodes`] or [`Self::written_to`]. A copy of it would
    /// wait for its MAC.
    #[inline(always)]
    pub(crate) fn next_message(&mut self) -> &mut Packet {
        if self.bytes[self.used..].len() < PACKET_MAX {
            self.grow(self.used + PACKET_MAX);
        }
        self.bytes[self.used..].first_chunk_mut().unwrap_or_else(|| unreachable!("it is so long"))
    }

    /// Queues so much of [`Self::next_message`] for nodes.
    #[inline(always)]
    pub(crate) fn written_to_nodes(&mut self, nodes: NodeSet, len: usize, needs: Seq) {
        if let Some(packet) = self.take(len) {
            self.push_to_nodes(nodes, packet, needs);
        }
    }

    /// The same for a node or a switch at this address.
    #[inline(always)]
    pub(crate) fn written_to(&mut self, to: SocketAddr, len: usize) {
        if let Some(packet) = self.take(len) {
            self.items.push(Item::ToClient { to, packet });
        }
    }

    /// Queues a packet for a client.
    pub fn to_client(&mut self, to: SocketAddr, parts: &[&[u8]]) {
        if trailer_to(to) > 0 {
            return self.signed_to_client(to, parts);
        }
        if let Some(packet) = self.keep(parts) {
            self.items.push(Item::ToClient { to, packet });
        }
    }

    /// Queues a packet for each of these addresses. Its bytes are stored once.
    pub fn to_addresses(&mut self, all: &[SocketAddr], packet: &[u8]) {
        if let Some(packet) = self.keep(&[packet]) {
            let item = |&to| Item::ToClient { to, packet: packet.clone() };
            self.items.extend(all.iter().map(item));
        }
    }

    /// Queues a command.
    #[inline(always)]
    pub(crate) fn push_command(&mut self, command: Command) {
        match &command {
            Command::Execute(read) if planted::is(Plant::H13) && read.read => {
                self.polled.push_front(command)
            }
            _ => self.commands.push(command),
        }
    }

    /// Reserves space for `count` calls of [`Self::push_with`] or [`Self::push_execute`].
    #[inline(always)]
    pub(crate) fn reserve_commands(&mut self, count: usize) {
        self.commands.reserve(count);
    }

    /// Queues a command that is built in its place. One that is built elsewhere and copied here stalls the CPU.
    #[inline(always)]
    pub(crate) fn push_with(&mut self, build: impl FnOnce() -> Command) -> &mut Command {
        // The compiler builds the command in place only if it knows that the vector does not grow.
        assert!(self.commands.len() != self.commands.capacity(), "space is reserved");
        self.commands.push_mut(build())
    }

    /// Queues an execution with a clone of `body`, and returns it.
    #[inline(always)]
    pub(crate) fn push_execute(
        &mut self,
        body: &Body,
        build: impl Fn(Body) -> Execute,
    ) -> &mut Execute {
        if planted::is(Plant::H13) {
            return execute_of(self.push_read_first(build(body.clone())));
        }
        // After an atomic operation, the compiler no longer knows that the space is reserved.
        let execute =
            execute_of(self.push_with(|| Command::Execute(build(body.inline_or_empty()))));
        if !body.is_inline() {
            execute.body.share(body);
        }
        execute
    }

    /// A planted bug: a read overtakes the earlier commands.
    fn push_read_first(&mut self, execute: Execute) -> &mut Command {
        let place = if execute.read { 0 } else { self.commands.len() };
        self.commands.insert_mut(place, Command::Execute(execute))
    }

    /// The next effect.
    #[inline(always)]
    pub fn poll(&mut self) -> Option<Output<'_>> {
        if self.taken >= self.items.len() {
            self.items.clear();
            (self.taken, self.used) = (0, 0);
            return self.poll_command().map(compat::Command::from_ring).map(Output::Command);
        }
        let item = &self.items[self.taken];
        self.taken += 1;
        Some(match *item {
            Item::ToNodes { nodes, ref packet, needs } => {
                Output::ToNodes { nodes, packet: &self.bytes[packet.clone()], needs }
            }
            Item::ToClient { to, ref packet } => {
                Output::ToClient { to, packet: &self.bytes[packet.clone()] }
            }
        })
    }

    #[inline]
    pub(crate) fn poll_command(&mut self) -> Option<Command> {
        if !self.commands.is_empty() {
            self.queue_for_polling();
        }
        self.polled.pop_front()
    }

    #[inline(never)]
    fn queue_for_polling(&mut self) {
        self.polled.extend(self.commands.drain(..));
    }

    /// Puts all commands behind those of `to`. If that is empty, the two only exchange their buffers.
    #[inline]
    pub(crate) fn drain_commands(&mut self, to: &mut Vec<Command>) {
        if to.is_empty() && self.polled.is_empty() {
            return core::mem::swap(to, &mut self.commands);
        }
        self.append_commands(to);
    }

    #[cold]
    fn append_commands(&mut self, to: &mut Vec<Command>) {
        to.extend(self.polled.drain(..).chain(self.commands.drain(..)));
    }

    #[inline(always)]
    fn keep(&mut self, parts: &[&[u8]]) -> Option<Range<usize>> {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        if self.used + len <= self.bytes_max {
            self.copied += len as u64;
            let mut room = self.room(len);
            for part in parts {
                let (place, rest) = room.split_at_mut(part.len());
                place.copy_from_slice(part);
                room = rest;
            }
        }
        self.take(len)
    }

    /// So many bytes behind the last packet.
    #[inline(always)]
    fn room(&mut self, len: usize) -> &mut [u8] {
        let end = self.used + len;
        if self.bytes.len() < end {
            self.grow(end);
        }
        &mut self.bytes[self.used..end]
    }

    #[cold]
    fn grow(&mut self, len: usize) {
        self.bytes.resize(len, 0);
    }

    /// What stands there is a packet from now on, unless the arena is full.
    #[inline(always)]
    fn take(&mut self, len: usize) -> Option<Range<usize>> {
        let packet = self.used..self.used + len;
        if packet.end > self.bytes_max {
            self.dropped += 1;
            return None;
        }
        self.used = packet.end;
        Some(packet)
    }

    #[cold]
    fn signed_to_client(&mut self, to: SocketAddr, parts: &[&[u8]]) {
        let mut signer = core::mem::take(&mut self.signer);
        let parts = match *parts {
            [packet] => Some([packet, &[]]),
            [head, payload] => Some([head, payload]),
            _ => None,
        };
        match parts.and_then(|parts| signer.sign(to, parts)) {
            Some((to, parts)) => self.to_client(to, &parts),
            None => self.dropped += 1,
        }
        self.signer = signer;
    }
}

#[inline(always)]
fn execute_of(command: &mut Command) -> &mut Execute {
    let Command::Execute(execute) = command else { unreachable!("it was just put there") };
    execute
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use raft_core::ids::{Incarnation, Member, NodeId};

    use super::*;
    use crate::wire::{Encoder, Head, Joiner, parse_half};

    #[test]
    fn a_half_from_before_a_restart_joins_no_other_message() {
        let id = NodeId::new(1).unwrap();
        let sender = Member { id, incarnation: Incarnation::from_wire(9) };
        let (node, head) = (NodeSet::only(id), Head { sender, ..Head::default() });
        let mut joiner = Joiner::default();
        let mut joins_after_restart = |byte, which| {
            let mut outbox = Outbox::new(4 * PACKET_MAX, 4);
            outbox.set_splitter(Some(Splitter::new(node, Encoder::new(None), head)));
            outbox.to_nodes(node, &[byte; PACKET_MAX], Seq::ZERO);
            (0..which).for_each(|_| drop(outbox.poll()));
            let Some(Output::ToNodes { packet, .. }) = outbox.poll() else { panic!("no half") };
            let (head, half) = parse_half(packet, None).unwrap();
            let from = (head.sender, core::time::Duration::ZERO);
            joiner.join(from, &half, &mut [0; PACKET_MAX]).is_some()
        };
        assert!(!joins_after_restart(1, 1));
        assert!(!joins_after_restart(2, 0), "the halves of two messages");
        assert!(joins_after_restart(2, 1));
    }

    #[test]
    fn a_copy_sends_as_much_as_the_original_and_no_more() {
        let mut copy = Outbox::new(8, 4).clone();
        let node = NodeSet::only(NodeId::default());
        copy.to_nodes(node, &[1; 5], Seq::ZERO);
        copy.to_nodes(node, &[2; 5], Seq::ZERO);
        assert_matches!(copy.poll(), Some(Output::ToNodes { packet: [1, 1, 1, 1, 1], .. }));
        assert!(copy.poll().is_none());
        assert_eq!(copy.dropped, 1);
    }

    #[test]
    fn a_message_that_is_written_in_place_keeps_its_turn_and_the_bound() {
        let (mut outbox, node) = (Outbox::new(8, 4), NodeSet::only(NodeId::default()));
        outbox.to_nodes(node, &[1; 2], Seq::ZERO);
        for byte in [2, 3] {
            outbox.next_message().fill(byte);
            outbox.written_to_nodes(node, 4, Seq::ZERO);
        }
        outbox.to_nodes(node, &[4; 2], Seq::ZERO);
        for sent in [&[1, 1][..], &[2; 4], &[4; 2]] {
            assert!(
                matches!(outbox.poll(), Some(Output::ToNodes { packet, .. }) if packet == sent)
            );
        }
        assert!(outbox.poll().is_none());
        assert_eq!(outbox.dropped, 1);
    }
}
