//! `--costs`: measures the CPU costs of the simulator's model (docs/internals/benchmarks.md, "The cost model").
//!
//! [`halves`] times the turns of real nodes, and [`fit`] derives a cost for each kind of work from them. [`stacks`]
//! times the back ends. The program then predicts clusters that it did not fit, and prints the errors.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use figures::costs::{Costs, Half, Work};
use stdio::println;

use crate::world::{Mode, Replier, Shape, Wire, word};

mod fit;
mod halves;
mod stacks;

use halves::{Role, Turns};

/// A turn's work, and the time that it took.
type Sample = (Work, Duration);

const fn shape(mode: Mode, nodes: u8, batch: usize, request: usize, reply: usize) -> Shape {
    let (replier, wire) = (Replier::Jbsq, Wire::Memory);
    Shape { mode, nodes, request, reply, batch, replier, key: false, client_key: false, wire }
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
    shape(Mode::Hovercraft, 3, 1, 24, 6_000),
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

/// Measures the costs and writes them to `file`. Each turn counts with its fastest of `rounds` replays.
///
/// # Errors
///
/// A cluster does not answer, a back end does not start, or the file cannot be written.
pub(crate) fn write(file: &Path, rounds: u32) -> Result<()> {
    stdio::can_write(&Some(file.to_owned()))?;
    let (mut leader, mut follower, mut application) = (Vec::new(), Vec::new(), Vec::new());
    for shape in FITTED {
        for (role, network) in [(Role::Leader, &mut leader), (Role::Follower, &mut follower)] {
            let turns = halves::measure(shape, role, rounds)?;
            network.extend(turns.network);
            application.extend(turns.application);
        }
    }
    let mut costs = Costs::default();
    costs.machine = machine();
    [costs.leader, costs.follower, costs.application] =
        [leader, follower, application].map(|samples| fit::fit(&samples));
    costs.loopback = stacks::loopback()?;
    costs.wake_up_ns = stacks::wake_up(&costs.loopback)?;
    add_dpdk(&mut costs)?;
    let text = serde_json::to_string_pretty(&costs)? + "\n";
    std::fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))?;
    println!("Wrote the costs of {} to {}.", costs.machine, file.display());
    check(&costs, rounds)
}

#[cfg(feature = "dpdk")]
fn add_dpdk(costs: &mut Costs) -> Result<()> {
    // A tuple drops its fields in order, so the ports are gone before their link.
    let (sender, receiver, carry) = &mut crate::ports::pair()?;
    costs.dpdk = stacks::measure(sender, (receiver, crate::world::CLIENT), carry)?;
    Ok(())
}

#[cfg(not(feature = "dpdk"))]
fn add_dpdk(costs: &mut Costs) -> Result<()> {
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
fn check(costs: &Costs, rounds: u32) -> Result<()> {
    println!("CPU ns per request in clusters that were not fitted:");
    println!("mode          nodes batch request reply  thread       measured    model    error");
    for shape @ Shape { mode, nodes, batch, request, reply, .. } in CHECKED {
        let Turns { network, application, requests } =
            halves::measure(shape, Role::Leader, rounds)?;
        let follower = halves::measure(shape, Role::Follower, rounds)?.network;
        let rows: [(_, _, &Half); 3] = [
            ("leader", network, &costs.leader),
            ("follower", follower, &costs.follower),
            ("application", application, &costs.application),
        ];
        for (thread, samples, half) in rows {
            let mean = |sum: Duration| sum.as_secs_f64() * 1e9 / f64::from(requests);
            let measured = mean(samples.iter().map(|(_, time)| time).sum());
            let model = mean(samples.iter().map(|(work, _)| half.time(work)).sum());
            let (mode, error) = (word(mode), 100.0 * (model / measured - 1.0));
            println!(
                "{mode:13} {nodes:5} {batch:5} {request:7} {reply:5}  {thread:12} {measured:8.0} {model:8.0} \
                 {error:+6.0} %"
            );
        }
    }
    Ok(())
}
