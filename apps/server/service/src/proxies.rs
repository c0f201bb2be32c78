//! The replicated state of the proxies: their connections, and the output that is on its way to them.
//!
//! Invariants:
//! - P1. A proxy's batches are applied once each, in the order of their sequence numbers.
//! - P2. Each frame is either an event of the proxy's stream, or is kept for a repeated batch until the proxy must have
//!   received it.
//! - P3. The server's ID of a connection is the proxy's number, followed by the 40 bits of the connection's number.
//! - P4. Once the server has a host hash, each frame ends with a stamp of the newest one.

use std::collections::{BTreeMap, BTreeSet};

use hovercraft_machine::{Caller, StreamOptions};

use crate::Env;
use crate::host_reads::{HostHashes, Stamp};
use crate::wire::{
    BATCHES_MAX, CONNECTION_NUMBERS, CONNECTIONS_MAX, INLINE_MAX, Put, Record, Take,
};

const PROXY_NUMBERS: u32 = 1 << 24;

/// The windows of the connections bound a stream's memory. This capacity only backs them up.
const STREAM_BYTES: u64 = 32 << 30;

/// A frame ends after the record that makes it this long.
const FRAME_FULL: usize = 256 << 10;

pub(crate) struct Proxy {
    /// Also the ID of its stream.
    pub(crate) session: u64,
    inline_max: u32,
    pub(crate) next_batch: u64,
    next_frame: u64,
    last_connection: u64,
    pub(crate) connections: BTreeSet<u64>,
    /// The frames in the replies to the last batches, by sequence number (P2).
    replies: Vec<Vec<u8>>,
    /// The frame that the current call writes. It is empty between calls.
    frame: Vec<u8>,
    has_overflowed: bool,
    /// A copy of the newest host hash (P4).
    host_hash: Option<u64>,
}

fn slot(sequence: u64) -> usize {
    usize::try_from(sequence % BATCHES_MAX).unwrap_or(0)
}

impl Proxy {
    /// Records a new connection. Returns false if its number is not new, or if the proxy has too many.
    pub(crate) fn open(&mut self, connection: u64) -> bool {
        let is_new = connection > self.last_connection;
        self.last_connection = self.last_connection.max(connection);
        is_new && self.connections.len() < CONNECTIONS_MAX && self.connections.insert(connection)
    }

    pub(crate) fn send(&mut self, env: &mut Env, record: Record<'_>) {
        if self.frame.is_empty() {
            self.frame.put_u64(self.next_frame);
            self.next_frame += 1;
        }
        record.put(&mut self.frame);
        if self.frame.len() >= FRAME_FULL {
            self.emit(env);
        }
    }

    /// P4.
    fn stamp(&mut self, env: &Env) {
        if let Some(hash) = self.host_hash {
            Stamp { index: env.index(), hash }.put(&mut self.frame);
        }
    }

    fn emit(&mut self, env: &mut Env) {
        if !self.frame.is_empty() {
            self.stamp(env);
            self.has_overflowed |= env.emit(self.session, &[], &self.frame).is_err();
            self.frame.clear();
        }
    }

    /// Ends the current batch. Its frame becomes its reply if it is short enough.
    pub(crate) fn end_batch(&mut self, env: &Env) {
        let slot = slot(self.next_batch);
        self.replies[slot].clear();
        let len = self.frame.len() + self.host_hash.map_or(0, |_| Stamp::LEN);
        if !self.frame.is_empty() && len <= self.inline_max as usize {
            self.stamp(env);
            self.replies[slot].append(&mut self.frame);
        }
        self.next_batch += 1;
    }

    /// The frame in the reply to an applied batch. The proxy already has that of an older one.
    pub(crate) fn reply(&self, sequence: u64) -> &[u8] {
        if self.next_batch - sequence <= BATCHES_MAX { &self.replies[slot(sequence)] } else { &[] }
    }
}

/// P3.
pub(crate) fn server_id(proxy: u32, connection: u64) -> u64 {
    u64::from(proxy) * CONNECTION_NUMBERS + connection
}

#[derive(Default)]
pub(crate) struct Proxies {
    pub(crate) by_number: BTreeMap<u32, Proxy>,
    last_number: u32,
    pub(crate) host_hashes: HostHashes,
}

impl Proxies {
    /// P4. Add a hash before the output of the step that has read from the host.
    pub(crate) fn change_host_hashes<T>(&mut self, change: impl FnOnce(&mut HostHashes) -> T) -> T {
        let result = change(&mut self.host_hashes);
        self.by_number.values_mut().for_each(|proxy| proxy.host_hash = self.host_hashes.newest());
        result
    }

    pub(crate) fn of_session(&self, session: u64) -> Option<u32> {
        self.by_number.iter().find(|(_, it)| it.session == session).map(|(&number, _)| number)
    }

    pub(crate) fn connections(&self) -> u64 {
        self.by_number.values().map(|proxy| proxy.connections.len() as u64).sum()
    }

    /// Returns the number of the caller's proxy, and registers it if necessary. It needs a session.
    pub(crate) fn attach(&mut self, env: &mut Env, caller: Caller, inline_max: u32) -> Option<u32> {
        let session = caller.session()?;
        if let Some(number) = self.of_session(session) {
            return Some(number);
        }
        let options = StreamOptions::until_acknowledged(STREAM_BYTES);
        env.open_stream(session, caller.key().map_or(options, |key| options.only_for(key))).ok()?;
        let mut numbers = (1..PROXY_NUMBERS).map(|step| (self.last_number + step) % PROXY_NUMBERS);
        self.last_number = numbers.find(|number| !self.by_number.contains_key(number))?;
        let proxy = Proxy {
            session,
            inline_max: inline_max.min(INLINE_MAX),
            next_batch: 0,
            next_frame: 0,
            last_connection: 0,
            connections: BTreeSet::new(),
            replies: (0..BATCHES_MAX).map(|_| Vec::new()).collect(),
            frame: Vec::new(),
            has_overflowed: false,
            host_hash: self.host_hashes.newest(),
        };
        self.by_number.insert(self.last_number, proxy);
        Some(self.last_number)
    }

    /// Removes a proxy, and returns the server's IDs of its connections.
    pub(crate) fn detach(
        &mut self,
        env: &mut Env,
        number: u32,
    ) -> impl Iterator<Item = u64> + use<> {
        let proxy = self.by_number.remove(&number).inspect(|proxy| {
            env.close_stream(proxy.session);
        });
        proxy.into_iter().flat_map(|it| it.connections).map(move |it| server_id(number, it))
    }

    /// The proxy of an open connection, and the connection's number there.
    pub(crate) fn route(&mut self, id: u64) -> Option<(&mut Proxy, u64)> {
        let proxy = self.by_number.get_mut(&u32::try_from(id / CONNECTION_NUMBERS).ok()?)?;
        let connection = id % CONNECTION_NUMBERS;
        proxy.connections.contains(&connection).then_some((proxy, connection))
    }

    pub(crate) fn close_all(&mut self, env: &mut Env) {
        for proxy in self.by_number.values_mut() {
            for connection in core::mem::take(&mut proxy.connections) {
                proxy.send(env, Record::Closed(connection));
            }
        }
    }

    /// Emits the unfinished frames. Returns a proxy that has lost a frame, because its stream is full.
    pub(crate) fn flush(&mut self, env: &mut Env) -> Option<u32> {
        let mut overflowed = None;
        for (&number, proxy) in &mut self.by_number {
            proxy.emit(env);
            overflowed = overflowed.or(proxy.has_overflowed.then_some(number));
        }
        overflowed
    }

    pub(crate) fn put(&self, version: u16, to: &mut Vec<u8>) {
        if version >= 3 {
            self.host_hashes.put(to);
        }
        to.put_u32(self.last_number);
        to.put_list(&self.by_number, |to, (&number, proxy)| {
            to.put_u32(number);
            to.put_u32(proxy.inline_max);
            for value in [proxy.session, proxy.next_batch, proxy.next_frame, proxy.last_connection]
            {
                to.put_u64(value);
            }
            to.put_list(&proxy.connections, |to, &connection| to.put_u64(connection));
            proxy.replies.iter().for_each(|reply| to.put_bytes(reply));
        });
    }

    pub(crate) fn take(version: u16, from: &mut &[u8]) -> Option<Self> {
        let host_hashes =
            if version >= 3 { HostHashes::take(from)? } else { HostHashes::default() };
        let take_number = |from: &mut &[u8]| from.u32().filter(|&it| it < PROXY_NUMBERS);
        let last_number = take_number(from)?;
        let by_number = from.list(|from| {
            let number = take_number(from)?;
            let proxy = Proxy {
                inline_max: from.u32()?,
                session: from.u64()?,
                next_batch: from.u64()?,
                next_frame: from.u64()?,
                last_connection: from.u64()?,
                connections: from.list(|from| from.u64().filter(|&it| it < CONNECTION_NUMBERS))?,
                replies: (0..BATCHES_MAX)
                    .map(|_| from.sized().map(Vec::from))
                    .collect::<Option<_>>()?,
                frame: Vec::new(),
                has_overflowed: false,
                host_hash: host_hashes.newest(),
            };
            Some((number, proxy))
        })?;
        Some(Self { by_number, last_number, host_hashes })
    }
}
