//! What a snapshot costs the thread that executes requests, at 1 GB.
//!
//! ```text
//! cargo bench -p kv --bench snapshot                          a million keys of 16 bytes, values of 1 KiB
//! cargo bench -p kv --bench snapshot -- --keys N --value N    .. or others
//! cargo bench -p kv --bench snapshot -- --overwritten N       .. with a reader that waits while N values are overwritten
//! cargo bench -p kv --bench snapshot -- --json FILE           .. the tables as JSON, too
//! ```
//!
//! First table: one request of each kind on keys drawn from all, without a snapshot and just after one was taken and is
//! held: CPU time (mean of `--requests`, least of `--repetitions`), and instructions by callgrind of a store of
//! [`COUNTED_KEYS`] keys, for which this program runs itself again.
//!
//! Second table: the longest CPU time of any one call; all kinds in turn, before a snapshot, while another thread reads it,
//! and after that has dropped it. The clock of a thread also runs when the kernel takes an interrupt on it, and on a
//! virtual machine when the host takes its core: such calls are in the figures, and the count above a millisecond says how
//! often.
#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

mod longest;
mod work;

use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::Result;
use clap::{Parser, ValueEnum};
use kv::{Capacity, Kv};
use longest::{Longest, longest};
use measure::{callgrind, thread_cpu};
use r2p2::service::{Service, state_hash};
use serde::Serialize;
use tikv_jemallocator::Jemalloc;
use work::{KINDS, Kind, Work};

/// That of a node.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

/// Keys, bytes of their values, and requests under callgrind.
const COUNTED_KEYS: usize = 50_000;
const COUNTED_VALUE: usize = 64;
const COUNTED: usize = 5_000;

#[derive(Parser)]
struct Arguments {
    /// Keys in the store
    #[arg(long, default_value_t = 1_000_000)]
    keys: usize,
    /// Bytes of each value
    #[arg(long, default_value_t = 1_024)]
    value: usize,
    /// Requests of each kind, for the mean
    #[arg(long, default_value_t = 50_000)]
    requests: usize,
    /// Repetitions, of which the least counts
    #[arg(long, default_value_t = 3)]
    repetitions: usize,
    /// For the longest calls: values overwritten while a snapshot is held and nobody reads it yet
    #[arg(long, default_value_t = 0)]
    overwritten: usize,
    /// Write the tables as JSON, too
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Only work, for callgrind: requests of this kind
    #[arg(long, hide = true, requires = "state")]
    work: Option<usize>,
    #[arg(long, hide = true)]
    state: Option<State>,
    /// Passed by cargo
    #[arg(long, hide = true)]
    bench: bool,
}

/// Whether a snapshot is held while requests are executed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum State {
    Free,
    Held,
}

/// What one request costs: free and with a snapshot held.
#[derive(Serialize)]
struct Cost {
    kind: &'static str,
    cpu_ns: [f64; 2],
    /// `None` without valgrind.
    instructions: [Option<f64>; 2],
}

/// What it takes to go through the whole store.
#[derive(Serialize)]
struct Whole {
    loaded_mib: u64,
    /// Restoring holds the store twice.
    restoring_peak_mib: u64,
    restore_cpu_seconds: f64,
    restore_seconds: f64,
}

#[derive(Serialize)]
struct Report {
    keys: usize,
    value_bytes: usize,
    requests: usize,
    repetitions: usize,
    overwritten: usize,
    instructions_missing: Option<String>,
    costs: Vec<Cost>,
    longest: Longest,
    whole: Whole,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let (Some(kind), Some(state)) = (arguments.work, arguments.state) {
        let mut work = Work::new(COUNTED_KEYS, COUNTED_VALUE);
        many(&mut work, KINDS[kind], state, COUNTED);
        return Ok(());
    }
    let missing = callgrind::missing();
    let mut work = Work::new(arguments.keys, arguments.value);
    let loaded_mib = status_mib("VmRSS:")?;
    let costs = costs(&mut work, &arguments, missing.is_none())?;
    if let Some(missing) = &missing {
        println!("NOT MEASURED: instructions: {missing}");
    }
    let longest = longest(&mut work, arguments.repetitions, arguments.overwritten)?;
    longest.print();
    let whole = restore(&work.kv, loaded_mib)?;
    whole.print();
    if let Some(path) = &arguments.json {
        let Arguments { keys, value: value_bytes, requests, repetitions, overwritten, .. } =
            arguments;
        let report = Report {
            keys,
            value_bytes,
            requests,
            repetitions,
            overwritten,
            instructions_missing: missing,
            costs,
            longest,
            whole,
        };
        fs::write(path, serde_json::to_string_pretty(&report)?)?;
    }
    Ok(())
}

/// CPU time of so many requests of a kind; a snapshot that is held is as old as they are.
fn many(work: &mut Work, kind: Kind, state: State, count: usize) -> Duration {
    if kind == Kind::Insert {
        (0..count).for_each(|_| _ = work.one(Kind::Delete));
    }
    let snapshot = (state == State::Held).then(|| work.kv.snapshot());
    let spent = work.many(kind, count);
    drop(snapshot);
    work.restock();
    spent
}

fn costs(work: &mut Work, arguments: &Arguments, counted: bool) -> Result<Vec<Cost>> {
    let states = [State::Free, State::Held];
    let mut costs = Vec::new();
    println!("one request        CPU ns: free     held   instructions: free     held");
    for (at, kind) in KINDS.into_iter().enumerate() {
        let count = if kind.big() { arguments.requests / 256 } else { arguments.requests }.max(1);
        let mut cpu_ns = [f64::INFINITY; 2];
        for _ in 0..arguments.repetitions.max(1) {
            for (state, cpu_ns) in states.into_iter().zip(&mut cpu_ns) {
                let spent = many(work, kind, state, count).as_secs_f64() * 1e9;
                *cpu_ns = cpu_ns.min(spent / per(count));
            }
        }
        let mut instructions = [None; 2];
        if counted && !kind.big() {
            instructions = [Some(count_one(at, "free")?), Some(count_one(at, "held")?)];
        }
        let [free, held] =
            instructions.map(|count| count.map_or("-".into(), |n| format!("{n:.0}")));
        println!("{:<18} {:>12.0} {:>8.0} {free:>20} {held:>8}", kind.name(), cpu_ns[0], cpu_ns[1]);
        costs.push(Cost { kind: kind.name(), cpu_ns, instructions });
    }
    Ok(costs)
}

/// Instructions per request of this very program.
#[allow(clippy::cast_precision_loss, reason = "counts of a bench are far below 2^52")]
fn count_one(kind: usize, state: &str) -> Result<f64> {
    let program = env::current_exe()?;
    let arguments = ["--work", &kind.to_string(), "--state", state];
    let counts = callgrind::instructions(&program, &arguments, Some("*::execute_all"))?;
    Ok(counts.total as f64 / per(COUNTED))
}

#[allow(clippy::cast_precision_loss, reason = "counts of a bench are far below 2^52")]
fn per(count: usize) -> f64 {
    count as f64
}

fn restore(kv: &Kv, loaded_mib: u64) -> Result<Whole> {
    let mut restored = Kv::new(Capacity { keys: u64::MAX, bytes: u64::MAX });
    let (before, start) = (thread_cpu(), Instant::now());
    restored.restore(&mut *kv.snapshot())?;
    let (spent, took) = (thread_cpu().saturating_sub(before), start.elapsed());
    assert_eq!(state_hash(&restored), state_hash(kv), "restored is something else");
    Ok(Whole {
        loaded_mib,
        restoring_peak_mib: status_mib("VmHWM:")?,
        restore_cpu_seconds: spent.as_secs_f64(),
        restore_seconds: took.as_secs_f64(),
    })
}

impl Whole {
    fn print(&self) {
        println!(
            "restored in {:.2} s ({:.2} s of CPU); memory: {} MiB loaded, {} MiB while restoring beside it",
            self.restore_seconds,
            self.restore_cpu_seconds,
            self.loaded_mib,
            self.restoring_peak_mib
        );
    }
}

/// A line of `/proc/self/status` that says KiB, in MiB.
fn status_mib(name: &str) -> Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kib = line.and_then(|line| line.split_whitespace().next()).unwrap();
    Ok(kib.parse::<u64>()? / 1_024)
}
