//! `--costs`: measures the CPU costs of the simulator's model (deploy/figures/README.md).
//!
//! [`halves`] times the turns of real nodes, and [`fit`] derives a cost for each kind of work from them. [`stacks`]
//! times the back ends. The program then predicts clusters that it did not fit, and prints the errors.
//!
//! A shared host's speed changes by a factor of two within seconds. Each pass therefore measures everything briefly,
//! so that all costs describe the same machine. A turn's time is its median over the passes, because a real node does not
//! run at the best speed either.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use figures::costs::{Costs, Half, Work};
use stdio::println;

use crate::services::ServiceName;
use crate::shape::{Mode, Replier, Shape, Wire, word};

mod fit;
mod halves;
mod stacks;

use halves::{Recording, Role, Turns};
use stacks::Times;

/// A turn's work, and the time that it took.
type Sample = (Work, Duration);

/// The sessions that take turns, as in `hovercraft-lab bench --where dpdk`. Their state does not fit the fastest cache.
const SESSIONS: u32 = 1_000;

const fn shape(mode: Mode, nodes: u8, batch: usize, request: usize, reply: usize) -> Shape {
    let (replier, wire) = (Replier::Jbsq, Wire::Memory);
    Shape {
        mode,
        nodes,
        request,
        reply,
        batch,
        replier,
        key: true,
        client_key: false,
        encryption: false,
        wire,
        sessions: SESSIONS,
        service: ServiceName::Synthetic,
        reads_per_thousand: 0,
        read_index: false,
        engine: false,
        disk: false,
        alone: false,
        learner: false,
    }
}

/// The clusters that the costs are fitted to.
const FITTED: [Shape; 10] = [
    shape(Mode::Raft, 3, 1, 24, 8),
    shape(Mode::Raft, 3, 16, 24, 8),
    shape(Mode::Raft, 3, 8, 512, 8),
    shape(Mode::Raft, 9, 2, 24, 8),
    shape(Mode::Hovercraft, 3, 1, 24, 8),
    shape(Mode::Hovercraft, 3, 16, 24, 8),
    shape(Mode::Hovercraft, 3, 8, 512, 8),
    shape(Mode::Hovercraft, 9, 2, 24, 8),
    // With many sessions, the memory for long replies would still be growing after the warm-up.
    Shape { sessions: 0, ..shape(Mode::Hovercraft, 3, 1, 24, 6_000) },
    shape(Mode::HovercraftPlusPlus, 3, 2, 24, 8),
];

/// The clusters that check the fit.
const CHECKED: [Shape; 5] = [
    shape(Mode::Raft, 5, 4, 64, 8),
    shape(Mode::Raft, 7, 1, 256, 8),
    shape(Mode::Hovercraft, 5, 4, 64, 8),
    shape(Mode::Hovercraft, 7, 32, 256, 1_000),
    shape(Mode::HovercraftPlusPlus, 9, 4, 24, 8),
];

/// The passes in each of `--rounds` after the first.
const PASSES_PER_ROUND: u32 = 10;

/// The leader and a follower of each cluster.
fn record(shapes: &[Shape]) -> Result<Vec<[Recording; 2]>> {
    let both =
        |&shape| Ok([Recording::new(shape, Role::Leader)?, Recording::new(shape, Role::Follower)?]);
    shapes.iter().map(both).collect()
}

/// Measures the costs and writes them to `file`.
///
/// # Errors
///
/// A cluster does not answer, a back end does not start, or the file cannot be written.
pub(crate) fn write(file: &Path, rounds: u32) -> Result<()> {
    stdio::can_write(&Some(file.to_owned()))?;
    let (mut fitted, mut checked) = (record(&FITTED)?, record(&CHECKED)?);
    let (mut loopback, mut round_trip) = (Times::NONE, Duration::MAX);
    #[cfg(feature = "dpdk")]
    // A tuple drops its fields in order, so the ports are gone before their link.
    let (mut dpdk, (sender, receiver, carry)) = (Times::NONE, &mut crate::cables::pair()?);
    for _ in 0..=(rounds - 1) * PASSES_PER_ROUND {
        fitted.iter_mut().chain(&mut checked).flatten().try_for_each(Recording::replay)?;
        loopback.keep_fastest(stacks::loopback()?);
        round_trip = round_trip.min(stacks::round_trip()?);
        #[cfg(feature = "dpdk")]
        dpdk.keep_fastest(stacks::measure(sender, (receiver, crate::world::CLIENT), carry)?);
    }
    let typical = |clusters: Vec<[Recording; 2]>| -> Vec<[Turns; 2]> {
        clusters.into_iter().map(|nodes| nodes.map(Recording::into_medians)).collect()
    };
    let (fitted, checked) = (typical(fitted), typical(checked));
    let network = |role: usize| fitted.iter().flat_map(|it| &it[role].network).copied().collect();
    let application = fitted.iter().flatten().flat_map(|it| &it.application).copied().collect();
    let mut costs = Costs::default();
    costs.machine = machine();
    [costs.leader, costs.follower, costs.application] =
        [network(0), network(1), application].map(|samples: Vec<_>| fit::fit(&samples));
    costs.loopback = loopback.costs();
    costs.wake_up_ns = stacks::wake_up_ns(round_trip, &costs.loopback);
    #[cfg(feature = "dpdk")]
    {
        costs.dpdk = dpdk.costs();
    }
    #[cfg(not(feature = "dpdk"))]
    copy_reference_dpdk(&mut costs)?;
    let text = serde_json::to_string_pretty(&costs)? + "\n";
    std::fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))?;
    println!("Wrote the costs of {} to {}.", costs.machine, file.display());
    check(&costs, &checked);
    Ok(())
}

#[cfg(not(feature = "dpdk"))]
fn copy_reference_dpdk(costs: &mut Costs) -> Result<()> {
    stdio::eprintln!(
        "hovercraft-bench: this program was built without DPDK, so the file has the DPDK costs of the reference \
         machine. To measure them here, build it with the feature `dpdk`"
    );
    costs.dpdk = serde_json::from_str::<Costs>(figures::costs::REFERENCE)?.dpdk;
    costs.machine += ", with the reference machine's DPDK costs";
    Ok(())
}

/// The processor's name, and whether the build distorts the times.
fn machine() -> String {
    let cpus = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let field = |name| cpus.lines().find_map(|line| line.strip_prefix(name)?.split_once(':'));
    let model = field("model name").map_or(std::env::consts::ARCH, |(_, model)| model.trim());
    let is_virtual = field("flags").is_some_and(|(_, flags)| flags.contains(" hypervisor"));
    let kind = if is_virtual { " (virtual machine)" } else { "" };
    let build = if cfg!(debug_assertions) { ", debug build" } else { "" };
    format!("{model}{kind}{build}")
}

/// Prints the model's errors for [`CHECKED`].
fn check(costs: &Costs, recordings: &[[Turns; 2]]) {
    println!("CPU ns per request in clusters that were not fitted:");
    println!("mode          nodes batch request reply  thread       measured    model    error");
    for (shape, [leader, follower]) in CHECKED.into_iter().zip(recordings) {
        let Shape { mode, nodes, batch, request, reply, .. } = shape;
        let Turns { network, application, requests } = leader;
        let rows: [(_, _, &Half); 3] = [
            ("leader", network, &costs.leader),
            ("follower", &follower.network, &costs.follower),
            ("application", application, &costs.application),
        ];
        for (thread, samples, half) in rows {
            let mean = |sum: Duration| sum.as_secs_f64() * 1e9 / f64::from(*requests);
            let measured = mean(samples.iter().map(|(_, time)| time).sum());
            let model = mean(samples.iter().map(|(work, _)| half.time(work)).sum());
            let (mode, error) = (word(mode), 100.0 * (model / measured - 1.0));
            println!(
                "{mode:13} {nodes:5} {batch:5} {request:7} {reply:5}  {thread:12} {measured:8.0} {model:8.0} \
                 {error:+6.0} %"
            );
        }
    }
}
