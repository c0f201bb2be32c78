//! The open streams of a machine, by ID.
//!
//! Most machines have only one or two streams, and emit an event for nearly every request. The first streams are therefore
//! owned: finding and changing one needs no tree and no atomic operation. Clones share all others.
//!
//! Invariants:
//! - O1. An ID is in at most one of the two collections. Which one is not part of the replicated state.

use std::sync::Arc;

use crate::cow_map::CowMap;
use crate::streams::Stream;

/// The number of owned streams. A clone copies up to 64 KiB of each.
const OWNED_MAX: usize = 2;

#[derive(Clone, Debug, Default)]
pub(crate) struct OpenStreams {
    owned: Vec<(u64, Stream)>,
    shared: CowMap<Arc<Stream>>,
}

impl OpenStreams {
    pub(crate) fn len(&self) -> usize {
        self.owned.len() + self.shared.len()
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Stream> {
        match self.owned.iter().find(|(owned, _)| *owned == id) {
            Some((_, stream)) => Some(stream),
            None => self.shared.get(id).map(Arc::as_ref),
        }
    }

    #[inline(always)]
    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut Stream> {
        match self.owned.iter_mut().find(|(owned, _)| *owned == id) {
            Some((_, stream)) => Some(stream),
            None => unshare(&mut self.shared, id),
        }
    }

    /// Adds a stream whose ID is not open.
    pub(crate) fn insert(&mut self, id: u64, stream: Stream) {
        assert!(self.get(id).is_none(), "O1: stream {id} is already open");
        if self.owned.len() < OWNED_MAX {
            self.owned.push((id, stream));
        } else {
            self.shared.insert(id, Arc::new(stream));
        }
    }

    pub(crate) fn remove(&mut self, id: u64) -> Option<Arc<Stream>> {
        match self.owned.iter().position(|(owned, _)| *owned == id) {
            Some(at) => Some(Arc::new(self.owned.swap_remove(at).1)),
            None => self.shared.remove(id),
        }
    }

    /// All streams, with the highest ID first.
    pub(crate) fn into_descending(mut self) -> Vec<(u64, Arc<Stream>)> {
        for (id, stream) in self.owned {
            self.shared.insert(id, Arc::new(stream));
        }
        self.shared.sorted_by(|&(id, _)| core::cmp::Reverse(id))
    }
}

#[inline(never)]
fn unshare(shared: &mut CowMap<Arc<Stream>>, id: u64) -> Option<&mut Stream> {
    shared.get_mut(id).map(Arc::make_mut)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StreamOptions;

    #[test]
    fn o1_owned_and_shared_streams_form_one_map() {
        let mut open = OpenStreams::default();
        let stream = |generation| Stream::new(StreamOptions::newest(100), generation, 1, 0);
        for id in [5, 1, 7, 3] {
            open.insert(id, stream(id));
        }
        let before = open.clone();
        assert_eq!([5, 7, 7].map(|id| open.remove(id).is_some()), [true, true, false]);
        open.insert(4, stream(4));
        for id in [1, 3, 4] {
            open.get_mut(id).unwrap().generation += 10;
        }
        assert_eq!((open.len(), open.owned.len()), (3, OWNED_MAX));
        let generations = |open: OpenStreams| -> Vec<_> {
            open.into_descending().iter().map(|(_, stream)| stream.generation).collect()
        };
        assert_eq!(generations(open), [14, 13, 11]);
        assert_eq!(generations(before), [7, 5, 3, 1]);
    }
}
