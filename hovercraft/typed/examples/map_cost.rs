//! Compares the memory and the CPU time of `Map` with those of `BTreeMap`, and fails above the limits.
//!
//! ```sh
//! cargo run --release -p hovercraft-typed --example map_cost
//! ```
//!
//! Each change of a `Map` is one write of a service, with its clone and its commit. A `BTreeMap` is changed directly.
//! Memory is the number of bytes requested from the allocator. Time is the sum over batches of operations, and each
//! batch counts with its fastest round.

use std::alloc::System;
use std::collections::{BTreeMap, BTreeSet};
use std::hint::black_box;
use std::io::{self, Write as _};
use std::ops::Range;
use std::process::ExitCode;

use hovercraft_typed::{Map, Set, State};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const MEMORY_RATIO_MAX: f64 = 2.0;
const TIME_RATIO_MAX: f64 = 1.5;

const ROWS: u64 = 2_000_000;
const NESTED_KEYS: u64 = 200_000;
const ROUNDS: usize = 5;

/// The two maps take turns after this many operations, so that they share the noise of the machine.
const BATCH_LEN: usize = 50_000;

/// The number of timed updates, and that of timed reads, in a round.
const SAMPLE_LEN: usize = 500_000;

/// With its key, it has 40 bytes.
type Row = [u64; 4];

/// One line of the report.
struct Cost {
    title: &'static str,
    map: f64,
    standard: f64,
    ratio_max: f64,
}

/// Changes a state as a successful write does.
fn write<S: State, T>(state: &mut S, change: impl FnOnce(&mut S) -> T) {
    let old_state = black_box(state.clone());
    black_box(change(state));
    drop(old_state);
    state.commit();
}

fn shuffled(keys: Range<u64>, seed: u64) -> Vec<u64> {
    let mut keys = Vec::from_iter(keys);
    keys.shuffle(&mut SmallRng::seed_from_u64(seed));
    keys
}

fn heap_bytes() -> f64 {
    let stats = ALLOCATOR.stats();
    stats.bytes_allocated as f64 - stats.bytes_deallocated as f64
}

/// The bytes for each row that dropping `collection` frees.
fn bytes_per_row<T>(collection: T, rows: usize) -> f64 {
    let before = heap_bytes();
    drop(black_box(collection));
    (before - heap_bytes()) / rows as f64
}

fn memory<K: State + Ord, V: State, W>(
    title: &'static str,
    map: Map<K, V>,
    standard: BTreeMap<K, W>,
) -> Cost {
    let rows = map.len();
    assert_eq!(rows, standard.len());
    Cost {
        title,
        map: bytes_per_row(map, rows),
        standard: bytes_per_row(standard, rows),
        ratio_max: MEMORY_RATIO_MAX,
    }
}

fn table_memory(title: &'static str, inserted: &[u64], removed: &[u64]) -> Cost {
    let mut map = Map::new();
    let mut standard = BTreeMap::new();
    for &key in inserted {
        write(&mut map, |map| map.insert(key, Row::default()));
        standard.insert(key, Row::default());
    }
    for key in removed {
        write(&mut map, |map| map.remove(key));
        standard.remove(key);
    }
    memory(title, map, standard)
}

fn index_memory() -> Cost {
    let mut map = Map::<u64, Set<u64>>::new();
    let mut standard = BTreeMap::<u64, BTreeSet<u64>>::new();
    for key in shuffled(0..NESTED_KEYS, 0) {
        write(&mut map, |map| map.entry(key).or_default().insert(key));
        standard.entry(key).or_default().insert(key);
    }
    memory("bytes per key of an index with one value each", map, standard)
}

/// A second write changes each nested map, which gives it pending changes.
fn nested_memory() -> Cost {
    let mut map = Map::<u64, Map<u64, Row>>::new();
    let mut standard = BTreeMap::<u64, BTreeMap<u64, Row>>::new();
    for key in shuffled(0..NESTED_KEYS, 0).repeat(2) {
        write(&mut map, |map| map.entry(key).or_default().insert(key, Row::default()));
        standard.entry(key).or_default().insert(key, Row::default());
    }
    memory("bytes per nested map with one row", map, standard)
}

/// The lowest CPU time so far of each batch, in nanoseconds for each operation.
#[derive(Default)]
struct Times {
    map: Vec<f64>,
    standard: Vec<f64>,
}

impl Times {
    fn run(&mut self, keys: &[u64], mut on_map: impl FnMut(u64), mut on_standard: impl FnMut(u64)) {
        let batches = keys.chunks(BATCH_LEN);
        self.map.resize(batches.len(), f64::INFINITY);
        self.standard.resize(batches.len(), f64::INFINITY);
        for (index, batch) in batches.enumerate() {
            self.map[index] = self.map[index].min(nanoseconds(batch, &mut on_map));
            self.standard[index] = self.standard[index].min(nanoseconds(batch, &mut on_standard));
        }
    }

    fn cost(&self, title: &'static str) -> Cost {
        let mean = |times: &[f64]| times.iter().sum::<f64>() / times.len() as f64;
        Cost {
            title,
            map: mean(&self.map),
            standard: mean(&self.standard),
            ratio_max: TIME_RATIO_MAX,
        }
    }
}

fn nanoseconds(keys: &[u64], operation: impl FnMut(u64)) -> f64 {
    let start = measure::thread_cpu();
    keys.iter().copied().for_each(operation);
    measure::thread_cpu().saturating_sub(start).as_nanos() as f64 / keys.len() as f64
}

fn times(inserted: &[u64], visited: &[u64]) -> [Cost; 3] {
    let mut inserts = Times::default();
    let mut updates = Times::default();
    let mut reads = Times::default();
    for _ in 0..ROUNDS {
        let mut map = Map::new();
        let mut standard = BTreeMap::new();
        inserts.run(
            inserted,
            |key| write(&mut map, |map| map.insert(key, Row::default())),
            |key| _ = black_box(standard.insert(key, Row::default())),
        );
        updates.run(
            &visited[..SAMPLE_LEN],
            |key| write(&mut map, |map| map.get_mut(&key).map(|row| row[0] += 1)),
            |key| _ = black_box(standard.get_mut(&key).map(|row| row[0] += 1)),
        );
        reads.run(
            &visited[SAMPLE_LEN..][..SAMPLE_LEN],
            |key| _ = black_box(map.get(&key).copied()),
            |key| _ = black_box(standard.get(&key).copied()),
        );
    }
    [
        inserts.cost("ns per random insert"),
        updates.cost("ns per random update"),
        reads.cost("ns per random read"),
    ]
}

fn main() -> io::Result<ExitCode> {
    let inserted = shuffled(0..ROWS, 0);
    let visited = shuffled(0..ROWS, 1);
    let removed = &visited[visited.len() / 10..];
    let mut costs = vec![
        table_memory("bytes per row, ascending keys", &Vec::from_iter(0..ROWS), &[]),
        table_memory("bytes per row, random keys", &inserted, &[]),
        table_memory("bytes per remaining row, after 90 % are removed", &inserted, removed),
        index_memory(),
        nested_memory(),
    ];
    costs.extend(times(&inserted, &visited));

    let mut output = io::stdout();
    let mut code = ExitCode::SUCCESS;
    writeln!(output, "{:48} {:>6} {:>8} {:>5} {:>5}", "", "Map", "BTreeMap", "ratio", "limit")?;
    for Cost { title, map, standard, ratio_max } in costs {
        let ratio = map / standard;
        write!(output, "{title:48} {map:6.0} {standard:8.0} {ratio:5.2} {ratio_max:5.1}")?;
        if ratio > ratio_max {
            write!(output, " exceeded")?;
            code = ExitCode::FAILURE;
        }
        writeln!(output)?;
    }
    Ok(code)
}
