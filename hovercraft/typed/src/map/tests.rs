//! Compares a map with a `BTreeMap`, while clones come and go.

use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::state::{Decoder, Encoder, LoadError};

#[derive(Clone, Default)]
struct Pair {
    map: Map<u32, u64>,
    model: BTreeMap<u32, u64>,
}

impl Pair {
    fn change(&mut self, random: &mut SmallRng, keys: u32) {
        let (Self { map, model }, key, value) =
            (self, random.random_range(0..keys), random.random());
        match random.random_range(0..1_000) {
            0..350 => assert_eq!(map.insert(key, value), model.insert(key, value)),
            350..600 => assert_eq!(map.remove(&key), model.remove(&key)),
            600..750 => assert_eq!(
                map.get_mut(&key).map(|it| core::mem::replace(it, value)),
                model.get_mut(&key).map(|it| core::mem::replace(it, value))
            ),
            750..950 => {
                *map.entry(key).or_default() ^= value;
                *model.entry(key).or_default() ^= value;
            }
            950..970 => assert_eq!(map.pop_first(), model.pop_first()),
            970..990 => assert_eq!(map.pop_last(), model.pop_last()),
            990..997 => {
                map.values_mut().rev().take(50).for_each(|it| *it ^= value);
                model.values_mut().rev().take(50).for_each(|it| *it ^= value);
            }
            _ => {
                map.retain(|it, _| it % 5 != key % 5);
                model.retain(|it, _| it % 5 != key % 5);
            }
        }
    }

    /// Reads a range from both ends at once.
    fn compare(&self, random: &mut SmallRng, keys: u32) {
        let Self { map, model } = self;
        let (start, len) = (random.random_range(0..keys), random.random_range(1..50));
        assert_eq!((map.len(), map.get(&start)), (model.len(), model.get(&start)));
        let mut bound = |key| match random.random_range(0..20) {
            0 => Bound::Unbounded,
            1..10 => Bound::Included(key),
            _ => Bound::Excluded(key),
        };
        let range = (bound(start), bound(start + len));
        let (mut found, mut expected) = (map.range(range), model.range(range));
        loop {
            let (found, expected) = match random.random() {
                true => (found.next(), expected.next()),
                false => (found.next_back(), expected.next_back()),
            };
            assert_eq!(found, expected);
            if found.is_none() {
                break;
            }
        }
    }
}

#[test]
fn m1_a_map_and_its_clones_behave_like_btree_maps() {
    for seed in 0..30 {
        let mut random = SmallRng::seed_from_u64(seed);
        let keys = [5, 70, 2_000][usize::try_from(seed % 3).unwrap()];
        let (mut pair, mut snapshot) = (Pair::default(), Pair::default());
        for _ in 0..150 {
            let before = pair.clone();
            for _ in 0..[1, 2, 5, 80][random.random_range(0..4)] {
                pair.change(&mut random, keys);
                pair.compare(&mut random, keys);
            }
            before.compare(&mut random, keys);
            match random.random_range(0..10) {
                0 => pair = before,
                1 => snapshot = pair.clone(),
                _ => drop(before),
            }
            if random.random_bool(0.8) {
                pair.map.commit();
            }
            assert!(snapshot.map.iter().eq(&snapshot.model), "seed {seed}");
        }
        assert!(pair.map.iter().eq(&pair.model), "seed {seed}");
    }
}

#[test]
#[expect(clippy::reversed_empty_ranges, reason = "a request can name such a range")]
fn a_reversed_range_is_empty() {
    let mut map = Map::from_iter((0..100_u32).map(|key| (key, ())));
    let _shared = map.clone();
    map.insert(50, ());
    assert_eq!((map.range(60..40).count(), map.range(60..40).rev().count()), (0, 0));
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
