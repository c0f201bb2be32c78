//! Runs a service as one node of a cluster.
//!
//! A node is a program whose `main` calls [`Node::run`]. It has the command line of `hovercraft-node`, and reads the
//! cluster from a file. Start one process for each member:
//!
//! ```sh
//! counter --udp -- --config cluster.ron --id 1
//! ```
//!
//! An application that has a `main` of its own starts a node with [`Node::embedded`], and controls it through a
//! [`NodeHandle`].

mod embedded;
mod error;
mod handle;
mod leadership;
mod state;

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::{env, fmt};

use hovercraft_engine::Services;
use hovercraft_engine::program::follow_with_version;
#[cfg(feature = "jemalloc")]
pub use hovercraft_engine::use_jemalloc;
use stdio::eprintln;

pub use self::embedded::Embedded;
pub use self::error::NodeError;
pub use self::handle::NodeHandle;
pub use self::leadership::{Leadership, LeadershipChanges};
use crate::service::Service;

/// A node and its services, before it runs.
///
/// ```
/// # mod example { include!("../doc/counter.rs"); }
/// # use example::Counter;
/// use std::process::ExitCode;
///
/// use hovercraft_sdk::node::Node;
///
/// let node = Node::new("counter", Counter::default);
/// // Without `args`, the node takes the arguments of the process.
/// assert_eq!(node.args(["--version"]).run(), ExitCode::SUCCESS);
/// ```
#[must_use]
pub struct Node {
    name: &'static str,
    version: Option<String>,
    services: Services,
    /// `None` selects the process's arguments.
    args: Option<Vec<OsString>>,
}

impl Node {
    /// A node for the service `name`, which must match `service` in cluster.ron. It is also the program's name in its
    /// help.
    ///
    /// `make` creates the empty state. The node calls it at the start, and for each snapshot that it restores. For a
    /// [`Machine`](crate::service::Machine), pass `Runtime::<YourMachine>::default`.
    pub fn new<S: Service + Send + 'static>(
        name: &'static str,
        make: impl Fn() -> S + Send + Sync + 'static,
    ) -> Self {
        Self { name, version: None, services: Services::default(), args: None }.service(name, make)
    }

    /// Adds another service. The process runs the one that its group names in cluster.ron.
    pub fn service<S: Service + Send + 'static>(
        self,
        name: &'static str,
        make: impl Fn() -> S + Send + Sync + 'static,
    ) -> Self {
        Self { services: self.services.with(name, move |_, _| make()), ..self }
    }

    /// Declares that the snapshots of the service that was added last have no fixed order, for example because it
    /// serializes a `HashMap`.
    ///
    /// Comparisons then accept snapshots with the same bytes in any order. They miss values that have only changed
    /// places, such as two swapped balances, so prefer a sorted snapshot.
    pub fn unordered_snapshot(self) -> Self {
        Self { services: self.services.unordered_snapshot(), ..self }
    }

    /// Turns trial restores off for the service that was added last.
    ///
    /// A node restores its snapshots into a spare instance of the service, to find those that it could not start from.
    /// Call this if instances share a file, a database or other state that such a restore would change.
    pub fn without_trial_restores(self) -> Self {
        Self { services: self.services.without_trial_restores(), ..self }
    }

    /// Sets the program's own version, usually `env!("CARGO_PKG_VERSION")`. `--version` then prints a line such as
    /// `counter 1.2.0 (HovercRaft 0.4.0)`. Without it, that option prints the name and HovercRaft's version.
    pub fn version(self, version: impl Into<String>) -> Self {
        Self { version: Some(version.into()), ..self }
    }

    /// Uses this command line, without the program's name, instead of the process's. A program with options of its own
    /// passes the rest here.
    pub fn args(self, args: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        Self { args: Some(args.into_iter().map(Into::into).collect()), ..self }
    }

    /// Serves until SIGTERM or SIGINT. Call it before the program starts any thread, so that the node gets these
    /// signals.
    ///
    /// The exit code is 0 after such a signal, and 2 for an invalid command line or cluster file. It is 1 if the node
    /// failed, or if the service rejects its settings.
    pub fn run(self) -> ExitCode {
        let args = self.args.unwrap_or_else(|| env::args_os().skip(1).collect());
        if args.first().is_some_and(|word| word == "doctor") {
            return doctor(&args);
        }
        stdio::end(follow_with_version(self.name, self.version.as_deref(), &self.services, args))
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The checks of the machine are the same for every service, so `hovercraft-node` runs them.
fn doctor(args: &[OsString]) -> ExitCode {
    const PROGRAM: &str = "hovercraft-node";
    let beside = env::current_exe().map(|own| own.with_file_name(PROGRAM));
    let program = beside.ok().filter(|it| it.exists()).unwrap_or_else(|| PROGRAM.into());
    let error = Command::new(program).args(args).exec();
    eprintln!(
        "doctor: cannot run {PROGRAM}, which has this command: {error}. Install HovercRaft's package, or run \
         `cargo install --locked --path hovercraft/node` in its repository"
    );
    ExitCode::from(2)
}
