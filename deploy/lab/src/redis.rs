//! Clusters with the service `redis`: doors, a load of Redis clients, and the check of what those saw.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use redis_machine::resp::{self, Value};

use crate::ffi;
use crate::process::Identity;

pub(crate) mod check;
pub mod load;

/// What `service` says.
pub const SERVICE: &str = "redis";

/// The door's program.
pub const DOOR: &str = "hovercraft-redis";

/// No fault of a lab lasts so long.
const PATIENCE: Duration = Duration::from_secs(60);

/// A door on a free port of loopback; ends when it is dropped.
#[derive(Debug)]
pub struct Door {
    child: Child,
    /// Where it listens.
    pub address: SocketAddr,
}

impl Door {
    /// Starts one before the cluster of this file.
    ///
    /// # Errors
    ///
    /// It does not come to listen.
    pub fn start(program: &Path, config: &Path) -> anyhow::Result<Self> {
        let mut command = Command::new(program);
        command
            .args([
                "--listen",
                "127.0.0.1:0",
                "--timeout",
                &PATIENCE.as_secs().to_string(),
                "--config",
            ])
            .arg(config);
        ffi::prepare(command.stdout(Stdio::null()).stderr(Stdio::piped()), None, true);
        let child = command.spawn().with_context(|| {
            format!("cannot start {}; build it with `cargo build --release`", program.display())
        })?;
        let (mut door, mut line) = (Self { child, address: ([0; 4], 0).into() }, String::new());
        BufReader::new(door.child.stderr.as_mut().context("no output")?).read_line(&mut line)?;
        door.address = line
            .trim()
            .split_once("listening at ")
            .and_then(|(_, address)| address.parse().ok())
            .context(line)?;
        Ok(door)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Door {
    fn drop(&mut self) {
        let _ = Identity::of(self.pid()).and_then(|door| door.signal(libc::SIGTERM));
        let _ = self.child.wait();
    }
}

/// The `redis-server` of a node: its youngest, for one that a snapshot has replaced may not have ended yet.
///
/// # Errors
///
/// It has none.
pub fn server_of(node: Identity) -> anyhow::Result<Identity> {
    let is_child = |pid: &u32| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        status.contains(&format!("\nPPid:\t{}\n", node.pid))
            && !status.starts_with("Name:\thc-companion\n")
    };
    let all = std::fs::read_dir("/proc")?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let servers = all.filter(is_child).filter_map(|pid| Identity::of(pid).ok());
    servers.max_by_key(|server| server.start).context("a node has no server")
}

/// A client that waits for its replies.
#[derive(Debug)]
pub struct Client {
    pub(crate) socket: TcpStream,
    came: Vec<u8>,
}

impl Client {
    /// Connects.
    ///
    /// # Errors
    ///
    /// Nobody is there.
    pub fn to(address: SocketAddr) -> anyhow::Result<Self> {
        let socket =
            TcpStream::connect(address).with_context(|| format!("nobody is at {address}"))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        Ok(Self { socket, came: Vec::new() })
    }

    /// Sends a command.
    ///
    /// # Errors
    ///
    /// The connection is broken.
    pub fn send(&mut self, words: &[&str]) -> anyhow::Result<()> {
        let mut bytes = Vec::new();
        resp::put_strings(&mut bytes, words);
        Ok(self.socket.write_all(&bytes)?)
    }

    /// The next reply, and its bytes.
    ///
    /// # Errors
    ///
    /// The connection is broken, or the reply is an error.
    pub fn reply(&mut self) -> anyhow::Result<(Value, Vec<u8>)> {
        loop {
            let mut rest = &self.came[..];
            if let Some(value) = Value::take(&mut rest) {
                ensure!(
                    !value.is_error(),
                    "a client was told: {}",
                    String::from_utf8_lossy(value.bytes())
                );
                let len = self.came.len() - rest.len();
                return Ok((value, self.came.drain(..len).collect()));
            }
            let mut buffer = [0; 16 << 10];
            let len = self.socket.read(&mut buffer).context("a client gets no reply")?;
            ensure!(len > 0, "a client's connection was closed");
            self.came.extend_from_slice(&buffer[..len]);
        }
    }

    /// Both.
    ///
    /// # Errors
    ///
    /// As [`Self::reply`].
    pub fn ask(&mut self, words: &[&str]) -> anyhow::Result<Value> {
        self.send(words)?;
        Ok(self.reply()?.0)
    }
}
