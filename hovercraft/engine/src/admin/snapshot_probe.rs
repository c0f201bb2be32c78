//! Takes snapshots while a fault is open, so that its finding ends when its cause is gone.

use core::time::Duration;
use std::time::Instant;
use std::{io, thread};

use crossbeam::channel::{Receiver, RecvTimeoutError};
use hovercraft::snapshot::BLOCK_LEN;

use crate::control_plane::handle::Handle;
use crate::os::ffi;
use crate::service::snapshot_faults::read;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Probes for an open fault take at most one part in this many of the time.
const RETRY_SHARE: u32 = 50;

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
    handle.plan().execution.snapshots.open().map(|_| took * RETRY_SHARE)
}

/// The snapshot's reader records the result.
fn probe(handle: &Handle) {
    // The lock is released at once, so that operators can save a backup.
    let Ok(mut taken) = handle.snapshot(false).map(|saved| saved.taken) else { return };
    let mut block = vec![0; BLOCK_LEN];
    while let Ok(1..) = read(&mut *taken, &mut block) {}
}
