//! The recent values of a service's output hash, so that members can be compared at an index that they have passed
//! (design HC26a).

use std::collections::VecDeque;

use hovercraft::application::Application;
use r2p2::service::Service;
use raft_core::ids::LogIndex;

/// The number of changes that are kept. They must outlast the delay of the leader's request.
const CHANGES_MAX: usize = 1 << 16;

/// Each index at which the hash changed, with the new hash, oldest first. Empty if the service has no output hash.
#[derive(Debug, Default)]
pub(super) struct OutputHashes(VecDeque<(LogIndex, u64)>);

impl OutputHashes {
    /// Forgets all earlier values, because the state at `index` did not follow from them.
    pub(super) fn restart(&mut self, index: LogIndex, hash: Option<u64>) {
        let Some(hash) = hash else { return };
        self.0.clear();
        self.0.reserve_exact(CHANGES_MAX);
        self.0.push_back((index, hash));
    }

    /// Notes the hash after a command, if the service has one.
    #[inline]
    pub(super) fn follow<S: Service + 'static>(&mut self, application: &mut Application<S>) {
        if !self.0.is_empty()
            && let Some(hash) = application.output_hash()
        {
            self.record(application.started(), hash);
        }
    }

    /// Notes the hash after a command of the entry at `index`. It does not allocate.
    #[inline]
    fn record(&mut self, index: LogIndex, hash: u64) {
        if self.0.back().is_some_and(|&(_, last)| last != hash) {
            if self.0.len() == CHANGES_MAX {
                self.0.pop_front();
            }
            self.0.push_back((index, hash));
        }
    }

    /// The hash after the entry at `index`, which must be applied. `None` if it is no longer known.
    pub(super) fn at(&self, index: LogIndex) -> Option<u64> {
        let later = self.0.partition_point(|&(changed, _)| changed <= index);
        Some(self.0[later.checked_sub(1)?].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_at_an_index_is_that_after_its_last_command() {
        let (mut hashes, index) = (OutputHashes::default(), LogIndex::from_wire);
        hashes.restart(index(5), Some(50));
        for (at, hash) in [(6, 50), (7, 70), (7, 71), (9, 90)] {
            hashes.record(index(at), hash);
        }
        let known = [4, 5, 6, 7, 8, 9, 10].map(|at| hashes.at(index(at)));
        assert_eq!(known, [None, Some(50), Some(50), Some(71), Some(71), Some(90), Some(90)]);
        hashes.restart(index(12), Some(1));
        assert_eq!([11, 12].map(|at| hashes.at(index(at))), [None, Some(1)]);
        let capacity = hashes.0.capacity();
        (13..).take(CHANGES_MAX).for_each(|at| hashes.record(index(at), at));
        assert_eq!([12, 13].map(|at| hashes.at(index(at))), [None, Some(13)]);
        assert_eq!(hashes.0.capacity(), capacity);
    }
}
