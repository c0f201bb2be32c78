//! Runs Redis or Valkey with a primary and two replicas, either without persistence or with every write synced.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddrV4, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::bail;

use super::client::Speak;
use super::{Members, free};

/// A slower acknowledgement means that a replica is not ready yet.
const AT_ONCE: Duration = Duration::from_millis(100);

pub(super) fn start(
    members: &mut Members,
    program: &Path,
    replicas: usize,
) -> anyhow::Result<SocketAddrV4> {
    let addresses = free(1 + replicas)?;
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
    let began = Instant::now();
    let mut stream = TcpStream::connect(leader)?;
    stream.set_read_timeout(Some(Duration::from_secs(3)))?;
    for _ in 0..3 {
        stream.write_all(format!("SET ready 1\r\nWAIT {replicas} 1000\r\n").as_bytes())?;
        let (mut said, mut piece) = (Vec::new(), [0; 64]);
        while said.iter().filter(|&&byte| byte == b'\n').count() < 2 {
            match stream.read(&mut piece)? {
                0 => return Ok(false),
                count => said.extend_from_slice(&piece[..count]),
            }
        }
        if said != format!("+OK\r\n:{replicas}\r\n").as_bytes() {
            return Ok(false);
        }
    }
    Ok(began.elapsed() < AT_ONCE)
}

/// One connection with one write in flight: `SET`, then `WAIT` for a replica.
#[derive(Debug, Default)]
pub(super) struct Commands {
    began: Duration,
}

impl Speak for Commands {
    fn write(&mut self, now: Duration, key: &[u8], value: &[u8], out: &mut Vec<u8>) {
        self.began = now;
        command(out, &[b"SET", key, value]);
        command(out, &[b"WAIT", b"1", b"5000"]);
    }

    fn take(
        &mut self,
        came: &[u8],
        _out: &mut Vec<u8>,
        ended: &mut Vec<(Duration, bool)>,
    ) -> anyhow::Result<usize> {
        let mut lines =
            came.split_inclusive(|&byte| byte == b'\n').filter(|line| line.ends_with(b"\n"));
        let (Some(set), Some(wait)) = (lines.next(), lines.next()) else { return Ok(0) };
        if let Some(line) = [set, wait].into_iter().find(|line| line.starts_with(b"-")) {
            bail!("Redis replied with an error:  {}", String::from_utf8_lossy(line).trim());
        }
        ended.push((self.began, wait.starts_with(b":") && !wait.starts_with(b":0")));
        Ok(set.len() + wait.len())
    }
}

/// Encodes a command in RESP.
fn command(out: &mut Vec<u8>, words: &[&[u8]]) {
    out.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
    for word in words {
        out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_ends_when_a_replica_has_it() {
        let (mut one, mut out, mut ended) = (Commands::default(), Vec::new(), Vec::new());
        let began = Duration::from_micros(5);
        one.write(began, b"k", b"vv", &mut out);
        let whole = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\nvv\r\n*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$4\r\n5000\r\n";
        assert_eq!(String::from_utf8_lossy(&out), whole);
        for part in [b"+OK\r\n".as_slice(), b"+OK\r\n:2\r"] {
            assert_eq!(one.take(part, &mut out, &mut ended).unwrap(), 0);
        }
        for answer in [b"+OK\r\n:2\r\n", b"+OK\r\n:0\r\n"] {
            assert_eq!(one.take(answer, &mut out, &mut ended).unwrap(), answer.len());
        }
        assert_eq!(ended, [(began, true), (began, false)]);
        assert!(one.take(b"-ERR no\r\n:0\r\n", &mut out, &mut ended).is_err());
    }
}
