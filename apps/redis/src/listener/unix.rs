//! The Unix socket and its file.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use socket2::{Domain, SockAddr, Socket, Type};

/// A proxy that was just killed may hold its socket for a moment.
const PREDECESSOR_WAIT: Duration = Duration::from_secs(1);

/// Dropping this removes the file, unless another process has replaced it.
#[derive(Debug)]
pub(super) struct UnixSocket {
    listener: UnixListener,
    path: PathBuf,
    /// The file's device and inode.
    identity: (u64, u64),
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|file| (file.dev(), file.ino()))
}

fn new_socket() -> io::Result<Socket> {
    Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)
}

/// Removes a socket file that no process listens on.
fn remove_stale(path: &Path, address: &SockAddr) -> anyhow::Result<()> {
    let began = Instant::now();
    while let Ok(file) = fs::symlink_metadata(path) {
        ensure!(file.file_type().is_socket(), "it exists and is not a socket. Choose another path");
        match new_socket()?.connect(address).map_err(|error| (error.kind(), error)) {
            Err((ErrorKind::ConnectionRefused, _)) => {
                return fs::remove_file(path).context("cannot remove the stale socket file");
            }
            Err((ErrorKind::NotFound, _)) => break,
            Ok(()) | Err((ErrorKind::WouldBlock, _)) => ensure!(
                began.elapsed() < PREDECESSOR_WAIT,
                "another process listens there. Stop it, or choose another path"
            ),
            Err((_, error)) => bail!("cannot tell whether it is in use: {error}. Remove it if not"),
        }
        thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

impl UnixSocket {
    pub(super) fn open(path: &Path, mode: u32) -> anyhow::Result<Self> {
        Self::bind(path, mode).with_context(|| format!("--unix-socket {}", path.display()))
    }

    fn bind(path: &Path, mode: u32) -> anyhow::Result<Self> {
        let address = SockAddr::unix(path)
            .map_err(|_| anyhow!("a socket's path has at most 107 bytes. Choose a shorter one"))?;
        remove_stale(path, &address)?;
        let socket = new_socket()?;
        socket.bind(&address).context("its directory must exist and be writable")?;
        // No client can connect before `listen`, so none gets in under the initial permissions.
        fs::set_permissions(path, Permissions::from_mode(mode))?;
        socket.listen(4_096)?;
        Ok(Self { listener: socket.into(), path: path.to_owned(), identity: identity(path)? })
    }

    pub(super) fn accept(&self, mut take: impl FnMut(UnixStream)) -> io::Result<()> {
        loop {
            match self.listener.accept() {
                Ok((socket, _)) if socket.set_nonblocking(true).is_ok() => take(socket),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }
}

impl AsFd for UnixSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.listener.as_fd()
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        if identity(&self.path).is_ok_and(|found| found == self.identity) {
            let _ = fs::remove_file(&self.path);
        }
    }
}
