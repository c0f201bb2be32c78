//! The command line.

mod names;
pub(crate) mod parse;

use std::ffi::OsString;
use std::net::SocketAddrV4;
use std::path::PathBuf;

use anyhow::ensure;
use clap::builder::ArgPredicate;
use clap::{Args, Parser, Subcommand};
use hovercraft_config::VOTERS_MAX;

pub use self::names::{
    DurabilityName, IdleName, ModeName, SwitchName, ThreadsName, WhereName, WireName,
};
use self::parse::{seconds, signal};
use crate::action::Target;
use crate::bench;
use crate::faults::Link;
use crate::torment::draw::Kind;

/// Clusters of real nodes on this machine.
#[derive(Debug, Parser)]
#[command(name = "hovercraft-lab", version)]
pub struct Cli {
    /// Name of the lab; several can be up at once.
    #[arg(long, global = true, default_value = "default")]
    pub name: String,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// How links are named.
const LINKS: &str = "\
A link is A-B (both ways), A>B (one way) or A (all of its links). A and B are nodes' numbers, leader, follower (the first that
does not lead), followers, nodes, clients or all; several are joined by commas: 1,2-3. What the wire dropped and delayed stands
in `hovercraft-lab status`. Needs a lab started with --faults, or on --wire vhost.";

/// How scenarios are written; `scenario.rs` says more.
const SCENARIOS: &str = "\
A scenario is a file in RON, such as those in deploy/lab/scenarios:

  (
      about: \"The leader cannot reach one follower\",
      nodes: 3, rate: 500, seconds: 8,
      steps: [
          (at: \"2s\", do: partition(links: [\"leader>follower\"])),
          (at: \"4s\", do: heal()),
          (at: \"5s\", do: pause(node: \"leader\")),
          (at: \"6500ms\", do: resume()),
      ],
  )

Steps: kill(node), power_cut(node), restart(node), pause(node), resume(node), partition(links, multicast: true), loss(per_mille, links),
delay(ms, jitter_ms, links), heal(links). A node is \"1\", \"leader\", \"follower\", \"paused\", \"dead\", \"all\" or \"switch\", looked up when the
step is taken; restart() is for all that are dead, resume() for all that are paused; without links a step is for all of them. A
link is \"A-B\", one way \"A>B\", or \"A\": all links of A; A and B are nodes, several joined by commas, or leader, follower,
followers, nodes, clients, all. When the load has ended everything is healed and continued, and the history is checked.";

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a cluster and leave it running.
    Up(Cluster),
    /// Ask every node how it is.
    Status {
        /// As JSON, one node per line.
        #[arg(long)]
        json: bool,
    },
    /// Send a signal to a node, or to the switch of `--wire vhost`.
    Kill {
        /// Its number, `leader`, `follower`, or `switch`.
        #[arg(long)]
        node: Target,
        /// The signal, by name or number.
        #[arg(long, default_value = "KILL", value_parser = signal)]
        signal: i32,
    },
    /// End nodes of a lab with --durability disk at once; with --faults their disks lose what was not synced. `restart` starts them again.
    PowerCut {
        /// A number, `leader`, `follower`, or `all`.
        #[arg(long, default_value = "all")]
        node: Target,
    },
    /// Start the switch of a lab again, after it was killed; it then loses and delays nothing.
    StartSwitch,
    /// Start a node again, which remembers nothing but what its disk has; one that lives is killed first.
    Restart {
        /// Its number, `leader`, `follower`, `switch`, or all that are `dead`.
        #[arg(long, default_value = "dead")]
        node: Target,
        /// From now on lives of nodes are this program: another release, as in an upgrade.
        #[arg(long, value_name = "PROGRAM")]
        node_program: Option<PathBuf>,
    },
    /// Start a node on a further host, as on a machine that was just bought, and print where it is, as `hovercraft-ctl members add` and
    /// `members replace` want it.
    AddNode {
        /// Number of a dead node, whose place it is to take; the lowest free one if not given.
        #[arg(long)]
        id: Option<u8>,
    },
    /// End a node for good that `hovercraft-ctl members remove` has removed.
    RemoveNode {
        /// Its number.
        #[arg(long)]
        id: u8,
    },
    /// Stop a node where it stands (SIGSTOP).
    Pause {
        /// Its number, `leader` or `follower`.
        #[arg(long)]
        node: Target,
    },
    /// Let a node go on that was stopped (SIGCONT).
    Resume {
        /// Its number, or all that are `paused`.
        #[arg(long, default_value = "paused")]
        node: Target,
    },
    /// Drop all packets on links, until healed.
    #[command(after_help = LINKS)]
    Partition {
        /// From which all packets are dropped.
        #[arg(required = true)]
        links: Vec<Link>,
        /// Drop packets to multicast groups only: they then reach some of their members.
        #[arg(long)]
        multicast: bool,
    },
    /// Take cuts, loss and delay away again.
    #[command(after_help = LINKS)]
    Heal {
        /// From which links; all if none is named.
        links: Vec<Link>,
    },
    /// Lose packets on links.
    #[command(after_help = LINKS)]
    Loss {
        /// So many of a thousand.
        per_mille: u16,
        /// Where; everywhere if none is named.
        links: Vec<Link>,
    },
    /// Delay packets on links.
    #[command(after_help = LINKS)]
    Delay {
        /// Milliseconds.
        ms: f64,
        /// Up to so many milliseconds more, drawn for each packet: they overtake one another.
        #[arg(long, default_value_t = 0.0)]
        jitter: f64,
        /// Where; everywhere if none is named.
        links: Vec<Link>,
    },
    /// Take a lab down, one that crashed too.
    Down,
    /// Run a command where clients are, in the lab's own folder: `exec -- kvctl --config cluster.ron get k`.
    Exec {
        /// The command and its arguments.
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Start a cluster, drive it with load, kill its leader or play a scenario, check the history, take it down.
    #[command(after_long_help = SCENARIOS)]
    Run(Run),
    /// Run a chaos test: inject faults and change the membership under load, and check every history.
    #[command(name = "chaos", visible_alias = "torment")]
    Torment(Torment),
    /// Measure clusters end to end, each beside an echo of packets of the same sizes.
    Bench(Bench),
    /// Measures the service redis beside Redis alone and Redis with WAIT 1, then YCSB-E; on loopback.
    BenchRedis(bench::redis::Arguments),
    /// The clients of a run or a torment of the service redis.
    #[command(name = crate::redis::load::LOAD, hide = true)]
    LoadRedis(crate::redis::load::Arguments),
    /// Echo datagrams; used by `bench`.
    #[command(name = "echo-datagrams", hide = true)]
    Echo {
        /// Address that it answers at
        own: SocketAddrV4,
        /// Bytes of each answer.
        reply: usize,
    },
    /// Load on the echo; used by `bench`.
    #[command(name = "load-echo", hide = true)]
    LoadEcho {
        /// Where the echo is.
        to: SocketAddrV4,
        /// Packets on their way at a time.
        open: usize,
        /// Bytes of each.
        request: usize,
        /// Milliseconds before the measurement.
        warm: u64,
        /// Milliseconds of it.
        length: u64,
    },
    /// Load on another system; used by `bench --beside`.
    #[command(name = "load-beside", hide = true)]
    LoadBeside {
        /// Whom to speak to.
        system: bench::System,
        /// Where writes go.
        to: SocketAddrV4,
        /// Writes open at a time.
        open: u32,
        /// Bytes of each value.
        value: usize,
        /// Milliseconds before the measurement.
        warm: u64,
        /// Milliseconds of it.
        length: u64,
    },
    /// Step nodes and client of a lab in this process, or look whether that could be; used by `run --wire inproc`.
    #[command(name = crate::inproc::STEP_NODES, hide = true)]
    StepNodes {
        /// The lab's directory.
        directory: Option<PathBuf>,
    },
    /// Be the simulated disks of a lab.
    #[command(name = crate::disks::SERVE, hide = true)]
    ServeDisks {
        /// The lab's directory.
        directory: PathBuf,
    },
    /// Hold network namespaces open until ended; used by `up` and `run`.
    #[command(name = "hold-namespaces", hide = true)]
    Hold {
        /// How many.
        count: usize,
    },
}

/// What cluster to start.
#[derive(Args, Clone, Debug)]
pub struct Cluster {
    /// How it replicates; `unreplicated` has one node. With `--switch bmv2` by default `hovercraft++`.
    #[arg(long, value_enum, default_value = "hovercraft", default_value_if("switch", ArgPredicate::Equals("bmv2".into()), "hovercraft++"))]
    pub mode: ModeName,
    /// Nodes [default: 3, or the scenario's].
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=i64::from(VOTERS_MAX)))]
    pub nodes: Option<u8>,
    /// Service of the nodes: kv, synthetic, redis, or that of --node-program.
    #[arg(long, default_value = "kv")]
    pub service: String,
    /// Where nodes keep their logs. Disks are simulated ones, whose power can be cut, for `run`, `torment` and with --faults; else folders in
    /// $TMPDIR, or /var/tmp.
    #[arg(long, value_enum, ignore_case = true, default_value = "memory")]
    pub durability: DurabilityName,
    /// Network and application on two threads of a node, or on one; by default on one where nodes poll and cores are few.
    #[arg(long, value_enum)]
    pub threads: Option<ThreadsName>,
    /// What an empty poll of a node does; by default what suits the cores of this machine.
    #[arg(long, value_enum)]
    pub idle: Option<IdleName>,
    /// What packets go over; by default DPDK where it is possible, else kernel UDP.
    #[arg(long, value_enum)]
    pub wire: Option<WireName>,
    /// Loopback addresses even where network namespaces are possible.
    #[arg(long, conflicts_with = "wire")]
    pub loopback: bool,
    /// Put a switch that is a process between nodes, which `partition`, `loss` and `delay` can be told to; the seed of what is
    /// drawn. On --wire vhost one is always there.
    #[arg(long, value_name = "SEED", num_args = 0..=1, default_missing_value = "1", conflicts_with = "loopback")]
    pub faults: Option<u64>,
    /// A network without multicast: clients send each node a copy of their requests (`fan_out: unicast`).
    #[arg(long, conflicts_with_all = ["middlebox", "switch"])]
    pub unicast: bool,
    /// Leave these to programs in the kernel, on kernel UDP unless another wire is named; the cluster has no key then.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PARTS")]
    pub in_kernel: Vec<crate::kernel::Part>,
    /// Put a middlebox before the nodes, which refuses ordered requests while so many are in the system.
    #[arg(long, value_name = "LIMIT", num_args = 0..=1, default_missing_value = "1000", value_parser = clap::value_parser!(u32).range(1..))]
    pub middlebox: Option<u32>,
    /// So many aggregators and middleboxes, of which all but one stand by; with --mode hovercraft++ or --middlebox.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=4))]
    pub switches: u8,
    /// What aggregates and admits. `bmv2` joins all nodes and clients, on kernel UDP, is a tenth as fast, and has longer time-outs; it takes
    /// `simple_switch` and `p4c-bm2-ss` on PATH.
    #[arg(long, value_enum, default_value = "hovercraft")]
    pub switch: SwitchName,
    /// A log and tables so small that minutes of load go round all of them: then memory that grows is lost.
    #[arg(long)]
    pub small_tables: bool,
    /// Program of a node, for a service of your own; by default `hovercraft-node` beside this program.
    #[arg(long)]
    pub node_program: Option<PathBuf>,
    /// Program of another release: every next life of a node is of the other one, so that both serve in one cluster.
    #[arg(long, value_name = "PROGRAM")]
    pub other_node_program: Option<PathBuf>,
}

/// A run under load.
#[derive(Args, Clone, Debug)]
pub struct Run {
    /// A file that says what is done to the cluster, and when, instead of killing its leader; see --help.
    pub scenario: Option<PathBuf>,
    /// What cluster to start.
    #[command(flatten)]
    pub cluster: Cluster,
    /// Requests per second [default: 2000, or the scenario's].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub rate: Option<u32>,
    /// Length of the load [default: 20, or the scenario's].
    #[arg(long, value_parser = clap::value_parser!(u32).range(3..=3_600))]
    pub seconds: Option<u32>,
    /// Leave the killed leader dead: else it is started again, and `catchup_ms` says how long it takes to vote and catch up.
    #[arg(long, conflicts_with = "scenario")]
    pub no_restart: bool,
    /// Say at the end how fast a cluster can be here, unless this one is kept or the result is written as JSON.
    #[arg(long)]
    pub headline: bool,
    /// Leave the cluster running and say how to talk to it.
    #[arg(long)]
    pub keep: bool,
    /// Write the result as JSON, too.
    #[arg(long)]
    pub json: Option<PathBuf>,
    /// Load generator; by default `lancet` beside this program.
    #[arg(long)]
    pub load_program: Option<PathBuf>,
}

/// What to do to a cluster for minutes or hours.
#[derive(Args, Clone, Debug)]
pub struct Torment {
    /// What cluster to start.
    #[command(flatten)]
    pub cluster: Cluster,
    /// How long.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1_440))]
    pub minutes: u32,
    /// Which faults, and in which order.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Requests per second.
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub rate: u32,
    /// Kinds of faults; all if none is named.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub kinds: Vec<Kind>,
    /// Write the summary as JSON, too.
    #[arg(long)]
    pub json: Option<PathBuf>,
    /// Load generator; by default `lancet` beside this program.
    #[arg(long)]
    pub load_program: Option<PathBuf>,
}

/// What to measure.
#[derive(Args, Clone, Debug)]
pub struct Bench {
    /// Requests open at a time.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 64, 256], value_parser = clap::value_parser!(u32).range(1..=4_096))]
    pub open: Vec<u32>,
    /// How clusters replicate.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [ModeName::Unreplicated, ModeName::Raft, ModeName::Hovercraft])]
    pub modes: Vec<ModeName>,
    /// Across network namespaces (which need root), or on loopback addresses.
    #[arg(long = "where", value_enum, value_delimiter = ',', default_values_t = [WhereName::Namespaces, WhereName::Loopback])]
    pub places: Vec<WhereName>,
    /// Rounds of each cell, of which the medians are shown; each round measures the floor as well.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub rounds: u32,
    /// Length of a round.
    #[arg(long, default_value_t = 1.0, value_parser = seconds)]
    pub seconds: f64,
    /// Bytes of a request, as the service sees it.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u32).range(24..=1_400))]
    pub request: u32,
    /// Bytes of a reply, as the service gives it.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(8..=1_400))]
    pub reply: u32,
    /// Nodes of a replicated cluster.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=15))]
    pub nodes: u8,
    /// Network and application on two threads of a node, or on one.
    #[arg(long, value_enum, default_value = "auto")]
    pub threads: ThreadsName,
    /// What an empty poll of a node does; by default what suits the cores of this machine.
    #[arg(long, value_enum)]
    pub idle: Option<IdleName>,
    /// With `disk` every system syncs what it writes, in $TMPDIR or /var/tmp, and the floor is as many loops of the same writes and syncs as
    /// there are nodes.
    #[arg(long, value_enum, ignore_case = true, default_value = "memory")]
    pub durability: DurabilityName,
    /// Measure these, too, on loopback: they have to be installed. Writes of as many bytes as a request has.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub beside: Vec<bench::System>,
    /// Leave these to programs in the kernel, in namespaces; the cluster has no key then.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PARTS")]
    pub in_kernel: Vec<crate::kernel::Part>,
    /// Write the rows as JSON, too.
    #[arg(long)]
    pub json: Option<PathBuf>,
    /// Program of a node; by default `hovercraft-node` beside this program.
    #[arg(long)]
    pub node_program: Option<PathBuf>,
    /// Load generator; by default `lancet` beside this program.
    #[arg(long)]
    pub load_program: Option<PathBuf>,
}

impl Cluster {
    /// That it can be left running.
    ///
    /// # Errors
    ///
    /// On a wire that only its own process reaches.
    pub fn check_up(&self) -> anyhow::Result<()> {
        ensure!(
            self.wire != Some(WireName::Inproc),
            "--wire inproc: nodes and client are one process, and nobody else reaches the nodes; choose another wire, or `run`"
        );
        Ok(())
    }
}

impl Run {
    /// That nothing is asked for which one process with everything in it has not got.
    ///
    /// # Errors
    ///
    /// What that is.
    pub fn check(&self) -> anyhow::Result<()> {
        let cluster = &self.cluster;
        if cluster.wire != Some(WireName::Inproc) {
            return Ok(());
        }
        let not_there = [
            (self.keep, "--keep", "its client is one with the nodes and ends with the run"),
            (self.load_program.is_some(), "--load-program", "the load is part of the process"),
            (cluster.node_program.is_some(), "--node-program", "the nodes are this program"),
            (
                cluster.threads == Some(ThreadsName::Split),
                "--threads split",
                "one thread steps all nodes",
            ),
        ];
        for (asked, option, why) in not_there {
            ensure!(!asked, "{option}: not with --wire inproc: {why}");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
