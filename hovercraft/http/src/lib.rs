//! A blocking HTTP/1.1 client for the admin endpoints of nodes and switches.
//!
//! It sends one request per connection, and reads the response until the server closes the connection.
//! Every step has a timeout. Redirects and chunked encoding are not supported, because no admin endpoint uses them.
#![forbid(unsafe_code)]

#[cfg(test)]
mod tests;

use core::time::Duration;
use std::io::{self, ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use hovercraft_tls::Stream;
use hovercraft_types::keys::MacKey;
use thiserror::Error;

/// The size limit of a response's status line and headers, in bytes.
const HEAD_MAX: usize = 8 << 10;

/// The default size limit of a body that is read into memory, in bytes.
const BODY_MAX: u64 = 16 << 20;

/// Why a request failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// The connection could not be established.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    /// The connection broke or timed out.
    #[error("no response: {0}")]
    Io(io::Error),
    /// The caller's writer failed.
    #[error("cannot write the response: {0}")]
    Output(io::Error),
    /// The response is not valid HTTP, or exceeds a limit.
    #[error("invalid response: {0}")]
    Invalid(&'static str),
    /// The length of the body differs from `Content-Length`.
    #[error("received {received} of {expected} bytes")]
    Truncated {
        /// The length of the body.
        received: u64,
        /// The value of `Content-Length`.
        expected: u64,
    },
    /// The status code is not 200.
    #[error("status {status}: {text}")]
    Status {
        /// The status code.
        status: u16,
        /// The body, trimmed.
        text: String,
    },
}

/// A request.
#[derive(Clone, Debug)]
#[must_use]
pub struct Request<'a> {
    address: SocketAddr,
    method: &'a str,
    target: &'a str,
    headers: &'a [(&'a str, &'a str)],
    timeout: Duration,
    read_timeout: Duration,
    probe: Option<&'a str>,
    deadline: Option<Instant>,
    body_max: u64,
    key: Option<&'a MacKey>,
    body: &'a [u8],
}

/// A complete response with status 200.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Response {
    /// Names and values, in the order received.
    pub headers: Vec<(String, String)>,
    /// The body. It is empty after [`Request::send_into`].
    pub body: Vec<u8>,
}

impl Response {
    /// The value of the first header with this name, ignoring case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }
}

impl<'a> Request<'a> {
    /// `target` is the path with its query. `timeout` applies separately to connecting, sending and each read.
    pub fn new(address: SocketAddr, method: &'a str, target: &'a str, timeout: Duration) -> Self {
        Self {
            address,
            method,
            target,
            headers: &[],
            timeout,
            read_timeout: timeout,
            probe: None,
            deadline: None,
            body_max: BODY_MAX,
            key: None,
            body: &[],
        }
    }

    /// Sets additional headers.
    pub fn headers(self, headers: &'a [(&'a str, &'a str)]) -> Self {
        Self { headers, ..self }
    }

    /// Sets the body. It is sent when the server responds with `100 Continue`.
    pub fn body(self, body: &'a [u8]) -> Self {
        Self { body, ..self }
    }

    /// Uses TLS if this key comes from a cluster.ron with `encryption`. Only a node that has the key can then answer.
    pub fn key(self, key: Option<&'a MacKey>) -> Self {
        Self { key, ..self }
    }

    /// Sets a different timeout for each read.
    pub fn read_timeout(self, read_timeout: Duration) -> Self {
        Self { read_timeout, ..self }
    }

    /// Keeps waiting after a read timeout if the server still responds to `GET target`, with any status.
    pub fn wait_while_responding(self, target: &'a str) -> Self {
        Self { probe: Some(target), ..self }
    }

    /// Sets the time by which the whole response must have arrived.
    pub fn deadline(self, deadline: Instant) -> Self {
        Self { deadline: Some(deadline), ..self }
    }

    /// Sets the size limit of a body that is read into memory. The default is 16 MiB.
    pub fn body_max(self, body_max: u64) -> Self {
        Self { body_max, ..self }
    }

    /// Sends the request and reads the response into memory.
    ///
    /// # Errors
    ///
    /// Fails unless a complete response with status 200 arrives in time.
    pub fn send(&self) -> Result<Response, Error> {
        self.exchange(None)
    }

    /// Sends the request and streams the body of a 200 response to `out`, without a size limit.
    ///
    /// # Errors
    ///
    /// As [`Self::send`], and when `out` fails. A truncated body is detected only with TLS, or if it has a
    /// `Content-Length`.
    pub fn send_into(&self, out: &mut dyn Write) -> Result<Response, Error> {
        self.exchange(Some(out))
    }

    fn exchange(&self, out: Option<&mut dyn Write>) -> Result<Response, Error> {
        let mut stream = self.open()?;
        let mut buffer = vec![0; if out.is_some() { 256 << 10 } else { 16 << 10 }];
        let (mut start, mut unsent) = (Vec::new(), self.body);
        let (status, mut response) = loop {
            let len = self.read(&mut stream, &mut buffer).map_err(Error::Io)?;
            start.extend_from_slice(&buffer[..len]);
            match parse(&start)? {
                Some((100, rest)) if !unsent.is_empty() => {
                    start = rest.body;
                    let sent = stream.write_all(core::mem::take(&mut unsent));
                    sent.and_then(|()| stream.flush()).map_err(Error::Io)?;
                }
                Some(parsed) => break parsed,
                None if len == 0 => return Err(Error::Invalid("the headers are incomplete")),
                None => {}
            }
        };
        let mut out = out.filter(|_| status == 200);
        let start = core::mem::take(&mut response.body);
        let (mut bytes, mut received) = (start.as_slice(), 0);
        loop {
            received += bytes.len() as u64;
            match &mut out {
                Some(out) => out.write_all(bytes).map_err(Error::Output)?,
                None if received > self.body_max => {
                    return Err(Error::Invalid("the body is too long"));
                }
                None => response.body.extend_from_slice(bytes),
            }
            match self.read(&mut stream, &mut buffer).map_err(Error::Io)? {
                0 => return finish(status, response, received),
                len => bytes = &buffer[..len],
            }
        }
    }

    /// Connects and sends the request.
    fn open(&self) -> Result<Stream, Error> {
        let Self { address, method, target, timeout, .. } = *self;
        let socket = TcpStream::connect_timeout(&address, timeout).map_err(Error::Connect)?;
        let mut stream = Stream::client(socket, self.key).map_err(Error::Connect)?;
        let mut head = format!("{method} {target} HTTP/1.1\r\nHost: {address}\r\n");
        for (name, value) in self.headers {
            head.extend([name, ": ", value, "\r\n"]);
        }
        if !self.body.is_empty() {
            head.push_str("Expect: 100-continue\r\n");
        }
        head.extend([
            "Connection: close\r\nContent-Length: ",
            &self.body.len().to_string(),
            "\r\n\r\n",
        ]);
        stream.socket().set_write_timeout(Some(timeout)).map_err(Error::Io)?;
        stream.write_all(head.as_bytes()).map_err(Error::Io)?;
        Ok(stream)
    }

    fn read(&self, stream: &mut Stream, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let left = self.deadline.map(|end| end.saturating_duration_since(Instant::now()));
            let timeout = left.unwrap_or(Duration::MAX).min(self.read_timeout);
            if timeout.is_zero() {
                return Err(ErrorKind::TimedOut.into());
            }
            stream.socket().set_read_timeout(Some(timeout))?;
            match stream.read_once(buffer) {
                Ok(None) => {}
                Ok(Some(len)) => return Ok(len),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    if !self.responds_to_probe() {
                        return Err(ErrorKind::TimedOut.into());
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn responds_to_probe(&self) -> bool {
        let has_time = self.deadline.is_none_or(|end| Instant::now() < end);
        self.probe.filter(|_| has_time).is_some_and(|target| {
            let probe =
                Self { method: "GET", target, headers: &[], probe: None, body: &[], ..*self };
            matches!(probe.read_timeout(self.timeout).send(), Ok(_) | Err(Error::Status { .. }))
        })
    }
}

/// Returns the status code, the headers and the start of the body, or `None` if the headers are incomplete.
fn parse(bytes: &[u8]) -> Result<Option<(u16, Response)>, Error> {
    let head = &bytes[..bytes.len().min(HEAD_MAX)];
    let mut headers = vec![httparse::EMPTY_HEADER; head.split(|&byte| byte == b'\n').count()];
    let mut parsed = httparse::Response::new(&mut headers);
    let len = match parsed.parse(head) {
        Ok(httparse::Status::Complete(len)) => len,
        Ok(httparse::Status::Partial) if bytes.len() < HEAD_MAX => return Ok(None),
        Ok(httparse::Status::Partial) => return Err(Error::Invalid("the headers are too long")),
        Err(_) => return Err(Error::Invalid("it is not HTTP/1.1")),
    };
    let headers = parsed.headers.iter().map(|header| {
        (header.name.to_owned(), String::from_utf8_lossy(header.value).trim().to_owned())
    });
    let response = Response { headers: headers.collect(), body: bytes[len..].to_vec() };
    if response.header("transfer-encoding").is_some() {
        return Err(Error::Invalid("chunked encoding is not supported"));
    }
    Ok(Some((parsed.code.unwrap_or_default(), response)))
}

/// Checks the length and the status of a response whose connection has closed.
fn finish(status: u16, response: Response, received: u64) -> Result<Response, Error> {
    if let Some(length) = response.header("content-length") {
        let expected = length.parse();
        let expected = expected.map_err(|_| Error::Invalid("Content-Length is not a number"))?;
        if received != expected {
            return Err(Error::Truncated { received, expected });
        }
    }
    if status != 200 {
        let text = String::from_utf8_lossy(&response.body).trim().to_owned();
        return Err(Error::Status { status, text });
    }
    Ok(response)
}
