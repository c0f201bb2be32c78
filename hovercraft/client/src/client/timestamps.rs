//! Completion times from the kernel's or the NIC's receive timestamps.

use dataplane::backend::{Instant, Queue};
use dataplane::timestamps::{TimestampCounts, Timestamps};
use r2p2::client::Event;

use super::{BURSTS, Client};

/// The state of a client with timestamps.
#[derive(Debug, Default)]
pub(super) struct Timestamped {
    counts: TimestampCounts,
    /// The events of the current turn, each with its time if a packet determines it.
    events: Vec<(Event, Option<Instant>)>,
}

impl<Q: Queue> Client<Q> {
    /// Takes completion times from receive timestamps from now on, and returns the best source that is in use.
    ///
    /// [`Completion::at`](crate::Completion::at) is then the time at which the last packet of the reply or the refusal
    /// arrived. It is never before the request's submission or after the turn. A packet without a usable timestamp
    /// gets the time of the turn, and [`Self::timestamp_counts`] shows how often that happened.
    ///
    /// The call may block for a moment, until the kernel takes timestamps. It never reconfigures the NIC.
    pub fn enable_timestamps(&mut self) -> Timestamps {
        self.follow_fork();
        self.timestamped.get_or_insert_default();
        self.queue.enable_timestamps()
    }

    /// The packets received since [`Self::enable_timestamps`], by the source of their time.
    #[must_use]
    pub fn timestamp_counts(&self) -> TimestampCounts {
        self.timestamped.as_ref().map(|it| it.counts).unwrap_or_default()
    }

    /// Reads packets, and queues the completions that they cause.
    #[inline(never)]
    pub(super) fn receive_timestamped(&mut self) {
        let Some(mut state) = self.timestamped.take() else { return };
        let Self { endpoint, queue, .. } = self;
        let Timestamped { counts, events } = &mut *state;
        events.extend(core::iter::from_fn(|| endpoint.poll_event()).map(|event| (event, None)));
        for _ in 0..BURSTS {
            let now = queue.now();
            let received = queue.receive_timestamped(&mut |packet, stamp| {
                counts.count(stamp.map_or(Timestamps::User, |stamp| stamp.source));
                let at = stamp.and_then(|it| Some(it.at.max(endpoint.submitted_at(packet.bytes)?)));
                endpoint.receive(now, packet.from, packet.bytes);
                while let Some(event) = endpoint.poll_event() {
                    // Other events may concern other requests than the packet's.
                    let is_reply = matches!(event, Event::Answered { .. } | Event::Refused { .. });
                    events.push((event, at.filter(|_| is_reply)));
                }
            });
            if received == 0 || endpoint.open() == 0 {
                break;
            }
        }
        let (now, mut ready) = (self.queue.now(), core::mem::take(&mut self.ready));
        for (event, at) in state.events.drain(..) {
            self.on_event(event, at.map_or(now, |at| at.min(now)), &mut |done| {
                ready.push_back(done)
            });
        }
        (self.ready, self.timestamped) = (ready, Some(state));
    }
}
