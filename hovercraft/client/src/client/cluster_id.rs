//! Requests that are valid in only one cluster.

use dataplane::backend::Queue;
use r2p2::client::TwoClusters;

use super::Client;
use crate::{Answer, CallError, Kind, SubmitError};

impl<Q: Queue> Client<Q> {
    /// Like [`Self::call`], for a request that is valid only in the cluster with this [ID](Self::cluster_id). Returns
    /// `None`, and sends nothing, if another cluster has replaced that one.
    pub fn call_in(
        &mut self,
        cluster_id: u64,
        kind: Kind,
        body: &[u8],
    ) -> Option<Result<Answer, CallError>> {
        let submitted = self.submit_within(self.timeout, |client, _| {
            client.submit_in(cluster_id, kind, body, 0).transpose()
        });
        match submitted {
            Ok((number, deadline)) => Some(self.await_reply(number?, deadline)),
            Err(error) => Some(Err(error)),
        }
    }

    /// Like [`Self::submit`], with the condition of [`Self::call_in`].
    pub fn submit_in(
        &mut self,
        cluster_id: u64,
        kind: Kind,
        body: &[u8],
        tag: u64,
    ) -> Option<Result<u64, SubmitError>> {
        self.follow_fork();
        let now = self.now();
        if self.keep_alive.is_none() {
            self.endpoint.prepare_session(now);
        }
        self.cluster_id()
            .is_none_or(|id| id == cluster_id)
            .then(|| self.submit_at(now, kind, body, tag))
    }

    /// The ID of the session's cluster, or `None` without a session. A restore or an empty restart changes it.
    /// In mode `unreplicated`, only an ordered client has one.
    #[must_use]
    pub fn cluster_id(&self) -> Option<u64> {
        self.endpoint.cluster_id()
    }

    /// The evidence, while the members in cluster.ron belong to two clusters. The client then uses neither: its session
    /// ends, and calls end as [`CallError::NotSent`] until only one cluster answers.
    #[must_use]
    pub fn two_clusters(&self) -> Option<TwoClusters> {
        self.endpoint.two_clusters()
    }
}
