//! A paged, copy-on-write array that a snapshot can share.
//!
//! Sharing takes one step per page and moves no element. A page is copied when it is written while a snapshot still
//! holds it, at most once per page and snapshot. Writing to an unshared page does not touch a reference count, unlike
//! `Arc::make_mut`.

use std::sync::Arc;

/// An array of elements, `N` to a page.
#[derive(Clone, Debug)]
pub(crate) struct Pages<T, const N: usize> {
    /// All full but the last one in use; behind that may be empty ones, whose memory is reserved.
    pages: Vec<Page<T>>,
    len: usize,
}

#[derive(Clone, Debug)]
struct Page<T> {
    /// Empty while they are shared: the check of a place's bounds is the look at that, too.
    own: Vec<T>,
    shared: Option<Arc<Vec<T>>>,
}

impl<T: Clone, const N: usize> Pages<T, N> {
    /// With memory for `capacity` elements, which the system gives when they are first written.
    pub(crate) fn with_capacity(capacity: usize) -> Self {
        let page = |at: usize| Page::new(Vec::with_capacity((capacity - at).min(N)));
        Self { pages: (0..capacity).step_by(N).map(page).collect(), len: 0 }
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The element at `place`, below the length.
    #[inline(always)]
    pub(crate) fn get(&self, place: usize) -> &T {
        let page = &self.pages[place / N];
        page.own.get(place % N).unwrap_or_else(|| {
            core::hint::cold_path();
            &page.elements()[place % N]
        })
    }

    /// The same, to write to.
    #[inline(always)]
    pub(crate) fn at(&mut self, place: usize) -> &mut T {
        let page = &mut self.pages[place / N];
        if place % N < page.own.len() {
            &mut page.own[place % N]
        } else {
            &mut page.own(N)[place % N]
        }
    }

    pub(crate) fn push(&mut self, element: T) {
        if self.len / N == self.pages.len() {
            self.pages.push(Page::new(Vec::with_capacity(N)));
        }
        self.pages[self.len / N].own(N).push(element);
        self.len += 1;
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.pages.iter().flat_map(Page::elements)
    }

    /// All of it as it is now, for another thread.
    pub(crate) fn share(&mut self) -> Self {
        let used = self.len.div_ceil(N);
        let pages = self.pages[..used].iter_mut().map(Page::share);
        Self { pages: pages.collect(), len: self.len }
    }
}

impl<T: Clone> Page<T> {
    fn new(own: Vec<T>) -> Self {
        Self { own, shared: None }
    }

    fn elements(&self) -> &Vec<T> {
        self.shared.as_deref().unwrap_or(&self.own)
    }

    /// Takes the elements back, or copies them if a snapshot still reads them.
    #[cold]
    fn own(&mut self, len_max: usize) -> &mut Vec<T> {
        if let Some(shared) = self.shared.take() {
            self.own = Arc::try_unwrap(shared).unwrap_or_else(|shared| {
                let mut own = Vec::with_capacity(len_max);
                own.extend_from_slice(&shared);
                own
            });
        }
        &mut self.own
    }

    fn share(&mut self) -> Self {
        self.shared.get_or_insert_with(|| Arc::new(core::mem::take(&mut self.own)));
        self.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Against plain vectors: writes go on, every snapshot stays as it was.
    #[test]
    fn what_was_shared_stays_as_it_was() {
        let mut pages: Pages<u32, 4> = Pages::with_capacity(10);
        let (mut model, mut shared) = (Vec::new(), Vec::new());
        let mut random = 1u64;
        for step in 0..4_000_u32 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let draw = usize::try_from(random >> 33).unwrap();
            if model.len() < 4 || (model.len() < 50 && draw % 5 == 0) {
                pages.push(step);
                model.push(step);
            } else {
                *pages.at(draw % model.len()) = step;
                let place = draw % model.len();
                model[place] = step;
            }
            if draw % 7 == 0 {
                shared.push((pages.share(), model.clone()));
            }
            if draw % 11 == 0 && !shared.is_empty() {
                shared.remove(draw % shared.len());
            }
            assert!(pages.iter().eq(&model) && pages.len() == model.len());
            assert_eq!(pages.get(draw % model.len()), &model[draw % model.len()]);
            assert!(shared.iter().all(|(pages, model)| pages.iter().eq(model)));
        }
    }

    #[test]
    fn a_page_that_nobody_else_has_any_more_is_not_copied() {
        let mut pages: Pages<u32, 4> = Pages::with_capacity(4);
        pages.push(7);
        let before: *const u32 = pages.get(0);
        drop(pages.share());
        *pages.at(0) = 8;
        assert_eq!(pages.get(0) as *const u32, before);
        let held = pages.share();
        *pages.at(0) = 9;
        assert_eq!((held.get(0), pages.get(0)), (&8, &9));
    }
}
