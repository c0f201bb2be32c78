//! A service whose requests say what they cost, and whose state is a given number of bytes.

use core::time::Duration;

use r2p2::service::{
    ChangesState, Context, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes,
};

/// The front of a request. The rest is padding.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    /// No two requests have the same.
    pub(super) tag: u64,
    pub(super) service_time: Duration,
    pub(super) reply_bytes: usize,
}

impl Request {
    pub(super) fn encode(&self, len: usize) -> Vec<u8> {
        let nanos = u64::try_from(self.service_time.as_nanos()).unwrap_or(u64::MAX);
        let mut bytes = [self.tag, nanos, self.reply_bytes as u64].map(u64::to_be_bytes).concat();
        bytes.resize(len.max(bytes.len()), 0);
        bytes
    }

    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let [tag, nanos, reply] = bytes.as_chunks().0.first_chunk()?.map(u64::from_be_bytes);
        Some(Self {
            tag,
            service_time: Duration::from_nanos(nanos),
            reply_bytes: usize::try_from(reply).ok()?,
        })
    }
}

/// The tags of the requests that any node has executed. Tags count from 0.
#[derive(Debug, Default)]
pub(super) struct Executed(Vec<bool>);

impl Executed {
    pub(super) fn insert(&mut self, tag: u64) {
        self.0.resize(self.0.len().max(place_of(tag) + 1), false);
        self.0[place_of(tag)] = true;
    }

    pub(super) fn contains(&self, tag: u64) -> bool {
        self.0.get(place_of(tag)) == Some(&true)
    }
}

pub(super) fn place_of(tag: u64) -> usize {
    usize::try_from(tag).expect("a tag counts requests that are in memory")
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Ballast(pub(super) usize);

impl Service for Ballast {
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        self.query(context, request, reply).unwrap_or(Outcome::Failed)
    }

    fn query(
        &self,
        _: &Context,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        reply.fill(0, Request::parse(request).map_or(0, |request| request.reply_bytes));
        Ok(Outcome::Done)
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new(vec![0; self.0]))
    }

    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let mut block = vec![0; 1 << 16];
        self.0 =
            core::iter::repeat_with(|| snapshot.read(&mut block)).take_while(|&len| len > 0).sum();
        Ok(())
    }
}
