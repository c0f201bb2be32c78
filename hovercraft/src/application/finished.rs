//! Feedback to middleboxes about the requests that this node finished (HC10, wire.md 1.6 and 6).
//!
//! Feedback is sent once per loop iteration, not per request, because it carries a running count.
//!
//! Only the repliers report requests that bypass the log. If the last report were lost, a router slot would stay
//! occupied. So that report is retransmitted with exponential backoff, which also shows that no further request has
//! arrived. Ordered requests need none of this, because the leader recounts them.

use core::net::SocketAddr;
use core::time::Duration;

use r2p2::Instant;
use r2p2::feedback::{FEEDBACK_LEN, Feedback};

use super::Transmit;
use crate::command::AnswerTo;

/// The running counts, and the middleboxes that receive them.
#[derive(Clone, Debug, Default)]
pub(super) struct Finished {
    boxes: Vec<SocketAddr>,
    /// Requests of the log whose replier this node was.
    ordered: Account,
    /// All others.
    alone: Account,
    /// The last report about these.
    said: Option<Said>,
}

#[derive(Clone, Copy, Debug)]
struct Said {
    packet: [u8; FEEDBACK_LEN],
    /// When it is said again, and the pause after that.
    again: Instant,
    pause: Duration,
}

/// The first pause; each is twice as long as the one before.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// After the last one a silent server has been silent for a second.
const PAUSE_MAX: Duration = Duration::from_millis(512);

#[derive(Clone, Copy, Debug, Default)]
struct Account {
    count: u32,
    /// The last one, until it is told.
    last: Option<AnswerTo>,
}

impl Finished {
    pub(super) fn new(boxes: Vec<SocketAddr>) -> Self {
        Self { boxes, ..Self::default() }
    }

    /// A request left the system here, answered or not.
    #[inline]
    pub(super) fn add(&mut self, request: &AnswerTo, ordered: bool) {
        // A ReadIndex read has passed no middlebox.
        if self.boxes.is_empty() || request.is_read_index() {
            return;
        }
        let account = if ordered { &mut self.ordered } else { &mut self.alone };
        account.count = account.count.wrapping_add(1);
        account.last = Some(*request);
    }

    /// Sends new and retransmitted feedback. Returns the number of packets.
    #[inline]
    pub(super) fn tell(&mut self, now: Instant, transmit: &mut Transmit<'_>) -> u64 {
        if self.boxes.is_empty() { 0 } else { self.tell_boxes(now, transmit) }
    }

    fn tell_boxes(&mut self, now: Instant, transmit: &mut Transmit<'_>) -> u64 {
        let mut sent = 0;
        let mut say = |packet: &[u8]| {
            self.boxes.iter().for_each(|&to| transmit(to, packet, &[]));
            sent += self.boxes.len() as u64;
        };
        for (account, ordered) in [(&mut self.ordered, true), (&mut self.alone, false)] {
            let Some(last) = account.last.take() else { continue };
            let [.., high, low] = last.number.to_be_bytes();
            let id = u16::from_be_bytes([high, low]);
            let packet = Feedback::new(account.count, id, last.client, ordered).emit();
            if !ordered {
                self.said = Some(Said { packet, again: now + PAUSE_MIN, pause: 2 * PAUSE_MIN });
            }
            say(&packet);
        }
        if let Some(said) = self.said.as_mut().filter(|said| said.again <= now) {
            say(&said.packet);
            (said.again, said.pause) = (now + said.pause, 2 * said.pause);
            self.said = self.said.filter(|said| said.pause <= 2 * PAUSE_MAX);
        }
        sent
    }

    /// When [`Self::tell`] next has to retransmit.
    #[inline]
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.said.map(|said| said.again)
    }
}
