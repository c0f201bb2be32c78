//! A client's non-blocking byte stream: TCP, a Unix socket, or TLS after its handshake.
//!
//! Invariants:
//! - S1. [`Stream::read`] leaves no decrypted input behind. The socket's readiness therefore tells when there is more.
//! - S2. Output that [`Stream::write`] has accepted may still wait in the stream. The caller keeps writing while
//!   [`Stream::has_unsent`] is true.

use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustls::{ServerConnection, StreamOwned};
use socket2::SockRef;

pub(crate) type TlsStream = StreamOwned<ServerConnection, TcpStream>;

#[derive(Debug)]
pub(crate) enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
    Tls(Box<TlsStream>),
}

/// A blocking stream that another thread can use.
pub(crate) trait Duplex: Read + Write + Send {}

impl<T: Read + Write + Send> Duplex for T {}

pub(crate) fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

impl Stream {
    /// The client's address and the proxy's. For a Unix socket both are `PATH:0`, as in Redis.
    pub(crate) fn addresses(&self) -> io::Result<[String; 2]> {
        let socket = match self {
            Self::Tcp(socket) => socket,
            Self::Tls(tls) => &tls.sock,
            Self::Unix(socket) => {
                let own = socket.local_addr()?;
                let path = own.as_pathname().ok_or(ErrorKind::AddrNotAvailable)?;
                return Ok([(); 2].map(|()| format!("{}:0", path.display())));
            }
        };
        Ok([socket.peer_addr()?.to_string(), socket.local_addr()?.to_string()])
    }

    /// Whether the client is on another host, and has presented no certificate. The handshake has verified any that it
    /// has presented.
    pub(crate) fn is_untrusted(&self) -> io::Result<bool> {
        let socket = match self {
            Self::Tcp(socket) => socket,
            Self::Tls(tls) if tls.conn.peer_certificates().is_none() => &tls.sock,
            Self::Tls(_) | Self::Unix(_) => return Ok(false),
        };
        Ok(!socket.peer_addr()?.ip().to_canonical().is_loopback())
    }

    /// Reads the socket once through `buffer`, and passes the input to `take`. Returns false if the input has ended.
    pub(crate) fn read(&mut self, buffer: &mut [u8], mut take: impl FnMut(&[u8])) -> bool {
        let read = match self {
            Self::Tcp(socket) => socket.read(buffer),
            Self::Unix(socket) => socket.read(buffer),
            Self::Tls(tls) => tls.sock.read(buffer),
        };
        match (read, self) {
            (Err(error), _) => is_transient(&error),
            (Ok(0), _) => false,
            (Ok(len), Self::Tls(tls)) => decrypt(&mut tls.conn, &buffer[..len], take),
            (Ok(len), _) => {
                take(&buffer[..len]);
                true
            }
        }
    }

    /// Passes the input that arrived with the end of a TLS handshake to `take`. Returns false if the input has ended.
    pub(crate) fn read_first(&mut self, take: impl FnMut(&[u8])) -> bool {
        match self {
            Self::Tls(tls) => decrypt(&mut tls.conn, &[], take),
            Self::Tcp(_) | Self::Unix(_) => true,
        }
    }

    /// Returns how many of the bytes were accepted, which may be none.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = match self {
            Self::Tls(tls) => return encrypt(tls, bytes),
            _ if bytes.is_empty() => Ok(0),
            Self::Tcp(socket) => socket.write(bytes),
            Self::Unix(socket) => socket.write(bytes),
        };
        written.or_else(|error| if is_transient(&error) { Ok(0) } else { Err(error) })
    }

    pub(crate) fn has_unsent(&self) -> bool {
        matches!(self, Self::Tls(tls) if tls.conn.wants_write())
    }

    /// Tells a TLS client that the output is complete. Without this, libraries report a truncated stream.
    pub(crate) fn finish(&mut self) {
        if let Self::Tls(tls) = self {
            tls.conn.send_close_notify();
            let _ = encrypt(tls, &[]);
        }
    }

    /// Makes the stream blocking. Each read and write then fails after `timeout`.
    pub(crate) fn into_blocking(self, timeout: Duration) -> io::Result<Box<dyn Duplex>> {
        let socket = SockRef::from(&self);
        socket.set_nonblocking(false)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        Ok(match self {
            Self::Tcp(socket) => Box::new(socket),
            Self::Unix(socket) => Box::new(socket),
            Self::Tls(tls) => tls,
        })
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Tcp(socket) => socket.as_fd(),
            Self::Unix(socket) => socket.as_fd(),
            Self::Tls(tls) => tls.sock.as_fd(),
        }
    }
}

/// Returns false after the client's `close_notify` or an invalid record.
fn decrypt(tls: &mut ServerConnection, mut records: &[u8], mut take: impl FnMut(&[u8])) -> bool {
    loop {
        let is_valid = tls.process_new_packets().is_ok();
        loop {
            match tls.reader().into_first_chunk() {
                Ok([]) => return false,
                Ok(chunk) => {
                    let len = chunk.len();
                    take(chunk);
                    tls.reader().consume(len);
                }
                Err(error) if is_valid && is_transient(&error) => break,
                Err(_) => return false,
            }
        }
        if records.is_empty() {
            return true;
        }
        if !matches!(tls.read_tls(&mut records), Ok(1..)) {
            return false;
        }
    }
}

/// Encrypts the next part only when the socket has taken the previous one. So at most 64 KiB wait in the stream.
fn encrypt(tls: &mut TlsStream, bytes: &[u8]) -> io::Result<usize> {
    let mut accepted = 0;
    loop {
        while tls.conn.wants_write() {
            match tls.conn.write_tls(&mut tls.sock) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if is_transient(&error) => return Ok(accepted),
                Err(error) => return Err(error),
            }
        }
        if accepted == bytes.len() {
            return Ok(accepted);
        }
        match tls.conn.writer().write(&bytes[accepted..])? {
            0 => return Err(ErrorKind::WriteZero.into()),
            len => accepted += len,
        }
    }
}
