//! The files through which other commands find a lab, and clean it up after a crash.
//!
//! ```text
//! $XDG_RUNTIME_DIR/hovercraft-lab/NAME/    or /tmp/hovercraft-lab-UID/NAME/
//!   lock           held by the command that works on the lab
//!   state.json     processes and namespaces
//!   cluster.ron *.key node-N.log network.log switch.log switch-N.sock …
//! ```
//!
//! Invariants:
//! 1. Only the holder of the lock changes anything.
//! 2. Every process of a lab has [`MARK`] in its environment, set to the lab's directory. Cleanup therefore finds a
//!    process even if the command was killed before it could record it.
//! 3. Only the owner can access the directory, because it contains the cluster key.
//! 4. Processes that stay running hold no descriptor of the command that started them, or of its caller ([`detach`]).

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};

use crate::cluster::Plan;
use crate::ffi;
use crate::network::{Namespaces, Network, Nics};
use crate::process::{self, Identity};
use crate::wait;

/// The environment variable that marks every process of a lab with the lab's directory.
pub const MARK: &str = "HOVERCRAFT_LAB";

/// The node program that ships with HovercRaft.
pub const NODE_PROGRAM: &str = "hovercraft-node";

/// How long a command waits for the lab's lock.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);

/// The contents of state.json.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct State {
    /// The boot ID. PIDs are valid only within one boot.
    boot: String,
    /// Whether the lab was left running on purpose.
    pub kept: bool,
    /// How the nodes are connected.
    pub network: Network,
    /// The namespaces, if the network has any.
    pub namespaces: Option<Namespaces>,
    /// The switch's process, if the network has one.
    #[serde(default)]
    pub switch: Option<Identity>,
    /// The numbers and processes of the aggregators that are separate from the switch.
    #[serde(default)]
    pub aggregators: Vec<(u8, Identity)>,
    /// The nodes' IDs and processes.
    pub nodes: Vec<(u8, Identity)>,
    /// The number of hosts for nodes. Hosts are numbered from 1.
    #[serde(default)]
    pub hosts: u8,
    /// The host of each node whose host number differs from its ID.
    #[serde(default)]
    pub moved: BTreeMap<u8, u8>,
    /// The seed of the switch's packet faults, if they are enabled.
    #[serde(default)]
    pub faults: Option<u64>,
    /// Whether nodes have small tables, for leak checks.
    #[serde(default)]
    pub small_tables: bool,
    /// The node program.
    #[serde(default)]
    pub node_program: PathBuf,
    /// The program for every second node start, in a cluster of two releases.
    #[serde(default)]
    pub other_program: Option<PathBuf>,
    /// The node programs of releases before 0.5, which need the earlier form of cluster.ron.
    #[serde(default)]
    pub(crate) earlier_programs: Vec<PathBuf>,
    /// Whether aggregators run in XDP.
    #[serde(default)]
    pub switch_in_kernel: bool,
    /// The switch program.
    #[serde(default)]
    pub switch_program: PathBuf,
    /// The NICs of nodes and clients, and their address family.
    #[serde(default)]
    pub(crate) nics: Nics,
}

impl State {
    /// The state of a lab without processes. `faults` is the seed of packet faults, if they are enabled.
    #[must_use]
    pub fn new(network: Network, plan: &Plan, faults: Option<u64>) -> Self {
        Self {
            boot: process::boot(),
            kept: false,
            network,
            namespaces: None,
            switch: None,
            aggregators: Vec::new(),
            nodes: Vec::new(),
            hosts: plan.host_count(),
            moved: BTreeMap::new(),
            faults,
            small_tables: plan.small_log.is_some(),
            node_program: plan.node_program.clone(),
            other_program: plan.other_program.clone(),
            earlier_programs: Vec::new(),
            switch_in_kernel: plan.in_kernel.contains(&crate::kernel::Part::Switch),
            switch_program: plan.switch_program.clone(),
            nics: Nics::default(),
        }
    }

    /// The wire's name for JSON output, and its description for the user.
    pub(crate) fn wire(&self) -> (&'static str, String) {
        self.nics.describe(self.network)
    }

    /// Whether the nodes run [`NODE_PROGRAM`], whose services the lab knows.
    #[must_use]
    pub fn has_our_nodes(&self) -> bool {
        self.node_program.file_name().is_some_and(|name| name == NODE_PROGRAM)
    }

    /// The host of a node.
    #[must_use]
    pub fn host(&self, node: u8) -> u8 {
        self.moved.get(&node).copied().unwrap_or(node)
    }

    /// The node on this host, dead or alive.
    #[must_use]
    pub fn node_on(&self, host: u8) -> Option<u8> {
        self.nodes.iter().map(|&(node, _)| node).find(|&node| self.host(node) == host)
    }

    /// All recorded processes: the nodes first, then the switch and the holder of the namespaces.
    fn processes(&self) -> Vec<Identity> {
        let holder = self.namespaces.iter().map(|namespaces| namespaces.holder);
        let nodes = self.nodes.iter().map(|&(_, process)| process);
        let aggregators = self.aggregators.iter().map(|&(_, process)| process);
        let mut processes: Vec<Identity> =
            nodes.chain(aggregators).chain(self.switch).chain(holder).collect();
        // With `--wire inproc` all nodes are one process.
        processes.dedup();
        processes
    }

    /// Whether any of the lab's processes is running.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.boot == process::boot() && self.processes().iter().any(Identity::is_alive)
    }

    /// Whether commands can act on the lab. One on loopback has no process but its nodes, which can be started again.
    pub(crate) fn is_up(&self) -> bool {
        self.is_alive() || (self.kept && self.namespaces.is_none() && self.boot == process::boot())
    }
}

/// A lab's directory, locked.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    _lock: File,
}

impl Directory {
    /// Creates and locks the directory of the lab with this name.
    ///
    /// # Errors
    ///
    /// If another command keeps holding the lock, or the directory is not private to this user.
    pub fn lock(name: &str) -> anyhow::Result<Self> {
        let path = directory_of(name)?;
        let lock =
            wait::until(LOCK_TIMEOUT, wait::POLL, || try_lock(&path))?.with_context(|| {
                format!(
                    "another command works on the lab {name}. Wait for it, or choose another --name"
                )
            })?;
        Ok(Self { path, _lock: lock })
    }

    /// The path of a file in the directory.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The directory's path, which is also the value of [`MARK`].
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the state file, if there is one.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    pub fn state(&self) -> anyhow::Result<Option<State>> {
        read_state(&self.path)
    }

    /// Replaces the state file atomically.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    pub fn record(&self, state: &State) -> anyhow::Result<()> {
        let (new, file) = (self.file("state.json.new"), self.file("state.json"));
        fs::write(&new, serde_json::to_vec_pretty(state)?)?;
        fs::rename(new, &file).with_context(|| format!("cannot write {}", file.display()))
    }

    /// Stops every process of the lab and removes its files, except logs with `keep_logs`. Returns the process count.
    ///
    /// # Errors
    ///
    /// If a process cannot be stopped. The state file is then kept.
    pub fn clear(&self, timeout: Duration, keep_logs: bool) -> anyhow::Result<usize> {
        // If the state file is unreadable, the processes are still found by their mark.
        let state = self.state().ok().flatten().filter(|state| state.boot == process::boot());
        let mut processes = state.as_ref().map(State::processes).unwrap_or_default();
        for found in process::find_by_environment(MARK, &self.path)? {
            if !processes.contains(&found) {
                processes.push(found);
            }
        }
        processes.retain(Identity::is_alive);
        let left = process::end_all(&processes, timeout);
        ensure!(left.is_empty(), "cannot stop the processes {left:?}");
        crate::disks::remove(&self.path)?;
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            let is_log = Path::new(&name).extension().is_some_and(|extension| extension == "log");
            if name != "lock" && !(keep_logs && is_log) {
                fs::remove_file(self.path.join(name))?;
            }
        }
        Ok(processes.len())
    }

    /// Removes the directory of a cleared lab.
    ///
    /// # Errors
    ///
    /// If it is not empty.
    pub fn remove(&self) -> anyhow::Result<()> {
        // A command that waits for the lock notices that the file is gone, and creates a new one.
        fs::remove_file(self.file("lock"))?;
        fs::remove_dir(&self.path).with_context(|| format!("cannot remove {}", self.path.display()))
    }
}

/// Takes the lock if it is free.
fn try_lock(path: &Path) -> anyhow::Result<Option<File>> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.with_context(|| format!("cannot create {}", path.display()))?;
    own(path)?;
    let file = path.join("lock");
    let lock = match OpenOptions::new().create(true).truncate(false).write(true).open(&file) {
        Ok(lock) => lock,
        // The previous holder has just removed the directory.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(None),
        Err(TryLockError::Error(error)) => return Err(error.into()),
    }
    let in_place = fs::metadata(&file).ok().map(|found| found.ino());
    Ok((in_place == Some(lock.metadata()?.ino())).then_some(lock))
}

/// Reads the directory path and the state of the lab with this name, without locking it.
///
/// # Errors
///
/// If there is no such lab, or its directory is not private to this user.
pub fn look(name: &str) -> anyhow::Result<(PathBuf, State)> {
    let path = directory_of(name)?;
    if path.exists() {
        own(&path)?;
    }
    let state = read_state(&path)?.filter(State::is_up);
    let state = state
        .with_context(|| format!("no lab {name} is up. Start one with `hovercraft-lab up`"))?;
    Ok((path, state))
}

/// Detaches `command` from this program's caller: no standard input, no terminal signals, and no inherited descriptors.
///
/// A caller that waits for a pipe to close therefore does not wait for the lab. Standard output and error are not set.
pub fn detach(command: &mut Command) {
    command.stdin(Stdio::null()).process_group(0);
    ffi::inherit_nothing(command);
}

fn read_state(path: &Path) -> anyhow::Result<Option<State>> {
    let file = path.join("state.json");
    let text = match fs::read(&file) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("cannot read {}", file.display())),
    };
    let state = serde_json::from_slice(&text);
    state
        .map(Some)
        .with_context(|| format!("{} is corrupt. Run `hovercraft-lab down`", file.display()))
}

fn directory_of(name: &str) -> anyhow::Result<PathBuf> {
    let letter = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let is_name = (1..=32).contains(&name.len()) && name.chars().all(letter);
    ensure!(is_name, "--name {name:?}: must be 1 to 32 letters, digits, `-` or `_`");
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let base = match runtime.filter(|path| path.is_absolute() && path.is_dir()) {
        Some(runtime) => runtime.join("hovercraft-lab"),
        None => std::env::temp_dir().join(format!("hovercraft-lab-{}", ffi::user())),
    };
    Ok(base.join(name))
}

/// Enforces invariant 3. All users share /tmp.
fn own(path: &Path) -> anyhow::Result<()> {
    for path in [path.parent().unwrap_or(path), path] {
        let found = fs::symlink_metadata(path)?;
        let ours = found.is_dir() && found.uid() == ffi::user() && found.mode() & 0o022 == 0;
        ensure!(
            ours,
            "{} is not private to this user. Remove it, or set XDG_RUNTIME_DIR",
            path.display()
        );
    }
    Ok(())
}
