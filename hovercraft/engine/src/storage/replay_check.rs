//! Detects a replay that reaches another state than the first execution of the log did (design HC18e).
//!
//! A durable node records a checksum of its state after each comparison that finds no difference, and at a clean stop.
//! The file is never synced, and one that is missing or torn only disables the check.
//!
//! The same bytes in another order are only reported, because a service's snapshots may have no fixed order.

use std::fs;
use std::io::{self};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hovercraft_integrity::checksum::Checksums;
use hovercraft_storage::Survey;
use r2p2::service::{Service, SnapshotBytes, snapshot_hash};
use raft_core::ids::LogIndex;
use tracing::{error, info, warn};

use super::replay::Replay;
use crate::admin_client::remedies::{REORDERED, REORDERED_REMEDY};
use crate::plan::Plan;
use crate::service::execution::Execution;

pub(crate) const FILE: &str = "state-checksum";

/// The same record with a hash that depends on the order. Earlier releases do not update it.
pub(crate) const HASH_FILE: &str = "state-hash";

/// The state that the first execution had after a committed entry.
#[derive(Debug)]
pub(crate) struct Recorded {
    file: PathBuf,
    pub(crate) index: LogIndex,
    checksum: u64,
    /// `None` if the order is not checked.
    hash: Option<u64>,
    execution: Arc<Execution>,
    /// The number of entries after it.
    unchecked: u64,
}

/// One line of hexadecimal numbers, which ends with their hash.
pub(crate) fn encode(numbers: [u64; 4]) -> String {
    let text = numbers.map(|number| format!("{number:016x} ")).concat();
    format!("{text}{:016x}\n", snapshot_hash(&mut SnapshotBytes::new(text.clone().into_bytes())))
}

fn decode(line: &[u8]) -> Option<[u64; 4]> {
    let mut words = str::from_utf8(line).ok()?.split(' ');
    let mut next = || u64::from_str_radix(words.next()?, 16).ok();
    Some([next()?, next()?, next()?, next()?]).filter(|&numbers| encode(numbers).as_bytes() == line)
}

impl Recorded {
    /// Reads the record, if the replay of this directory passes its entry. All entries up to that one are committed.
    pub(crate) fn load(directory: &Path, survey: &Survey, plan: &Plan) -> Option<Self> {
        let file = directory.join(FILE);
        let numbers = match fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            line => line.ok().and_then(|line| decode(&line)),
        };
        let Some([cluster_id, term, index, checksum]) = numbers else {
            warn!(file = %file.display(), "cannot read this file, so the replay is not checked");
            return None;
        };
        let hash = fs::read(directory.join(HASH_FILE)).ok().and_then(|line| decode(&line));
        let hash = hash
            .filter(|it| {
                it.starts_with(&[cluster_id, term, index]) && !plan.profile.has_unordered_snapshot
            })
            .map(|[.., hash]| hash);
        let execution = Arc::clone(&plan.execution);
        let (index, last) = (LogIndex::from_wire(index), survey.last());
        let covered = survey.snapshot.unwrap_or_default().0.index;
        // The commit mark on disk can lag. Two logs that end in one term agree on all entries that both have.
        let is_committed = index <= survey.standing.committed || last.term.to_wire() == term;
        let has_entry = is_committed && (covered.next()..=last.index).contains(&index);
        let is_own = survey.membership.as_ref()?.cluster_id == cluster_id;
        let unchecked = last.index.to_wire().saturating_sub(index.to_wire());
        (is_own && has_entry).then_some(Self { file, index, checksum, hash, execution, unchecked })
    }

    /// Compares the states, if `index` is the recorded entry. Call it after each entry of the replay.
    pub(crate) fn check<S: Service + 'static>(
        &self,
        index: LogIndex,
        replay: &mut Replay<'_, S>,
    ) -> Result<(), String> {
        if index != self.index {
            return Ok(());
        }
        let is_applied = replay.replica.status().applied == index;
        let state = replay.application.state(replay.now).filter(|_| is_applied);
        replay.application.handled(replay.now);
        // A service's reader can only report a failure by unwinding.
        match state.and_then(|state| catch_unwind(AssertUnwindSafe(|| Checksums::of(state))).ok()) {
            Some(found)
                if found.letters == self.checksum
                    && self.hash.is_some_and(|it| it != found.hash) =>
            {
                self.execution.reordered_replay.get_or_init(|| index.to_wire());
                error!(index = index.to_wire(), "{REORDERED}. {REORDERED_REMEDY}");
            }
            Some(found) if found.letters == self.checksum => {
                let order_checked = self.hash.is_some();
                info!(%index, unchecked_entries = self.unchecked, order_checked, "the replay has reached the recorded state")
            }
            Some(_) => {
                return Err(format!(
                    "the replay of the log differs from its first execution, at or before this entry. The program or \
                     something that the service reads has changed, its snapshots lose data, or it is not deterministic. \
                     Start the previous program, or see \"A replay that differs\" in docs/operations/recovery.md. To \
                     accept the different state, which may lack acknowledged writes, delete {}",
                    self.file.display()
                ));
            }
            None => {
                warn!(%index, "the service provides no state at this entry, so the replay is not checked")
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_or_truncated_record_is_not_read() {
        let line = encode([u64::MAX, 2, 3, 4]).into_bytes();
        assert_eq!(decode(&line), Some([u64::MAX, 2, 3, 4]));
        for at in 0..line.len() {
            let mut changed = line.clone();
            changed[at] ^= 1;
            assert_eq!((decode(&changed), decode(&line[..at])), (None, None), "{at}");
        }
    }
}
