//! Storage settings: a node keeps its log in memory or in a data directory.

use core::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use raft_core::ids::NodeId;

use crate::bounds::{Check, PLAIN};
use crate::check::Taken;
use crate::cluster::{Cluster, Durability, Group, Mode};
use crate::error::{ConfigError, Problem};
use crate::file::GroupFile;
use crate::keywords::DURABILITIES;

/// Expands to the node ID in `data_dir`.
const ID: &str = "{id}";

const SNAPSHOT_AFTER: RangeInclusive<u64> = 1 << 20..=1 << 40;

/// The settings of a node's data directory.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Storage {
    /// The path as written, or `None` with `durability: memory`. See [`Cluster::data_dir`].
    pub data_dir: Option<String>,
    /// The log size in bytes that triggers a snapshot. The size of the last snapshot applies if it is larger.
    pub snapshot_after: u64,
    /// Whether a new data directory may be on a file system in memory, which a restart of the host empties.
    pub allow_tmpfs: bool,
}

impl Cluster {
    /// The data directory of a member, or `None` with `durability: memory`.
    #[must_use]
    pub fn data_dir(&self, group: &Group, member: NodeId) -> Option<PathBuf> {
        let written = group.node.storage.data_dir.as_ref()?;
        let beside = self.file.parent().unwrap_or(Path::new(""));
        Some(beside.join(written.replace(ID, &member.number().to_string())))
    }
}

impl Check<'_> {
    pub(crate) fn storage(
        &self,
        base: &str,
        mode: Mode,
        settings: &GroupFile,
        taken: &mut Taken,
    ) -> Result<(Durability, Storage), ConfigError> {
        let [chosen, directory, after] =
            ["durability", "data_dir", "snapshot_after"].map(|name| format!("{base}.{name}"));
        let durability = self.choice(&chosen, &settings.durability, &DURABILITIES)?;
        let refused =
            |field, found, remedy| Err(self.error(field, Problem::NotServed { found, remedy }));
        match (durability, settings.data_dir.as_deref().filter(|path| !path.trim().is_empty())) {
            (Durability::Memory, None) => {}
            (Durability::Memory, Some(path)) => {
                let remedy = "nothing would be written there; add `durability: disk`, or remove this setting";
                return refused(&directory, format!("{path:?}"), remedy);
            }
            (Durability::Disk, _) if mode == Mode::Unreplicated => {
                let remedy = "mode unreplicated has no log; use mode raft with one member";
                return refused(&chosen, settings.durability.to_string(), remedy);
            }
            (Durability::Disk, None) => {
                let remedy =
                    "`durability: disk` needs a data directory, like \"/var/lib/hovercraft/g0\"";
                return Err(self.error(&directory, Problem::Missing { remedy }));
            }
            (Durability::Disk, Some(path))
                if path.starts_with(['~', '$']) || path.trim() != path =>
            {
                let remedy = "the path is not expanded by a shell; write it in full, without surrounding spaces";
                return refused(&directory, format!("{path:?}"), remedy);
            }
            (Durability::Disk, Some(path)) => {
                let remedy = "give each group its own directory";
                self.differs(
                    &directory,
                    path.trim_end_matches('/').to_owned(),
                    &mut taken.directories,
                    remedy,
                )?;
            }
        }
        let snapshot_after = self.bytes(&after, settings.snapshot_after, SNAPSHOT_AFTER, PLAIN)?;
        let data_dir = settings.data_dir.clone().filter(|_| durability == Durability::Disk);
        Ok((durability, Storage { data_dir, snapshot_after, allow_tmpfs: settings.allow_tmpfs }))
    }
}
