//! Controls a node that runs inside an application.

use core::time::Duration;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, Once, mpsc};
use std::thread;

use hovercraft_config::Cluster;
use hovercraft_engine::Services;
use hovercraft_engine::program::embedded::{self, Options, Request, Status};

use super::state::{Shared, State, is_reporter};
use super::{Leadership, LeadershipChanges, NodeError};

/// The control thread replays the log. In a node program, the main thread does that with this much stack.
const STACK_BYTES: usize = 8 << 20;

/// A node that runs inside this process, from [`Embedded::start`](super::Embedded::start).
///
/// Dropping the handle stops the node without a graceful shutdown. The drop blocks until the node has released its
/// ports and its data directory, so that it can start again. It waits up to 10 s for a service that is in a request.
///
/// The futures work with any executor, and do not borrow the handle.
#[derive(Debug)]
#[must_use = "dropping the handle stops the node"]
pub struct NodeHandle {
    requests: mpsc::Sender<Request>,
    shared: Arc<Shared>,
    /// A second request would cut the graceful shutdown short.
    shutdown: Once,
    /// A child process has none of the node's threads.
    process: u32,
}

impl NodeHandle {
    pub(super) fn start(
        services: Services,
        cluster: Cluster,
        options: Options,
    ) -> Result<Self, NodeError> {
        let ((requests, received), shared) = (mpsc::channel(), Arc::<Shared>::default());
        let own = Arc::clone(&shared);
        let control = move || {
            let report = |status: &Status| own.update(|state| state.status = Some(status.clone()));
            let run = move || embedded::run(&services, cluster, options, &received, &report);
            let end = match panic::catch_unwind(AssertUnwindSafe(run)) {
                Ok(end) => end.map_err(NodeError::of),
                Err(panic) => Err(panicked(&*panic, own.read(|state| state.status.is_some()))),
            };
            own.update(|state| state.end = Some(end));
        };
        let thread = thread::Builder::new().name("hc-control".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(control).map_err(|error| {
            NodeError::Start(format!("cannot start a thread: {error}. Check the limit `ulimit -u`"))
        })?;
        shared
            .block(|state| state.status.as_ref().map(|_| Ok(())).or_else(|| state.end.clone()))?;
        Ok(Self { requests, shared, shutdown: Once::new(), process: std::process::id() })
    }

    /// Whether the node serves clients, as `GET /readyz` reports it. A ready node has joined its cluster, knows a
    /// leader, has caught up, makes progress and is not overloaded.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.shared.read(readiness) == Some(Ok(()))
    }

    /// Blocks until the node [is ready](Self::is_ready).
    ///
    /// # Errors
    ///
    /// [`NodeError::NotReady`] after `timeout`, with the failed check. Any other error means that the node will never
    /// be ready.
    pub fn wait_ready(&self, timeout: Duration) -> Result<(), NodeError> {
        let why = |state: &State| state.status.as_ref()?.not_ready.clone();
        let at_timeout = |state: &State| {
            readiness(state)
                .unwrap_or_else(|| Err(NodeError::NotReady(why(state).unwrap_or_default())))
        };
        self.shared.wait(timeout, readiness).unwrap_or_else(|| self.shared.read(at_timeout))
    }

    /// Like [`Self::wait_ready`], without a timeout.
    pub fn ready(&self) -> impl Future<Output = Result<(), NodeError>> + Send + use<> {
        self.shared.when(readiness)
    }

    /// What the node knows about the leader now. The value is [advisory](Leadership).
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.shared.read(Leadership::of)
    }

    /// The current [leadership](Self::leadership) and its changes, for blocking waits or as a `Stream`.
    #[must_use]
    pub fn leadership_changes(&self) -> LeadershipChanges {
        LeadershipChanges::new(&self.shared)
    }

    /// Reloads the key file and the certificate, as SIGHUP does for a node program. It blocks until they are in use.
    ///
    /// # Errors
    ///
    /// [`NodeError::Reload`] if a file was rejected. [`NodeError::Stopped`] or [`NodeError::Failed`] if the node has
    /// ended.
    pub fn reload(&self) -> Result<(), NodeError> {
        let (reply, result) = mpsc::channel();
        self.request(Request::Reload(Some(reply)));
        match result.recv() {
            Ok(result) => result.map_err(NodeError::Reload),
            Err(_) => self.shared.block(|state| state.end.clone()).and(Err(NodeError::Stopped)),
        }
    }

    /// Stops the node gracefully, as SIGTERM does for a node program. A leader transfers its leadership. The node serves
    /// until the cluster can continue without it, or for `stop_wait` in cluster.ron.
    ///
    /// It blocks until the node has released its ports and its data directory. Further calls return the same result.
    ///
    /// # Errors
    ///
    /// [`NodeError::Failed`] or [`NodeError::Halted`], if that happened before or during the shutdown.
    pub fn shutdown(&self) -> Result<(), NodeError> {
        self.shutdown.call_once(|| self.request(Request::End));
        self.shared.block(after_shutdown)
    }

    /// Like [`Self::shutdown`], as a future. The shutdown starts with this call, and continues if the future is
    /// dropped. Dropping the handle ends it at once.
    pub fn shutdown_async(&self) -> impl Future<Output = Result<(), NodeError>> + Send + use<> {
        self.shutdown.call_once(|| self.request(Request::End));
        self.shared.when(after_shutdown)
    }

    /// Blocks until the node has stopped, failed or halted. Returns `None` if it still runs after `timeout`.
    ///
    /// The result is `Ok` after a requested stop. Otherwise it is [`NodeError::Failed`] or [`NodeError::Halted`].
    #[must_use]
    pub fn wait_stopped(&self, timeout: Duration) -> Option<Result<(), NodeError>> {
        self.shared.wait(timeout, outcome)
    }

    /// Like [`Self::wait_stopped`], without a timeout.
    pub fn stopped(&self) -> impl Future<Output = Result<(), NodeError>> + Send + use<> {
        self.shared.when(outcome)
    }

    fn request(&self, request: Request) {
        // A node that has ended takes no requests, and its state says so.
        let _ = self.requests.send(request);
    }
}

impl Drop for NodeHandle {
    fn drop(&mut self) {
        if std::process::id() != self.process {
            return;
        }
        self.request(Request::Stop);
        // A waker can be the last owner of a task that has this handle.
        if !is_reporter() {
            self.shared.block(|state| state.end.as_ref().map(drop));
        }
    }
}

/// `None` while the node can still serve.
fn outcome(state: &State) -> Option<Result<(), NodeError>> {
    match (&state.end, state.status.as_ref().and_then(|status| status.halted.clone())) {
        (None | Some(Ok(())), Some(why)) => Some(Err(NodeError::Halted(why))),
        (end, _) => end.clone(),
    }
}

fn after_shutdown(state: &State) -> Option<Result<(), NodeError>> {
    state.end.as_ref().and_then(|_| outcome(state))
}

/// `None` while the node can still become ready.
fn readiness(state: &State) -> Option<Result<(), NodeError>> {
    let is_ready = state.status.as_ref().is_some_and(|status| status.not_ready.is_none());
    outcome(state).map(|end| end.and(Err(NodeError::Stopped))).or(is_ready.then_some(Ok(())))
}

fn panicked(panic: &(dyn core::any::Any + Send), has_started: bool) -> NodeError {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
    if has_started {
        NodeError::Failed(format!(
            "its control thread panicked: {text}. Start it again, and report this"
        ))
    } else {
        NodeError::Start(format!(
            "the start panicked: {text}. Check the function that creates the service"
        ))
    }
}
