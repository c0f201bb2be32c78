//! Tries snapshots that nothing else asks for: while a fault is open, so that its finding ends when its cause is gone,
//! and periodically, because the next checkpoint may be days away.

use core::time::Duration;
use std::time::Instant;
use std::{io, thread};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use hovercraft::replica::Role;
use hovercraft::snapshot::BLOCK_LEN;

use crate::control_plane::handle::Handle;
use crate::os::ffi;
use crate::service::profile::TrialRestores;
use crate::service::snapshot_faults::read;
use crate::service::trial::NotPassed;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Probes for an open fault take at most one part in this many of the time.
const RETRY_SHARE: u32 = 50;

/// The same for periodic probes, and their shortest interval.
const SHARE: u32 = 1_000;
const EVERY: Duration = Duration::from_secs(60);

/// Starts the thread. It runs until `ended` is disconnected.
pub(super) fn start(handle: Handle, ended: Receiver<()>) -> io::Result<()> {
    let run = move || {
        ffi::lower_priority();
        let (mut began, mut took) = (Instant::now(), Duration::ZERO);
        while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if pause(&handle, took).is_some_and(|pause| began.elapsed() >= pause) {
                began = Instant::now();
                probe(&handle);
                took = began.elapsed();
            }
        }
    };
    thread::Builder::new().name("hc-snap-probe".to_owned()).spawn(run).map(drop)
}

/// The time from the last probe to the next one, if one is needed.
fn pause(handle: &Handle, took: Duration) -> Option<Duration> {
    let (plan, board) = (handle.plan(), &handle.boards().network);
    // An outdated state says nothing about the snapshots that this node has to receive.
    if board.get("caught_up") == 0 {
        return None;
    }
    if plan.execution.snapshots.open().is_some() {
        return Some(took * RETRY_SHARE);
    }
    let is_periodic = plan.profile.trial_restores == TrialRestores::Always
        && plan.trials().why_off().is_none()
        && (board.get("role") == Role::Follower as u64 || plan.group.members.len() == 1);
    // Members that started together take their snapshots at different times.
    is_periodic.then(|| EVERY.max(took * SHARE) + POLL_INTERVAL * plan.member.id.number().into())
}

/// The snapshot's reader and the trial record their results.
fn probe(handle: &Handle) {
    // The lock is released at once, so that operators can save a backup.
    let Ok(mut taken) = handle.snapshot(false).map(|saved| saved.taken) else { return };
    let (faults, trials) = (&handle.plan().execution.snapshots, handle.plan().trials());
    if trials.why_no_restores().is_some() {
        // Only a transfer can have failed, and the node has caught up since.
        faults.restored(faults.failures());
    }
    if let Err(NotPassed::Skipped(_)) = trials.run(&mut *taken, &mut || true) {
        let mut block = vec![0; BLOCK_LEN];
        while let Ok(1..) = read(&mut *taken, &mut block) {}
    }
}
