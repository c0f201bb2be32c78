//! Stale reads, which one node answers from its own state.

use dataplane::backend::{Instant, Queue};

use super::{Answer, Client, Kind, submit_error};
use crate::error::{CallError, SubmitError};

impl<Q: Queue> Client<Q> {
    /// Sends a read that one node answers from its own state, and waits for the reply.
    ///
    /// The reply reflects some prefix of the committed writes. It may miss any number of completed writes, including
    /// this client's own, and it may be older than the previous reply. Its [`Answer::index`] is 0.
    ///
    /// Stale reads go to the nodes in turn and are retried on another node. They need no leader and no majority. If
    /// [`Self::has_stale_reads`] is false, this is an ordinary [`Kind::Read`].
    ///
    /// # Errors
    ///
    /// [`CallError`]. A request that would change state is refused.
    pub fn read_stale(&mut self, body: &[u8]) -> Result<Answer, CallError> {
        self.call_with(self.timeout, |client, now| client.submit_stale_read_at(now, body, 0))
    }

    /// Like [`Self::submit`], for a [stale read](Self::read_stale).
    ///
    /// The read is sent outside the session, so it takes no place in the session's window. Its completion still names
    /// the client's current session.
    ///
    /// # Errors
    ///
    /// As [`Self::submit`].
    pub fn submit_stale_read(&mut self, body: &[u8], tag: u64) -> Result<u64, SubmitError> {
        self.follow_fork();
        self.submit_stale_read_at(self.now(), body, tag)
    }

    /// Like [`Self::submit_at`], for a [stale read](Self::read_stale).
    ///
    /// # Errors
    ///
    /// As [`Self::submit`].
    pub fn submit_stale_read_at(
        &mut self,
        now: Instant,
        body: &[u8],
        tag: u64,
    ) -> Result<u64, SubmitError> {
        // During a split an ordinary read waits for a session, so neither cluster answers it.
        if !self.has_stale_reads() || self.two_clusters().is_some() {
            return self.submit_at(now, Kind::Read, body, tag);
        }
        self.follow_fork();
        self.check_length(body)?;
        if self.session_end().is_some() {
            return self.refuse_after_end(now, tag);
        }
        let number = self.endpoint.submit_stale_read(now, body, tag).map_err(submit_error)?;
        self.keep_alive.iter_mut().for_each(|it| it.count_request());
        Ok(number)
    }

    /// Whether this client's stale reads bypass the log. Otherwise they are sent as ordinary reads.
    ///
    /// It is false in mode `unreplicated`, which has no log. It is also false for a client with a key, because nodes
    /// accept signed requests only in a session.
    #[must_use]
    pub fn has_stale_reads(&self) -> bool {
        self.is_replicated && self.endpoint.has_stale_reads()
    }
}
