//! The service `redis`: an unmodified `redis-server` that its node starts and supervises. See docs/guide/redis.md.
//!
//! Entries are sent to the server in batches, each entry with its own log time. `redis-machine` executes them inside
//! the server.
//!
//! Invariants:
//! - R1. If the server exits, the node logs the cause and exits. It sends no reply, because the other nodes have
//!   executed the request.
//! - R2. Only the node can reach its server. The server's only socket is unlinked once the node has connected. The
//!   server exits with the node, and holds none of its files.
//! - R3. An incomplete snapshot never appears complete.
//! - R4. If the node has no server of the flavour and version that the log or a snapshot records, it logs this and
//!   exits.
//! - R5. R1 and R4 do not apply to the start and the restore of a spare server.
#![forbid(unsafe_code)]

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use hovercraft_machine::Runtime;
use r2p2::service::{
    ChangesState, Context, Metric, Outcome, Reply, RestoreError, Service, Snapshot, Upcoming,
};
use redis_machine::actions::Actions;
use redis_machine::extension::OTHER_SERVER;
use redis_machine::wire::{Said, UPGRADE};
use thiserror::Error;
use tracing::error;

mod folder;
mod image;
mod machine;
mod metrics;
mod process;
mod programs;
mod server;
mod switch;

use folder::Folder;
pub use image::is_rdb;
pub use machine::RedisMachine;
use process::Role;
#[doc(hidden)]
pub use programs::{Installation, Programs};
use server::Server;
#[doc(hidden)]
pub use switch::{Release, SwitchingMachine};

/// An error in starting or running the server.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ServerError {
    /// No server program was found.
    #[error(
        "redis-server is not installed: neither it nor valkey-server is on PATH; on Debian, `apt install redis-server`"
    )]
    NotInstalled,
    /// The server is too old. Contains the program and its version.
    #[error("{} is too old: it is version {}, and 7.0 or later is needed", .0.display(), .1)]
    TooOld(PathBuf, String),
    /// The server failed. Contains the program and the cause.
    #[error("{} {}", .0.display(), .1)]
    Failed(PathBuf, String),
    /// A spare server failed because of this machine. Contains the program and the cause.
    #[doc(hidden)]
    #[error("the spare {} {}", .0.display(), .1)]
    Obstacle(PathBuf, String),
    /// The temporary directory cannot be used.
    #[error("redis-server needs a directory with free space for an RDB file in {}: {}. Set TMPDIR to use another \
             location", std::env::temp_dir().display(), .0)]
    Folder(io::Error),
    /// The server differs from the cluster's. Contains the program, its flavour and version, and the recorded ones.
    #[error(
        "{} is {}, but this cluster's data belongs to {recorded}, and different servers would make replicas differ. \
        Put {recorded} first on this node's PATH, or name it as `redis.program` in cluster.ron. Then start the node \
        again. To move the whole cluster to another server, see docs/reference/redis-servers.md",
        .0.display(), .1, recorded = .2
    )]
    OtherVersion(PathBuf, String, String),
    /// A backup would change the cluster's release. Contains its release, the cluster's, and the remedy.
    #[doc(hidden)]
    #[error("the backup belongs to {0}, and the cluster runs {1}. {2}")]
    OtherBackup(String, String, &'static str),
}

/// A node's server.
#[derive(Debug)]
pub struct Redis {
    programs: Programs,
    server: RefCell<Server>,
    /// Only a spare server has it.
    obstacle: Option<Arc<OnceLock<String>>>,
}

impl Redis {
    /// Starts an empty `redis-server` from PATH, or else `valkey-server`. If the server later exits, so does this
    /// process (R1).
    ///
    /// # Errors
    ///
    /// [`ServerError`]
    pub fn start() -> Result<Self, ServerError> {
        Self::start_program(&programs::find_default().ok_or(ServerError::NotInstalled)?)
    }

    /// Starts `program` as an empty server.
    ///
    /// # Errors
    ///
    /// [`ServerError`]
    pub fn start_program(program: &Path) -> Result<Self, ServerError> {
        Self::start_with(Programs::only(program), None)
    }

    /// Starts a server for a trial restore or a backup (R5). It ends with the calling thread.
    /// `obstacle` gets the reason if the restore fails because of this machine.
    ///
    /// # Errors
    ///
    /// [`ServerError`]
    #[doc(hidden)]
    pub fn start_spare(obstacle: Arc<OnceLock<String>>) -> Result<Self, ServerError> {
        let program = programs::find_default().ok_or(ServerError::NotInstalled)?;
        Self::start_with(Programs::only(&program), Some(obstacle))
    }

    fn start_with(
        programs: Programs,
        obstacle: Option<Arc<OnceLock<String>>>,
    ) -> Result<Self, ServerError> {
        Folder::remove_abandoned();
        let role = if obstacle.is_some() { Role::Spare } else { Role::Live };
        let program = programs.for_empty(role)?;
        let server = Server::start(role, &program, Folder::new().map_err(ServerError::Folder)?)?;
        programs.started(role, &program);
        Ok(Self { programs, server: RefCell::new(server), obstacle })
    }

    fn role(&self) -> Role {
        if self.obstacle.is_some() { Role::Spare } else { Role::Live }
    }

    /// Like [`Self::start`], but logs the cause and exits the process on failure.
    #[must_use]
    pub fn start_or_end() -> Self {
        Self::start().unwrap_or_else(|error| end(&error))
    }

    /// Adds service versions, timers and wake-up events.
    #[must_use]
    pub fn into_machine(self) -> Runtime<RedisMachine> {
        Runtime::new(RedisMachine(self))
    }

    /// Enables the rules of version 1. All replicas must do this at the same position in the log, as
    /// [`RedisMachine`] does.
    pub fn upgrade(&mut self) {
        self.upgrade_to(1);
    }

    /// Like [`Self::upgrade`], for version 1, 2 or 3.
    ///
    /// # Panics
    ///
    /// The version is another one.
    pub fn upgrade_to(&mut self, version: u16) {
        assert!(matches!(version, 1..=3), "the service cannot upgrade to version {version}");
        self.server.get_mut().command(UPGRADE, version.to_string().as_bytes());
    }

    fn complete(
        &self,
        entry: Upcoming<'_>,
        reply: &mut Reply<'_>,
        act: impl FnOnce(Actions<'_>),
    ) -> Outcome {
        let mut server = self.server.borrow_mut();
        let Some((bytes, actions)) = Actions::split(server.complete(entry)) else {
            end(&ServerError::Failed(
                server.program.path.clone(),
                "sent a truncated reply".to_owned(),
            ));
        };
        act(actions);
        if let [OTHER_SERVER, recorded @ ..] = bytes {
            let recorded = String::from_utf8_lossy(recorded).into_owned();
            self.programs.correct_first(&recorded);
            let own = server.program.clone();
            end(&ServerError::OtherVersion(own.path, own.name, recorded));
        }
        reply.write(bytes);
        if bytes.first() == Some(&(Said::Refused as u8)) { Outcome::Failed } else { Outcome::Done }
    }

    /// Starts a server on an unpacked snapshot. Also returns the release that the snapshot records.
    fn start_on(&self, folder: Folder) -> Result<(Server, Option<String>), ServerError> {
        let (role, own) = (self.role(), self.server.borrow().program.name.clone());
        let recorded = image::recorded_server(&folder).map_err(ServerError::Folder)?;
        let name = recorded.as_ref().unwrap_or(&own);
        if let (Role::Spare, Some(name)) = (role, &recorded) {
            self.programs.check_backup(name)?;
        }
        let program = self.programs.named(role, name); // R4
        let program = program.or_else(|error| self.programs.substitute(role, name).ok_or(error))?;
        let server = Server::start(role, &program, folder)?;
        self.programs.started(role, &program);
        Ok((server, recorded))
    }

    /// Replaces the server. Returns the release that the snapshot records.
    fn load(&mut self, snapshot: &mut dyn Snapshot) -> Result<Option<String>, RestoreError> {
        let mut offset = 0;
        let started = match image::unpack(snapshot, &mut offset) {
            Ok(None) => return Err(RestoreError { offset }),
            Ok(Some(folder)) => self.start_on(folder),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                error!("cannot load a snapshot: {error}");
                return Err(RestoreError { offset });
            }
            Err(error) => Err(ServerError::Folder(error)),
        };
        if let (Err(error), Some(obstacle)) = (&started, &self.obstacle)
            && !matches!(error, ServerError::Failed(..))
        {
            obstacle.get_or_init(|| error.to_string());
            return Err(RestoreError { offset });
        }
        if let Err(error @ ServerError::OtherVersion(..)) = &started {
            // Asking the other nodes for the snapshot again would only cost them forks.
            end(error);
        }
        let started = started.inspect_err(|error| error!("cannot load a snapshot: {error}"));
        let (server, recorded) = started.map_err(|_| RestoreError { offset })?;
        *self.server.get_mut() = server;
        Ok(recorded)
    }
}

/// R1.
fn end(error: &ServerError) -> ! {
    error!("{error}. The node stops");
    std::process::exit(1)
}

impl Service for Redis {
    fn execute(&mut self, context: &Context, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        self.complete(Upcoming { context: *context, request, is_read: false }, reply, |_| ())
    }

    fn query(
        &self,
        context: &Context,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        Ok(self.complete(Upcoming { context: *context, request, is_read: true }, reply, |_| ()))
    }

    fn takes_batches(&self) -> bool {
        true
    }

    fn begin_batch(&mut self, batch: &mut dyn Iterator<Item = Upcoming<'_>>) {
        self.server.get_mut().begin(batch);
    }

    fn export_metrics(&self, report: &mut dyn FnMut(Metric)) {
        metrics::export(&mut self.server.borrow_mut(), report);
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(image::Image::of(&mut self.server.borrow_mut()))
    }

    /// Restores a snapshot of this service, or a bare RDB file. A snapshot from a different server version exits the
    /// process (R4).
    fn restore(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.load(snapshot).map(drop)
    }
}
