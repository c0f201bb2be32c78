//! The command `chaos`. This module belongs to the program, not to the library.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hovercraft_lab::cli::{self, PresetName};
use hovercraft_lab::cluster::{self, Plan};
use hovercraft_lab::disks::Disks;
use hovercraft_lab::network::Nics;
use hovercraft_lab::torment::draw::{ALL, Kind, OF_DISKS};
use hovercraft_lab::{ffi, redis, torment};
use stdio::{eprintln, println};

use crate::has_proxy;
use crate::plan::{load_program, plan, resolve, sibling_program};

/// The kinds of faults that need no switch. RDMA traffic does not pass through the lab's switch.
const OF_PROCESSES: [Kind; 7] = [
    Kind::Pause,
    Kind::PauseLeader,
    Kind::Kill,
    Kind::Transfer,
    Kind::Replace,
    Kind::Grow,
    Kind::Shrink,
];

pub(crate) fn chaos(
    name: &str,
    options: &cli::Torment,
    maxmemory: Option<redis::Pressure>,
    nics: &Nics,
) -> anyhow::Result<ExitCode> {
    ffi::catch_signals()?;
    let (mut cluster, nics) = resolve(&options.cluster, PresetName::Paper, nics)?;
    let possible: &[Kind] = if nics.rdma.is_empty() { &ALL } else { &OF_PROCESSES };
    if nics.rdma.is_empty() {
        cluster.faults = cluster.faults.or(Some(options.seed));
    }
    ensure!(
        options.kinds.iter().all(|kind| possible.contains(kind) || OF_DISKS.contains(kind)),
        "--kinds: with --rdma, the lab cannot inject packet faults"
    );
    ensure!(
        cluster.service == "kv" || has_proxy(&cluster),
        "--service {}: the chaos test supports only kv, redis and memcached",
        cluster.service
    );
    ensure!(
        cluster.mode != cli::ModeName::Unreplicated,
        "--mode unreplicated: the chaos test needs a replicated cluster"
    );
    ensure!(
        maxmemory.is_none() || cluster.service == redis::SERVICE,
        "--maxmemory: only with --service redis"
    );
    let cluster = Plan {
        spare: cluster::SPARE,
        small_log: Some(torment::LOG),
        ..plan(name, &cluster, true, true)?
    };
    // With disks, about one fault in four is a power cut.
    let cuts = OF_DISKS.repeat(if cluster.disks == Disks::None { 0 } else { 3 });
    let plan = torment::Plan {
        cluster,
        ctl_program: sibling_program("hovercraft-ctl")?,
        load_program: load_program(options.load_program.as_deref())?,
        length: Duration::from_secs(u64::from(options.minutes) * 60),
        seed: options.seed,
        kinds: if options.kinds.is_empty() {
            [possible, &cuts].concat()
        } else {
            options.kinds.clone()
        },
        rate: options.rate,
    };
    let mut say = |line: &str| eprintln!("{line}");
    stdio::can_write(&options.json)?;
    let more = maxmemory.map(redis::Pressure::arguments).unwrap_or_default();
    let summary = torment::run_on(&plan, &nics, &more, &mut say, &|| ffi::caught().is_some())?;
    if let Some(file) = &options.json {
        let json = serde_json::to_vec_pretty(&summary)?;
        std::fs::write(file, json).with_context(|| format!("cannot write {}", file.display()))?;
    }
    println!("{}", summary.text());
    Ok(if summary.holds() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
