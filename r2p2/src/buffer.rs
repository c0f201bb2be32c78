//! Bodies: the application bytes of a message, in buffers that are recycled.
//!
//! A [`Body`] is immutable and cheap to clone; clones may cross threads. The buffers belong to the [`Pool`] of one
//! thread: whoever took a buffer gives its last-but-one clone back with [`Pool::give_back`], and the pool uses it again
//! once every other clone is gone. So a warm path allocates nothing, and memory is freed on the owner's thread only.
//! A body of up to [`SHORT_MAX`] bytes has them in itself, and takes no buffer.
//!
//! Invariants:
//! - B1. The bytes lent never exceed the budget given to [`Pool::new`].
//! - B2. A buffer is written only while nobody else can read it (`Arc::get_mut`).
//! - B3. What was made for a burst is not kept for good: buffers that nobody needed for a while are freed ([`Pool::trim`]).

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use crate::Instant;

mod body;

use body::Held;
pub use body::{Body, BodyMut, copy_short};

/// Sizes of buffers, in bytes; a body takes the smallest that holds it.
const CLASSES: [usize; 14] = [
    64, 256, 1_536, 4_096, 8_192, 16_384, 32_768, 65_536, 131_072, 262_144, 524_288, 1_048_576,
    2_097_152, 4_194_304,
];

/// How often idle buffers are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// What is not needed is freed a few at a time, that nobody waits: so many buffers of a size, then a pause.
const FREED_AT_ONCE: usize = 32;
const FREE_EVERY: Duration = Duration::from_millis(1);

/// Lent buffers looked at in one order, each time that none is free.
const LOOKED_AT: usize = 32;

/// Of those that are late.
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
    /// Given back while another clone lived, oldest first, with gaps where one came home before its turn. Most come home
    /// in this order.
    lent: VecDeque<Option<Arc<Vec<u8>>>>,
    /// Place among them at which to look next for such a one.
    looked_to: usize,
    /// Older than one that has come home.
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
        let class = CLASSES.iter().position(|&size| len <= size)?;
        if self.free[class].is_empty() {
            self.reclaim(LOOKED_AT, LATE_LOOKED_AT);
        }
        if self.free[class].is_empty() && self.used + self.idle() + CLASSES[class] > self.budget {
            self.reclaim(LOOKED_AT_LAST, LOOKED_AT_LAST);
        }
        if let Some(block) = self.free[class].pop() {
            self.fewest[class] = self.fewest[class].min(self.free[class].len());
            self.used += CLASSES[class];
            return Some(BodyMut(Held::block(block, len)));
        }
        if self.used + self.idle() + CLASSES[class] > self.budget {
            self.shed(CLASSES[class]);
        }
        if self.used + CLASSES[class] > self.budget {
            return None;
        }
        self.used += CLASSES[class];
        Some(BodyMut(Held::block(Arc::new(vec![0; CLASSES[class]]), len)))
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

    /// [`Self::copy`] in place of a body without a buffer; false when there is no room.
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

    /// [`Self::copy_into`] a body that nobody gives back: its buffer is used again once it is gone.
    #[inline(always)]
    pub(crate) fn lend_into(&mut self, empty: &mut Body, bytes: &[u8]) -> bool {
        let is_copied = self.copy_into(empty, bytes);
        if let Held::Block { block, .. } = &empty.0 {
            self.take_home(Arc::clone(block));
        }
        is_copied
    }

    /// [`Self::give_back`] of a body where it stands; one that had a buffer is empty then.
    #[inline(always)]
    pub fn take_buffer(&mut self, body: &mut Body) {
        if matches!(body.0, Held::Block { .. }) {
            self.give_back(core::mem::take(body));
        }
    }

    #[inline(never)]
    fn copy_long(&mut self, bytes: &[u8]) -> Option<Body> {
        let mut body = self.take(bytes.len())?;
        body.as_mut_slice().copy_from_slice(bytes);
        Some(body.freeze())
    }

    /// Takes a body back. Clones may live on; the buffer is used again when they are gone.
    #[inline]
    pub fn give_back(&mut self, body: Body) {
        if let Held::Block { block, .. } = body.0 {
            self.take_home(block);
        }
    }

    #[inline(never)]
    fn take_home(&mut self, block: Arc<Vec<u8>>) {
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

    /// Frees, step by step, half of the buffers that nobody needed between two looks. Cheap when there is nothing to do yet.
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
        // An idle node asks for no buffer: what came home is found here only.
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

    /// What a body of `len` bytes takes of the budget: a whole buffer.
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

    /// Takes home what nobody else holds any more: the oldest in their order; when the very oldest is still held, others
    /// in turn; and in any case some late ones.
    fn reclaim(&mut self, looked_at: usize, late_looked_at: usize) {
        let last = looked_at == LOOKED_AT_LAST;
        if !self.in_order(looked_at) || last {
            self.out_of_order(looked_at);
        }
        self.late_ones(late_looked_at);
    }

    /// Whether some late one had come home.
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

    /// Whether the oldest had come home.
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

    /// For each that has come home before its turn, the oldest is late: it shall not stand before those that come home in
    /// order again.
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

    /// Frees idle buffers, the longest first, until others have room for `wanted` bytes.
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

    fn put(&mut self, block: Arc<Vec<u8>>) {
        // A body made outside (`copy_from`) has no class of ours: it was never charged.
        let Some(class) = CLASSES.iter().position(|&size| size == block.len()) else { return };
        self.used = self.used.saturating_sub(CLASSES[class]);
        self.free[class].push(block);
    }
}

#[cfg(test)]
mod tests;
