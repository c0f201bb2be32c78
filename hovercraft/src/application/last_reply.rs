//! The buffer that the service writes its replies into.
//!
//! A long reply is not copied out of it. The whole buffer becomes a pooled [`Body`], which the retry cache and the paced
//! packets share, and an idle buffer of the pool takes its place. That needs a buffer of the reply's size class, so the
//! buffer follows the longest recent replies. Shorter ones in between are copied, once.

use r2p2::buffer::{Body, Pool};
use r2p2::service::Reply;

/// A reply of up to this many bytes is copied as fast as its buffer is exchanged.
const COPIED_MAX: usize = 1_536;

/// The buffer shrinks after so many long replies in a row were too short for it. A longer reply then reallocates it.
const SHRINKS_AFTER: u32 = 256;

/// The reply of the last command.
#[derive(Clone, Debug)]
pub(super) struct LastReply {
    buffer: Vec<u8>,
    /// The reply, if it is no longer in `buffer`.
    shared: Option<Body>,
    /// The number of long replies since one has fitted the buffer, and the largest size class among them.
    misfits: (u32, usize),
}

impl LastReply {
    pub(super) fn new() -> Self {
        // The first long reply sets the size.
        Self { buffer: Vec::with_capacity(64 << 10), shared: None, misfits: (SHRINKS_AFTER, 0) }
    }

    /// Begins a reply of at most `limit` bytes.
    #[inline]
    pub(super) fn begin(&mut self, limit: usize) -> Reply<'_> {
        if self.shared.is_some() {
            self.shared = None;
        }
        Reply::new(&mut self.buffer, limit)
    }

    /// Makes a copy of `bytes` the reply.
    pub(super) fn set(&mut self, bytes: &[u8]) {
        self.begin(bytes.len()).write(bytes);
    }

    /// Makes `body` the reply.
    pub(super) fn set_shared(&mut self, body: Body) {
        self.shared = Some(body);
    }

    /// The reply that the service has just written.
    #[inline]
    pub(super) fn written(&self) -> &[u8] {
        debug_assert!(self.shared.is_none(), "the reply is still in the buffer");
        &self.buffer
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        self.shared.as_deref().unwrap_or(&self.buffer)
    }

    /// The reply as a body that the caller need not return. `copied` counts the bytes that this copies.
    pub(super) fn share(&mut self, pool: &mut Pool, copied: &mut u64) -> Option<Body> {
        if self.shared.is_none() {
            let body = self.move_to(pool, copied)?;
            pool.give_back(body);
        }
        self.shared.clone()
    }

    /// Moves a reply that the service has just written into `pool`. The caller must return the body to that pool.
    pub(super) fn move_to(&mut self, pool: &mut Pool, copied: &mut u64) -> Option<Body> {
        let is_long = self.buffer.len() > COPIED_MAX;
        self.shared = is_long.then(|| pool.exchange(&mut self.buffer)).flatten();
        if self.shared.is_some() {
            self.misfits = (0, 0);
        } else {
            self.shared = Some(pool.copy(&self.buffer)?);
            *copied += self.buffer.len() as u64;
            if is_long {
                self.note_misfit();
            }
        }
        self.shared.clone()
    }

    fn note_misfit(&mut self) {
        let (count, size) =
            (self.misfits.0 + 1, self.misfits.1.max(Pool::charge(self.buffer.len())));
        let has_grown = self.buffer.capacity() != Pool::charge(self.buffer.capacity());
        self.misfits = (count, size);
        if has_grown || count >= SHRINKS_AFTER {
            (self.buffer, self.misfits) = (Vec::with_capacity(size), (0, 0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffer_follows_the_longest_recent_replies() {
        let (mut last, mut pool) = (LastReply::new(), Pool::new(1 << 20));
        let mut copies = |lens: &[usize], rounds: u8| {
            let mut count = 0;
            for (round, &len) in (0..rounds).flat_map(|it| lens.iter().map(move |len| (it, len))) {
                let mut copied = 0;
                last.begin(len).fill(round, len);
                let body = last.share(&mut pool, &mut copied).unwrap();
                assert!(*body == vec![round; len] && *body == *last.bytes());
                count += copied / len as u64;
            }
            count
        };
        assert_eq!(copies(&[6_000], 100), 1);
        assert_eq!(copies(&[6_000, 20_000], 200), 200, "only the longer ones fit");
        assert_eq!(copies(&[6_000, 3_000], 200), 256 + 72);
        assert_eq!(copies(&[1_500], 100), 100);
    }
}
