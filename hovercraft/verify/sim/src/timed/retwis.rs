//! The transactions of Retwis that add a user. The simulated service has no keys, so this module decides on aborts.
//!
//! It takes the order of the replies for the order of the log. That holds while the leader sends all replies.

use std::collections::BTreeMap;

use crate::random::Random;

/// The bytes of the request and of the reply, as with `lancet --workload retwis-add-user`.
pub(super) const READ: (usize, usize) = (32, 77);
pub(super) const COMMIT: (usize, usize) = (182, 17);

const KEYS: u32 = 100_000;
const ZIPF: f64 = 0.75;

/// The keys of a transaction by popularity, and the revision at which it read the first one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transaction {
    keys: [usize; 3],
    revision: u64,
}

/// The state of all keys.
#[derive(Debug, Default)]
pub(super) struct Keys {
    /// The cumulative Zipf weights. They are computed on first use.
    weights: Vec<f64>,
    revisions: BTreeMap<usize, u64>,
}

impl Keys {
    /// Draws the keys of a transaction whose read has just been answered.
    pub(super) fn read(&mut self, random: &mut Random) -> Transaction {
        if self.weights.is_empty() {
            let mut sum = 0.0;
            self.weights.extend((1..=KEYS).map(|rank| {
                sum += f64::from(rank).powf(-ZIPF);
                sum
            }));
        }
        let total = self.weights.last().copied().unwrap_or_default();
        let mut keys = [(); 3].map(|()| {
            let drawn = random.fraction() * total;
            self.weights.partition_point(|&weight| weight < drawn)
        });
        keys.sort_unstable();
        Transaction { keys, revision: self.revision(keys[0]) }
    }

    /// Applies a transaction if the key that it read is unchanged. Returns whether it did.
    pub(super) fn commit(&mut self, transaction: &Transaction) -> bool {
        let is_valid = self.revision(transaction.keys[0]) == transaction.revision;
        for key in transaction.keys.into_iter().filter(|_| is_valid) {
            *self.revisions.entry(key).or_default() += 1;
        }
        is_valid
    }

    fn revision(&self, key: usize) -> u64 {
        self.revisions.get(&key).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_overlapping_transactions_abort() {
        let (mut keys, mut random) = (Keys::default(), Random::new(1));
        let mut aborts = |open: usize| {
            let mut aborts = 0;
            for _ in 0..3_200 / open {
                let batch: Vec<_> = (0..open).map(|_| keys.read(&mut random)).collect();
                aborts += batch.iter().filter(|it| !keys.commit(it)).count();
            }
            aborts
        };
        assert_eq!(aborts(1), 0);
        assert!((100..400).contains(&aborts(32)));
    }
}
