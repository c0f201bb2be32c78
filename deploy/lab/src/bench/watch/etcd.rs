//! The clients of etcd for `bench-watch`: blocking gRPC calls, one at a time on each connection.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddrV4, TcpStream};
use std::os::fd::{AsFd as _, BorrowedFd};

use anyhow::{Context as _, bail, ensure};

use super::{Locker, PATIENCE, Put, Store, Watcher};
use crate::bench::beside::Members;
use crate::bench::beside::etcd::{
    ACK, AWAY, DATA, END_HEADERS, END_STREAM, FRAME_HEAD, HEADERS, MESSAGE_HEAD, PING, RESET,
    SETTINGS, first_frame, frame, greet, headers, message, put_varint, wrap,
};

/// The setting for the initial window of each stream, with its highest value.
const STREAM_WINDOW: [u8; 6] = [0, 4, 0x7f, 0xff, 0xff, 0xff];

/// The client addresses, the leader's first.
pub(super) struct Etcd(Vec<SocketAddrV4>);

impl Etcd {
    pub(super) fn new(members: &Members) -> Self {
        let mut endpoints = members.endpoints.clone();
        endpoints.sort_by_key(|endpoint| *endpoint != members.leader);
        Self(endpoints)
    }
}

struct Grpc {
    socket: TcpStream,
    stream: u32,
    frames: Vec<u8>,
    /// The bytes of the current stream that no message has been taken from.
    data: Vec<u8>,
    has_ended: bool,
}

impl Grpc {
    fn connect(to: SocketAddrV4) -> anyhow::Result<Self> {
        let (mut socket, mut out) = (TcpStream::connect(to)?, Vec::new());
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        greet(&mut out, &STREAM_WINDOW);
        socket.write_all(&out)?;
        Ok(Self { socket, stream: 1, frames: Vec::new(), data: Vec::new(), has_ended: false })
    }

    /// Starts a call, and returns its first response.
    fn call(&mut self, path: &str, request: &[u8], flags: u8) -> anyhow::Result<Vec<u8>> {
        let mut out = Vec::new();
        (self.stream, self.has_ended) = (self.stream + 2, false);
        frame(&mut out, HEADERS, END_HEADERS, self.stream, &headers(path));
        frame(&mut out, DATA, flags, self.stream, request);
        self.socket.write_all(&out)?;
        loop {
            if let Some(response) = self.take_message() {
                return Ok(response);
            }
            ensure!(!self.has_ended, "etcd has refused {path}");
            ensure!(self.receive()?, "etcd has not answered {path}");
        }
    }

    /// Reads once. Returns false if nothing has arrived.
    fn receive(&mut self) -> anyhow::Result<bool> {
        let (mut chunk, mut out, mut taken) = ([0; 4_096], Vec::new(), 0);
        match self.socket.read(&mut chunk) {
            Ok(0) => bail!("etcd has closed the connection"),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            read => self.frames.extend_from_slice(&chunk[..read?]),
        }
        while let Some((kind, flags, stream, payload)) = first_frame(&self.frames[taken..]) {
            taken += FRAME_HEAD + payload.len();
            match kind {
                SETTINGS if flags & ACK == 0 => frame(&mut out, SETTINGS, ACK, 0, &[]),
                PING if flags & ACK == 0 => frame(&mut out, PING, ACK, 0, payload),
                AWAY => bail!("etcd has closed the connection"),
                _ if stream != self.stream => {}
                DATA => self.data.extend_from_slice(payload),
                _ => {
                    self.has_ended |= kind == RESET || (kind == HEADERS && flags & END_STREAM != 0)
                }
            }
        }
        self.frames.drain(..taken);
        self.socket.write_all(&out)?;
        Ok(true)
    }

    fn take_message(&mut self) -> Option<Vec<u8>> {
        let (&[_, len @ ..], rest) = self.data.split_first_chunk::<MESSAGE_HEAD>()?;
        let message = rest.get(..u32::from_be_bytes(len) as usize)?.to_vec();
        self.data.drain(..MESSAGE_HEAD + message.len());
        Some(message)
    }
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let (digits, rest) = bytes.split_at(bytes.iter().position(|byte| byte & 0x80 == 0)? + 1);
    *bytes = rest;
    Some(digits.iter().rev().fold(0, |value, digit| value << 7 | u64::from(digit & 0x7f)))
}

/// The occurrences of a protobuf field, each as its number or its bytes.
fn fields(mut message: &[u8], wanted: u64) -> impl Iterator<Item = (u64, &[u8])> {
    let next = move || {
        let (tag, value) = (take_varint(&mut message)?, take_varint(&mut message)?);
        let len = if tag & 7 == 2 { usize::try_from(value).ok()? } else { 0 };
        Some((tag >> 3, value, message.split_off(..len)?))
    };
    core::iter::from_fn(next)
        .filter(move |it| it.0 == wanted)
        .map(|(_, value, bytes)| (value, bytes))
}

/// Field 1 with these bytes.
fn first_field(bytes: &[u8]) -> Vec<u8> {
    let mut field = vec![0x0a];
    put_varint(&mut field, bytes.len() as u64);
    [&field, bytes].concat()
}

impl Store for Etcd {
    fn writer(&self) -> anyhow::Result<Put> {
        let mut grpc = Grpc::connect(self.0[0])?;
        Ok(Box::new(move |key| {
            grpc.call("/etcdserverpb.KV/Put", &message(key, b"value"), END_STREAM).map(drop)
        }))
    }

    fn watcher(&self, member: usize, key: &[u8]) -> anyhow::Result<Box<dyn Watcher>> {
        let mut grpc = Grpc::connect(self.0[member])?;
        // A linearizable read first, so that this member has applied the earlier writes.
        grpc.call("/etcdserverpb.KV/Range", &wrap(&first_field(key)), END_STREAM)?;
        grpc.call("/etcdserverpb.Watch/Watch", &wrap(&first_field(&first_field(key))), 0)?;
        grpc.socket.set_nonblocking(true)?;
        Ok(Box::new(grpc))
    }

    fn locker(&self) -> anyhow::Result<Locker> {
        let mut grpc = Grpc::connect(self.0[0])?;
        let mut ttl = vec![0x08];
        put_varint(&mut ttl, 24 * 3_600);
        let granted = grpc.call("/etcdserverpb.Lease/LeaseGrant", &wrap(&ttl), END_STREAM)?;
        let mut request = [&first_field(b"lock")[..], &[0x10]].concat();
        put_varint(&mut request, fields(&granted, 2).next().context("no lease")?.0);
        Ok(Box::new(move |held| {
            let locked = grpc.call("/v3lockpb.Lock/Lock", &wrap(&request), END_STREAM)?;
            let key = first_field(fields(&locked, 2).next().context("no lock")?.1);
            held();
            grpc.call("/v3lockpb.Lock/Unlock", &wrap(&key), END_STREAM).map(drop)
        }))
    }
}

impl Watcher for Grpc {
    fn descriptor(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    fn events(&mut self) -> anyhow::Result<usize> {
        self.receive()?;
        ensure!(!self.has_ended, "etcd has ended a watch");
        Ok(core::iter::from_fn(|| self.take_message()).map(|it| fields(&it, 11).count()).sum())
    }
}
