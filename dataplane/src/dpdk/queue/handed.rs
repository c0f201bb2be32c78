//! The ring through which a thread without a transmit queue passes its frames to the network thread.
//!
//! Each frame has its expiry time, so that O1 of `outlet.rs` also holds while the device refuses frames or is
//! unavailable. The sending thread counts a frame as sent when it enters the ring. If it expires there, the network
//! thread counts it as dropped.

use core::time::Duration;

use rtrb::{Consumer, Producer, RingBuffer};

use crate::backend::Instant;
use crate::clock::Clock;
use crate::dpdk::packet::{Burst, Mbuf};

#[derive(Debug)]
struct Waiting {
    frame: Mbuf,
    until: Instant,
}

/// The sending thread's end.
#[derive(Debug)]
pub(super) struct Handing {
    ring: Producer<Waiting>,
    clock: Clock,
    hold_for: Duration,
}

/// The network thread's end.
#[derive(Debug)]
pub(super) struct Handed {
    ring: Consumer<Waiting>,
    /// The oldest frames, and the time at which the first of them expires.
    front: Burst,
    front_until: Instant,
    pub(super) expired: u64,
}

pub(super) fn ring(clock: Clock, hold_for: Duration) -> (Handing, Handed) {
    let (producer, ring) = RingBuffer::new(super::HANDED_MAX);
    let handed = Handed { ring, front: Burst::default(), front_until: Instant::ZERO, expired: 0 };
    (Handing { ring: producer, clock, hold_for }, handed)
}

impl Handing {
    /// Takes as many frames as fit, and returns their number. Frames that have waited already keep their `until`.
    pub(super) fn offer(&mut self, burst: &mut Burst, until: Option<Instant>) -> usize {
        let until = until.unwrap_or_else(|| self.clock.now().saturating_add(self.hold_for));
        let count = self.ring.slots().min(burst.len());
        let Ok(slots) = self.ring.write_chunk_uninit(count) else { return 0 };
        let frames = core::iter::from_fn(|| burst.pop()).take(count);
        slots.fill_from_iter(frames.map(|frame| Waiting { frame, until }))
    }
}

impl Handed {
    #[inline]
    pub(super) fn has_frames(&self) -> bool {
        !self.ring.is_empty() || !self.front.is_empty()
    }

    /// Transmits until the ring is empty or `transmit` accepts no more frames.
    pub(super) fn pass_on(&mut self, now: Instant, mut transmit: impl FnMut(&mut Burst) -> usize) {
        if now > self.front_until {
            self.expired += self.front.clear() as u64;
        }
        loop {
            if self.front.is_empty() {
                self.refill(now);
            }
            if self.front.is_empty() || transmit(&mut self.front) == 0 {
                return;
            }
        }
    }

    fn refill(&mut self, now: Instant) {
        while !self.front.is_full()
            && let Ok(Waiting { frame, until }) = self.ring.pop()
        {
            if now > until {
                self.expired += 1;
                continue;
            }
            if self.front.is_empty() {
                self.front_until = until;
            }
            assert!(self.front.push(frame).is_ok(), "a burst that is not full accepts a frame");
        }
    }
}
