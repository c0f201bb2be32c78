//! The proxy's connection to the cluster. Each request in flight is retried until its whole reply has arrived (D2).

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, ensure};
use app_common::pacing::Pacing;
use hovercraft_client::{CallError, Client, ClientBuilder, Kind};
use r2p2::fragment::EXTENDED_PAYLOAD;
use r2p2::refusal::Reason;
use r2p2::signed::MAC_LEN;
use redis_machine::codec::Coded;
use redis_machine::commands::Commands;
use redis_machine::extension::{self, CONTINUE_READ, INDEX_READ, Postponed, RECORD_SERVER};
use redis_machine::statistics::TRAILER_MAX;
use redis_machine::wire::{Ask, Head, Job, OVERHEAD, Piece, Said};

use crate::statistics;

/// Delay before retrying a request that the cluster deferred or refused.
const PAUSE: Duration = Duration::from_millis(10);

/// Writes that may overtake one whose reply is missing.
const WINDOW: u64 = 1_024;

/// Minimum reply size limit, which must hold the command table.
const REPLY_MIN: usize = 64 << 10;

/// Versions of a long reply that are collected at a time, and the bytes that a request needs to list them.
const VERSIONS_MAX: usize = 12;
const VERSIONS_BYTES: usize = 1 + 20 * VERSIONS_MAX;

/// Bytes of jobs in a read without a log entry. Its request must fit one packet, also with encryption.
const INDEX_READ_MAX: usize = EXTENDED_PAYLOAD - MAC_LEN - OVERHEAD;

/// After a node of an earlier release has refused such a read, all reads get log entries for this long.
const OLD_NODE_PAUSE: Duration = Duration::from_secs(10);

const STRANGE_REPLY: &str = "cannot decode a reply from the cluster";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Stage {
    /// The request is sent as its [`Ask`] specifies.
    Asking,
    /// A read that needs no log entry.
    IndexRead,
    /// A read that fetches its long reply.
    LongRead,
    /// A hello whose reply named the server. It now asks the cluster to record that name.
    Recording,
}

/// A request in flight.
#[derive(Debug)]
struct Flight {
    ask: Ask,
    stage: Stage,
    /// The write number, or 0 for a read.
    number: u64,
    cargo: Cargo,
    /// The time of the last progress.
    since: Instant,
    /// When to send the request. `None` while the cluster client has it.
    due: Option<Instant>,
    tries: u32,
    /// The received fragments of a long reply, by hash.
    pieces: BTreeMap<u64, Vec<u8>>,
}

/// Jobs and their clients.
#[derive(Debug, Default)]
pub(crate) struct Cargo {
    pub(crate) bytes: Vec<u8>,
    pub(crate) clients: Vec<u64>,
    /// Whether a job needs the current log time.
    pub(crate) reads_clock: bool,
}

#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) client: Client,
    pub(crate) pacing: Pacing,
    /// The header of the next request. `number` is that of the last write.
    pub(crate) head: Head,
    /// Bytes of steps that fit a request.
    pub(crate) steps_max: usize,
    /// Whether the cluster has registered the proxy's name.
    pub(crate) is_known: bool,
    /// The cluster's rules when the proxy started; `None` when a node of an older release answered.
    pub(crate) rules: Option<u8>,
    /// The last name that the cluster registered.
    before: u64,
    pub(crate) timeout: Duration,
    flights: BTreeMap<u64, Flight>,
    /// Reads that wait to fetch a long reply, with their tags. One fetches at a time, which bounds the memory here and on the nodes.
    long_reads: VecDeque<(u64, Flight)>,
    /// Clients whose read was taken out of its request, and has to be sent again.
    pub(crate) released: Vec<u64>,
    tags: u64,
    /// From when reads may do without a log entry. `None` if the client cannot send such reads.
    index_reads_from: Option<Instant>,
    /// The last error since a request was last answered.
    trouble: Option<CallError>,
    spare: Vec<Cargo>,
    request: Vec<u8>,
}

impl Link {
    pub(crate) fn open(
        builder: &ClientBuilder,
        timeout: Duration,
    ) -> anyhow::Result<(Self, Commands)> {
        let limits =
            builder.get_cluster().group(builder.get_group()).context("no such group")?.limits;
        let (request_max, reply_max) = (limits.request_max as usize, limits.reply_max as usize);
        ensure!(
            request_max >= 1 << 10 && reply_max >= REPLY_MIN,
            "redis needs limits.request_max of 1KiB and limits.reply_max of 64KiB at least"
        );
        let request_timeout = timeout.min(limits.session_expiry / 2);
        let builder = builder.clone().log_reads_if(|request| !extension::is_index_read(request));
        let mut client =
            builder.connect_timeout(timeout).request_timeout(request_timeout).connect()?;
        // A read cannot overtake a write of its own Redis client, which has one job in flight at a time (D1).
        let index_reads_from = client.enable_read_index().then(Instant::now);
        let (head, mut request) = (
            Head {
                door: rand::random(),
                reply_max: reply_max.min(1 << 20) - TRAILER_MAX,
                ..Head::default()
            },
            Vec::new(),
        );
        head.ask(Ask::Commands, &mut request);
        const STRANGE: &str = "the nodes did not list their commands. Check that they run the service redis of this release";
        let answer = client.call(Kind::Read, &request).context(STRANGE)?;
        let mut reply = &answer.body[..];
        let said = <(Said, Commands)>::take(&mut reply).filter(|(said, _)| *said == Said::Done);
        let (_, commands) = said.context(STRANGE)?;
        let mut link = Self {
            client,
            pacing: Pacing::new(Instant::now()),
            head,
            steps_max: request_max.min(256 << 10) - OVERHEAD - VERSIONS_BYTES,
            is_known: false,
            rules: reply.first().copied(),
            before: 0,
            timeout,
            flights: BTreeMap::new(),
            long_reads: VecDeque::new(),
            released: Vec::new(),
            tags: 0,
            index_reads_from,
            trouble: None,
            spare: Vec::new(),
            request,
        };
        link.begin_anew(Instant::now());
        Ok((link, commands))
    }

    /// Abandons all requests in flight and picks a new name. Once the cluster registers it, nothing is executed for the
    /// old one.
    pub(crate) fn begin_anew(&mut self, now: Instant) {
        if core::mem::take(&mut self.is_known) {
            self.before = self.head.door;
            self.head =
                Head { door: rand::random(), reply_max: self.head.reply_max, ..Head::default() };
        }
        self.flights.clear();
        self.long_reads.clear();
        self.released.clear();
        let mut cargo = self.cargo();
        self.before.put(&mut cargo.bytes);
        self.start(Ask::Hello, false, cargo, now);
    }

    /// An empty batch.
    pub(crate) fn cargo(&mut self) -> Cargo {
        self.spare.pop().unwrap_or_default()
    }

    fn floor(&self) -> u64 {
        let writes = self.flights.values().map(|flight| flight.number).filter(|&number| number > 0);
        writes.min().unwrap_or(self.head.number + 1)
    }

    pub(crate) fn has_room(&self) -> bool {
        self.is_known && self.head.number < self.floor() + WINDOW
    }

    /// The number of writes, or of reads, in flight.
    pub(crate) fn open_of(&self, writes: bool) -> usize {
        self.flights.values().filter(|flight| (flight.number > 0) == writes).count()
    }

    pub(crate) fn asks_for_mail(&self) -> bool {
        let waiting = self.long_reads.iter().map(|(_, flight)| flight);
        self.flights.values().chain(waiting).any(|flight| flight.cargo.clients.is_empty())
    }

    /// The bytes of jobs that fit a read without a log entry, if such reads are possible now.
    pub(crate) fn index_read_max(&self, now: Instant) -> Option<usize> {
        self.index_reads_from.filter(|&from| from <= now).map(|_| INDEX_READ_MAX)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.flights.is_empty()
    }

    pub(crate) fn start(&mut self, ask: Ask, writes: bool, cargo: Cargo, now: Instant) {
        self.head.number += u64::from(writes);
        self.tags += 1;
        let number = if writes { self.head.number } else { 0 };
        let is_index_read =
            ask == Ask::Jobs && !writes && !cargo.reads_clock && self.index_read_max(now).is_some();
        self.flights.insert(
            self.tags,
            Flight {
                ask,
                stage: if is_index_read { Stage::IndexRead } else { Stage::Asking },
                number,
                cargo,
                since: now,
                due: Some(now),
                tries: 0,
                pieces: BTreeMap::new(),
            },
        );
    }

    /// Sends what is due.
    pub(crate) fn flush(&mut self, now: Instant) {
        self.head.floor = self.floor();
        for (&tag, flight) in
            self.flights.iter_mut().filter(|(_, flight)| flight.due.is_some_and(|due| due <= now))
        {
            let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            self.request.clear();
            let head = Head {
                number: if flight.number == 0 { tag } else { flight.number },
                wall_us: wall.as_micros().try_into().unwrap_or(0),
                ..self.head
            };
            match flight.stage {
                Stage::Asking => extension::put_request(&head, flight.ask as u8, &mut self.request),
                Stage::IndexRead => extension::put_request(&head, INDEX_READ, &mut self.request),
                Stage::Recording => extension::put_request(&head, RECORD_SERVER, &mut self.request),
                Stage::LongRead => {
                    extension::put_request(&head, CONTINUE_READ, &mut self.request);
                    flight.received().put(&mut self.request);
                }
            }
            self.request.extend_from_slice(&flight.cargo.bytes);
            let reads = flight.ask == Ask::Fetch || (flight.ask == Ask::Jobs && flight.number == 0);
            let submitted = self.client.submit(
                if reads { Kind::Read } else { Kind::Write },
                &self.request,
                tag,
            );
            flight.due = submitted.is_err().then(|| now + PAUSE);
        }
        self.client.flush();
    }

    /// The time of the next timer.
    pub(crate) fn deadline(&self, now: Instant) -> Option<Instant> {
        let own =
            self.flights.values().map(|flight| flight.due.unwrap_or(flight.since + self.timeout));
        own.chain(
            self.client
                .deadline()
                .map(|at| now + at.saturating_sub(self.client.now()).min(self.timeout)),
        )
        .min()
    }

    /// Passes each complete reply to `landed`, with its jobs' clients, their postponed parts, and the next mail number.
    /// An error gives the reason why the proxy must call [`Self::begin_anew`].
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        mut landed: impl FnMut(&[u64], &Postponed, &[u8], &mut u64) -> Option<()>,
    ) -> Result<(), String> {
        self.client.turn();
        while let Some(completion) = self.client.next_completion() {
            let Some(flight) = self.flights.get_mut(&completion.tag) else { continue };
            flight.due = Some(now + PAUSE * flight.tries.min(1));
            flight.tries += 1;
            match completion.result {
                Ok(answer) => self.on_reply(completion.tag, &answer.body, now, &mut landed)?,
                Err(error @ CallError::Refused(Reason::TooLarge | Reason::ReplyTooLong)) => {
                    return Err(format!(
                        "{error}. Check that the limits in the proxy's cluster.ron match the cluster's"
                    ));
                }
                Err(error) => self.trouble = Some(error),
            }
        }
        if !self.long_reads.is_empty() && !self.fetches_long_read() {
            let next = self.long_reads.pop_front();
            self.flights.extend(next.map(|(tag, flight)| (tag, Flight { since: now, ..flight })));
        }
        if self.flights.values().all(|flight| now < flight.since + self.timeout) {
            return Ok(());
        }
        Err(match self.trouble {
            Some(refusal @ CallError::Refused(_)) => refusal.to_string(),
            _ => format!(
                "the cluster has not answered for {:?}. Check that a majority of the nodes is running, and \
                 that the proxy's key is not revoked",
                self.timeout
            ),
        })
    }

    fn on_reply(
        &mut self,
        tag: u64,
        answer: &[u8],
        now: Instant,
        landed: &mut impl FnMut(&[u64], &Postponed, &[u8], &mut u64) -> Option<()>,
    ) -> Result<(), String> {
        let Some(flight) = self.flights.get_mut(&tag) else { return Ok(()) };
        let mut reply = statistics::take_measurements(answer);
        let (mut said, mut postponed) = extension::take_reply(&mut reply).ok_or(STRANGE_REPLY)?;
        let whole;
        if said == Said::Long {
            let Some(all) = flight.add(Piece::take(&mut reply).ok_or(STRANGE_REPLY)?, now) else {
                if flight.number == 0 && flight.stage != Stage::LongRead {
                    self.queue_long_read(tag);
                }
                return Ok(());
            };
            whole = all;
            reply = &whole;
            (said, postponed) = extension::take_reply(&mut reply).ok_or(STRANGE_REPLY)?;
        }
        match (said, flight.stage) {
            (Said::Done, Stage::Asking) if flight.ask == Ask::Hello && !reply.is_empty() => {
                flight.cargo.bytes = reply.to_vec();
                (flight.stage, flight.since, flight.due) = (Stage::Recording, now, Some(now));
                return Ok(());
            }
            (Said::Done, _) => {}
            // The node runs an earlier release, or a script has asked for the time.
            (Said::Refused | Said::Later, Stage::IndexRead) => {
                if said == Said::Refused {
                    self.index_reads_from = Some(now + OLD_NODE_PAUSE);
                }
                (flight.stage, flight.tries, flight.due) = (Stage::Asking, 0, Some(now));
                return Ok(());
            }
            // A node of an older release has answered.
            (Said::Refused, Stage::Recording) => reply = &[],
            // A node of an older release refuses to continue a read.
            (Said::AsWrite, _) | (Said::Refused, Stage::LongRead) if flight.number == 0 => {
                self.head.number += 1;
                (flight.number, flight.stage, flight.tries) = (self.head.number, Stage::Asking, 0);
                flight.pieces.clear();
                // Send after this iteration's writes. They may report that the client for which this request would pop
                // has disconnected.
                flight.due = Some(now + Duration::from_nanos(1));
                return Ok(());
            }
            (Said::AsWrite | Said::Later, _) => return Ok(()),
            (Said::Forgotten, _) => return Err("the cluster has no state for this proxy: the proxy was disconnected for too long, or \
                     the cluster was bootstrapped again".to_owned()),
            (Said::Refused, _) if flight.ask == Ask::Hello && now < flight.since + self.timeout / 2 => return Ok(()),
            (Said::Refused, _) => return Err(String::from_utf8_lossy(reply).into_owned()),
            (Said::Long, _) => return Err(STRANGE_REPLY.to_owned()),
        }
        landed(&flight.cargo.clients, &postponed, reply, &mut self.head.mail)
            .ok_or(STRANGE_REPLY)?;
        (self.is_known, self.trouble) = (true, None);
        self.pacing.measured(now.saturating_duration_since(flight.since));
        flight.cargo.bytes.clear();
        flight.cargo.clients.clear();
        flight.cargo.reads_clock = false;
        self.spare.extend(self.flights.remove(&tag).map(|flight| flight.cargo));
        Ok(())
    }

    fn fetches_long_read(&self) -> bool {
        self.flights.values().any(|flight| flight.stage == Stage::LongRead)
    }

    /// Handles the first fragment of a read's long reply. Only the first job was executed, and the others need not wait
    /// for it.
    fn queue_long_read(&mut self, tag: u64) {
        let Some(mut flight) = self.flights.remove(&tag) else { return };
        let Cargo { bytes, clients, .. } = &mut flight.cargo;
        if clients.len() > 1 || !self.long_reads.is_empty() || self.fetches_long_read() {
            flight.pieces.clear();
        }
        let mut others = &bytes[..];
        if Job::take(&mut others).is_some() {
            bytes.truncate(bytes.len() - others.len());
            self.released.extend(clients.drain(1..));
        }
        flight.stage = Stage::LongRead;
        self.long_reads.push_back((tag, flight));
    }
}

impl Flight {
    /// Returns the whole reply if this was its last fragment. Otherwise requests the next fragment.
    fn add(&mut self, piece: Piece, now: Instant) -> Option<Vec<u8>> {
        if self.pieces.len() >= VERSIONS_MAX && !self.pieces.contains_key(&piece.hash) {
            let shortest = self.received().into_iter().min_by_key(|(_, len)| *len);
            self.pieces.retain(|hash, _| shortest.is_none_or(|(shortest, _)| shortest != *hash));
        }
        let bytes = self.pieces.entry(piece.hash).or_default();
        if bytes.len() == piece.at {
            bytes.extend(piece.bytes);
        }
        if bytes.len() >= piece.len {
            return Some(core::mem::take(bytes));
        }
        // A read keeps its jobs, for a node that has to execute it again.
        if self.number > 0 {
            self.ask = Ask::Fetch;
            self.cargo.bytes.clear();
            self.received().put(&mut self.cargo.bytes);
        }
        (self.since, self.due, self.tries) = (now, Some(now), 0);
        None
    }

    /// Bytes received of each version of a long reply.
    fn received(&self) -> BTreeMap<u64, usize> {
        self.pieces.iter().map(|(hash, bytes)| (*hash, bytes.len())).collect()
    }
}
