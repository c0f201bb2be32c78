//! The one thread that wakes the tasks of all async listeners in a process.
//!
//! A listener keeps a [`Registration`], and calls [`Registration::wake_when_ready`] before it returns `Pending`.
//!
//! Invariants:
//! - R1. The thread runs only while a registration has a slot in it.
//! - R2. No waker is woken or dropped under a lock, because either can drop another listener.
//! - R3. A child process never uses its parent's reactor (design HC7f). The thread does not exist there, its locks may
//!   be held, and its epoll instance is still the parent's.

use core::task::Waker;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Instant;
use std::{io, panic, thread};

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};

use crate::ffi::Process;

/// The key of the eventfd. The keys of listeners start at 1.
const INTERRUPT: u64 = 0;

/// The most events per wait. The next wait finds the rest.
const EVENTS_MAX: usize = 256;

/// A longer timeout ends early, so that no deadline overflows.
const TIMEOUT_MAX: Duration = Duration::from_mins(1);

const GENERATIONS: u8 = 16;

/// A reactor, and the process that has started it.
type Started = (Process, Weak<Owner>);

/// The running reactor, by the generation of the process. A child does not take the lock that its parent uses (R3).
static RUNNING: [Mutex<Option<Started>>; GENERATIONS as usize] = [const { Mutex::new(None) }; _];

/// A listener's entry in the reactor. It is created by the first wait.
#[derive(Debug, Default)]
pub(super) struct Registration(Option<Slot>);

#[derive(Debug)]
struct Slot {
    process: Process,
    owner: Arc<Owner>,
    key: u64,
}

/// Stops the thread when it is dropped (R1).
#[derive(Debug)]
struct Owner(Arc<Reactor>);

#[derive(Debug)]
struct Reactor {
    epoll: OwnedFd,
    /// An eventfd that ends the thread's wait.
    interrupt: OwnedFd,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    last_key: u64,
    waiting: BTreeMap<u64, (Instant, Waker)>,
    /// The deadline and the key of each entry in `waiting`.
    deadlines: BTreeSet<(Instant, u64)>,
    /// When the thread's wait ends. `None` if it has no timeout.
    wakes_at: Option<Instant>,
    is_stopped: bool,
}

impl Registration {
    /// Wakes the task once, when the descriptor is readable or after the timeout. This replaces an earlier request.
    /// The descriptor must be the same in all calls of one process.
    pub(super) fn wake_when_ready(
        &mut self,
        descriptor: BorrowedFd<'_>,
        timeout: Duration,
        waker: &Waker,
    ) -> io::Result<()> {
        self.forget_parent();
        let slot = match &self.0 {
            Some(slot) => slot,
            None => self.0.insert(Slot::new(descriptor)?),
        };
        let reactor = &slot.owner.0;
        reactor.insert(slot.key, Instant::now() + timeout.min(TIMEOUT_MAX), waker.clone());
        // The waker is in place before the event can fire.
        let flags = EventFlags::IN | EventFlags::ONESHOT;
        Ok(epoll::modify(&reactor.epoll, descriptor, EventData::new_u64(slot.key), flags)?)
    }

    /// R3.
    fn forget_parent(&mut self) {
        core::mem::forget(self.0.take_if(|slot| slot.process.has_forked()));
    }
}

/// Closing the descriptor removes it from the epoll instance. If a child process has a copy, it fires at most once more.
impl Drop for Registration {
    fn drop(&mut self) {
        self.forget_parent();
        if let Some(slot) = &self.0 {
            let waker = slot.owner.0.lock().remove(slot.key);
            drop(waker); // R2
        }
    }
}

impl Slot {
    fn new(descriptor: BorrowedFd<'_>) -> io::Result<Self> {
        let process = Process::current();
        let owner = Owner::of(process)?;
        let mut state = owner.0.lock();
        state.last_key += 1;
        let key = state.last_key;
        drop(state);
        epoll::add(&owner.0.epoll, descriptor, EventData::new_u64(key), EventFlags::ONESHOT)?;
        Ok(Self { process, owner, key })
    }
}

impl Owner {
    /// The reactor of this process, which is started if necessary.
    fn of(process: Process) -> io::Result<Arc<Self>> {
        let running = &RUNNING[usize::from(process.generation() % GENERATIONS)];
        let mut running = running.lock().unwrap_or_else(PoisonError::into_inner);
        let own = running.as_ref().filter(|(starter, _)| !starter.has_forked());
        if let Some(owner) = own.and_then(|(_, owner)| owner.upgrade()) {
            return Ok(owner);
        }
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let interrupt = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        epoll::add(&epoll, &interrupt, EventData::new_u64(INTERRUPT), EventFlags::IN)?;
        let reactor = Arc::new(Reactor { epoll, interrupt, state: Mutex::default() });
        let owner = Arc::new(Self(Arc::clone(&reactor)));
        thread::Builder::new().name("hc-listener".to_owned()).spawn(move || reactor.run())?;
        *running = Some((process, Arc::downgrade(&owner)));
        Ok(owner)
    }
}

/// It does not join the thread, because a waker can drop the last listener on that thread.
impl Drop for Owner {
    fn drop(&mut self) {
        self.0.lock().is_stopped = true;
        self.0.interrupt();
    }
}

impl Reactor {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn interrupt(&self) {
        // The write fails only if the counter is full, and then the descriptor is readable.
        let _ = rustix::io::write(&self.interrupt, &1_u64.to_le_bytes());
    }

    fn insert(&self, key: u64, deadline: Instant, waker: Waker) {
        let mut state = self.lock();
        let earlier = state.remove(key);
        state.waiting.insert(key, (deadline, waker));
        state.deadlines.insert((deadline, key));
        if state.wakes_at.is_none_or(|at| deadline < at) {
            state.wakes_at = Some(deadline);
            self.interrupt();
        }
        drop(state);
        drop(earlier); // R2
    }

    fn run(&self) {
        let (mut events, mut due) = (Vec::<epoll::Event>::with_capacity(EVENTS_MAX), Vec::new());
        loop {
            if events.iter().any(|event| event.data.u64() == INTERRUPT) {
                let _ = rustix::io::read(&self.interrupt, &mut [0; 8]);
            }
            let mut state = self.lock();
            if state.is_stopped {
                return;
            }
            due.extend(events.drain(..).filter_map(|event| state.remove(event.data.u64())));
            let now = Instant::now();
            while let Some(&(_, key)) = state.deadlines.first().filter(|(at, _)| *at <= now) {
                due.extend(state.remove(key));
            }
            let wakes_at = state.deadlines.first().map(|&(at, _)| at);
            state.wakes_at = wakes_at;
            drop(state);
            for waker in due.drain(..) {
                // One executor's panic must not stop the listeners of the others.
                let _ = panic::catch_unwind(|| waker.wake());
            }
            let left = wakes_at.map(|at| at.saturating_duration_since(Instant::now()));
            let timeout = left.and_then(|left| Timespec::try_from(left).ok());
            // An interrupted wait just ends early.
            let _ = epoll::wait(&self.epoll, spare_capacity(&mut events), timeout.as_ref());
        }
    }
}

impl State {
    fn remove(&mut self, key: u64) -> Option<Waker> {
        let (deadline, waker) = self.waiting.remove(&key)?;
        self.deadlines.remove(&(deadline, key));
        Some(waker)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::fd::AsFd as _;
    use std::sync::mpsc;
    use std::task::Wake;

    use super::*;

    /// Longer than a stall, and shorter than [`TIMEOUT_MAX`].
    const PATIENCE: Duration = Duration::from_secs(20);

    struct Call<F>(F);

    impl<F: Fn()> Wake for Call<F> {
        fn wake(self: Arc<Self>) {
            self.0();
        }
    }

    /// A pipe that is registered with the reactor.
    struct Source {
        pipe: (io::PipeReader, io::PipeWriter),
        registration: Registration,
    }

    impl Source {
        fn new() -> Self {
            Self { pipe: io::pipe().unwrap(), registration: Registration::default() }
        }

        fn call(&mut self, timeout: Duration, call: impl Fn() + Send + Sync + 'static) {
            let waker = Arc::new(Call(call)).into();
            self.registration.wake_when_ready(self.pipe.0.as_fd(), timeout, &waker).unwrap();
        }

        fn wait(&mut self, timeout: Duration) -> mpsc::Receiver<()> {
            let (wake, woken) = mpsc::channel();
            self.call(timeout, move || _ = wake.send(()));
            woken
        }
    }

    #[test]
    fn input_or_an_earlier_deadline_wakes_only_its_own_task() {
        let (mut read, mut timed) = (Source::new(), Source::new());
        let (on_input, _replaced) = (read.wait(Duration::MAX), timed.wait(Duration::MAX));
        for _ in 0..3 {
            timed.wait(Duration::from_millis(5)).recv_timeout(PATIENCE).unwrap();
        }
        assert_eq!(on_input.try_recv(), Err(mpsc::TryRecvError::Empty));
        read.pipe.1.write_all(b"x").unwrap();
        on_input.recv_timeout(PATIENCE).unwrap();
        // The input is still unread.
        read.wait(Duration::MAX).recv_timeout(PATIENCE).unwrap();
    }

    #[test]
    fn r2_a_waker_may_drop_a_listener_or_panic() {
        let (mut first, mut dropped, mut last) = (Source::new(), Source::new(), Source::new());
        let never = dropped.wait(Duration::MAX);
        let dropped = Mutex::new(Some(dropped));
        first.call(Duration::ZERO, move || {
            drop(dropped.lock().unwrap().take());
            panic::resume_unwind(Box::new(()));
        });
        assert_eq!(never.recv_timeout(PATIENCE), Err(mpsc::RecvTimeoutError::Disconnected));
        last.wait(Duration::ZERO).recv_timeout(PATIENCE).unwrap();
    }

    #[test]
    fn r3_a_child_gets_its_own_thread_although_the_parent_holds_the_locks() {
        let (mut used, mut unused) = (Source::new(), Some(Source::new()));
        let in_parent = used.wait(Duration::MAX);
        let _waiting = unused.as_mut().unwrap().wait(Duration::MAX);
        let owner = Owner::of(Process::current()).unwrap();
        let locks = (RUNNING[0].lock().unwrap(), owner.0.lock());
        let has_passed = crate::ffi::passes_in_child(|| {
            unused = None;
            used.wait(Duration::from_millis(1)).recv_timeout(PATIENCE).unwrap();
        });
        drop(locks);
        assert!(has_passed);
        used.pipe.1.write_all(b"x").unwrap();
        in_parent.recv_timeout(PATIENCE).unwrap();
    }
}
