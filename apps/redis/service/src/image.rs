//! Snapshots. They are read from a fork of the server, and unpacked into a directory for a new server.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::{env, panic};

use r2p2::service::Snapshot;
use redis_machine::extension::{self, SERVER_RECORD_MAX};
use redis_machine::setup::{self, Front};
use redis_machine::wire::{DIGEST, FORK, MAGIC, RDB_FILE, SAVE, STATE_FILE};
use tracing::error;

use crate::folder::Folder;
use crate::server::Server;

const APPEND_ONLY: &str = "the file is an append-only file (AOF) or is truncated. Load an AOF into a standalone \
                           server with `appendonly yes`, run SAVE there, and use its dump.rdb";

/// Whether these first bytes are those of an RDB file.
#[must_use]
pub fn is_rdb(front: &[u8]) -> bool {
    front.starts_with(b"REDIS") || front.starts_with(b"VALKEY")
}

/// The state at the time of a `fork`. The child starts its work at the first read.
pub(crate) struct Image {
    copy: io::Result<(UnixStream, Folder)>,
    wanted: u8,
    /// Remaining bytes, once known.
    left: Option<u64>,
}

impl Image {
    pub(crate) fn of(server: &mut Server) -> Self {
        let copy = Folder::new().and_then(|folder| {
            let listener = UnixListener::bind(folder.socket())?;
            server.ask(FORK, folder.path().as_os_str().as_bytes())?;
            Ok((listener.accept()?.0, folder))
        });
        Self { copy, wanted: SAVE, left: None }
    }

    fn next(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (copy, _) = self.copy.as_mut().map_err(|error| io::Error::other(error.to_string()))?;
        let left = match self.left {
            Some(left) => left,
            None => {
                copy.write_all(&[self.wanted])?;
                let mut head = [0; 9];
                copy.read_exact(&mut head)?;
                let [0, len @ ..] = head else {
                    return Err(io::Error::other(io::read_to_string(copy)?));
                };
                u64::from_be_bytes(len)
            }
        };
        let len = buffer.len().min(left.try_into().unwrap_or(usize::MAX));
        copy.read_exact(&mut buffer[..len])?;
        self.left = Some(left - len as u64);
        Ok(len)
    }
}

impl Snapshot for Image {
    /// `read` cannot return an error, and a truncated snapshot must not appear complete (R3). A failure is therefore
    /// logged, and unwinds the calling thread with the [`io::Error`] as its payload. This is not a bug, so it prints no
    /// panic message.
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        self.next(buffer).unwrap_or_else(|error| {
            let what = if self.wanted == DIGEST { "digest" } else { "snapshot" };
            let message = format!(
                "the Redis {what} failed: {error}. It needs memory for a fork of the server, and space in {}; \
                free some, or set TMPDIR to another directory",
                env::temp_dir().display()
            );
            error!("{message}");
            panic::resume_unwind(Box::new(io::Error::new(error.kind(), message)))
        })
    }

    fn only_compared(&mut self) {
        self.wanted = DIGEST;
    }
}

struct Counted<'a>(&'a mut dyn Snapshot, &'a mut u64);

impl Read for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.0.read(buffer);
        *self.1 += len as u64;
        Ok(len)
    }
}

/// Unpacks a snapshot or a bare RDB file into a directory. `None` if the input is neither. `offset` counts the bytes
/// read.
pub(crate) fn unpack(snapshot: &mut dyn Snapshot, offset: &mut u64) -> io::Result<Option<Folder>> {
    let mut source = BufReader::with_capacity(256 << 10, Counted(snapshot, offset));
    let eight = |source: &mut dyn Read| {
        let mut bytes = [0; 8];
        source.read_exact(&mut bytes).map_or([0; 8], |()| bytes)
    };
    let (folder, mut front) = (Folder::new()?, eight(&mut source));
    if front == MAGIC {
        let len = u64::from_be_bytes(eight(&mut source));
        io::copy(
            &mut source.by_ref().take(len),
            &mut File::create(folder.path().join(STATE_FILE))?,
        )?;
        front = eight(&mut source);
    }
    if !is_rdb(&front) {
        return Ok(None);
    }
    let path = folder.path().join(RDB_FILE);
    let mut file = File::options().read(true).write(true).create_new(true).open(path)?;
    file.write_all(&front)?;
    io::copy(&mut source, &mut file)?;
    if ends_with_command(&mut file) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, APPEND_ONLY));
    }
    Ok(Some(folder))
}

/// Unpacks a snapshot of this service, and makes it record the server `name`.
pub(crate) fn unpack_as(snapshot: &mut dyn Snapshot, name: &str) -> io::Result<Folder> {
    let folder = unpack(snapshot, &mut 0)?.ok_or(io::ErrorKind::InvalidData)?;
    let path = folder.path().join(STATE_FILE);
    let mut state = fs::read(&path)?;
    setup::replace_recorded_server(&mut state, name);
    fs::write(path, state).map(|()| folder)
}

/// Like [`unpack_as`], with the current state of a server.
pub(crate) fn unpack_for(server: &mut Server, name: &str) -> io::Result<Folder> {
    let mut image = Image::of(server);
    panic::catch_unwind(AssertUnwindSafe(|| unpack_as(&mut image, name))).unwrap_or_else(
        |payload| {
            Err(payload.downcast().map_or_else(|other| panic::resume_unwind(other), |error| *error))
        },
    )
}

/// An RDB file ends with 0xFF and a checksum. A server would silently ignore the commands after an AOF's preamble.
fn ends_with_command(file: &mut File) -> bool {
    let mut end = [0; 9];
    file.seek(SeekFrom::End(-9)).and_then(|_| file.read_exact(&mut end)).is_ok()
        && end[0] != 0xFF
        && end.ends_with(b"\r\n")
}

/// The server flavour and version that an unpacked snapshot records, if any.
pub(crate) fn recorded_server(folder: &Folder) -> io::Result<Option<String>> {
    let mut file = match File::open(folder.path().join(STATE_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let (len, mut end) = (file.metadata()?.len(), Vec::new());
    file.seek(SeekFrom::Start(len.saturating_sub(SERVER_RECORD_MAX as u64)))?;
    file.read_to_end(&mut end)?;
    Ok(extension::recorded_server(&end).map(|name| String::from_utf8_lossy(name).into_owned()))
}

/// The commands that set the settings of the unpacked snapshot or RDB file in a server's directory, if any.
pub(crate) fn setup(directory: &Path) -> io::Result<Vec<u8>> {
    let (state, dump) = (directory.join(STATE_FILE), directory.join(RDB_FILE));
    if state.exists() {
        // The server reports a corrupt state.
        Ok(setup::settings_of_state(&fs::read(state)?).unwrap_or_default())
    } else if dump.exists() {
        Ok(Front::read(&mut File::open(dump)?)?.setup().to_vec())
    } else {
        Ok(Vec::new())
    }
}
