//! The checksums by which states are compared, between members and between two executions of a log.

use core::hash::Hasher as _;

use r2p2::service::Snapshot;
use siphasher::sip::SipHasher13;

/// The checksums of one snapshot.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Checksums {
    /// It depends on the order of the bytes, and equals `r2p2::service::snapshot_hash`.
    pub hash: u64,
    /// It ignores their order.
    pub letters: u64,
    pub bytes: u64,
}

impl Checksums {
    pub fn new(hash: u64, letters: u64, bytes: u64) -> Self {
        Self { hash, letters, bytes }
    }

    /// Reads the whole snapshot, or the service's digest of it.
    pub fn of(mut snapshot: Box<dyn Snapshot>) -> Self {
        snapshot.only_compared();
        Self::of_bytes(&mut *snapshot)
    }

    /// Reads the snapshot as it is.
    pub(crate) fn of_bytes(snapshot: &mut dyn Snapshot) -> Self {
        let (mut counted, mut buffer) = (Counted::new(snapshot), [0; 4_096]);
        while counted.read(&mut buffer) > 0 {}
        counted.checksums()
    }
}

/// Counts, sums and hashes the bytes that are read from a snapshot.
pub(crate) struct Counted<'a> {
    snapshot: &'a mut dyn Snapshot,
    hasher: SipHasher13,
    letters: u64,
    bytes: u64,
}

impl<'a> Counted<'a> {
    pub(crate) fn new(snapshot: &'a mut dyn Snapshot) -> Self {
        Self { snapshot, hasher: SipHasher13::new(), letters: 0, bytes: 0 }
    }

    pub(crate) fn checksums(&self) -> Checksums {
        Checksums::new(self.hasher.finish(), self.letters, self.bytes)
    }
}

/// A pseudo-random weight for each byte value. The sum of the weights does not depend on the order of the bytes.
const BYTE_WEIGHTS: [u64; 256] = {
    let (mut letters, mut place, mut state) = ([0; 256], 0, 0_u64);
    while place < letters.len() {
        letters[place] = hovercraft_splitmix::next(&mut state);
        place += 1;
    }
    letters
};

impl Snapshot for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        let len = self.snapshot.read(buffer);
        let letters = buffer[..len].iter().map(|&byte| BYTE_WEIGHTS[usize::from(byte)]);
        self.letters = letters.fold(self.letters, u64::wrapping_add);
        self.hasher.write(&buffer[..len]);
        self.bytes += len as u64;
        len
    }
}

#[cfg(test)]
mod tests {
    use r2p2::service::SnapshotBytes;

    use super::*;

    #[test]
    fn the_hash_is_the_one_that_earlier_releases_compare() {
        let snapshot = || SnapshotBytes::new(b"state".repeat(2_000));
        let expected = r2p2::service::snapshot_hash(&mut snapshot());
        assert_eq!(Checksums::of(Box::new(snapshot())).hash, expected);
    }

    #[test]
    fn the_same_bytes_in_another_order_differ_only_in_their_hash() {
        let [one, other, third] = [b"a=1,b=2", b"b=2,a=1", b"a=1,b=3"]
            .map(|bytes| Checksums::of(Box::new(SnapshotBytes::new(bytes.to_vec()))));
        assert!(
            one.hash != other.hash && one.letters == other.letters && one.letters != third.letters
        );
    }
}
