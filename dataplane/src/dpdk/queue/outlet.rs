//! Passes one thread's frames to the device, and keeps those that it does not accept yet.
//!
//! A NIC reclaims its transmit descriptors in groups. With long frames, a full ring therefore refuses all frames for
//! tens of microseconds. The thread continues its work in the meantime.
//!
//! Invariants:
//! - O1. Frames leave in order. No frame is offered after it has waited longer than `hold_for` (HC3c, HC8).
//! - O2. A flush terminates. It waits only if the backlog is full, and then at most [`TRIES`] times without progress.

use core::time::Duration;
use std::collections::VecDeque;
use std::thread;

use super::handed::Handing;
use crate::backend::Instant;
use crate::dpdk::packet::{BURST, Burst, Mbuf};
use crate::dpdk::port::TxQueue;

/// The capacity of a backlog. So many full frames take 125 µs at 25 Gbit/s.
pub(super) const BACKLOG_MAX: usize = 8 * BURST;

/// The retries when a device accepts nothing. They give a NIC a few microseconds to drain, or a few time slices to a
/// ring's consumer on the same CPU.
const TRIES: u32 = 16;

/// The retries before the thread starts to yield between attempts.
const TRIES_SPINNING: u32 = 8;

/// Where frames go.
#[derive(Debug)]
pub(super) enum Outlet {
    /// The thread's own queue on the device.
    Device(TxQueue),
    /// A ring to the network thread, because the device has too few queues.
    Handed(Handing),
}

/// The frames that an outlet has not accepted yet.
#[derive(Debug)]
pub(super) struct Backlog {
    /// The oldest frames, and the time at which the first of them expires. It is empty only if `rest` is.
    front: Burst,
    front_until: Instant,
    /// The other frames, each with its expiry time.
    rest: VecDeque<(Instant, Mbuf)>,
    hold_for: Duration,
    /// The frames that have entered the backlog.
    pub(super) deferred: u64,
    /// The frames that left it for the outlet, and those that expired or did not fit.
    pub(super) sent: u64,
    pub(super) dropped: u64,
}

impl Outlet {
    /// Offers a burst once, and returns how many frames were accepted. The others stay in the burst.
    #[inline]
    pub(super) fn offer(&mut self, burst: &mut Burst) -> usize {
        match self {
            Self::Device(queue) => queue.transmit(burst),
            Self::Handed(ring) => ring.offer(burst, None),
        }
    }

    /// Offers a burst with bounded retries. Returns whether all of it was accepted.
    pub(super) fn insist(&mut self, burst: &mut Burst) -> bool {
        persist(|| (self.offer(burst) > 0, burst.is_empty()))
    }
}

impl Backlog {
    pub(super) fn new(hold_for: Duration) -> Self {
        Self {
            front: Burst::default(),
            front_until: Instant::ZERO,
            rest: VecDeque::with_capacity(BACKLOG_MAX - BURST),
            hold_for,
            deferred: 0,
            sent: 0,
            dropped: 0,
        }
    }

    pub(super) fn hold_for(&self) -> Duration {
        self.hold_for
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.front.is_empty()
    }

    /// Takes all frames of a burst. Drops those for which no room becomes free (O2).
    #[cold]
    pub(super) fn keep(
        &mut self,
        now: &dyn Fn() -> Instant,
        outlet: &mut Outlet,
        burst: &mut Burst,
    ) {
        let until = now().saturating_add(self.hold_for);
        persist(|| {
            while self.rest.len() < BACKLOG_MAX - BURST
                && let Some(frame) = burst.pop()
            {
                self.rest.push_back((until, frame));
                self.deferred += 1;
            }
            (self.retry(now(), outlet), burst.is_empty())
        });
        self.dropped += burst.clear() as u64;
    }

    /// Offers the frames until the outlet refuses one. Returns whether any frame has left the backlog.
    pub(super) fn retry(&mut self, now: Instant, outlet: &mut Outlet) -> bool {
        let before = self.sent + self.dropped;
        while self.refill() {
            if now > self.front_until {
                self.dropped += self.front.clear() as u64;
                continue;
            }
            self.sent += match outlet {
                Outlet::Device(queue) => queue.transmit(&mut self.front),
                Outlet::Handed(ring) => ring.offer(&mut self.front, Some(self.front_until)),
            } as u64;
            if !self.front.is_empty() {
                break;
            }
        }
        self.sent + self.dropped > before
    }

    /// Offers the frames with bounded retries, before the queue closes.
    pub(super) fn finish(&mut self, now: &dyn Fn() -> Instant, outlet: &mut Outlet) {
        persist(|| (self.retry(now(), outlet), self.is_empty()));
    }

    /// Moves the next frames to an empty `front`. Returns whether it has any.
    fn refill(&mut self) -> bool {
        if let Some(&(until, _)) = self.rest.front().filter(|_| self.front.is_empty()) {
            self.front_until = until;
            for (_, frame) in self.rest.drain(..BURST.min(self.rest.len())) {
                assert!(self.front.push(frame).is_ok(), "an empty burst takes so many");
            }
        }
        !self.front.is_empty()
    }
}

/// Repeats an attempt, which returns whether it made progress and whether it is done (O2). Returns the latter.
fn persist(mut attempt: impl FnMut() -> (bool, bool)) -> bool {
    let mut tries = 0;
    loop {
        let (progressed, is_done) = attempt();
        tries = if progressed { 0 } else { tries + 1 };
        if is_done || tries > TRIES {
            return is_done;
        }
        if tries > TRIES_SPINNING {
            thread::yield_now();
        }
    }
}
