//! Reads a snapshot's pairs into separate allocations. The first access to that memory dominates the cost. For a large
//! store, a second thread therefore allocates as many runs of pairs as it can. The order is preserved.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::{self, Scope};
use std::vec;

use r2p2::service::{RestoreError, SnapshotReader};

use super::{Format, Metadata, read_u64};
use crate::bytes::Bytes;
use crate::{KEY_MAX, VALUE_MAX};

/// A run ends with the pair that brings it to this many bytes.
const RUN_BYTES: usize = 256 << 10;

/// Number of runs read ahead. The second thread starts only after this many runs.
const AHEAD: usize = 16;

type Pair = (Bytes, Bytes);

/// The concatenated keys and values, their lengths, and the channel for the resulting pairs.
struct Run(Vec<u8>, Vec<[usize; 2]>, SyncSender<Vec<Pair>>);

impl Run {
    fn make(self) {
        let Self(bytes, lens, to) = self;
        let mut rest = &bytes[..];
        let mut next = |len| Bytes::new(rest.split_off(..len).unwrap_or_default());
        // The receiver is gone if the snapshot turned out to be invalid.
        let _ = to.send(lens.into_iter().map(|[key, value]| (next(key), next(value))).collect());
    }
}

pub(super) struct Pairs<'a, 'b> {
    reader: &'a mut SnapshotReader<'b>,
    unread: usize,
    /// Remaining capacity for keys and values, in bytes.
    pub(super) room: u64,
    format: Format,
    /// The metadata of the pairs that were read, if the format has any.
    pub(super) metadata: VecDeque<Metadata>,
    last_key: Option<Vec<u8>>,
    runs: usize,
    helper: Option<SyncSender<Run>>,
    coming: VecDeque<Receiver<Vec<Pair>>>,
    made: vec::IntoIter<Pair>,
}

impl<'a, 'b> Pairs<'a, 'b> {
    pub(super) fn new(
        reader: &'a mut SnapshotReader<'b>,
        count: usize,
        room: u64,
        format: Format,
    ) -> Self {
        let (coming, made, metadata) = Default::default();
        Self {
            reader,
            unread: count,
            room,
            format,
            metadata,
            last_key: None,
            runs: 0,
            helper: None,
            coming,
            made,
        }
    }

    /// Drop `self` within `scope`, because that stops the second thread.
    pub(super) fn next<'s>(&mut self, scope: &'s Scope<'s, '_>) -> Result<Pair, RestoreError> {
        loop {
            if let Some(pair) = self.made.next() {
                return Ok(pair);
            }
            while self.unread > 0 && self.coming.len() < AHEAD {
                let run = self.read()?;
                self.share_out(run, scope);
            }
            let made = self.coming.pop_front().and_then(|run| run.recv().ok());
            self.reader.check(made.is_some())?;
            self.made = made.unwrap_or_default().into_iter();
        }
    }

    fn share_out<'s>(&mut self, run: Run, scope: &'s Scope<'s, '_>) {
        self.runs += 1;
        if self.runs == AHEAD {
            let (helper, runs) = sync_channel(AHEAD / 4);
            let thread = thread::Builder::new().name("kv-restore".to_owned());
            let started = thread.spawn_scoped(scope, || runs.into_iter().for_each(Run::make));
            self.helper = started.ok().map(|_| helper);
        }
        let Some(helper) = &self.helper else { return run.make() };
        if let Err(TrySendError::Full(run) | TrySendError::Disconnected(run)) = helper.try_send(run)
        {
            run.make();
        }
    }

    fn read(&mut self) -> Result<Run, RestoreError> {
        let mut bytes = Vec::with_capacity(if self.runs == 0 { 0 } else { 2 * RUN_BYTES });
        let mut lens = Vec::new();
        while self.unread > 0 && bytes.len() < RUN_BYTES {
            let at = bytes.len();
            let len = [self.field(2, KEY_MAX, &mut bytes)?, self.field(4, VALUE_MAX, &mut bytes)?];
            let (key, both) = (&bytes[at..at + len[0]], (bytes.len() - at) as u64);
            self.reader.check(self.last_key.as_deref() < Some(key) && both <= self.room)?;
            key.clone_into(self.last_key.get_or_insert_default());
            (self.unread, self.room) = (self.unread - 1, self.room - both);
            lens.push(len);
            if self.format == Format::WithMetadata {
                let mut number = || read_u64(self.reader);
                self.metadata.push_back([number()?, number()?, number()?]);
            }
        }
        let (to, made) = sync_channel(1);
        self.coming.push_back(made);
        Ok(Run(bytes, lens, to))
    }

    /// Appends a field with a length prefix of `width` bytes. The length is checked before allocating.
    fn field(&mut self, width: usize, max: usize, to: &mut Vec<u8>) -> Result<usize, RestoreError> {
        let mut len = [0; 8];
        self.reader.fill(&mut len[8 - width..])?;
        let (at, len) = (to.len(), usize::try_from(u64::from_be_bytes(len)).unwrap_or(usize::MAX));
        self.reader.check(len <= max)?;
        to.resize(at + len, 0);
        self.reader.fill(&mut to[at..]).map(|()| len)
    }
}
