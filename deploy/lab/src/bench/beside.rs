//! Runs other replicated systems, as packaged, for comparison.
//!
//! Each has three members on loopback. Its data is on a tmpfs if the machine has one, or synced to disk.

mod etcd;
mod redis;

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use lancet_rs::closed_loop::ClosedLoop;
use stdio::println;

use super::{Options, etcd_client};
use crate::ffi;
use crate::floor::FloorReport;
use crate::process::{Identity, Owned, spawn};
use crate::wait;

/// The number of keys that a load writes.
pub(super) const KEYS: u32 = 100_000;

/// How long members may take to start serving.
const PATIENCE: Duration = Duration::from_secs(30);

/// A system to compare with.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum System {
    /// One primary and two replicas. A write completes when one replica has it (`WAIT 1`).
    Redis,
    /// Three members.
    Etcd,
}

impl System {
    /// The value on the command line.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Redis => "redis",
            Self::Etcd => "etcd",
        }
    }

    /// The name in the table.
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Redis => "redis, WAIT 1",
            Self::Etcd => "etcd",
        }
    }

    /// Finds the server program. The error names its Debian package.
    fn program(self) -> anyhow::Result<PathBuf> {
        let (names, package): (&[&str], _) = match self {
            Self::Redis => (&["redis-server", "valkey-server"], "redis-server"),
            Self::Etcd => (&["etcd"], "etcd-server"),
        };
        let path = std::env::var_os("PATH").unwrap_or_default();
        let directories: Vec<PathBuf> = std::env::split_paths(&path).collect();
        let all =
            names.iter().flat_map(|name| directories.iter().map(move |folder| folder.join(name)));
        let name = names.join(" nor ");
        all.into_iter().find(|file| file.is_file()).with_context(|| {
            format!("--beside {}: no {name} is on PATH (Debian package {package})", self.word())
        })
    }

    /// Checks that the system can be started.
    ///
    /// # Errors
    ///
    /// If its program is not installed.
    pub fn check(self) -> anyhow::Result<()> {
        self.program().map(drop)
    }

    /// Checks that the system can be started, and that this build has a client for it.
    pub(super) fn check_with_client(self) -> anyhow::Result<()> {
        ensure!(self != Self::Etcd || cfg!(feature = "etcd"), etcd_client::NOT_BUILT);
        self.check()
    }
}

/// The parameters of a closed loop that keeps a fixed number of writes in flight.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The system under test.
    pub system: System,
    /// The address that accepts writes.
    pub to: SocketAddrV4,
    /// Writes in flight.
    pub open: u32,
    /// Value size in bytes.
    pub value: usize,
    /// Warm-up time, which is not measured.
    pub warm: Duration,
    /// Measurement time.
    pub length: Duration,
}

/// Runs a load. Prints a `begin` event first, like every client whose CPU time is measured.
///
/// # Errors
///
/// If a connection fails, or the server stops answering.
pub fn load(load: Load) -> anyhow::Result<FloorReport> {
    load_with(load, &Options::default())
}

/// Like [`load`], over the number of connections that `options` asks for.
///
/// # Errors
///
/// When a connection fails or the server stops answering.
pub fn load_with(load: Load, options: &Options) -> anyhow::Result<FloorReport> {
    if load.system == System::Etcd {
        return etcd_client::load(load, options.connections.unwrap_or(1));
    }
    // `WAIT` blocks its connection, so each write in flight has its own.
    let options = format!("--protocol resp --server {} --keys {KEYS} --reads 0 --wait 1", load.to);
    let mut begin = Some(r#"{"event":"begin"}"#);
    let announce = || Ok(begin.take().map(|event| println!("{event}")));
    let writes = ClosedLoop::new(&options, load.open, load.value.try_into()?)?;
    Ok(FloorReport::of(&writes.run(load.warm, load.length, announce)?.0))
}

/// A system's member processes. Dropping this value kills them.
#[derive(Debug)]
pub(super) struct Members {
    pub(super) system: System,
    /// The address that accepts writes.
    pub(super) leader: SocketAddrV4,
    pub(super) directory: PathBuf,
    /// The client addresses of etcd's members, in the order of `children`.
    #[cfg_attr(not(feature = "etcd"), allow(dead_code, reason = "only etcd's client reads it"))]
    pub(super) endpoints: Vec<SocketAddrV4>,
    synced: bool,
    children: Vec<Owned>,
}

impl Members {
    /// Starts three members and waits until writes are replicated.
    pub(super) fn start(system: System, synced: bool) -> anyhow::Result<Self> {
        Self::with_replicas(system, synced, 2)
    }

    /// Starts one Redis without replicas.
    pub(super) fn redis_alone(synced: bool) -> anyhow::Result<Self> {
        Self::with_replicas(System::Redis, synced, 0)
    }

    fn with_replicas(system: System, synced: bool, replicas: usize) -> anyhow::Result<Self> {
        system.check_with_client()?;
        let program = system.program()?;
        let memory = Path::new("/dev/shm");
        let parent = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
        let directory =
            parent.join(format!("hovercraft-{}-{}-{replicas}", system.word(), std::process::id()));
        let directory = if synced { crate::disks::real_directory()? } else { directory };
        fs::create_dir_all(&directory)?;
        let nobody = SocketAddrV4::new([127, 0, 0, 1].into(), 0);
        let (endpoints, children) = (Vec::new(), Vec::new());
        let mut members = Self { system, leader: nobody, directory, endpoints, synced, children };
        members.leader = match system {
            System::Redis => redis::start(&mut members, &program, replicas)?,
            System::Etcd => etcd::start(&mut members, &program)?,
        };
        Ok(members)
    }

    /// The processes started so far.
    pub(super) fn identities(&self) -> anyhow::Result<Vec<Identity>> {
        self.children.iter().map(|child| Ok(Identity::of(child.0.id())?)).collect()
    }

    /// Starts another process, with its output in a file of this name.
    pub(super) fn spawn(&mut self, command: &mut Command, log: &str) -> anyhow::Result<Identity> {
        let log = File::create(self.directory.join(log))?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        ffi::prepare(command, None, true);
        let child = Owned(spawn(command)?);
        let identity = Identity::of(child.0.id())?;
        self.children.push(child);
        Ok(identity)
    }

    /// Polls until there is a result.
    fn until<T>(
        &mut self,
        mut ask: impl FnMut() -> anyhow::Result<Option<T>>,
    ) -> anyhow::Result<T> {
        let word = self.system.word();
        let answer = wait::retry(PATIENCE, Duration::from_millis(50), || {
            wait::check_interrupt()?;
            if let Some(ended) = self.children.iter_mut().find_map(|it| it.0.try_wait().ok()?) {
                bail!("a member of {word} exited with {ended}: {}", self.last_words());
            }
            Ok(ask().and_then(|answer| answer.context("it is not ready")))
        });
        answer?.with_context(|| format!("{word} does not serve within {PATIENCE:?}"))
    }

    /// The last line of a member's log.
    fn last_words(&self) -> String {
        let files = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let texts = files.filter_map(|file| fs::read_to_string(file.path()).ok());
        let lines = texts.filter_map(|text| text.lines().last().map(str::to_owned));
        lines.collect::<Vec<_>>().join("; ")
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        self.children.clear();
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// A loopback address whose port stays reserved, also while its server starts or restarts.
pub(super) fn reserve_address() -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::LOCALHOST, testing::reserve_port())
}
