//! The network half's interface to the disk threads.
//!
//! Invariants:
//! - It never blocks, locks or allocates. It uses a ring, and atomics that other threads write.
//! - The writes of one turn reach the writer together, so they form one batch if the ring has space for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering, fence};
use std::thread::JoinHandle;

use crossbeam_channel::Sender;
use hovercraft::disk::{Room, Write};
use hovercraft::replica::Replica;
use hovercraft::snapshot::Taken;
use r2p2::Instant;
use raft_core::ids::{LogIndex, Seq};
use rtrb::Producer;

use super::Meter;

/// The protocol level from which log writes may overlap. Below it, the cluster can be rolled back to a release that
/// takes several torn writes for corruption (HC14).
const OVERLAPPING_WRITES: u16 = 8;

/// State that the disk threads share with the network half.
#[derive(Debug, Default)]
pub(super) struct News {
    /// A [`Seq`].
    pub(super) durable: AtomicU64,
    /// A [`Room`].
    pub(super) room: AtomicU8,
    /// The minimum index that a requested snapshot must cover, or 0 if none is requested.
    pub(super) wanted: AtomicU64,
    /// The number of the log thread that waits for records. It is out of range if none does.
    pub(super) listener: AtomicUsize,
    /// Set by the network half once the cluster is at [`OVERLAPPING_WRITES`].
    pub(super) may_overlap: AtomicBool,
    /// Set when the node is stopping or a disk thread has exited.
    pub(super) ends: AtomicBool,
}

/// The port. Dropping it waits until the data directory is closed cleanly.
#[derive(Debug)]
pub(crate) struct DiskPort {
    pub(super) writes: Producer<Write>,
    pub(super) news: Arc<News>,
    pub(super) told: u64,
    /// The disk threads, those of the log first.
    pub(super) threads: Vec<JoinHandle<()>>,
    /// For the application half.
    pub(crate) checkpoints: Sender<Box<Taken>>,
    pub(crate) meter: Arc<Meter>,
}

impl DiskPort {
    /// Passes updates to the replica. Returns whether more writes have become durable.
    #[inline]
    pub(crate) fn tell(&mut self, now: Instant, replica: &mut Replica) -> bool {
        let News { durable, room, wanted, may_overlap, .. } = &*self.news;
        replica.set_room(Room::from_wire(room.load(Ordering::Relaxed)));
        if let index @ 1.. = wanted.load(Ordering::Relaxed)
            && replica.checkpoint(LogIndex::from_wire(index - 1)).is_ok()
        {
            wanted.store(0, Ordering::Relaxed);
        }
        let durable = durable.load(Ordering::Acquire);
        let is_news = core::mem::replace(&mut self.told, durable) < durable;
        if is_news {
            replica.persisted(now, Seq::from_wire(durable));
            if !may_overlap.load(Ordering::Relaxed)
                && replica.rules().is_some_and(|rules| rules.in_force >= OVERLAPPING_WRITES)
            {
                may_overlap.store(true, Ordering::Relaxed);
            }
        }
        is_news
    }

    /// Passes the replica's pending writes to the writer.
    #[inline]
    pub(crate) fn take_writes(&mut self, replica: &mut Replica) {
        if let count @ 1.. = replica.writes_waiting()
            && let Ok(room) = self.writes.write_chunk_uninit(count.min(self.writes.slots()))
            && let Some(writes) = replica.drain_writes(room.len())
        {
            room.fill_from_iter(writes);
            fence(Ordering::SeqCst); // G3 of the log threads
            if let Some(listener) = self.threads.get(self.news.listener.load(Ordering::Relaxed)) {
                listener.thread().unpark();
            }
        }
    }

    /// Blocks until the write `seq` is durable, or the disk is full or has failed.
    pub(crate) fn wait_for(&self, seq: Seq) {
        let is_full = || Room::from_wire(self.news.room.load(Ordering::Relaxed)) != Room::default();
        while self.news.durable.load(Ordering::Acquire) < seq.to_wire() {
            if self.has_failed() || is_full() {
                return;
            }
            std::thread::sleep(core::time::Duration::from_micros(50));
        }
    }

    /// Whether the disk has failed permanently (HC15c).
    #[inline]
    pub(crate) fn has_failed(&self) -> bool {
        self.news.ends.load(Ordering::Relaxed)
    }
}

impl Drop for DiskPort {
    fn drop(&mut self) {
        self.news.ends.store(true, Ordering::Release);
        for thread in self.threads.drain(..) {
            thread.thread().unpark();
            // A thread that panicked has already printed its message to stderr.
            let _ = thread.join();
        }
    }
}
