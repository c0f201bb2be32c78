//! `bench --where dpdk`: measures a node process that has one core to itself. docs/reference/lab-benchmarks.md has
//! the method.
//!
//! ```text
//!   the server's core            the other core
//!   node 1, or an echo ── memif ── switch ─┬─ lancet, or the echo's client
//!                                          └─ the followers
//! ```
//!
//! Invariants:
//! - D1. Only the server's polling thread runs on its core. All other threads of the benchmark run on the other one.
//! - D2. The systems alternate in rounds, and each round has new processes.
//! - D3. A measurement counts only if all its requests were answered, and node 1 led throughout.

#[cfg(feature = "dpdk")]
mod echo;
#[cfg(feature = "dpdk")]
mod other_core;
mod processes;
mod rows;

use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::{Args, ValueEnum};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use serde::{Deserialize, Serialize};
use stdio::{eprintln, print};

use self::processes::Pair;
use self::rows::{Measured, Row};
use super::round::with_replies;
use super::{Options, TRIES};
use crate::cli::{Bench, DurabilityName, IdleName, ModeName, ThreadsName};
use crate::process::require;
use crate::state::Directory;

/// The subcommand that runs a process of this benchmark.
pub const PART: &str = "dpdk-part";

/// The default of `--sessions`.
const SESSIONS: u32 = 1_000;

/// The address of node 1 and of the echo. It exists only on the memif link.
const SERVER: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 9, 0, 1), 8_000);

/// The followers' cluster.ron. It has longer timeouts than that of node 1, so node 1 wins the election.
const FOLLOWERS_FILE: &str = "followers.ron";

const SOCKET: &str = "memif.sock";

/// The arguments of [`PART`].
#[derive(Args, Clone, Debug)]
pub struct Part {
    /// What this process runs.
    role: Role,
    /// The lab's directory.
    directory: PathBuf,
    /// The core of its polling thread.
    core: usize,
    /// The echo's reply size in bytes, or the base-2 logarithm of the ring size for the other core.
    size: usize,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Role {
    Echo,
    OtherCore,
}

/// A load that the other core generates. Each line of its standard input has one.
#[derive(Clone, Debug, Deserialize, Serialize)]
enum Order {
    /// The arguments of `lancet`.
    Lancet(Vec<String>),
    Echo {
        open: u32,
        request: usize,
        warm: Duration,
        length: Duration,
    },
}

/// What all rounds have in common.
#[derive(Debug)]
struct Setup<'a> {
    options: &'a Bench,
    sessions: u32,
    node_program: PathBuf,
    directory: Directory,
    server_core: usize,
    other_core: usize,
}

/// Runs a process of the benchmark until its standard input ends.
///
/// # Errors
///
/// If DPDK or a node cannot be started, or a load fails.
pub fn run_part(part: &Part) -> anyhow::Result<()> {
    #[cfg(feature = "dpdk")]
    return match part.role {
        Role::Echo => echo::serve(part),
        Role::OtherCore => other_core::run(part),
    };
    #[cfg(not(feature = "dpdk"))]
    bail!("{part:?}: {NOT_BUILT}")
}

const NOT_BUILT: &str = "--where dpdk: this program was built without DPDK. Build it and the node with `--features \
     hovercraft-lab/dpdk,hovercraft-node/dpdk`";

/// Runs the benchmark, and prints its table.
///
/// # Errors
///
/// If an option does not apply, a process fails, or a signal arrives. No process is left running.
pub fn run(
    name: &str,
    node_program: PathBuf,
    options: &Bench,
    extra: &Options,
) -> anyhow::Result<()> {
    check(options, extra)?;
    ensure!(cfg!(feature = "dpdk"), NOT_BUILT);
    require(&node_program)?;
    stdio::can_write(&options.json)?;
    let allowed = sched_getaffinity(None)?;
    let mut cores = (0..CpuSet::MAX_CPU).rev().filter(|&core| allowed.is_set(core));
    let (server_core, other_core) =
        cores.next().zip(cores.next()).context("--where dpdk needs two cores, and has only one")?;
    let directory = Directory::lock(name)?;
    ensure!(
        !directory.state()?.is_some_and(|state| state.is_alive()),
        "the lab {name} is up. Choose another --name, or run `hovercraft-lab down`"
    );
    let sessions = extra.sessions.unwrap_or(SESSIONS);
    let setup = Setup { options, sessions, node_program, directory, server_core, other_core };
    // The processes inherit this (D1).
    pin(other_core)?;
    let rows = measure(&setup);
    sched_setaffinity(None, &allowed)?;
    setup.directory.clear(Duration::ZERO, false)?;
    setup.directory.remove()?;
    let rows = rows?;
    if let Some(file) = &options.json {
        let json = serde_json::to_string_pretty(&rows)? + "\n";
        fs::write(file, json).with_context(|| format!("cannot write {}", file.display()))?;
    }
    print!("{}\n{}", rows::table(&rows), rows::notes(&setup, &rows));
    Ok(())
}

/// Refuses the options that this benchmark would ignore.
fn check(options: &Bench, extra: &Options) -> anyhow::Result<()> {
    let refused = [
        (options.places.len() > 1, "--where with other networks"),
        (options.modes.contains(&ModeName::HovercraftPlusPlus), "--modes hovercraft++"),
        (options.threads == ThreadsName::Split, "--threads split"),
        (options.idle.is_some_and(|idle| idle != IdleName::Spin), "--idle"),
        (options.durability == DurabilityName::Disk, "--durability disk"),
        (!options.beside.is_empty(), "--beside"),
        (!options.in_kernel.is_empty(), "--in-kernel"),
        (options.load_program.is_some(), "--load-program"),
        (!extra.clients.is_empty(), "--clients"),
        (extra.init, "--init"),
    ];
    match refused.into_iter().find(|&(is_given, _)| is_given) {
        Some((_, option)) => bail!("{option}: not supported with --where dpdk. Omit it"),
        None => Ok(()),
    }
}

/// Restricts the calling thread to one core.
fn pin(core: usize) -> anyhow::Result<()> {
    let mut cores = CpuSet::new();
    cores.set(core);
    sched_setaffinity(None, &cores).with_context(|| format!("cannot run on core {core}"))
}

/// The EAL arguments of a process whose thread polls on `core`.
fn eal_arguments(core: usize) -> Vec<String> {
    let line = format!("--lcores 0@{core} --no-huge -m 256 --no-pci --no-shconf --no-telemetry");
    line.split(' ').map(str::to_owned).collect()
}

/// The device string of one end of the link.
fn memif(directory: &std::path::Path, arguments: &str) -> anyhow::Result<String> {
    let socket = crate::wire::check_socket(&directory.join(SOCKET))?;
    Ok(format!("net_memif0,socket={socket},socket-abstract=no,{arguments}"))
}

fn measure(setup: &Setup<'_>) -> anyhow::Result<Vec<Row>> {
    let Bench { open, modes, rounds, seconds, .. } = setup.options;
    let systems: Vec<_> = [None].into_iter().chain(modes.iter().copied().map(Some)).collect();
    let mut cells: Vec<Vec<Measured>> = vec![Vec::new(); systems.len() * open.len()];
    for round in 1..=*rounds {
        for (&system, cells) in systems.iter().zip(cells.chunks_mut(open.len())) {
            eprintln!("round {round} of {rounds}: {}", rows::name(system));
            let mut pair = Pair::start(setup, system).with_context(|| rows::name(system))?;
            for (&open, cell) in open.iter().zip(cells) {
                let what = format!("{}, {open} in flight", rows::name(system));
                let length = Duration::from_secs_f64(*seconds);
                cell.push(complete(&mut pair, (open, length), &what).context(what)?);
            }
        }
    }
    let loads = systems.iter().flat_map(|&system| open.iter().map(move |&open| (system, open)));
    Ok(loads.zip(&cells).map(|((system, open), cell)| Row::new(system, open, cell)).collect())
}

/// Repeats a measurement until it counts (D3).
fn complete(
    pair: &mut Pair<'_>,
    (open, length): (u32, Duration),
    what: &str,
) -> anyhow::Result<Measured> {
    for _ in 0..TRIES {
        let measured =
            with_replies(length, |length| pair.measure(open, length), |it| it.rate > 0.0)?;
        if measured.is_complete {
            return Ok(measured);
        }
        eprintln!("{what}: a request was not answered, or the leader changed. Repeating");
    }
    bail!("{TRIES} measurements in a row were incomplete. Stop other work on this machine")
}
