//! Runs three etcd members, and implements the parts of HTTP/2 (RFC 9113) and gRPC that a put needs.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddrV4;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::bail;

use super::client::Speak;
use super::{Members, free};
use crate::admin;

pub(super) fn start(members: &mut Members, program: &Path) -> anyhow::Result<SocketAddrV4> {
    let addresses = free(6)?;
    let (peers, clients) = addresses.split_at(3);
    let all: Vec<String> =
        peers.iter().enumerate().map(|(place, peer)| format!("m{place}=http://{peer}")).collect();
    for (place, (peer, client)) in peers.iter().zip(clients).enumerate() {
        let [peer, client] = [peer, client].map(|address| format!("http://{address}"));
        let mut command = Command::new(program);
        command.arg("--data-dir").arg(members.directory.join(place.to_string()));
        command.args(["--name", &format!("m{place}"), "--initial-cluster", &all.join(",")]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--logger", "zap", "--log-level", "error"]);
        members.spawn(&mut command, &format!("{place}.log"))?;
    }
    members.endpoints = clients.to_vec();
    members.until(|| {
        for client in clients {
            let answer = admin::request(None, (*client).into(), "POST", "/v3/maintenance/status")?;
            let status: serde_json::Value = serde_json::from_slice(&answer.body)?;
            let leader = status["leader"].as_str().filter(|&leader| leader != "0");
            if leader.is_some() && leader == status["header"]["member_id"].as_str() {
                return Ok(Some(*client));
            }
        }
        Ok(None)
    })
}

pub(in crate::bench) const DATA: u8 = 0;
pub(in crate::bench) const HEADERS: u8 = 1;
pub(in crate::bench) const RESET: u8 = 3;
pub(in crate::bench) const SETTINGS: u8 = 4;
pub(in crate::bench) const PING: u8 = 6;
pub(in crate::bench) const AWAY: u8 = 7;
const WINDOW: u8 = 8;
/// On settings and pings; on data and headers the same bit ends the stream.
pub(in crate::bench) const ACK: u8 = 1;
pub(in crate::bench) const END_STREAM: u8 = 1;
pub(in crate::bench) const END_HEADERS: u8 = 4;
pub(in crate::bench) const FRAME_HEAD: usize = 9;

/// The initial send window, and the window granted to the server. That one is never replenished, and lasts for 30
/// million puts.
const FIRST_WINDOW: i64 = 65_535;
const OUR_WINDOW: u32 = 0x7fff_ffff - 65_535;

/// One connection, with a stream for each write.
#[derive(Debug)]
pub(super) struct Streams {
    next: u32,
    /// The remaining send window in bytes.
    window: i64,
    /// Each stream's start time, and whether its reply has arrived.
    open: HashMap<u32, (Duration, bool)>,
    /// Writes that are waiting for send window.
    held: VecDeque<(Duration, Vec<u8>)>,
    headers: Vec<u8>,
}

impl Default for Streams {
    fn default() -> Self {
        let headers = headers("/etcdserverpb.KV/Put");
        let (open, held) = (HashMap::new(), VecDeque::new());
        Self { next: 1, window: FIRST_WINDOW, open, held, headers }
    }
}

/// The HPACK headers of a gRPC call.
pub(in crate::bench) fn headers(path: &str) -> Vec<u8> {
    // Indexes in the static table (RFC 7541, appendix A) for method POST and scheme http, then indexed names with
    // literal values.
    let mut headers = vec![0x83, 0x86];
    let mut add = |name: &[u8], value: &str| {
        headers.extend_from_slice(name);
        headers.push(u8::try_from(value.len()).unwrap_or(0));
        headers.extend_from_slice(value.as_bytes());
    };
    add(&[0x04], path);
    add(&[0x01], "etcd");
    add(&[0x0f, 0x10], "application/grpc");
    add(b"\x00\x02te", "trailers");
    headers
}

/// Writes the connection preface with these settings.
pub(in crate::bench) fn greet(out: &mut Vec<u8>, settings: &[u8]) {
    out.extend_from_slice(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    frame(out, SETTINGS, 0, 0, settings);
    frame(out, WINDOW, 0, 0, &OUR_WINDOW.to_be_bytes());
}

impl Streams {
    fn put(&mut self, began: Duration, message: &[u8], out: &mut Vec<u8>) {
        let stream = self.next;
        self.next += 2;
        self.window -= i64::try_from(message.len()).unwrap_or(i64::MAX);
        self.open.insert(stream, (began, false));
        frame(out, HEADERS, END_HEADERS, stream, &self.headers);
        frame(out, DATA, END_STREAM, stream, message);
    }

    fn has_room(&self, message: &[u8]) -> bool {
        i64::try_from(message.len()).is_ok_and(|length| length <= self.window)
    }
}

impl Speak for Streams {
    fn greet(&mut self, out: &mut Vec<u8>) {
        greet(out, &[]);
    }

    fn write(&mut self, now: Duration, key: &[u8], value: &[u8], out: &mut Vec<u8>) {
        let message = message(key, value);
        if self.held.is_empty() && self.has_room(&message) {
            self.put(now, &message, out);
        } else {
            self.held.push_back((now, message));
        }
    }

    fn take(
        &mut self,
        came: &[u8],
        out: &mut Vec<u8>,
        ended: &mut Vec<(Duration, bool)>,
    ) -> anyhow::Result<usize> {
        let mut taken = 0;
        while let Some((kind, flags, stream, payload)) = first_frame(&came[taken..]) {
            taken += FRAME_HEAD + payload.len();
            match kind {
                SETTINGS if flags & ACK == 0 => frame(out, SETTINGS, ACK, 0, &[]),
                PING if flags & ACK == 0 => frame(out, PING, ACK, 0, payload),
                AWAY => bail!("etcd closed the connection: {}", String::from_utf8_lossy(payload)),
                WINDOW if stream == 0 => {
                    let more = payload.first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes));
                    self.window += i64::from(more & 0x7fff_ffff);
                }
                // A reply contains a revision, so it is never an empty message.
                DATA if payload.len() > MESSAGE_HEAD => {
                    self.open.entry(stream).and_modify(|open| open.1 = true);
                }
                _ => {}
            }
            let ends = match kind {
                DATA | HEADERS => flags & END_STREAM != 0,
                kind => kind == RESET,
            };
            if ends {
                ended.extend(self.open.remove(&stream));
            }
        }
        while let Some((began, message)) = self.held.pop_front() {
            if !self.has_room(&message) {
                self.held.push_front((began, message));
                break;
            }
            self.put(began, &message, out);
        }
        Ok(taken)
    }
}

/// The size of a gRPC message's prefix: the compression flag and the length.
pub(in crate::bench) const MESSAGE_HEAD: usize = 5;

/// A `PutRequest`: fields 1 and 2 are key and value.
pub(in crate::bench) fn message(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut fields = Vec::new();
    for (tag, bytes) in [(0x0a, key), (0x12, value)] {
        fields.push(tag);
        put_varint(&mut fields, bytes.len() as u64);
        fields.extend_from_slice(bytes);
    }
    wrap(&fields)
}

pub(in crate::bench) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value > 0x7f {
        out.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    out.push(value.to_le_bytes()[0]);
}

/// Puts the prefix of a gRPC message before its fields.
pub(in crate::bench) fn wrap(fields: &[u8]) -> Vec<u8> {
    let length = u32::try_from(fields.len()).unwrap_or(u32::MAX);
    [&[0], length.to_be_bytes().as_slice(), fields].concat()
}

pub(in crate::bench) fn frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    out.extend_from_slice(&length.to_be_bytes()[1..]);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}

/// The first complete frame: kind, flags, stream and payload.
pub(in crate::bench) fn first_frame(bytes: &[u8]) -> Option<(u8, u8, u32, &[u8])> {
    let &[a, b, c, kind, flags, s, t, u, v] = bytes.first_chunk::<FRAME_HEAD>()?;
    let length = usize::try_from(u32::from_be_bytes([0, a, b, c])).ok()?;
    let payload = bytes.get(FRAME_HEAD..FRAME_HEAD + length)?;
    Some((kind, flags, u32::from_be_bytes([s & 0x7f, t, u, v]), payload))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEGAN: Duration = Duration::from_micros(7);

    #[test]
    fn a_put_ends_with_its_stream_and_went_well_with_an_answer() {
        let (mut streams, mut out, mut ended) = (Streams::default(), Vec::new(), Vec::new());
        streams.write(BEGAN, b"key", &[b'v'; 200], &mut out);
        let (kind, flags, stream, headers) = first_frame(&out).unwrap();
        assert_eq!((kind, flags, stream), (HEADERS, END_HEADERS, 1));
        let (kind, flags, stream, put) = first_frame(&out[FRAME_HEAD + headers.len()..]).unwrap();
        assert_eq!((kind, flags, stream), (DATA, END_STREAM, 1));
        assert_eq!(put[..13], [0, 0, 0, 0, 208, 0x0a, 3, b'k', b'e', b'y', 0x12, 200, 1]);
        streams.write(BEGAN, b"key", b"v", &mut out);
        out.clear();
        let mut said = Vec::new();
        frame(&mut said, SETTINGS, 0, 0, &[]);
        frame(&mut said, HEADERS, END_HEADERS, 1, &[0x88]);
        frame(&mut said, DATA, 0, 1, &[0; 9]);
        frame(&mut said, HEADERS, END_HEADERS | END_STREAM, 1, &[]);
        frame(&mut said, HEADERS, END_HEADERS | END_STREAM, 3, &[]);
        let whole = said.len();
        said.extend([0, 0, 4]);
        assert_eq!(streams.take(&said, &mut out, &mut ended).unwrap(), whole);
        assert_eq!(ended, [(BEGAN, true), (BEGAN, false)]);
        assert_eq!(first_frame(&out), Some((SETTINGS, ACK, 0, &[][..])));
    }

    #[test]
    fn no_more_is_sent_than_the_server_takes() {
        let (mut streams, mut out, mut ended) = (Streams::default(), Vec::new(), Vec::new());
        let value = vec![0; 1_000];
        for _ in 0..100 {
            streams.write(BEGAN, b"k", &value, &mut out);
        }
        let sent = streams.open.len();
        assert!((60..66).contains(&sent), "{sent}");
        let mut more = Vec::new();
        frame(&mut more, WINDOW, 0, 0, &100_000_u32.to_be_bytes());
        streams.take(&more, &mut out, &mut ended).unwrap();
        assert_eq!((streams.open.len(), streams.held.len()), (100, 0));
    }
}
