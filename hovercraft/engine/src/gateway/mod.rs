//! Serves event streams and reads at or after an index, over TCP on the admin port (design HC24).
//!
//! | file | job |
//! |---|---|
//! | `port.rs` | the executing thread's side: it hands over the streams' journal, and answers reads |
//! | `hub.rs` | the gateway thread's event loop |
//! | `connection.rs` | one client |
//!
//! Invariants:
//! - W1. The executing thread does the same work for one listener as for thousands, and never waits for the gateway.
//! - W2. A connection holds at most one frame of output, however slow its client is.
//! - W3. A node without clients of the gateway has no gateway thread, and one without listeners keeps no journal.

mod connection;
mod hub;
mod port;

use core::fmt;
use core::time::Duration;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use crossbeam_channel::{self as channel, Sender};
use hovercraft::wire::ClusterKeys;
use hovercraft_tls::Stream;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use self::hub::Hub;
use self::port::Bell;
pub(crate) use self::port::{Port, Question};
use crate::access::Access;
use crate::http::Upgrade;
use crate::http::metrics::describe;

/// Connections that the gateway thread has not taken yet.
const BACKLOG: usize = 4_096;

/// The member or observer that a gateway belongs to.
pub(crate) trait Host: Send + Sync + 'static {
    /// Its present state. The gateway asks up to once per millisecond, and says whether it has active listeners.
    fn status(&self, has_listeners: bool) -> HostStatus;

    /// The access list in force. The gateway asks before it sends anything new, so this must be quick.
    fn access(&self) -> Access;

    /// Passes a question to the executing thread, which calls [`Port::answer`]. It may be dropped.
    fn ask(&self, question: Question);

    /// Whether the gateway may raise the process's limit on open files.
    fn raises_file_limit(&self) -> bool {
        true
    }
}

/// What a gateway knows about its host.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostStatus {
    /// The cluster ID, or 0 before the host has any state.
    pub(crate) cluster: u64,
    /// An index up to which the state includes all entries. [`Port::publish`] has been called for them.
    pub(crate) applied: u64,
    /// The admin addresses of the members.
    pub(crate) members: Vec<SocketAddr>,
    /// Whether each of `members` is a voter. An observer does not know.
    pub(crate) votes: Option<Vec<bool>>,
    /// Why its state must not be shown to anybody.
    pub(crate) defect: Option<String>,
    /// Why it may not get new entries. Listeners are sent away if this lasts for `patience`.
    pub(crate) stall: Option<String>,
    pub(crate) patience: Duration,
    pub(crate) access: Access,
    pub(crate) cluster_keys: Option<ClusterKeys>,
}

/// The gateway's metrics.
#[derive(Debug, Default)]
pub(crate) struct Statistics {
    listeners: AtomicU64,
    blocked: AtomicU64,
    refused: AtomicU64,
    resyncs: AtomicU64,
}

impl Statistics {
    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        for (name, help, value) in [
            ("listeners", "Connected listeners of event streams", &self.listeners),
            ("listeners_blocked", "Listeners that do not read their events", &self.blocked),
        ] {
            describe(encoder, name, help, MetricType::Gauge)?.encode_gauge(&value.load(Relaxed))?;
        }
        for (name, help, value) in [
            ("listeners_refused", "Connections that were refused at the limit", &self.refused),
            ("stream_resyncs", "Times that the gateway copied the streams again", &self.resyncs),
        ] {
            describe(encoder, name, help, MetricType::Counter)?
                .encode_counter::<[(&str, &str); 0], _, u64>(&value.load(Relaxed), None)?;
        }
        Ok(())
    }
}

/// Starts its thread for the first connection. Dropping it closes all connections.
pub(crate) struct Gateway {
    host: Arc<dyn Host>,
    statistics: Arc<Statistics>,
    running: Mutex<Option<Running>>,
}

struct Running {
    sockets: Sender<Stream>,
    bell: Arc<Bell>,
    thread: JoinHandle<()>,
}

impl Gateway {
    pub(crate) fn new(host: impl Host, statistics: Arc<Statistics>) -> Self {
        Self { host: Arc::new(host), statistics, running: Mutex::new(None) }
    }

    fn start(&self) -> io::Result<Running> {
        let ((sockets, incoming), bell) = (channel::bounded(BACKLOG), Arc::new(Bell::new()?));
        let hub =
            Hub::new(Arc::clone(&self.host), Arc::clone(&self.statistics), Arc::clone(&bell))?;
        let thread = thread::Builder::new().name("hc-gateway".to_owned());
        Ok(Running { sockets, bell, thread: thread.spawn(move || hub.run(&incoming))? })
    }
}

impl Upgrade for Gateway {
    fn serve(&self, socket: Stream) {
        let running = &mut *self.running.lock().unwrap_or_else(PoisonError::into_inner);
        if running.as_ref().is_none_or(|running| running.thread.is_finished()) {
            let warn = |error: &io::Error| tracing::warn!(%error, "cannot serve event streams");
            *running = self.start().inspect_err(warn).ok();
        }
        if let Some(Running { sockets, bell, .. }) = running {
            self.statistics.refused.fetch_add(sockets.try_send(socket).is_err().into(), Relaxed);
            bell.ring();
        }
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let running = self.running.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(Running { sockets, bell, thread }) = running {
            drop(sockets);
            bell.ring();
            // A thread that panicked has already printed its message to stderr.
            let _ = thread.join();
        }
    }
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway").field("statistics", &self.statistics).finish_non_exhaustive()
    }
}
