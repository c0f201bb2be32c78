//! A node without its own threads. The caller drives its poll loop, so one thread can run several nodes
//! (`hovercraft-lab run --wire inproc`).
//!
//! ```no_run
//! # use hovercraft_engine::stepped::{AnyQueue, StepError};
//! # use hovercraft_engine::{Plan, Services};
//! fn run(services: &Services, plan: Plan, queues: [AnyQueue; 2]) -> Result<(), StepError> {
//!     let (mut node, mut attendant) = services.step(plan, queues)?;
//!     std::thread::spawn(move || {
//!         loop {
//!             attendant.look();
//!             std::thread::sleep(hovercraft_engine::stepped::LOOK_EVERY);
//!         }
//!     });
//!     loop {
//!         node.turn(); // and the other nodes', and what carries their packets
//!     }
//! }
//! ```
//!
//! Invariants:
//! - T1. Dropping a [`Stepped`] acts like killing the node: it sends nothing more, notifies no peer, and loses its
//!   state.
//! - T2. [`Stepped`] never blocks. Listening, logging and queries belong to the [`Attendant`], which has its own
//!   threads.

use std::net::TcpListener;
use std::time::Instant;

use dataplane::backend::Queue;
#[cfg(feature = "dpdk")]
use dataplane::clock::Clock;
use dataplane::coalesce::Coalescing;
#[cfg(feature = "dpdk")]
use dataplane::dpdk::{DpdkConfig, port::Device};
use r2p2::service::Service;
use thiserror::Error;
use tracing::{Span, info_span};

pub use super::control::LOOK_EVERY;
use super::control::Watch;
use super::halves::{Halves, halves};
use super::logs::{self, log_start};
use crate::access::Signing;
use crate::control_plane::handle::Handle;
use crate::data_path::application::ApplicationHalf;
use crate::data_path::ends::Ends;
use crate::data_path::network::Network;
use crate::http::Admin;
use crate::plan::start_error::{StartError, StartFailure};
use crate::plan::{Plan, PlanError};
use crate::service::Make;

/// Why a node cannot be stepped.
#[derive(Debug, Error)]
pub enum StepError {
    /// The service cannot be created from the plan.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The node cannot start, for example because its admin address is in use.
    #[error(transparent)]
    Start(#[from] StartError),
}

/// A queue of any back end.
pub type AnyQueue = Box<dyn Queue>;

/// The two halves of a node, driven by the caller.
pub struct Stepped(Box<dyn Turns + Send>);

/// Serves a node's admin address and logs its events.
#[derive(Debug)]
pub struct Attendant {
    handle: Handle,
    watch: Watch,
    span: Span,
    /// Taken on drop.
    admin: Option<Admin>,
}

trait Turns {
    fn turn(&mut self) -> bool;
}

struct Both<S> {
    network: Network<Coalescing<AnyQueue>>,
    application: ApplicationHalf<S, Signing<Coalescing<AnyQueue>>>,
}

impl<S: Service + Send + 'static> Turns for Both<S> {
    fn turn(&mut self) -> bool {
        let (first, second) = (self.network.turn(), self.application.turn());
        first.busy || second.busy
    }
}

impl Stepped {
    /// Runs one turn of the network half, then one of the application half. Returns whether either did any work.
    pub fn turn(&mut self) -> bool {
        self.0.turn()
    }
}

impl Attendant {
    /// Logs the changes since the last call. Another thread must keep stepping the node during the call.
    pub fn look(&mut self) {
        self.span.in_scope(|| self.watch.look(&self.handle, Instant::now()));
    }
}

impl Drop for Attendant {
    fn drop(&mut self) {
        // The admin endpoint ends first, because it uses the node.
        drop(self.admin.take());
    }
}

/// Sends this process's logs to standard error. Each node logs in a span `node` with its ID.
pub fn log_to_stderr() {
    let read = logs::init("info", false);
    assert!(read.is_ok(), "{read:?}");
}

/// The DPDK port configuration that a standalone node would use.
#[cfg(feature = "dpdk")]
#[must_use]
pub fn dpdk_config(plan: &Plan, device: Device, clock: Clock) -> DpdkConfig {
    crate::node::dpdk::config(plan, device, clock)
}

/// Builds a node on these queues, network half first, and serves its admin address.
pub(crate) fn start<S: Service + Send + 'static>(
    plan: Plan,
    make: Make<S>,
    [network, application]: [AnyQueue; 2],
) -> Result<(Stepped, Attendant), StartFailure> {
    let span = info_span!("node", id = plan.member.id.number());
    span.in_scope(|| log_start(&plan));
    let address = plan.member.admin;
    let loaded = plan.credentials.load_certificate().map_err(std::io::Error::other);
    let listener = loaded.and_then(|()| TcpListener::bind(address));
    let listener = listener.map_err(|cause| StartError::Admin { address, cause })?;
    let ends = Ends { network, application, wake_network: None, wake_application: None };
    let Halves { network, application, handle } = halves(plan, make, ends.coalescing())?;
    let admin = Some(Admin::start(listener, handle.clone())?);
    let stepped = Stepped(Box::new(Both { network, application }));
    Ok((stepped, Attendant { handle, watch: Watch::new(Instant::now()), span, admin }))
}
