//! A group's switch: aggregator and middlebox at one address (design 6).
//!
//! R2P2's type says for whom a packet is: 5 to 7 come from nodes, all others from clients and repliers.

use core::net::SocketAddr;

use r2p2::Instant;

use crate::aggregator::Aggregator;
use crate::middlebox::{Middlebox, Sent, Settings};
use crate::wire::{ClusterKeys, SwitchMessage};

/// See the module.
#[derive(Clone, Debug)]
pub struct Switch {
    aggregator: Aggregator,
    middlebox: Option<Middlebox>,
}

impl Switch {
    /// It knows nothing until a leader tells it; without `settings` it only aggregates.
    #[must_use]
    pub fn new(keys: Option<&ClusterKeys>, settings: Option<Settings>) -> Self {
        let middlebox = settings.map(Middlebox::new);
        Self { aggregator: Aggregator::new(keys), middlebox }
    }

    /// It hears only who has one of these keys from now on (HC13), and speaks under the first.
    pub fn set_keys(&mut self, keys: &ClusterKeys) {
        self.aggregator.set_keys(keys);
    }

    /// A packet came; `send` is told at once what leaves.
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
                let Some(message) = self.aggregator.read(bytes) else { return };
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

    /// What a program in front of it knows: when the cluster was last heard, and the middlebox's [`count`](Middlebox::count).
    pub fn catch_up(&mut self, heard: Instant, count: (u32, Instant)) {
        self.aggregator.hear(heard);
        if let Some(middlebox) = &mut self.middlebox {
            middlebox.set_count(count);
        }
    }

    /// Time passed. Harmless when early.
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

    /// What it aggregates by.
    #[must_use]
    pub fn aggregator(&self) -> &Aggregator {
        &self.aggregator
    }

    /// What it admits by.
    #[must_use]
    pub fn middlebox(&self) -> Option<&Middlebox> {
        self.middlebox.as_ref()
    }

    /// Every total with its name, always in the same order: the aggregator's, then the middlebox's, which are 0 without one.
    pub fn totals(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let admitted = self.middlebox.as_ref().map(Middlebox::totals).unwrap_or_default();
        self.aggregator.counters().iter().chain(admitted.iter())
    }
}
