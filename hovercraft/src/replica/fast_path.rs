//! The usual request: one packet in a session, new, and nothing in its way.
//!
//! It ends where any other does, waiting in the store, with the same counters and the same trace, by fewer steps: `client.rs` makes of a
//! packet a message, of that a request, and asks the tables at a stamp. Here one look at each table shows that none of this matters.
//! It is ordered and handed over by the run: what is the same for a burst is looked at once.
//!
//! Invariants:
//! - U1. Whoever is not usual has changed nothing that the long way would not: that takes it as if it had just come.
//! - U2. A replica that takes every request by `client.rs` ([`Replica::take_no_short_way`]) sends the same packets and has the same
//!   protocol state after every burst; the simulator holds both beside each other.

use super::Replica;

impl Replica {
    /// Every request goes the long way from now on (U2).
    pub fn take_no_short_way(&mut self) {
        self.fast_path = false;
    }
}
