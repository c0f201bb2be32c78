//! `lancet agent`: authenticates coordinators, and starts a worker process for one at a time (A4).

use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Condvar, Mutex, PoisonError};
use std::{env, thread};

use anyhow::{Context as _, bail, ensure};
use clap::Parser;
use hovercraft_config::KeyFile;
use stdio::eprintln;

use super::link::{self, Secret, Side};
use super::message::{Event, Order};
use super::worker;
use crate::cli::{SESSIONS_MAX, THREADS_MAX};

/// Passes the connection key to a worker process, whose standard input is the connection.
const WORKER_KEY: &str = "LANCET_WORKER_KEY";

/// Further connections are closed at once.
const CONNECTIONS_MAX: usize = 64;

/// How long a coordinator waits for the worker of the previous one to exit.
const HANDOVER: Duration = Duration::from_secs(5);

/// Waits for a coordinator (`lancet --agent`), and sends the load that it asks for.
///
/// The agent serves one coordinator after another, until it is terminated. Anyone who has the key can make it send load
/// to any address.
#[derive(Clone, Debug, Parser)]
#[command(
    name = "agent",
    override_usage = "lancet [--xdp NIC -- | --dpdk EAL… -- | --rdma DEVICE --]\n              \
                      agent --listen <ADDRESS:PORT> --key-file <FILE> [OPTIONS]"
)]
pub(crate) struct AgentArguments {
    /// The address on which coordinators connect, such as 10.0.0.7:7700.
    #[arg(long, value_name = "ADDRESS:PORT")]
    listen: SocketAddr,
    /// The key that a coordinator must have: 64 hex digits, in a file that other users cannot read.
    #[arg(long, value_name = "FILE")]
    key_file: PathBuf,
    /// Number of sending threads. Default: the coordinator's --threads, or 1 with --dpdk, --xdp and --rdma.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=i64::from(THREADS_MAX)))]
    pub(super) threads: Option<u32>,
    /// Number of sessions or connections. Default: the coordinator's --sessions, or 1 with --dpdk, --xdp and --rdma.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(SESSIONS_MAX)))]
    pub(super) sessions: Option<u32>,
    /// Source address of the load. Default: the local address that routes to the servers.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) from: Option<IpAddr>,
    /// DPDK: the Ethernet port, as a number or a device name.
    #[arg(long, value_name = "PORT", default_value = "0")]
    pub(super) port: String,
    #[command(flatten)]
    pub(crate) subnet: crate::dpdk::Subnet,
    #[arg(skip)]
    pub(crate) dpdk: Option<Vec<String>>,
    #[arg(skip)]
    pub(crate) xdp: Option<String>,
    #[arg(skip)]
    pub(crate) rdma: Option<String>,
}

/// The coordinator that is being served.
#[derive(Default)]
struct Current(Mutex<Option<SocketAddr>>, Condvar);

/// Runs the agent. In a worker process, serves its coordinator.
pub(crate) fn run(arguments: &AgentArguments) -> anyhow::Result<u8> {
    if let Ok(key) = env::var(WORKER_KEY) {
        return worker::run(arguments, serde_json::from_str(&key).context(WORKER_KEY)?);
    }
    ensure!(
        arguments.dpdk.is_none() || arguments.from.is_some(),
        "--dpdk needs a source address: give --from with an address that no other host uses"
    );
    let keys = link::load_keys(&arguments.key_file)?;
    let listen = arguments.listen;
    let listener = TcpListener::bind(listen).with_context(|| format!("--listen {listen}"))?;
    eprintln!("lancet agent: listening on {}", listener.local_addr()?);
    let (current, connections) = (Current::default(), AtomicUsize::new(0));
    thread::scope(|scope| {
        loop {
            let Ok((stream, peer)) = listener.accept() else {
                // The process may be out of file descriptors until a connection ends.
                thread::sleep(Duration::from_millis(10));
                continue;
            };
            if connections.load(Relaxed) >= CONNECTIONS_MAX {
                continue;
            }
            connections.fetch_add(1, Relaxed);
            let (keys, current, connections) = (&keys, &current, &connections);
            scope.spawn(move || {
                match serve(stream, peer, keys, current) {
                    Ok(()) => eprintln!("lancet agent: {peer}: finished"),
                    Err(error) => eprintln!("lancet agent: {peer}: {error:#}"),
                }
                connections.fetch_sub(1, Relaxed);
            });
        }
    })
}

fn serve(
    stream: TcpStream,
    peer: SocketAddr,
    keys: &KeyFile,
    current: &Current,
) -> anyhow::Result<()> {
    let key = link::admit(&stream, keys).context("refused")?;
    if let Err(other) = current.claim(peer) {
        let reason = format!("the agent is busy with the coordinator at {other}");
        let (writer, mut reader) = link::open(stream, key, Side::Agent)?;
        writer.send(&Event::Failed(reason.clone()))?;
        // Closing with unread bytes would reset the connection, and could discard the message.
        while reader.receive::<Order>().is_ok() {}
        bail!(reason);
    }
    eprintln!("lancet agent: {peer}: connected");
    let result = run_worker(stream, key);
    current.release();
    result
}

fn run_worker(stream: TcpStream, key: Secret) -> anyhow::Result<()> {
    let mut command = Command::new(env::current_exe()?);
    command.args(env::args_os().skip(1)).env(WORKER_KEY, serde_json::to_string(&key)?);
    let status = command.stdin(OwnedFd::from(stream)).status();
    let status =
        status.context("cannot start a worker. Restart the agent if its program was replaced")?;
    ensure!(status.success(), "the worker failed ({status})");
    Ok(())
}

impl Current {
    /// Fails with the address of the other coordinator if the agent stays busy.
    fn claim(&self, peer: SocketAddr) -> Result<(), SocketAddr> {
        let guard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.1.wait_timeout_while(guard, HANDOVER, |current| current.is_some());
        let (mut current, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if let Some(other) = *current {
            return Err(other);
        }
        *current = Some(peer);
        Ok(())
    }

    fn release(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.1.notify_one();
    }
}
