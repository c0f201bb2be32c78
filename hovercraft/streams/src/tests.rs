//! A simple model of [`Streams`], and a seeded service that changes both alike.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

use crate::{EVENT_OVERHEAD, Mirror, STREAM_BYTES_MAX, StreamError, StreamOptions, Streams};

mod bytes;
mod delivery;
mod state;

const CLUSTER: u64 = 7;

/// The service uses the stream IDs below this.
const IDS: u64 = 3;

const KEYS: [&[u8]; 4] = [b"", b"a", b"ab", b"b"];

#[derive(Clone, Debug, Eq, PartialEq)]
struct Emitted {
    index: u64,
    key: Vec<u8>,
    body: Vec<u8>,
}

/// One opening of a stream, with every event that it ever had.
#[derive(Clone, Debug)]
struct Opening {
    options: StreamOptions,
    events: Vec<Emitted>,
    dropped: usize,
}

impl Opening {
    fn free(&self) -> Option<usize> {
        let sizes = self.events[self.dropped..].iter().map(|it| it.key.len() + it.body.len());
        let used = sizes.map(|len| len + EVENT_OVERHEAD).sum();
        self.capacity().checked_sub(used)
    }

    fn capacity(&self) -> usize {
        usize::try_from(self.options.capacity).unwrap()
    }
}

#[derive(Clone, Debug)]
struct Model {
    /// Generation 1 comes first.
    openings: Vec<Opening>,
    /// The positions of the open streams in `openings`.
    open: BTreeMap<u64, usize>,
    /// The ID and the log index of each closing.
    closings: Vec<(u64, u64)>,
    bytes_max: u64,
}

impl Model {
    fn reserved(&self) -> u64 {
        self.open.values().map(|&at| self.openings[at].options.capacity + 1_024).sum()
    }

    fn open(&mut self, id: u64, options: StreamOptions) -> Result<(), StreamError> {
        if self.open.contains_key(&id) {
            return Err(StreamError::AlreadyOpen);
        }
        if self.reserved() + options.capacity + 1_024 > self.bytes_max {
            return Err(StreamError::NoRoom);
        }
        self.open.insert(id, self.openings.len());
        self.openings.push(Opening { options, events: Vec::new(), dropped: 0 });
        Ok(())
    }

    fn emit(&mut self, id: u64, event: Emitted) -> Result<u64, StreamError> {
        let stream = &mut self.openings[*self.open.get(&id).ok_or(StreamError::NotOpen)?];
        let size = EVENT_OVERHEAD + event.key.len() + event.body.len();
        if size > stream.capacity() {
            return Err(StreamError::TooLong);
        }
        if !stream.options.drops_oldest && stream.free() < Some(size) {
            return Err(StreamError::Full);
        }
        stream.events.push(event);
        while stream.free().is_none() {
            stream.dropped += 1;
        }
        Ok(stream.events.len() as u64)
    }

    fn acknowledge(&mut self, id: u64, number: usize) {
        if let Some(&at) = self.open.get(&id) {
            let stream = &mut self.openings[at];
            stream.dropped = number.clamp(stream.dropped, stream.events.len());
        }
    }

    fn assert_describes(&self, streams: &Streams) {
        assert_eq!((streams.count(), streams.reserved()), (self.open.len(), self.reserved()));
        for id in 0..IDS {
            let events = streams.events(CLUSTER, id);
            assert_eq!(streams.is_open(id), self.open.contains_key(&id));
            let Some(&at) = self.open.get(&id) else { continue };
            let stream = &self.openings[at];
            assert_eq!(events.len(), stream.events.len() - stream.dropped);
            for (place, event) in (stream.dropped..).zip(events) {
                let is_last = stream.events.get(place + 1).is_none_or(|it| it.index > event.index);
                assert_eq!(
                    (event.cursor.generation, event.cursor.number, event.is_last),
                    (at as u64 + 1, place as u64 + 1, is_last)
                );
                let event = Emitted { index: event.index, key: event.key, body: event.body };
                assert_eq!(event, stream.events[place]);
            }
            let free = if stream.options.drops_oldest {
                stream.capacity()
            } else {
                stream.free().unwrap()
            };
            assert_eq!(streams.room(id), free.saturating_sub(EVENT_OVERHEAD));
        }
    }
}

struct Service {
    streams: Streams,
    model: Model,
    index: u64,
    random: Xoshiro256PlusPlus,
}

impl Service {
    fn new(seed: u64) -> Self {
        Self {
            streams: Streams::default(),
            model: Model {
                openings: Vec::new(),
                open: BTreeMap::new(),
                closings: Vec::new(),
                bytes_max: STREAM_BYTES_MAX,
            },
            index: 0,
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
        }
    }

    /// Applies a log entry of a few calls. Some of them are rolled back.
    fn apply_entry(&mut self) {
        self.index += 1;
        for _ in 0..self.random.random_range(0..3) {
            let before = self.random.random_ratio(1, 5).then(|| self.model.clone());
            for _ in 0..self.random.random_range(0..if before.is_some() { 24 } else { 6 }) {
                self.change();
            }
            if let Some(before) = before {
                self.streams.roll_back();
                self.model = before;
            }
            self.streams.commit();
        }
    }

    fn change(&mut self) {
        let Self { streams, model, index, random } = self;
        let id = random.random_range(0..IDS);
        match random.random_range(0..100) {
            0..8 => {
                let capacity = [0, 90, 700, 3_000][random.random_range(0..4)];
                let options =
                    StreamOptions { capacity, drops_oldest: random.random(), listener: 0 };
                assert_eq!(streams.open(id, options), model.open(id, options));
            }
            8..10 => {
                let was_open = model.open.remove(&id).is_some();
                model.closings.extend(was_open.then_some((id, *index)));
                assert_eq!(streams.close(id, *index), was_open);
            }
            10 => {
                model.bytes_max = random.random_range(3_000..20_000);
                streams.set_bytes_max(model.bytes_max);
            }
            11..20 => {
                let count = model.open.get(&id).map_or(0, |&at| model.openings[at].events.len());
                let number = random.random_range(0..count + 3);
                streams.acknowledge(id, number as u64);
                model.acknowledge(id, number);
            }
            _ => {
                let key = KEYS[random.random_range(0..KEYS.len())];
                let body = vec![random.random(); random.random_range(0..80)];
                let parts = body.split_at(body.len() / 3);
                let number = streams.emit(id, *index, key, &[parts.0, parts.1]);
                assert_eq!(
                    number,
                    model.emit(id, Emitted { index: *index, key: key.into(), body })
                );
            }
        }
    }
}

/// The journal up to this index, or `None` if it has ended.
fn journal(streams: &Streams, applied: u64) -> Option<Vec<u8>> {
    let mut journal = Vec::new();
    let keep = |bytes: &[u8], _| {
        journal.extend_from_slice(bytes);
        true
    };
    streams.send_journal(applied, keep).then_some(journal)
}

/// Stream 1 with these options, and an event for each log index.
fn with_events(options: StreamOptions, indexes: &[u64]) -> Streams {
    let mut streams = Streams::default();
    streams.open(1, options).unwrap();
    for &index in indexes {
        streams.emit(1, index, b"k", &[b"v"]).unwrap();
    }
    streams.commit();
    streams
}

fn follow(mirror: &mut Mirror, streams: &Streams, applied: u64) {
    mirror.apply(&journal(streams, applied).unwrap(), |_, _| {});
}
