//! Skips reads of sockets that are known to be empty.
//!
//! An event loop that sleeps in [`Queue::wait`](crate::backend::Queue::wait) reads each socket after each wait, and
//! repeats that until an iteration finds nothing. Under light load, most of these reads return nothing. Two kinds can
//! be skipped: the wait has shown which sockets are empty, and a short burst has emptied its socket.
//!
//! Invariants:
//! - E1. A socket is skipped only after it was seen empty, and at most twice. A loop that never waits never skips a
//!   read.
//! - E2. If packets arrive while the loop handles a short burst, reads after short bursts resume until one finds
//!   nothing.

use core::time::Duration;

/// A wait that is shorter than this did not sleep, so the packet had already arrived.
const AT_ONCE: Duration = Duration::from_micros(4);

/// The known state of one socket.
#[derive(Debug, Default)]
pub(super) struct Expect {
    /// The number of reads that remain to be skipped.
    passes: u8,
    /// The loop has just slept, and has not read this socket since.
    after_wait: bool,
    /// The last read was a short burst.
    emptied: bool,
    /// Packets arrive faster than the loop iterates (E2).
    hot: bool,
}

impl Expect {
    /// Whether to read the socket now.
    pub(super) fn asks(&mut self) -> bool {
        let asks = self.passes == 0;
        self.passes = self.passes.saturating_sub(1);
        asks
    }

    /// Records a wait that an event ended after `length`. `readable` states whether this socket was ready.
    pub(super) fn waited(&mut self, length: Duration, readable: bool) {
        if readable && self.emptied {
            self.hot = length < AT_ONCE;
        }
        // Skip the iteration that handles the event, and the one that finds nothing more.
        self.passes = if readable { 0 } else { 2 };
        self.after_wait = readable;
    }

    /// Records a read that returned nothing.
    pub(super) fn was_empty(&mut self) {
        if self.emptied {
            self.hot = false;
        }
        (self.after_wait, self.emptied) = (false, false);
    }

    /// Records a read that returned packets. `short` means fewer than were requested.
    pub(super) fn gave(&mut self, short: bool) {
        if short && self.after_wait && !self.hot {
            self.passes = 1;
        }
        (self.after_wait, self.emptied) = (false, short);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_millis(1);
    const SHORT: Duration = Duration::from_micros(1);

    fn asked(expect: &mut Expect, times: usize) -> Vec<bool> {
        (0..times).map(|_| expect.asks()).collect()
    }

    #[test]
    fn e1_who_does_not_wait_asks_always() {
        let mut expect = Expect::default();
        for _ in 0..5 {
            assert!(expect.asks());
            expect.gave(true);
            assert!(expect.asks());
            expect.was_empty();
        }
    }

    #[test]
    fn e1_what_the_wait_saw_empty_is_passed_over_twice() {
        let mut expect = Expect::default();
        expect.waited(LONG, false);
        assert_eq!(asked(&mut expect, 4), [false, false, true, true]);
    }

    #[test]
    fn e1_what_a_short_burst_emptied_is_passed_over_once() {
        let mut expect = Expect::default();
        expect.waited(LONG, true);
        assert!(expect.asks());
        expect.gave(true);
        assert_eq!(asked(&mut expect, 3), [false, true, true]);
        expect.waited(LONG, true);
        assert!(expect.asks());
        expect.gave(false);
        assert!(expect.asks(), "a full burst has emptied nothing");
    }

    #[test]
    fn e2_where_packets_come_meanwhile_the_socket_is_asked_again() {
        let mut expect = Expect::default();
        expect.waited(LONG, true);
        expect.gave(true);
        // The next wait returned at once.
        assert!(!expect.asks());
        expect.waited(SHORT, true);
        expect.gave(true);
        assert!(expect.asks());
        expect.gave(true);
        assert!(expect.asks());
        expect.was_empty();
        // The socket is no longer hot.
        expect.waited(LONG, true);
        expect.gave(true);
        assert!(!expect.asks());
    }
}
