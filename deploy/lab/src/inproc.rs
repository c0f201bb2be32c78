//! `--wire inproc`: one thread of one process steps all nodes and the client in turn, on DPDK ports.
//!
//! ```text
//!   node 1 ── port ─┐
//!   node 2 ── port ─┼─ a wire that copies     one round: both halves of each node, the wire, the client
//!   client ── port ─┘
//! ```
//!
//! Other processes cannot reach these ports, so `lancet`'s load also runs inside, on a queue that steps the nodes
//! (`client.rs`). Admin addresses (on loopback), evidence and verdict work as with separate processes. The lab starts
//! `hovercraft-lab step-nodes DIRECTORY`, sends it commands (`Order`) over a socket in that directory, and reads the
//! load's progress from its standard output.
//!
//! Invariants:
//! 1. One thread at a time owns and steps all nodes (`world.rs`). It is the load's thread during a load, and an idle
//!    thread otherwise.
//! 2. A killed node is never stepped again. Its memory, port and admin address are gone before the command returns. As
//!    with `kill -9`, peers are not notified, and frames that it had not yet sent are lost.
//! 3. A broken invariant in any node aborts the process, and with it the cluster.

#[cfg(feature = "dpdk")]
mod client;
#[cfg(feature = "dpdk")]
mod serve;
#[cfg(feature = "dpdk")]
mod world;

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use serde::{Deserialize, Serialize};

#[cfg(feature = "dpdk")]
pub use serve::run;

/// The subcommand that runs the nodes' process.
pub const STEP_NODES: &str = "step-nodes";

/// The command socket in the lab's directory.
pub(crate) const SOCKET: &str = "inproc.sock";

/// The log file in the lab's directory.
pub(crate) const LOG: &str = "inproc.log";

/// The timeout of a command.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A command for the process. Command and reply are one line of JSON each. An `ended` event follows a load's output.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) enum Order {
    /// List the running nodes.
    Living,
    /// Kill this node, and list the running nodes.
    Kill(u8),
    /// Start a load with these `lancet` arguments.
    Load(Vec<String>),
}

/// The running nodes, or the reason why the command failed.
type Answer = Result<Vec<u8>, String>;

/// Sends a command to the process of the lab in `directory`. Returns the nodes that are running afterwards.
///
/// # Errors
///
/// If the process does not answer in time, or rejects the command.
pub(crate) fn tell(directory: &Path, order: &Order) -> anyhow::Result<Vec<u8>> {
    let answer = exchange(directory, order).context("the nodes' process does not answer")?;
    answer.map_err(|why| anyhow!(why))
}

fn exchange(directory: &Path, order: &Order) -> anyhow::Result<Answer> {
    let mut stream = UnixStream::connect(directory.join(SOCKET))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let mut line = serde_json::to_vec(order)?;
    line.push(b'\n');
    stream.write_all(&line)?;
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer)?;
    Ok(serde_json::from_str(&answer)?)
}

/// Replaces `run` in a build without DPDK.
///
/// # Errors
///
/// Always. The error explains how to build with DPDK.
#[cfg(not(feature = "dpdk"))]
pub fn not_built() -> anyhow::Result<()> {
    anyhow::bail!(
        "--wire inproc: this program was built without DPDK: build it with `--features hovercraft-lab/dpdk` (on Debian first \
         `apt-get install dpdk libdpdk-dev libclang-dev clang`), or choose another wire"
    )
}
