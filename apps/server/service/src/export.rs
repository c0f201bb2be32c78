//! Writes the data directory of a snapshot as an ordinary directory.
//!
//! The runtime in the snapshot does that itself, because only it can read its heap. All work happens in a hidden
//! directory beside the destination, and a rename completes it.

use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use app_common::directory::Directory;
use hovercraft_machine::io::SnapshotInput;
use hovercraft_machine::{Machine, Runtime};
use r2p2::service::{Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes};
use server_host::{Answer, Exit, Host, Offline, Options, Query};

use crate::images::NEEDS_START;
use crate::restart::{HOW_TO_KEEP_LINKED, OutsideData, UNKNOWN};
use crate::supervisor::State;
use crate::{Env, NAME, Server, ServerSettings, snapshot};

const PREFIX: &str = ".hovercraft-export-";

/// How an export treats the server.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ExportOptions {
    /// A signal and a grace period that end a copy of the server first. Without them, the files are as after a crash.
    pub stop: Option<(u8, Duration)>,
    /// Absolute paths outside the data directory, at or below which the server's files may be left out.
    pub omit: Vec<String>,
}

type Restored = Result<(State, Offline), String>;

/// An export in progress. Dropping it removes its unfinished files.
#[derive(Debug)]
pub struct Export {
    destination: PathBuf,
    options: ExportOptions,
    restored: (Sender<Restored>, Receiver<Restored>),
    host_reads: Arc<Mutex<HostReads>>,
    staging: Directory,
}

impl Export {
    /// Creates the hidden directory, and removes those of killed exports.
    ///
    /// # Errors
    ///
    /// The destination exists, or its parent is not a writable directory.
    pub fn begin(destination: &Path, options: ExportOptions) -> Result<Self, String> {
        // Without its trailing slash, the path names a symbolic link itself.
        let destination: PathBuf = destination.components().collect();
        let shown = destination.display();
        if destination.symlink_metadata().is_ok() {
            return Err(format!("{shown} exists. Name a new directory"));
        }
        let parent = destination.with_file_name(".");
        Directory::remove_abandoned(&parent, PREFIX);
        let staging = Directory::new(&parent, PREFIX).map_err(|error| {
            format!("cannot create {shown}: {error}. Its parent must be a writable directory")
        })?;
        Ok(Self {
            destination,
            options,
            restored: mpsc::channel(),
            host_reads: Arc::default(),
            staging,
        })
    }

    /// A private directory on the destination's file system.
    #[must_use]
    pub fn staging(&self) -> &Path {
        self.staging.path()
    }

    /// Restore the snapshot into this service, and then call [`Self::finish`]. That runs programs from the snapshot.
    #[must_use]
    pub fn reader(&self) -> impl Service + Send + use<> {
        let mut options = Options::default();
        self.staging().clone_into(&mut options.directory);
        options.host = Some(Arc::<Mutex<HostReads>>::clone(&self.host_reads));
        Runtime::new(Reader {
            options,
            may_run: self.options.stop.is_some(),
            to: self.restored.0.clone(),
        })
    }

    /// Writes the directory, and returns warnings. `log_time_us` is that of the snapshot.
    ///
    /// # Errors
    ///
    /// The directory would be incomplete, or cannot be written. The destination does not exist then.
    pub fn finish(self, log_time_us: u64) -> Result<Vec<String>, String> {
        let foreign = |_| {
            format!("the snapshot is not one of the service `{NAME}`, or is of a later release")
        };
        let (state, mut server) = self.restored.1.try_recv().map_err(foreign)??;
        if let Some((signal, grace)) = self.options.stop {
            // A server that has reached its limit may need more to shut down.
            if state.restarts.knows_files {
                server.lift_limits();
            }
            let exit =
                server.stop(log_time_us, signal, grace).map_err(|error| error.to_string())?;
            let exit = exit.ok_or(
                "the copy of the server did not exit. Raise --grace, or choose another --signal",
            )?;
            if !Exit::orderly(signal).contains(&exit) {
                return Err(format!(
                    "the copy of the server {exit}, so its shutdown has failed. Without --signal, the export has the \
                     files as after a crash"
                ));
            }
        }
        let mut warnings = Vec::new();
        if state.restarts.knows_files {
            self.check_outside(&mut server, &state)?;
        } else {
            warnings.push(format!(
                "the export has none of the server's files outside `data`. {UNKNOWN}"
            ));
        }
        let take_reads =
            || self.host_reads.lock().map(|mut it| std::mem::take(&mut it.0)).unwrap_or_default();
        take_reads();
        let links = server.export(&self.destination).map_err(|error| error.to_string())?;
        for (paths, what) in [
            (
                links,
                "these symbolic links lead out of the directory, and their targets are not exported",
            ),
            (
                take_reads(),
                "the server has moved these host files into `data` unread, so they are this machine's",
            ),
        ] {
            let paths = Vec::from_iter(paths.iter().map(|path| path.display().to_string()));
            let lines = OutsideData::new(&paths).lines().join(", ");
            warnings.extend((!paths.is_empty()).then(|| format!("{what}: {lines}")));
        }
        Ok(warnings)
    }

    fn check_outside(&self, server: &mut Offline, state: &State) -> Result<(), String> {
        let data = state.program.data_path();
        let omitted = Vec::from_iter(self.options.omit.iter().map(String::as_str));
        let lost = server
            .lost_files(data, &omitted, &state.scratch())
            .map_err(|error| error.to_string())?;
        if lost.is_empty() {
            return Ok(());
        }
        let remedy = if state.roots.running.is_some() {
            HOW_TO_KEEP_LINKED
        } else {
            "To include them, restart the server with a `data` that contains them"
        };
        Err(format!(
            "an export has only {data}, and would lack these files of the server:\n  {}\nTo export without them, add \
             `--omit PATH` for each file or directory. {remedy}",
            OutsideData::new(&lost).lines().join("\n  ")
        ))
    }
}

/// The host paths that the runtime has asked about.
#[derive(Debug, Default)]
struct HostReads(Vec<PathBuf>);

impl Host for HostReads {
    fn answer(&mut self, query: &Query) -> io::Result<Answer> {
        self.0.push(query.path().to_owned());
        self.0.dedup();
        query.read_host()
    }
}

/// A machine that only restores.
struct Reader {
    options: Options,
    may_run: bool,
    to: Sender<Restored>,
}

impl Machine for Reader {
    type Settings = ServerSettings;
    const VERSIONS: RangeInclusive<u16> = Server::VERSIONS;

    fn execute(&mut self, _: &mut Env, _: &[u8], _: &mut Reply<'_>) -> Outcome {
        Outcome::Failed
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::default())
    }

    fn restore(&mut self, version: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let mut input = SnapshotInput::new(snapshot);
        let (_, state, images) =
            snapshot::read_front(version, &mut input).ok_or_else(|| input.error())?;
        let restored = state.ok_or_else(|| NEEDS_START.to_owned()).and_then(|mut state| {
            let images = images.restore(&mut input, &self.options.directory);
            let images =
                images.map_err(|error| format!("cannot store the server's image: {error}"))?;
            (state.roots, _) = images.ok_or("the server's image in the snapshot is damaged")?;
            state.roots.image().into_iter().for_each(|image| self.options.use_image(image));
            let server = Offline::restore(&mut input, &self.options, self.may_run);
            Ok((state, server.map_err(|error| error.to_string())?))
        });
        self.to.send(restored).map_err(|_| input.error())
    }
}
