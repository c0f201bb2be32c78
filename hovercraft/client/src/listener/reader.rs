//! Reads at or after a log index, from a member or an observer.

use core::net::SocketAddr;
use core::time::Duration;

use hovercraft_streams::wire::{Operation, READ_MAX, Record};
use r2p2::buffer::Body;
use r2p2::service::Outcome;

use super::link::Link;
use super::{ListenError, Sources};
use crate::builder::ClientBuilder;
use crate::client::Answer;

/// Sends reads that one member or observer answers from its own state, over TCP. They need no leader and no session.
///
/// Its reads never go back in time, even when it moves to another node. If the cluster is bootstrapped again, they
/// fail with [`ListenError::OtherCluster`]. Create a new reader then.
#[derive(Debug)]
pub struct Reader {
    link: Link,
    timeout: Duration,
    /// The cluster and the log index of the last reply.
    seen: (u64, u64),
    members: Vec<SocketAddr>,
}

impl ClientBuilder {
    /// Creates a reader, which connects at its first read.
    ///
    /// # Errors
    ///
    /// [`ListenError::Setup`].
    pub fn reader(&self, sources: &Sources) -> Result<Reader, ListenError> {
        let link = Link::new(self, sources)?;
        Ok(Reader { link, timeout: self.request_timeout, seen: (0, 0), members: Vec::new() })
    }
}

impl Reader {
    /// Answers a read-only request of up to 64 KiB from a state that includes the log up to `index`. The index of a
    /// write's reply gives read-your-writes. [`Answer::index`] is the index of the state, and the service sees no caller.
    ///
    /// # Errors
    ///
    /// [`ListenError::Unavailable`] if no node has reached the index in time, or another [`ListenError`].
    pub fn read_at_least(&mut self, index: u64, request: &[u8]) -> Result<Answer, ListenError> {
        if request.len() > READ_MAX {
            let len = request.len();
            let text = format!("the request has {len} bytes, but the limit is {READ_MAX}");
            return Err(ListenError::Setup(text));
        }
        let read = Operation::Read { index: index.max(self.seen.1), body: request.to_vec() };
        self.ask(&read).inspect(|answer| self.seen.1 = answer.index)
    }

    /// Asks a member for the admin addresses of the voters, without the learners. They can be a few seconds old, or
    /// older if that member is cut off.
    ///
    /// # Errors
    ///
    /// [`ListenError::Unsupported`] from observers and from release 0.2.0, or another [`ListenError`].
    pub fn voters(&mut self) -> Result<Vec<SocketAddr>, ListenError> {
        let flags = self.ask(&Operation::Voters)?.body;
        let members = self.members.iter().zip(flags.iter());
        Ok(members.filter(|&(_, &flag)| flag == 1).map(|(&admin, _)| admin).collect())
    }

    /// The admin addresses of the members, according to the node that answered last.
    #[must_use]
    pub fn members(&self) -> &[SocketAddr] {
        &self.members
    }

    fn ask(&mut self, operation: &Operation) -> Result<Answer, ListenError> {
        self.link.restart();
        self.link.request(self.seen.0, operation.clone());
        self.wait_for_reply(operation).inspect_err(|_| self.link.disconnect())
    }

    fn wait_for_reply(&mut self, operation: &Operation) -> Result<Answer, ListenError> {
        loop {
            let (mut cluster, mut reply) = (0, None);
            self.link.turn(|record| match *record {
                Record::Accepted { cluster: id, ref members } => {
                    cluster = id;
                    self.members.clone_from(members);
                }
                Record::Reply { index, is_failed, body } => {
                    let outcome = if is_failed { Outcome::Failed } else { Outcome::Done };
                    reply = Some((index, outcome, Body::copy_from(body)));
                }
                _ => {}
            })?;
            if let Some(((index, outcome, body), from)) = reply.zip(self.link.node()) {
                self.seen.0 = cluster;
                return Ok(Answer { body, index, outcome, from });
            }
            self.link.check_outage(self.timeout)?;
            if self.link.needs_request() {
                self.link.request(self.seen.0, operation.clone());
            }
            self.link.wait(self.link.timeout(self.timeout));
        }
    }
}
