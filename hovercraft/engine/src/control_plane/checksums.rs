//! Reads a running node's state at an index, and records its checksum for the check of the next replay (HC18e).

use core::time::Duration;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;
use std::{fs, thread};

use crossbeam_channel::{self as channel, RecvTimeoutError};
use hovercraft_integrity::checksum::Checksums;
use r2p2::service::Snapshot;
use raft_core::ids::LogIndex;
use tracing::warn;

use super::handle::{AskError, Handle, unavailable};
use crate::admin_client::compare::{Comparison, NOT_REACHED, Verdict};
use crate::data_path::questions::{ApplicationQuestion, State, Wanted};
use crate::http::{Answer, Status};
use crate::storage::replay_check::{FILE, HASH_FILE, encode};

/// The time allowed for the node to reach the index.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The time allowed for the service to take the snapshot for a comparison.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

/// The interval for polling the applied index.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The state after the entry at `index`, or else after the entry that the service has reached.
pub(crate) fn state_at(
    handle: &Handle,
    index: Option<LogIndex>,
) -> Result<(LogIndex, State), Answer> {
    take_state(handle, index, true)
}

fn take_state(
    handle: &Handle,
    index: Option<LogIndex>,
    waits_for_service: bool,
) -> Result<(LogIndex, State), Answer> {
    let tell = |wanted| {
        let told = handle.ask_application(|done| ApplicationQuestion::AtIndex(wanted, done));
        told.map_err(unavailable)
    };
    // The application thread does not answer while it takes the snapshot. Only a node that stops cannot wait for that.
    let update =
        |wanted| match handle.ask_application(|done| ApplicationQuestion::AtIndex(wanted, done)) {
            Err(AskError::Silent(_)) if waits_for_service => Ok(()),
            told => told.map(drop).map_err(unavailable),
        };
    let (to, taken) = channel::bounded(1);
    let index = match index {
        Some(index) => tell(Wanted::At(index, to)).map(|_| index)?,
        None => tell(Wanted::Current(to))?,
    };
    let end = Instant::now() + TIMEOUT;
    let mut is_reached = false;
    loop {
        match taken.recv_timeout(POLL_INTERVAL) {
            Ok(taken) => return Ok((index, taken)),
            Err(RecvTimeoutError::Disconnected) => {
                let text = "this node is past that index, or its service provides no snapshot";
                return Err(Answer::text(Status::Conflict, text));
            }
            Err(RecvTimeoutError::Timeout) if Instant::now() > end => {
                // This closes the channel, unless the service is already taking the snapshot.
                update(Wanted::No)?;
                let text = match taken.recv_timeout(SNAPSHOT_TIMEOUT) {
                    Ok(taken) => return Ok((index, taken)),
                    Err(RecvTimeoutError::Disconnected) => {
                        format!("{NOT_REACHED} within {TIMEOUT:?}")
                    }
                    Err(RecvTimeoutError::Timeout) => {
                        format!("its service has been busy for {SNAPSHOT_TIMEOUT:?}")
                    }
                };
                return Err(Answer::text(Status::ServiceUnavailable, &text));
            }
            Err(RecvTimeoutError::Timeout) => {}
        }
        let applied = handle.boards().network.get("applied");
        if !is_reached && applied >= index.to_wire() {
            is_reached = true;
            update(Wanted::Reached(index))?;
        }
    }
}

/// The state after the entry that the service has reached, and that entry's index.
fn current_state(handle: &Handle) -> Option<(LogIndex, Box<dyn Snapshot>)> {
    take_state(handle, None, false).ok().map(|(index, state)| (index, state.snapshot))
}

/// `None` in memory mode, and for a replicated server, which checks every step of its replays itself.
fn file_of(handle: &Handle) -> Option<PathBuf> {
    let plan = Some(handle.plan()).filter(|plan| !plan.profile.runs_a_server)?;
    Some(plan.cluster.data_dir(&plan.group, plan.member.id)?.join(FILE))
}

fn record(handle: &Handle, file: &Path, index: u64, checksums: Checksums) -> io::Result<()> {
    let view = handle.view().map_err(io::Error::other)?;
    if index > view.status.commit.to_wire() {
        return Err(io::Error::other("the entry is not committed on this node"));
    }
    let line = |sum| encode([view.status.cluster_id, view.log_end.0.to_wire(), index, sum]);
    overwrite(file, &line(checksums.letters))?;
    // A corrected program must not be checked against this state.
    if handle.plan().execution.reordered_replay.get().is_some() {
        return Ok(());
    }
    overwrite(&file.with_file_name(HASH_FILE), &line(checksums.hash))
}

fn overwrite(file: &Path, line: &str) -> io::Result<()> {
    // Overwriting in place needs no free space.
    let mut file =
        fs::File::options().write(true).create(true).truncate(false).mode(0o600).open(file)?;
    file.write_all(line.as_bytes())?;
    file.set_len(line.len() as u64)
}

/// Records this node's state in a comparison that has found no difference.
pub(crate) fn record_compared(handle: &Handle, comparison: &Comparison) {
    let id = handle.plan().member.id.number();
    if !comparison.of_output
        && comparison.verdict != Verdict::Different
        && handle.boards().divergence.open().is_none()
        && let Some(file) = file_of(handle)
        && let Some(own) = comparison.states.iter().find(|state| state.nodes.contains(&id))
        && let Ok(letters) = u64::from_str_radix(&own.letters, 16)
        && let Ok(hash) = u64::from_str_radix(&own.state_hash, 16)
        && let Err(error) =
            record(handle, &file, comparison.index, Checksums::new(hash, letters, own.bytes))
    {
        warn!(file = %file.display(), "cannot record the state for the check of the next replay: {error}");
    }
}

/// Records the state of a node that must stop by `end`, or at once for `None`. `is_hurried` waits for the given time, or
/// for another signal.
pub(crate) fn record_last(
    handle: &Handle,
    end: Option<Instant>,
    is_hurried: impl Fn(Duration) -> bool,
) {
    let is_trusted = handle.is_serving() && handle.boards().divergence.open().is_none();
    let Some(file) = file_of(handle).filter(|_| is_trusted) else { return };
    let write = || {
        let end = end.ok_or_else(|| io::Error::other("the stop left no time for its checksum"))?;
        let (index, state) = current_state(handle)
            .ok_or_else(|| io::Error::other("the service provides no state"))?;
        let thread = thread::Builder::new()
            .name("hc-checksum".to_owned())
            .spawn(move || Checksums::of(state))?;
        // The thread ends without a result if the service panics.
        while !thread.is_finished() && Instant::now() < end && !is_hurried(Duration::from_millis(1))
        {
        }
        let checksums =
            thread.is_finished().then(|| thread.join().ok()).flatten().ok_or_else(|| {
                io::Error::other(
                    "the snapshot failed, or its checksum was not ready within `stop_wait`",
                )
            })?;
        record(handle, &file, index.to_wire(), checksums)
    };
    if let Err(error) = write() {
        warn!(
            "the final state was not recorded: {error}. The next replay is checked up to the last comparison"
        );
    }
}
