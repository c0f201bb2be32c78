//! The log indexes that restores have skipped. A listener that starts at one of them has seen another history.
//!
//! Each range is an event of a reserved stream, so that earlier releases can read the snapshots. The event's index is the
//! end of the range. Its body is the index before the range, as 8 bytes in big endian.

use crate::streams::{StreamOptions, Streams};

const STREAM: u64 = u64::MAX;
const KEY: &[u8] = b"hovercraft skipped indexes";
/// Enough for a thousand restores.
const CAPACITY: u64 = 64 << 10;

impl Streams {
    /// Records that this log has no entries above `after` and up to `last`, and commits that.
    pub fn skip_indexes(&mut self, after: u64, last: u64) {
        // After an earlier restore, the stream is already open.
        let _ = self.open(STREAM, StreamOptions::newest(CAPACITY));
        let _ = self.emit(STREAM, last, KEY, &[&after.to_be_bytes()]);
        self.commit();
    }

    /// Whether only another history can have reached this index. The end of a range is where this one continues.
    pub(crate) fn is_skipped(&self, index: u64) -> bool {
        self.last_up_to(index) < index
    }

    /// This index, or the one before its range if it was skipped.
    pub(crate) fn last_up_to(&self, index: u64) -> u64 {
        let next = self.open.get(STREAM).and_then(|stream| stream.get(stream.first_after(index)));
        let after = next.filter(|event| event.key == KEY).and_then(|it| it.body.try_into().ok());
        after.map_or(index, |after| index.min(u64::from_be_bytes(after)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{End, Record};
    use crate::{Feed, Listen, Mirror, Start};

    #[test]
    fn only_the_indexes_inside_a_range_are_skipped() {
        let mut streams = Streams::default();
        streams.skip_indexes(3, 6);
        streams.skip_indexes(8, 10);
        assert_eq!((0..12).filter(|&it| streams.is_skipped(it)).collect::<Vec<_>>(), [4, 5, 9]);
    }

    #[test]
    fn f3_a_cursor_gets_no_events_of_another_history() {
        let state = |events: &[u64]| {
            let mut streams = Streams::default();
            streams.open(1, StreamOptions::newest(1_000)).unwrap();
            events.iter().for_each(|&index| _ = streams.emit(1, index, b"", &[]).unwrap());
            streams.commit();
            streams
        };
        let (old, mut new) = (state(&[2, 4, 5]), state(&[2, 7, 8]));
        new.skip_indexes(3, 6);
        // The index of the first event after the second one of `origin`, or the end of the feed.
        let next = |origin: &Streams, mirror: &Mirror| {
            let listen = Listen::stream(1).start(Start::After(origin.events(9, 1)[1].cursor));
            let mut out = Vec::new();
            Feed::new(listen, 9, None).unwrap().fill(mirror, 1_000, &mut out);
            let mut bytes = &out[..];
            core::iter::from_fn(|| Record::take(&mut bytes)).find_map(|record| match record {
                Record::Event { index, .. } => Some(Ok(index)),
                Record::End(end, _) => Some(Err(end)),
                _ => None,
            })
        };
        let (behind, restored) = (old.mirror(5), new.mirror(8));
        assert_eq!([next(&old, &behind), next(&new, &restored)], [Some(Ok(5)), Some(Ok(8))]);
        assert_eq!([next(&old, &restored), next(&new, &behind)], [Some(Err(End::Closed)), None]);
    }
}
