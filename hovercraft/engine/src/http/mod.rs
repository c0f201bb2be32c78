//! The subset of HTTP/1.1 that the admin endpoint needs: one request per connection. Only an upload has a body.

pub(crate) mod accept;
mod body;
pub(crate) mod clear_text;
mod handoff;
pub mod metrics;
pub mod probes;

use core::time::Duration;
use std::io::{self, BufWriter, Write};
use std::net::TcpStream;

use hovercraft_tls::Stream;
use serde::Serialize;
use socket2::SockRef;

pub use self::accept::Admin;
use self::clear_text::Guarded;
use crate::credentials::Credentials;

/// A request handler.
pub trait Respond: Send + Sync + 'static {
    /// Writes the response to a request.
    ///
    /// # Errors
    ///
    /// The response cannot be written.
    fn answer(&self, request: &Request<'_>, out: &mut impl Write) -> io::Result<()>;

    /// Authorizes a request before its body is read, so that a client without a key cannot occupy a worker.
    ///
    /// # Errors
    ///
    /// The refusal.
    fn admit_body(&self, _request: &Request<'_>) -> Result<(), Answer> {
        Err(Answer::text(Status::ContentTooLarge, "requests must not have a body"))
    }

    /// The keys and the certificate for TLS. Without them, the endpoint serves only clear text.
    fn credentials(&self) -> Option<&Credentials> {
        None
    }

    /// The gateway that takes over the connections of `GET /streams`.
    fn gateway(&self) -> Option<&dyn Upgrade> {
        None
    }
}

/// Continues an HTTP connection with another protocol.
pub trait Upgrade {
    /// Takes over a non-blocking connection whose request has been read.
    fn serve(&self, socket: Stream);
}

/// The size limit of a request line with its headers, in bytes.
pub(crate) const HEAD_MAX: usize = 16 << 10;

/// The timeout for receiving a request, and for each write of the response.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);

/// The routes of liveness and readiness. They also take the method HEAD, which some load balancers use.
const PROBES: [&str; 2] = ["/livez", "/readyz"];

/// A request.
#[derive(Debug, Eq, PartialEq)]
pub struct Request<'a> {
    pub method: &'a str,
    /// The path with its query.
    pub(crate) target: &'a str,
    /// The target before the question mark.
    pub path: &'a str,
    /// The target after the question mark.
    query: &'a str,
    headers: Vec<httparse::Header<'a>>,
    /// Whether it came through TLS.
    pub(crate) is_encrypted: bool,
    pub(crate) body: Vec<u8>,
}

/// A response whose body is in memory.
#[derive(Debug)]
pub struct Answer {
    pub status: Status,
    pub(crate) content: Content,
    pub body: Vec<u8>,
}

/// Status codes in use.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Status {
    Ok,
    BadRequest,
    Unauthorized,
    Forbidden,
    NotFound,
    MethodNotAllowed,
    RequestTimeout,
    Conflict,
    ContentTooLarge,
    HeadTooLarge,
    ServiceUnavailable,
}

/// Content types in use.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Content {
    Text,
    Html,
    Json,
    JsonLines,
    OpenMetrics,
    Bytes,
}

impl Status {
    fn line(self) -> &'static str {
        match self {
            Self::Ok => "200 OK",
            Self::BadRequest => "400 Bad Request",
            Self::Unauthorized => "401 Unauthorized",
            Self::Forbidden => "403 Forbidden",
            Self::NotFound => "404 Not Found",
            Self::MethodNotAllowed => "405 Method Not Allowed",
            Self::RequestTimeout => "408 Request Timeout",
            Self::Conflict => "409 Conflict",
            Self::ContentTooLarge => "413 Content Too Large",
            Self::HeadTooLarge => "431 Request Header Fields Too Large",
            Self::ServiceUnavailable => "503 Service Unavailable",
        }
    }
}

impl Content {
    fn name(self) -> &'static str {
        match self {
            Self::Text => "text/plain; charset=utf-8",
            Self::Html => "text/html; charset=utf-8",
            Self::Json => "application/json",
            Self::JsonLines => "application/x-ndjson",
            Self::Bytes => "application/octet-stream",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

impl Answer {
    /// A plain-text response of one line.
    pub fn text(status: Status, text: &str) -> Self {
        Self { status, content: Content::Text, body: format!("{text}\n").into_bytes() }
    }
}

impl<'a> Request<'a> {
    /// Parses a request line and headers, including the empty line that ends them.
    pub fn parse(head: &'a str) -> Result<Self, Answer> {
        // The size limit of the head is the only limit on the number of headers.
        let mut headers = vec![httparse::EMPTY_HEADER; head.lines().count()];
        let mut parsed = httparse::Request::new(&mut headers);
        let mut parser = httparse::ParserConfig::default();
        parser.ignore_invalid_headers_in_requests(true);
        let status = parser.parse_request(&mut parsed, head.as_bytes());
        let is_whole = status == Ok(httparse::Status::Complete(head.len()));
        let line = parsed.method.zip(parsed.path);
        let Some((method, target)) = line.filter(|(_, path)| is_whole && path.starts_with('/'))
        else {
            let text = "malformed request: expected a method, an absolute path and HTTP/1.1";
            return Err(Answer::text(Status::BadRequest, text));
        };
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let headers = parsed.headers.to_vec();
        let request =
            Self { method, target, path, query, headers, is_encrypted: false, body: Vec::new() };
        let body = request.header("content-length").is_some_and(|length| length != "0");
        if (body && body::permitted_len(&request).is_none())
            || request.header("transfer-encoding").is_some()
        {
            return Err(Answer::text(Status::ContentTooLarge, "requests must not have a body"));
        }
        Ok(request)
    }

    /// A field of the query.
    pub fn field(&self, name: &str) -> Option<&'a str> {
        let mut fields = self.query.split('&').filter_map(|field| field.split_once('='));
        fields.find(|(key, _)| *key == name).map(|(_, value)| value)
    }

    /// Whether the query names this field, with or without a value.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.query.split('&').any(|field| field.split('=').next() == Some(name))
    }

    /// The value of a header. The name is case-insensitive.
    pub(crate) fn header(&self, name: &str) -> Option<&'a str> {
        let found = self.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
        str::from_utf8(found.value).ok()
    }
}

/// Responds to the request with this head. Write errors are ignored, because the client has gone.
pub(super) fn answer(mut stream: Stream, head: &[u8], routes: &impl Respond) {
    let _ = exchange(&mut stream, head, routes).and_then(|()| stream.finish());
}

/// Sends a short response as the first one of a connection. The socket's buffer is empty, so that does not block.
pub(crate) fn refuse(mut stream: Stream, answer: &Answer) {
    let written = write(&mut BufWriter::new(&mut stream), answer);
    let _ = written.and_then(|()| stream.finish());
}

/// Whether the request is for `/livez` or `/readyz`, whose responses are short and never block.
pub(super) fn is_probe(head: &[u8]) -> bool {
    let request = str::from_utf8(head).map(Request::parse);
    matches!(request, Ok(Ok(request)) if PROBES.contains(&request.path))
}

/// Whether the request is `GET /watch`, whose connection stays open.
pub(super) fn is_watch(head: &[u8]) -> bool {
    let request = str::from_utf8(head).map(Request::parse);
    matches!(request, Ok(Ok(Request { method: "GET", path: "/watch", .. })))
}

/// Whether the request asks to switch to the protocol of event streams.
pub(super) fn is_for_gateway(head: &[u8]) -> bool {
    let request = str::from_utf8(head).ok().and_then(|head| Request::parse(head).ok());
    request.is_some_and(|it| {
        (it.method, it.path, it.header("upgrade"))
            == ("GET", "/streams", Some("hovercraft-streams/1"))
    })
}

fn exchange(stream: &mut Stream, head: &[u8], routes: &impl Respond) -> io::Result<()> {
    stream.socket().set_write_timeout(Some(TIMEOUT))?;
    let refused = match str::from_utf8(head).map(Request::parse) {
        Ok(Ok(request)) if request.method == "HEAD" && PROBES.contains(&request.path) => {
            let mut response = Vec::new();
            routes.answer(&Request { method: "GET", ..request }, &mut response)?;
            let blank_line = response.windows(4).position(|bytes| bytes == b"\r\n\r\n");
            response.truncate(blank_line.map_or(0, |at| at + 4));
            return stream.write_all(&response);
        }
        Ok(Ok(mut request)) => {
            request.is_encrypted = stream.is_encrypted();
            if let Some(len) = body::permitted_len(&request).filter(|&len| len > 0) {
                if let Err(refused) = routes.admit_body(&request) {
                    let guarded = Guarded::new(stream, routes.credentials(), request.path);
                    return write(&mut BufWriter::new(guarded), &refused);
                }
                request.body = body::read(stream, len)?;
            }
            stream.socket().set_write_timeout(Some(write_timeout_of(request.path)))?;
            if request.path == "/log" {
                tune(stream.socket())?;
            }
            let guarded = Guarded::new(stream, routes.credentials(), request.path);
            let mut out = BufWriter::with_capacity(64 << 10, guarded);
            routes.answer(&request, &mut out)?;
            return out.flush();
        }
        Ok(Err(refused)) => refused,
        Err(_) => Answer::text(Status::BadRequest, "the request is not valid UTF-8"),
    };
    write(stream, &refused)
}

/// A client that writes a backup to disk can stall for a while.
fn write_timeout_of(path: &str) -> Duration {
    if path == "/snapshot" { Duration::from_secs(15) } else { TIMEOUT }
}

/// Writes a complete response.
pub fn write(out: &mut impl Write, answer: &Answer) -> io::Result<()> {
    let length = answer.body.len().to_string();
    write_head(out, answer.status, answer.content, &[("Content-Length", &length)])?;
    out.write_all(&answer.body)?;
    out.flush()
}

/// Writes the status line and headers. Without a `Content-Length`, the body ends when the connection closes.
pub(crate) fn write_head(
    out: &mut impl Write,
    status: Status,
    content: Content,
    headers: &[(&str, &str)],
) -> io::Result<()> {
    write!(out, "HTTP/1.1 {}\r\nContent-Type: {}\r\n", status.line(), content.name())?;
    for (name, value) in headers {
        write!(out, "{name}: {value}\r\n")?;
    }
    if status == Status::Unauthorized {
        out.write_all(b"WWW-Authenticate: Basic realm=\"hovercraft\"\r\n")?;
    }
    out.write_all(b"Connection: close\r\n\r\n")
}

/// A JSON response on one line.
pub fn json(value: &impl Serialize) -> Answer {
    match serde_json::to_vec(value) {
        Ok(mut body) => {
            body.push(b'\n');
            Answer { status: Status::Ok, content: Content::Json, body }
        }
        Err(error) => Answer::text(Status::ServiceUnavailable, &error.to_string()),
    }
}

/// A stream ends after its observer has accepted nothing for this long.
const SEND_TIMEOUT: Duration = Duration::from_secs(15);

/// Sets the socket options of a stream. The kernel then also ends one whose observer has vanished.
fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_write_timeout(Some(SEND_TIMEOUT))?;
    SockRef::from(stream).set_tcp_user_timeout(Some(SEND_TIMEOUT))
}
