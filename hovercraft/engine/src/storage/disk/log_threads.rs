//! The threads that write the log. Each performs one write at a time, so their number bounds the writes in flight.
//!
//! The threads are equal, and share the writer under a lock. The first one does all the work unless writes overlap.
//!
//! Invariants:
//! - G1. No thread waits for the disk while it holds the lock, except the last one to exit.
//! - G2. The network half wakes only the *listener*. There is none while new records would have to wait anyway. The end
//!   of a write or a timeout then makes a thread look at the ring.
//! - G3. A thread looks at the ring after it names a listener, and the network half reads the listener after it fills
//!   the ring. One of them therefore sees what the other did.

use core::time::Duration;
use std::sync::Mutex;
use std::sync::atomic::{Ordering, fence};
use std::thread;
use std::time::Instant;

use dataplane::udp::Waker;
use hovercraft::disk::Write;
use hovercraft_storage::{Folder, LogWrite, Overlap, Performed, Started, StorageError, Writer};
use rtrb::Consumer;

use super::threads::{Crew, REST};

/// The number of threads.
pub(super) const LOG_THREADS: usize = Overlap::WRITES_MAX as usize;

/// The listener while there is none (G2).
const NOBODY: usize = usize::MAX;

/// The state that the log threads share.
pub(super) struct Log {
    writer: Writer<Folder>,
    ring: Consumer<Write>,
    overlap: Overlap,
    /// The origin of the times in this struct.
    began: Instant,
    written_at: Duration,
    /// No write starts before this time, because the disk was full.
    retry_at: Duration,
    is_writing: [bool; LOG_THREADS],
    /// The threads that have not exited cleanly.
    running: usize,
}

impl Log {
    pub(super) fn new(writer: Writer<Folder>, ring: Consumer<Write>) -> Self {
        Self {
            writer,
            ring,
            overlap: Overlap::default(),
            began: Instant::now(),
            written_at: Duration::ZERO,
            retry_at: Duration::ZERO,
            is_writing: [false; LOG_THREADS],
            running: LOG_THREADS,
        }
    }

    /// The time from which the next write may start. `None` if a write must end first.
    fn next_start(&self, now: Duration) -> Option<Duration> {
        self.overlap.next_start(now).map(|start| start.max(self.retry_at))
    }

    /// Moves the ring's records into the batch, and returns its write if that may start.
    fn start_write(&mut self, now: Duration) -> Option<(LogWrite, Started)> {
        while self.writer.takes_more()
            && let Ok(write) = self.ring.pop()
        {
            self.writer.push(&write);
        }
        if now >= self.written_at + REST {
            self.writer.seal();
        }
        self.next_start(now).filter(|&start| start <= now)?;
        Some((self.writer.start_write()?, self.overlap.start(now)))
    }

    /// The first idle thread, if a write could start before another one ends.
    fn idle_thread(&self, now: Duration) -> Option<usize> {
        self.next_start(now)?;
        self.is_writing.iter().position(|is_writing| !is_writing)
    }

    /// How long an idle thread sleeps. `None` is until it is woken.
    fn sleep_time(&self, now: Duration, has_chores: bool) -> Option<Duration> {
        let until = |time: Duration| time.checked_sub(now).filter(|left| !left.is_zero());
        if self.writer.has_batch() {
            Some(self.next_start(now).and_then(until).unwrap_or(REST))
        } else {
            has_chores.then(|| until(self.written_at + REST).unwrap_or(REST))
        }
    }
}

impl Crew {
    /// Runs the log thread with this number until the node stops.
    pub(super) fn write(
        &self,
        shared: &Mutex<Log>,
        me: usize,
        mut folder: Folder,
    ) -> Result<(), StorageError> {
        let mut performed = None;
        // When a thread other than the first has last started a write, while it has that file open.
        let mut used_at = None;
        // The lock is poisoned if another thread has panicked, which stops the node.
        while let Ok(mut log) = shared.lock() {
            log.overlap.set_enabled(self.news.may_overlap.load(Ordering::Relaxed));
            if let Some((write, started)) = performed.take() {
                log.is_writing[me] = false;
                self.finish_write(&mut log, write, started)?;
            }
            if !self.goes_on() {
                return self.close(&mut log);
            }
            self.check_free_space();
            let now = log.began.elapsed();
            if let Some((write, started)) = log.start_write(now) {
                used_at = (me > 0).then_some(now);
                log.is_writing[me] = true;
                let successor = log.idle_thread(now);
                let has_more = self.listen(&log, successor) || log.writer.has_batch();
                drop(log);
                successor.filter(|_| has_more).into_iter().for_each(|thread| self.wake(thread));
                performed = Some((self.meter.time(me, || write.perform(&mut folder)), started));
                continue;
            }
            if log.writer.has_batch() {
                // The batch may have found that it needs a file or a snapshot.
                self.check_free_space();
            }
            let listener = log.idle_thread(now).filter(|_| !log.writer.has_batch());
            if !self.listen(&log, listener) {
                // The first thread seals the log. The others close their files, which would keep their space once removed.
                let closes_file = used_at.take_if(|at| now >= *at + REST).is_some();
                let sleep_time = log.sleep_time(now, me == 0 || used_at.is_some());
                drop(log);
                if closes_file {
                    folder = folder.clone();
                }
                sleep_time.map_or_else(thread::park, thread::park_timeout);
            }
        }
        Ok(())
    }

    /// Names the listener. Returns whether records have already arrived for it (G3).
    fn listen(&self, log: &Log, listener: Option<usize>) -> bool {
        self.news.listener.store(listener.unwrap_or(NOBODY), Ordering::Relaxed);
        fence(Ordering::SeqCst);
        listener.is_some() && !log.ring.is_empty()
    }

    /// Reports the batches that have become durable.
    fn finish_write(
        &self,
        log: &mut Log,
        performed: Performed,
        started: Started,
    ) -> Result<(), StorageError> {
        let now = log.began.elapsed();
        if log.writer.finish_write(performed)? {
            log.overlap.end(now, started);
        } else {
            log.overlap.cancel(now, started);
            log.retry_at = now + REST;
        }
        while let Some(flushed) = log.writer.poll_durable() {
            self.news.durable.fetch_max(flushed.seq.to_wire(), Ordering::Release);
            self.network.iter().for_each(Waker::wake);
            self.meter.flushed(flushed, log.overlap.limit());
            log.written_at = now;
        }
        Ok(())
    }

    /// The last thread to exit writes what it can, and seals the log.
    fn close(&self, log: &mut Log) -> Result<(), StorageError> {
        log.running -= 1;
        if log.running == 0 && !self.meter.has_failed() {
            while log.writer.flush()?.is_some() {}
            log.writer.seal();
            log.writer.flush()?;
        }
        Ok(())
    }
}
