//! The application half's part of the output scheduler: it counts long replies, and stops at a limit (design HC20e).

use r2p2::Instant;
use r2p2::service::Service;

use super::{Application, Transmit};

impl<S: Service + 'static> Application<S> {
    /// The total bytes of the replies above 512 bytes that were sent. Pass each new value to
    /// [`Replica::set_link_bytes`](crate::replica::Replica::set_link_bytes).
    #[inline]
    #[must_use]
    pub fn link_bytes(&self) -> u64 {
        self.link_bytes
    }

    /// The last value given to [`Self::set_link_limit`]. There is no limit by default.
    #[inline]
    #[must_use]
    pub fn link_limit(&self) -> u64 {
        self.link_limit
    }

    /// Sets the value of [`Replica::link_limit`](crate::replica::Replica::link_limit), and sends the packets that it
    /// allows. `heard_us` as in [`Self::handle_command`].
    pub fn set_link_limit(
        &mut self,
        now: Instant,
        heard_us: u64,
        limit: u64,
        transmit: &mut Transmit<'_>,
    ) {
        self.link_limit = limit;
        self.tick(now, heard_us, transmit);
    }

    /// Whether the limit is reached. Further commands should then wait, because their replies would.
    #[inline]
    #[must_use]
    pub fn waits_for_link(&self) -> bool {
        self.link_bytes >= self.link_limit
    }
}
