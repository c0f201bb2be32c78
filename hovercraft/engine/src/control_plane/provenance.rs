//! Whether this node has computed its state, or has taken it from a snapshot (design HC18f).
//!
//! A state from another member is a copy until a comparison confirms it. A durable node marks that with an empty file,
//! so that a restart does not turn a copy into a vote.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use tracing::warn;

use crate::data_path::questions::View;

const FILE: &str = "unconfirmed-copy";

/// The snapshots that this process has installed.
#[derive(Clone, Copy, Debug, Default)]
struct Installs {
    /// Those that replaced the log.
    snapshots: u64,
    repairs: u64,
}

/// The origin of a node's state.
#[derive(Debug, Default)]
pub(crate) struct Provenance {
    directory: Option<PathBuf>,
    seen: Installs,
    /// While the state is an unconfirmed copy: the first index at which a comparison can confirm it.
    copied_at: Option<u64>,
}

impl Provenance {
    /// For a node that has loaded this many snapshots from its own data directory.
    pub(crate) fn new(directory: Option<PathBuf>, snapshots: u64) -> Self {
        let copied_at = directory.as_ref().filter(|it| it.join(FILE).exists()).map(|_| 0);
        Self { directory, seen: Installs { snapshots, repairs: 0 }, copied_at }
    }

    pub(crate) fn is_copy(&self) -> bool {
        self.copied_at.is_some()
    }

    pub(crate) fn is_restored(&self) -> bool {
        self.seen.snapshots > 0 || self.seen.repairs > 0
    }

    /// Notes the snapshots that the node has installed since the last call.
    pub(crate) fn observe(&mut self, view: &View) {
        // The file of `--restore` is no copy, because every member's state begins with it.
        if view.counters.snapshot_chunks_received == 0 {
            return;
        }
        let snapshots = view.counters.snapshots_installed;
        self.advance(
            Installs { snapshots, repairs: view.repair.completed },
            view.status.commit.to_wire(),
        );
    }

    fn advance(&mut self, now: Installs, commit: u64) {
        if now.repairs > self.seen.repairs {
            // A majority has already confirmed the source of a repair.
            self.set(None);
        } else if now.snapshots > self.seen.snapshots {
            self.set(Some(commit));
        } else {
            return;
        }
        self.seen = now;
    }

    /// A comparison has confirmed this node's state at `index`.
    pub(crate) fn confirm(&mut self, index: u64) {
        if self.copied_at.is_some_and(|copied_at| copied_at <= index) {
            self.set(None);
        }
    }

    fn set(&mut self, copied_at: Option<u64>) {
        let was_copy = core::mem::replace(&mut self.copied_at, copied_at).is_some();
        if was_copy != self.is_copy()
            && let Some(directory) = &self.directory
            && let Err(error) = mark(directory, self.is_copy())
        {
            warn!(
                file = %directory.join(FILE).display(),
                "cannot record whether this node's state is a copy, so a restart forgets that: {error}"
            );
        }
    }
}

fn mark(directory: &Path, is_copy: bool) -> io::Result<()> {
    if !is_copy {
        return fs::remove_file(directory.join(FILE));
    }
    File::options().append(true).create(true).mode(0o600).open(directory.join(FILE))?;
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hc18f_a_copy_stays_one_until_a_later_comparison_or_a_repair() {
        let directory = tempfile::tempdir().unwrap();
        let start = || Provenance::new(Some(directory.path().to_owned()), 1);
        let mut node = start();
        node.advance(Installs { snapshots: 1, repairs: 0 }, 5);
        assert!(node.is_restored() && !node.is_copy(), "its own snapshot");
        node.advance(Installs { snapshots: 2, repairs: 0 }, 10);
        node.confirm(9);
        assert!(node.is_copy() && start().is_copy());
        node.confirm(10);
        assert!(!node.is_copy() && !start().is_copy());
        node.advance(Installs { snapshots: 3, repairs: 0 }, 20);
        node.advance(Installs { snapshots: 4, repairs: 1 }, 30);
        assert!(!node.is_copy() && !start().is_copy());
    }
}
