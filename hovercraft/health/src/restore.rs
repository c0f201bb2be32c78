//! The steps of `hovercraft-ctl snapshot restore` (design HC31).
//!
//! ```text
//!   Confirm ── Begin ── Upload ── Check ── Hold ── Save ── Commit ── Done
//!                                           ▲───────────────┘ if a write may have followed the saved state
//! ```
//!
//! The driver gets the leader's [`Status`], performs the next [`Step`], and repeats. It may ignore a step's failure,
//! because the status shows what has happened.
//!
//! Invariants:
//! - R1. A backup that the cluster has restored last is not restored again, unless the operator names that restore.
//! - R2. Each run has an upload of its own, which names its saved state. No run overwrites the file of another.
//! - R3. The state is saved only after the leader has decided all entries before its hold. No commit of this upload is
//!   then in flight, so the saved state is never the restored one.

use core::fmt;

use hovercraft::replica::{Replica, RestoreRefusal};
use hovercraft::restore::Operation;
use hovercraft::snapshot::Summary;
use serde::{Deserialize, Serialize};

/// The memory that a restore must leave available, in bytes.
const RESERVE: u64 = 64 << 20;

/// The response to `GET /restore`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Status {
    pub cluster_id: u64,
    /// Whether the node leads, and has decided all entries of earlier terms.
    pub leads: bool,
    /// Whether the node leads, and the rules in force have no restores.
    pub needs_upgrade: bool,
    pub is_stopped: bool,
    /// The index that `upload` and `last` refer to.
    pub decided: u64,
    pub applied: u64,
    pub log_time_us: u64,
    pub upload: Option<Upload>,
    pub last: Option<Restored>,
    /// The index after which the leader has ordered no write.
    pub held_since: Option<u64>,
    /// In bytes, if the node knows it.
    pub available_memory: Option<u64>,
}

/// See [`hovercraft::restore::Upload`].
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Upload {
    pub id: u64,
    pub began: u64,
    pub received: u64,
}

/// See [`hovercraft::restore::Restored`].
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Restored {
    pub id: u64,
    pub hash: u64,
    pub began: u64,
    pub index: u64,
    pub saved: Option<u64>,
}

impl Status {
    pub fn of(replica: &Replica) -> Self {
        let (status, may_restore) = (replica.status(), replica.may_restore());
        let (decided, restores) = replica.restores();
        Self {
            cluster_id: status.cluster_id,
            leads: may_restore != Err(RestoreRefusal::NotLeader),
            needs_upgrade: may_restore == Err(RestoreRefusal::NotUpgraded),
            is_stopped: replica.is_service_stopped(),
            decided: decided.to_wire(),
            applied: status.applied.to_wire(),
            log_time_us: status.log_time_us,
            upload: restores.upload.as_ref().map(|it| Upload {
                id: it.id,
                began: it.began,
                received: it.backup.received(),
            }),
            last: restores.last.map(|it| Restored {
                id: it.id,
                hash: it.hash,
                began: it.began,
                index: it.index,
                saved: (it.saved > 0).then_some(it.saved),
            }),
            held_since: replica.writes_held_since().map(raft_core::ids::LogIndex::to_wire),
            available_memory: None,
        }
    }

    /// The bytes of memory that a backup of this length needs, if the node has fewer. The upload and the log each hold
    /// a copy. A new upload frees the previous one.
    pub fn lacks_memory(&self, len: u64) -> Option<u64> {
        let freed = self.upload.map_or(0, |it| it.received);
        let needed = len.saturating_mul(2).saturating_add(RESERVE).saturating_sub(freed);
        (self.available_memory? < needed).then_some(needed)
    }

    /// Whether the service would see the index or the log time decrease after a restore of this backup.
    pub fn is_behind(&self, backup: &Summary) -> bool {
        backup.head.point.index.to_wire() > self.decided || backup.head.stamp_us > self.log_time_us
    }
}

/// What the driver does next.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Step {
    /// Gets another status after a pause, from another node if this one no longer leads.
    Wait,
    /// Asks the operator, and calls [`Restore::on_confirmed`].
    Confirm,
    /// Sends this to the leader.
    Send(Operation),
    /// Sends the backup's bytes from this offset on.
    Upload(u64),
    /// Lets the leader try the upload, and calls [`Restore::on_checked`].
    Check,
    /// Saves the leader's state under a name that has this index (R2), and calls [`Restore::on_saved`]. It repeats
    /// [`Operation::Hold`] meanwhile.
    Save(u64),
    /// This run has restored the backup.
    Done(Restored),
    /// R1.
    DoneBefore(Restored),
    Refuse(Refusal),
}

/// Why a run ends without success.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Refusal {
    NotUpgraded,
    /// See [`Status::is_behind`].
    BackupAhead,
    ServiceStopped,
    /// The service has stopped at or after the restore at this index.
    Failed(u64),
    /// Another run has begun, or has restored another backup.
    Superseded,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotUpgraded => RestoreRefusal::NotUpgraded.fmt(f),
            Self::BackupAhead => f.write_str(
                "the backup's log index or log time is ahead of this cluster's, so it comes from another history. \
                 Bootstrap a new cluster from it with `--restore` (docs/operations/recovery.md)",
            ),
            Self::ServiceStopped => {
                f.write_str("the leader's service has stopped. Run `hovercraft-ctl health`")
            }
            Self::Failed(index) => write!(
                f,
                "the restore is committed at index {index}, but the leader's service has stopped. The node's log has \
                 the reason. See \"A restore that fails\" in docs/operations/recovery.md"
            ),
            Self::Superseded => f.write_str(
                "another `snapshot restore` has begun, or the upload has expired. Run the command again when no other \
                 is running",
            ),
        }
    }
}

/// One run of the command.
#[derive(Clone, Debug)]
pub struct Restore {
    id: u64,
    backup: Summary,
    again: Option<u64>,
    saves: bool,
    /// The index of the last restore when this run began, or 0.
    after: Option<u64>,
    /// The highest [`Status::decided`]. A deposed leader may report an earlier state.
    decided: u64,
    stage: Stage,
    saved: Option<u64>,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Stage {
    New,
    Confirmed,
    Begun,
    Checked,
}

impl Restore {
    /// `id` must be random. `again` is the index of a restore of the same backup that the operator wants to
    /// repeat (R1). `saves` says whether the present state is saved first.
    pub fn new(id: u64, backup: Summary, again: Option<u64>, saves: bool) -> Self {
        Self { id, backup, again, saves, after: None, decided: 0, stage: Stage::New, saved: None }
    }

    pub fn next(&mut self, status: &Status) -> Step {
        if !status.leads || status.decided < self.decided {
            return Step::Wait;
        }
        self.decided = status.decided;
        let is_it = |last: &Restored| {
            last.id == self.id || (last.hash == self.backup.hash && self.again != Some(last.index))
        };
        let after = status.last.map_or(0, |last| last.index);
        match status.last.filter(is_it) {
            Some(last) if status.is_stopped => Step::Refuse(Refusal::Failed(last.index)),
            Some(last) if status.applied < last.index => Step::Wait,
            Some(last) if last.id == self.id => Step::Done(last),
            Some(last) => Step::DoneBefore(last), // R1
            None if status.needs_upgrade => Step::Refuse(Refusal::NotUpgraded),
            None if status.is_stopped => Step::Refuse(Refusal::ServiceStopped),
            None if *self.after.get_or_insert(after) != after => Step::Refuse(Refusal::Superseded),
            None => self.advance(status),
        }
    }

    fn advance(&mut self, status: &Status) -> Step {
        let (id, Summary { hash, bytes: len, .. }) = (self.id, &self.backup);
        let Some(upload) = status.upload.filter(|upload| upload.id == id) else {
            return match self.stage {
                Stage::New if status.is_behind(&self.backup) => Step::Refuse(Refusal::BackupAhead),
                Stage::New => Step::Confirm,
                Stage::Confirmed => Step::Send(Operation::Begin { id, hash: *hash, len: *len }),
                Stage::Begun | Stage::Checked => Step::Refuse(Refusal::Superseded),
            };
        };
        self.stage = self.stage.max(Stage::Begun);
        match status.held_since {
            _ if upload.received < *len => Step::Upload(upload.received),
            _ if self.stage < Stage::Checked => Step::Check,
            _ if !self.saves => Step::Send(Operation::Commit { id, saved: None }),
            Some(since) if self.saved >= Some(since) => {
                Step::Send(Operation::Commit { id, saved: self.saved })
            }
            Some(since) if status.decided >= since => Step::Save(upload.began), // R3
            _ => Step::Send(Operation::Hold { id }),
        }
    }

    pub fn on_confirmed(&mut self) {
        self.stage = Stage::Confirmed;
    }

    pub fn on_checked(&mut self) {
        self.stage = Stage::Checked;
    }

    /// Takes the index of the saved state, once its file is durable.
    pub fn on_saved(&mut self, index: u64) {
        self.saved = Some(index);
    }
}
