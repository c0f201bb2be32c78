//! An authenticated connection between a coordinator and an agent. It is not encrypted.
//!
//! ```text
//! agent:        greeting, nonce
//! coordinator:  nonce, HMAC(key, "coordinator", both nonces)
//! agent:        HMAC(key, "agent", both nonces), or zeros if the key is wrong
//! both, then:   length (4 bytes), JSON, HMAC(connection key, direction, number of the message, JSON)
//! ```
//!
//! The connection key is HMAC(key, "connection", both nonces). A recorded message is therefore invalid on another
//! connection, at another position and in the other direction. A message without JSON is a heartbeat.

use core::time::Duration;
use std::io::{self, BufReader, ErrorKind, Read, Write as _};
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, anyhow, ensure};
use hmac::{Hmac, KeyInit as _, Mac as _};
use hovercraft_config::KeyFile;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::Sha256;

/// Names the protocol and its version.
const GREETING: &[u8; 16] = b"lancet agent 1\r\n";

/// A peer is dead after this time without a byte. A handshake may take as long.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(10);

const HEARTBEAT: Duration = Duration::from_secs(1);

/// The longest message. A day of recorded writes takes about a quarter of it.
const MESSAGE_MAX: u32 = 1 << 30;

pub(super) type Secret = [u8; 32];

/// Who sends a message.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Side {
    Coordinator = 1,
    Agent = 2,
}

/// The sending half. It sends heartbeats until it is dropped.
pub(super) struct Writer(Arc<Mutex<(TcpStream, Direction)>>);

pub(super) struct Reader(BufReader<TcpStream>, Direction);

/// The state of one direction.
struct Direction {
    key: Secret,
    sender: Side,
    count: u64,
}

/// Reads the file of `--key-file`.
pub(super) fn load_keys(path: &Path) -> anyhow::Result<KeyFile> {
    let file = path.display();
    let keys = KeyFile::load(path).map_err(|error| match error {
        hovercraft_config::KeyError::Unreadable(error) if error.kind() == ErrorKind::NotFound => {
            anyhow!(
                "--key-file {file}: no such file. Create it with `(umask 077; openssl rand -hex 32 > FILE)`, and copy \
                 it to all agents"
            )
        }
        error => anyhow!("--key-file {file}: {error}"),
    })?;
    if keys.keys().accepts_none() {
        return Err(anyhow!(
            "--key-file {file}: it has the line `none`. Use a file with only a key"
        ));
    }
    Ok(keys)
}

/// The coordinator's handshake. Returns the connection key and the round-trip time.
pub(super) fn introduce(
    mut stream: &TcpStream,
    keys: &KeyFile,
) -> anyhow::Result<(Secret, Duration)> {
    let (key, deadline) = (keys.first.bytes(), Instant::now() + SILENCE_MAX);
    stream.set_nodelay(true)?;
    let greeting: [u8; 16] = read_before(stream, deadline).context("no greeting from an agent")?;
    ensure!(greeting == *GREETING, "this is not an agent, or one of an incompatible version");
    let nonces = [read_before(stream, deadline)?, rand::random()];
    let sent_at = Instant::now();
    stream.write_all([nonces[1], finish(derive(key, "coordinator", &nonces))].as_flattened())?;
    let proof: Secret = read_before(stream, deadline)?;
    ensure!(
        derive(key, "agent", &nonces).verify_slice(&proof).is_ok(),
        "the agent has another key. Give it the same --key-file"
    );
    Ok((finish(derive(key, "connection", &nonces)), sent_at.elapsed()))
}

/// The agent's handshake. It accepts either key of the file, and returns the connection key.
pub(super) fn admit(mut stream: &TcpStream, keys: &KeyFile) -> anyhow::Result<Secret> {
    let (nonce, deadline): (Secret, _) = (rand::random(), Instant::now() + SILENCE_MAX);
    stream.set_nodelay(true)?;
    stream.write_all(&[GREETING.as_slice(), &nonce].concat())?;
    let nonces = [nonce, read_before(stream, deadline)?];
    let proof: Secret = read_before(stream, deadline)?;
    let mut keys = [&keys.first].into_iter().chain(&keys.second).map(|key| key.bytes());
    let key = keys.find(|key| derive(key, "coordinator", &nonces).verify_slice(&proof).is_ok());
    stream.write_all(&key.map(|key| finish(derive(key, "agent", &nonces))).unwrap_or_default())?;
    Ok(finish(derive(key.context("wrong key")?, "connection", &nonces)))
}

/// Starts the exchange of messages after a handshake.
pub(super) fn open(stream: TcpStream, key: Secret, side: Side) -> io::Result<(Writer, Reader)> {
    stream.set_read_timeout(Some(SILENCE_MAX))?;
    stream.set_write_timeout(Some(SILENCE_MAX))?;
    let peer = if side == Side::Agent { Side::Coordinator } else { Side::Agent };
    let direction = |sender| Direction { key, sender, count: 0 };
    let writer = Writer(Arc::new(Mutex::new((stream.try_clone()?, direction(side)))));
    let weak = Arc::downgrade(&writer.0);
    thread::Builder::new().spawn(move || {
        while weak.upgrade().is_some_and(|shared| Writer(shared).send_bytes(&[]).is_ok()) {
            thread::sleep(HEARTBEAT);
        }
    })?;
    Ok((writer, Reader(BufReader::new(stream), direction(peer))))
}

impl Writer {
    pub(super) fn send(&self, message: &impl Serialize) -> io::Result<()> {
        self.send_bytes(&serde_json::to_vec(message)?).map_err(explained)
    }

    /// Tells the peer that no more messages follow.
    pub(super) fn close(&self) {
        let _ = self.0.lock().unwrap_or_else(PoisonError::into_inner).0.shutdown(Shutdown::Write);
    }

    fn send_bytes(&self, json: &[u8]) -> io::Result<()> {
        let len = u32::try_from(json.len()).ok().filter(|&len| len <= MESSAGE_MAX);
        let len = len.ok_or_else(|| io::Error::other("a message is too long"))?;
        let (stream, direction) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        stream.write_all(&[&len.to_be_bytes(), json, &finish(direction.next(json))].concat())
    }
}

impl Reader {
    /// The next message that is not a heartbeat.
    pub(super) fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        loop {
            let json = self.receive_bytes().map_err(explained)?;
            if !json.is_empty() {
                return Ok(serde_json::from_slice(&json)?);
            }
        }
    }

    fn receive_bytes(&mut self) -> io::Result<Vec<u8>> {
        let forged = || io::Error::other("a message was altered on its way");
        let (mut len, mut json, mut mac) = ([0; 4], Vec::new(), Secret::default());
        self.0.read_exact(&mut len)?;
        let len = Some(u32::from_be_bytes(len)).filter(|&len| len <= MESSAGE_MAX);
        (&mut self.0).take(len.ok_or_else(forged)?.into()).read_to_end(&mut json)?;
        self.0.read_exact(&mut mac)?;
        self.1.next(&json).verify_slice(&mac).map_err(|_| forged())?;
        Ok(json)
    }
}

impl Direction {
    /// The MAC of the next message.
    fn next(&mut self, json: &[u8]) -> Hmac<Sha256> {
        self.count += 1;
        let position = keyed(&self.key).chain_update([self.sender as u8]);
        position.chain_update(self.count.to_be_bytes()).chain_update(json)
    }
}

#[allow(clippy::expect_used, reason = "HMAC takes keys of any length")]
fn keyed(key: &Secret) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("any length is valid")
}

fn derive(key: &Secret, purpose: &str, nonces: &[Secret; 2]) -> Hmac<Sha256> {
    keyed(key).chain_update(GREETING).chain_update(nonces.as_flattened()).chain_update(purpose)
}

fn finish(mac: Hmac<Sha256>) -> Secret {
    mac.finalize().into_bytes().into()
}

/// Reads with a deadline for all bytes, so that a slow peer cannot hold a connection.
fn read_before<const N: usize>(mut stream: &TcpStream, deadline: Instant) -> io::Result<[u8; N]> {
    let (mut bytes, mut filled) = ([0; N], 0);
    while filled < N {
        let left = deadline.saturating_duration_since(Instant::now());
        stream.set_read_timeout(Some(left.max(Duration::from_micros(1))))?;
        match stream.read(&mut bytes[filled..]) {
            Ok(0) => return Err(explained(ErrorKind::UnexpectedEof.into())),
            Ok(read) => filled += read,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(explained(error)),
        }
    }
    Ok(bytes)
}

fn explained(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => {
            io::Error::new(ErrorKind::TimedOut, format!("no response for {SILENCE_MAX:?}"))
        }
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
            io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed")
        }
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use hovercraft_config::ClusterKey;

    use super::*;

    fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (near, listener.accept().unwrap().0)
    }

    fn keys(first: u8, second: Option<u8>) -> KeyFile {
        let key = |byte| ClusterKey::new([byte; 32]);
        KeyFile { first: key(first), second: second.map(key) }
    }

    fn handshake(coordinator: &KeyFile, agent: &KeyFile) -> [Option<Secret>; 2] {
        let (near, far) = pair();
        thread::scope(|scope| {
            let admitted = scope.spawn(|| admit(&far, agent).ok());
            [introduce(&near, coordinator).ok().map(|it| it.0), admitted.join().unwrap()]
        })
    }

    #[test]
    fn a1_only_equal_keys_give_a_connection_key_and_it_is_new_each_time() {
        let [ours, theirs] = handshake(&keys(1, None), &keys(1, None));
        assert!(ours.is_some() && ours == theirs);
        let [again, theirs] = handshake(&keys(1, None), &keys(2, Some(1)));
        assert!(again.is_some() && again == theirs && again != ours);
        assert_eq!(handshake(&keys(1, None), &keys(2, Some(3))), [None, None]);
    }

    #[test]
    fn a1_a_message_is_valid_only_once_unaltered_and_in_its_direction() {
        let frame = |key, sender, json: &[u8]| {
            let mac = finish(Direction { key: [key; 32], sender, count: 0 }.next(b"7"));
            [&[0, 0, 0, 1], json, &mac].concat()
        };
        let accepted = |bytes: &[u8]| {
            let (mut near, far) = pair();
            near.write_all(bytes).unwrap();
            near.shutdown(Shutdown::Write).unwrap();
            let (_writer, mut reader) = open(far, [1; 32], Side::Agent).unwrap();
            core::iter::from_fn(|| reader.receive::<u8>().ok()).count()
        };
        assert_eq!(accepted(&frame(1, Side::Coordinator, b"7").repeat(2)), 1);
        assert_eq!(accepted(&frame(1, Side::Coordinator, b"8")), 0);
        assert_eq!(accepted(&frame(1, Side::Agent, b"7")), 0);
        assert_eq!(accepted(&frame(2, Side::Coordinator, b"7")), 0);
        assert_eq!(accepted(&[0xff; 64]), 0);
    }
}
