//! A queue of small values in a ring, between two cursors.
//!
//! Unlike a `VecDeque`, it removes any number of values by moving a cursor, and lets the caller read and write runs of
//! them as slices. The ring doubles when it is full, so its owner must bound the length.

/// The values from the cursor `head` up to the cursor `tail`.
#[derive(Clone, Debug)]
pub(crate) struct Fifo<T> {
    /// The length is a power of two. A cursor's place is its value modulo the length.
    ring: Box<[T]>,
    head: usize,
    tail: usize,
}

/// Adds a limited number of values to a [`Fifo`].
pub(crate) struct Writer<'a, T> {
    places: core::slice::IterMut<'a, T>,
    tail: &'a mut usize,
}

impl<T> Writer<'_, T> {
    /// The number of values that it can still add.
    #[inline(always)]
    pub(crate) fn capacity(&self) -> usize {
        self.places.len()
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, value: T) {
        let Some(place) = self.places.next() else {
            unreachable!("the caller checks the capacity")
        };
        *place = value;
        *self.tail = self.tail.wrapping_add(1);
    }
}

impl<T: Copy + Default> Fifo<T> {
    pub(crate) fn with_capacity(capacity: usize) -> Self {
        Self { ring: vec![T::default(); capacity.next_power_of_two()].into(), head: 0, tail: 0 }
    }

    #[inline(always)]
    pub(crate) fn len(&self) -> usize {
        self.tail.wrapping_sub(self.head)
    }

    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.head == self.tail
    }

    #[cfg(test)]
    pub(crate) fn capacity(&self) -> usize {
        self.ring.len()
    }

    /// The value at `offset` from the front.
    #[inline(always)]
    pub(crate) fn get(&self, offset: usize) -> Option<&T> {
        (offset < self.len()).then(|| &self.ring[self.place(self.head.wrapping_add(offset))])
    }

    #[inline(always)]
    pub(crate) fn get_mut(&mut self, offset: usize) -> Option<&mut T> {
        let place = self.place(self.head.wrapping_add(offset));
        (offset < self.len()).then(|| &mut self.ring[place])
    }

    #[inline(always)]
    pub(crate) fn back(&self) -> Option<&T> {
        self.get(self.len().wrapping_sub(1))
    }

    #[inline(always)]
    pub(crate) fn back_mut(&mut self) -> Option<&mut T> {
        self.get_mut(self.len().wrapping_sub(1))
    }

    /// The values from `offset` on, up to the end of the queue or of the ring. It is empty only if there are none.
    #[inline(always)]
    pub(crate) fn run(&self, offset: usize) -> &[T] {
        let rest = &self.ring[self.place(self.head.wrapping_add(offset))..];
        &rest[..rest.len().min(self.len().saturating_sub(offset))]
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        let older = self.run(0);
        older.iter().chain(self.run(older.len()))
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, value: T) {
        if self.len() == self.ring.len() {
            self.grow();
        }
        self.ring[self.place(self.tail)] = value;
        self.tail = self.tail.wrapping_add(1);
    }

    /// At least one free place behind the last value. [`Self::advance`] adds those that the caller has written.
    #[inline(always)]
    pub(crate) fn free_run(&mut self) -> &mut [T] {
        if self.len() == self.ring.len() {
            self.grow();
        }
        let (place, free) = (self.place(self.tail), self.ring.len().wrapping_sub(self.len()));
        let rest = &mut self.ring[place..];
        let len = rest.len().min(free);
        &mut rest[..len]
    }

    /// Adds values in the places of [`Self::free_run`], one at a time.
    #[inline(always)]
    pub(crate) fn writer(&mut self) -> Writer<'_, T> {
        let (len, place) = (self.free_run().len(), self.place(self.tail));
        Writer { places: self.ring[place..][..len].iter_mut(), tail: &mut self.tail }
    }

    /// Adds the first `count` values of [`Self::free_run`].
    #[inline(always)]
    pub(crate) fn advance(&mut self, count: usize) {
        self.tail = self.tail.wrapping_add(count);
        assert!(self.len() <= self.ring.len(), "the tail does not pass the head");
    }

    /// Removes the first `count` values.
    #[inline(always)]
    pub(crate) fn skip(&mut self, count: usize) {
        assert!(count <= self.len(), "the head does not pass the tail");
        self.head = self.head.wrapping_add(count);
        if self.is_empty() {
            self.clear();
        }
    }

    #[inline(always)]
    pub(crate) fn pop_front(&mut self) -> Option<T> {
        let value = *self.get(0)?;
        self.skip(1);
        Some(value)
    }

    pub(crate) fn pop_back(&mut self) -> Option<T> {
        let value = *self.back()?;
        self.tail = self.tail.wrapping_sub(1);
        Some(value)
    }

    /// Removes all values. The queue restarts at the front of the ring, which is in the CPU's cache.
    #[inline(always)]
    pub(crate) fn clear(&mut self) {
        (self.head, self.tail) = (0, 0);
    }

    #[inline(always)]
    fn place(&self, cursor: usize) -> usize {
        cursor & self.ring.len().wrapping_sub(1)
    }

    #[cold]
    fn grow(&mut self) {
        let mut ring = Vec::with_capacity(2 * self.ring.len());
        ring.extend(self.iter());
        (self.head, self.tail) = (0, ring.len());
        ring.resize(2 * self.ring.len(), T::default());
        self.ring = ring.into();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    #[test]
    fn it_behaves_like_a_deque_across_wraps_and_growth() {
        let (mut fifo, mut model) = (Fifo::with_capacity(2), VecDeque::new());
        let mut random = 1_u64;
        for value in 0..20_000_u64 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let count = usize::try_from(random >> 62).unwrap();
            match (random >> 33) % 6 {
                0 => {
                    fifo.push(value);
                    model.push_back(value);
                }
                2 => {
                    let free = fifo.free_run();
                    let count = count.clamp(1, free.len());
                    free[..count].fill(value);
                    fifo.advance(count);
                    model.extend(core::iter::repeat_n(value, count));
                }
                3 => {
                    fifo.skip(count.min(model.len()));
                    model.drain(..count.min(model.len()));
                }
                4 => assert_eq!(fifo.pop_front(), model.pop_front()),
                5 => assert_eq!(fifo.pop_back(), model.pop_back()),
                _ => {
                    fifo.writer().push(value);
                    model.push_back(value);
                }
            }
            assert!(fifo.iter().eq(&model));
            assert_eq!((fifo.get(count), fifo.back()), (model.get(count), model.back()));
            assert_eq!(fifo.run(count).first(), model.get(count));
        }
        assert!(fifo.capacity() > 8);
    }
}
