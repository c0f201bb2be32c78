//! The fast path: fewer steps for the common case, over the same data as the general path.
//!
//! Intake stores a new request without building a message (`intake/admission.rs`). Replication handles its common
//! messages without the general parser (`replication/fast_path.rs`).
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
