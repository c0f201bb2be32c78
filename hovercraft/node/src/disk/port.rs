//! The network half's end of the disk.
//!
//! Invariants:
//! - It never waits, locks or allocates: a ring, and numbers that others write.
//! - What one turn wants written comes to the writer at once, so that it is of one batch where the ring has room for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::thread::JoinHandle;

use crossbeam::channel::Sender;
use hovercraft::disk::{Room, Write};
use hovercraft::replica::Replica;
use hovercraft::snapshot::Taken;
use r2p2::Instant;
use raft_core::ids::{LogIndex, Seq};
use rtrb::Producer;

use super::Meter;

/// What those who write the folder tell the network half.
#[derive(Debug, Default)]
pub(super) struct News {
    /// A [`Seq`].
    pub(super) durable: AtomicU64,
    /// A [`Room`].
    pub(super) room: AtomicU8,
    /// A snapshot is wanted that covers this index at least; 0 = none.
    pub(super) wanted: AtomicU64,
    /// The node ends, or one of them has.
    pub(super) ends: AtomicBool,
}

/// Dropping it waits until the folder is left in order.
#[derive(Debug)]
pub(crate) struct DiskPort {
    pub(super) writes: Producer<Write>,
    pub(super) news: Arc<News>,
    pub(super) told: u64,
    /// The writer's first.
    pub(super) threads: Vec<JoinHandle<()>>,
    /// For the application half.
    pub(crate) checkpoints: Sender<Box<Taken>>,
    pub(crate) meter: Arc<Meter>,
}

impl DiskPort {
    /// Tells the replica what is news; whether more is durable.
    pub(crate) fn tell(&mut self, now: Instant, replica: &mut Replica) -> bool {
        let News { durable, room, wanted, .. } = &*self.news;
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
        }
        is_news
    }

    /// Gives the writer what the replica wants written.
    pub(crate) fn take_writes(&mut self, replica: &mut Replica) {
        if let count @ 1.. = replica.writes_waiting()
            && let Ok(room) = self.writes.write_chunk_uninit(count.min(self.writes.slots()))
        {
            room.fill_from_iter(core::iter::from_fn(|| replica.poll_write()));
            self.threads[0].thread().unpark();
        }
    }

    /// Whether nothing will be written any more (HC15c).
    pub(crate) fn has_failed(&self) -> bool {
        self.news.ends.load(Ordering::Relaxed)
    }
}

impl Drop for DiskPort {
    fn drop(&mut self) {
        self.news.ends.store(true, Ordering::Release);
        for thread in self.threads.drain(..) {
            thread.thread().unpark();
            // What a thread that panicked had to say stands on stderr.
            let _ = thread.join();
        }
    }
}
