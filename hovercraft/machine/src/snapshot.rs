//! The runtime's part of a snapshot, which precedes the machine's bytes (docs/internals/storage-format.md).
//!
//! ```text
//! magic 16 · format 2 · version 2 · cluster ID 8 · timer limit 4
//! settings: length 4, then UTF-8
//! sessions: count 8, then for each in ascending order: session 8 · address 16 · port 2
//! timers:   count 8, then for each in the order of firing: time 8 · ID 8
//! in format 3:
//!   dated timers, like the timers
//!   description: version 2 (0 if there is none) · length 4, then UTF-8
//!   date: 0, or 1 · log time 8 · date 8 · floor 8
//! streams:  from format 2 on, as `hovercraft-streams` writes them
//! ```
//!
//! All numbers are big endian. A snapshot without the magic is that of version 0, and belongs to the machine alone.

use hovercraft_streams::cow_map::CowMap;
use hovercraft_streams::{StreamPieces, Streams};
use planted::Bug;
use r2p2::request_id::ClientAddress;
use r2p2::service::events::{INTERFACE_MAX, MACHINE_MAGIC as MAGIC, SETTINGS_MAX};
use r2p2::service::{NextPiece, Pieces, RestoreError, Snapshot, SnapshotBytes, SnapshotReader};

use crate::calendar::Calendar;
use crate::env::Description;
use crate::timers::{Position, Timers};
use crate::{Env, Machine, TIMERS_MAX};

/// A machine that has never used streams keeps the first format.
const WITHOUT_STREAMS: u16 = 1;
const WITH_STREAMS: u16 = 2;
/// Only a typed service has this format, from protocol level 9 on.
const DESCRIBED: u16 = 3;

/// The number of timers that are serialized at a time.
const TIMERS_PER_PIECE: usize = 4_096;

/// The runtime's state.
pub(crate) struct Header {
    pub(crate) version: u16,
    pub(crate) cluster: u64,
    pub(crate) settings: String,
    pub(crate) sessions: CowMap<ClientAddress>,
    pub(crate) timers: Timers,
    pub(crate) streams: Streams,
    pub(crate) described: Described,
}

/// What format 3 adds.
pub(crate) struct Described {
    pub(crate) dated_timers: Timers,
    pub(crate) description: Option<Description>,
    pub(crate) calendar: Option<Calendar>,
}

impl Default for Described {
    fn default() -> Self {
        Self { dated_timers: Timers::new(u32::MAX), description: None, calendar: None }
    }
}

impl Default for Header {
    fn default() -> Self {
        let (version, cluster, settings, streams) = Default::default();
        let (sessions, timers) = (CowMap::default(), Timers::new(TIMERS_MAX));
        Self {
            version,
            cluster,
            settings,
            sessions,
            timers,
            streams,
            described: Described::default(),
        }
    }
}

/// Captures the runtime's state. The reader's thread sorts and serializes it.
pub(crate) fn write<M: Machine>(
    env: &Env<M::Settings>,
    settings: &str,
    sessions: &CowMap<ClientAddress>,
    machine: Option<Box<dyn Snapshot>>,
) -> Box<dyn Snapshot> {
    let Env { version, cluster, timers, streams, .. } = env;
    let is_described = env.description.is_some() || env.calendar.is_some();
    let format = match is_described {
        true => DESCRIBED,
        false if streams.is_unused() => WITHOUT_STREAMS,
        false => WITH_STREAMS,
    };
    let mut front = MAGIC.to_vec();
    front.extend(format.to_be_bytes());
    front.extend(version.to_be_bytes());
    front.extend(cluster.to_be_bytes());
    front.extend(timers.max.to_be_bytes());
    put_text(&mut front, settings);
    let is_left_out = Bug::SnapshotWithoutTimers.is_planted();
    let timers = if is_left_out { CowMap::default() } else { timers.by_id.clone() };
    let mut unread =
        vec![Part::Bytes(front), Part::Sessions(sessions.clone()), Part::Timers(timers)];
    if is_described {
        unread.push(Part::Timers(env.dated_timers.by_id.clone()));
        unread.push(Part::Bytes(description_and_date(env)));
    }
    let streams = (format != WITHOUT_STREAMS).then(|| streams.pieces());
    let parts = Parts { unread: unread.into_iter(), timers: Vec::new(), streams };
    let machine = machine.unwrap_or_else(|| Box::new(SnapshotBytes::default()));
    Box::new(Whole { header: Pieces::new(parts), history_streams: M::HISTORY_STREAMS, machine })
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    bytes.extend(u32::try_from(text.len()).unwrap_or(u32::MAX).to_be_bytes());
    bytes.extend(text.as_bytes());
}

fn description_and_date<S>(env: &Env<S>) -> Vec<u8> {
    let description = env.description.as_ref();
    let mut bytes = description.map_or(0, |stored| stored.version).to_be_bytes().to_vec();
    put_text(&mut bytes, description.map_or("", |stored| &stored.text));
    bytes.push(env.calendar.is_some().into());
    if let Some(Calendar { log_time_us, date_us, floor_us }) = env.calendar {
        bytes.extend([log_time_us, date_us, floor_us].map(u64::to_be_bytes).as_flattened());
    }
    bytes
}

enum Part {
    Bytes(Vec<u8>),
    Sessions(CowMap<ClientAddress>),
    Timers(CowMap<Position>),
}

struct Parts {
    unread: std::vec::IntoIter<Part>,
    /// The timers of the current part that are left to write, with the next one at the end.
    timers: Vec<(u64, Position)>,
    streams: Option<StreamPieces>,
}

impl NextPiece for Parts {
    fn next_piece(&mut self, piece: &mut Vec<u8>) -> bool {
        while self.timers.is_empty()
            && let Some(part) = self.unread.next()
        {
            match part {
                Part::Bytes(bytes) => piece.extend(bytes),
                Part::Sessions(sessions) => {
                    piece.extend((sessions.len() as u64).to_be_bytes());
                    for (session, client) in sessions.sorted_by(|&(session, _)| session) {
                        piece.extend(session.to_be_bytes());
                        piece.extend(client.ip);
                        piece.extend(client.port.to_be_bytes());
                    }
                }
                Part::Timers(timers) => {
                    piece.extend((timers.len() as u64).to_be_bytes());
                    self.timers = timers.sorted_by(|&(_, position)| core::cmp::Reverse(position));
                }
            }
        }
        let rest = self.timers.len().saturating_sub(TIMERS_PER_PIECE);
        for (id, (due_us, _)) in self.timers.drain(rest..).rev() {
            piece.extend(due_us.to_be_bytes());
            piece.extend(id.to_be_bytes());
        }
        !piece.is_empty() || self.streams.as_mut().is_some_and(|it| it.next_piece(piece))
    }
}

struct Whole {
    header: Pieces<Parts>,
    history_streams: &'static [u64],
    machine: Box<dyn Snapshot>,
}

impl Snapshot for Whole {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        match self.header.read(buffer) {
            0 => self.machine.read(buffer),
            len => len,
        }
    }

    fn only_compared(&mut self) {
        self.machine.only_compared();
    }

    fn make_backup(&mut self) {
        if let Some(streams) = &mut self.header.source_mut().streams {
            streams.omit_events(self.history_streams);
        }
        self.machine.make_backup();
    }
}

/// A snapshot from which the runtime has read its part, or to which it has returned bytes that were no magic.
pub(crate) struct Rest<'a> {
    returned: SnapshotBytes,
    snapshot: &'a mut dyn Snapshot,
    offset: u64,
}

impl Rest<'_> {
    /// The number of bytes that were consumed.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }
}

impl Snapshot for Rest<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> usize {
        let len = match self.returned.read(buffer) {
            0 => self.snapshot.read(buffer),
            len => len,
        };
        self.offset += len as u64;
        len
    }
}

/// Reads the runtime's part, if the snapshot has one. Memory grows only with the bytes that were read.
pub(crate) fn read(
    snapshot: &mut dyn Snapshot,
) -> Result<(Option<Header>, Rest<'_>), RestoreError> {
    let (mut first, mut len) = ([0; MAGIC.len()], 0);
    while len < first.len()
        && let more @ 1.. = snapshot.read(&mut first[len..])
    {
        len += more;
    }
    let mut rest =
        Rest { returned: SnapshotBytes::new(first[..len].to_vec()), snapshot, offset: 0 };
    let header = (first == MAGIC).then(|| read_header(&mut SnapshotReader::new(&mut rest)));
    Ok((header.transpose()?, rest))
}

fn read_header(reader: &mut SnapshotReader<'_>) -> Result<Header, RestoreError> {
    let (magic, format) = (reader.array()?, u16::from_be_bytes(reader.array()?));
    reader.check(magic == MAGIC && (WITHOUT_STREAMS..=DESCRIBED).contains(&format))?;
    let version = u16::from_be_bytes(reader.array()?);
    let cluster = u64::from_be_bytes(reader.array()?);
    let mut timers = Timers::new(u32::from_be_bytes(reader.array()?));
    let settings = read_text(reader, SETTINGS_MAX)?;
    let mut sessions = CowMap::default();
    for _ in 0..u64::from_be_bytes(reader.array()?) {
        let session = u64::from_be_bytes(reader.array()?);
        let client =
            ClientAddress { ip: reader.array()?, port: u16::from_be_bytes(reader.array()?) };
        reader.check(session != 0 && sessions.insert(session, client).is_none())?;
    }
    read_timers(reader, &mut timers)?;
    let described =
        if format == DESCRIBED { read_described(reader)? } else { Described::default() };
    let streams =
        if format == WITHOUT_STREAMS { Streams::default() } else { Streams::read(reader)? };
    let timer_count = timers.by_id.len() + described.dated_timers.by_id.len();
    let is_empty = settings.len() + sessions.len() + timer_count == 0 && streams.is_unused();
    reader.check(version > 0 || is_empty)?;
    Ok(Header { version, cluster, settings, sessions, timers, streams, described })
}

fn read_text(reader: &mut SnapshotReader<'_>, len_max: usize) -> Result<String, RestoreError> {
    let len = u32::from_be_bytes(reader.array()?) as usize;
    reader.check(len <= len_max)?;
    let mut bytes = vec![0; len];
    reader.fill(&mut bytes)?;
    let text = String::from_utf8(bytes);
    reader.check(text.is_ok())?;
    Ok(text.unwrap_or_default())
}

fn read_timers(reader: &mut SnapshotReader<'_>, timers: &mut Timers) -> Result<(), RestoreError> {
    for _ in 0..u64::from_be_bytes(reader.array()?) {
        let due_us = u64::from_be_bytes(reader.array()?);
        let id = u64::from_be_bytes(reader.array()?);
        reader.check(timers.append(id, due_us).is_none())?;
    }
    Ok(())
}

fn read_described(reader: &mut SnapshotReader<'_>) -> Result<Described, RestoreError> {
    let mut described = Described::default();
    read_timers(reader, &mut described.dated_timers)?;
    let version = u16::from_be_bytes(reader.array()?);
    let text = read_text(reader, if version > 0 { INTERFACE_MAX } else { 0 })?;
    described.description = (version > 0).then(|| Description { version, text: text.into() });
    let [has_date] = reader.array()?;
    reader.check(has_date == 1 || (has_date == 0 && version > 0))?;
    if has_date == 1 {
        described.calendar = Some(Calendar {
            log_time_us: u64::from_be_bytes(reader.array()?),
            date_us: u64::from_be_bytes(reader.array()?),
            floor_us: u64::from_be_bytes(reader.array()?),
        });
    }
    Ok(described)
}
