//! Finds the program of a given release: the installed one, or one that a package upgrade has replaced.
//!
//! ```text
//! DATA_DIR/redis/first                       the release with which the cluster's log begins
//! DATA_DIR/redis/Redis-7.0.15/redis-server   a copy of the program
//! DATA_DIR/redis/Redis-7.0.15/libraries      the path of `../lib` beside the original
//! ```
//!
//! Invariants:
//! - P1. A program is asked for its version before each start. Its path proves nothing.
//! - P2. The installed program is preferred, so that a distribution's fix takes effect under the same version.
//! - P3. A copy is run only by the user who owns it.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{self, Path, PathBuf};
use std::process::{Command, Output};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{env, thread};

use rustix::fs::{Mode, OFlags};
use tracing::{info, warn};

use crate::ServerError;
use crate::process::Role;

/// The subdirectory of a data directory.
const DIRECTORY: &str = "redis";
const FIRST: &str = "first";
const COPY: &str = "redis-server";
const LIBRARIES: &str = "libraries";

/// How long a report may reuse the version of an unchanged file, which can be a script that starts another one.
const REPORT_AGE: Duration = Duration::from_secs(5);

/// The flavour, major and minor version of a name like `Redis 7.0.15`. A valid name is safe in a path.
pub(crate) fn series(name: &str) -> Option<&str> {
    let version = name.strip_prefix("Redis ").or_else(|| name.strip_prefix("Valkey "))?;
    let is_plain = version.bytes().all(|it| it.is_ascii_alphanumeric() || b".-".contains(&it));
    let (patch, _) = name.match_indices('.').nth(1).filter(|_| is_plain)?;
    Some(&name[..patch])
}

/// A program that has reported its version.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) path: PathBuf,
    /// Its flavour and version: `Redis 7.0.15`.
    pub(crate) name: String,
    /// Everything that `--version` prints, which includes an ID of the build.
    pub(crate) build: String,
    /// Where a relocatable package, such as conda's, has the shared libraries.
    libraries: PathBuf,
    is_installed: bool,
    /// It keeps the content after a package upgrade has replaced the file.
    file: Arc<File>,
}

impl Program {
    /// `libraries` is `None` for the installed program. Fails unless the program is recent enough.
    fn identify(role: Role, path: &Path, libraries: Option<PathBuf>) -> Result<Self, ServerError> {
        let failed = |why| role.machine_error(path, why);
        let unstarted = |error: io::Error| failed(format!("cannot be started: {error}"));
        let file = rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        let beside = || fs::canonicalize(path).unwrap_or_default().with_file_name("../lib");
        let mut program = Self {
            path: path.to_owned(),
            name: String::new(),
            build: String::new(),
            is_installed: libraries.is_none(),
            libraries: libraries.unwrap_or_else(beside),
            file: Arc::new(file.map_err(|error| unstarted(error.into()))?.into()),
        };
        let Output { status, stdout, stderr } = program.ask_version().map_err(unstarted)?;
        let said = String::from_utf8_lossy(&[stdout, stderr].concat()).trim().to_owned();
        let version =
            said.split_whitespace().find_map(|word| word.strip_prefix("v=")).unwrap_or_default();
        // Valkey 7.2 calls itself "Server".
        let flavour = if said.contains("Redis server") { "Redis" } else { "Valkey" };
        match version.split('.').next().and_then(|major| major.parse::<u32>().ok()) {
            Some(7..) => (program.name, program.build) = (format!("{flavour} {version}"), said),
            Some(_) => return Err(ServerError::TooOld(path.to_owned(), version.to_owned())),
            None => return Err(failed(format!("did not report its version ({status}): {said}"))),
        }
        Ok(program)
    }

    fn ask_version(&self) -> io::Result<Output> {
        let mut command = Command::new(&self.path);
        command.arg("--version").envs(self.library_path());
        // Another thread's child holds a new copy open for writing, until it executes its own program.
        for _ in 0..100 {
            match command.output() {
                Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy => {
                    thread::sleep(Duration::from_millis(10));
                }
                output => return output,
            }
        }
        command.output()
    }

    /// The environment variable with which a copy finds the libraries of its original.
    pub(crate) fn library_path(&self) -> Option<(&'static str, OsString)> {
        const NAME: &str = "LD_LIBRARY_PATH";
        let own = (!self.is_installed).then(|| self.libraries.clone().into_os_string());
        let all = [env::var_os(NAME), own].into_iter().flatten().filter(|it| !it.is_empty());
        let all = Vec::from_iter(all);
        (!all.is_empty()).then(|| (NAME, all.join(":".as_ref())))
    }

    /// Whether the path no longer names the file that has reported its version.
    pub(crate) fn is_replaced(&self) -> bool {
        let id = |it: io::Result<Metadata>| it.ok().map(|it| (it.dev(), it.ino()));
        id(self.path.metadata()) != id(self.file.metadata())
    }

    /// Whether the file is not an ELF program.
    fn is_script(&self) -> bool {
        let mut magic = [0; 4];
        let read = File::open(self.open_path()).and_then(|mut it| it.read_exact(&mut magic));
        read.is_ok() && magic != *b"\x7fELF"
    }

    /// A path to the open file that is also valid in a child process.
    fn open_path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.file.as_raw_fd()).into()
    }
}

/// The release that the log or a snapshot has last named.
#[derive(Clone, Debug)]
pub(crate) struct Confirmed {
    pub(crate) name: String,
    /// Whether the service's version allows a switch.
    pub(crate) can_switch: bool,
}

/// What the instances of a node's service know together.
#[derive(Debug, Default)]
struct Shared {
    /// The last program that was started for each release.
    open: BTreeMap<String, Program>,
    /// The directories with copies.
    directories: BTreeSet<PathBuf>,
    /// The last live server, and the setting `redis.program`.
    running: Option<(Program, Option<PathBuf>)>,
    confirmed: Option<Confirmed>,
    /// Why the last copy has failed.
    copy_problem: Option<String>,
    installed: Option<(Instant, Program)>,
}

/// A spare instance is created without a data directory, and must still find the programs of the live one.
static OF_NODE: LazyLock<Arc<Mutex<Shared>>> = LazyLock::new(Arc::default);

/// The programs that an instance of the service can start.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Programs {
    /// A path, or a name on PATH.
    configured: Option<PathBuf>,
    /// Where this node stores copies.
    own: Option<PathBuf>,
    /// `None` if only the installed program is used.
    shared: Option<Arc<Mutex<Shared>>>,
}

impl Programs {
    /// Only this program.
    pub(crate) fn only(program: &Path) -> Self {
        Self { configured: Some(program.to_owned()), own: None, shared: None }
    }

    /// The programs of this process. `configured` is the setting `redis.program`.
    #[must_use]
    pub fn of_node(configured: Option<&str>) -> Self {
        let shared = Some(Arc::clone(&OF_NODE));
        Self { configured: configured.map(PathBuf::from), own: None, shared }
    }

    /// Also uses the copies in this data directory.
    #[must_use]
    pub fn reading(self, data_dir: &Path) -> Self {
        // A server starts in another working directory.
        let directory = path::absolute(data_dir.join(DIRECTORY));
        self.shared()
            .into_iter()
            .for_each(|mut it| it.directories.extend(directory.iter().cloned()));
        self
    }

    /// Also stores copies in this data directory. Without a log in it, the next cluster may begin with any release.
    #[must_use]
    pub fn storing(self, data_dir: &Path, has_log: bool) -> Self {
        let own = data_dir.join(DIRECTORY);
        if !has_log {
            let _ = fs::remove_file(own.join(FIRST));
        }
        Self { own: Some(own), ..self.reading(data_dir) }
    }

    fn shared(&self) -> Option<MutexGuard<'_, Shared>> {
        Some(self.shared.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn directories(&self) -> Vec<PathBuf> {
        let mut all = Vec::from_iter(self.shared().iter().flat_map(|it| &it.directories).cloned());
        let user = rustix::process::geteuid().as_raw();
        all.retain(|it| it.symlink_metadata().is_ok_and(|it| it.uid() == user)); // P3
        all
    }

    fn installed(&self, role: Role) -> Result<Program, ServerError> {
        let path = match &self.configured {
            None => find_default().ok_or(ServerError::NotInstalled)?,
            Some(path) if path.components().count() > 1 => path.clone(),
            Some(name) => find(name).ok_or_else(|| {
                let why = "is not on PATH. Install it, or correct `redis.program` in cluster.ron";
                role.machine_error(name, why.to_owned())
            })?,
        };
        Program::identify(role, &path, None)
    }

    /// The program of this release (P1, P2). The error describes the installed one.
    pub(crate) fn named(&self, role: Role, name: &str) -> Result<Program, ServerError> {
        let error = match self.installed(role) {
            Ok(program) if program.name == name => return Ok(program),
            Ok(other) => ServerError::OtherVersion(other.path, other.name, name.to_owned()),
            Err(error) => error,
        };
        let open = self.shared().and_then(|it| it.open.get(name).cloned());
        let open = open.iter().filter_map(|it| {
            Program::identify(role, &it.open_path(), Some(it.libraries.clone())).ok()
        });
        let copies = self.directories().into_iter().filter_map(|it| copy_in(&it, name).ok());
        let mut found = copies.chain(open).find(|it| it.name == name).ok_or(error)?;
        if found.path.starts_with("/proc") {
            // Its own descriptor stays open for as long as the server needs the path.
            found.path = found.open_path();
        }
        Ok(found)
    }

    /// The program for a server without data, which may have to execute the log from its start.
    pub(crate) fn for_empty(&self, role: Role) -> Result<Program, ServerError> {
        let known = self.shared().and_then(|it| match role {
            Role::Live => it.confirmed.clone().map(|it| it.name),
            Role::Spare => it.running.as_ref().map(|(program, _)| program.name.clone()),
        });
        let first =
            || self.directories().iter().find_map(|it| fs::read_to_string(it.join(FIRST)).ok());
        let found = known.or_else(first).and_then(|name| self.named(role, &name).ok());
        found.map_or_else(|| self.installed(role), Ok)
    }

    /// Refuses data of the release `name`, unless the cluster runs that release or can switch the data to its own.
    pub(crate) fn check_backup(&self, name: &str) -> Result<(), ServerError> {
        let current = self.shared().and_then(|it| it.confirmed.clone());
        let Some(current) = current.filter(|it| it.name != name) else { return Ok(()) };
        let remedy = match series(&current.name) == series(name) {
            true if current.can_switch => return Ok(()),
            true => "Run `hovercraft-ctl upgrade` first",
            false => {
                "Start a new cluster from it. See \"Older backups\" in docs/guide/redis-upgrades.md"
            }
        };
        Err(ServerError::OtherBackup(name.to_owned(), current.name, remedy))
    }

    /// The cluster's current program, if a switch leads to it from `name`. It can load the data of that release.
    pub(crate) fn substitute(&self, role: Role, name: &str) -> Option<Program> {
        let current = self.shared()?.confirmed.clone().filter(|it| it.can_switch)?.name;
        (series(&current)? == series(name)?).then(|| self.named(role, &current).ok())?
    }

    /// Keeps the program's file open.
    pub(crate) fn started(&self, role: Role, program: &Program) {
        let Some(mut shared) = self.shared() else { return };
        shared.open.insert(program.name.clone(), program.clone());
        if role == Role::Live {
            shared.running = Some((program.clone(), self.configured.clone()));
        }
    }

    /// Notes the cluster's release, or that its state records none.
    pub(crate) fn confirm(&self, release: Option<Confirmed>) {
        self.shared().into_iter().for_each(|mut it| it.confirmed.clone_from(&release));
    }

    /// The cluster's release, if its state records one.
    pub(crate) fn confirmed_name(&self) -> Option<String> {
        Some(self.shared()?.confirmed.clone()?.name)
    }

    /// Stores a copy of the program. With `is_first`, the log begins with it. `health` reports a failure.
    pub(crate) fn store(&self, program: &Program, is_first: bool) {
        let Some(own) = &self.own else { return };
        let first = || write(&own.join(FIRST), 0o600, program.name.as_bytes());
        let stored = store(own, program).and_then(|()| if is_first { first() } else { Ok(()) });
        let problem = match stored {
            Err(error) => Some(format!(
                "{}: {error}. The directory needs free space, and must allow execution",
                own.display()
            )),
            Ok(()) => program.is_script().then(|| {
                format!(
                    "{} is a script, so the copy lacks the server. Name the server's own file as `redis.program` in \
                     cluster.ron",
                    program.path.display()
                )
            }),
        };
        if let Some(problem) = &problem {
            warn!(
                "no copy of {} is kept, so this node cannot restart without it: {problem}",
                program.name
            );
        }
        self.shared().into_iter().for_each(|mut it| it.copy_problem.clone_from(&problem));
    }

    /// Makes the next start choose the release that the log has turned out to begin with.
    pub(crate) fn correct_first(&self, name: &str) {
        // Without the directory there is nothing to correct.
        let _ = self.own.as_ref().map(|own| write(&own.join(FIRST), 0o600, name.as_bytes()));
    }
}

fn find(name: &Path) -> Option<PathBuf> {
    let runs = |file: &PathBuf| {
        file.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    let directories = env::var_os("PATH")?;
    path::absolute(env::split_paths(&directories).map(|it| it.join(name)).find(runs)?).ok()
}

pub(crate) fn find_default() -> Option<PathBuf> {
    ["redis-server", "valkey-server"].into_iter().find_map(|name| find(name.as_ref()))
}

fn place(directory: &Path, name: &str) -> io::Result<PathBuf> {
    series(name).ok_or_else(|| io::Error::other(format!("{name:?} is not a version")))?;
    Ok(directory.join(name.replace(' ', "-")))
}

fn copy_in(directory: &Path, name: &str) -> io::Result<Program> {
    let place = place(directory, name)?;
    let libraries = OsString::from_vec(fs::read(place.join(LIBRARIES))?);
    Program::identify(Role::Live, &place.join(COPY), Some(libraries.into()))
        .map_err(io::Error::other)
}

fn store(directory: &Path, program: &Program) -> io::Result<()> {
    let runs = || copy_in(directory, &program.name).map(|copy| copy.build == program.build);
    if runs().unwrap_or(false) {
        return Ok(());
    }
    let place = place(directory, &program.name)?;
    DirBuilder::new().recursive(true).mode(0o700).create(&place)?;
    write(&place.join(LIBRARIES), 0o600, program.libraries.as_os_str().as_bytes())?;
    write(&place.join(COPY), 0o700, File::open(program.open_path())?)?;
    for parent in place.ancestors().skip(1).take(2) {
        File::open(parent)?.sync_all()?;
    }
    if !runs()? {
        return Err(io::Error::other("the copy reports another version"));
    }
    info!(directory = %place.display(), "stored a copy of {}", program.name);
    Ok(())
}

/// Replaces a file atomically and durably.
fn write(path: &Path, mode: u32, mut content: impl Read) -> io::Result<()> {
    // The thread that receives a snapshot can store a copy too.
    static ONE: Mutex<()> = Mutex::new(());
    let _only = ONE.lock().unwrap_or_else(PoisonError::into_inner);
    let part = path.with_extension("part");
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(mode).open(&part)?;
    io::copy(&mut content, &mut file)?;
    file.sync_all()?;
    fs::rename(&part, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}

/// The running and the installed program of a node.
#[doc(hidden)]
#[derive(Debug)]
#[non_exhaustive]
pub struct Installation {
    /// The flavour and version of the running one.
    pub running: String,
    /// Those of the installed one, or why it cannot be used.
    pub installed: Result<String, String>,
    /// Whether the installed one is another release, or another build of the same release.
    pub differs: bool,
    /// Whether a switch can lead to it.
    pub is_same_series: bool,
    /// Why the data directory has no working copy of the running one.
    pub copy_problem: Option<String>,
}

impl Installation {
    /// `None` if this process runs no server. It may start the installed program to ask for its version.
    #[must_use]
    pub fn of_node() -> Option<Self> {
        let lock = || OF_NODE.lock().unwrap_or_else(PoisonError::into_inner);
        let (running, configured) = lock().running.clone()?;
        let cached = lock().installed.clone();
        let cached = cached.filter(|(at, it)| at.elapsed() < REPORT_AGE && !it.is_replaced());
        let installed = cached.map(|(_, program)| Ok(program)).unwrap_or_else(|| {
            let program = Programs { configured, own: None, shared: None }.installed(Role::Live);
            program.inspect(|it| lock().installed = Some((Instant::now(), it.clone())))
        });
        Some(Self {
            differs: installed.as_ref().is_ok_and(|it| it.build != running.build),
            is_same_series: installed
                .as_ref()
                .is_ok_and(|it| series(&it.name) == series(&running.name)),
            running: running.name,
            installed: installed.map(|it| it.name).map_err(|error| error.to_string()),
            copy_problem: lock().copy_problem.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_ends_before_the_patch_number_and_is_safe_in_a_path() {
        assert_eq!(series("Redis 7.0.15"), Some("Redis 7.0"));
        assert_eq!(series("Valkey 9.10.0-rc1"), Some("Valkey 9.10"));
        for name in ["Redis 7.0", "Redis 7.0.1/../x", "KeyDB 7.0.1", "7.0.1", ""] {
            assert_eq!(series(name), None, "{name}");
        }
    }

    #[test]
    fn a_backup_of_another_release_needs_a_switch_to_the_clusters() {
        let programs = Programs { configured: None, own: None, shared: Some(Arc::default()) };
        let refusal = |can_switch, name| {
            programs.confirm(Some(Confirmed { name: "Redis 8.8.1".to_owned(), can_switch }));
            programs.check_backup(name).err().map(|it| it.to_string()).unwrap_or_default()
        };
        assert_eq!(refusal(false, "Redis 8.8.1") + &refusal(true, "Redis 8.8.0"), "");
        assert!(refusal(false, "Redis 8.8.0").contains("hovercraft-ctl upgrade"));
        assert!(refusal(true, "Redis 8.6.1").contains("a new cluster"));
    }
}
