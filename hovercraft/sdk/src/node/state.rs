//! The last reported state of an embedded node, for which threads and tasks can wait.
//!
//! Invariant: no waker is woken or dropped under the lock, because either can drop a [`Waiter`].

use core::cell::Cell;
use core::future::poll_fn;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use hovercraft_engine::program::embedded::Status;

use super::NodeError;

thread_local! {
    static IS_REPORTER: Cell<bool> = const { Cell::new(false) };
}

/// Whether this is a node's thread that wakes tasks. It cannot wait for the node's end.
pub(super) fn is_reporter() -> bool {
    IS_REPORTER.get()
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// `None` until the node has started.
    pub(super) status: Option<Status>,
    /// `None` until the node has stopped and released its resources.
    pub(super) end: Option<Result<(), NodeError>>,
}

#[derive(Debug, Default)]
pub(super) struct Shared {
    inner: Mutex<Inner>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Inner {
    state: State,
    wakers: BTreeMap<u64, Waker>,
    last_key: u64,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.lock().state)
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut State)) {
        let mut inner = self.lock();
        change(&mut inner.state);
        let wakers = core::mem::take(&mut inner.wakers);
        drop(inner);
        self.changed.notify_all();
        IS_REPORTER.set(true);
        for waker in wakers.into_values() {
            // One executor's panic must not end the reports.
            let _ = std::panic::catch_unwind(|| waker.wake());
        }
    }

    /// Blocks until `check` has a result. Returns `None` on timeout.
    pub(super) fn wait<T>(
        &self,
        timeout: Duration,
        mut check: impl FnMut(&State) -> Option<T>,
    ) -> Option<T> {
        let mut result = None;
        drop(self.changed.wait_timeout_while(self.lock(), timeout, |inner| {
            result = result.take().or_else(|| check(&inner.state));
            result.is_none()
        }));
        result
    }

    /// Like [`Self::wait`], without a timeout.
    pub(super) fn block<T>(&self, check: impl Fn(&State) -> Option<T>) -> T {
        loop {
            if let Some(result) = self.wait(Duration::from_hours(1), &check) {
                return result;
            }
        }
    }

    /// Like [`Self::block`], as a future.
    pub(super) fn when<T, F: Fn(&State) -> Option<T>>(
        self: &Arc<Self>,
        check: F,
    ) -> impl Future<Output = T> + use<T, F> {
        let waiter = Waiter::new(self);
        poll_fn(move |task| waiter.poll(task, &check))
    }
}

/// The place of one task's waker. Dropping it removes the waker, so cancelled futures leave nothing behind.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) shared: Arc<Shared>,
    key: u64,
}

impl Waiter {
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        let mut inner = shared.lock();
        inner.last_key += 1;
        Self { shared: Arc::clone(shared), key: inner.last_key }
    }

    pub(super) fn poll<T>(
        &self,
        task: &Context<'_>,
        check: impl FnOnce(&State) -> Option<T>,
    ) -> Poll<T> {
        let mut inner = self.shared.lock();
        if let Some(result) = check(&inner.state) {
            return Poll::Ready(result);
        }
        let earlier = inner.wakers.insert(self.key, task.waker().clone());
        drop(inner);
        drop(earlier);
        Poll::Pending
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let waker = self.shared.lock().wakers.remove(&self.key);
        drop(waker);
    }
}
