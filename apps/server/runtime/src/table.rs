//! Values under small IDs that are reused.

use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

#[derive(Debug)]
pub(crate) struct Table<T> {
    slots: Vec<Option<T>>,
    free: Vec<usize>,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), free: Vec::new() }
    }
}

impl<T> Table<T> {
    pub(crate) fn insert(&mut self, value: T) -> usize {
        let id = self.free.pop().unwrap_or(self.slots.len());
        if id == self.slots.len() {
            self.slots.push(None);
        }
        self.slots[id] = Some(value);
        id
    }

    pub(crate) fn remove(&mut self, id: usize) -> Option<T> {
        self.slots.get_mut(id)?.take().inspect(|_| self.free.push(id))
    }

    pub(crate) fn get(&self, id: usize) -> Option<&T> {
        self.slots.get(id)?.as_ref()
    }

    pub(crate) fn get_mut(&mut self, id: usize) -> Option<&mut T> {
        self.slots.get_mut(id)?.as_mut()
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (usize, &T)> {
        self.slots.iter().enumerate().filter_map(|(id, slot)| Some((id, slot.as_ref()?)))
    }

    pub(crate) fn find(&self, matches: impl Fn(&T) -> bool) -> Option<usize> {
        self.iter().find(|(_, value)| matches(value)).map(|(id, _)| id)
    }

    pub(crate) fn select(&self, matches: impl Fn(&T) -> bool) -> Vec<usize> {
        self.iter().filter(|(_, value)| matches(value)).map(|(id, _)| id).collect()
    }
}

impl<T> Index<usize> for Table<T> {
    type Output = T;

    #[track_caller]
    fn index(&self, id: usize) -> &T {
        let Some(value) = self.get(id) else { unreachable!("a stale ID") };
        value
    }
}

impl<T> IndexMut<usize> for Table<T> {
    #[track_caller]
    fn index_mut(&mut self, id: usize) -> &mut T {
        let Some(value) = self.get_mut(id) else { unreachable!("a stale ID") };
        value
    }
}
