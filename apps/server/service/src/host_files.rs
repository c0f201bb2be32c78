//! What only a server without an image needs (docs/reference/server-host-files.md).
//!
//! Such a server reads each host's own files, which are input that the log lacks. `journal` records them for a replay,
//! and [`crate::host_reads`] lets a proxy compare them between nodes. A server on an image never asks the journal.
//!
//! The node answers a query from the first source that has the path:
//!
//! 1. its recordings of the same log entry,
//! 2. the files that the members agreed on, until the new server listens,
//! 3. the host.
//!
//! A proxy that sees a new host hash asks all voters whether they have had it, and holds its frames until a majority
//! has. With `check: before`, the vote on the frame includes the hash instead.
//!
//! A contradicted node denies every question, and salts its output hash, its stamps and its snapshots. A repair ends
//! that state, and so does the first proxy after a restore.
//!
//! The last 16,384 host hashes are replicated state. A change to when the runtime sends queries therefore needs new
//! `server_host::Rules`.

mod journal;
mod recordings;

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use server_host::{Host, Options, Program, Recording, Step};

use self::journal::{Journal, TrialHost};
use self::recordings::temporary;
use crate::Env;
use crate::local::TRIALS_MAX;
use crate::storage::Storage;
use crate::wire::Launch;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// This node's copies of host files.
pub(crate) struct HostFiles {
    journal: Arc<Mutex<Journal>>,
    /// The host files of the trial starts since the last launch.
    trial_copies: Arc<Mutex<Vec<Recording>>>,
}

impl HostFiles {
    pub(crate) fn new(storage: Storage) -> Self {
        Self { journal: Arc::new(Journal::new(storage).into()), trial_copies: Arc::default() }
    }

    /// What answers the server's queries.
    pub(crate) fn host(&self) -> Arc<Mutex<dyn Host>> {
        Arc::<Mutex<Journal>>::clone(&self.journal)
    }

    pub(crate) fn begin_step(&self, env: &Env) {
        lock(&self.journal).begin_step(env.index(), env.log_time_us());
    }

    pub(crate) fn end_step(&self, step: Step) -> Result<(), String> {
        let saved = lock(&self.journal).end_step(step);
        saved.map_err(|error| format!("cannot copy host files to the data directory: {error}"))
    }

    /// Whether the server has read from the host since the last call, or from a copy instead.
    pub(crate) fn take_read(&self) -> bool {
        core::mem::take(&mut lock(&self.journal).was_asked)
    }

    /// Secures the host files of a launch against later changes.
    pub(crate) fn prepare(
        &self,
        env: &Env,
        launch: &Launch,
        work_dir: &Path,
    ) -> Result<(), String> {
        let trials = &mut lock(&self.trial_copies);
        let prepared = lock(&self.journal).prepare(env.index(), launch, trials, work_dir);
        prepared.map_err(|error| error.to_string())
    }

    /// Makes the next server start from the prepared files.
    pub(crate) fn start(&self, env: &Env) {
        lock(&self.journal).start(env.index());
    }

    /// Makes a trial with these options copy what it reads. Call the result if the trial has succeeded.
    pub(crate) fn record_trial(
        &self,
        program: &Program,
        options: &mut Options,
    ) -> io::Result<impl FnOnce() + Send + use<>> {
        let (copies, data) = (Some(temporary(&options.directory)?), program.data.clone());
        let (host, all) =
            (Arc::new(Mutex::new(TrialHost { copies, data })), Arc::clone(&self.trial_copies));
        options.host = Some(Arc::<Mutex<TrialHost>>::clone(&host));
        Ok(move || {
            let mut all = lock(&all);
            all.splice(..0, lock(&host).copies.take());
            all.truncate(TRIALS_MAX);
        })
    }
}
