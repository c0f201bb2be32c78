//! Boxes that are used again, so that a retry allocates nothing on a warm node.

/// So many are made at the start, and so many are kept at most.
const FIRST: usize = 64;
const KEPT_MAX: usize = 4_096;

#[derive(Clone, Debug)]
pub(crate) struct SpareBoxes<T> {
    #[allow(clippy::vec_box, reason = "the boxes are what is kept")]
    boxes: Vec<Box<T>>,
    /// The number of places that hold a value.
    in_use: usize,
}

impl<T: Copy> SpareBoxes<T> {
    pub(crate) fn new(filler: T) -> Self {
        Self { boxes: vec![Box::new(filler); FIRST], in_use: 0 }
    }

    /// Whether any place holds a value.
    #[inline(always)]
    pub(crate) fn are_in_use(&self) -> bool {
        self.in_use > 0
    }

    /// Puts a value into a place, in the box that is there if there is one.
    pub(crate) fn put(&mut self, place: &mut Option<Box<T>>, value: T) {
        self.in_use += usize::from(place.is_none());
        **place.get_or_insert_with(|| self.boxes.pop().unwrap_or_else(|| Box::new(value))) = value;
    }

    /// Takes the value out of a place, and keeps its box.
    #[inline(always)]
    pub(crate) fn take(&mut self, place: &mut Option<Box<T>>) -> Option<T> {
        // Most places are empty, and are then only read.
        place.take_if(|_| true).map(|used| self.keep(used))
    }

    #[cold]
    fn keep(&mut self, used: Box<T>) -> T {
        let value = *used;
        self.in_use -= 1;
        if self.boxes.len() < KEPT_MAX {
            self.boxes.push(used);
        }
        value
    }
}
