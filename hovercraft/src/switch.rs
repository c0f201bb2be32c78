//! A group's switch: an aggregator and a middlebox at one address (design 6).
//!
//! The R2P2 message type selects the handler. Types 5 to 7 come from nodes, and all others from clients and repliers.

use core::net::SocketAddr;

use r2p2::Instant;

use crate::aggregator::Aggregator;
use crate::middlebox::{Middlebox, Sent, Settings};
use crate::wire::{ClusterKeys, SwitchMessage};

/// The switch of one group. See the module documentation.
#[derive(Clone, Debug)]
pub struct Switch {
    aggregator: Aggregator,
    middlebox: Option<Middlebox>,
}

impl Switch {
    /// Creates a switch that a leader must configure. Without `settings`, it only aggregates.
    #[must_use]
    pub fn new(keys: Option<&ClusterKeys>, settings: Option<Settings>) -> Self {
        let middlebox = settings.map(Middlebox::new);
        Self { aggregator: Aggregator::new(keys), middlebox }
    }

    /// Replaces the keys. The switch accepts messages under any of them (HC13), and signs with the first.
    pub fn set_keys(&mut self, keys: &ClusterKeys) {
        self.aggregator.set_keys(keys);
    }

    /// Processes a packet, and calls `send` for each resulting packet.
    pub fn receive(
        &mut self,
        now: Instant,
        from: SocketAddr,
        bytes: &[u8],
        send: &mut impl FnMut(Sent<'_>),
    ) {
        let of_node = matches!(bytes.get(2).map(|byte| byte >> 4), Some(5..=7));
        match &mut self.middlebox {
            Some(middlebox) if !of_node => middlebox.receive(now, from, bytes, send),
            middlebox => {
                let mut copy = None;
                let Some(message) = self.aggregator.read(now, bytes, &mut copy) else { return };
                match (message, middlebox) {
                    (SwitchMessage::InSystem(head, said), Some(middlebox)) => {
                        middlebox.recount(now, &head, &said);
                    }
                    (message, _) => {
                        let mut send = |to: &[SocketAddr], bytes: &[u8]| {
                            send(Sent { from: None, to, bytes });
                        };
                        self.aggregator.take(now, from, bytes, &message, &mut send);
                    }
                }
            }
        }
    }

    /// Imports the state of an offload program in front of this switch: when the cluster was last heard, and the
    /// middlebox's [`count`](Middlebox::count).
    pub fn catch_up(&mut self, heard: Instant, count: (u32, Instant)) {
        self.aggregator.hear(heard);
        if let Some(middlebox) = &mut self.middlebox {
            middlebox.set_count(count);
        }
    }

    /// Runs the timers that are due. Calling it early is harmless.
    pub fn tick(&mut self, now: Instant, send: &mut impl FnMut(Sent<'_>)) {
        if let Some(middlebox) = &mut self.middlebox {
            middlebox.tick(now, send);
        }
    }

    /// When [`Self::tick`] next has something to do.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.middlebox.as_ref().and_then(Middlebox::deadline)
    }

    /// The aggregator.
    #[must_use]
    pub fn aggregator(&self) -> &Aggregator {
        &self.aggregator
    }

    /// The middlebox, if there is one.
    #[must_use]
    pub fn middlebox(&self) -> Option<&Middlebox> {
        self.middlebox.as_ref()
    }

    /// Every total with its name, always in the same order: the aggregator's, then the middlebox's, which are 0 without
    /// one.
    pub fn totals(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let admitted = self.middlebox.as_ref().map(Middlebox::totals).unwrap_or_default();
        self.aggregator.counters().iter().chain(admitted.iter())
    }
}
