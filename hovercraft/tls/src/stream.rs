//! A TCP connection with or without TLS.

use core::panic::AssertUnwindSafe;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd};

use hovercraft_types::keys::MacKey;
use rustls::Connection;
use socket2::SockRef;

use crate::{Refusal, identity};

/// A TCP connection with or without TLS. It blocks if its socket does.
///
/// With TLS, it holds data that the socket does not show. So read until [`ErrorKind::WouldBlock`] before you wait for
/// input, and [flush](Write::flush) until that succeeds. Reads drive the handshake, and earlier writes wait for its end.
#[derive(Debug)]
pub struct Stream {
    socket: TcpStream,
    /// A connection that a panic has interrupted can only fail.
    tls: Option<Box<AssertUnwindSafe<Connection>>>,
    received: u64,
}

/// Writes to a socket without `SIGPIPE`, which would end a C program.
pub(crate) struct Sender<'a>(pub(crate) &'a TcpStream);

impl Write for Sender<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        SockRef::from(self.0).send_vectored_with_flags(parts, libc::MSG_NOSIGNAL)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A stream in clear text.
impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Self {
        Self { socket, tls: None, received: 0 }
    }
}

impl Stream {
    /// A client's end. It uses TLS if `key` encrypts. The socket may still be connecting.
    ///
    /// # Errors
    ///
    /// The socket cannot be configured, or the system has no random numbers.
    pub fn client(socket: TcpStream, key: Option<&MacKey>) -> io::Result<Self> {
        let mut stream = Self::from(socket);
        if let Some(key) = key.filter(|key| key.encrypts()) {
            let connection = identity::client(key, &[identity::HKDF_OFFER]);
            stream.start_tls(connection.map_err(io::Error::other)?.into())?;
        }
        Ok(stream)
    }

    pub(crate) fn start_tls(&mut self, connection: Connection) -> io::Result<()> {
        self.tls = Some(Box::new(AssertUnwindSafe(connection)));
        // Nagle's algorithm would hold back a record that follows another.
        self.socket.set_nodelay(true)
    }

    /// The socket, for its options.
    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Whether it uses TLS.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }

    /// How many bytes of TLS records have arrived. It also grows while a record is incomplete.
    #[must_use]
    pub fn record_bytes_received(&self) -> u64 {
        self.received
    }

    /// Whether it holds bytes that wait for room in the socket.
    #[must_use]
    pub fn has_output(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wants_write())
    }

    /// Marks what was written as complete. Without this, the other end of TLS gets an error instead of the end (T4).
    ///
    /// # Errors
    ///
    /// As [`Write::flush`].
    pub fn finish(&mut self) -> io::Result<()> {
        self.tls.iter_mut().for_each(|tls| tls.send_close_notify());
        self.flush()
    }

    /// Like [`Read::read`], but reads the socket at most once. Returns `None` if that brought no data for the caller.
    ///
    /// # Errors
    ///
    /// Those of the socket and of TLS. [`Refusal::of`] explains a failed handshake.
    pub fn read_once(&mut self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        let Some(tls) = &mut self.tls else { return self.socket.read(buffer).map(Some) };
        match tls.reader().read(buffer) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                return Err(io::Error::new(error.kind(), "the connection was closed early"));
            }
            read => return read.map(Some),
        }
        send_some(tls, &self.socket)?;
        self.received += tls.read_tls(&mut self.socket)? as u64;
        let is_own_handshake = matches!(***tls, Connection::Client(_)) && tls.is_handshaking();
        let Err(error) = tls.process_new_packets() else { return Ok(None) };
        // The alert is a courtesy.
        let _ = send(tls, &self.socket);
        Err(match Refusal::behind(&error).filter(|_| is_own_handshake) {
            Some(refusal) => refusal.into(),
            None => io::Error::new(ErrorKind::InvalidData, format!("TLS has failed: {error}")),
        })
    }
}

/// Passes all records to the socket.
fn send(tls: &mut Connection, socket: &TcpStream) -> io::Result<()> {
    while tls.wants_write() {
        match tls.write_tls(&mut Sender(socket)) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Passes records to the socket while that has room.
fn send_some(tls: &mut Connection, socket: &TcpStream) -> io::Result<()> {
    match send(tls, socket) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
        sent => sent,
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if let Some(len) = self.read_once(buffer)? {
                return Ok(len);
            }
        }
    }
}

impl Write for Stream {
    /// With TLS, it sends the records of the previous call, and keeps those of this one until the next, or a flush.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.write(bytes) };
        send(tls, &self.socket)?;
        tls.writer().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.tls.as_mut().map_or(Ok(()), |tls| send(tls, &self.socket))
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}
