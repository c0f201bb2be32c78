//! The fast path: fewer steps for the common case, over the same data as the general path.
//!
//! Intake, ordering, replication and dispatch each have a `fast_path.rs`. The common request is a new, single-packet
//! request of a session. The general path parses the packet, reassembles a request, and looks it up in the tables at a
//! timestamp. The fast path shows with one check per table that none of this is needed. The request ends up in the body
//! store with the same counters and the same trace. Ordering and dispatch then work on runs of requests, and check only
//! once what is the same for a whole burst.
//!
//! Invariants:
//! - U1. If the fast path declines an input, the general path can process it from the start with the same result.
//! - U2. A replica without the fast path ([`Replica::take_no_short_way`]) sends the same packets, and has the same
//!   protocol state after every burst. The simulator runs both side by side.

use super::Replica;

impl Replica {
    /// Disables the fast path, so that every input takes the general path. The results are the same (U2).
    pub fn take_no_short_way(&mut self) {
        self.fast_path = false;
    }
}
