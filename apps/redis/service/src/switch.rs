//! The service as a node runs it: [`RedisMachine`], and the switch to another patch release of the server.
//!
//! `hovercraft-ctl redis switch` puts the release into the service's settings. At that entry, each node takes a
//! snapshot and loads it into a server of that release. The switch therefore keeps whatever a snapshot keeps.
//!
//! Invariants:
//! - S1. Only the release that the state records executes entries. Another patch release may load that state, because a
//!   restored backup is switched to the cluster's release before its first entry.
//! - S2. A node that cannot switch exits. It tries again when it replays the entry.
//! - S3. The entry is a replay floor (design HC26d), so a new node needs only the new release.

use core::ops::RangeInclusive;
use std::panic::resume_unwind;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use hovercraft_machine::{Env, Machine, Runtime, Settings};
use r2p2::service::{ChangesState, Metric, Outcome, Reply, RestoreError, Snapshot, Upcoming};
use redis_machine::setup::is_server_record;
use tracing::{error, info};

use crate::process::Role;
use crate::programs::{Confirmed, Programs, series};
use crate::server::Server;
use crate::{Redis, RedisMachine, ServerError, end, image};

/// The first version of the service that can switch. Nodes store copies only from then on, because an observer of an
/// earlier release refuses a data directory with unknown files.
const SWITCHES_FROM: u16 = 3;

/// The release that the settings name, as in `Redis 7.0.16, checked at index 12`. The index makes each switch a change.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct Release(Option<String>);

impl Settings for Release {
    fn parse(version: u16, text: &str) -> Result<Self, String> {
        match text.split_once(", checked at index ") {
            Some((name, _)) if version >= SWITCHES_FROM && series(name).is_some() => {
                Ok(Self(Some(name.to_owned())))
            }
            _ => <()>::parse(version, text).map(|()| Self(None)),
        }
    }
}

/// See the module's documentation.
#[doc(hidden)]
#[derive(Debug)]
pub struct SwitchingMachine {
    machine: RedisMachine,
    /// The release that the state records.
    recorded: Option<String>,
    /// Whether that is not the server's release (S1).
    is_substitute: bool,
    /// Whether this instance has executed the first record, so that the log begins with its release.
    is_first: bool,
    /// A spare instance that is configured before its restore loads the snapshot with this release.
    on_trial: Option<String>,
    is_restored: bool,
    restore_error: Option<String>,
    switched_at: u64,
    /// The cluster's release before the last restore.
    replaced: Option<String>,
}

impl SwitchingMachine {
    /// Starts an empty server. With `obstacle` it is a spare one, as in [`Redis::start_spare`].
    ///
    /// # Errors
    ///
    /// [`ServerError`]
    pub fn start(
        programs: Programs,
        obstacle: Option<Arc<OnceLock<String>>>,
    ) -> Result<Runtime<Self>, ServerError> {
        Ok(Runtime::new(Self {
            machine: RedisMachine(Redis::start_with(programs, obstacle)?),
            recorded: None,
            is_substitute: false,
            is_first: false,
            on_trial: None,
            is_restored: false,
            restore_error: None,
            switched_at: 0,
            replaced: None,
        }))
    }

    /// Starts an empty live server. On failure it logs the cause and exits the process.
    #[must_use]
    pub fn start_or_end(programs: Programs) -> Runtime<Self> {
        Self::start(programs, None).unwrap_or_else(|error| end(&error))
    }

    fn own_name(&self) -> String {
        self.machine.0.server.borrow().program.name.clone()
    }

    /// A spare instance stops only its service.
    #[cold]
    fn fail(&self, error: &ServerError) -> ! {
        match self.machine.0.role() {
            Role::Live => end(error),
            Role::Spare => resume_unwind(Box::new(error.to_string())),
        }
    }

    /// S1.
    #[inline]
    fn check_release(&self) {
        if self.is_substitute {
            let path = self.machine.0.server.borrow().program.path.clone();
            let recorded = self.recorded.clone().unwrap_or_default();
            self.fail(&ServerError::OtherVersion(path, self.own_name(), recorded));
        }
    }

    /// Remembers the program, if the state records its release.
    #[cold]
    fn keep_program(&self, version: u16) {
        let redis = &self.machine.0;
        if redis.role() == Role::Live && !self.is_substitute {
            let (program, can_switch) = (&redis.server.borrow().program, version >= SWITCHES_FROM);
            redis
                .programs
                .confirm(self.recorded.clone().map(|name| Confirmed { name, can_switch }));
            if can_switch && self.recorded.is_some() {
                redis.programs.store(program, self.is_first);
            }
        }
    }

    /// Why no switch leads from this server to `name`.
    fn refusal(&self, name: &str) -> Option<String> {
        let own = self.own_name();
        (series(&own) != series(name)).then(|| {
            format!(
                "{name} is not a patch release of {own}. Its commands and its RDB format may differ, which running \
                 proxies and a switch back cannot follow. See \"Another minor version or flavor\" in \
                 docs/reference/redis-servers.md"
            )
        })
    }

    fn switch(&mut self, name: &str, index: u64) -> Result<(), ServerError> {
        let (redis, began) = (&mut self.machine.0, Instant::now());
        let (role, server) = (redis.role(), redis.server.get_mut());
        let program = redis.programs.named(role, name)?;
        if self.recorded.as_deref() != Some(name) || program.build != server.program.build {
            let from = server.program.name.clone();
            info!(
                index,
                from,
                to = name,
                "switching the server. Clients wait until it has loaded the data"
            );
            let folder = image::unpack_for(server, name).map_err(ServerError::Folder)?;
            // The memory need not hold the data twice.
            server.stop();
            *server = Server::start(role, &program, folder)?;
            redis.programs.started(role, &program);
            info!(index, milliseconds = began.elapsed().as_millis(), "switched to {name}");
        }
        (self.recorded, self.switched_at) = (Some(name.to_owned()), index);
        (self.is_substitute, self.is_first) = (false, false);
        Ok(())
    }

    /// S2.
    fn switch_or_fail(&mut self, name: &str, index: u64) {
        if let Some(why) = self.refusal(name) {
            error!("the switch at index {index} is ignored: {why}");
        } else if let Err(error) = self.switch(name, index) {
            error!("cannot switch to {name} at index {index}");
            self.fail(&error);
        }
    }

    /// Loads a snapshot with the release on trial.
    fn try_release(&mut self, name: &str, snapshot: &mut dyn Snapshot) -> Result<(), String> {
        self.refusal(name).map_or(Ok(()), Err)?;
        let redis = &mut self.machine.0;
        let program = redis.programs.named(Role::Spare, name).map_err(|error| match error {
            ServerError::OtherVersion(path, own, _) => {
                format!(
                    "{} is {own}, and the node has no copy of {name}. Install it",
                    path.display()
                )
            }
            error => error.to_string(),
        })?;
        let folder = image::unpack_as(snapshot, name).map_err(ServerError::Folder);
        let server = folder.and_then(|folder| Server::start(Role::Spare, &program, folder));
        *redis.server.get_mut() = server.map_err(|error| error.to_string())?;
        redis.programs.started(Role::Spare, &program);
        Ok(())
    }
}

impl Machine for SwitchingMachine {
    type Settings = Release;

    const VERSIONS: RangeInclusive<u16> = RedisMachine::VERSIONS;
    const TRACKS_CLIENTS_FROM: Option<u16> = RedisMachine::TRACKS_CLIENTS_FROM;

    fn execute(
        &mut self,
        env: &mut Env<Release>,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Outcome {
        self.check_release();
        let outcome = self.machine.write(env, request, reply);
        // The node has exited if the record names another release.
        if self.recorded.is_none() && is_server_record(request) {
            (self.recorded, self.is_first) = (Some(self.own_name()), true);
            self.keep_program(env.version());
        }
        outcome
    }

    fn query(
        &self,
        env: &Env<Release>,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        self.check_release();
        self.machine.read(env, request, reply)
    }

    fn on_timer(&mut self, env: &mut Env<Release>, _: u64) {
        self.check_release();
        self.machine.tick(env);
    }

    fn on_backup_loaded(&mut self, index: u64, version: u16) {
        // S1. The settings need not name the cluster's release.
        if let Some(name) = self.replaced.take()
            && version >= SWITCHES_FROM
            && self.recorded.as_ref().is_some_and(|it| *it != name)
        {
            self.switch_or_fail(&name, index);
        }
        self.keep_program(version);
    }

    fn on_configure(&mut self, env: &mut Env<Release>, previous_version: u16) {
        match env.settings().0.clone() {
            None => {}
            name if self.machine.0.role() == Role::Spare && !self.is_restored => {
                self.on_trial = name
            }
            Some(name) => self.switch_or_fail(&name, env.index()),
        }
        self.machine.configure(env, previous_version);
        self.keep_program(env.version());
    }

    fn replay_floor(&self) -> u64 {
        self.switched_at // S3
    }

    fn takes_batches(&self) -> bool {
        self.machine.takes_batches()
    }

    fn begin_batch(&mut self, batch: &mut dyn Iterator<Item = Upcoming<'_>>) {
        self.check_release();
        self.machine.begin_batch(batch);
    }

    fn snapshot(&self, version: u16) -> Box<dyn Snapshot> {
        self.machine.snapshot(version)
    }

    fn restore(&mut self, version: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        if let Some(name) = self.on_trial.take() {
            self.restore_error = self.try_release(&name, snapshot).err();
            return self.restore_error.as_ref().map_or(Ok(()), |_| Err(RestoreError { offset: 0 }));
        }
        // A node loads a backup into a new instance, which has no record yet.
        self.replaced = self.recorded.clone().or_else(|| self.machine.0.programs.confirmed_name());
        self.recorded = self.machine.0.load(snapshot)?;
        self.is_substitute = self.recorded.as_ref().is_some_and(|it| *it != self.own_name());
        (self.is_restored, self.is_first) = (true, false);
        self.keep_program(version);
        Ok(())
    }

    fn restore_error(&self) -> Option<&str> {
        self.restore_error.as_deref()
    }

    fn export_metrics(&self, report: &mut dyn FnMut(Metric)) {
        self.machine.export_metrics(report);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_version_3_takes_a_release_as_its_settings() {
        let parse = |version, text| Release::parse(version, text).map(|it| it.0);
        let text = "Redis 7.0.16, checked at index 12";
        assert_eq!(parse(3, text), Ok(Some("Redis 7.0.16".to_owned())));
        assert_eq!(parse(3, ""), Ok(None));
        for (version, text) in [(2, text), (3, "Redis 7.0.16"), (3, "x, checked at index 1")] {
            assert_eq!(parse(version, text), Err("this service has no settings".to_owned()));
        }
    }
}
