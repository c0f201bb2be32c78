//! Runs pgbench against a plain PostgreSQL, and against a copy of it in the cluster that `init` writes.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tempfile::TempDir;

use super::ratios::Cost;
use crate::bench::beside::reserve_address;
use crate::bench::cpu::Sample;
use crate::bench::init_nodes::InitNodes;
use crate::process::{Identity, Owned, spawn};
use crate::redis::Door;
use crate::{disks, ffi, wait};

/// Each workload's name, and its built-in script.
pub(super) const WORKLOADS: [(&str, &str); 2] = [("TPC-B", "tpcb-like"), ("select", "select-only")];

/// The number of branches. The tables then have 60 MB, and fit into the default `shared_buffers`.
const SCALE: &str = "4";

/// Where Debian installs each major version.
const VERSIONS: &str = "/usr/lib/postgresql";

/// The user and group `nobody`. PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

/// How long PostgreSQL may take to accept connections.
const PATIENCE: Duration = Duration::from_secs(60);

/// A plain PostgreSQL, which shuts down when it is dropped.
struct Plain(Owned);

impl Drop for Plain {
    fn drop(&mut self) {
        let _ = Identity::of(self.0.0.id()).and_then(|server| server.signal(libc::SIGINT));
        let _ = self.0.0.wait();
    }
}

/// The programs and the data directory of the plain server.
struct Installation {
    version: String,
    directory: TempDir,
    /// Every local user can reach the servers.
    password: String,
}

impl Installation {
    fn create() -> anyhow::Result<Self> {
        let versions = fs::read_dir(VERSIONS).into_iter().flatten().flatten();
        let versions = versions.filter(|version| version.path().join("bin/postgres").exists());
        let version =
            versions.map(|version| version.file_name().to_string_lossy().into_owned()).max();
        let version =
            version.context("PostgreSQL is missing. Install Debian's package postgresql")?;
        let directory = TempDir::new_in(disks::real_directory()?.with_file_name(""))?;
        let password = format!("{:032x}", rand::random::<u128>());
        let installation = Self { version, directory, password };
        let password_file = installation.directory.path().join("password");
        fs::write(&password_file, &installation.password)?;
        if ffi::is_root() {
            for path in [installation.directory.path(), &password_file] {
                chown(path, Some(NOBODY), Some(NOBODY))?;
            }
        }
        let options = "--no-sync --locale C --auth md5 --username postgres --pwfile password data";
        output(installation.command("initdb").args(options.split(' ')))?;
        Ok(installation)
    }

    fn program(&self, name: &str) -> PathBuf {
        Path::new(VERSIONS).join(&self.version).join("bin").join(name)
    }

    fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.program(name));
        command.current_dir(&self.directory).stdin(Stdio::null()).env_clear();
        if ffi::is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    fn client(&self, name: &str, at: SocketAddr) -> Command {
        let mut client = self.command(name);
        client.env("PGHOST", at.ip().to_string()).env("PGPORT", at.port().to_string());
        client.env("PGUSER", "postgres").env("PGPASSWORD", &self.password);
        client
    }

    fn await_server(&self, at: SocketAddr) -> anyhow::Result<()> {
        let ready = wait::retry(PATIENCE, Duration::from_millis(100), || {
            wait::check_interrupt()?;
            Ok(output(&mut self.client("pg_isready", at)))
        });
        ready?.map(drop)
    }

    fn start(&self, at: SocketAddr) -> anyhow::Result<Plain> {
        let mut server = self.command("postgres");
        server.args([
            "-D",
            "data",
            "-k",
            "",
            "-h",
            &at.ip().to_string(),
            "-p",
            &at.port().to_string(),
        ]);
        ffi::prepare(server.stderr(Stdio::null()), None, true);
        let server = Plain(Owned(spawn(&mut server)?));
        self.await_server(at)?;
        Ok(server)
    }
}

/// Both systems. The fields are in the order in which they must end.
pub(super) struct Pair {
    proxy: Door,
    nodes: InitNodes,
    plain: Plain,
    plain_at: SocketAddr,
    installation: Installation,
}

impl Pair {
    pub(super) fn start(node_program: &Path) -> anyhow::Result<Self> {
        let (installation, plain_at) = (Installation::create()?, reserve_address().into());
        let plain = installation.start(plain_at)?;
        output(installation.client("pgbench", plain_at).args(["--initialize", "--scale", SCALE]))?;
        drop(plain);

        let program = installation.program("postgres").display().to_string();
        let options = ["--service", "server", "--ports", "5432", "--command", &program];
        let nodes =
            InitNodes::start(node_program, &[&options[..], &["-D", ".", "-k", ""]].concat())?;
        let shared = format!("/usr/share/postgresql/{}", installation.version);
        let data = installation.directory.path().join("data").display().to_string();
        let modules = format!("{VERSIONS}/{}/lib/plpgsql.so", installation.version);
        let content = ["--program", &program, "--program", &modules, "--add", &shared];
        let proxy = nodes.start_server(&content, Some(&data))?;
        installation.await_server(proxy.address)?;
        let plain = installation.start(plain_at)?;
        Ok(Self { proxy, nodes, plain, plain_at, installation })
    }

    pub(super) fn measure_plain(
        &self,
        script: &str,
        connections: u16,
        seconds: f64,
    ) -> anyhow::Result<Cost> {
        // The first process takes the place of the node.
        let sample = || Sample::of_cluster([self.plain.0.0.id()].into_iter(), None);
        measure(self.pgbench(self.plain_at, script, connections), seconds, sample)
    }

    pub(super) fn measure_cluster(
        &self,
        script: &str,
        connections: u16,
        seconds: f64,
    ) -> anyhow::Result<Cost> {
        let sample = || Sample::of_cluster(self.nodes.pids(), Some(self.proxy.pid()));
        measure(self.pgbench(self.proxy.address, script, connections), seconds, sample)
    }

    fn pgbench(&self, at: SocketAddr, script: &str, connections: u16) -> Command {
        let mut pgbench = self.installation.client("pgbench", at);
        pgbench.args(["--no-vacuum", "--builtin", script, "--client", &connections.to_string()]);
        pgbench
    }
}

/// Measures from pgbench's first report of progress, so that opening the connections does not count.
fn measure(
    mut pgbench: Command,
    seconds: f64,
    sample: impl Fn() -> anyhow::Result<Sample>,
) -> anyhow::Result<Cost> {
    let limit = (seconds.ceil() + PATIENCE.as_secs_f64()).to_string();
    pgbench.args(["--progress", "1", "--time", &limit]);
    ffi::prepare(pgbench.stdout(Stdio::null()).stderr(Stdio::piped()), None, true);
    let mut pgbench = Owned(spawn(&mut pgbench)?);
    let mut lines = BufReader::new(pgbench.0.stderr.take().context("pgbench has no pipe")?).lines();
    let mut next = || {
        wait::check_interrupt()?;
        let line = lines.next().context("pgbench has ended early")??;
        Progress::parse(&line).with_context(|| format!("pgbench failed: {line}"))
    };
    let (start, before) = (next()?.seconds, sample()?);
    let (mut end, mut transactions) = (start, 0.0);
    while end - start < seconds || transactions < 1.0 {
        let progress = next()?;
        transactions += progress.rate * (progress.seconds - end);
        end = progress.seconds;
    }
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a count")]
    let cpu = sample()?.per_request(&before, transactions.round() as u64);
    Ok(Cost { rate: transactions / (end - start), cpu })
}

/// A line such as `progress: 2.0 s, 412.5 tps, lat 19.3 ms stddev 4.1`.
struct Progress {
    /// The time since the start.
    seconds: f64,
    /// The transactions per second since the previous line.
    rate: f64,
}

impl Progress {
    fn parse(line: &str) -> Option<Self> {
        let (seconds, rest) = line.strip_prefix("progress: ")?.split_once(" s, ")?;
        let (rate, _) = rest.split_once(" tps")?;
        Some(Self { seconds: seconds.parse().ok()?, rate: rate.parse().ok()? })
    }
}

fn output(command: &mut Command) -> anyhow::Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("cannot start {program}"))?;
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    ensure!(output.status.success(), "{program} failed: {}", format!("{stdout}{stderr}").trim());
    Ok(stdout.into_owned())
}
