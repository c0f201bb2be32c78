//! Records a leader's input for replay. A replica is deterministic, so a copy that gets the same packets at the same
//! times does the same work, and can be measured alone.

use core::hint::black_box;
use core::net::SocketAddr;
use core::ops::Range;

use r2p2::Instant;
use raft_core::ids::NodeSet;

use crate::machine::{Datagram, Inbox, Machine, Wire};

/// The turns of one node.
#[derive(Debug, Default)]
pub(crate) struct Tape {
    /// When each was, and its packets.
    turns: Vec<(Instant, Range<usize>)>,
    /// One contiguous buffer, as in a ring. Separate buffers would add cache misses to the node's time.
    packets: Inbox,
}

/// Discards a replay's output after copying it once, as a network would.
#[derive(Debug, Default)]
struct Sink {
    packets: u64,
    last: Vec<u8>,
}

impl Tape {
    pub(crate) fn record(&mut self, now: Instant, inbox: &Inbox) {
        let first = self.packets.len();
        inbox.iter().for_each(|one| self.packets.push(one.from, one.group, &[one.bytes]));
        self.turns.push((now, first..self.packets.len()));
    }

    /// When each turn was, and what came.
    pub(crate) fn turns(
        &self,
    ) -> impl Iterator<Item = (Instant, impl Iterator<Item = Datagram<'_>>)> {
        self.turns.iter().map(|(now, packets)| (*now, self.packets.part(packets.clone())))
    }

    /// The turns again, on a copy of the machine that made them.
    pub(crate) fn replay(&self, machine: &mut Machine) -> u64 {
        let mut sink = Sink::default();
        for (now, packets) in self.turns() {
            machine.turn(now, packets, &mut sink);
        }
        sink.packets
    }

    /// [`Self::replay`] under a separate name, which callgrind uses to select the counted part.
    #[inline(never)]
    pub(crate) fn replay_counted(&self, machine: &mut Machine) -> u64 {
        self.replay(machine)
    }
}

impl Sink {
    fn take(&mut self, parts: [&[u8]; 2]) {
        self.packets += 1;
        self.last.clear();
        for part in parts {
            self.last.extend_from_slice(part);
        }
        black_box(&self.last);
    }
}

impl Wire for Sink {
    fn to_nodes(&mut self, nodes: NodeSet, packet: &[u8]) {
        for _ in nodes.iter() {
            self.take([packet, &[]]);
        }
    }

    fn to_client(&mut self, _to: SocketAddr, packet: &[u8]) {
        self.take([packet, &[]]);
    }

    fn answer(&mut self, _to: SocketAddr, head: &[u8], payload: &[u8]) {
        self.take([head, payload]);
    }
}
