//! Runs an experiment of the papers' figures on the [`timed`] cluster, with the costs of a real machine.
//!
//! This module turns the experiment into a cluster and a workload, and `loads.rs` measures them. The same input always
//! gives the same points. deploy/figures/README.md describes the cost model and its errors.

use core::fmt::Debug;
use core::ops::RangeInclusive;
use core::time::Duration;

use anyhow::{Result, bail, ensure};
use figures::costs::{Costs, REFERENCE, Stack};
use figures::{Backend, Experiment, KernelPart, Load, Point, Replier, Setting, System};
use hovercraft::deputy::Duties;
use hovercraft::replica::Mode;
use hovercraft::replier::ReplierPolicy;

use crate::timed::{self, KernelSetup, Link, Mix, Setup, Workload};

mod loads;
mod reads;

use loads::Testbed;
pub use reads::{Readers, read_capacity};

/// How long a node on kernel UDP polls after a request, with its default `idle: auto`.
const POLLS_FOR: Duration = Duration::from_micros(50);

/// How long an experiment runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Effort {
    /// Few, short steps.
    Quick,
    /// Enough for a plot.
    Full,
}

/// The costs of the reference machine.
///
/// # Panics
///
/// If the built-in file is invalid.
#[must_use]
pub fn reference_costs() -> Costs {
    serde_json::from_str(REFERENCE).expect("the reference costs are valid")
}

/// Runs an experiment and returns its points.
///
/// # Errors
///
/// A parameter is out of range, or the cluster does not work with these links and costs.
pub fn run(experiment: &Experiment, costs: &Costs, effort: Effort) -> Result<Vec<Point>> {
    let (mut setup, workload) =
        (setup(&experiment.system, costs)?, workload(&experiment.workload, costs)?);
    setup.has_coarse_clock = experiment.system.setting == Setting::Paper
        && matches!(experiment.workload, figures::Workload::Synthetic { .. })
        && workload.service_time.subsec_nanos().is_multiple_of(1_000);
    let testbed = Testbed { setup, workload, effort };
    match &experiment.load {
        Load::Curve => testbed.curve(),
        &Load::UnderSlo { p99_us } => Ok(vec![testbed.under_slo(p99_us)?]),
        Load::Closed { clients } => {
            let run = |&count| testbed.closed(u16::try_from(within("clients", count, 1..=1_000)?)?);
            clients.iter().map(run).collect()
        }
        Load::Paced { utilizations } => {
            for &utilization in utilizations {
                within("utilizations", utilization, 0.001..=1.0)?;
            }
            testbed.paced(utilizations)
        }
        &Load::Bursts { requests, rate } => {
            let burst = within("requests", requests, 1..=1_000)?;
            Ok(vec![testbed.bursts(burst, within("rate", rate, 1_000..=100_000_000)?)?])
        }
        &Load::LeaderKilled { utilization } => {
            within("nodes of a cluster that loses its leader", setup.nodes, 3..=9)?;
            testbed.leader_killed(within("utilization", utilization, 0.001..=1.0)?)
        }
        other => bail!("the simulator does not support the load {other:?}"),
    }
}

fn within<T: Debug + PartialOrd>(name: &str, value: T, range: RangeInclusive<T>) -> Result<T> {
    ensure!(
        range.contains(&value),
        "{name} = {value:?}: must be {:?} to {:?}",
        range.start(),
        range.end()
    );
    Ok(value)
}

fn ns(time: u32) -> Duration {
    Duration::from_nanos(time.into())
}

fn setup(system: &System, costs: &Costs) -> Result<Setup> {
    let (mode, has_aggregator) = match system.mode {
        figures::Mode::Unreplicated => (Mode::Unreplicated, false),
        figures::Mode::Raft => (Mode::Raft, false),
        figures::Mode::Hovercraft => (Mode::Hovercraft, false),
        figures::Mode::HovercraftPlusPlus => (Mode::Hovercraft, true),
        other => bail!("the simulator does not support the mode {other:?}"),
    };
    let replier = match system.replier {
        None | Some(Replier::Jbsq) => ReplierPolicy::Jbsq,
        Some(Replier::JbsqRotating) => ReplierPolicy::JbsqRotating,
        Some(Replier::Random) => ReplierPolicy::Random,
        Some(Replier::Leader) => ReplierPolicy::Leader,
        Some(other) => bail!("the simulator does not support the replier {other:?}"),
    };
    let (usual, is_shipped) = (Setup::default(), system.setting == Setting::Shipped);
    let (node_costs, kernel) = backend(system, costs)?;
    ensure!(
        system.middlebox.is_none() || (mode == Mode::Hovercraft && kernel.is_none()),
        "a middlebox needs multicast: use the back end dpdk, and the mode hovercraft or hovercraft++"
    );
    let is_unbatched = kernel.is_some() && !is_shipped;
    let nodes_max = if mode == Mode::Unreplicated { 1 } else { 9 };
    Ok(Setup {
        mode,
        nodes: within("nodes", system.nodes, 1..=nodes_max)?,
        replier,
        bound: within("bound", system.bound.unwrap_or(usual.bound), 1..=16_384)?,
        has_aggregator,
        middlebox: system
            .middlebox
            .map(|limit| within("middlebox", limit, 1..=1 << 20))
            .transpose()?,
        kernel,
        append_entries_max: if is_unbatched { 1 } else { usual.append_entries_max },
        coalesces: is_shipped,
        retries_refused: is_shipped,
        link: Link {
            bits_per_s: u64::from(within("link_mbit", system.link_mbit, 1..=1_000_000)?)
                * 1_000_000,
            queue_bytes: within(
                "link_queue_bytes",
                costs.assumed.link_queue_bytes,
                1_500..=1 << 30,
            )? as usize,
            delay: ns(costs.assumed.link_delay_ns),
            loss_per_mille: 0,
        },
        costs: node_costs,
        ..usual
    })
}

/// The costs of DPDK, with those of a NIC's driver.
fn dpdk_stack(costs: &Costs) -> Stack {
    let mut stack = costs.dpdk;
    for direction in [&mut stack.receive, &mut stack.send] {
        direction.datagram_ns = direction.datagram_ns.saturating_add(costs.assumed.driver_ns);
    }
    stack
}

/// The costs of a node on the system's back end, and its kernel.
fn backend(system: &System, costs: &Costs) -> Result<(timed::Costs, Option<KernelSetup>)> {
    let &Costs { leader, follower, application, assumed, .. } = costs;
    let has = |part| system.in_kernel.contains(&part);
    let (stack, kernel) = match system.backend {
        Backend::Dpdk => {
            ensure!(system.in_kernel.is_empty(), "in_kernel needs the back end kernel");
            (dpdk_stack(costs), None)
        }
        Backend::Kernel => {
            let mut stack = costs.loopback;
            let percent = within("interrupt_percent", assumed.interrupt_percent, 0..=100)?;
            let interrupt_ns = stack.send.datagram_ns / 100 * u32::from(percent);
            stack.send.datagram_ns =
                (stack.send.datagram_ns - interrupt_ns).saturating_add(assumed.driver_ns);
            let kernel = KernelSetup {
                wake_up: ns(costs.wake_up_ns),
                interrupt: ns(interrupt_ns) + ns(assumed.driver_ns),
                bpf_receive: ns(assumed.bpf_receive_ns),
                bpf_send: ns(assumed.bpf_send_ns) + ns(assumed.driver_ns),
                polls_for: POLLS_FOR * u32::from(system.setting == Setting::Shipped),
                has_tc: has(KernelPart::Tc),
                duties: Duties {
                    quorum: has(KernelPart::Quorum),
                    fast_ack: has(KernelPart::FastAck),
                },
            };
            (stack, Some(kernel))
        }
        other => bail!("the simulator does not support the back end {other:?}"),
    };
    Ok((timed::Costs { leader, follower, application, stack }, kernel))
}

fn workload(workload: &figures::Workload, costs: &Costs) -> Result<Workload> {
    let usual = Workload::default();
    Ok(match *workload {
        figures::Workload::Synthetic {
            service_us,
            slow_share,
            request_bytes,
            reply_bytes,
            reads,
        } => Workload {
            service_time: Duration::from_secs_f64(
                within("service_us", service_us, 0.0..=1e4)? / 1e6,
            ),
            request_bytes: within("request_bytes", request_bytes, 24..=1 << 16)? as usize,
            reply_bytes: within("reply_bytes", reply_bytes, 8..=1 << 16)? as usize,
            mix: Mix::Bimodal {
                slow_share: within("slow_share", slow_share, 0.0..=1.0)?,
                reads: within("reads", reads, 0.0..=1.0)?,
            },
            ..usual
        },
        figures::Workload::YcsbE => {
            let assumed = &costs.assumed;
            let [scan, record, insert] =
                [assumed.scan_ns, assumed.scan_record_ns, assumed.insert_ns].map(ns);
            Workload { mix: Mix::YcsbE { scan, record, insert }, ..usual }
        }
        figures::Workload::YcsbEOnKv => {
            let [scan, record, insert] = costs.assumed.kv_ns.map(ns);
            Workload { mix: Mix::YcsbE { scan, record, insert }, ..usual }
        }
        figures::Workload::RetwisAddUser => Workload { mix: Mix::RetwisAddUser, ..usual },
        other => bail!("the simulator does not support the workload {other:?}"),
    })
}
