//! Applied bodies that are retained for lagging nodes, oldest first (design HC1d).

use r2p2::buffer::Pool;
use raft_core::ids::LogIndex;

use super::Store;

impl Store {
    /// Releases the retained bodies up to `up_to`, which every member has acknowledged (HC1d).
    pub fn release(&mut self, up_to: LogIndex, pool: &mut Pool) {
        while let Some(&(index, at)) = self.kept.front() {
            if index > up_to {
                return;
            }
            self.kept.pop_front();
            self.let_go_if_kept(index, at, pool);
        }
    }

    /// Evicts the oldest retained body. Returns `false` if there is none.
    #[inline(never)]
    pub fn evict_kept(&mut self, pool: &mut Pool) -> bool {
        while let Some((index, at)) = self.kept.pop_front() {
            if self.let_go_if_kept(index, at, pool) {
                self.counters.kept_evicted += 1;
                return true;
            }
        }
        false
    }

    /// A body that was named again and again, by repeated reads, stands in the list as often: those places go when it
    /// is full.
    #[inline(always)]
    pub(super) fn keep(&mut self, index: LogIndex, at: u32) {
        if self.kept.len() >= 2 * self.slots.len() {
            self.sift_kept();
        }
        self.kept.push_back((index, at));
    }

    #[cold]
    fn sift_kept(&mut self) {
        let slots = &self.slots;
        self.kept.retain(|&(index, at)| slots[at as usize].is_kept_at(index));
    }

    /// The slot may have been used again since it was kept under `index`: then it stays.
    #[inline(always)]
    fn let_go_if_kept(&mut self, index: LogIndex, at: u32, pool: &mut Pool) -> bool {
        let kept = self.slots[at as usize].is_kept_at(index);
        if kept {
            self.let_go(at, pool);
        }
        kept
    }
}
