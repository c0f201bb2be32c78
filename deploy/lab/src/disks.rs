//! The disks of a lab's nodes: real directories, or simulated disks that lose unsynced writes in a power cut.
//!
//! `data` in the lab's directory is a link to either, and node N uses `data/N`. Simulated disks are a FUSE file system
//! in a private mount namespace, which nodes reach through `/proc`. No mount is left behind, however its process exits.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hovercraft_config::Durability;

use crate::cluster::{KILL_TIMEOUT, View};
use crate::process::wait_for_end;

#[cfg(feature = "simulated-disks")]
mod fuse;
#[cfg(feature = "simulated-disks")]
mod node_disk;

#[cfg(feature = "simulated-disks")]
pub use fuse::serve;

/// Reports that this build has no simulated disks.
///
/// # Errors
///
/// Always.
#[cfg(not(feature = "simulated-disks"))]
pub fn serve(_place: &Path) -> anyhow::Result<()> {
    anyhow::bail!("this program was built without the Cargo feature `simulated-disks`")
}

/// The subcommand that serves the simulated disks.
pub const SERVE: &str = "serve-disks";

/// The name of the link in the lab's directory.
pub(crate) const DATA: &str = "data";

/// The control file of the simulated disks. It accepts a command and a node ID.
pub(crate) const CONTROL: &str = "control";

/// How long syncs are held before a power cut. This exposes a node that acknowledges unsynced writes.
const UNSYNCED: Duration = Duration::from_millis(20);

/// Where nodes keep their logs.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Disks {
    /// In memory.
    #[default]
    None,
    /// In `$TMPDIR`, or in /var/tmp if that is not set.
    Real,
    /// On simulated disks, or on real ones if simulation is unavailable.
    Simulated,
}

/// The place of all real data directories. /tmp is often a tmpfs.
fn real_place() -> PathBuf {
    std::env::var_os("TMPDIR").filter(|path| !path.is_empty()).unwrap_or("/var/tmp".into()).into()
}

/// A path for a new directory on a real disk.
pub(crate) fn real_directory() -> io::Result<PathBuf> {
    std::path::absolute(real_place().join(format!("hovercraft-lab-{:016x}", rand::random::<u64>())))
}

/// Whether real data directories would be on tmpfs or ramfs.
pub(crate) fn are_in_memory() -> bool {
    const TMPFS: i64 = 0x0102_1994;
    const RAMFS: i64 = 0x8584_58f6;
    rustix::fs::statfs(real_place()).is_ok_and(|found| matches!(found.f_type, TMPFS | RAMFS))
}

/// Creates a directory that only this user can access.
pub(crate) fn make(directory: &Path) -> anyhow::Result<()> {
    DirBuilder::new()
        .mode(0o700)
        .create(directory)
        .with_context(|| format!("cannot create {}", directory.display()))
}

/// Removes a lab's real data directories, if it has any.
pub(crate) fn remove(lab: &Path) -> io::Result<()> {
    let is_ours = |directory: &PathBuf| {
        let name = directory.file_name().unwrap_or_default().to_string_lossy();
        !directory.starts_with("/proc") && name.starts_with("hovercraft-lab-") && directory.exists()
    };
    fs::read_link(lab.join(DATA)).ok().filter(is_ours).map_or(Ok(()), fs::remove_dir_all)
}

impl View {
    /// Whether a power cut discards unsynced writes.
    #[must_use]
    pub fn has_simulated_disks(&self) -> bool {
        self.path.join(DATA).join(CONTROL).exists()
    }

    /// Sends a command to the simulated disks of these nodes. Does nothing if the disks are real.
    ///
    /// The commands are `hold`, `off`, `on`, `fail`, `full`, `room`, `low`, `ample` and `wipe`.
    ///
    /// # Errors
    ///
    /// If the disks reject the command.
    pub fn tell_disks(&self, word: &str, nodes: &[u8]) -> anyhow::Result<()> {
        for node in nodes.iter().filter(|_| self.has_simulated_disks()) {
            let mut control =
                OpenOptions::new().write(true).open(self.path.join(DATA).join(CONTROL))?;
            control
                .write_all(format!("{word} {node}").as_bytes())
                .with_context(|| format!("cannot send `{word}` to the disk of node {node}"))?;
        }
        Ok(())
    }

    /// Cuts the power of these nodes at the same time.
    ///
    /// `before_kill` is called when the nodes can no longer make writes durable but still answer requests.
    ///
    /// # Errors
    ///
    /// If the nodes have no disks, or do not exit.
    pub fn cut_power(&self, nodes: &[u8], before_kill: impl FnOnce()) -> anyhow::Result<()> {
        ensure!(
            self.group().durability == Durability::Disk,
            "a power cut needs a lab with --durability disk. Use `kill` for nodes without disks"
        );
        let processes: Vec<_> =
            nodes.iter().map(|&node| self.process(node)).collect::<anyhow::Result<_>>()?;
        self.tell_disks("hold", nodes)?;
        thread::sleep(UNSYNCED);
        before_kill();
        processes.iter().try_for_each(|process| process.signal(libc::SIGKILL).map(drop))?;
        self.tell_disks("off", nodes)?;
        ensure!(
            wait_for_end(&processes, KILL_TIMEOUT).is_empty(),
            "nodes {nodes:?} did not exit after SIGKILL"
        );
        self.tell_disks("on", nodes)
    }

    /// Erases the disk of a node that is not running.
    pub(crate) fn wipe(&self, node: u8) -> anyhow::Result<()> {
        let directory = self.path.join(DATA).join(node.to_string());
        if !self.has_simulated_disks() && directory.exists() {
            fs::remove_dir_all(directory)?;
        }
        self.tell_disks("wipe", &[node])
    }
}
