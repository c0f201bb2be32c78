//! The checksums by which states are compared, between members and between two executions of a log.

use r2p2::service::{Snapshot, snapshot_hash};

/// The checksums of one snapshot.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Checksums {
    /// It depends on the order of the bytes.
    pub hash: u64,
    /// It ignores their order.
    pub letters: u64,
    pub bytes: u64,
}

impl Checksums {
    pub fn new(hash: u64, letters: u64, bytes: u64) -> Self {
        Self { hash, letters, bytes }
    }

    /// Reads the whole snapshot.
    pub fn of(mut snapshot: Box<dyn Snapshot>) -> Self {
        let mut counted = Counted::new(&mut *snapshot);
        let hash = snapshot_hash(&mut counted);
        Self { hash, letters: counted.sum.letters, bytes: counted.sum.bytes }
    }
}

/// The part of [`Checksums`] that ignores the order of the bytes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Sum {
    pub(crate) letters: u64,
    pub(crate) bytes: u64,
}

impl Sum {
    /// Reads the whole snapshot, in the form that can be restored.
    pub(crate) fn of(snapshot: &mut dyn Snapshot) -> Self {
        let (mut counted, mut buffer) = (Counted::new(snapshot), [0; 4_096]);
        while counted.read(&mut buffer) > 0 {}
        counted.sum
    }
}

/// Counts and sums the bytes that are read from a snapshot.
pub(crate) struct Counted<'a> {
    snapshot: &'a mut dyn Snapshot,
    pub(crate) sum: Sum,
}

impl<'a> Counted<'a> {
    pub(crate) fn new(snapshot: &'a mut dyn Snapshot) -> Self {
        Self { snapshot, sum: Sum::default() }
    }
}

/// A pseudo-random weight for each byte value. The sum of the weights does not depend on the order of the bytes.
const BYTE_WEIGHTS: [u64; 256] = {
    let (mut letters, mut place, mut state) = ([0; 256], 0, 0_u64);
    while place < letters.len() {
        // SplitMix64.
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        letters[place] = mixed ^ (mixed >> 31);
        place += 1;
    }
    letters
};

impl Snapshot for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        let len = self.snapshot.read(buffer);
        let letters = buffer[..len].iter().map(|&byte| BYTE_WEIGHTS[usize::from(byte)]);
        self.sum.letters = letters.fold(self.sum.letters, u64::wrapping_add);
        self.sum.bytes += len as u64;
        len
    }

    fn only_compared(&mut self) {
        self.snapshot.only_compared();
    }
}

#[cfg(test)]
mod tests {
    use r2p2::service::SnapshotBytes;

    use super::*;

    #[test]
    fn the_same_bytes_in_another_order_differ_only_in_their_hash() {
        let [one, other, third] = [b"a=1,b=2", b"b=2,a=1", b"a=1,b=3"]
            .map(|bytes| Checksums::of(Box::new(SnapshotBytes::new(bytes.to_vec()))));
        assert!(
            one.hash != other.hash && one.letters == other.letters && one.letters != third.letters
        );
    }
}
