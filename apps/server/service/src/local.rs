//! What belongs to this node and is not replicated: its work directory, its secret, trial starts and statistics.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::panic::UnwindSafe;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fs, thread};

use app_common::directory::Directory;
use hovercraft_config::Group;
use hovercraft_types::steps::Arbiter;
use server_host::{Cpu, Options, Step};

use crate::host_files::HostFiles;
use crate::replay::ReplayCheck;
use crate::secret::Secret;
use crate::storage::Storage;
use crate::trial::Trial;
use crate::wire::{Description, Launch};
use crate::{Env, ServerSettings, or_exit};

/// Unlike /tmp, this is on a disk on every common distribution.
const WORK_DIR: &str = "/var/tmp";
const PREFIX: &str = "hovercraft-server-";

/// The bytes of the server's log, and the notices, that a status shows.
const LOG_MAX: usize = 2_048;
const NOTICES_MAX: usize = 16;

/// The result of a trial start, once it has ended: a [`Description`], and the ignored edits in the host's data
/// directory.
type Pending = Arc<OnceLock<Result<Vec<u8>, String>>>;

/// Trial starts whose results are kept, for proxies that start at the same time.
pub(crate) const TRIALS_MAX: usize = 8;

/// The parent of the work directories of this group's servers.
#[doc(hidden)]
#[must_use]
pub fn work_dir(group: &Group) -> PathBuf {
    group.server.as_ref().and_then(|it| it.work_dir.as_deref()).unwrap_or(WORK_DIR).into()
}

pub(crate) struct Local {
    work_dir: PathBuf,
    secret_file: Option<String>,
    key_file: Option<PathBuf>,
    options: Options,
    directory: OnceCell<Arc<Directory>>,
    trials: RefCell<VecDeque<(u64, Pending)>>,
    /// The tokens of the trials that an operator has permitted, and that have not begun.
    permits: RefCell<VecDeque<u64>>,
    host_files: HostFiles,
    pub(crate) replay: RefCell<ReplayCheck>,
    pub(crate) storage: Storage,
    pub(crate) arbiter: Option<Arc<dyn Arbiter>>,
    /// Only a spare machine has it.
    pub(crate) obstacle: Option<Arc<OnceLock<String>>>,
    log: VecDeque<u8>,
    pub(crate) notices: VecDeque<String>,
    pub(crate) notices_total: u64,
    pub(crate) input_bytes: u64,
    pub(crate) output_bytes: u64,
    /// The pause of the last checkpoint.
    pub(crate) pause: Cell<Duration>,
}

// The released type `Server` contains this and has the trait. A panic leaves the arbiter's state valid.
impl UnwindSafe for Local {}

impl Local {
    pub(crate) fn new(group: &Group, storage: Storage) -> Self {
        let server = group.server.clone().unwrap_or_default();
        Self {
            work_dir: work_dir(group),
            secret_file: server.secret_file,
            key_file: server.cluster_key_file,
            options: Options::default(),
            directory: OnceCell::new(),
            trials: RefCell::default(),
            permits: RefCell::default(),
            host_files: HostFiles::new(storage.clone()),
            replay: ReplayCheck::new(storage.clone()).into(),
            storage,
            arbiter: None,
            obstacle: None,
            log: VecDeque::with_capacity(LOG_MAX),
            notices: VecDeque::new(),
            notices_total: 0,
            input_bytes: 0,
            output_bytes: 0,
            pause: Cell::default(),
        }
    }

    /// The work directory, if it exists. It is removed when the last holder drops it.
    pub(crate) fn directory(&self) -> Option<Arc<Directory>> {
        self.directory.get().cloned()
    }

    /// The options of an instance. The first call creates the work directory.
    pub(crate) fn options(&self) -> Result<Options, String> {
        let directory = match self.directory() {
            Some(directory) => directory,
            None => {
                Directory::remove_abandoned(&self.work_dir, PREFIX);
                let created = fs::create_dir_all(&self.work_dir)
                    .and_then(|()| Directory::new(&self.work_dir, PREFIX))
                    .map_err(|error| {
                        let parent = self.work_dir.display();
                        format!("cannot create a directory in {parent}: {error}. Set server.work_dir to a writable one")
                    })?;
                Arc::clone(self.directory.get_or_init(|| Arc::new(created)))
            }
        };
        let mut options = self.options.clone();
        directory.path().clone_into(&mut options.directory);
        options.host = Some(self.host_files.host());
        options.is_spare = self.obstacle.is_some();
        Ok(options)
    }

    /// Reports that this machine can restore no checkpoint. Only a spare one returns (S1).
    pub(crate) fn cannot_restore(&self, why: String) {
        match &self.obstacle {
            Some(obstacle) => drop(obstacle.set(why)),
            None => or_exit(Err(why)),
        }
    }

    /// Call this before the server is loaded or runs.
    pub(crate) fn begin_step(&self, env: &Env) {
        self.host_files.begin_step(env);
    }

    /// Call this before the step's output is used. It exits if the step cannot be replayed, or is a wrong replay (S1).
    pub(crate) fn end_step(&self, env: &Env, step: Step) {
        or_exit(self.host_files.end_step(step));
        or_exit(self.replay.borrow_mut().after(env.index(), step));
    }

    /// Whether the server has read from the host since the last call, or from a copy instead.
    pub(crate) fn take_host_read(&self) -> bool {
        self.host_files.take_read()
    }

    /// Secures the host files of a launch against later changes.
    pub(crate) fn prepare(&self, env: &Env, launch: &Launch) -> Result<(), String> {
        self.host_files.prepare(env, launch, &self.options()?.directory)
    }

    /// Makes the next server start from the host files of this launch.
    pub(crate) fn use_files_of(&self, env: &Env, launch: &Launch) -> Result<(), String> {
        self.prepare(env, launch).map(|()| self.host_files.start(env))
    }

    /// There is at least one.
    pub(crate) fn secrets(&self) -> Result<Vec<Secret>, String> {
        Secret::load(self.secret_file.as_deref(), self.key_file.as_deref())
    }

    pub(crate) fn permit_trial(&mut self, token: u64) {
        let permits = self.permits.get_mut();
        permits.truncate(TRIALS_MAX - 1);
        permits.push_front(token);
    }

    /// Whether this trial may copy a running server. A permit counts once. Without an access list, none is needed.
    pub(crate) fn use_permit(&self, token: u64) -> bool {
        let permits = &mut *self.permits.borrow_mut();
        permits.iter().position(|&it| it == token).and_then(|at| permits.remove(at)).is_some()
            || self.arbiter.as_ref().is_none_or(|node| node.admits_everyone())
    }

    /// The result of the trial start with this token, or `None` while it is pending. It runs on a thread of its own,
    /// because it can take seconds. One runs at a time.
    pub(crate) fn describe(
        &self,
        token: u64,
        settings: &ServerSettings,
        prepare: impl FnOnce() -> Result<Trial, String>,
    ) -> Option<Result<Vec<u8>, String>> {
        let trials = &mut *self.trials.borrow_mut();
        if let Some((_, trial)) = trials.iter().find(|(it, _)| *it == token) {
            return trial.get().cloned();
        }
        if trials.back().is_some_and(|(_, trial)| trial.get().is_none()) {
            return None;
        }
        match prepare().and_then(|trial| self.begin_trial(settings, trial)) {
            Ok(trial) => trials.push_back((token, trial)),
            Err(error) => return Some(Err(error)),
        }
        if trials.len() > TRIALS_MAX {
            trials.pop_front();
        }
        None
    }

    fn begin_trial(&self, settings: &ServerSettings, trial: Trial) -> Result<Pending, String> {
        let (mut options, fingerprint) = (self.options()?, self.secrets()?[0].fingerprint());
        let (program, settings) = (settings.next_program(), settings.text.clone());
        let (pending, directory) = (Pending::default(), self.directory());
        let result = Arc::clone(&pending);
        let recorded =
            trial.reads_host().then(|| self.host_files.record_trial(&program, &mut options));
        let keep_copies = (recorded.transpose())
            .map_err(|error| format!("cannot write to {}: {error}", options.directory.display()))?;
        let run = move || {
            let probed = trial.run(&program, &options).map_err(|error| error.to_string());
            if let Some(keep_copies) = keep_copies.filter(|_| probed.is_ok()) {
                keep_copies();
            }
            drop(directory);
            let _ = result.set(probed.map(|(manifest, edited)| {
                let mut reply = Vec::new();
                Description { settings, cpu: Cpu::of_host(), manifest, fingerprint }
                    .put(&mut reply);
                edited.put(&mut reply);
                reply
            }));
        };
        let spawned = thread::Builder::new().name("hc-trial".to_owned()).spawn(run);
        spawned.map(|_| pending).map_err(|error| format!("cannot start a thread: {error}"))
    }

    pub(crate) fn add_log(&mut self, bytes: &[u8]) {
        let bytes = &bytes[bytes.len().saturating_sub(LOG_MAX)..];
        self.log.drain(..(self.log.len() + bytes.len()).saturating_sub(LOG_MAX));
        self.log.extend(bytes);
    }

    pub(crate) fn add_notice(&mut self, notice: &str) {
        self.notices_total += 1;
        if !self.notices.iter().any(|it| it == notice) {
            self.notices.drain(..(self.notices.len() + 1).saturating_sub(NOTICES_MAX));
            self.notices.push_back(notice.to_owned());
        }
    }

    /// The server's last log lines. A first line that may be cut is left out.
    pub(crate) fn log_lines(&self) -> Vec<String> {
        let bytes: Vec<u8> = self.log.iter().copied().collect();
        let is_cut = bytes.len() == LOG_MAX;
        String::from_utf8_lossy(&bytes).lines().skip(is_cut.into()).map(str::to_owned).collect()
    }
}
