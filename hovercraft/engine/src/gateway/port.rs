//! The executing thread's side of the gateway.
//!
//! The gateway follows the streams with a [`Mirror`]. The journals reach it through a ring, each behind its length. If
//! one does not fit, or a snapshot replaces the service, the port abandons the ring and the gateway asks for a new
//! mirror. That loses no event which the stream still retains.
//!
//! The executing thread copies the journal into the ring after each entry. The gateway repeats the changes on its
//! mirror, and serves each listener from a position in it. A new mirror is cheap, because it shares all full segments
//! of events.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crossbeam_channel::Sender;
use hovercraft::application::Application;
use hovercraft_streams::wire::REPLY_MAX;
use hovercraft_streams::{Mirror, Streams};
use r2p2::service::{ChangesState, Outcome, Reply, Service};
use rtrb::Producer;
use rustix::event::{EventfdFlags, eventfd};

/// Wakes the gateway thread, with at most one system call per iteration of its loop.
///
/// The gateway waits for it edge-triggered, and so never has to read the counter.
#[derive(Debug)]
pub(crate) struct Bell {
    counter: OwnedFd,
    has_rung: AtomicBool,
}

impl Bell {
    pub(super) fn new() -> io::Result<Self> {
        let counter = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        Ok(Self { counter, has_rung: AtomicBool::new(false) })
    }

    pub(super) fn ring(&self) {
        if !self.has_rung.swap(true, Ordering::AcqRel) {
            // The counter has 64 bits, so it does not overflow.
            let _ = rustix::io::write(&self.counter, &1_u64.to_le_bytes());
        }
    }

    /// Call this before looking for work.
    pub(super) fn reset(&self) {
        self.has_rung.swap(false, Ordering::AcqRel);
    }
}

impl AsFd for Bell {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.counter.as_fd()
    }
}

/// A question from the gateway to the executing thread.
#[derive(Debug)]
pub(crate) struct Question {
    pub(super) what: Wanted,
    pub(super) bell: Arc<Bell>,
}

#[derive(Debug)]
pub(super) enum Wanted {
    /// A mirror whose journals go into this ring. The answer is `None` if the service has no streams.
    Mirror(Producer<u8>, Sender<Option<Mirror>>),
    /// Replies to reads. The state is known to include this index.
    Reads(u64, Vec<Read>, Sender<Vec<(u64, ReadResult)>>),
}

#[derive(Debug)]
pub(super) struct Read {
    pub(super) connection: u64,
    pub(super) index: u64,
    pub(super) body: Arc<[u8]>,
}

#[derive(Debug)]
pub(super) enum ReadResult {
    Reply {
        index: u64,
        outcome: Outcome,
        body: Vec<u8>,
    },
    /// The state has not reached the index.
    Early,
    Refused(&'static str),
}

/// The executing thread's end.
#[derive(Debug, Default)]
pub(crate) struct Port {
    ring: Option<Producer<u8>>,
    bell: Option<Arc<Bell>>,
    has_news: bool,
}

fn streams_of<S: Service + 'static>(application: &Application<S>) -> Option<&Streams> {
    application.service().machine_info()?.streams()?.downcast_ref()
}

/// Whether the state is that of a log index.
fn is_between_entries<S: Service + 'static>(application: &Application<S>) -> bool {
    application.started() == application.applied() && !application.is_stopped()
}

impl Port {
    /// Answers a question, or drops it if the gateway should ask again. `reply_max` limits replies, in bytes.
    #[cold]
    pub(crate) fn answer<S: Service + 'static>(
        &mut self,
        application: &Application<S>,
        reply_max: usize,
        Question { what, bell }: Question,
    ) {
        let applied = application.applied().to_wire();
        match what {
            _ if !is_between_entries(application) => return,
            Wanted::Mirror(ring, to) => {
                let mirror = streams_of(application).map(|streams| streams.mirror(applied));
                (self.ring, self.bell) = (mirror.as_ref().map(|_| ring), Some(Arc::clone(&bell)));
                let _ = to.try_send(mirror);
            }
            Wanted::Reads(known, reads, to) => {
                let (index, reply_max) = (applied.max(known), reply_max.min(REPLY_MAX));
                let result =
                    |read: Read| (read.connection, query(application, &read, index, reply_max));
                let _ = to.try_send(reads.into_iter().map(result).collect());
            }
        }
        bell.ring();
    }

    /// Hands over the changes of the streams. Call it after each command.
    #[inline]
    pub(crate) fn publish<S: Service + 'static>(&mut self, application: &Application<S>) {
        if self.ring.is_some() {
            self.send_journal(application);
        }
    }

    #[inline(never)]
    fn send_journal<S: Service + 'static>(&mut self, application: &Application<S>) {
        let Some(ring) = self.ring.as_mut().filter(|_| is_between_entries(application)) else {
            return;
        };
        let send = |journal: &[u8], has_changes| {
            self.has_news |= has_changes;
            let len = u32::try_from(journal.len()).unwrap_or(u32::MAX).to_be_bytes();
            let is_read = !ring.is_abandoned();
            let room = ring.write_chunk_uninit(len.len() + journal.len()).ok().filter(|_| is_read);
            room.map(|room| room.fill_from_iter(len.iter().chain(journal).copied())).is_some()
        };
        let applied = application.applied().to_wire();
        if !streams_of(application).is_some_and(|streams| streams.send_journal(applied, send)) {
            (self.ring, self.has_news) = (None, true);
        }
    }

    /// Wakes the gateway if it has news. Call it after a turn's replies are sent.
    #[inline]
    pub(crate) fn wake(&mut self) {
        if self.has_news {
            self.has_news = false;
            self.bell.iter().for_each(|bell| bell.ring());
        }
    }
}

fn query<S: Service + 'static>(
    application: &Application<S>,
    read: &Read,
    index: u64,
    reply_max: usize,
) -> ReadResult {
    if read.index > index {
        return ReadResult::Early;
    }
    let (mut body, context) = (Vec::new(), application.context());
    let mut reply = Reply::new(&mut body, reply_max);
    let query = || application.service().query(&context, &read.body, &mut reply);
    match catch_unwind(AssertUnwindSafe(query)) {
        Ok(Ok(_)) if reply.overflowed() => {
            ReadResult::Refused("the reply exceeds limits.reply_max")
        }
        Ok(Ok(outcome)) => ReadResult::Reply { index, outcome, body },
        Ok(Err(ChangesState)) => ReadResult::Refused("the request is not read-only"),
        Err(_) => ReadResult::Refused("the service panicked on this request"),
    }
}
