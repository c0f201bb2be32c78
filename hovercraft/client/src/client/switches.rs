//! Switches that make the client behave like the clients in the papers.

use dataplane::backend::Queue;

use super::Client;

impl<Q: Queue> Client<Q> {
    /// Sets whether requests may share a datagram, which is the default. With `false` each request and each retry has
    /// a datagram of its own.
    ///
    /// Call it before the first request. The nodes then also send each reply in a datagram of its own.
    pub fn set_batching(&mut self, batches: bool) {
        self.endpoint.set_batching(batches);
    }

    /// Sets whether a request is retried after a NACK for overload or for lack of a leader, which is the default.
    ///
    /// With `false` the first NACK ends the request with [`CallError::Refused`](crate::CallError::Refused), and the
    /// client does not slow down. A NACK does not prove that the request will not be executed, so
    /// [`may_have_been_executed`](crate::CallError::may_have_been_executed) is true. Lost requests are still retried.
    pub fn set_retry_refused(&mut self, retries: bool) {
        self.endpoint.set_retry_refused(retries);
    }
}
