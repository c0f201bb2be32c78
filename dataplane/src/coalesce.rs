//! Packets to one address leave together, several in a datagram, where they are taken so (docs/internals/wire.md 8).
//!
//! A wrapper around any back end, for those who serve and those who ask them; whoever counts packets on their way, as a switch does, has none
//! and is never sent any. What is ready at a flush shares datagrams; nothing waits for more.
//!
//! ```no_run
//! use dataplane::backend::Queue;
//! use dataplane::coalesce::Coalescing;
//! use dataplane::udp::{Udp, UdpConfig};
//!
//! # fn main() -> Result<(), dataplane::error::BackendError> {
//! let server = "10.0.0.1:8000".parse().unwrap();
//! let mut queue = Coalescing::new(Udp::open(UdpConfig::new("10.0.0.9:0".parse().unwrap()))?);
//! queue.ask(queue.now(), None, &[server]); // in each turn
//! queue.send(server, &[0xCC, 32], b"one");
//! queue.send(server, &[0xCC, 32], b"and one more, in the same datagram once the server said that it takes it");
//! queue.flush();
//! # Ok(())
//! # }
//! ```
//!
//! Invariants:
//! - S1. Packets share a datagram only to addresses that said that they take it, in a datagram as long as any of these: what a path does not
//!   carry is not believed of it. To a group they do when each member said so.
//! - S2. Only the owner of an address can say so for it: he repeats a number that was sent there.
//! - S3. What published R2P2 programs may get leaves alone; so does what is long.
//! - S4. No letter is answered by a longer one, and nobody is asked more often than ten times a second.

use core::net::SocketAddr;
use core::time::Duration;

use crate::backend::{Arrival, ArrivedAt, BackendCounters, Instant, Queue};
use crate::heard::Heard;
use crate::pieces::is_published;

mod letters;
mod shared;

use letters::{Letter, Letters};
use shared::{PACKET_MIN, Shared, is_shared, packets};

/// The longest datagram that packets share, and the shortest that has to arrive before they do.
const DATAGRAM_MAX: usize = 1_200;

/// Two of them fit together.
const SHORT_MAX: usize = DATAGRAM_MAX / 2 - 4;

/// Addresses to which datagrams are being filled at a time.
const FILLING: usize = 8;

/// Letters that one burst answers, at most.
const LETTERS_MAX: usize = 32;

/// Seconds after which somebody is asked again, and after which what he said counts no more.
const ASK_AGAIN: u64 = 20;
const FORGET: u64 = 60;

/// Between two looks at who answered, while somebody has not, and otherwise.
const LOOK_SOON: Duration = Duration::from_millis(5);
const LOOK_LATER: Duration = Duration::from_secs(1);

/// Between the first question and the second. It doubles, up to [`ASK_AGAIN`].
const ASK_SOON: Duration = Duration::from_millis(100);

/// See the module.
#[derive(Debug)]
pub struct Coalescing<Q> {
    queue: Q,
    /// Who takes several packets in a datagram.
    takes: Heard,
    letters: Letters,
    /// The letters of a burst.
    came: Vec<(SocketAddr, Letter)>,
    filling: Box<[Shared; FILLING]>,
    /// How many of them have something in them.
    filled: usize,
    /// Which leaves first when all of them have.
    turn: usize,
    /// The time, once somebody was to be looked up since the last flush.
    now: Option<Instant>,
    asking: Asking,
    /// Packets handed up.
    received: u64,
    /// Packets that shared a datagram with one before them.
    more_received: u64,
    more_sent: u64,
}

/// The datagrams in which these packets to one address leave where they share them: for those who play a recorded client.
#[must_use]
pub fn datagrams<'a>(packets: impl Iterator<Item = &'a [u8]>) -> Vec<Vec<u8>> {
    let (mut shared, mut datagrams) = (Shared::NEW, Vec::new());
    let mut leave = |shared: &mut Shared| {
        datagrams.extend(shared.take().map(|(_, bytes, _)| bytes.to_vec()));
    };
    for packet in packets {
        if packet.len() > SHORT_MAX {
            leave(&mut shared);
        }
        if shared.is_empty() || !shared.put(packet, &[]) {
            leave(&mut shared);
            shared.begin(shared.to(), packet, &[]);
        }
    }
    leave(&mut shared);
    datagrams
}

/// When somebody is asked, and when the answers are looked at.
#[derive(Clone, Copy, Debug, Default)]
struct Asking {
    look_at: Instant,
    ask_at: Instant,
    in_vain: u32,
}

impl<Q: Queue> Coalescing<Q> {
    /// Around a back end.
    #[must_use]
    pub fn new(queue: Q) -> Self {
        Self::with(queue, Heard::new())
    }

    /// Around another thread's queue that sends from the same address.
    #[must_use]
    pub fn sibling<P: Queue>(&self, queue: P) -> Coalescing<P> {
        Coalescing::with(queue, self.takes.clone())
    }

    fn with(queue: Q, takes: Heard) -> Self {
        Self {
            queue,
            takes,
            letters: Letters::new(),
            came: Vec::with_capacity(LETTERS_MAX),
            filling: Box::new([const { Shared::NEW }; FILLING]),
            filled: 0,
            turn: 0,
            now: None,
            asking: Asking::default(),
            received: 0,
            more_received: 0,
            more_sent: 0,
        }
    }

    /// The back end.
    pub fn inner(&self) -> &Q {
        &self.queue
    }

    /// Asks `members` now and then whether they take several packets in a datagram; what goes to them, and to their `group`, leaves so from when
    /// they said that they do. For those who have many packets to send, in each turn: it looks at the clock, and mostly does nothing.
    #[inline]
    pub fn ask(&mut self, now: Instant, group: Option<SocketAddr>, members: &[SocketAddr]) {
        if now >= self.asking.look_at {
            self.look(now, group, members);
        }
    }

    #[cold]
    fn look(&mut self, now: Instant, group: Option<SocketAddr>, members: &[SocketAddr]) {
        let takes = |member: &SocketAddr| {
            let SocketAddr::V4(member) = member else { return None };
            self.takes.of(now, *member).filter(|(takes, age)| *takes && *age < FORGET)
        };
        let all = !members.is_empty() && members.iter().all(|member| takes(member).is_some());
        let is_due = |member| takes(member).is_none_or(|(_, age)| age >= ASK_AGAIN);
        if let Some(SocketAddr::V4(group)) = group {
            self.takes.set(now, group, all);
        }
        let asking = &mut self.asking;
        asking.look_at = now + if all { LOOK_LATER } else { LOOK_SOON };
        if !members.iter().any(is_due) {
            asking.in_vain = 0;
        } else if now >= asking.ask_at {
            let pause = ASK_SOON.saturating_mul(1 << asking.in_vain.min(8));
            asking.ask_at = now + pause.min(Duration::from_secs(ASK_AGAIN));
            asking.in_vain += 1;
            for &member in members {
                self.queue.send(member, self.letters.question(member), &[]);
            }
            self.queue.flush();
        }
    }

    /// Sends a packet by itself, whoever takes more: one that was lost before, maybe for the company that it was in.
    pub fn send_alone(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        self.queue.send_all(to, head, tail)
    }

    /// Whether a packet may have company (S1, S3).
    #[inline]
    fn may_share(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        let SocketAddr::V4(to) = to else { return false };
        let fits = (PACKET_MIN..=SHORT_MAX).contains(&(head.len() + tail.len()));
        if !fits || is_published(head) {
            return false;
        }
        let now = *self.now.get_or_insert_with(|| self.queue.now());
        self.takes.of(now, to).is_some_and(|(takes, age)| takes && age < FORGET)
    }

    /// Puts a packet to the others that go there.
    fn fill(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        let begun = self.filling[..self.filled].iter().position(|shared| shared.to() == to);
        let place = match begun {
            Some(place) => place,
            None if self.filled < FILLING => {
                self.filled += 1;
                self.filled - 1
            }
            None => {
                self.turn = (self.turn + 1) % FILLING;
                self.turn
            }
        };
        if begun.is_none() || !self.filling[place].put(head, tail) {
            self.leave(place);
            self.filling[place].begin(to, head, tail);
        }
        true
    }

    /// Gives a datagram to the back end, if there is something in it.
    fn leave(&mut self, place: usize) {
        if let Some((to, bytes, count)) = self.filling[place].take() {
            self.more_sent += count - 1;
            self.queue.send(to, bytes, &[]);
        }
    }

    /// Answers the letters of a burst.
    #[cold]
    fn answer(&mut self) {
        while let Some((from, letter)) = self.came.pop() {
            let (said, answer) = self.letters.take(from, letter);
            if let (true, SocketAddr::V4(from)) = (said, from) {
                self.takes.set(self.queue.now(), from, true);
                self.asking.look_at = Instant::ZERO;
            }
            if let Some(answer) = answer {
                self.queue.send(from, answer, &[]);
            }
        }
        self.queue.flush();
    }
}

impl<Q: Queue> Queue for Coalescing<Q> {
    fn now(&self) -> Instant {
        self.queue.now()
    }

    fn receive(&mut self, take: &mut dyn FnMut(Arrival<'_>)) -> usize {
        self.receive_each(|arrival| take(*arrival))
    }

    #[inline]
    fn receive_each(&mut self, mut take: impl FnMut(&Arrival<'_>)) -> usize {
        let Self { queue, came, more_received, .. } = self;
        let mut handed_up = 0;
        queue.receive(&mut |mut arrival| {
            if !is_shared(arrival.bytes) {
                handed_up += 1;
                return take(&arrival);
            }
            let letter = Letter::parse(arrival.bytes).filter(|_| arrival.to == ArrivedAt::Own);
            if let Some(letter) = letter {
                if came.len() < LETTERS_MAX {
                    came.push((arrival.from, letter));
                }
                return;
            }
            let mut count = 0;
            for bytes in packets(arrival.bytes) {
                count += 1;
                arrival.bytes = bytes;
                take(&arrival);
            }
            if count == 0 {
                // Nonsense, for whoever counts it.
                count = 1;
                take(&arrival);
            }
            *more_received += count as u64 - 1;
            handed_up += count;
        });
        if !self.came.is_empty() {
            self.answer();
        }
        self.received += handed_up as u64;
        handed_up
    }

    #[inline]
    fn send(&mut self, to: SocketAddr, head: &[u8], tail: &[u8]) -> bool {
        if self.may_share(to, head, tail) {
            self.fill(to, head, tail)
        } else {
            self.queue.send(to, head, tail)
        }
    }

    #[inline]
    fn send_all(&mut self, to: &[SocketAddr], head: &[u8], tail: &[u8]) -> usize {
        if to.iter().all(|&to| self.may_share(to, head, tail)) {
            to.iter().filter(|&&to| self.fill(to, head, tail)).count()
        } else {
            self.queue.send_all(to, head, tail)
        }
    }

    fn flush(&mut self) {
        for place in 0..self.filled {
            self.leave(place);
        }
        (self.filled, self.now) = (0, None);
        self.queue.flush();
    }

    fn wait(&mut self, for_at_most: Duration) {
        self.queue.wait(for_at_most);
    }

    fn stamp_arrivals(&mut self) {
        self.queue.stamp_arrivals();
    }

    /// Of packets that were lost with their datagram one is counted.
    fn counters(&self) -> BackendCounters {
        let mut counters = self.queue.counters();
        counters.received = self.received;
        counters.sent += self.more_sent;
        counters
    }

    fn details(&self, tell: &mut dyn FnMut(&'static str, u64)) {
        tell("coalesced_received", self.more_received);
        tell("coalesced_sent", self.more_sent);
        self.queue.details(tell);
    }
}

#[cfg(test)]
mod tests;
