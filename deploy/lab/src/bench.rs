//! End-to-end benchmarks of clusters on this machine, each compared with a baseline called the floor.
//!
//! ```text
//! for each network and mode: a cluster, and a UDP echo on the host of its first node
//!   for each round, for each number of requests in flight:
//!     floor:   client ──> echo ──> client       packets with the sizes of requests and replies
//!     cluster: lancet --open N ──> nodes
//! ```
//!
//! Other systems are measured like clusters (`beside`). With disks, the floor is a loop of writes and syncs (`disk`).
//! `bench --failures` is in [`failures`], and `bench --where dpdk` in [`dpdk`].
//!
//! Invariants:
//! - B1. Floor and cluster alternate in short rounds, and the table shows medians over the rounds. Other work on the
//!   machine therefore affects both.
//! - B2. A round counts only if every request was answered. Otherwise it is reported and repeated. Several incomplete
//!   rounds in a row fail the benchmark.
//! - B3. CPU time is the user and system time of whole processes, from the first packet to the last reply (`meter`).
//! - B4. No benchmark reports a round without a reply. Such a round is repeated with twice the length, up to a bound
//!   (`round`). A stall of the client or of the machine can cover a short round.

mod beside;
mod cpu;
mod disk;
pub mod dpdk;
mod etcd_client;
pub mod failures;
mod init;
mod init_nodes;
mod meter;
mod options;
mod quota;
pub mod redis;
mod round;
mod row;
pub mod server;
mod target;
pub mod watch;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use r2p2::extension::{EXTENDED_LEN, EXTENDED_RESPONSE_LEN};

use crate::cluster::{self, Lab};
use crate::disks::Disks;
use crate::floor::FloorReport;
use crate::load::Lines;
use crate::process::{Identity, require};
use crate::run::ELECTION;
use beside::Members;
pub use beside::{Load, System, load, load_with};
use init::InitCluster;
use meter::{Metered, meter};
pub use options::Options;
use round::with_replies;
use row::{Round, Sample};
pub use row::{Row, headline, table};

/// The subcommand that runs the echo server.
pub const ECHO: &str = "echo-datagrams";

/// The subcommand that runs the echo client.
pub const LOAD_ECHO: &str = "load-echo";

/// The subcommand that sends load to another system.
const LOAD_BESIDE: &str = "load-beside";

/// The number of attempts at a round with unanswered requests.
const TRIES: u32 = 3;

/// The warm-up before each measurement.
const WARM: Duration = Duration::from_millis(100);

/// What to measure.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The clusters, each with the name of its network.
    pub clusters: Vec<(&'static str, cluster::Plan)>,
    /// Systems to compare with.
    pub beside: Vec<System>,
    /// The load generator.
    pub load_program: PathBuf,
    /// The numbers of requests in flight.
    pub open: Vec<u32>,
    /// Rounds per row.
    pub rounds: u32,
    /// The duration of a round.
    pub length: Duration,
    /// Request size in bytes, at least 24.
    pub request: u32,
    /// Reply size in bytes, at least 8.
    pub reply: u32,
}

impl Plan {
    /// The number of nodes that write to disk, or `None` in memory mode.
    fn disks(&self) -> Option<u8> {
        self.clusters.iter().find(|one| one.1.disks != Disks::None).map(|one| one.1.nodes)
    }
}

/// The concurrency of a closed loop.
#[derive(Clone, Copy, Debug)]
struct Concurrency {
    /// Requests in flight.
    open: u32,
    /// Sessions or connections that share them.
    clients: u32,
}

impl Concurrency {
    /// Independent clients with one request each.
    fn clients(clients: u32) -> Self {
        Self { open: clients, clients }
    }

    /// The `mode` column of its row.
    fn label(self, mode: &str) -> String {
        match self.clients {
            1 => mode.to_owned(),
            clients => format!("{mode}, {clients} clients"),
        }
    }
}

/// Runs the benchmark. Returns rows ordered by network, mode and requests in flight. Passes progress to `say`.
///
/// # Errors
///
/// If a cluster cannot be started or does not answer, or `interrupted` returns true. No process is left running.
pub fn run(
    plan: &Plan,
    say: &mut dyn FnMut(&str),
    interrupted: &dyn Fn() -> bool,
) -> anyhow::Result<Vec<Row>> {
    run_with(plan, &Options::default(), say, interrupted)
}

/// Like [`run`], with one more row per cluster for each of [`Options::clients`], and the rows of [`Options::init`].
///
/// # Errors
///
/// Those of [`run`].
pub fn run_with(
    plan: &Plan,
    options: &Options,
    say: &mut dyn FnMut(&str),
    interrupted: &dyn Fn() -> bool,
) -> anyhow::Result<Vec<Row>> {
    plan.beside.iter().try_for_each(|system| system.check_with_client())?;
    let single = plan.open.iter().map(|&open| Concurrency { open, clients: 1 });
    let loads: Vec<Concurrency> =
        single.chain(options.clients.iter().copied().map(Concurrency::clients)).collect();
    let mut rows = Vec::new();
    for (place, cluster) in &plan.clusters {
        let mode = cluster.mode_word();
        say(&format!("{place}, {mode}: {} rounds of {:?}", plan.rounds, plan.length));
        let mut lab = Lab::up(cluster, say)?;
        let measured = Cluster::new(plan, &mut lab, interrupted)
            .and_then(|cluster| cells(plan, &loads, &cluster, say, interrupted));
        if interrupted() {
            lab.down()?;
            bail!("interrupted; everything was taken down");
        }
        let cells = measured.with_context(|| format!("{place}, {mode}"))?;
        lab.down()?;
        for (load, rounds) in loads.iter().zip(&cells) {
            let (mode, open) = (load.label(mode), load.open);
            say(&format!(
                "{place}, {mode}, {open} in flight: the leader uses {:.2} us/op",
                row::leader_us_per_op(rounds)
            ));
            rows.push(Row::new(place, &mode, open, rounds));
        }
    }
    if options.init {
        say(&format!("loopback, {}: {} rounds of {:?}", init::TITLE, plan.rounds, plan.length));
        let measured = InitCluster::start(plan)
            .and_then(|cluster| cells(plan, &loads, &cluster, say, interrupted));
        for (load, rounds) in loads.iter().zip(measured.context("--init")?) {
            rows.push(Row::new("loopback", &load.label(init::TITLE), load.open, &rounds));
        }
    }
    for &system in &plan.beside {
        let title = system.title();
        say(&format!("loopback, {title}: {} rounds of {:?}", plan.rounds, plan.length));
        let measured = Peers::new(plan, system)
            .and_then(|peers| cells(plan, &loads, &peers, say, interrupted));
        for (load, rounds) in loads.iter().zip(measured.with_context(|| title.to_owned())?) {
            rows.push(Row::new("loopback", &load.label(title), load.open, &rounds));
        }
    }
    Ok(rows)
}

/// A system under test, with an echo server on the host of its first member.
trait Measured {
    /// Measures one round of the floor.
    fn floor(&self, open: u32, length: Duration) -> anyhow::Result<Sample>;
    /// Measures one round of the system.
    fn load(&self, load: Concurrency, length: Duration) -> anyhow::Result<Sample>;
}

/// Measures all rounds for each number of requests in flight.
fn cells(
    plan: &Plan,
    loads: &[Concurrency],
    measured: &dyn Measured,
    say: &mut dyn FnMut(&str),
    interrupted: &dyn Fn() -> bool,
) -> anyhow::Result<Vec<Vec<Round>>> {
    let mut cells: Vec<Vec<Round>> = loads.iter().map(|_| Vec::new()).collect();
    let disks = plan.disks().map(disk::DiskFloor::new).transpose()?;
    for _ in 0..plan.rounds {
        for (&load, rounds) in loads.iter().zip(&mut cells) {
            let open = load.open;
            let mut whole = |what: &str, measure: &dyn Fn(Duration) -> anyhow::Result<Sample>| {
                for _ in 0..TRIES {
                    ensure!(!interrupted(), "interrupted");
                    let sample = with_replies(plan.length, measure, Sample::has_replies)
                        .with_context(|| format!("{what}, {open} in flight"))?;
                    let Sample { sent, answered, .. } = sample;
                    if sent == answered {
                        return Ok(sample);
                    }
                    say(&format!(
                        "{what}, {open} in flight: {answered} of {sent} answered, repeating"
                    ));
                }
                bail!("{what}, {open} in flight: unanswered requests in {TRIES} rounds in a row")
            };
            let floor = whole("the floor", &|length| match &disks {
                Some(disks) => disks.measure(plan, open, length),
                None => measured.floor(open, length),
            })?;
            let cluster = whole("the cluster", &|length| measured.load(load, length))?;
            rounds.push(Round { floor, cluster });
        }
    }
    Ok(cells)
}

/// A HovercRaft cluster.
struct Cluster<'a> {
    plan: &'a Plan,
    lab: &'a Lab,
    echo: Identity,
}

impl<'a> Cluster<'a> {
    fn new(
        plan: &'a Plan,
        lab: &'a mut Lab,
        interrupted: &dyn Fn() -> bool,
    ) -> anyhow::Result<Self> {
        lab.wait_for_leader(ELECTION, interrupted)?;
        let mut command = echo(plan, lab.view.state.network.beside(1))?;
        let echo = lab.start_beside(1, &mut command, "echo.log")?;
        Ok(Self { plan, lab, echo })
    }
}

impl Measured for Cluster<'_> {
    fn floor(&self, open: u32, length: Duration) -> anyhow::Result<Sample> {
        let command = self.lab.client_command(std::env::current_exe()?.as_os_str())?;
        let to = self.lab.view.state.network.beside(1);
        floor(self.plan, command, to, (open, length), (&self.lab.view.path, self.echo))
    }

    fn load(&self, load: Concurrency, length: Duration) -> anyhow::Result<Sample> {
        let Self { plan, lab, .. } = self;
        require(&plan.load_program)?;
        let lancet = Lancet {
            command: lab.client_command(plan.load_program.as_os_str())?,
            directory: &lab.view.path,
            // The sizes include the service's headers of 24 and 8 bytes.
            workload: format!("stss_0_{}_{}", plan.request - 24, plan.reply - 8),
        };
        let (mut nodes, leader) = (lab.view.state.nodes.clone(), lab.view.latest_leader());
        nodes.sort_by_key(|&(id, _)| Some(id) != leader);
        let nodes: Vec<Identity> = nodes.iter().map(|&(_, node)| node).collect();
        lancet.measure(load, length, &nodes)
    }
}

/// A run of `lancet`.
struct Lancet<'a> {
    command: Command,
    /// It has the cluster's cluster.ron, and gets the log.
    directory: &'a Path,
    /// The value of `--workload` and its options, separated by spaces.
    workload: String,
}

impl Lancet<'_> {
    /// Measures one round. The leader is the first of the `nodes`.
    fn measure(
        self,
        Concurrency { open, clients }: Concurrency,
        length: Duration,
        nodes: &[Identity],
    ) -> anyhow::Result<Sample> {
        let Self { mut command, directory, workload } = self;
        command.arg("--config").arg(directory.join("cluster.ron"));
        command.args(["--open", &open.to_string(), "--sessions", &clients.to_string()]);
        command.args(["--progress", "json"]);
        let phases = format!("warm:{}ms,run:{}ms", WARM.as_millis(), length.as_millis());
        command.args(["--phases", &phases, "--workload"]).args(workload.split(' '));
        let Metered { report, servers, first: leader, client } =
            meter::<Lines>(&mut command, &directory.join("lancet.log"), nodes)?;
        let (sent, answered) = (report.operations, report.total.answered);
        let run = report.phases.get(1).context("no measured phase in the report")?;
        let [p50_us, p99_us] = [run.p50_us, run.p99_us].map(Option::unwrap_or_default);
        let (rate, retries) = (run.achieved_rps, report.total.retries);
        Ok(Sample { rate, p50_us, p99_us, sent, answered, retries, servers, leader, client })
    }
}

/// Another system.
struct Peers<'a> {
    plan: &'a Plan,
    members: Members,
    servers: Vec<Identity>,
    echo: Identity,
    echo_at: SocketAddr,
}

impl<'a> Peers<'a> {
    fn new(plan: &'a Plan, system: System) -> anyhow::Result<Self> {
        let mut members = Members::start(system, plan.disks().is_some())?;
        let servers = members.identities()?;
        let echo_at = beside::reserve_address().into();
        let echo = members.spawn(&mut echo(plan, echo_at)?, "echo.log")?;
        Ok(Self { plan, members, servers, echo, echo_at })
    }
}

impl Measured for Peers<'_> {
    fn floor(&self, open: u32, length: Duration) -> anyhow::Result<Sample> {
        let command = Command::new(std::env::current_exe()?);
        floor(
            self.plan,
            command,
            self.echo_at,
            (open, length),
            (&self.members.directory, self.echo),
        )
    }

    fn load(
        &self,
        Concurrency { open, clients }: Concurrency,
        length: Duration,
    ) -> anyhow::Result<Sample> {
        let Self { plan, members, .. } = self;
        let mut command = Command::new(std::env::current_exe()?);
        command.args([LOAD_BESIDE, members.system.word(), &members.leader.to_string()]);
        command.args([open, plan.request].map(|number| number.to_string()));
        command.args([WARM, length].map(|length| length.as_millis().to_string()));
        command.args(["--connections", &clients.to_string()]);
        let log = members.directory.join("load.log");
        let Metered { report, servers, client, .. } =
            meter::<FloorReport>(&mut command, &log, &self.servers)?;
        Ok(sample(report, servers, client))
    }
}

fn echo(plan: &Plan, own: SocketAddr) -> anyhow::Result<Command> {
    let reply = EXTENDED_RESPONSE_LEN + usize::try_from(plan.reply)?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args([ECHO, &own.to_string(), &reply.to_string()]);
    Ok(command)
}

/// Measures one round of the echo with the client `command`. The client's log goes to the directory.
fn floor(
    plan: &Plan,
    mut command: Command,
    to: SocketAddr,
    (open, length): (u32, Duration),
    (directory, echo): (&Path, Identity),
) -> anyhow::Result<Sample> {
    let request = EXTENDED_LEN + usize::try_from(plan.request)?;
    command.args([LOAD_ECHO, &to.to_string(), &open.to_string(), &request.to_string()]);
    command.args([WARM, length].map(|length| length.as_millis().to_string()));
    let log = directory.join("floor.log");
    let Metered { report, servers, client, .. } =
        meter::<FloorReport>(&mut command, &log, &[echo])?;
    Ok(sample(report, servers, client))
}

fn sample(report: FloorReport, servers: Duration, client: Duration) -> Sample {
    let FloorReport { sent, answered, rate, p50_us, p99_us } = report;
    Sample {
        rate,
        p50_us,
        p99_us,
        sent,
        answered,
        retries: 0,
        servers,
        leader: Duration::ZERO,
        client,
    }
}

/// Writes the rows as a JSON array.
///
/// # Errors
///
/// If the file cannot be written.
pub fn write_json(rows: &[Row], file: &Path) -> anyhow::Result<()> {
    let json = serde_json::to_string_pretty(rows)?;
    fs::write(file, json + "\n").with_context(|| format!("cannot write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A system that replies only in a round of at least a second.
    struct Slow;

    impl Measured for Slow {
        fn floor(&self, _: u32, length: Duration) -> anyhow::Result<Sample> {
            let report =
                FloorReport { rate: length.as_secs_f64().floor(), ..FloorReport::default() };
            Ok(sample(report, length, length))
        }

        fn load(&self, load: Concurrency, length: Duration) -> anyhow::Result<Sample> {
            self.floor(load.open, length)
        }
    }

    #[test]
    fn b4_neither_floor_nor_cluster_has_an_empty_round() {
        let plan = Plan {
            clusters: Vec::new(),
            beside: Vec::new(),
            load_program: PathBuf::new(),
            open: Vec::new(),
            rounds: 1,
            length: Duration::from_millis(300),
            request: 24,
            reply: 8,
        };
        let cells = cells(&plan, &[Concurrency::clients(1)], &Slow, &mut |_| (), &|| false);
        let Round { floor, cluster } = cells.unwrap()[0][0];
        assert!(floor.rate > 0.0 && cluster.rate > 0.0, "{floor:?}, {cluster:?}");
    }
}
