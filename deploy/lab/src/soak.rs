//! `hovercraft-lab soak`: a long run under load and faults that fails if a node's resource use grows.
//!
//! ```text
//!   rest-before | fill |-- all-alive: load, faults --| kill the leader |-- one-dead: load, faults --| settle | rest-after
//! ```
//!
//! The chaos test ([`crate::torment`]) restarts nodes, and a restart hides a leak. The soak test injects only faults
//! that a node survives (`soak/faults.rs`). It samples every node at a fixed interval and derives a verdict from the
//! samples (`soak/verdict.rs`). It records no history, so the load generators can be killed as well.

mod faults;
mod generators;
mod report;
mod sample;
mod verdict;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::{Args, ValueEnum as _};
use stdio::{eprintln, print};

use self::faults::Injector;
use self::generators::Generators;
use self::sample::{Phase, Sample};
use self::verdict::{Observations, Parameters};
use crate::action::{Action, Target};
use crate::cli::{self, IdleName, ModeName, PresetName, SwitchName, ThreadsName, WireName};
use crate::cluster::{Lab, Plan};
use crate::run::ELECTION;
use crate::wait;
use crate::{network, status};

/// The interval at which the test checks processes and starts or ends faults.
const TICK: Duration = Duration::from_millis(500);

/// Idle time before the first sample.
const STARTUP: Duration = Duration::from_secs(3);

/// Load without faults at the end. A generator that was just restarted needs it to have replies to report.
const SETTLE: Duration = Duration::from_secs(10);

/// How long the nodes may disagree on the leader, or on the applied index after the load.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(20);

/// The store keeps 16 MiB of changes for watches. The workload fills that history with about 550,000 entries.
const FILL_ENTRIES: u64 = 700_000;

const HELP: &str = "\
Two load generators share the load: one uses sessions, the other is a standard R2P2 client. Faults
follow one another and last 1 to 4 seconds each: packet loss, a link down, a paused node, a killed
generator, and on vhost a killed switch. At half time the leader is killed and stays dead. Before
the test, a closed loop fills the store's watch history.

Nodes are sampled every 10 seconds, or every 2 seconds in a run of under 5 minutes.
Slopes are fitted to the last two thirds of each half, because bounded tables are still filling in
the first third. Nodes run with --small-tables, which fill in 90 seconds at the default rate. Memory
is judged only if the first third of a half is long enough for that. A run of a few minutes has so
few samples that it can mistake the effect of a fault for growth.

Needs root, iproute2 and nftables.

Exit status:
  0    nothing grows
  1    a metric grows, a node or generator failed, the cluster stalled, or the test could not run
  2    usage error
  130  interrupted by a signal";

/// Run a soak test: apply load and faults, and fail if memory, packet buffers or queues grow.
#[derive(Args, Clone, Debug)]
#[command(after_long_help = HELP)]
#[non_exhaustive]
pub struct Options {
    /// Duration of the test.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=9_999))]
    pub minutes: u32,
    /// Network back end of the nodes.
    #[arg(long, default_value = "af_packet", value_parser = PossibleValuesParser::new(["af_packet", "vhost", "udp"]).try_map(|name| WireName::from_str(&name, false)))]
    pub wire: WireName,
    /// Number of nodes.
    #[arg(long, default_value = "3", value_parser = PossibleValuesParser::new(["3", "5"]).try_map(|count| count.parse::<u8>()))]
    pub nodes: u8,
    /// Requests per second, of both generators together.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(10..=9_999_999))]
    pub rate: u32,
    /// Seed that selects the faults and their timing [default: a random seed, which is printed].
    #[arg(long)]
    pub seed: Option<u64>,
    /// Also write the samples and the verdict to this file as JSON.
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Node program [default: `hovercraft-node` in this program's directory].
    #[arg(long, value_name = "PROGRAM")]
    pub node_program: Option<PathBuf>,
    /// Load generator [default: `lancet` in this program's directory].
    #[arg(long, value_name = "PROGRAM")]
    pub load_program: Option<PathBuf>,
}

impl Options {
    /// The cluster that the test runs on.
    #[must_use]
    pub fn cluster(&self) -> cli::Cluster {
        cli::Cluster {
            mode: ModeName::Hovercraft,
            nodes: Some(self.nodes),
            service: "kv".to_owned(),
            preset: Some(PresetName::Paper),
            durability: None,
            threads: Some(ThreadsName::Inline),
            idle: Some(IdleName::Sleep),
            wire: Some(self.wire),
            loopback: false,
            faults: None,
            unicast: false,
            in_kernel: Vec::new(),
            middlebox: None,
            switches: 1,
            switch: SwitchName::Hovercraft,
            small_tables: true,
            node_program: self.node_program.clone(),
            other_node_program: None,
        }
    }
}

/// Runs the test on `cluster`, prints the report, and returns whether the test passed. A failed test leaves its logs.
///
/// # Errors
///
/// If the cluster cannot be started, a fault cannot be injected, or a signal interrupts the test.
pub fn run(options: &Options, cluster: &Plan, load_program: &Path) -> anyhow::Result<bool> {
    network::namespaces_possible()?;
    stdio::can_write(&options.json)?;
    let Options { minutes, nodes, rate, .. } = *options;
    let seed = options.seed.unwrap_or_else(|| rand::random::<u16>().into());
    let mut lab = Lab::up(cluster, &mut |line| eprintln!("{line}"))?;
    let wire = lab.view.state.network.word();
    eprintln!("soak: {minutes} minutes on {wire}, {nodes} nodes, {rate} requests/s, seed {seed}");
    lab.wait_for_leader(ELECTION, &wait::interrupted)?;
    sleep(STARTUP)?;

    let parameters = Parameters { wire, nodes, minutes, rate, seed };
    let mut soak = Soak {
        parameters,
        expected: lab.view.nodes().collect(),
        generators: Generators::new(load_program, parameters),
        injector: Injector::new(options.wire, seed),
        observed: Observations::default(),
        began: Instant::now(),
        next_sample: Duration::ZERO,
        lab,
    };
    soak.run()?;

    let report = verdict::judge(parameters, soak.observed);
    print!("{report}");
    if let Some(file) = &options.json {
        let json = serde_json::to_vec_pretty(&report)?;
        std::fs::write(file, json).with_context(|| format!("cannot write {}", file.display()))?;
    }
    if report.passed {
        soak.lab.down()?;
    } else {
        eprintln!("logs are left in {}", soak.lab.view.path.display());
    }
    Ok(report.passed)
}

/// A soak test in progress.
struct Soak {
    parameters: Parameters,
    lab: Lab,
    /// The nodes that should be running.
    expected: BTreeSet<u8>,
    generators: Generators,
    injector: Injector,
    observed: Observations,
    began: Instant,
    /// When the next sample is due, measured from `began`.
    next_sample: Duration,
}

impl Soak {
    fn run(&mut self) -> anyhow::Result<()> {
        self.sample(Phase::RestBefore);
        self.fill_history()?;
        self.generators.start_missing(&self.lab)?;
        self.run_half(Phase::AllAlive)?;
        self.kill_leader()?;
        self.run_half(Phase::OneDead)?;
        sleep(SETTLE)?;
        self.check_processes()?;
        self.generators.stop(&mut self.observed);
        self.check_processes()?;
        self.check_agreement()?;
        self.sample(Phase::RestAfter);
        Ok(())
    }

    /// At the test's own rate, the history would grow for ten minutes and look like a leak.
    fn fill_history(&self) -> anyhow::Result<()> {
        eprintln!("filling the store's history with {FILL_ENTRIES} entries");
        let mut load = self.generators.start_closed_loop(&self.lab)?;
        let view = &self.lab.view;
        let slowest = || view.nodes().map(|node| Some(view.status(node).ok()?.applied)).min()?;
        // A new store's indexes start from the clock.
        let first = wait_for(slowest)?.context("a node does not answer, before any fault")?;
        let mut applied = first;
        while applied < first + FILL_ENTRIES {
            sleep(TICK)?;
            applied = wait_for(|| slowest().filter(|&now| now > applied))?
                .with_context(|| format!("a node stalled at entry {applied}, before any fault"))?;
        }
        load.stop(&wait::interrupted)
    }

    /// Injects faults and takes samples for half of the test.
    fn run_half(&mut self, phase: Phase) -> anyhow::Result<()> {
        let end = Instant::now() + Duration::from_secs(self.parameters.half_seconds().into());
        while Instant::now() < end {
            self.check_processes()?;
            self.advance_faults()?;
            if self.began.elapsed() >= self.next_sample {
                self.sample(phase);
                self.next_sample += Duration::from_secs(self.parameters.sample_seconds().into());
            }
            sleep(TICK)?;
        }
        self.end_fault();
        Ok(())
    }

    /// Takes one sample of each node that answers.
    fn sample(&mut self, phase: Phase) {
        for node in self.lab.view.awake() {
            let seconds = u32::try_from(self.began.elapsed().as_secs()).unwrap_or(u32::MAX);
            self.observed.samples.extend(Sample::take(&self.lab.view, node, phase, seconds));
        }
    }

    /// Records nodes that have exited as failures, and restarts generators that have given up.
    fn check_processes(&mut self) -> anyhow::Result<()> {
        for node in self.lab.view.dead() {
            if self.expected.remove(&node) {
                let log = self.lab.view.tail_of_log(node);
                self.observed.fail(format!("node {node} exited: {}", log.trim_end()));
            }
        }
        self.generators.restart_exited(&self.lab, &mut self.observed)
    }

    fn kill_leader(&mut self) -> anyhow::Result<()> {
        let Some(leader) = wait_for(|| self.lab.view.agreed_leader().flatten())? else {
            self.observed.fail("the leader was not killed: the nodes agree on none".to_owned());
            return Ok(());
        };
        eprintln!("{}", self.lab.act(&Action::Kill { node: Target::Node(leader) })?.words);
        self.expected.remove(&leader);
        self.observed.count("killed-for-good");
        Ok(())
    }

    /// Checks that all running nodes reach the same applied index once load and faults have ended.
    fn check_agreement(&mut self) -> anyhow::Result<()> {
        let view = &self.lab.view;
        let common_index = || {
            let applied = |&node| Some(view.status(node).ok()?.applied);
            let indexes: BTreeSet<u64> =
                self.expected.iter().map(applied).collect::<Option<_>>()?;
            (indexes.len() <= 1).then_some(())
        };
        if wait_for(common_index)?.is_none() {
            let table = status::of(view, false)?;
            self.observed.fail(format!(
                "the nodes have no common applied index {AGREEMENT_TIMEOUT:?} after the load:\n{table}"
            ));
        }
        Ok(())
    }
}

/// Polls until `poll` returns a value, for at most [`AGREEMENT_TIMEOUT`].
fn wait_for<T>(poll: impl Fn() -> Option<T>) -> anyhow::Result<Option<T>> {
    wait::until(AGREEMENT_TIMEOUT, TICK, || wait::check_interrupt().map(|()| poll()))
}

fn sleep(duration: Duration) -> anyhow::Result<()> {
    wait::sleep_until(Instant::now() + duration)
}
