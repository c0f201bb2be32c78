//! HTTP requests to the admin address of a node or switch, from inside the lab's network.
//!
//! Every step has a timeout, so that a paused node delays a command only briefly.

use core::net::SocketAddr;
use std::fs::File;
use std::os::fd::AsFd as _;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use hovercraft_http::{Request, Response};
use hovercraft_types::keys::MacKey;
use serde::{Deserialize, Serialize};

use crate::ffi;
use crate::slowdown::stretched;

/// The timeout for connecting, and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The read timeout for `/state` and `/hash`, which read the whole state before they answer.
const STATE_TIMEOUT: Duration = Duration::from_secs(30);

/// The size limit of a reply. It is enough for an audit of ten million entries.
const ANSWER_MAX: u64 = 4 << 30;

/// A node's reply to `/status`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Status {
    /// The node's ID.
    pub id: u8,
    /// `leader`, `follower`, `candidate` or `silent`.
    pub role: String,
    /// Its term.
    pub term: u64,
    /// The leader that it knows of.
    pub leader: Option<u8>,
    /// Highest committed index that it knows.
    pub commit: u64,
    /// Highest index that its application has executed.
    pub applied: u64,
    /// Last index of its log.
    pub last: u64,
    /// Requests received and not yet in its log.
    pub unordered: u64,
    /// All other fields of the reply.
    #[serde(flatten)]
    pub more: serde_json::Map<String, serde_json::Value>,
}

/// A complete HTTP response with status 200.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Answer {
    /// The response without its body.
    head: Response,
    /// The response body.
    pub body: Vec<u8>,
}

impl Answer {
    /// The value of a header. The name is case-insensitive.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.header(name)
    }
}

/// Sends one request and returns the response. With `network`, it is sent from that namespace.
///
/// # Errors
///
/// If no complete response arrives in time, or its status is not 200.
pub fn request(
    network: Option<File>,
    address: SocketAddr,
    method: &str,
    path: &str,
) -> anyhow::Result<Answer> {
    request_under(None, network, address, method, path)
}

/// Like [`request`]. With `key`, it authenticates, and uses TLS if the cluster encrypts.
pub(crate) fn request_under(
    key: Option<&MacKey>,
    network: Option<File>,
    address: SocketAddr,
    method: &str,
    path: &str,
) -> anyhow::Result<Answer> {
    let ask = || {
        let Some(key) = key else { return exchange((address, None), method, path, &[]) };
        let answer = exchange((address, Some(key)), "GET", "/challenge", &[])?;
        let answer: serde_json::Value = serde_json::from_slice(&answer.body)?;
        let challenge = answer["challenge"].as_str().context("the node sent no challenge")?;
        let bytes = u128::from_str_radix(challenge, 16)?.to_be_bytes();
        let mac = key.command_header(&bytes, path, answer["hkdf"] == true);
        let headers = [("Hovercraft-Challenge", challenge), ("Hovercraft-Mac", &mac)];
        exchange((address, Some(key)), method, path, &headers)
    };
    let Some(network) = network else { return ask() };
    thread::scope(|scope| {
        let asked = scope.spawn(|| {
            ffi::enter_network(network.as_fd()).context("cannot enter the lab's network")?;
            ask()
        });
        asked.join().map_err(|_| anyhow!("the admin client panicked"))?
    })
}

fn exchange(
    (address, key): (SocketAddr, Option<&MacKey>),
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
) -> anyhow::Result<Answer> {
    let reads_state = path.starts_with("/state") || path.starts_with("/hash");
    let read_timeout = if reads_state { STATE_TIMEOUT } else { TIMEOUT };
    let response = Request::new(address, method, path, stretched(TIMEOUT))
        .key(key)
        .headers(headers)
        .read_timeout(stretched(read_timeout))
        .body_max(ANSWER_MAX)
        .send();
    let mut response = response.with_context(|| format!("{method} {path} at {address}"))?;
    Ok(Answer { body: std::mem::take(&mut response.body), head: response })
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;

    fn served(answer: &'static [u8]) -> anyhow::Result<Answer> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = listener.accept().unwrap();
                let mut request = [0_u8; 512];
                let length = stream.read(&mut request).unwrap();
                assert!(request[..length].starts_with(b"GET /status HTTP/1.1\r\n"));
                stream.write_all(answer).unwrap();
            });
            request(None, address, "GET", "/status")
        })
    }

    #[test]
    fn a_whole_answer_has_its_body() {
        let answer =
            served(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\nAudit-Last:  7 \r\n\r\nhi").unwrap();
        assert_eq!((answer.body.as_slice(), answer.header("audit-last")), (&b"hi"[..], Some("7")));
        let answer = served(b"HTTP/1.1 200 OK\r\n\r\nto the end").unwrap();
        assert_eq!((answer.body.as_slice(), answer.header("ok")), (&b"to the end"[..], None));
    }

    #[test]
    fn half_an_answer_is_none() {
        let cut = served(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nhi").unwrap_err();
        assert!(format!("{cut:#}").ends_with("received 2 of 3 bytes"), "{cut:#}");
        let refused = served(b"HTTP/1.1 404 Not Found\r\n\r\nno such path\n").unwrap_err();
        assert!(format!("{refused:#}").ends_with("status 404: no such path"), "{refused:#}");
        assert!(served(b"nonsense").is_err());
    }

    #[test]
    fn a_status_keeps_what_is_not_known_here() {
        let text = r#"{"id":1,"incarnation":"1f","mode":"raft","role":"leader","term":3,"leader":1,
            "commit":7,"applied":6,"last":8,"unordered":0,"queue":[{"id":2,"depth":1}]}"#;
        let status: Status = serde_json::from_str(text).unwrap();
        assert_eq!((status.id, status.role.as_str(), status.leader), (1, "leader", Some(1)));
        assert_eq!(status.more["mode"], "raft");
    }
}
