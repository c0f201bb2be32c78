//! One request for `/log` to a source, and the frames of its response.

use core::net::SocketAddr;
use core::time::Duration;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;

use dataplane::udp::stable_source_towards;
use hovercraft::wire::{ClusterKeys, KeyCheck, MacKey};
use hovercraft_health::known_observers::KnownObserver;
use hovercraft_health::observer::Position;
use hovercraft_tls::Stream;
use raft_core::ids::Incarnation;

use super::Observer;
use crate::admin_client::auth::authorized;
use crate::admin_client::{AdminError, hex};
use crate::shipping::frames::{Frame, FrameReader};
use crate::shipping::known;

/// The size limit of a response's headers, and of the text of a refusal.
const TEXT_MAX: u64 = 8 << 10;

pub(super) struct Connection {
    pub(super) frames: FrameReader<BufReader<Stream>>,
    /// The content of the first frame.
    pub(super) position: Position,
}

impl Connection {
    /// Sends a request with these further query fields. `timeout` applies to each step, and to later reads.
    pub(super) fn open(
        observer: &Observer,
        address: SocketAddr,
        fields: &str,
        timeout: Duration,
    ) -> Result<Self, String> {
        let cluster_id = observer.state().bound_to;
        let target = format!(
            "/log?group={}&nonce={}{}{}{fields}",
            hex::digits(observer.plan.group.name.as_bytes()),
            hex::digits(&rand::random::<[u8; 16]>()),
            cluster_id.map_or_else(String::new, |id| format!("&cluster={id:016x}")),
            identity(observer, address),
        );
        let opened =
            authorized(address, timeout, observer.keys().as_ref(), &target, |key, headers| {
                let input = request(address, key, &target, headers, timeout)?;
                Ok((input, key.cloned().unwrap_or_else(|| ClusterKeys::NONE.first_mac())))
            });
        let (input, key) = opened.map_err(|error| match error {
            AdminError::Refused { status: 404, .. } => {
                "its release has no observers. Upgrade it".to_owned()
            }
            AdminError::Refused { text, .. } => text,
            AdminError::Silent(error) => describe(&error),
            other => other.to_string(),
        })?;
        let mut frames = FrameReader::new(input, key, &target);
        let Frame::Position(position) = frames.read().map_err(|error| describe(&error))? else {
            return Err("the stream does not start with a position".to_owned());
        };
        if cluster_id.is_some_and(|own| own != position.cluster_id) {
            return Err(format!("it is of another cluster, {:016x}", position.cluster_id)); // V2
        }
        Ok(Self { frames, position })
    }

    pub(super) fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.frames.get_mut().get_ref().socket().set_read_timeout(Some(timeout))
    }
}

/// The admin address that this observer reports to a source.
pub(super) fn own_address(observer: &Observer, source: SocketAddr) -> SocketAddr {
    let mut own = observer.options.address;
    // Observers on several hosts can have the same wildcard or loopback address.
    if own.ip().is_unspecified() || (own.ip().is_loopback() && !source.ip().is_loopback()) {
        own.set_ip(stable_source_towards(source).unwrap_or(own.ip()));
    }
    observer.options.advertise.unwrap_or(own)
}

/// The query field that tells a source this observer's identity, address and cluster keys.
fn identity(observer: &Observer, source: SocketAddr) -> String {
    let keys = observer.keys().unwrap_or(ClusterKeys::NONE);
    let check = |key| KeyCheck::of(key).to_string();
    let process = observer.plan.replica.incarnation;
    let ids = [observer.state().directory_id.unwrap_or(process), process].map(Incarnation::to_wire);
    let address = own_address(observer, source);
    let report = KnownObserver::new(address, ids, check(keys.first()), keys.second().map(check));
    format!("&report={}", String::from_iter(known::encode(&[report])))
}

pub(super) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}

/// The text of a stream's error.
pub(super) fn describe(error: &io::Error) -> String {
    match error.kind() {
        _ if is_timeout(error) => "timed out".to_owned(),
        ErrorKind::UnexpectedEof => "the connection was closed".to_owned(),
        _ => error.to_string(),
    }
}

/// Returns the body of a response with status 200.
fn request(
    address: SocketAddr,
    key: Option<&MacKey>,
    target: &str,
    headers: &[(&str, &str)],
    timeout: Duration,
) -> Result<BufReader<Stream>, AdminError> {
    let socket = TcpStream::connect_timeout(&address, timeout)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.set_write_timeout(Some(timeout))?;
    let mut stream = Stream::client(socket, key)?;
    let mut head = format!("POST {target} HTTP/1.1\r\nHost: {address}\r\n");
    headers.iter().for_each(|(name, value)| head.extend([name, ": ", value, "\r\n"]));
    stream.write_all((head + "\r\n").as_bytes())?;
    let (mut input, mut head) = (BufReader::with_capacity(256 << 10, stream), Vec::new());
    let mut limited = (&mut input).take(TEXT_MAX);
    while !head.ends_with(b"\r\n\r\n")
        && limited.read_until(b'\n', &mut head).map_err(AdminError::of_stream)? > 0
    {}
    if head.is_empty() {
        return Err(io::Error::from(ErrorKind::UnexpectedEof).into());
    }
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut response = httparse::Response::new(&mut headers);
    let is_complete = response.parse(&head).is_ok_and(|status| status.is_complete());
    match response.code.filter(|_| is_complete) {
        Some(200) => Ok(input),
        Some(status) => {
            let mut text = Vec::new();
            input.take(TEXT_MAX).read_to_end(&mut text)?;
            Err(AdminError::Refused {
                status,
                text: String::from_utf8_lossy(&text).trim().to_owned(),
            })
        }
        None => Err(AdminError::Strange("it is not HTTP/1.1. Use the admin address of a node")),
    }
}
