//! Runs every fuzz target with seeded inputs. The crate's README describes the environment variables.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::env;

use hovercraft_fuzz::{TARGETS, ordinary};

#[path = "allocator/ffi.rs"]
mod ffi;

#[test]
fn hc13_no_bytes_do_harm() {
    let number = |name: &str| env::var(name).ok().map(|text| text.parse::<u32>().unwrap());
    let only = env::var("FUZZ_TARGET").ok();
    let chosen = |name: &str| only.as_ref().is_none_or(|only| only == name);
    assert!(TARGETS.iter().any(|target| chosen(target.name)), "FUZZ_TARGET names no target");
    for target in TARGETS.iter().filter(|target| chosen(target.name)) {
        let runs = number("FUZZ_RUNS").unwrap_or(target.runs * number("FUZZ_SCALE").unwrap_or(1));
        let seed = number("FUZZ_SEED").unwrap_or(1).into();
        print!("{:12} ", target.name);
        let tally = ffi::with_allocation_limit(|| ordinary::run(target, seed, runs));
        println!("{tally:?}");
        assert_eq!(tally.runs, runs);
        let needed = u64::from(runs) * u64::from(target.useful) / 1_000;
        assert!(u64::from(tally.useful) >= needed, "{}: {tally:?} tries too little", target.name);
    }
}

/// A handwritten seed that no longer matches its format would leave a part of the parser untested.
#[test]
fn the_seeds_of_binary_formats_are_valid() {
    let names = "access rdb redis-wire redis-state store store-state checkpoint server-wire observer snapshot datagrams";
    for name in names.split(' ') {
        let target = TARGETS.iter().find(|target| target.name == name).unwrap();
        for (number, seed) in (target.seeds)().iter().enumerate() {
            assert!((target.body)(seed), "{name} refuses its seed {number}");
        }
    }
}

#[test]
#[should_panic(expected = "an allocation of")]
fn an_allocation_above_the_limit_is_detected() {
    ffi::with_allocation_limit(|| std::hint::black_box(vec![0_u8; ffi::LIMIT + 1]));
}
