//! The services that a program can run.

use std::path::PathBuf;
use std::sync::Arc;

use hovercraft_config::{Cluster, Group};
use hovercraft_types::steps::Arbiter;
use r2p2::service::Service;

use crate::plan::{Plan, PlanError};
use crate::service::Make;
use crate::service::execution::{AnyService, Watched};
use crate::service::profile::{Profile, TrialRestores};
use crate::service::trial::spare::{Isolated, MakeIsolated};

/// The services that a program can run, by the name that `service` has in cluster.ron.
#[derive(Default)]
pub struct Services {
    known: Vec<Known>,
}

/// The data directories in which a service may keep files of its own.
#[derive(Debug)]
#[non_exhaustive]
pub enum DataDirs {
    /// The node keeps its state in memory.
    None,
    /// The directory of this node.
    Own(PathBuf),
    /// Those of a recovery, which must not change.
    Recovered(Vec<PathBuf>),
}

type MakeService = dyn Fn(&Group, &DataDirs, Arc<dyn Arbiter>) -> AnyService + Send + Sync;

/// A registered service.
pub(crate) struct Known {
    name: &'static str,
    pub(crate) make: Arc<MakeService>,
    /// The first version that has steps.
    steps_from: Option<u16>,
    pub(crate) profile: Profile,
    isolation: Option<Isolation>,
}

/// The arguments of [`Services::with_isolated_trials`].
struct Isolation {
    make: MakeIsolated,
    directory: fn(&Group) -> PathBuf,
}

impl Known {
    /// Creates instances of the service for the node of `plan`.
    pub(crate) fn factory(&self, plan: &Plan) -> Make<Watched> {
        let own = plan.cluster.data_dir(&plan.group, plan.member.id);
        self.factory_with(plan, own.map_or(DataDirs::None, DataDirs::Own))
    }

    pub(crate) fn factory_with(&self, plan: &Plan, data_dirs: DataDirs) -> Make<Watched> {
        let (make, group) = (Arc::clone(&self.make), plan.group.clone());
        let steps = Arc::clone(&plan.execution.steps);
        self.steps_from.inspect(|&version| _ = steps.first_version.set(version));
        if let Some(Isolation { make, directory }) = self.isolation {
            let isolated = Isolated { make, directory: directory(&group), group: group.clone() };
            plan.execution.trials.set_isolated(isolated);
        }
        let make = move || make(&group, &data_dirs, Arc::clone(&steps) as _);
        Watched::factory(Arc::new(make), &plan.execution)
    }
}

impl Services {
    /// Adds a service. `make` creates its empty state for a group.
    #[must_use]
    pub fn with<S: Service + Send + 'static>(
        mut self,
        name: &'static str,
        make: impl Fn(&Group, &DataDirs) -> S + Send + Sync + 'static,
    ) -> Self {
        let make: Arc<MakeService> = Arc::new(move |group, dirs, _| Box::new(make(group, dirs)));
        self.known.push(Known {
            name,
            make,
            steps_from: None,
            profile: Profile::default(),
            isolation: None,
        });
        self
    }

    /// Adds a state machine that can undo a slow step, from `first_version` on.
    #[doc(hidden)]
    #[must_use]
    pub fn with_steps<S: Service + Send + 'static>(
        mut self,
        name: &'static str,
        first_version: u16,
        make: fn(&Group, &DataDirs, Arc<dyn Arbiter>) -> S,
    ) -> Self {
        let make: Arc<MakeService> =
            Arc::new(move |group, dirs, arbiter| Box::new(make(group, dirs, arbiter)));
        self.known.push(Known {
            name,
            make,
            steps_from: Some(first_version),
            profile: Profile::default(),
            isolation: None,
        });
        self
    }

    /// Declares that the snapshots of the service that was added last have no fixed order.
    ///
    /// # Panics
    ///
    /// If no service was added.
    #[must_use]
    pub fn unordered_snapshot(mut self) -> Self {
        let Some(last) = self.known.last_mut() else {
            panic!("add a service before calling `unordered_snapshot`")
        };
        last.profile.has_unordered_snapshot = true;
        self
    }

    /// Gives each service that was added so far the profile for its name.
    #[doc(hidden)]
    #[must_use]
    pub fn with_profiles(mut self, profile_of: fn(&str) -> Profile) -> Self {
        for known in &mut self.known {
            let Profile { has_unordered_snapshot, trial_restores, .. } = known.profile;
            known.profile = Profile { has_unordered_snapshot, ..profile_of(known.name) };
            if trial_restores == TrialRestores::Never {
                known.profile.trial_restores = trial_restores;
            }
        }
        self
    }

    /// Turns trial restores off for the service that was added last.
    #[doc(hidden)]
    #[must_use]
    pub fn without_trial_restores(mut self) -> Self {
        if let Some(known) = self.known.last_mut() {
            known.profile.trial_restores = TrialRestores::Never;
            known.isolation = None;
        }
        self
    }

    /// Runs the trial restores of the service that was added last in instances from `make`, which unpack a snapshot in
    /// `directory`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_isolated_trials(
        mut self,
        make: MakeIsolated,
        directory: fn(&Group) -> PathBuf,
    ) -> Self {
        if let Some(known) = self.known.last_mut() {
            known.isolation = Some(Isolation { make, directory });
        }
        self
    }

    /// Finds the group's service.
    pub(crate) fn find(&self, cluster: &Cluster, group: &Group) -> Result<&Known, PlanError> {
        let found = self.known.iter().find(|known| known.name == group.service);
        found.ok_or_else(|| {
            let names: Vec<&str> = self.known.iter().map(|known| known.name).collect();
            PlanError::Service {
                file: cluster.file.display().to_string(),
                group: group.name.clone(),
                service: group.service.clone(),
                known: names.join(", "),
            }
        })
    }
}
