//! The proxy's own jobs, and the messages for the proxy itself. Both belong to the client [`PROXY_ITSELF`].

use std::collections::VecDeque;
use std::mem;

use redis_machine::resp::{self, Value};
use redis_machine::wire::{INTERNAL, PROXY_ITSELF};

use crate::conversation::{Conversation, Phase};

/// What the cluster has sent to the proxy itself.
#[derive(Debug)]
pub(crate) enum Received {
    /// The reply to a step with this topic.
    Reply(&'static str, Value),
    /// The words of a message. The first is its topic.
    Message(Vec<Value>),
}

/// Steps are executed in the order of their sending, and each has one reply.
#[derive(Debug)]
pub(crate) struct Control {
    pub(crate) conversation: Conversation,
    /// The steps of the next job, and whether one of them writes.
    steps: Vec<u8>,
    writes: bool,
    /// The topics of all steps without a reply.
    topics: VecDeque<&'static str>,
}

impl Control {
    pub(crate) fn new() -> Self {
        let mut conversation = Conversation::new(PROXY_ITSELF);
        // The first byte then tells messages from replies.
        conversation.resp3 = true;
        Self { conversation, steps: Vec::new(), writes: false, topics: VecDeque::new() }
    }

    /// Sends an internal step. The cluster must have rules 3.
    pub(crate) fn send(&mut self, topic: &'static str, words: &[impl AsRef<[u8]>], writes: bool) {
        self.steps.push(INTERNAL);
        self.send_command(topic, words, writes);
    }

    /// Sends an ordinary command.
    pub(crate) fn send_command(
        &mut self,
        topic: &'static str,
        words: &[impl AsRef<[u8]>],
        writes: bool,
    ) {
        resp::put_strings(&mut self.steps, words);
        self.writes |= writes;
        self.topics.push_back(topic);
    }

    /// Whether a step with this topic has no reply yet.
    pub(crate) fn awaits(&self, topic: &str) -> bool {
        self.topics.contains(&topic)
    }

    /// Starts the next job, unless one is in flight.
    pub(crate) fn advance(&mut self) {
        if self.conversation.phase == Phase::Idle && !self.steps.is_empty() {
            self.conversation.submit(mem::take(&mut self.steps), mem::take(&mut self.writes));
        }
    }

    pub(crate) fn take_received(&mut self) -> Vec<Received> {
        let output = mem::take(&mut self.conversation.output);
        let mut rest = &output[..];
        let values = core::iter::from_fn(|| Value::take(&mut rest));
        values
            .filter_map(|value| match value {
                Value::Many(b'>', words) => Some(Received::Message(words)),
                reply => Some(Received::Reply(self.topics.pop_front()?, reply)),
            })
            .collect()
    }
}
