//! RDB files: extracts one from a snapshot, and adds a [setup] to one.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::ops::RangeInclusive;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use anyhow::{Context as _, anyhow};
use app_common::directory::Directory;
use hovercraft::snapshot::Beginning;
use hovercraft_machine::{Env, Machine, Runtime, Settings};
use r2p2::service::{Outcome, Reply, RestoreError, Snapshot, SnapshotBytes};
use redis_machine::setup::{self, Front};
use redis_machine::users::SavedState;
use redis_machine::wire::MAGIC;

mod checksum;
pub(crate) mod reader;

const TEMPORARY_PREFIX: &str = "hovercraft-rdb-";
const TEMPORARY_FILE: &str = "incomplete";

/// What [`extract`] accepts in a backup.
#[derive(Clone, Copy, Debug, Default)]
pub struct Accepted {
    /// Users, which a cluster that starts from the RDB file admits again.
    pub users: bool,
    /// An import that was loading or had failed.
    pub incomplete_import: bool,
}

/// The first I/O error on either file. The snapshot reader's interface cannot return it.
type Trouble = Arc<OnceLock<io::Error>>;

struct Source<R>(BufReader<R>, Trouble);

impl<R: Read + Send> Snapshot for Source<R> {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        self.0.read(buffer).map_err(|error| self.1.set(error)).unwrap_or(0)
    }
}

struct Part<'a>(&'a mut dyn Snapshot);

impl Read for Part<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(self.0.read(buffer))
    }
}

/// A stub service that receives the service's part of the snapshot.
struct Sink {
    to: File,
    adds_setup: bool,
    accepted: Accepted,
    trouble: Trouble,
}

impl Sink {
    fn copy(&mut self, mut part: Part<'_>) -> io::Result<()> {
        let mut front = [[0; 8]; 2];
        if part.read_exact(front.as_flattened_mut()).is_err() || front[0] != MAGIC {
            return Err(io::Error::other("it is not a snapshot of the service redis"));
        }
        let mut state = Vec::new();
        part.by_ref().take(u64::from_be_bytes(front[1])).read_to_end(&mut state)?;
        if !self.accepted.incomplete_import && setup::has_incomplete_import(&state) {
            return Err(io::Error::other(
                "it lacks keys, because the cluster's copy of another Redis server was incomplete. To extract the \
                 others, add --allow-incomplete",
            ));
        }
        if !self.adds_setup {
            return io::copy(&mut part, &mut self.to).map(drop);
        }
        let setup = setup::of_state(&state).ok_or_else(|| {
            io::Error::other("it is corrupt, or from a newer release than this program")
        })?;
        let users = SavedState::parse(state).map(|state| state.user_names()).unwrap_or_default();
        if !self.accepted.users && !users.is_empty() {
            return Err(io::Error::other(format!(
                "a cluster that starts from the file would admit the users [{}] with their passwords of that time, \
                 even if one was deleted later. To accept that, add --with-users. You can then change a user with \
                 --redis-conf and --prepare-rdb",
                users.join(", ")
            )));
        }
        add_setup(part, &setup, &self.to)
    }
}

/// The settings name a release of the server, which an RDB file does not record.
#[derive(Default)]
struct Ignored;

impl Settings for Ignored {
    fn parse(_: u16, _: &str) -> Result<Self, String> {
        Ok(Self)
    }
}

impl Machine for Sink {
    type Settings = Ignored;

    const VERSIONS: RangeInclusive<u16> = 0..=3;

    fn execute(&mut self, _: &mut Env<Ignored>, _: &[u8], _: &mut Reply<'_>) -> Outcome {
        Outcome::Failed
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::default())
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        self.copy(Part(snapshot))
            .map_err(|error| self.trouble.set(error))
            .or(Err(RestoreError { offset: 0 }))
    }
}

fn unpack(
    snapshot: impl Read + Send,
    to: File,
    adds_setup: bool,
    accepted: Accepted,
) -> anyhow::Result<()> {
    let trouble = Trouble::default();
    let sink = Sink { to, adds_setup, accepted, trouble: Arc::clone(&trouble) };
    let read = Beginning::read(
        Runtime::new(sink),
        &mut Source(BufReader::new(snapshot), Arc::clone(&trouble)),
    );
    read.map(drop)
        .map_err(|error| anyhow!(trouble.get().map_or(error.to_string(), io::Error::to_string)))
}

/// Copies an RDB file, appends `commands` to its setup, and replaces its checksum.
fn add_setup(mut from: impl Read, commands: &[u8], to: &File) -> io::Result<()> {
    const CHECKSUM: usize = 8;
    let invalid = || io::Error::other("it is no complete RDB file. Check it with redis-check-rdb");
    let front = Front::read(&mut from)?;
    if !front.bytes().starts_with(b"REDIS") && !front.bytes().starts_with(b"VALKEY") {
        return Err(invalid());
    }
    // The last bytes are held back, because they may be the checksum.
    let (mut to, mut held) = (BufWriter::new(to), front.with(commands).ok_or_else(invalid)?);
    let (mut new_sum, mut old_sum, mut old) = (0, 0, front.bytes().to_vec());
    loop {
        let before = held.len();
        let len = from.by_ref().take(256 << 10).read_to_end(&mut held)?;
        old.extend_from_slice(&held[before..]);
        let (new_done, old_done) = (held.len() - CHECKSUM, old.len().saturating_sub(CHECKSUM));
        new_sum = checksum::update(new_sum, &held[..new_done]);
        old_sum = checksum::update(old_sum, &old[..old_done]);
        to.write_all(&held[..new_done])?;
        held.drain(..new_done);
        old.drain(..old_done);
        if len == 0 {
            break;
        }
    }
    // A file without a checksum has zeros there, and so does its copy.
    match &old[..] {
        [0, 0, 0, 0, 0, 0, 0, 0] => to.write_all(&old)?,
        stated if stated == old_sum.to_le_bytes() => to.write_all(&new_sum.to_le_bytes())?,
        _ => return Err(invalid()),
    }
    to.flush()
}

/// Creates a file that only its owner can read, in a temporary directory within `parent`.
fn temporary(parent: &Path) -> io::Result<(Directory, File)> {
    Directory::remove_abandoned(parent, TEMPORARY_PREFIX);
    let directory = Directory::new(parent, TEMPORARY_PREFIX)?;
    let path = directory.path().join(TEMPORARY_FILE);
    Ok((directory, File::options().read(true).write(true).create_new(true).mode(0o600).open(path)?))
}

/// Creates a file that gets its name only when it is complete and durable. Never replaces a file.
fn create(path: &Path, fill: impl FnOnce(&File) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let name = || path.display().to_string();
    let check = || match path.symlink_metadata() {
        Ok(_) => Err(anyhow!("{} exists. Remove it, or choose another name", name())),
        Err(_) => Ok(()),
    };
    check()?;
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let (directory, file) = temporary(parent).with_context(name)?;
    fill(&file)?;
    file.sync_all().with_context(name)?;
    let complete = directory.path().join(TEMPORARY_FILE);
    // Unlike a rename, a link fails if the name exists. Some file systems have no links.
    if fs::hard_link(&complete, path).is_err() {
        check()?;
        fs::rename(&complete, path).with_context(name)?;
    }
    File::open(parent).and_then(|parent| parent.sync_all()).with_context(name)
}

/// Writes the snapshot's RDB file to `dump`, which must not exist. The file also carries the cluster's settings, users
/// and scripts for `hovercraft-node --restore`.
///
/// # Errors
///
/// The snapshot is corrupt, belongs to another service or has what is not `accepted`, or a file cannot be accessed. No
/// dump is left behind.
pub fn extract(snapshot: &Path, dump: &Path, accepted: Accepted) -> anyhow::Result<()> {
    let from = File::open(snapshot).with_context(|| snapshot.display().to_string())?;
    let fill = |to: &File| {
        let failed = || format!("cannot extract an RDB file from {}", snapshot.display());
        unpack(from, to.try_clone()?, true, accepted).with_context(failed)
    };
    create(dump, fill)
}

/// Writes a copy of `dump` whose setup ends with `commands`.
pub(crate) fn prepare(dump: &Path, prepared: &Path, commands: &[u8]) -> anyhow::Result<()> {
    let from = File::open(dump).with_context(|| dump.display().to_string())?;
    create(prepared, |to| {
        add_setup(from, commands, to).with_context(|| format!("cannot copy {}", dump.display()))
    })
}

/// Writes a file without keys whose setup is `commands`.
pub(crate) fn write_empty(path: &Path, commands: &[u8]) -> anyhow::Result<()> {
    const EMPTY: &[u8] = b"REDIS0009\xff";
    let dump = [EMPTY, &checksum::update(0, EMPTY).to_le_bytes()].concat();
    create(path, |to| {
        add_setup(&dump[..], commands, to).with_context(|| path.display().to_string())
    })
}

/// Extracts the RDB file without a setup, into a temporary file that has no name. Refuses an incomplete import.
pub(crate) fn stage(snapshot: impl Read + Send) -> anyhow::Result<File> {
    let parent = std::env::temp_dir();
    let advice = || format!("cannot stage it in {}, which TMPDIR selects", parent.display());
    let (directory, mut file) = temporary(&parent).with_context(advice)?;
    drop(directory);
    unpack(snapshot, file.try_clone()?, false, Accepted::default()).with_context(advice)?;
    file.rewind()?;
    Ok(file)
}
