//! Starts the two processes of a round, and takes their measurements.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use hovercraft_config::ClusterKey;
use r2p2::extension::{EXTENDED_LEN, EXTENDED_RESPONSE_LEN};
use serde_json::Value;

use super::rows::{self, Measured};
use super::{FOLLOWERS_FILE, Order, PART, SERVER, SOCKET, Setup, eal_arguments, memif};
use crate::admin::{self, Status};
use crate::bench::{WARM, beside};
use crate::cli::ModeName;
use crate::floor::FloorReport;
use crate::process::{Owned, spawn};
use crate::{ffi, load, wait};

/// How long a process may take to start, and a cluster to elect node 1.
const PATIENCE: Duration = Duration::from_secs(60);

const BUSY_METRIC: &str = "hovercraft_network_busy_seconds_total ";

/// The process on each core.
pub(super) struct Pair<'a> {
    setup: &'a Setup<'a>,
    other_core: Process,
    server: Process,
    /// The admin address of node 1, or `None` for the echo.
    admin: Option<SocketAddr>,
}

/// A child that talks in lines.
struct Process {
    child: Owned,
    output: Lines<BufReader<ChildStdout>>,
    log: PathBuf,
}

impl Process {
    fn start(command: &mut Command, log: PathBuf) -> anyhow::Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(&log)?);
        ffi::prepare(command, None, true);
        let mut child = Owned(spawn(command)?);
        let output = BufReader::new(child.0.stdout.take().context("no standard output")?).lines();
        Ok(Self { child, output, log })
    }

    /// An error with the end of the process's log.
    fn failure(&self, what: &str) -> anyhow::Error {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let last = lines[lines.len().saturating_sub(15)..].join("\n");
        anyhow!(
            "{what}. The end of {}:\n{last}",
            self.log.file_name().unwrap_or_default().display()
        )
    }

    fn check(&mut self) -> anyhow::Result<()> {
        wait::check_interrupt()?;
        match self.child.0.try_wait()? {
            Some(status) => Err(self.failure(&format!("a process ended with {status}"))),
            None => Ok(()),
        }
    }

    fn write(&mut self, line: &str) -> anyhow::Result<()> {
        self.check()?;
        Ok(writeln!(self.child.0.stdin.as_mut().context("no standard input")?, "{line}")?)
    }

    /// Skips the lines before the next one with this `event`.
    fn read(&mut self, event: &str) -> anyhow::Result<Value> {
        for line in self.output.by_ref() {
            let line: Value = serde_json::from_str(&line?)?;
            if line["event"] == event {
                return Ok(line);
            }
        }
        wait::check_interrupt()?;
        Err(self.failure("a process has ended"))
    }
}

impl<'a> Pair<'a> {
    /// Starts a cluster in this mode, or the echo.
    pub(super) fn start(setup: &'a Setup<'a>, mode: Option<ModeName>) -> anyhow::Result<Self> {
        let Setup { directory, options, .. } = setup;
        directory.clear(Duration::ZERO, false)?;
        let part = |role: &str, core: usize, size: usize| {
            let mut command = Command::new(std::env::current_exe()?);
            command.args([PART, role]).arg(directory.path());
            command.args([core, size].map(|number| number.to_string()));
            anyhow::Ok(command)
        };
        let admin = mode.map(|mode| write_cluster(setup, mode)).transpose()?;
        let mut command = if admin.is_some() {
            node(setup)?
        } else {
            part(
                "echo",
                setup.server_core,
                EXTENDED_RESPONSE_LEN + usize::try_from(options.reply)?,
            )?
        };
        let mut server = Process::start(&mut command, directory.file("server.log"))?;
        let listens = wait::until(PATIENCE, wait::POLL, || {
            server.check()?;
            Ok(directory.file(SOCKET).exists().then_some(()))
        });
        listens?.ok_or_else(|| server.failure("the server has not opened its memif socket"))?;
        // A longer ring than the load needs would only cause cache misses.
        let slots = 2 * options.open.iter().copied().fold(256, u32::max).next_power_of_two();
        let mut command = part("other-core", setup.other_core, usize::try_from(slots.ilog2())?)?;
        let other_core = Process::start(&mut command, directory.file("load.log"))?;
        Ok(Self { setup, other_core, server, admin })
    }

    /// Runs one load.
    pub(super) fn measure(&mut self, open: u32, length: Duration) -> anyhow::Result<Measured> {
        let term = self.await_term()?;
        self.other_core.write(&serde_json::to_string(&self.order(open, length)?)?)?;
        self.other_core.read("begin")?;
        let before = self.busy_seconds()?;
        let (pid, start) = (self.server.child.0.id(), Instant::now());
        let cpu_before = ffi::cpu_time(pid)?;
        let report = self.other_core.read("report")?;
        let cpu = ffi::cpu_time(pid)?.saturating_sub(cpu_before);
        let core_share = cpu.div_duration_f64(start.elapsed()).min(1.0);
        let busy = self.busy_seconds()? - before;
        let report = if self.admin.is_some() {
            let load::Lines { phases, total, operations } = serde_json::from_value(report)?;
            let run = FloorReport::of(phases.get(1).context("no measured phase in the report")?);
            FloorReport { sent: operations, answered: total.answered, ..run }
        } else {
            serde_json::from_value(report)?
        };
        let FloorReport { sent, answered, rate, p50_us, p99_us } = report;
        let is_complete = sent == answered && self.await_term()? == term;
        #[expect(clippy::cast_precision_loss, reason = "far fewer than 2^52 requests")]
        let busy_ns = busy * 1e9 / answered.max(1) as f64;
        Ok(Measured { rate, p50_us, p99_us, busy_ns, core_share, is_complete })
    }

    fn order(&self, open: u32, length: Duration) -> anyhow::Result<Order> {
        let Setup { options, sessions, directory, .. } = self.setup;
        if self.admin.is_none() {
            let request = EXTENDED_LEN + usize::try_from(options.request)?;
            return Ok(Order::Echo { open, request, warm: WARM, length });
        }
        // The sizes include the service's headers of 24 and 8 bytes.
        let line = format!(
            "lancet --open {open} --sessions {sessions} --idle spin --progress json --phases warm:{}ms,run:{}ms \
             --workload stss_0_{}_{} --config",
            WARM.as_millis(),
            length.as_millis(),
            options.request - 24,
            options.reply - 8
        );
        let file = directory.file("cluster.ron").display().to_string();
        Ok(Order::Lancet(line.split(' ').map(str::to_owned).chain([file]).collect()))
    }

    /// Waits until node 1 is the ready leader, and returns its term.
    fn await_term(&mut self) -> anyhow::Result<u64> {
        let Some(admin) = self.admin else { return Ok(0) };
        let get = |path| admin::request(None, admin, "GET", path);
        let term = || {
            get("/readyz")?;
            let status: Status = serde_json::from_slice(&get("/status")?.body)?;
            ensure!(status.leader.is_none_or(|id| id == status.id), "node 1 is a {}", status.role);
            Ok(status.term)
        };
        let term = wait::retry(PATIENCE, wait::POLL, || {
            self.server.check().and_then(|()| self.other_core.check()).map(|()| term())
        });
        term?.map_err(|why| self.server.failure(&format!("node 1 does not lead: {why:#}")))
    }

    /// The total time of the server's event loop iterations that had work.
    fn busy_seconds(&mut self) -> anyhow::Result<f64> {
        let Some(admin) = self.admin else {
            self.server.write("")?;
            return self.server.read("busy")?["seconds"].as_f64().context("no busy time");
        };
        let metrics = String::from_utf8(admin::request(None, admin, "GET", "/metrics")?.body)?;
        let value = metrics.lines().find_map(|line| line.strip_prefix(BUSY_METRIC));
        Ok(value
            .context("the node reports no busy time. Use one of release 0.3.0 or later")?
            .parse()?)
    }
}

fn node(setup: &Setup<'_>) -> anyhow::Result<Command> {
    let mut command = Command::new(&setup.node_program);
    command.arg("--dpdk").args(eal_arguments(setup.server_core));
    command.args(["--vdev", &memif(setup.directory.path(), "role=server")?, "--", "--id", "1"]);
    command.arg("--config").arg(setup.directory.file("cluster.ron"));
    // The link has no other host yet.
    command.env("HOVERCRAFT_TAKE_ADDRESS", "1");
    Ok(command)
}

/// Writes the key and the files of a cluster. Returns the admin address of node 1.
fn write_cluster(setup: &Setup<'_>, mode: ModeName) -> anyhow::Result<SocketAddr> {
    let nodes = if mode == ModeName::Unreplicated { 1 } else { setup.options.nodes };
    let admins = Vec::from_iter((0..nodes).map(|_| beside::reserve_address()));
    let [a, b, c, _] = SERVER.ip().octets();
    let member = |(id, admin)| {
        format!("(id: {id}, data: \"{a}.{b}.{c}.{id}:{}\", admin: \"{admin}\"),", SERVER.port())
    };
    let members: String = (1..=nodes).zip(&admins).map(member).collect();
    let multicast =
        if mode == ModeName::Hovercraft { "multicast: \"239.9.0.1:8000\"," } else { "" };
    // The sessions of the previous load may not all be closed.
    let sessions_max = 2 * setup.sessions;
    // The other core polls only one of memif's queues. It does not run the followers between two loads.
    let text = |election_ms: u32| {
        format!(
            "(name: \"bench\", authentication: off, key_file: \"cluster.key\", encryption: off, \
             groups: [(mode: {}, service: synthetic, durability: memory, {multicast} \
             threads: inline, idle: spin, dpdk: (transmit_queues: 1), members: [{members}], \
             limits: (sessions_max: {sessions_max}), \
             timing: (election_min: \"{election_ms}ms\", election_max: \"{}ms\"))])",
            rows::name(Some(mode)),
            2 * election_ms
        )
    };
    fs::write(setup.directory.file("cluster.ron"), text(500))?;
    fs::write(setup.directory.file(FOLLOWERS_FILE), text(5_000))?;
    ClusterKey::new(rand::random()).save_new(&setup.directory.file("cluster.key"))?;
    Ok(admins[0].into())
}
