//! Lets another thread follow the streams without a lock: [`Streams`] records its changes, and a [`Mirror`] repeats
//! them on a copy. The journal is not replicated, and never leaves the process.
//!
//! Invariants:
//! - J1. A mirror that has applied all journals since its copy has the same streams as the original.
//! - J2. A journal ends after a whole log entry, so a mirror has all events up to its index.

use core::cell::RefCell;

use planted::Bug;

use crate::fields::{Fields, put_numbers};
use crate::segments::Stored;
use crate::streams::{Stream, StreamOptions, Streams};

/// A journal that grows beyond this many bytes is abandoned, and its reader needs a new copy.
pub const JOURNAL_MAX: usize = 2 << 20;

const OPEN: u8 = 0;
const CLOSE: u8 = 1;
const EMIT: u8 = 2;
const ACKNOWLEDGE: u8 = 3;
const APPLIED: u8 = 4;

pub(crate) enum Change<'a> {
    Open(StreamOptions),
    Close(u64),
    Emit(Stored<'a>),
    Acknowledge(u64),
}

/// The recorded changes, or `None` without a mirror. A clone records nothing.
#[derive(Debug, Default)]
pub(crate) struct Journal(RefCell<Option<Recorded>>);

#[derive(Debug, Default)]
struct Recorded {
    bytes: Vec<u8>,
    /// The length at the last commit.
    committed: usize,
}

impl Clone for Journal {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Journal {
    #[inline]
    pub(crate) fn is_recording(&mut self) -> bool {
        self.0.get_mut().is_some()
    }

    /// Records the event that the stream has just appended.
    #[inline(never)]
    pub(crate) fn record_last_event(&mut self, id: u64, stream: &Stream) {
        let Some(event) = stream.get(stream.retained.next - 1) else {
            unreachable!("S2: a stream retains its newest event")
        };
        self.record(id, &Change::Emit(event));
    }

    pub(crate) fn record(&mut self, id: u64, change: &Change<'_>) {
        let Some(Recorded { bytes: out, .. }) = self.0.get_mut() else { return };
        let mut put = |kind, numbers: &[u64]| {
            out.push(kind);
            put_numbers(out, numbers);
        };
        match *change {
            Change::Open(StreamOptions { capacity, drops_oldest, listener }) => {
                put(OPEN, &[id, capacity, drops_oldest.into(), listener]);
            }
            Change::Close(index) => put(CLOSE, &[id, index]),
            Change::Acknowledge(number) => put(ACKNOWLEDGE, &[id, number]),
            Change::Emit(Stored { index, key, body }) => {
                put(EMIT, &[id]);
                Stored::write(out, index, key, &[body]);
            }
        }
        if out.len() > JOURNAL_MAX {
            *self.0.get_mut() = None;
        }
    }

    #[inline]
    pub(crate) fn commit(&mut self) {
        if let Some(recorded) = self.0.get_mut() {
            recorded.committed = recorded.bytes.len();
        }
    }

    pub(crate) fn roll_back(&mut self) {
        if let Some(recorded) = self.0.get_mut() {
            recorded.bytes.truncate(recorded.committed);
        }
    }
}

impl Streams {
    /// Starts a journal, and returns a copy that can follow it. All entries up to `applied` must be applied, and no
    /// later one begun.
    #[must_use]
    pub fn mirror(&self, applied: u64) -> Mirror {
        self.journal.0.replace(Some(Recorded::default()));
        let mut streams = self.clone();
        streams.totals.bytes_max = u64::MAX;
        Mirror { streams, applied }
    }

    /// Passes the changes since the last call to `send`, under the same condition as [`Self::mirror`]. `send` also
    /// learns whether any stream has changed. It returns whether it has delivered the bytes.
    ///
    /// Returns false if the journal has ended, because it was too long or not delivered, or because these streams have
    /// replaced the original ones. The mirror must then be replaced.
    pub fn send_journal(&self, applied: u64, send: impl FnOnce(&[u8], bool) -> bool) -> bool {
        let journal = &mut *self.journal.0.borrow_mut();
        let Some(Recorded { bytes, committed }) = journal else { return false };
        let has_changes = !bytes.is_empty();
        bytes.push(APPLIED);
        put_numbers(bytes, &[applied]);
        let is_sent = send(bytes, has_changes);
        bytes.clear();
        *committed = 0;
        journal.take_if(|_| !is_sent);
        is_sent
    }
}

/// A change that [`Streams::take_changes`] reports.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Journaled<'a> {
    Opened,
    Closed,
    Acknowledged(u64),
    Emitted { key: &'a [u8], body: &'a [u8] },
}

/// The simulator checks mirrors against these, so they use none.
#[doc(hidden)]
impl Streams {
    /// Like [`Self::send_journal`], but passes each change to `take`, with its stream's ID.
    pub fn take_changes(&self, mut take: impl FnMut(u64, Journaled<'_>)) -> bool {
        let mut read = |kind, fields: &mut Fields<'_>| {
            let id = fields.u64()?;
            match kind {
                OPEN => fields.array::<24>().map(|_| take(id, Journaled::Opened)),
                CLOSE => fields.u64().map(|_| take(id, Journaled::Closed)),
                EMIT => Stored::read(fields)
                    .map(|it| take(id, Journaled::Emitted { key: it.key, body: it.body })),
                ACKNOWLEDGE => fields.u64().map(|number| take(id, Journaled::Acknowledged(number))),
                _ => Some(()),
            }
        };
        self.send_journal(0, |journal, _| {
            let fields = &mut Fields(journal);
            core::iter::from_fn(|| Some(read(fields.u8()?, fields))).all(|read| read.is_some())
        })
    }

    /// The number of events that an open stream has dropped.
    #[must_use]
    pub fn dropped(&self, id: u64) -> u64 {
        self.open.get(id).map_or(0, |stream| stream.retained.first - 1)
    }
}

/// A copy of a machine's streams, from which listeners are served.
#[derive(Clone, Debug, Default)]
pub struct Mirror {
    pub(crate) streams: Streams,
    pub(crate) applied: u64,
}

impl Mirror {
    /// The log index up to which it has all events.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Notes that it has all events up to this index. Entries that the service does not execute leave no journal.
    pub fn advance(&mut self, applied: u64) {
        self.applied = self.applied.max(applied);
    }

    /// Applies whole journals. It calls `closing` just before a stream is closed, which is the last chance to send its
    /// events.
    ///
    /// # Panics
    ///
    /// If the bytes are not the next journals of the original.
    pub fn apply(&mut self, journals: &[u8], mut closing: impl FnMut(&Self, u64)) {
        let mut fields = Fields(journals);
        while let Some(kind) = fields.u8() {
            let is_applied = self.apply_change(kind, &mut fields, &mut closing);
            assert_eq!(is_applied, Some(true), "J1: the mirror repeats a change of kind {kind}");
            self.streams.commit();
        }
    }

    fn apply_change(
        &mut self,
        kind: u8,
        fields: &mut Fields<'_>,
        closing: &mut impl FnMut(&Self, u64),
    ) -> Option<bool> {
        let id = fields.u64()?;
        match kind {
            OPEN => {
                let (capacity, drops_oldest) = (fields.u64()?, fields.u64()? != 0);
                let options = StreamOptions { capacity, drops_oldest, listener: fields.u64()? };
                self.streams.open(id, options).ok()?;
            }
            CLOSE => {
                let index = fields.u64()?;
                self.advance(index.saturating_sub(1));
                closing(self, id);
                return Some(self.streams.close(id, index));
            }
            EMIT => {
                let Stored { index, key, body } = Stored::read(fields)?;
                if Bug::RetentionOutsideLog.is_planted()
                    && self.streams.open.get(id)?.last_index() <= self.applied
                {
                    self.streams.acknowledge(id, u64::MAX);
                }
                self.streams.emit(id, index, key, &[body]).ok()?;
            }
            ACKNOWLEDGE => self.streams.acknowledge(id, fields.u64()?),
            APPLIED => self.advance(id),
            _ => return None,
        }
        Some(true)
    }
}
