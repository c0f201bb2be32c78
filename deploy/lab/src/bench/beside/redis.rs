//! Runs Redis or Valkey with a primary and two replicas, either without persistence or with every write synced.

use std::net::SocketAddrV4;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use super::{Members, reserve_address};
use crate::redis::Client;

/// A slower acknowledgement means that a replica is not ready yet.
const AT_ONCE: Duration = Duration::from_millis(100);

pub(super) fn start(
    members: &mut Members,
    program: &Path,
    replicas: usize,
) -> anyhow::Result<SocketAddrV4> {
    let addresses = Vec::from_iter((0..=replicas).map(|_| reserve_address()));
    let leader = addresses[0];
    for own in &addresses {
        let mut command = Command::new(program);
        command.args(["--bind", "127.0.0.1", "--port", &own.port().to_string()]);
        command.args(["--save", "", "--daemonize", "no", "--appendfsync", "always"]);
        command.args(["--appendonly", if members.synced { "yes" } else { "no" }]);
        let folder = members.directory.join(own.port().to_string());
        std::fs::create_dir(&folder)?;
        command.args(["--repl-diskless-sync-delay", "0", "--dir"]).arg(folder);
        if *own != leader {
            command.args(["--replicaof", &format!("127.0.0.1 {}", leader.port())]);
        }
        members.spawn(&mut command, &format!("{}.log", own.port()))?;
    }
    members.until(|| Ok(follow(leader, replicas)?.then_some(leader)))
}

/// Whether both replicas acknowledge three writes promptly.
fn follow(leader: SocketAddrV4, replicas: usize) -> anyhow::Result<bool> {
    let (began, mut client) = (Instant::now(), Client::to(leader.into())?);
    for _ in 0..3 {
        client.ask(&["set", "ready", "1"])?;
        let acknowledged = client.ask(&["wait", &replicas.to_string(), "1000"])?;
        if acknowledged.bytes() != replicas.to_string().as_bytes() {
            return Ok(false);
        }
    }
    Ok(began.elapsed() < AT_ONCE)
}
