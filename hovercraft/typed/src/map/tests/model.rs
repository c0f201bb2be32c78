//! Compares a map with a `BTreeMap`, while clones come and go.

use core::fmt::Debug;
use core::mem;
use core::ops::Bound;
use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::{Map, State as _};

#[derive(Clone, Default)]
struct Pair {
    map: Map<u32, u64>,
    model: BTreeMap<u32, u64>,
}

/// Evaluates an expression for the map and for the model, and compares the results.
macro_rules! same {
    ($pair:expr, |$map:ident| $body:expr) => {
        assert_eq!(
            {
                let $map = &mut $pair.map;
                $body
            },
            {
                let $map = &mut $pair.model;
                $body
            }
        )
    };
}

impl Pair {
    fn change(&mut self, random: &mut SmallRng, keys: u32) {
        let key = random.random_range(0..keys);
        let value = random.random();
        match random.random_range(0..100) {
            0..35 => same!(self, |map| map.insert(key, value)),
            35..50 => same!(self, |map| map.remove(&key)),
            50..55 => same!(self, |map| map.remove_entry(&key)),
            55..65 => same!(self, |map| map.get_mut(&key).map(|old| mem::replace(old, value))),
            65..75 => same!(self, |map| mem::replace(map.entry(key).or_default(), value)),
            75..82 => {
                same!(self, |map| *map.entry(key).and_modify(|old| *old ^= value).or_insert(1))
            }
            82..88 => same!(self, |map| *map.entry(key).or_insert_with_key(|&key| key.into())),
            88..90 => same!(self, |map| map.pop_first()),
            90..92 => same!(self, |map| map.pop_last()),
            92 => same!(self, |map| map.first_entry().map(|mut first| first.insert(value))),
            93 => same!(self, |map| map.last_entry().map(|last| (*last.key(), *last.get()))),
            94 => same!(self, |map| map.last_entry().map(|last| mem::take(last.into_mut()))),
            95 => same!(self, |map| map.first_entry().map(|first| first.remove())),
            _ => self.change_many(random, keys),
        }
    }

    fn change_many(&mut self, random: &mut SmallRng, keys: u32) {
        let key = random.random_range(0..keys);
        let value: u64 = random.random();
        let range = random_range(random, keys);
        let count = random.random_range(0..100);
        match random.random_range(0..20) {
            0..3 => same!(self, |map| {
                map.values_mut().rev().take(count).for_each(|old| *old ^= value);
            }),
            3..9 => {
                let change = |(key, old): (&u32, &mut u64)| (*key, mem::replace(old, value));
                let expected = self.model.range_mut(range).map(change);
                compare_ends(random, self.map.range_mut(range).map(change), expected);
            }
            9..14 => same!(self, |map| {
                let extracted = map.extract_if(range, |key, old| {
                    *old ^= value;
                    key % 4 != 0
                });
                Vec::from_iter(extracted.take(count))
            }),
            14..16 => {
                let mut upper =
                    Self { map: self.map.split_off(&key), model: self.model.split_off(&key) };
                self.compare_all();
                upper.compare_all();
                same!(upper, |map| map.insert(key / 2, value));
                self.map.append(&mut upper.map);
                self.model.append(&mut upper.model);
                upper.compare_all();
            }
            16..19 => {
                same!(self, |map| map.extend((key..keys).take(count).map(|key| (key, value))))
            }
            _ => same!(self, |map| map.retain(|stored, _| stored % 5 != key % 5)),
        }
    }

    fn compare_range(&self, random: &mut SmallRng, keys: u32) {
        let Self { map, model } = self;
        let key = random.random_range(0..keys);
        assert_eq!((map.len(), map.get_key_value(&key)), (model.len(), model.get_key_value(&key)));
        let range = random_range(random, keys);
        compare_ends(random, map.range(range), model.range(range));
    }

    fn compare_all(&self) {
        let shape = self.map.tree.check();
        assert!(!self.map.pending.is_empty() || shape.entries == self.map.len(), "M3");
        assert!(self.map.iter().eq(&self.model));
    }

    fn compare_iterators(mut self, random: &mut SmallRng) {
        compare_exact(random, self.map.iter(), self.model.iter());
        compare_exact(random, self.map.clone().into_keys(), self.model.clone().into_keys());
        compare_exact(random, self.map.clone().into_values(), self.model.clone().into_values());
        compare_exact(random, (&mut self.map).into_iter(), self.model.iter_mut());
        compare_exact(random, self.map.into_iter(), self.model.into_iter());
    }
}

fn random_range(random: &mut SmallRng, keys: u32) -> (Bound<u32>, Bound<u32>) {
    let start = random.random_range(0..keys);
    let end = start + random.random_range(1..100);
    let mut bound = |key| match random.random_range(0..50) {
        0 => Bound::Unbounded,
        1..25 => Bound::Included(key),
        _ => Bound::Excluded(key),
    };
    (bound(start), bound(end))
}

/// Reads two iterators from both ends at once.
fn compare_ends<T: Debug + PartialEq>(
    random: &mut SmallRng,
    mut found: impl DoubleEndedIterator<Item = T>,
    mut expected: impl DoubleEndedIterator<Item = T>,
) {
    let front_share = [0.0, 0.5, 1.0][random.random_range(0..3)];
    loop {
        let is_front = random.random_bool(front_share);
        let item = if is_front { found.next() } else { found.next_back() };
        assert_eq!(item, if is_front { expected.next() } else { expected.next_back() });
        if item.is_none() {
            return assert_eq!((found.next(), found.next_back()), (None, None));
        }
    }
}

fn compare_exact<T: Debug + PartialEq>(
    random: &mut SmallRng,
    mut found: impl DoubleEndedIterator<Item = T> + ExactSizeIterator,
    mut expected: impl DoubleEndedIterator<Item = T> + ExactSizeIterator,
) {
    assert_eq!((found.next(), found.next_back()), (expected.next(), expected.next_back()));
    assert_eq!(found.len(), expected.len());
    compare_ends(random, found, expected);
}

#[test]
fn m1_a_map_and_its_clones_behave_like_btree_maps() {
    let mut most_levels = 0;
    for seed in 0..18 {
        let mut random = SmallRng::seed_from_u64(seed);
        let keys = [5, 70, 2_500][usize::try_from(seed % 3).unwrap()];
        let mut pair = Pair::default();
        let mut snapshot = Pair::default();
        if seed % 2 == 0 {
            same!(pair, |map| map.extend((0..keys).map(|key| (key, 0))));
        }
        for _ in 0..100 {
            let before = pair.clone();
            for _ in 0..[1, 2, 5, 80][random.random_range(0..4)] {
                pair.change(&mut random, keys);
                pair.compare_range(&mut random, keys);
            }
            before.compare_range(&mut random, keys);
            match random.random_range(0..20) {
                0 | 1 => pair = before,
                2 | 3 => snapshot = pair.clone(),
                4 => pair.clone().compare_iterators(&mut random),
                _ => drop(before),
            }
            if random.random_bool(0.8) {
                pair.map.commit();
            }
            most_levels = most_levels.max(pair.map.tree.check().levels);
            snapshot.compare_all();
        }
        pair.compare_all();
        pair.compare_iterators(&mut random);
    }
    assert_eq!(most_levels, 3);
}
