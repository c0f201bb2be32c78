//! What a node does before another member's snapshot replaces its state (design HC18f).
//!
//! Such a state is a copy until a comparison confirms it. A durable node first marks that with an empty file, so that
//! no crash turns a copy into a vote.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use hovercraft_integrity::provenance::Provenance;
use hovercraft_storage::Name;
use raft_core::ids::LogIndex;
use tracing::warn;

use super::handle::Handle;
use crate::data_path::questions::View;
use crate::storage::marks::{self, UNCONFIRMED_COPY as FILE};

/// The origin of a node's state, and its mark in the data directory.
#[derive(Debug, Default)]
pub(crate) struct StoredProvenance {
    provenance: Provenance,
    directory: Option<PathBuf>,
    is_marked: bool,
}

fn installs(view: &View) -> u64 {
    view.counters.snapshots_installed + view.repair.completed
}

fn newest_snapshot(directory: &Path) -> Option<u64> {
    let index = |file: fs::DirEntry| match Name::parse(file.file_name().to_str()?)? {
        Name::Snapshot(point) => Some(point.index.to_wire()),
        _ => None,
    };
    fs::read_dir(directory).ok()?.flatten().filter_map(index).max()
}

impl StoredProvenance {
    /// For a node that has just loaded this data directory.
    pub(crate) fn new(directory: Option<PathBuf>) -> Self {
        let restored_at = directory.as_deref().and_then(newest_snapshot).unwrap_or(0);
        let is_marked = directory.as_ref().is_some_and(|it| it.join(FILE).exists());
        Self { provenance: Provenance::new(restored_at, is_marked), directory, is_marked }
    }

    pub(crate) fn is_copy(&self) -> bool {
        self.provenance.is_copy()
    }

    pub(crate) fn restored_at(&self, view: &View) -> u64 {
        self.provenance.restored_at(installs(view))
    }

    /// A mark that cannot be stored is tried again at the next call.
    pub(super) fn update(&mut self, change: impl FnOnce(&mut Provenance)) {
        change(&mut self.provenance);
        let is_copy = self.is_copy();
        let Some(directory) = self.directory.as_ref().filter(|_| is_copy != self.is_marked) else {
            return;
        };
        match mark(directory, is_copy) {
            Ok(()) => self.is_marked = is_copy,
            Err(error) => warn!(
                file = %directory.join(FILE).display(),
                "cannot record whether this node's state is a copy, so a restart forgets that: {error}"
            ),
        }
    }
}

fn mark(directory: &Path, is_copy: bool) -> io::Result<()> {
    if !is_copy {
        return fs::remove_file(directory.join(FILE));
    }
    marks::write(&directory.join(FILE), &[])
}

impl Handle {
    /// Runs before this node installs another member's snapshot at `index`.
    pub(crate) fn prepare_for_copy(&self, index: LogIndex) {
        let (view, divergence) = (self.view().ok(), &self.boards().divergence);
        // A repair has already saved the state.
        let has_unsaved_state = view
            .as_ref()
            .is_none_or(|it| !it.repair.is_active && it.status.applied > LogIndex::ZERO);
        if has_unsaved_state && divergence.keeps_replaced_state() {
            let path = self.image_path();
            let file = path.display();
            match self.save_image(&path) {
                Ok(bytes) => {
                    warn!(%file, bytes, "saved this node's disputed state, which a snapshot now replaces")
                }
                // The cluster may need this node for its majority.
                Err(error) => {
                    warn!(%file, "cannot save this node's disputed state, which a snapshot now replaces: {error}")
                }
            }
        }
        let installs = view.as_ref().map_or(0, installs);
        divergence.provenance().update(|it| it.receive(index.to_wire(), installs));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_client::compare::fixtures::compared;

    #[test]
    fn hc18f_a_copy_stays_one_across_a_restart_until_it_is_confirmed() {
        let directory = tempfile::tempdir().unwrap();
        let start = || StoredProvenance::new(Some(directory.path().to_owned()));
        fs::File::create(directory.path().join("0000000000000007-3.snapshot")).unwrap();
        assert_eq!(start().provenance.restored_at(1), 7);
        assert!(!start().is_copy(), "its own snapshot");
        start().update(|it| it.receive(10, 1));
        assert!(start().is_copy());
        start().update(|it| it.record(&compared(10, &[&[1, 2, 3]], &[]), 1, &[1, 2, 3]));
        assert!(!start().is_copy());
    }
}
