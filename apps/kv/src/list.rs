//! Lists in commands and their replies. A parsed list refers to the message's bytes, so parsing does not allocate.

use std::fmt;

use crate::fields::{FieldError, Fields};

type Read<'a, T> = fn(&mut Fields<'a>) -> Result<T, FieldError>;

/// A list that borrows either a slice or the validated bytes of a message.
#[derive(Clone, Copy)]
pub struct List<'a, T>(Items<'a, T>);

#[derive(Clone, Copy)]
enum Items<'a, T> {
    Slice(&'a [T]),
    Encoded { count: usize, fields: Fields<'a>, read: Read<'a, T> },
}

/// An iterator over a [`List`].
#[derive(Clone)]
pub struct ListIter<'a, T>(Items<'a, T>);

impl<'a, T: Copy> List<'a, T> {
    /// Reads a u32 count of at most `max`, and validates that many items. Each item must consume at least one byte.
    pub(crate) fn parse(
        fields: &mut Fields<'a>,
        max: usize,
        read: Read<'a, T>,
    ) -> Result<Self, FieldError> {
        let count = usize::try_from(fields.u32()?).unwrap_or(usize::MAX);
        if count > max {
            return Err(FieldError::Count);
        }
        let list = Self(Items::Encoded { count, fields: *fields, read });
        (0..count).try_for_each(|_| read(fields).map(drop))?;
        Ok(list)
    }

    /// The number of items.
    #[must_use]
    pub fn len(&self) -> usize {
        match self.0 {
            Items::Slice(items) => items.len(),
            Items::Encoded { count, .. } => count,
        }
    }

    /// Whether there are no items.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The items, in order.
    #[must_use]
    pub fn iter(&self) -> ListIter<'a, T> {
        ListIter(self.0)
    }
}

impl<'a, T> From<&'a [T]> for List<'a, T> {
    fn from(items: &'a [T]) -> Self {
        Self(Items::Slice(items))
    }
}

impl<T: Copy> Iterator for ListIter<'_, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        match &mut self.0 {
            Items::Slice(items) => items.split_off_first().copied(),
            Items::Encoded { count, fields, read } => {
                *count = count.checked_sub(1)?;
                read(fields).ok()
            }
        }
    }
}

impl<'a, T: Copy> IntoIterator for List<'a, T> {
    type Item = T;
    type IntoIter = ListIter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, T: Copy> IntoIterator for &List<'a, T> {
    type Item = T;
    type IntoIter = ListIter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<T: Copy + PartialEq> PartialEq for List<'_, T> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other)
    }
}

impl<T: Copy + Eq> Eq for List<'_, T> {}

impl<T: Copy + fmt::Debug> fmt::Debug for List<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}

impl<T: Copy + fmt::Debug> fmt::Debug for ListIter<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        List(self.0).fmt(f)
    }
}
