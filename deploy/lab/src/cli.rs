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
    DurabilityName, IdleName, ModeName, PresetName, SwitchName, ThreadsName, WhereName, WireName,
};
use self::parse::{seconds, signal};
use crate::action::Target;
use crate::bench;
use crate::faults::Link;
use crate::torment::draw::Kind;

/// Start, test and benchmark HovercRaft clusters on this machine.
#[derive(Debug, Parser)]
#[command(name = "hovercraft-lab", version)]
pub struct Cli {
    /// Name of the lab. Labs with different names can run at the same time.
    #[arg(long, global = true, default_value = "default")]
    pub name: String,
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// Help text on the syntax of links.
const LINKS: &str = "\
A link is A-B (both directions), A>B (one direction) or A (all links of A). A and B are node IDs,
leader, follower (the first node that is not the leader), followers, nodes, clients or all. Join
several with commas: 1,2-3.

`hovercraft-lab status` shows how many packets were dropped and delayed. The lab must have been
started with --faults or with --wire vhost.";

/// Help text on the syntax of scenarios. `scenario.rs` has the full reference.
const SCENARIOS: &str = "\
A scenario is a RON file, such as those in deploy/lab/scenarios:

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

Steps: kill(node), power_cut(node), restart(node), pause(node), resume(node), transfer(),
partition(links, multicast: true), loss(per_mille, links), delay(ms, jitter_ms, links), heal(links).

A node is \"1\", \"leader\", \"follower\", \"paused\", \"dead\", \"all\" or \"switch\". It is
resolved when the step runs. restart() applies to all dead nodes, and resume() to all paused nodes.

A link is \"A-B\" (both directions), \"A>B\" (one direction) or \"A\" (all links of A). A and B are
node IDs joined by commas, or leader, follower, followers, nodes, clients or all. A step without
links applies to all links.

After the load, all links are healed, paused nodes are resumed, and the history is checked.";

/// A command of `hovercraft-lab`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a cluster and leave it running.
    Up(Cluster),
    /// Show the role, term and log indexes of every node.
    Status {
        /// Print JSON, one line per node.
        #[arg(long)]
        json: bool,
    },
    /// Send a signal to a node, or to the switch of `--wire vhost`.
    Kill {
        /// A node ID, `leader`, `follower`, `switch` or `aggregator`.
        #[arg(long)]
        node: Target,
        /// The signal, by name or number.
        #[arg(long, default_value = "KILL", value_parser = signal)]
        signal: i32,
    },
    /// Simulate a power cut in a lab that keeps its logs on disk.
    ///
    /// The nodes are killed at once. With --faults their disks also lose all writes that were not synced. `restart`
    /// starts the nodes again.
    PowerCut {
        /// A node ID, `leader`, `follower` or `all`.
        #[arg(long, default_value = "all")]
        node: Target,
    },
    /// Restart a killed switch. The new switch has no fault rules.
    StartSwitch,
    /// Restart a node, killing it first if it is running. It keeps only the data on its disk.
    Restart {
        /// A node ID, `leader`, `follower`, `switch`, or `dead` for all dead nodes.
        #[arg(long, default_value = "dead")]
        node: Target,
        /// Use this program for all nodes that start from now on, as in a rolling upgrade.
        #[arg(long, value_name = "PROGRAM")]
        node_program: Option<PathBuf>,
    },
    /// Start a node on a spare host, and print its arguments for `hovercraft-ctl members add` or `members replace`.
    AddNode {
        /// ID of a dead node to replace [default: the lowest unused ID].
        #[arg(long)]
        id: Option<u8>,
    },
    /// Stop a node permanently, after `hovercraft-ctl members remove` has removed it.
    RemoveNode {
        /// The node's ID.
        #[arg(long)]
        id: u8,
    },
    /// Pause a node (SIGSTOP).
    Pause {
        /// A node ID, `leader` or `follower`.
        #[arg(long)]
        node: Target,
    },
    /// Resume a paused node (SIGCONT).
    Resume {
        /// A node ID, or `paused` for all paused nodes.
        #[arg(long, default_value = "paused")]
        node: Target,
    },
    /// Drop all packets on links until they are healed.
    #[command(after_help = LINKS)]
    Partition {
        /// The links to cut.
        #[arg(required = true)]
        links: Vec<Link>,
        /// Drop only multicast packets, which then reach only part of their group.
        #[arg(long)]
        multicast: bool,
    },
    /// Remove partitions, packet loss and delay from links.
    #[command(after_help = LINKS)]
    Heal {
        /// The links to heal [default: all].
        links: Vec<Link>,
    },
    /// Drop a random share of the packets on links.
    #[command(after_help = LINKS)]
    Loss {
        /// Packets to drop per thousand.
        per_mille: u16,
        /// The links to affect [default: all].
        links: Vec<Link>,
    },
    /// Delay packets on links.
    #[command(after_help = LINKS)]
    Delay {
        /// Delay in milliseconds.
        ms: f64,
        /// Add a random delay of up to this many milliseconds to each packet, which reorders packets.
        #[arg(long, default_value_t = 0.0)]
        jitter: f64,
        /// The links to affect [default: all].
        links: Vec<Link>,
    },
    /// Stop a lab and remove its files. Also cleans up after a crash.
    Down,
    /// Run a command in the clients' network and the lab's directory: `exec -- kvctl get k`.
    ///
    /// HOVERCRAFT_CONFIG names the lab's cluster.ron.
    Exec {
        /// The command and its arguments.
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Start a cluster, apply load, kill nodes or play a scenario, check the history, and stop the cluster.
    #[command(after_long_help = SCENARIOS)]
    Run(Run),
    /// Run a chaos test: inject faults and change the membership under load, and check every history.
    #[command(name = "chaos", visible_alias = "torment")]
    Torment(Torment),
    /// Measure throughput and latency end to end, next to a UDP echo with the same packet sizes.
    Bench(Bench),
    /// Compare the redis service with standalone Redis and Redis with WAIT 1, then run YCSB-E. Uses loopback.
    BenchRedis(bench::redis::Arguments),
    /// Run the Redis clients of `run` or `chaos`.
    #[command(name = crate::redis::load::LOAD, hide = true)]
    LoadRedis(crate::redis::load::Arguments),
    /// Echo datagrams. Used by `bench`.
    #[command(name = "echo-datagrams", hide = true)]
    Echo {
        /// The address to listen on.
        own: SocketAddrV4,
        /// Reply size in bytes.
        reply: usize,
    },
    /// Send load to the echo server. Used by `bench`.
    #[command(name = "load-echo", hide = true)]
    LoadEcho {
        /// The address of the echo server.
        to: SocketAddrV4,
        /// Packets in flight.
        open: usize,
        /// Packet size in bytes.
        request: usize,
        /// Warm-up in milliseconds.
        warm: u64,
        /// Measurement time in milliseconds.
        length: u64,
    },
    /// Send load to another system. Used by `bench --beside`.
    #[command(name = "load-beside", hide = true)]
    LoadBeside {
        /// The system under test.
        system: bench::System,
        /// The address that accepts writes.
        to: SocketAddrV4,
        /// Writes in flight.
        open: u32,
        /// Value size in bytes.
        value: usize,
        /// Warm-up in milliseconds.
        warm: u64,
        /// Measurement time in milliseconds.
        length: u64,
    },
    /// Run a lab's nodes and client in this process. Used by `run --wire inproc`.
    #[command(name = crate::inproc::STEP_NODES, hide = true)]
    StepNodes {
        /// The lab's directory. Without it, the command only checks that DPDK starts.
        directory: Option<PathBuf>,
    },
    /// Serve the simulated disks of a lab.
    #[command(name = crate::disks::SERVE, hide = true)]
    ServeDisks {
        /// The lab's directory.
        directory: PathBuf,
    },
    /// Keep network namespaces open until this process is killed. Used by `up` and `run`.
    #[command(name = "hold-namespaces", hide = true)]
    Hold {
        /// Number of namespaces.
        count: usize,
    },
}

/// The options that describe a cluster.
#[derive(Args, Clone, Debug)]
pub struct Cluster {
    /// Replication mode. `unreplicated` has one node. With `--switch bmv2` the default is `hovercraft++`.
    #[arg(long, value_enum, default_value = "hovercraft", default_value_if("switch", ArgPredicate::Equals("bmv2".into()), "hovercraft++"))]
    pub mode: ModeName,
    /// Number of nodes [default: 3, or the scenario's].
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=i64::from(VOTERS_MAX)))]
    pub nodes: Option<u8>,
    /// Service to replicate: kv, synthetic, redis, memcached, or a service of --node-program.
    ///
    /// `memcached` runs the installed memcached with `check: later`, and `memcached-before` with `check: before`.
    #[arg(long, default_value = "kv")]
    pub service: String,
    /// Authentication, encryption and durability [default: init with `up`, otherwise paper].
    ///
    /// --durability and --encryption override their parts. --mode unreplicated, --in-kernel, --switch bmv2 and --wire
    /// inproc always select `paper`.
    #[arg(long, value_enum, overrides_with = "preset")]
    pub preset: Option<PresetName>,
    /// Where nodes keep their logs [default: as in the preset].
    ///
    /// `run --durability disk`, `chaos` and labs with --faults use simulated disks, which support power cuts. Other
    /// labs use directories in $TMPDIR, or in /var/tmp if that is not set.
    #[arg(long, value_enum, ignore_case = true)]
    pub durability: Option<DurabilityName>,
    /// Whether a node's network and application share a thread [default: inline on DPDK with few cores].
    #[arg(long, value_enum)]
    pub threads: Option<ThreadsName>,
    /// What a node does after an empty poll [default: chosen for the wire and the number of cores].
    #[arg(long, value_enum)]
    pub idle: Option<IdleName>,
    /// Network back end [default: DPDK if it is available, otherwise kernel UDP].
    #[arg(long, value_enum)]
    pub wire: Option<WireName>,
    /// Use loopback addresses even if network namespaces are available.
    #[arg(long, conflicts_with = "wire")]
    pub loopback: bool,
    /// Connect the nodes through a software switch, which enables `partition`, `loss` and `delay`.
    ///
    /// SEED seeds the switch's random choices. --wire vhost always has this switch.
    #[arg(long, value_name = "SEED", num_args = 0..=1, default_missing_value = "1", conflicts_with = "loopback")]
    pub faults: Option<u64>,
    /// Do not use multicast: clients send a copy of each request to every node (`fan_out: unicast`).
    #[arg(long, conflicts_with_all = ["middlebox", "switch"])]
    pub unicast: bool,
    /// Offload these parts to BPF programs. Selects kernel UDP unless --wire is given, and disables the cluster key.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PARTS")]
    pub in_kernel: Vec<crate::kernel::Part>,
    /// Put a middlebox in front of the nodes. It rejects ordered requests while LIMIT of them are in flight.
    #[arg(long, value_name = "LIMIT", num_args = 0..=1, default_missing_value = "1000", value_parser = clap::value_parser!(u32).range(1..))]
    pub middlebox: Option<u32>,
    /// Number of aggregators and middleboxes. All but one are standbys. For --mode hovercraft++ or --middlebox.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=4))]
    pub switches: u8,
    /// Implementation of the aggregator and middlebox.
    ///
    /// `bmv2` connects all nodes and clients over kernel UDP. It has a tenth of the throughput and uses longer
    /// timeouts. It needs `simple_switch` and `p4c-bm2-ss` on PATH.
    #[arg(long, value_enum, default_value = "hovercraft")]
    pub switch: SwitchName,
    /// Use a log and tables that fill within minutes of load, so that any later memory growth is a leak.
    #[arg(long)]
    pub small_tables: bool,
    /// Node program, for your own service [default: `hovercraft-node` in this program's directory].
    #[arg(long)]
    pub node_program: Option<PathBuf>,
    /// Node program of another release. Node starts alternate between the two programs, to test a mixed cluster.
    #[arg(long, value_name = "PROGRAM")]
    pub other_node_program: Option<PathBuf>,
}

/// The options of `run`.
#[derive(Args, Clone, Debug)]
pub struct Run {
    /// A scenario file with timed faults to inject instead of killing the leader. --help describes the format.
    pub scenario: Option<PathBuf>,
    /// The cluster to start.
    #[command(flatten)]
    pub cluster: Cluster,
    /// Requests per second [default: 2000, or the scenario's].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub rate: Option<u32>,
    /// Duration of the load [default: 20, or the scenario's].
    #[arg(long, value_parser = clap::value_parser!(u32).range(3..=3_600))]
    pub seconds: Option<u32>,
    /// Leave the killed leader dead, and kill no other node. By default it is restarted, and `catchup_ms` reports its
    /// time to catch up.
    #[arg(long, conflicts_with = "scenario")]
    pub no_restart: bool,
    /// Finish with a short benchmark of throughput and latency on this machine. Ignored with --keep or --json.
    #[arg(long)]
    pub headline: bool,
    /// Leave the cluster running and print how to use it.
    #[arg(long)]
    pub keep: bool,
    /// Also write the result to this file as JSON.
    #[arg(long)]
    pub json: Option<PathBuf>,
    /// Load generator [default: `lancet` in this program's directory].
    #[arg(long)]
    pub load_program: Option<PathBuf>,
}

/// The options of `chaos`.
#[derive(Args, Clone, Debug)]
pub struct Torment {
    /// The cluster to start.
    #[command(flatten)]
    pub cluster: Cluster,
    /// Duration of the test.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1_440))]
    pub minutes: u32,
    /// Seed that selects the faults and their order.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Requests per second.
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub rate: u32,
    /// Kinds of faults to inject [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    pub kinds: Vec<Kind>,
    /// Also write the summary to this file as JSON.
    #[arg(long)]
    pub json: Option<PathBuf>,
    /// Load generator [default: `lancet` in this program's directory].
    #[arg(long)]
    pub load_program: Option<PathBuf>,
}

/// The options of `bench`.
#[derive(Args, Clone, Debug)]
pub struct Bench {
    /// Numbers of requests in flight to measure.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 64, 256], value_parser = clap::value_parser!(u32).range(1..=4_096))]
    pub open: Vec<u32>,
    /// Replication modes to measure.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [ModeName::Unreplicated, ModeName::Raft, ModeName::Hovercraft])]
    pub modes: Vec<ModeName>,
    /// Networks to measure on. Namespaces need root.
    #[arg(long = "where", value_enum, value_delimiter = ',', default_values_t = [WhereName::Namespaces, WhereName::Loopback])]
    pub places: Vec<WhereName>,
    /// Rounds per row. The table shows medians. Each round also measures the baseline (the `floor` columns).
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub rounds: u32,
    /// Duration of a round.
    #[arg(long, default_value_t = 1.0, value_parser = seconds)]
    pub seconds: f64,
    /// Request payload in bytes.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u32).range(24..=1_400))]
    pub request: u32,
    /// Reply payload in bytes.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(8..=1_400))]
    pub reply: u32,
    /// Number of nodes in a replicated cluster.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=15))]
    pub nodes: u8,
    /// Whether a node's network and application share a thread.
    #[arg(long, value_enum, default_value = "auto")]
    pub threads: ThreadsName,
    /// What a node does after an empty poll [default: chosen for the wire and the number of cores].
    #[arg(long, value_enum)]
    pub idle: Option<IdleName>,
    /// Where the systems keep their logs.
    ///
    /// With `disk`, every system syncs its writes in $TMPDIR or /var/tmp. The baseline is then one loop of the same
    /// writes and syncs per node.
    #[arg(long, value_enum, ignore_case = true, default_value = "memory")]
    pub durability: DurabilityName,
    /// Also measure these systems, on loopback, with values of the request size. They must be installed.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub beside: Vec<bench::System>,
    /// Offload these parts to BPF programs in the rows that use namespaces. Disables the cluster key.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PARTS")]
    pub in_kernel: Vec<crate::kernel::Part>,
    /// Also write the rows to this file as JSON.
    #[arg(long)]
    pub json: Option<PathBuf>,
    /// Node program [default: `hovercraft-node` in this program's directory].
    #[arg(long)]
    pub node_program: Option<PathBuf>,
    /// Load generator [default: `lancet` in this program's directory].
    #[arg(long)]
    pub load_program: Option<PathBuf>,
}

impl Cluster {
    /// Checks that the cluster can be left running.
    ///
    /// # Errors
    ///
    /// With `--wire inproc`, where other processes cannot reach the nodes.
    pub fn check_up(&self) -> anyhow::Result<()> {
        ensure!(
            self.wire != Some(WireName::Inproc),
            "--wire inproc: nodes and client are one process, so other programs cannot reach the nodes. Choose another wire, or use `run`"
        );
        Ok(())
    }
}

impl Run {
    /// Checks that the options are compatible with the wire.
    ///
    /// # Errors
    ///
    /// If an option is not supported with `--wire inproc`. The error names it.
    pub fn check(&self) -> anyhow::Result<()> {
        let cluster = &self.cluster;
        if cluster.wire != Some(WireName::Inproc) {
            return Ok(());
        }
        let not_there = [
            (self.keep, "--keep", "the nodes and the client exit with the run"),
            (
                self.load_program.is_some(),
                "--load-program",
                "the load runs inside the nodes' process",
            ),
            (cluster.node_program.is_some(), "--node-program", "the nodes run inside this program"),
            (
                cluster.threads == Some(ThreadsName::Split),
                "--threads split",
                "one thread steps all nodes",
            ),
        ];
        for (asked, option, why) in not_there {
            ensure!(!asked, "{option}: not supported with --wire inproc: {why}");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
