//! The disks of a lab's nodes: folders of this machine, or simulated ones that lose what was not synced when their power is cut.
//!
//! `data` in the lab's directory leads to either, and node N has `data/N`. Simulated ones are a file system (FUSE) of a process of the lab, in a
//! mount namespace of its own that nodes reach through `/proc`: however that process ends, no mount is left.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hovercraft_config::Durability;

use crate::cluster::{DYING, View};
use crate::process::wait_for_end;

mod fuse;

pub use fuse::serve;

/// Subcommand of our own program that is the simulated disks.
pub const SERVE: &str = "serve-disks";

/// In the lab's directory.
pub(crate) const DATA: &str = "data";

/// Beside the nodes' folders on simulated disks: takes a word and a node's number.
pub(crate) const CONTROL: &str = "control";

/// For so long no sync ends before the power goes: writes are under way then, and whoever acknowledges them is found out.
const UNSYNCED: Duration = Duration::from_millis(20);

/// Where nodes keep their logs.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Disks {
    /// In memory.
    #[default]
    None,
    /// In `$TMPDIR`, else in /var/tmp.
    Real,
    /// On simulated disks; on real ones where those cannot be had.
    Simulated,
}

/// A name for a new folder on a real disk: /tmp is often memory.
pub(crate) fn real_folder() -> io::Result<PathBuf> {
    let above =
        std::env::var_os("TMPDIR").filter(|path| !path.is_empty()).unwrap_or("/var/tmp".into());
    std::path::absolute(
        Path::new(&above).join(format!("hovercraft-lab-{:016x}", rand::random::<u64>())),
    )
}

/// For this user alone.
pub(crate) fn make(folder: &Path) -> anyhow::Result<()> {
    DirBuilder::new()
        .mode(0o700)
        .create(folder)
        .with_context(|| format!("cannot make {}", folder.display()))
}

/// Removes the real folders of the lab with this directory, if it has any.
pub(crate) fn remove(lab: &Path) -> io::Result<()> {
    let is_ours = |folder: &PathBuf| {
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        !folder.starts_with("/proc") && name.starts_with("hovercraft-lab-") && folder.exists()
    };
    fs::read_link(lab.join(DATA)).ok().filter(is_ours).map_or(Ok(()), fs::remove_dir_all)
}

impl View {
    /// Whether a power cut takes what was not synced.
    #[must_use]
    pub fn has_simulated_disks(&self) -> bool {
        self.path.join(DATA).join(CONTROL).exists()
    }

    /// Tells the simulated disks of these nodes something, if there are such: `hold`, `off`, `on`, `fail`, `full`, `room` or `wipe`.
    ///
    /// # Errors
    ///
    /// When they do not take it.
    pub fn tell_disks(&self, word: &str, nodes: &[u8]) -> anyhow::Result<()> {
        for node in nodes.iter().filter(|_| self.has_simulated_disks()) {
            let mut control =
                OpenOptions::new().write(true).open(self.path.join(DATA).join(CONTROL))?;
            control
                .write_all(format!("{word} {node}").as_bytes())
                .with_context(|| format!("{word}, the disk of node {node}"))?;
        }
        Ok(())
    }

    /// These nodes lose their power at once. `last_look` is called when they can make nothing durable any more, and still answer.
    ///
    /// # Errors
    ///
    /// When they have no disks, or do not end.
    pub fn cut_power(&self, nodes: &[u8], last_look: impl FnOnce()) -> anyhow::Result<()> {
        ensure!(
            self.group().durability == Durability::Disk,
            "a power cut is for labs with --durability disk; in memory it is a kill"
        );
        let processes: Vec<_> =
            nodes.iter().map(|&node| self.process(node)).collect::<anyhow::Result<_>>()?;
        self.tell_disks("hold", nodes)?;
        thread::sleep(UNSYNCED);
        last_look();
        processes.iter().try_for_each(|process| process.signal(libc::SIGKILL).map(drop))?;
        self.tell_disks("off", nodes)?;
        ensure!(
            wait_for_end(&processes, DYING).is_empty(),
            "nodes {nodes:?} do not end, though killed"
        );
        self.tell_disks("on", nodes)
    }

    /// A node that does not run gets an empty disk.
    pub(crate) fn wipe(&self, node: u8) -> anyhow::Result<()> {
        let folder = self.path.join(DATA).join(node.to_string());
        if !self.has_simulated_disks() && folder.exists() {
            fs::remove_dir_all(folder)?;
        }
        self.tell_disks("wipe", &[node])
    }
}
