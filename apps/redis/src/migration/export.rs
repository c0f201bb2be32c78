//! `SYNC` for `redis-cli --rdb`. A thread fetches a backup with `hovercraft-ctl`, and sends the RDB file in it.

use std::io::{self, BufWriter, Write};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use hovercraft_config::Cluster;
use redis_machine::resp;
use rustix::event::epoll;
use stdio::eprintln;

use super::backup::{self, Backups};
use crate::connection::Connection;
use crate::conversation::export::Export;
use crate::rdb;

/// A client that reads nothing for this long is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// The interval of the empty lines that keep the client waiting.
const KEEP_ALIVE: Duration = Duration::from_secs(1);

/// Serves one export at a time, because each one forks a server and needs temporary disk space.
#[derive(Debug)]
pub(crate) struct Exports {
    /// The running export holds a second reference.
    target: Arc<Target>,
}

#[derive(Debug)]
struct Target(Backups);

impl Exports {
    pub(crate) fn new(cluster: &Cluster, group: usize) -> Self {
        Self { target: Arc::new(Target(Backups::new(cluster, group))) }
    }

    /// Takes a connection that the event loop is done with. If it has asked for an RDB file, a thread sends one.
    pub(crate) fn adopt(&self, connection: Option<Connection>, epoll: &OwnedFd) {
        let is_waiting =
            |one: &Connection| one.conversation.export == Export::Requested && !one.is_deaf;
        let Some(Connection { socket, .. }) = connection.filter(is_waiting) else { return };
        // It is not registered if it waited for no event.
        let _ = epoll::delete(epoll, &socket);
        let Ok(mut client) = socket.into_blocking(WRITE_TIMEOUT) else { return };
        let target = (Arc::strong_count(&self.target) == 1).then(|| Arc::clone(&self.target));
        let work = move || {
            let made = target.as_ref().context("another export is running. Try again later");
            let made = made.and_then(|target| target.prepare(&mut client));
            let sent = match made {
                Ok(dump) => send(dump, target, &mut client),
                Err(error) => {
                    drop(target);
                    eprintln!("hovercraft-redis: cannot export an RDB file: {error:#}");
                    let mut reply = Vec::new();
                    resp::put_error(
                        &mut reply,
                        &format!("ERR cannot export an RDB file: {error:#}"),
                    );
                    client.write_all(&reply).and_then(|()| client.flush())
                }
            };
            if let Err(error) = sent {
                eprintln!("hovercraft-redis: the client of an export is gone: {error}");
            }
        };
        if let Err(error) = thread::Builder::new().name("hc-redis-export".to_owned()).spawn(work) {
            eprintln!("hovercraft-redis: cannot start an export: {error}");
        }
    }
}

impl Target {
    /// Fetches the RDB file, and keeps the client waiting meanwhile.
    fn prepare(&self, client: &mut impl Write) -> Result<std::fs::File> {
        thread::scope(|scope| {
            let (done, result) = mpsc::channel();
            thread::Builder::new().spawn_scoped(scope, move || done.send(self.fetch()))?;
            loop {
                client.flush()?;
                match result.recv_timeout(KEEP_ALIVE) {
                    Err(RecvTimeoutError::Timeout) => client.write_all(b"\n")?,
                    result => return result?,
                }
            }
        })
    }

    fn fetch(&self) -> Result<std::fs::File> {
        let mut ctl = self.0.spawn("-")?;
        let dump = ctl.stdout.take().context("no output").and_then(rdb::stage);
        let output = ctl.wait_with_output()?;
        // If the staging fails, the command ends at the closed pipe, without a message.
        if dump.is_ok() || !output.stderr.is_empty() {
            backup::check(&output)?;
        }
        dump
    }
}

fn send(
    mut dump: std::fs::File,
    target: Option<Arc<Target>>,
    client: &mut impl Write,
) -> io::Result<()> {
    let mut client = BufWriter::with_capacity(256 << 10, client);
    write!(client, "${}\r\n", dump.metadata()?.len())?;
    io::copy(&mut dump, &mut client)?;
    // The client may ask for the next export as soon as it has the last byte.
    drop((dump, target));
    client.flush()
}
