//! One non-blocking connection to a node's gateway: the HTTP upgrade, and then frames.

use core::mem::MaybeUninit;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use std::io::{self, Read as _, Write as _};
use std::time::Instant;

use hovercraft_streams::frame::{Channel, Frame, Role};
use hovercraft_streams::wire::{End, RECORD_FRAME_MAX, Record, UPGRADE, UPGRADED};
use hovercraft_tls::{Refusal, Stream};
use hovercraft_types::keys::MacKey;
use socket2::{Domain, Socket, Type};

/// The most bytes that one call reads.
const READ_LEN: usize = 64 << 10;

/// Why a connection has ended, with a message for the user.
pub(super) type Failure = (End, String);

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) socket: Stream,
    pub(super) node: SocketAddr,
    key: Option<MacKey>,
    /// `None` until the node has sent its nonce.
    channel: Option<Channel>,
    /// A request that waits for the nonce.
    request: Option<Vec<u8>>,
    input: Vec<u8>,
    output: Vec<u8>,
    began: Instant,
    /// When bytes last arrived or left.
    pub(super) active_at: Instant,
    /// Whether the last read filled its buffer, so that more may have arrived.
    pub(super) has_input: bool,
    /// The duration of the handshake, which takes two round trips, or three with TLS.
    pub(super) handshake: Option<Duration>,
}

pub(super) fn unavailable(why: impl ToString) -> Failure {
    (End::Unavailable, why.to_string())
}

fn broken(error: io::Error) -> Failure {
    let is_final = matches!(Refusal::of(&error), Some(Refusal::UnknownKey | Refusal::NoIdentity));
    (if is_final { End::Forbidden } else { End::Unavailable }, error.to_string())
}

impl Connection {
    pub(super) fn open(
        node: SocketAddr,
        from: Option<IpAddr>,
        key: Option<MacKey>,
    ) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(node), Type::STREAM.nonblocking(), None)?;
        socket.set_tcp_nodelay(true)?;
        if let Some(from) = from {
            socket.bind(&SocketAddr::new(from, 0).into())?;
        }
        match socket.connect(&node.into()) {
            Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => return Err(error),
            _ => {}
        }
        Ok(Self {
            socket: Stream::client(socket.into(), key.as_ref())?,
            node,
            key,
            channel: None,
            request: None,
            input: Vec::new(),
            output: UPGRADE.to_vec(),
            began: Instant::now(),
            active_at: Instant::now(),
            has_input: false,
            handshake: None,
        })
    }

    pub(super) fn has_output(&self) -> bool {
        !self.output.is_empty() || self.socket.has_output()
    }

    /// Queues a request for the next turn.
    pub(super) fn request(&mut self, payload: Vec<u8>) {
        (self.request, self.active_at) = (Some(payload), Instant::now());
    }

    /// Reads once, passes on the records of all complete frames, and writes what is queued.
    pub(super) fn turn(&mut self, on_record: &mut impl FnMut(&Record<'_>)) -> Result<(), Failure> {
        let (before, record_bytes) = (self.input.len(), self.socket.record_bytes_received());
        let is_open = self.receive();
        // On a slow link, one TLS record can take longer than the permitted silence.
        if self.socket.record_bytes_received() > record_bytes {
            self.active_at = Instant::now();
        }
        self.has_input = self.input.len() - before == READ_LEN;
        if self.input.len() > before {
            self.active_at = Instant::now();
            self.take_input(on_record)?;
        }
        match is_open {
            Ok(true) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => {
                return Err(broken(error));
            }
            _ => return Err(self.closed()),
        }
        if let Some(channel) = &mut self.channel
            && let Some(request) = self.request.take()
        {
            channel.write(Role::Client, &request, &mut self.output);
        }
        match self.send() {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(broken(error)),
            _ => Ok(()),
        }
    }

    /// Appends up to [`READ_LEN`] bytes to the input, even if it then fails. Returns whether the connection is open.
    fn receive(&mut self) -> io::Result<bool> {
        if self.socket.is_encrypted() {
            // The descriptor does not show what TLS has buffered, so this reads until it would block.
            let len = (&mut self.socket).take(READ_LEN as u64).read_to_end(&mut self.input)?;
            return Ok(len == READ_LEN);
        }
        // Zeroing the buffer would take longer than reading a short event.
        let mut chunk = [const { MaybeUninit::uninit() }; READ_LEN];
        let (bytes, _) = rustix::io::read(&self.socket, &mut chunk)?;
        self.input.extend_from_slice(bytes);
        Ok(!bytes.is_empty())
    }

    fn send(&mut self) -> io::Result<()> {
        if !self.output.is_empty() {
            let len = self.socket.write(&self.output)?;
            self.output.drain(..len);
            self.active_at = Instant::now();
        }
        self.socket.flush()
    }

    /// Explains the end of the connection by the HTTP response, if the node has sent one instead of the upgrade.
    fn closed(&self) -> Failure {
        let text = String::from_utf8_lossy(&self.input);
        match text.split_once("\r\n\r\n").filter(|_| self.channel.is_none()) {
            Some((head, _)) if head.starts_with("HTTP/1.1 404") => {
                (End::Unsupported, "the node's release has no event streams. Upgrade it".to_owned())
            }
            Some((head, body)) if head.starts_with("HTTP/1.1 403") => {
                (End::Forbidden, body.trim().replace(char::is_control, " "))
            }
            Some((_, body)) => unavailable(body.trim().escape_debug()),
            None => unavailable("the node has closed the connection"),
        }
    }

    fn take_input(&mut self, on_record: &mut impl FnMut(&Record<'_>)) -> Result<(), Failure> {
        let invalid = || unavailable("the response is invalid, or was not signed with this key");
        let Some(channel) = &mut self.channel else {
            match self.input.strip_prefix(UPGRADED).map(<[u8; 16]>::try_from) {
                Some(Ok(nonce)) => self.channel = Some(Channel::new(self.key.clone(), nonce)),
                _ if self.input.len() > 4_096 => return Err(invalid()),
                _ => return Ok(()),
            }
            self.input.clear();
            self.handshake = Some(self.began.elapsed());
            return Ok(());
        };
        let mut rest = &self.input[..];
        while let Some(frame) = Frame::parse(rest, RECORD_FRAME_MAX).map_err(|_| invalid())? {
            let (is_genuine, mut payload) = (channel.accept(Role::Node, &frame), frame.payload);
            while !payload.is_empty() {
                match Record::take(&mut payload).ok_or_else(invalid)? {
                    // A node that does not know the key cannot sign its refusal.
                    Record::End(end, text)
                        if is_genuine || matches!(end, End::Forbidden | End::Unavailable) =>
                    {
                        return Err((end, text.replace(char::is_control, " ")));
                    }
                    record if is_genuine => on_record(&record),
                    _ => return Err(invalid()),
                }
            }
            rest = &rest[frame.len..];
        }
        self.input.drain(..self.input.len() - rest.len());
        Ok(())
    }
}
