//! Sends one request to an admin endpoint, with timeouts.

use core::time::Duration;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::time::Instant;

use hovercraft::wire::MacKey;
use hovercraft_health::compat;
use hovercraft_health::facts::{Denial, Failure, FailureKind};
use hovercraft_health::survey::RequestError;
use hovercraft_http::Request;
use hovercraft_tls::Refusal;
use thiserror::Error;

/// The HTTP status for a missing or wrong MAC. It also stands for a handshake that was refused because of its key.
pub(super) const UNAUTHORIZED: u16 = 401;

/// After this pause in a streamed response, the node must show that it is alive. Redis sends nothing until its dump is
/// complete, which can take minutes.
const STREAM_READ_TIMEOUT: Duration = Duration::from_secs(15);

/// Why a request to an admin endpoint failed.
#[derive(Debug, Error)]
pub enum AdminError {
    /// The connection failed or timed out.
    #[error("no answer: {0}")]
    Silent(#[from] io::Error),
    /// The response could not be written to its destination.
    #[error("cannot write the response: {0}")]
    Output(io::Error),
    /// The response is malformed.
    #[error("not understood: {0}")]
    Strange(&'static str),
    /// The node responded with a status other than 200.
    #[error("{status}: {text}")]
    Refused {
        /// The status code.
        status: u16,
        /// The response body.
        text: String,
    },
    /// The thread that sent the request panicked.
    #[error("the admin client panicked")]
    Panicked,
}

impl AdminError {
    /// Converts the error of a connection.
    pub(crate) fn of_stream(error: io::Error) -> Self {
        match Refusal::of(&error).filter(|refusal| refusal.is_about_key()) {
            Some(refusal) => Self::Refused { status: UNAUTHORIZED, text: refusal.to_string() },
            None => Self::Silent(error),
        }
    }

    /// Whether the node has refused this program's key, or its clear text.
    #[doc(hidden)]
    #[must_use]
    pub fn is_denial(&self) -> bool {
        matches!(self, Self::Refused { status: UNAUTHORIZED | 403, .. })
    }

    /// Whether the node has refused a TLS handshake, because it lacks this program's key.
    #[doc(hidden)]
    #[must_use]
    pub fn is_unknown_key(&self) -> bool {
        let all = [Refusal::UnknownKey, Refusal::KeysNotLearned, Refusal::NoIdentity];
        all.into_iter().any(|refusal| self.is(refusal))
    }

    pub(super) fn is(&self, refusal: Refusal) -> bool {
        matches!(self, Self::Refused { status: UNAUTHORIZED, text } if *text == refusal.to_string())
    }

    /// This error as a fact for `hovercraft-health`.
    pub(super) fn failure(&self) -> Failure {
        let kind = match self {
            Self::Silent(_) => FailureKind::Silent,
            _ if self.is(Refusal::NoIdentity) => FailureKind::Denied(Denial::NoKey),
            _ if self.is_unknown_key() => FailureKind::Denied(Denial::OtherKey),
            _ if self.is_denial() => FailureKind::Denied(Denial::Request),
            Self::Refused { status: 503, text } if compat::is_starting(text) => {
                FailureKind::Starting
            }
            Self::Refused { status: 503, .. } => FailureKind::Unavailable,
            Self::Refused { status: 404, .. } => FailureKind::UnknownRoute,
            _ => FailureKind::Other,
        };
        Failure::new(kind, &self.to_string())
    }

    /// Stands for a request that was not sent, because an earlier one got no response.
    pub(super) fn timed_out() -> Self {
        Self::Silent(io::ErrorKind::TimedOut.into())
    }
}

impl RequestError for AdminError {
    fn is_silent(&self) -> bool {
        matches!(self, Self::Silent(_))
    }
}

/// An admin endpoint, and the key for TLS if that key encrypts.
pub(super) type Endpoint<'a> = (SocketAddr, Option<&'a MacKey>);

/// Sends a POST request, and streams the response to `out` until the deadline `end`. The caller must detect truncation.
pub(super) fn post_into(
    (address, key): Endpoint<'_>,
    path: &str,
    headers: &[(&str, &str)],
    end: Instant,
    out: &mut impl Write,
) -> Result<(), AdminError> {
    let request = Request::new(address, "POST", path, STREAM_READ_TIMEOUT).key(key);
    // A path that drops long packets would still let `/livez` through.
    let request = request.wait_while_responding("/status");
    request.headers(headers).deadline(end).send_into(out).map(drop).map_err(convert)
}

pub(super) fn exchange(
    (address, key): Endpoint<'_>,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    timeout: Duration,
) -> Result<Vec<u8>, AdminError> {
    let request = Request::new(address, method, path, timeout).key(key).headers(headers);
    Ok(request.deadline(Instant::now() + timeout).send().map_err(convert)?.body)
}

pub(super) fn convert(error: hovercraft_http::Error) -> AdminError {
    use hovercraft_http::Error;
    match error {
        Error::Connect(error) | Error::Io(error) => AdminError::of_stream(error),
        Error::Output(error) => AdminError::Output(error),
        Error::Invalid(why) => AdminError::Strange(why),
        Error::Truncated { .. } => AdminError::Strange("the response is truncated"),
        Error::Status { status, text } => AdminError::Refused { status, text },
        other => AdminError::Silent(io::Error::other(other)),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};

    use super::*;

    /// The result of a request to a server that sends this response.
    fn body(response: &str) -> Result<Vec<u8>, String> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = listener.accept().unwrap();
                BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
                stream.write_all(response.as_bytes()).unwrap();
            });
            let result = exchange((address, None), "GET", "/", &[], Duration::from_secs(10));
            result.map_err(|error| error.to_string())
        })
    }

    #[test]
    fn only_a_complete_response_has_a_body() {
        assert_eq!(body("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi"), Ok(b"hi".to_vec()));
        assert_eq!(body("HTTP/1.1 200 OK\r\n\r\nhi"), Ok(b"hi".to_vec()));
        let cut = body("HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nhi");
        assert_eq!(cut, Err("not understood: the response is truncated".to_owned()));
        assert_eq!(body("HTTP/1.1 409 Conflict\r\n\r\nno\n"), Err("409: no".to_owned()));
        for unknown_format in ["", "nonsense\r\n\r\n", "HTTP/1.1 x\r\n\r\n"] {
            assert!(
                body(unknown_format).unwrap_err().starts_with("not understood"),
                "{unknown_format:?}"
            );
        }
    }

    #[test]
    fn a_silent_server_times_out() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let begin = Instant::now();
        let answer = exchange((address, None), "GET", "/status", &[], Duration::from_millis(50));
        assert!(matches!(answer, Err(AdminError::Silent(_))), "{answer:?}");
        testing::timely!(begin.elapsed() < Duration::from_secs(5), "the timeout came late");
    }
}
