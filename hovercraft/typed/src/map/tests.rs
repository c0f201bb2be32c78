//! Checks the special cases of a map, and what it copies and keeps.

mod model;

use core::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::*;
use crate::interface::{Shape, Types};
use crate::state::{Decoder, Encoder, LoadError};

/// Changes a state as a successful write does.
fn write<S: State>(state: &mut S, change: impl FnOnce(&mut S)) {
    let old_state = state.clone();
    change(state);
    drop(old_state);
    state.commit();
}

#[test]
#[expect(clippy::reversed_empty_ranges, reason = "a request can name such a range")]
fn a_reversed_range_is_empty() {
    let mut map = Map::from_iter((0..100_u32).map(|key| (key, ())));
    let _shared = map.clone();
    map.insert(50, ());
    assert_eq!((map.range(60..40).count(), map.range(60..40).rev().count()), (0, 0));
    for end in 0..60 {
        assert_eq!((map.range(60..=end).count(), map.range_mut(60..=end).count()), (0, 0));
        assert_eq!(map.extract_if(60..end, |_, ()| true).count(), 0);
    }
}

/// A copied node would move its values.
#[test]
fn a_committed_write_changes_nested_trees_in_place() {
    let inner = || Map::from_iter((0..100_u32).map(|key| (key, 0_u64)));
    let mut map = Map::from_iter((0..100_u32).map(|key| (key, inner())));
    let address = |map: &Map<u32, Map<u32, u64>>| &raw const map[&7][&9];
    let (old_address, before) = (address(&map), map.clone());
    *map.get_mut(&7).unwrap().get_mut(&9).unwrap() = 1;
    assert_eq!((before[&7][&9], map[&7][&9]), (0, 1));
    drop(before);
    map.commit();
    assert_eq!((address(&map), map[&7][&9]), (old_address, 1));
}

/// Equal whatever its case.
#[derive(Clone, Debug)]
struct Letter(char);

impl Ord for Letter {
    fn cmp(&self, other: &Self) -> core::cmp::Ordering {
        self.0.to_ascii_lowercase().cmp(&other.0.to_ascii_lowercase())
    }
}

impl PartialOrd for Letter {
    fn partial_cmp(&self, other: &Self) -> Option<core::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Letter {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Letter {}

impl State for Letter {
    fn shape(_: &mut Types) -> Shape {
        Shape::Unknown
    }

    fn save(&self, output: &mut Encoder) {
        self.0.save(output);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        char::load(input).map(Self)
    }
}

#[test]
fn m1_the_same_one_of_two_equal_keys_stays_with_and_without_a_clone() {
    for is_shared in [false, true] {
        let mut map = Map::from_iter("abc".chars().map(|letter| (Letter(letter), ())));
        let clone = is_shared.then(|| map.clone());
        map.insert(Letter('A'), ());
        map.entry(Letter('B')).or_default();
        map.remove(&Letter('c'));
        map.insert(Letter('C'), ());
        let keys = |map: &Map<Letter, ()>| String::from_iter(map.keys().map(|key| key.0));
        assert_eq!(keys(&map), "abC");
        drop(clone);
        map.commit();
        assert_eq!(keys(&map), "abC");
        assert_eq!(map.entry(Letter('A')).key().0, 'a');
        map.append(&mut Map::from_iter("ABcD".chars().map(|letter| (Letter(letter), ()))));
        assert_eq!(keys(&map), "abCD");
        assert_eq!(map.remove_entry(&Letter('B')).unwrap().0.0, 'b');
    }
}

/// A test's thread has the stack size of a node's.
#[test]
fn the_largest_entries_fit_the_stack() {
    let mut map = Map::from_iter((0..20_000_u64).map(|key| (key, [1_u8; 2_040])));
    let shared = map.clone();
    map.retain(|key, _| key % 100 == 0);
    assert_eq!((map.len(), shared.len(), Map::<u64, [u8; 2_040]>::NEWEST), (200, 20_000, 0));
}

#[test]
fn m4_a_top_level_map_reuses_its_buffer() {
    let mut map = Map::from([(0_u32, 0_u32)]);
    for value in 0..2 {
        write(&mut map, |map| _ = map.insert(0, value));
    }
    let buffer = map.pending.as_ptr();
    write(&mut map, |map| _ = map.insert(0, 2));
    assert!(map.pending.capacity() > 0 && map.pending.as_ptr() == buffer);
}

#[test]
fn m4_a_nested_map_keeps_no_buffer() {
    type Outer = Map<u32, Map<u32, u32>>;
    let changes: [fn(&mut Outer); 5] = [
        |map| _ = map.get_mut(&7).unwrap().insert(1, 1),
        |map| (0..2_000).for_each(|key| _ = map.get_mut(&key).unwrap().insert(2, 2)),
        |map| (0..3_000).for_each(|key| _ = map.entry(key).or_default().insert(3, 3)),
        |map| map.values_mut().for_each(|inner| _ = inner.insert(4, 4)),
        |map| {
            map.range_mut(500..1_500).for_each(|(_, inner)| _ = inner.insert(5, 5));
            map.retain(|key, _| key % 7 == 0);
        },
    ];
    let mut map = Outer::from_iter((0..2_000).map(|key| (key, Map::from([(0, 0)]))));
    for change in changes {
        write(&mut map, change);
        assert!(map.values().all(|inner| inner.pending.capacity() == 0));
    }
}

thread_local! {
    /// The clones and comparisons of a [`Fragile`] that succeed before one panics.
    static CALLS_LEFT: Cell<usize> = const { Cell::new(usize::MAX) };
}

#[derive(Debug, Eq, PartialEq)]
struct Fragile(u32);

fn count_call() {
    let Some(left) = CALLS_LEFT.get().checked_sub(1) else {
        std::panic::resume_unwind(Box::new(()))
    };
    CALLS_LEFT.set(left);
}

impl Clone for Fragile {
    fn clone(&self) -> Self {
        count_call();
        Self(self.0)
    }
}

impl Ord for Fragile {
    fn cmp(&self, other: &Self) -> core::cmp::Ordering {
        count_call();
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for Fragile {
    fn partial_cmp(&self, other: &Self) -> Option<core::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl State for Fragile {
    fn shape(_: &mut Types) -> Shape {
        Shape::Unknown
    }

    fn save(&self, output: &mut Encoder) {
        self.0.save(output);
    }

    fn load(input: &mut Decoder<'_>) -> Result<Self, LoadError> {
        u32::load(input).map(Self)
    }
}

#[test]
fn b4_a_panic_in_a_write_leaves_the_clone_intact() {
    let entries = || (0..100).map(|key| (Fragile(2 * key), Fragile(key)));
    let old_map = Map::from_iter(entries());
    for calls in (0..).step_by(7) {
        let mut map = old_map.clone();
        CALLS_LEFT.set(calls);
        let result = catch_unwind(AssertUnwindSafe(|| {
            map.extend((0..60).map(|key| (Fragile(key), Fragile(0))));
            map.retain(|key, _| key.0 % 5 == 0);
        }));
        CALLS_LEFT.set(usize::MAX);
        drop(map);
        old_map.tree.check();
        assert!(old_map.clone().into_iter().eq(entries()));
        if result.is_ok() {
            break;
        }
    }
}

#[test]
fn w2_u1_a_small_job_copies_few_values() {
    let jobs: [fn(&mut Map<u32, Fragile>); 7] = [
        |map| _ = map.range_mut(5_000..).next(),
        |map| _ = map.iter_mut().next_back(),
        |map| _ = map.extract_if(5_000..5_010, |_, _| true).count(),
        |map| _ = map.split_off(&5),
        |map| _ = map.split_off(&9_995),
        |map| Map::from([(1, Fragile(1))]).append(map),
        |map| _ = map.clone().into_iter().next(),
    ];
    let map = Map::from_iter((0..10_000).map(|key| (key, Fragile(key))));
    for job in jobs {
        CALLS_LEFT.set(2 * tree::NODE_LEN);
        job(&mut map.clone());
    }
    CALLS_LEFT.set(usize::MAX);
}
