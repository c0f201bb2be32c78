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
        let next = self.open.get(STREAM).and_then(|stream| stream.get(stream.first_after(index)));
        let after = next.filter(|event| event.key == KEY).and_then(|it| it.body.try_into().ok());
        after.is_some_and(|after| u64::from_be_bytes(after) < index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_indexes_inside_a_range_are_skipped() {
        let mut streams = Streams::default();
        streams.skip_indexes(3, 6);
        streams.skip_indexes(8, 10);
        assert_eq!((0..12).filter(|&it| streams.is_skipped(it)).collect::<Vec<_>>(), [4, 5, 9]);
    }
}
