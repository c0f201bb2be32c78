//! The released entry points of a node program. They add the bundled services, their profiles and `doctor` to the
//! engine's.

use std::ffi::OsString;
use std::process::ExitCode;

use hovercraft_config::Group;
use hovercraft_engine::stepped::{AnyQueue, Attendant, StepError, Stepped};
use hovercraft_engine::{Handle, Plan, StartError, Started, Wire};
use r2p2::service::Service;

use crate::profiles;

/// A node that runs in this process. Dropping it stops the node immediately, without a graceful shutdown.
#[derive(Debug)]
pub struct Node(hovercraft_engine::Node);

impl Node {
    /// Opens the back end and the admin port, allocates memory, and starts the threads.
    ///
    /// # Errors
    ///
    /// [`StartError`] with the cause and a remedy.
    pub fn start<S: Service + Send + 'static>(
        plan: Plan,
        make: impl Fn() -> S + Send + Sync + 'static,
    ) -> Result<Self, StartError> {
        let profile = profiles::of(&plan.group.service);
        hovercraft_engine::Node::start(plan.with_profile(profile), make).map(Self)
    }

    /// Returns a handle for querying the node.
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.0.handle()
    }

    /// The threads on the request path, in no particular order.
    #[must_use]
    pub fn started(&self) -> &[Started] {
        self.0.started()
    }

    /// The back end in use.
    #[must_use]
    pub fn wire(&self) -> &Wire {
        self.0.wire()
    }

    /// A description of the NIC that the node uses through AF_XDP. `None` without AF_XDP.
    #[must_use]
    pub fn card(&self) -> Option<&str> {
        self.0.card()
    }

    /// Whether all threads are running. A thread that exits unexpectedly has printed the violated invariant to stderr.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.0.is_whole()
    }
}

// The released type implements `Drop`. Dropping the field stops the node.
impl Drop for Node {
    fn drop(&mut self) {}
}

/// The services that a program can run, by the name that `service` has in cluster.ron.
#[derive(Default)]
pub struct Services(hovercraft_engine::Services);

impl Services {
    /// An empty registry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a service. `make` creates its empty state for a group.
    #[must_use]
    pub fn with<S: Service + Send + 'static>(
        self,
        name: &'static str,
        make: impl Fn(&Group) -> S + Send + Sync + 'static,
    ) -> Self {
        Self(self.0.with(name, move |group, _| make(group)).with_profiles(profiles::of))
    }

    /// Declares that the snapshots of the service that was added last have no fixed order. Comparisons then accept the
    /// same bytes in any order, and miss values that have only changed places.
    ///
    /// # Panics
    ///
    /// If no service was added.
    #[must_use]
    pub fn unordered_snapshot(self) -> Self {
        Self(self.0.unordered_snapshot())
    }

    /// Turns trial restores off for the service that was added last. Use it if its instances share state.
    #[must_use]
    pub fn without_trial_restores(self) -> Self {
        Self(self.0.without_trial_restores())
    }

    /// Adds the bundled services `kv` and `synthetic`. With the feature `services`, it also adds `redis` and `server`.
    #[cfg(feature = "basic-services")]
    #[must_use]
    pub fn with_ours(self) -> Self {
        Self(crate::bundled::add_to(self.0).with_profiles(profiles::of))
    }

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
        self.0.step(plan, queues)
    }
}

/// Runs a node with your own service. It parses the command line, and serves until a signal stops it.
///
/// `name` is the program's name, and must match `service` in cluster.ron. See the crate documentation for the
/// recommended allocator.
pub fn run<S: Service + Send + 'static>(
    name: &'static str,
    make: impl Fn() -> S + Send + Sync + 'static,
) -> ExitCode {
    main(name, &Services::new().with(name, move |_| make()))
}

/// Runs a node with the service that its configuration names among `services`.
pub fn main(program: &'static str, services: &Services) -> ExitCode {
    stdio::end(follow(program, services, std::env::args_os().skip(1)))
}

/// Like [`main`], with these arguments instead of the process's.
pub fn follow(
    program: &'static str,
    services: &Services,
    words: impl IntoIterator<Item = OsString>,
) -> ExitCode {
    #[cfg(feature = "tools")]
    let mut words = words.into_iter().peekable();
    #[cfg(feature = "tools")]
    if words.next_if(|word| word == "doctor").is_some() {
        return crate::doctor::main(program, words);
    }
    hovercraft_engine::follow(program, &services.0, words)
}
