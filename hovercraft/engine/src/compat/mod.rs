//! Released entry points. They convert to and from their frozen types here, so that the engine need not use those.

pub mod bench;

use std::sync::Arc;

use hovercraft_storage::StorageError;
use r2p2::service::Service;

use crate::node::Node;
use crate::node::stepped::{self, AnyQueue, Attendant, StepError, Stepped};
use crate::plan::Plan;
use crate::plan::start_error::{StartError, StartFailure};
use crate::program::services::Services;
use crate::service::execution::Watched;
use crate::service::profile::TrialRestores;

/// [`StartError`] has no variant for a service that refuses its settings. `Storage` also prints a file and a reason.
fn released(failure: StartFailure) -> StartError {
    match failure {
        StartFailure::Service { file, why } => {
            StartError::Storage { path: file, cause: StorageError::Unusable(why) }
        }
        StartFailure::Config(error) => StartError::Storage {
            path: error.file.clone(),
            cause: StorageError::Unusable(error.to_string()),
        },
        StartFailure::Node(error) => error,
    }
}

impl Node {
    /// Opens the back end and the admin port, allocates memory, and starts the threads.
    ///
    /// A user's service gets no trial restores, because `make` may share its state with the embedding program.
    ///
    /// # Errors
    ///
    /// [`StartError`] with the cause and a remedy.
    pub fn start<S: Service + Send + 'static>(
        mut plan: Plan,
        make: impl Fn() -> S + Send + Sync + 'static,
    ) -> Result<Self, StartError> {
        if plan.profile.trial_restores == TrialRestores::Always {
            plan.profile.trial_restores = TrialRestores::Never;
        }
        let service = Watched::factory(Arc::new(move || Box::new(make())), &plan.execution);
        Self::start_watched(plan, service).map_err(released)
    }
}

impl Services {
    /// Creates a node whose event loops the caller drives. The network half receives and sends on the first queue. The
    /// application half sends replies on the second.
    ///
    /// # Errors
    ///
    /// [`StepError`] if the plan's service is not registered, or if the admin address cannot be bound.
    pub fn step(
        &self,
        plan: Plan,
        queues: [AnyQueue; 2],
    ) -> Result<(Stepped, Attendant), StepError> {
        let known = self.find(&plan.cluster, &plan.group)?;
        let service = known.factory(&plan);
        Ok(stepped::start(plan.with_profile(known.profile), service, queues).map_err(released)?)
    }
}
