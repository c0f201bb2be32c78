//! Compares sets with `BTreeSet`s.

use std::collections::BTreeSet;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

fn random_model(random: &mut SmallRng) -> BTreeSet<u32> {
    let len = [0, 1, 5, 300][random.random_range(0..4)];
    (0..len).map(|_| random.random_range(0..100)).collect()
}

#[test]
fn two_sets_combine_like_btree_sets() {
    let mut random = SmallRng::seed_from_u64(0);
    for _ in 0..200 {
        let mut left_model = random_model(&mut random);
        let mut right_model = random_model(&mut random);
        let mut left = Set::from_iter(left_model.clone());
        let mut right = Set::from_iter(right_model.clone());
        assert!(left.intersection(&right).eq(left_model.intersection(&right_model)));
        assert!(left.union(&right).eq(left_model.union(&right_model)));
        assert!(left.difference(&right).eq(left_model.difference(&right_model)));
        assert!(
            left.symmetric_difference(&right).eq(left_model.symmetric_difference(&right_model))
        );
        assert_eq!(left.is_subset(&right), left_model.is_subset(&right_model));
        assert_eq!(left.is_superset(&right), left_model.is_superset(&right_model));
        assert_eq!(left.is_disjoint(&right), left_model.is_disjoint(&right_model));
        left.append(&mut right);
        left_model.append(&mut right_model);
        assert!(right.is_empty() && left.into_iter().eq(left_model));
    }
}

#[test]
fn values_leave_a_set_like_a_btree_set() {
    let mut random = SmallRng::seed_from_u64(0);
    for value in 0..100 {
        let mut model = random_model(&mut random);
        let mut set = Set::from_iter(model.clone());
        let _shared = random.random_bool(0.5).then(|| set.clone());
        assert_eq!(set.get(&value), model.get(&value));
        assert_eq!(set.take(&value), model.take(&value));
        assert!(set.split_off(&value).into_iter().eq(model.split_off(&value)));
        let is_even = |value: &u32| value.is_multiple_of(2);
        assert!(set.extract_if(10..50, is_even).eq(model.extract_if(10..50, is_even)));
        assert_eq!(set.iter().len(), model.len());
        assert!(set.into_iter().rev().eq(model.into_iter().rev()));
    }
    assert!(Set::from([2_u32, 1, 2]).into_iter().eq([1, 2]));
}
