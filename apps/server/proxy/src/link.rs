//! The session with the cluster: sends batches until they are answered, and puts frames in order (X1).
//!
//! The client retries lost packets itself. A request can still fail, for example in a long outage, and the service then
//! refuses its successors. The link therefore sends all unanswered batches again. The service recognizes repetitions.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use app_common::pacing::Pacing;
use hovercraft_client::{CallError, Client, ClientBuilder, Kind, Reason, SubmitError};
use hovercraft_config::Group;
use server_service::wire::{
    self, Attach, Attached, BATCH_OVERHEAD, BATCHES_MAX, Batch, Code, Record,
};

use crate::clients::Clients;

pub(crate) const FOREIGN: &str =
    "cannot parse the cluster's reply. Check that the nodes run `service: server` of this release";

/// The usual limit of a batch, in bytes.
const BATCH_BYTES: usize = 32 << 10;

/// With this many batches in flight, the next one waits until it is full, or for the measured round trip divided by
/// this number.
const OPEN_FREELY: u32 = 2;

/// The delay after the client had no room for a batch.
const FULL_PAUSE: Duration = Duration::from_millis(1);

/// The longest time without a batch. Batches renew the session, acknowledge events and carry the date.
const BEAT: Duration = Duration::from_secs(1);

/// Events of this many bytes are acknowledged at once, so that the nodes can drop them.
const UNACKNOWLEDGED_MAX: usize = 1 << 20;

/// The delay before batches are sent again.
const PAUSE: Duration = Duration::from_millis(10);

/// A tag is the sequence number, followed by this many bits of the attempt.
const ATTEMPT_BITS: u32 = 16;

/// Passes on frames in the order of their numbers.
#[derive(Debug, Default)]
pub(crate) struct Frames {
    next: u64,
    /// Frames that overtook another. The connections' windows bound them.
    early: BTreeMap<u64, Vec<u8>>,
    /// Since when the next frame is missing.
    missing_since: Option<Instant>,
}

impl Frames {
    pub(crate) fn add(
        &mut self,
        frame: &[u8],
        now: Instant,
        mut deliver: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (number, records) = wire::split_frame(frame).context(FOREIGN)?;
        if number > self.next {
            self.early.insert(number, records.to_vec());
            self.missing_since.get_or_insert(now);
        } else if number == self.next {
            deliver(records)?;
            self.next += 1;
            while let Some(records) = self.early.remove(&self.next) {
                deliver(&records)?;
                self.next += 1;
            }
            self.missing_since = (!self.early.is_empty()).then_some(now);
        }
        Ok(())
    }
}

#[derive(Debug)]
struct Flight {
    records: Vec<u8>,
    sealed_at: Instant,
    is_answered: bool,
}

#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) client: Client,
    pub(crate) frames: Frames,
    pub(crate) pacing: Pacing,
    /// The log index at which the proxy was attached.
    pub(crate) attached_at: u64,
    proxy: u32,
    /// The most bytes of records in a batch.
    records_max: usize,
    /// The records of the next batch.
    open: Vec<u8>,
    /// The batches from the oldest unanswered one on, which has the sequence number `first`.
    flights: VecDeque<Flight>,
    first: u64,
    /// How many of them this attempt has submitted.
    submitted: usize,
    attempt: u16,
    resume_at: Instant,
    sealed_at: Instant,
    last_event: u64,
    unacknowledged: usize,
    /// How long a frame may be missing.
    patience: Duration,
    /// The last reason why a batch failed, until one succeeds.
    trouble: Option<CallError>,
    spare: Vec<Vec<u8>>,
    request: Vec<u8>,
}

impl Link {
    pub(crate) fn open(builder: &ClientBuilder, group: &Group) -> anyhow::Result<(Self, Attached)> {
        let limits = group.limits;
        let builder = builder.clone().request_timeout(limits.session_expiry / 4);
        let mut client = builder.ordered().keep_alive().connect()?;
        let attach = Attach::new(rand::random(), wire::date_us(), limits.reply_max - 1);
        let answer = client.call(Kind::Write, &attach.to_request())?;
        let attached = match Code::split(&answer.body) {
            Some((Code::Done, body)) => Attached::parse(body).context(FOREIGN)?,
            Some((Code::Refused, text)) => bail!("{}", String::from_utf8_lossy(text)),
            _ => bail!(FOREIGN),
        };
        let records_max =
            BATCH_BYTES.min(limits.request_max as usize).saturating_sub(BATCH_OVERHEAD);
        ensure!(
            records_max >= 8 * Record::OVERHEAD,
            "limits.request_max is too low. Raise it to 64KiB"
        );
        let now = Instant::now();
        let link = Self {
            client,
            frames: Frames::default(),
            pacing: Pacing::new(now),
            attached_at: answer.index,
            proxy: attached.proxy,
            records_max,
            open: Vec::new(),
            flights: VecDeque::new(),
            first: 0,
            submitted: 0,
            attempt: 0,
            resume_at: now,
            sealed_at: now,
            last_event: 0,
            unacknowledged: 0,
            patience: limits.session_expiry,
            trouble: None,
            spare: Vec::new(),
            request: Vec::new(),
        };
        Ok((link, attached))
    }

    /// If this fails, the session expires later.
    pub(crate) fn close(self) {
        self.client.close(BEAT);
    }

    /// When the oldest unanswered batch was sealed, or since when a frame is missing.
    pub(crate) fn waits_since(&self) -> Option<Instant> {
        self.flights.front().map(|it| it.sealed_at).or(self.frames.missing_since)
    }

    /// Starts the limits on waiting anew, because the cluster is busy and keeps the session.
    pub(crate) fn excuse(&mut self, now: Instant) {
        self.client.assume_renewal();
        self.frames.missing_since.iter_mut().for_each(|since| *since = now);
    }

    /// Notes that an event has arrived.
    pub(crate) fn acknowledge(&mut self, number: u64, len: usize) {
        (self.last_event, self.unacknowledged) = (number, self.unacknowledged + len);
    }

    /// The bytes of data that the next batch still takes. It keeps space for four records.
    pub(crate) fn room(&self) -> usize {
        self.records_max.saturating_sub(self.open.len() + 4 * Record::OVERHEAD)
    }

    /// When the next batch is complete.
    fn seal_at(&self) -> Option<Instant> {
        let is_wanted = !self.open.is_empty() || self.unacknowledged >= UNACKNOWLEDGED_MAX;
        if self.flights.len() as u64 >= BATCHES_MAX {
            None
        } else if !is_wanted {
            self.flights.is_empty().then(|| self.sealed_at + BEAT)
        } else if self.room() == 0 {
            Some(self.sealed_at)
        } else {
            let is_free = self.flights.len() < OPEN_FREELY as usize;
            let gap = if is_free { Duration::ZERO } else { self.pacing.round_trip() / OPEN_FREELY };
            self.pacing.wait_until().max(Some(self.sealed_at + gap))
        }
    }

    /// When the link needs a turn without any input.
    pub(crate) fn deadline(&self, now: Instant) -> Instant {
        let client =
            self.client.deadline().map(|at| now + at.saturating_sub(self.client.now()).min(BEAT));
        let resume = (self.submitted < self.flights.len()).then_some(self.resume_at);
        [client, resume, self.seal_at()].into_iter().flatten().fold(now + BEAT, Instant::min)
    }

    /// Fills batches with the clients' records, and sends those that are due.
    pub(crate) fn send(&mut self, now: Instant, clients: &mut Clients) {
        loop {
            let room = self.room();
            clients.collect(&mut self.open, room, &mut self.pacing, now);
            self.pacing.expire(now);
            if self.seal_at().is_none_or(|at| at > now) {
                break;
            }
            let records = core::mem::replace(&mut self.open, self.spare.pop().unwrap_or_default());
            self.flights.push_back(Flight { records, sealed_at: now, is_answered: false });
            clients.seal(&mut self.pacing, now);
            (self.sealed_at, self.unacknowledged) = (now, 0);
        }
        if self.submitted == self.flights.len() || now < self.resume_at {
            return;
        }
        while let Some(flight) = self.flights.get(self.submitted) {
            let sequence = self.first + self.submitted as u64;
            self.request.clear();
            Batch::new(self.proxy, sequence, wire::date_us(), self.last_event)
                .put(&mut self.request);
            self.request.extend_from_slice(&flight.records);
            let tag = sequence << ATTEMPT_BITS | u64::from(self.attempt);
            if !flight.is_answered
                && self.client.submit(Kind::Write, &self.request, tag) == Err(SubmitError::Full)
            {
                self.resume_at = now + FULL_PAUSE;
                break;
            }
            self.submitted += 1;
        }
        self.client.flush();
    }

    /// Passes the records of replies to `deliver`. After an error, the link is useless. With `is_explained`, the log
    /// already says why batches fail.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        is_explained: bool,
        mut deliver: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.client.turn();
        if let Some(end) = self.client.session_end() {
            let cause = self.trouble.map(|it| format!(" (last error: {it})")).unwrap_or_default();
            bail!("{}{cause}", end.to_string().trim_end_matches(". Connect again"));
        }
        while let Some(completion) = self.client.next_completion() {
            let (sequence, attempt) =
                (completion.tag >> ATTEMPT_BITS, completion.tag % (1 << ATTEMPT_BITS));
            let place =
                sequence.checked_sub(self.first).and_then(|place| usize::try_from(place).ok());
            let Some(flight) = place.and_then(|place| self.flights.get_mut(place)) else {
                continue;
            };
            match completion.result.as_ref().map(|answer| Code::split(&answer.body)) {
                Ok(Some((Code::Done, frame))) => {
                    (flight.is_answered, self.trouble) = (true, None);
                    self.pacing.measured(now.saturating_duration_since(flight.sealed_at));
                    if !frame.is_empty() {
                        self.frames.add(frame, now, &mut deliver)?;
                    }
                    continue;
                }
                Ok(Some((Code::Early, _))) => {}
                Ok(Some((_, text))) => bail!("{}", String::from_utf8_lossy(text)),
                Ok(None) => bail!(FOREIGN),
                Err(error @ CallError::Refused(Reason::TooLarge | Reason::ReplyTooLong)) => {
                    bail!(
                        "{error}. Check that the limits in the proxy's cluster.ron match the cluster's"
                    )
                }
                Err(&error) => {
                    let is_new = self.trouble.replace(error).is_none();
                    if is_new && !error.is_reply_lost() && !is_explained {
                        log!("clients are waiting for the cluster: {error}");
                    }
                }
            }
            if attempt == u64::from(self.attempt) && !flight.is_answered {
                (self.attempt, self.submitted, self.resume_at) =
                    (self.attempt.wrapping_add(1), 0, now + PAUSE);
            }
        }
        while let Some(Flight { mut records, .. }) = self.flights.pop_front_if(|it| it.is_answered)
        {
            records.clear();
            self.spare.push(records);
            (self.first, self.submitted) = (self.first + 1, self.submitted.saturating_sub(1));
        }
        ensure!(
            self.frames.missing_since.is_none_or(|since| now < since + self.patience),
            "a part of the server's output has not arrived for {:?}. Check that this host reaches the nodes' admin \
             ports, and run `hovercraft-ctl health`",
            self.patience
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn x1_frames_are_delivered_once_and_in_order() {
        let (mut frames, mut delivered) = (Frames::default(), Vec::new());
        for (number, is_missing) in
            [(2, true), (0, true), (2, true), (0, true), (1, false), (1, false), (3, false)]
        {
            let deliver = |records: &[u8]| {
                delivered.extend_from_slice(records);
                Ok(())
            };
            frames
                .add(&[0, 0, 0, 0, 0, 0, 0, number, b'a' + number], Instant::now(), deliver)
                .unwrap();
            assert_eq!(frames.missing_since.is_some(), is_missing);
        }
        assert_eq!(delivered, b"abcd");
    }
}
