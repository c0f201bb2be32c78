//! State shared by the threads of a node: a command ring, single-writer atomics, and mailboxes.
//!
//! ```text
//!                 commands (ring) ──►
//!   network half                       application half
//!                 ◄── Progress
//!        ▲        HeardTime ──►              ▲
//!        └── mailbox ── admin, control ── mailbox ──┘
//! ```
//!
//! Invariants:
//! - L1. Each shared value has one writer. No thread locks, and checking an empty mailbox is one relaxed load.
//! - L2. The ring has capacity for every command that the replica can have in flight (`commands_max`).
//! - L3. A thread that answers a query never waits for the requester. Reply channels always have capacity.

use core::ops::Range;
use std::sync::Arc;

use crossbeam_utils::CachePadded;
use dataplane::backend::Instant;
use dataplane::udp::Waker;
use hovercraft::command::Completion;
use raft_core::ids::LogIndex;

use super::sync::channel::{self, Receiver, Sender};
use super::sync::{AtomicBool, AtomicU64, Ordering};

/// Capacity of a mailbox, in queries.
const MAILBOX: usize = 16;

/// The result of a turn, which is one iteration of a half's poll loop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Turn {
    /// The time at the start of the turn.
    pub(crate) now: Instant,
    /// The turn did some work.
    pub(crate) busy: bool,
    /// The work included requests, so more work may follow soon.
    pub(crate) requests: bool,
    /// The thread must stop.
    pub(crate) stop: bool,
}

/// State that the two halves share, apart from commands.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    progress: CachePadded<Progress>,
    heard: CachePadded<AtomicU64>,
    /// The bitwise complement of the output scheduler's limit, so that there is none at first.
    link_limit: CachePadded<AtomicU64>,
    executing: CachePadded<Executing>,
    /// Whether each half has a thread of its own.
    apart: AtomicBool,
}

/// Written by the application half alone.
#[derive(Debug, Default)]
struct Progress {
    /// Total number of commands taken from the ring.
    taken: AtomicU64,
    applied: AtomicU64,
    stopped: AtomicBool,
    long_reply_bytes: AtomicU64,
    link_bytes: AtomicU64,
}

/// Which unreported requests the service works on (HC5a). The network half reads this only every few milliseconds.
#[derive(Debug, Default)]
struct Executing {
    place_in_run: AtomicU64,
    batch_len: AtomicU64,
}

impl Shared {
    /// Publishes how many executions have ended since the last report.
    #[inline(always)]
    pub(crate) fn set_place_in_run(&self, place: usize) {
        self.executing.place_in_run.store(place as u64, Ordering::Relaxed);
    }

    /// Publishes how many commands the service may work on at once.
    pub(crate) fn set_batch_len(&self, len: usize) {
        self.executing.batch_len.store(len as u64, Ordering::Relaxed);
    }

    /// The requests that the service may be executing, counted from the first unreported one.
    pub(crate) fn executing(&self) -> Range<u64> {
        let first = self.executing.place_in_run.load(Ordering::Relaxed);
        first..first + self.executing.batch_len.load(Ordering::Relaxed).max(1)
    }

    /// Publishes the application half's progress.
    pub(crate) fn report(&self, completion: Completion) {
        let Progress { taken, applied, stopped, .. } = &*self.progress;
        let total = taken.load(Ordering::Relaxed) + u64::from(completion.commands);
        applied.store(completion.applied.to_wire(), Ordering::Relaxed);
        stopped.store(completion.stopped, Ordering::Relaxed);
        // Stored last, with release ordering: a reader that sees the count also sees the results.
        taken.store(total, Ordering::Release);
    }

    /// The application half's progress since `seen` commands, or `None` if there is none. Advances `seen`.
    pub(crate) fn completion(&self, seen: &mut u64) -> Option<Completion> {
        let Progress { taken, applied, stopped, .. } = &*self.progress;
        let total = taken.load(Ordering::Acquire);
        let commands = u32::try_from(total - *seen).unwrap_or(u32::MAX);
        if commands == 0 {
            return None;
        }
        *seen += u64::from(commands);
        Some(Completion {
            commands,
            applied: LogIndex::from_wire(applied.load(Ordering::Relaxed)),
            stopped: stopped.load(Ordering::Relaxed),
        })
    }

    /// The length of the application half's recent long replies; zero if there are none. A hint: it may be seen late.
    pub(crate) fn set_long_reply_bytes(&self, bytes: u32) {
        self.progress.long_reply_bytes.store(bytes.into(), Ordering::Relaxed);
    }

    pub(crate) fn long_reply_bytes(&self) -> u32 {
        u32::try_from(self.progress.long_reply_bytes.load(Ordering::Relaxed)).unwrap_or(u32::MAX)
    }

    /// Publishes the total bytes of the long replies that the application half has passed to the network (HC20e).
    pub(crate) fn set_link_bytes(&self, bytes: u64) {
        self.progress.link_bytes.store(bytes, Ordering::Release);
    }

    pub(crate) fn link_bytes(&self) -> u64 {
        self.progress.link_bytes.load(Ordering::Acquire)
    }

    /// Publishes the total at which the application half must wait.
    pub(crate) fn set_link_limit(&self, limit: u64) {
        self.link_limit.store(!limit, Ordering::Relaxed);
    }

    pub(crate) fn link_limit(&self) -> u64 {
        !self.link_limit.load(Ordering::Relaxed)
    }

    /// Publishes the log time that the network half has received.
    pub(crate) fn hear(&self, log_time_us: u64) {
        self.heard.store(log_time_us, Ordering::Relaxed);
    }

    /// The highest log time that the network half has received, in microseconds.
    pub(crate) fn heard_us(&self) -> u64 {
        self.heard.load(Ordering::Relaxed)
    }

    /// Records whether each half has a thread of its own.
    pub(crate) fn set_apart(&self, is_apart: bool) {
        self.apart.store(is_apart, Ordering::Relaxed);
    }

    /// Whether each half has a thread of its own.
    pub(crate) fn is_apart(&self) -> bool {
        self.apart.load(Ordering::Relaxed)
    }

    /// Whether a panic stopped the service.
    pub(crate) fn is_stopped(&self) -> bool {
        self.progress.stopped.load(Ordering::Relaxed)
    }
}

/// The sending side of a thread's mailbox.
#[derive(Debug)]
pub(crate) struct Asks<T> {
    filled: Arc<CachePadded<AtomicBool>>,
    questions: Sender<T>,
    wakers: [Option<Waker>; 2],
}

/// The receiving side, which the thread checks once per turn.
#[derive(Debug)]
pub(crate) struct Mailbox<T> {
    filled: Arc<CachePadded<AtomicBool>>,
    questions: Receiver<T>,
}

/// Creates a mailbox for a thread that `wakers` wake. A thread that runs both halves sleeps on the network queue, and
/// may later sleep on the application queue.
pub(crate) fn mailbox<T>(wakers: [Option<Waker>; 2]) -> (Asks<T>, Mailbox<T>) {
    let filled = Arc::new(CachePadded::new(AtomicBool::new(false)));
    let (sender, receiver) = channel::bounded(MAILBOX);
    let asks = Asks { filled: Arc::clone(&filled), questions: sender, wakers };
    (asks, Mailbox { filled, questions: receiver })
}

impl<T> Asks<T> {
    /// Enqueues a query. Returns false if the mailbox is full or the thread has exited.
    pub(crate) fn put(&self, question: T) -> bool {
        let put = self.questions.try_send(question).is_ok();
        self.filled.store(true, Ordering::Release);
        self.wakers.iter().flatten().for_each(Waker::wake);
        put
    }
}

impl<T> Clone for Asks<T> {
    fn clone(&self) -> Self {
        let filled = Arc::clone(&self.filled);
        Self { filled, questions: self.questions.clone(), wakers: self.wakers.clone() }
    }
}

impl<T> Mailbox<T> {
    /// Passes every pending query to `answer`. Returns their number.
    pub(crate) fn take(&self, mut answer: impl FnMut(T)) -> usize {
        // A question put in after the exchange sets the flag again.
        if !self.filled.load(Ordering::Relaxed) || !self.filled.swap(false, Ordering::AcqRel) {
            return 0;
        }
        self.questions.try_iter().map(&mut answer).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn completion(commands: u32, applied: u64, stopped: bool) -> Completion {
        Completion { commands, applied: LogIndex::from_wire(applied), stopped }
    }

    #[test]
    fn what_was_done_in_between_is_reported_once() {
        let (shared, mut seen) = (Shared::default(), 0);
        assert_eq!(shared.completion(&mut seen), None);
        shared.report(completion(2, 7, false));
        shared.report(completion(1, 8, true));
        assert_eq!(shared.completion(&mut seen), Some(completion(3, 8, true)));
        assert_eq!(shared.completion(&mut seen), None);
        assert!(shared.is_stopped());
    }

    #[test]
    fn no_question_is_lost_between_two_threads() {
        const QUESTIONS: u32 = 20_000;
        let (asks, mailbox) = mailbox([None, None]);
        let asker = std::thread::spawn(move || {
            for question in 0..QUESTIONS {
                while !asks.put(question) {
                    std::thread::yield_now();
                }
            }
        });
        let mut next = 0;
        while next < QUESTIONS {
            let taken = mailbox.take(|question| {
                assert_eq!(question, next);
                next += 1;
            });
            if taken == 0 {
                std::thread::yield_now();
            }
        }
        asker.join().unwrap();
        assert_eq!(mailbox.take(|_| ()), 0);
    }

    #[test]
    fn a_full_mailbox_refuses() {
        let (asks, mailbox) = mailbox([None, None]);
        let put = (0..100).filter(|&question| asks.put(question)).count();
        assert_eq!((put, mailbox.take(|_| ())), (MAILBOX, MAILBOX));
        drop(mailbox);
        assert!(!asks.put(0));
    }
}
