//! Snapshot installation (Raft, section 7). The caller restores the service's state, and this module updates the log.
//!
//! Invariants:
//! - N1. A snapshot is installed only above the commit index, and never lowers the term (faults.md R10).
//! - N2. A log that holds the snapshot's last entry needs no snapshot. The covered entries become committed, and no
//!   others. Any other log keeps nothing above the commit index (R13).
//! - N3. A snapshot carries its configuration: the newest at or below its index (R14).
//! - N4. A snapshot is installed in a term no earlier than the one in which it was known to be committed. Otherwise the
//!   leader of an earlier term, which may lack all of it, would be told that this log matches its own up to there.

use core::fmt::Debug;

use planted::Plant;

use crate::Instant;
use crate::election::Role;
use crate::entry::{Command, Configuration};
use crate::ids::{LogIndex, Term};
use crate::output::{Output, Persist};
use crate::raft::Raft;

/// A snapshot's position in the log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SnapshotPoint<C> {
    /// The term of the node that took the snapshot, at a time when it knew that all entries up to `index` were
    /// committed.
    pub known_in: Term,
    /// The last entry covered.
    pub index: LogIndex,
    /// Term of that entry.
    pub term: Term,
    /// The newest configuration at or below `index`.
    pub configuration: Configuration<C>,
}

/// The result of installing a snapshot.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Installed {
    /// The log now starts after the snapshot. The caller must restore the snapshot's state.
    Replaced,
    /// The log already holds all covered entries, which are now committed. The caller applies them from the log (N2).
    Covered,
}

/// Why a snapshot is rejected.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum InstallError {
    /// The snapshot is not ahead of the commit index (N1).
    #[error("everything that the snapshot covers is committed here")]
    Behind,
    /// A leader already holds all committed entries.
    #[error("this node is the leader")]
    Leading,
    /// The snapshot's metadata is inconsistent.
    #[error("the snapshot's epoch, term or member list is invalid")]
    Unsound,
}

impl<E: Command, C: Clone + Eq + Debug> Raft<E, C> {
    /// Installs a snapshot from a member of this cluster. After [`Installed::Replaced`], all entries up to its index
    /// count as committed and released.
    ///
    /// # Errors
    ///
    /// [`InstallError`]. The state is unchanged in that case, except that the term may have risen.
    ///
    /// # Panics
    ///
    /// If outputs of the previous input have not been drained.
    pub fn install(
        &mut self,
        now: Instant,
        point: &SnapshotPoint<C>,
    ) -> Result<Installed, InstallError> {
        self.assert_drained();
        let SnapshotPoint { known_in, index, term, ref configuration } = *point;
        if !configuration.is_sound() || configuration.epoch > index || term > known_in {
            return Err(InstallError::Unsound);
        }
        if index <= self.commit.index() {
            return Err(InstallError::Behind);
        }
        if known_in > self.election.term {
            self.become_follower(now, known_in, None); // N4
        } else if self.election.role == Role::Leader {
            return Err(InstallError::Leading);
        }
        if planted::is(Plant::R10) {
            self.election.term = known_in;
        }
        let installed = if self.log.term_at(index) == Some(term) {
            self.commit.install(index);
            self.outputs.push(Output::Committed(index));
            Installed::Covered
        } else {
            self.begin_behind(point);
            Installed::Replaced
        };
        self.counters.snapshots_installed += u64::from(installed == Installed::Replaced);
        self.reconsider_standing();
        self.save_vote();
        Ok(installed)
    }

    fn begin_behind(&mut self, point: &SnapshotPoint<C>) {
        let first_unknown = self.commit.index().next();
        if first_unknown <= self.log.last() {
            self.cut(first_unknown);
        }
        self.log.restart(point.index, point.term);
        if !planted::is(Plant::R14) {
            self.configurations.restart(point.configuration.clone()); // N3
        }
        self.commit.install(point.index);
        self.save_vote();
        let seq = self.disk.hand_over_snapshot(point.index);
        let what = Persist::Snapshot { index: point.index, term: point.term };
        self.outputs.push(Output::Persist { seq, what });
    }
}
