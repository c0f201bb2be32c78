//! A node's request path without its control plane, for `hovercraft-bench --engine`.
//!
//! The halves are those of a real node with `threads: inline`. The caller runs their turns, and its queues supply the
//! time.

use std::sync::Arc;

use dataplane::backend::{Instant, Queue};
use hovercraft::access::AccessList;
use hovercraft::application::ApplicationCounters;
use hovercraft::replica::{Replica, Settings};
use r2p2::service::{Service, Snapshot};

use super::halves::{Halves, halves};
use crate::data_path::ends::Ends;
use crate::plan::Plan;
use crate::service::execution::Watched;

/// Both halves of a node.
pub struct Measured<Q> {
    halves: Halves<Watched, Q>,
    /// Whether the application half or the disk has results for the next turn.
    has_results: bool,
}

impl<Q: Queue> Measured<Q> {
    /// Builds a node on two queues, network half first. `settings` and `access` replace those of the plan.
    ///
    /// A node on disk bootstraps without a request, because it has no admin port.
    ///
    /// # Errors
    ///
    /// The reason why the node cannot start, such as an unusable data directory.
    pub fn start(
        mut plan: Plan,
        settings: Settings,
        access: AccessList,
        make: Arc<dyn Fn() -> Box<dyn Service + Send> + Send + Sync>,
        [network, application]: [Q; 2],
    ) -> Result<Self, String> {
        plan.replica = settings;
        plan.access = access;
        let make = Watched::factory(make, &plan.execution);
        let ends = Ends { network, application, wake_network: None, wake_application: None };
        let mut halves = halves(plan, make, ends).map_err(|failure| failure.to_string())?;
        halves.network.permit_bootstrap();
        halves.network.set_apart(false);
        halves.application.set_apart(false);
        halves.application.ignore_cycle_counter();
        Ok(Self { halves, has_results: true })
    }

    /// Runs one turn of each half.
    pub fn turn(&mut self) {
        self.halves.network.turn();
        self.has_results = self.halves.application.turn().busy;
    }

    /// Blocks until the writes of the last turn are durable.
    pub fn wait_for_disk(&mut self) {
        self.has_results |= self.halves.network.wait_for_disk();
    }

    /// When the next turn is due if no packet arrives.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        if self.has_results {
            return Instant::ZERO;
        }
        self.halves.network.deadline().min(self.halves.application.deadline())
    }

    /// The replica of the network half.
    #[must_use]
    pub fn replica(&self) -> &Replica {
        self.halves.network.replica()
    }

    /// The counters of the application half.
    #[must_use]
    pub fn counters(&self) -> &ApplicationCounters {
        &self.halves.application.application().counters
    }

    /// The service's state.
    #[must_use]
    pub fn snapshot(&self) -> Box<dyn Snapshot> {
        self.halves.application.application().service().snapshot()
    }
}
