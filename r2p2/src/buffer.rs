//! Message bodies: the application's bytes, in recycled buffers.
//!
//! A [`Body`] is immutable and cheap to clone, and clones may cross threads. The buffers belong to one thread's
//! [`Pool`]. The code that took a buffer returns its clone with [`Pool::give_back`], and the pool reuses the buffer
//! once every other clone is dropped. So nothing is allocated after warm-up, and memory is freed only on the owner's
//! thread. A body of up to [`SHORT_MAX`] bytes is stored inline and needs no buffer.
//!
//! Invariants:
//! - B1. The bytes lent never exceed the budget given to [`Pool::new`].
//! - B2. A buffer is written only while it has no other reader (`Arc::get_mut`).
//! - B3. Buffers allocated for a burst are freed after they have been idle for a while ([`Pool::trim`]).

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use crate::Instant;

mod body;

use body::Held;
pub use body::{Body, BodyMut, copy_short};

/// Sizes of buffers, in bytes; a body takes the smallest that holds it. The size of a buffer is its vector's capacity.
const CLASSES: [usize; 14] = [
    64, 256, 1_536, 4_096, 8_192, 16_384, 32_768, 65_536, 131_072, 262_144, 524_288, 1_048_576,
    2_097_152, 4_194_304,
];

/// Interval between checks for idle buffers.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Idle buffers are freed in small steps to avoid latency spikes: this many of one size, then a pause.
const FREED_AT_ONCE: usize = 32;
const FREE_EVERY: Duration = Duration::from_millis(1);

/// Number of lent buffers that one scan checks when no buffer is free.
const LOOKED_AT: usize = 32;

/// The same for late buffers.
const LATE_LOOKED_AT: usize = 2;

/// The same before a buffer is refused.
const LOOKED_AT_LAST: usize = 1_024;

/// The longest body that needs no buffer, in bytes.
pub const SHORT_MAX: usize = 30;

/// The longest body that a pool can hold, in bytes.
pub const BODY_MAX: usize = CLASSES[CLASSES.len() - 1];

/// Recycled buffers of one thread, bounded in bytes.
#[derive(Debug)]
pub struct Pool {
    free: [Vec<Arc<Vec<u8>>>; CLASSES.len()],
    /// The fewest that were free since the last look (B3).
    fewest: [usize; CLASSES.len()],
    /// To be freed before the next look, at `looked_at` and [`LOOK_EVERY`].
    unneeded: [usize; CLASSES.len()],
    looked_at: Instant,
    trim_at: Instant,
    /// Buffers that were returned while another clone existed, oldest first. Most become free in this order. A gap
    /// marks one that became free early.
    lent: VecDeque<Option<Arc<Vec<u8>>>>,
    /// Position at which the next scan for out-of-order buffers starts.
    looked_to: usize,
    /// Buffers that are still shared although a newer one has become free.
    late: VecDeque<Arc<Vec<u8>>>,
    used: usize,
    budget: usize,
}

impl Clone for Pool {
    /// Idle buffers stay with the original (B2); what both have lent is free when all clones are gone.
    fn clone(&self) -> Self {
        let (lent, late) = (self.lent.clone(), self.late.clone());
        Self { lent, late, used: self.used, ..Self::new(self.budget) }
    }
}

impl Pool {
    /// A pool that never lends more than `budget` bytes at a time. Buffers are made when first needed.
    #[must_use]
    pub fn new(budget: usize) -> Self {
        Self {
            free: core::array::from_fn(|_| Vec::new()),
            fewest: [0; CLASSES.len()],
            unneeded: [0; CLASSES.len()],
            looked_at: Instant::ZERO,
            trim_at: Instant::ZERO,
            lent: VecDeque::new(),
            looked_to: 0,
            late: VecDeque::new(),
            used: 0,
            budget,
        }
    }

    /// A buffer of `len` bytes; `None` when the budget is spent or `len` is above [`BODY_MAX`].
    #[must_use]
    pub fn take(&mut self, len: usize) -> Option<BodyMut> {
        if let Some(held) = Held::room(len) {
            return Some(BodyMut(held));
        }
        Some(BodyMut(Held::block(self.take_initialized(len)?, len)))
    }

    /// Makes a body of `bytes` without copying them, and leaves an empty vector of the same capacity in their place.
    /// That capacity must be [`Self::charge`] of their length. Otherwise, and as for [`Self::take`], it returns `None`.
    #[doc(hidden)]
    #[must_use]
    pub fn exchange(&mut self, bytes: &mut Vec<u8>) -> Option<Body> {
        let len = bytes.len();
        if len <= SHORT_MAX || bytes.capacity() != Self::charge(len) {
            return None;
        }
        let mut block = self.take_block(len)?;
        core::mem::swap(Arc::make_mut(&mut block), bytes);
        bytes.clear();
        Some(Body(Held::block(block, len)))
    }

    #[inline(always)]
    fn take_block(&mut self, len: usize) -> Option<Arc<Vec<u8>>> {
        let class = class_of(len)?;
        self.take_free(class).or_else(|| self.reclaim_or_allocate(class))
    }

    /// Like [`Self::take_block`], with at least `len` initialized bytes.
    #[inline(always)]
    fn take_initialized(&mut self, len: usize) -> Option<Arc<Vec<u8>>> {
        let block = self.take_block(len)?;
        Some(if block.len() < len { fill_up(block) } else { block })
    }

    #[inline(always)]
    fn take_free(&mut self, class: usize) -> Option<Arc<Vec<u8>>> {
        let block = self.free[class].pop()?;
        self.fewest[class] = self.fewest[class].min(self.free[class].len());
        self.used += CLASSES[class];
        Some(block)
    }

    /// Finds a buffer of a class that has no free one.
    #[inline(never)]
    fn reclaim_or_allocate(&mut self, class: usize) -> Option<Arc<Vec<u8>>> {
        self.reclaim(LOOKED_AT, LATE_LOOKED_AT);
        if self.free[class].is_empty() && self.used + self.idle() + CLASSES[class] > self.budget {
            self.reclaim(LOOKED_AT_LAST, LOOKED_AT_LAST);
        }
        if let Some(block) = self.take_free(class) {
            return Some(block);
        }
        if self.used + self.idle() + CLASSES[class] > self.budget {
            self.shed(CLASSES[class]);
        }
        if self.used + CLASSES[class] > self.budget {
            return None;
        }
        self.used += CLASSES[class];
        Some(Arc::new(vec![0; CLASSES[class]]))
    }

    /// A body with a copy of `bytes`; `None` as [`Self::take`].
    #[inline(always)]
    #[must_use]
    pub fn copy(&mut self, bytes: &[u8]) -> Option<Body> {
        if let Some(held) = Held::short(bytes) {
            return Some(Body(held));
        }
        self.copy_long(bytes)
    }

    /// Like [`Self::copy`], but writes into a body that has no buffer. Returns `false` if there is no capacity.
    #[inline(always)]
    pub fn copy_into(&mut self, empty: &mut Body, bytes: &[u8]) -> bool {
        if let Held::Here { len, bytes: room } = &mut empty.0
            && let Some(room) = room.get_mut(..bytes.len())
        {
            copy_short(room, bytes);
            *len = u8::try_from(bytes.len()).unwrap_or(0);
            return true;
        }
        self.copy_long(bytes).map(|body| *empty = body).is_some()
    }

    /// Like [`Self::copy_into`], for a body that is never returned. Its buffer is reused once the body is dropped.
    #[inline(always)]
    pub(crate) fn lend_into(&mut self, empty: &mut Body, bytes: &[u8]) -> bool {
        let is_copied = self.copy_into(empty, bytes);
        if let Held::Block { block, .. } = &empty.0 {
            self.take_home(Arc::clone(block));
        }
        is_copied
    }

    /// Like [`Self::give_back`], but in place. A body that had a buffer is empty afterwards.
    #[inline(always)]
    pub fn take_buffer(&mut self, body: &mut Body) {
        if matches!(body.0, Held::Block { .. })
            && let Held::Block { block, .. } = core::mem::take(body).0
        {
            self.put_or_watch(block);
        }
    }

    #[inline(always)]
    fn copy_long(&mut self, bytes: &[u8]) -> Option<Body> {
        self.copy_to_block(bytes).map(|block| Body(Held::block(block, bytes.len())))
    }

    /// Returns only a pointer, so that the caller builds the body in its final place.
    #[inline(never)]
    fn copy_to_block(&mut self, bytes: &[u8]) -> Option<Arc<Vec<u8>>> {
        let mut block = self.take_initialized(bytes.len())?;
        let Some(room) = Arc::get_mut(&mut block) else {
            unreachable!("B2: a free buffer is shared")
        };
        room[..bytes.len()].copy_from_slice(bytes);
        Some(block)
    }

    /// Returns a body to the pool. Its buffer is reused once all clones are dropped.
    #[inline]
    pub fn give_back(&mut self, body: Body) {
        if let Held::Block { block, .. } = body.0 {
            self.take_home(block);
        }
    }

    #[inline(never)]
    fn take_home(&mut self, block: Arc<Vec<u8>>) {
        self.put_or_watch(block);
    }

    /// Frees a buffer, or notes that it is still shared.
    #[inline(always)]
    fn put_or_watch(&mut self, block: Arc<Vec<u8>>) {
        if Arc::strong_count(&block) == 1 {
            self.put(block);
        } else {
            self.lent.push_back(Some(block));
        }
    }

    /// Takes an unfinished buffer back.
    pub fn give_back_unfinished(&mut self, body: BodyMut) {
        self.give_back(body.freeze());
    }

    /// Bytes lent, in whole buffers.
    #[inline]
    #[must_use]
    pub fn used(&self) -> usize {
        self.used
    }

    /// Bytes that may be lent at a time.
    #[must_use]
    pub fn budget(&self) -> usize {
        self.budget
    }

    /// Gradually frees half of the buffers that stayed idle between two checks. Cheap when nothing is due.
    #[inline]
    pub fn trim(&mut self, now: Instant) {
        if now >= self.trim_at {
            self.free_unneeded(now);
        }
    }

    #[cold]
    fn free_unneeded(&mut self, now: Instant) {
        if now >= self.looked_at + LOOK_EVERY {
            self.looked_at = now;
            for ((list, fewest), unneeded) in
                self.free.iter().zip(&mut self.fewest).zip(&mut self.unneeded)
            {
                *unneeded = fewest.div_ceil(2);
                *fewest = list.len();
            }
        }
        // An idle node requests no buffers, so only this scan finds those that became free.
        let lent = self.lent.len();
        self.in_order(FREED_AT_ONCE);
        let mut more = self.late_ones(FREED_AT_ONCE) || self.lent.len() < lent;
        for ((list, fewest), unneeded) in
            self.free.iter_mut().zip(&mut self.fewest).zip(&mut self.unneeded)
        {
            // Some may be needed by now.
            let freed = (*unneeded).min(*fewest).min(FREED_AT_ONCE);
            list.truncate(list.len() - freed);
            *fewest -= freed;
            *unneeded = if freed < FREED_AT_ONCE { 0 } else { *unneeded - freed };
            more |= *unneeded > 0;
        }
        self.trim_at = if more { now + FREE_EVERY } else { self.looked_at + LOOK_EVERY };
    }

    /// How much of the budget a body of `len` bytes uses. It is rounded up to a whole buffer.
    #[must_use]
    pub fn charge(len: usize) -> usize {
        if len <= SHORT_MAX {
            return 0;
        }
        CLASSES.into_iter().find(|&size| len <= size).unwrap_or(BODY_MAX)
    }

    fn idle(&self) -> usize {
        self.free.iter().zip(CLASSES).map(|(list, size)| list.len() * size).sum()
    }

    /// Reclaims buffers that have no other owner. It scans the oldest in order, then others in turn if the very oldest
    /// is still shared, and always some late ones.
    fn reclaim(&mut self, looked_at: usize, late_looked_at: usize) {
        let last = looked_at == LOOKED_AT_LAST;
        if !self.in_order(looked_at) || last {
            self.out_of_order(looked_at);
        }
        self.late_ones(late_looked_at);
    }

    /// Returns whether a late buffer was reclaimed.
    fn late_ones(&mut self, looked_at: usize) -> bool {
        let mut found = false;
        for _ in 0..looked_at.min(self.late.len()) {
            let Some(block) = self.late.pop_front() else { break };
            if Arc::strong_count(&block) == 1 {
                self.put(block);
                found = true;
            } else {
                self.late.push_back(block);
            }
        }
        found
    }

    /// Returns whether the oldest buffer was reclaimed.
    fn in_order(&mut self, looked_at: usize) -> bool {
        let mut found = false;
        for _ in 0..looked_at {
            let held = |block: &Arc<_>| Arc::strong_count(block) > 1;
            if self.lent.front().is_none_or(|oldest| oldest.as_ref().is_some_and(held)) {
                break;
            }
            if let Some(block) = self.lent.pop_front().flatten() {
                self.put(block);
                found = true;
            }
            self.looked_to = self.looked_to.saturating_sub(1);
        }
        found
    }

    /// For each buffer that became free out of order, marks the oldest as late, so that it does not block those that
    /// become free in order.
    fn out_of_order(&mut self, looked_at: usize) {
        let mut found = 0;
        for _ in 0..looked_at {
            let Some(place) = self.lent.get_mut(self.looked_to) else {
                self.looked_to = 0;
                break;
            };
            self.looked_to += 1;
            if place.as_ref().is_some_and(|block| Arc::strong_count(block) == 1) {
                let block = place.take();
                found += 1;
                if let Some(block) = block {
                    self.put(block);
                }
            }
        }
        for _ in 0..found {
            self.late.extend(self.lent.pop_front().flatten());
            self.looked_to = self.looked_to.saturating_sub(1);
        }
    }

    /// Frees idle buffers, largest first, until `wanted` bytes fit.
    fn shed(&mut self, wanted: usize) {
        let mut excess = (self.used + self.idle() + wanted).saturating_sub(self.budget);
        let lists = self.free.iter_mut().zip(&mut self.fewest).zip(CLASSES);
        for ((list, fewest), size) in lists.rev() {
            let freed = excess.div_ceil(size).min(list.len());
            list.truncate(list.len() - freed);
            *fewest = (*fewest).min(list.len());
            excess = excess.saturating_sub(freed * size);
        }
    }

    #[inline(always)]
    fn put(&mut self, block: Arc<Vec<u8>>) {
        // A body made outside (`copy_from`) has no class of ours: it was never charged.
        let size = block.capacity();
        let Some(class) = class_of(size).filter(|&class| CLASSES[class] == size) else { return };
        self.used = self.used.saturating_sub(size);
        self.free[class].push(block);
    }
}

/// The smallest class that holds `len` bytes.
#[inline(always)]
fn class_of(len: usize) -> Option<usize> {
    CLASSES.iter().position(|&size| len <= size)
}

/// Initializes the rest of a buffer that came from [`Pool::exchange`].
#[cold]
fn fill_up(mut block: Arc<Vec<u8>>) -> Arc<Vec<u8>> {
    let bytes = Arc::make_mut(&mut block);
    bytes.resize(bytes.capacity(), 0);
    block
}

#[cfg(test)]
mod tests;
