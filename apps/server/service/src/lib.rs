//! The service `server`: an unmodified TCP server as a replicated state machine. See docs/guide/servers.md.
//!
//! Proxies send what their clients do ([`wire`]). Every node passes that to its own deterministic instance of the
//! server, and keeps the output until the proxy has it. `control` starts and restarts the server.
//!
//! Invariants:
//! - S1. A failure that is local to a node makes that node exit without a reply, because the other nodes have executed
//!   the entry. That includes files or a CPU that do not match the cluster's.
//! - S2. A request that is refused changes nothing.
//! - S3. An incomplete snapshot never appears complete.
//! - S4. Each proxy's arrival reseeds the server. Two clusters from one backup therefore send no equal random numbers.
#![forbid(unsafe_code)]
#![cfg_attr(not(feature = "client"), allow(dead_code, reason = "`wire` has both directions"))]

#[cfg(feature = "client")]
mod compat;
#[cfg(feature = "client")]
pub mod control;
pub mod export;
mod host_files;
#[path = "host_files/host_reads.rs"]
pub mod host_reads;
mod images;
mod local;
mod machine;
#[cfg(feature = "client")]
pub mod members;
mod operations;
mod platform;
mod proxies;
mod replay;
mod restart;
mod secret;
mod snapshot;
mod steps;
mod storage;
mod supervisor;
mod trial;
pub mod wire;

use core::fmt;
use std::sync::{Arc, OnceLock};

use hovercraft_config::Group;
use hovercraft_types::steps::Arbiter;
pub use local::work_dir;
pub use restart::OutsideData;
use server_host::Program;
pub use steps::STEPS_FROM;
pub use storage::Storage;

/// The warning for a server that runs on the hosts' files.
pub const HOST_FILES: &str = "the server reads each host's own files, so a difference between the hosts can stop it or \
                              lose data. Move it to an image with `hovercraft-ctl server restart --image FILE` \
                              (docs/operations/servers.md)";

/// The service's name in cluster.ron.
pub const NAME: &str = "server";

type Env = hovercraft_machine::Env<ServerSettings>;

/// The state machine.
pub struct Server {
    /// `None` until the first start.
    supervisor: Option<supervisor::Supervisor>,
    proxies: proxies::Proxies,
    uploads: images::Uploads,
    /// It is dropped last, because it holds the work directory.
    local: local::Local,
}

impl Server {
    /// A machine whose server has not started. It takes `work_dir` and `secret_file` from the group, and the other
    /// settings from the log.
    #[must_use]
    pub fn new(group: &Group) -> Self {
        Self::with_storage(group, Storage::default())
    }

    /// Like [`Self::new`], for a node that replays its log from disk.
    #[must_use]
    pub fn with_storage(group: &Group, storage: Storage) -> Self {
        Self {
            supervisor: None,
            proxies: proxies::Proxies::default(),
            uploads: images::Uploads::default(),
            local: local::Local::new(group, storage),
        }
    }

    /// A machine for a trial restore, which is all that it may be used for. It has a work directory of its own, and no
    /// data directory. If the restore fails because of this machine, `obstacle` gets the reason, and S1 does not apply.
    #[doc(hidden)]
    #[must_use]
    pub fn spare(group: &Group, obstacle: Arc<OnceLock<String>>) -> Self {
        let mut spare = Self::new(group);
        spare.local.obstacle = Some(obstacle);
        spare
    }

    /// Makes the machine follow the log's verdicts on slow steps. All nodes of a cluster need that, or none.
    #[must_use]
    pub fn under(mut self, arbiter: Arc<dyn Arbiter>) -> Self {
        self.local.arbiter = Some(arbiter);
        self
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("phase", &self.phase()).finish_non_exhaustive()
    }
}

/// The section `server` of cluster.ron, as the log carries it.
#[derive(Clone, Debug, Default)]
pub struct ServerSettings {
    text: String,
    server: hovercraft_config::Server,
    /// The version of the service under which they are in force, or 0.
    version: u16,
}

impl ServerSettings {
    fn from_text(text: &str) -> Result<Self, String> {
        if text.trim().is_empty() {
            let example = r#"server: (command: ["memcached", "-p", "11211"], ports: [11211])"#;
            return Err(format!("the service needs a section in its group, like `{example}`"));
        }
        let server = hovercraft_config::Server::from_settings(text)?;
        Ok(Self { text: text.to_owned(), server, version: 0 })
    }
}

impl hovercraft_machine::Settings for ServerSettings {
    fn parse(version: u16, text: &str) -> Result<Self, String> {
        let settings = Self::from_text(text)?;
        // Nodes of release 0.2.0 reject the field.
        if version < STEPS_FROM && settings.server.abort_after.is_some() {
            return Err(
                "abort_after needs version 3 of the service. Run `hovercraft-ctl upgrade` first"
                    .to_owned(),
            );
        }
        settings.under(version)
    }
}

/// The program that a section `server` names.
#[must_use]
pub fn program(server: &hovercraft_config::Server) -> Program {
    let mut program = Program::new(server.command.clone(), server.ports.clone());
    program.environment =
        server.environment.iter().map(|(name, value)| format!("{name}={value}")).collect();
    program.data.clone_from(&server.data);
    program.scratch.clone_from(&server.scratch);
    program.platform.limits = platform::limits(server);
    program
}

/// S1.
fn or_exit<T>(result: Result<T, impl fmt::Display>) -> T {
    result.unwrap_or_else(|error| {
        tracing::error!("{}. The node stops", error.to_string().trim_end_matches('.'));
        std::process::exit(1)
    })
}
