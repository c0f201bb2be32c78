//! The released methods of [`Beside`], which pass an input to its replica.

use core::net::SocketAddr;
use core::time::Duration;

use hovercraft::command::Completion;
use hovercraft::replica::{Arrival, Replica};
use hovercraft::snapshot::Built;
use hovercraft::wire::ClusterKeys;

use super::Beside;

impl Beside {
    /// Calls `act` with the replica.
    pub fn both<T>(&mut self, mut act: impl FnMut(&mut Replica) -> T) -> T {
        act(self)
    }

    /// As [`Replica::set_middleboxes`].
    pub fn set_middleboxes(&mut self, boxes: &[SocketAddr], every: Duration) {
        Replica::set_middleboxes(self, boxes.to_vec(), every);
    }

    /// As [`Replica::set_keys`].
    pub fn set_keys(&mut self, now: Duration, keys: &ClusterKeys) {
        Replica::set_keys(self, now, keys.clone());
    }

    /// As [`Replica::receive`].
    pub fn receive(&mut self, now: Duration, arrival: &Arrival<'_>) {
        Replica::receive(self, now, arrival);
    }

    /// As [`Replica::end_burst`].
    pub fn end_burst(&mut self, now: Duration) {
        Replica::end_burst(self, now);
    }

    /// As [`Replica::tick`].
    pub fn tick(&mut self, now: Duration) {
        Replica::tick(self, now);
    }

    /// As [`Replica::completed`].
    pub fn completed(&mut self, now: Duration, completion: Completion) {
        Replica::completed(self, now, completion);
    }

    /// As [`Replica::set_short_replies`].
    pub fn set_short_replies(&mut self, short: bool) {
        Replica::set_short_replies(self, short);
    }

    /// As [`Replica::wants_leave`].
    pub fn wants_leave(&mut self, now: Duration) {
        Replica::wants_leave(self, now);
    }

    /// As [`Replica::snapshot_block`].
    pub fn snapshot_block(&mut self, stream: u64, bytes: &[u8], last: bool) {
        Replica::snapshot_block(self, stream, bytes.to_vec(), last);
    }

    /// As [`Replica::install`].
    pub fn install(&mut self, now: Duration, stream: u64, mut build: impl FnMut() -> Built) {
        Replica::install(self, now, stream, build());
    }
}
