//! Turns command-line options into the plan of a cluster. This module belongs to the program, not to the library.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use hovercraft_lab::cli::{self, DurabilityName, IdleName, PresetName, ThreadsName, WireName};
use hovercraft_lab::cluster::{self, Plan};
use hovercraft_lab::disks::Disks;
use hovercraft_lab::network::Nics;
use hovercraft_lab::run;
use hovercraft_lab::state::NODE_PROGRAM;
use hovercraft_lab::wire::{self, Wire};
use stdio::eprintln;

/// The software switch's program.
pub(crate) const SWITCH: &str = "hovercraft-switch";

/// The path of a program in this program's directory.
pub(crate) fn sibling_program(name: &str) -> anyhow::Result<PathBuf> {
    Ok(std::env::current_exe()?.with_file_name(name))
}

pub(crate) fn load_program(given: Option<&Path>) -> anyhow::Result<PathBuf> {
    given.map_or_else(|| sibling_program("lancet"), |program| Ok(program.to_owned()))
}

/// The option that rules out the preset `init`, with the reason.
fn excludes_init(options: &cli::Cluster) -> Option<&'static str> {
    if options.mode == cli::ModeName::Unreplicated {
        Some("--mode unreplicated has no log")
    } else if !options.in_kernel.is_empty() {
        Some("--in-kernel has no cluster key")
    } else if options.switch == cli::SwitchName::Bmv2 {
        Some("--switch bmv2 has no cluster key")
    } else if options.wire == Some(WireName::Inproc) {
        Some("--wire inproc has no disks")
    } else {
        None
    }
}

/// Selects the preset, which is `default` unless the options name one, and the wire that `--pci` or `--rdma` implies.
pub(crate) fn resolve(
    options: &cli::Cluster,
    default: PresetName,
    nics: &Nics,
) -> anyhow::Result<(cli::Cluster, Nics)> {
    let mut preset = options.preset.unwrap_or(default);
    if let Some(reason) = excludes_init(options).filter(|_| preset == PresetName::Init) {
        eprintln!("using --preset paper, because {reason}");
        preset = PresetName::Paper;
    }
    let mut nics = nics.clone();
    nics.encryption |= preset == PresetName::Init;
    let mut cluster = cli::Cluster { preset: Some(preset), ..options.clone() };
    if nics.are_used() {
        ensure!(cluster.wire.replace(WireName::AfPacket).is_none(), "--pci: not with --wire");
    }
    if !nics.rdma.is_empty() {
        ensure!(cluster.wire.is_none(), "--rdma: not with --wire");
        cluster.loopback = true;
    }
    Ok((cluster, nics))
}

/// `audit` is whether the lab checks a history.
fn disks(options: &cli::Cluster, audit: bool) -> Disks {
    match options.durability {
        Some(DurabilityName::Memory) => Disks::None,
        None if options.preset != Some(PresetName::Init) => Disks::None,
        _ if options.faults.is_some() => Disks::Simulated,
        Some(DurabilityName::Disk) if audit => Disks::Simulated,
        _ => Disks::Real,
    }
}

pub(crate) fn plan(
    name: &str,
    options: &cli::Cluster,
    audit: bool,
    ends_with_us: bool,
) -> anyhow::Result<Plan> {
    let nodes = options.nodes.unwrap_or(run::NODES);
    let node_program = match &options.node_program {
        // Another command may restart the node from a different working directory.
        Some(program) => std::path::absolute(program)?,
        None => sibling_program(NODE_PROGRAM)?,
    };
    let mut plan = Plan {
        name: name.to_owned(),
        mode: options.mode.into(),
        aggregated: options.mode == cli::ModeName::HovercraftPlusPlus,
        admitted: options.middlebox,
        switches: options.switches,
        nodes,
        spare: 0,
        service: options.service.clone(),
        threads: String::new(),
        idle: String::new(),
        audit,
        small_log: options.small_tables.then_some(cluster::SMALL_LOG),
        loopback: options.loopback,
        wire: options.wire.map(Wire::from).or(options.in_kernel.first().map(|_| Wire::Udp)),
        faults: options.faults,
        unicast: options.unicast,
        in_kernel: options.in_kernel.clone(),
        disks: disks(options, audit),
        bmv2: options.switch == cli::SwitchName::Bmv2,
        node_program,
        other_program: options.other_node_program.as_ref().map(std::path::absolute).transpose()?,
        switch_program: sibling_program(SWITCH)?,
        lab_program: std::env::current_exe()?,
        ends_with_us,
    };
    let network = wire::choose(&plan)?.0;

    ensure!(
        !plan.in_kernel.contains(&hovercraft_lab::kernel::Part::Switch)
            || (plan.has_aggregator() && !network.is_aggregated_at_switch()),
        "--in-kernel switch needs --mode hovercraft++ or --middlebox, and does not work with --wire vhost or --switch bmv2"
    );
    let polls = network.is_dpdk();
    let nodes = usize::from(nodes);
    // Kernel UDP keeps the configuration defaults. A thread that polls a device needs its own core. It cannot block, so
    // it yields to the other threads that share the core.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let one = network.is_one_process() || polls && cores <= 2 * nodes;
    let (threads, idle) = match (polls, one) {
        (false, false) => ("auto", "auto"),
        (_, true) => ("inline", if polls { "yield" } else { "auto" }),
        (true, false) => ("split", "yield"),
    };
    let chosen = options.threads.filter(|&name| name != ThreadsName::Auto);
    plan.threads = chosen.map_or(threads, ThreadsName::word).to_owned();
    plan.idle = options.idle.map_or(idle, IdleName::word).to_owned();
    Ok(plan)
}
