//! The state machine around the server: decodes an entry, executes it, and builds the reply.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hasher};
use std::mem;
use std::time::{Duration, Instant};

use crate::channels::CHANNELS;
use crate::codec::{Coded, coded};
use crate::extension::{self, Kind, OTHER_SERVER, PARTIAL, Postponed};
use crate::hooks::{self, Events};
use crate::server::{Server, Type};
use crate::wire::{Ask, Head, Job, OVERHEAD, Piece, Place, Said, Task};
use crate::{Bytes, Client, Key, chance, meter, rules};

mod blocking;
mod clock;
mod effects;
mod expiry;
mod extended;
pub(crate) mod fields;
mod image;
mod import;
mod info;
mod internal;
mod jobs;
mod memory;
mod peers;
mod proxies;
mod reads;
pub(crate) mod scripts;
mod settings;
mod setup;
mod slowlog;
mod statistics;
mod timers;
mod tracking;
pub(crate) mod users;
mod watches;

use blocking::Waiters;
use expiry::Expiry;
use extended::Extended;
use proxies::Proxies;
use reads::LongReads;
use watches::Watches;

/// Capacity that a buffer retains between entries. A full reply of 1 MiB can double it.
const BUFFER: usize = 2 << 20;

/// A read that takes this long may be retried many times meanwhile. The last few such reads are cached instead of
/// executed again.
const SLOW: Duration = Duration::from_millis(10);
const SLOW_KEPT: usize = 32;

/// The replicated state, apart from the server's data and the channels.
#[derive(Debug, Default)]
struct State {
    proxies: Proxies,
    waiters: Waiters,
    watches: Watches,
    /// The fragments of long commands received so far.
    parts: BTreeMap<Client, Bytes>,
    /// The server's script cache, which RDB files do not include.
    scripts: BTreeSet<Bytes>,
    /// Settings changed by `CONFIG SET`.
    settings: BTreeMap<Bytes, Bytes>,
}
coded!(State: proxies, waiters, watches, parts, scripts, settings);

/// A write's reply (M3). Its bytes may differ between nodes.
#[derive(Debug)]
struct Kept {
    /// Set for a reply that is fetched in fragments.
    hash: u64,
    reply: Bytes,
}
coded!(Kept: hash, reply);

impl Kept {
    fn long(reply: Bytes) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(&reply);
        Self { hash: hasher.finish(), reply }
    }

    /// Writes the fragment that follows what the proxy has. Returns whether it is the last.
    fn put_piece(&self, has: &BTreeMap<u64, usize>, reply_max: usize, out: &mut Bytes) -> bool {
        let (hash, len) = (self.hash, self.reply.len());
        let at = has.get(&hash).copied().unwrap_or(0).min(len);
        let end = len.min(at.saturating_add(reply_max.saturating_sub(OVERHEAD)));
        out.clear();
        (Said::Long, Piece { hash, len, at, bytes: self.reply[at..end].to_vec() }).put(out);
        end == len
    }
}

/// The client whose job is being executed.
#[derive(Clone, Copy, Debug, Default)]
struct Turn {
    client: Client,
    db: u8,
    resp3: bool,
    /// How many of the next commands are tracked for client-side caching.
    tracked: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Machine {
    state: State,
    extended: Extended,
    /// By proxy and write number.
    kept: BTreeMap<(u64, u64), Kept>,
    /// Flavour and version of this node's server.
    own_server: Bytes,
    /// Flavour and version of the cluster's servers. Included in snapshots but not in digests, because older nodes lack
    /// it.
    recorded_server: Option<Bytes>,
    /// Derived from the server's data.
    expiry: Expiry,
    /// For the check of an imported RDB file.
    loaded: image::Loaded,
    /// The published event classes, derived from the settings.
    published: i32,
    /// Cached requests and replies, local to this node.
    slow_reads: VecDeque<(Bytes, Bytes)>,
    long_reads: LongReads,
    // The remaining fields belong to the current entry.
    log_us: u64,
    /// The server's clock. A step of the calendar counts from the next entry.
    now_us: u64,
    is_read: bool,
    /// See [`crate::extension`].
    is_extended: bool,
    /// The duration from which a command goes to the slow log.
    slow_threshold: Duration,
    /// Length of the reply to the last step.
    last_reply: Option<usize>,
    head: Head,
    turn: Turn,
    login: users::Login,
    /// Messages for the current client. They follow the reply that is being written.
    own_messages: Bytes,
    /// Changed keys that have blocked clients.
    ready: Vec<Key>,
    events: Events,
    replies: Bytes,
    out: Bytes,
}

impl Machine {
    /// The server's clock at a log time.
    pub(crate) fn time_us(&self, log_us: u64) -> u64 {
        self.extended.import.hold_back(self.state.proxies.time_us(log_us))
    }

    /// Called for each key in the RDB file that expires or has an unknown type.
    pub(crate) fn loaded(&mut self, key: &[u8], (kind, expiry): (Type, Option<u64>)) {
        self.expiry.set(key, expiry);
        self.loaded.add(key, kind);
    }

    /// Executes an entry and returns its reply.
    pub(crate) fn entry(&mut self, server: &Server, place: Place, request: &[u8]) -> &[u8] {
        if let Some(at) =
            self.slow_reads.iter().position(|(read, _)| place.is_read && read == request)
        {
            return &self.slow_reads[at].1;
        }
        let began = place.is_read.then(Instant::now);
        self.apply(server, place, request);
        if began.is_some_and(|began| began.elapsed() > SLOW) {
            self.slow_reads.truncate(SLOW_KEPT - 1);
            self.slow_reads.push_front((request.to_vec(), self.out.clone()));
        }
        &self.out
    }

    fn apply(&mut self, server: &Server, place: Place, mut request: &[u8]) {
        let mut out = mem::take(&mut self.out);
        out.clear();
        out.shrink_to(BUFFER);
        (self.log_us, self.is_read) = (place.log_us, place.is_read);
        self.now_us = self.time_us(place.log_us);
        crate::memory::begin_entry(place.log_us, place.is_read);
        self.long_reads.drop_unused(place.log_us);
        if !place.is_read && rules::at_least(3) {
            self.tick(server, place.index);
        }
        // As a write, it must have the same effect as on nodes that do not know this kind.
        let is_known = place.is_read || !extension::is_index_read(request);
        let asked = extension::take_request(&mut request).filter(|_| is_known).ok_or(Said::Refused);
        let done = asked.and_then(|(kind, is_extended, head)| {
            (self.head, self.is_extended, self.last_reply) = (head, is_extended, None);
            // Reads without a log entry share their index.
            let read = if place.is_read { head.number } else { 0 };
            chance::seed(head.door ^ place.index.rotate_left(32) ^ read);
            self.begin_measuring(server, matches!(kind, Kind::ContinueRead));
            self.answer(server, kind, request, &mut out)
        });
        if let Err(said) = done {
            out.clear();
            said.put(&mut out);
            if said == Said::Refused {
                out.extend_from_slice(b"this is the service redis: it takes requests of hovercraft-redis, version 1, from 4096 doors at most");
            }
        }
        self.send_broadcasts();
        meter::end_entry(done.is_ok().then_some(&mut out));
        self.collect_wakes(done.is_ok().then_some(self.head.door));
        self.put_actions(&mut out);
        self.out = out;
    }

    fn answer(
        &mut self,
        server: &Server,
        kind: Kind,
        mut rest: &[u8],
        out: &mut Bytes,
    ) -> Result<(), Said> {
        let head = self.head;
        Said::Done.put(out);
        let ask = match kind {
            Kind::Basic(ask) => ask,
            Kind::RecordServer => return self.record_server(rest, out),
            Kind::IndexRead => return self.index_read(server, rest, out),
            Kind::ContinueRead => {
                let received =
                    Coded::take(&mut rest).filter(|_| self.is_read).ok_or(Said::Refused)?;
                return self.read(server, rest, Some(&received), self.log_us, out);
            }
        };
        match ask {
            Ask::Commands => {
                hooks::commands(server).put(out);
                // An older proxy ignores it, and an older node leaves it out.
                out.push(rules::in_force());
            }
            Ask::Fetch => self.repeat(&Coded::take(&mut rest).ok_or(Said::Refused)?, out)?,
            Ask::Jobs if self.is_read => self.read(server, rest, None, self.log_us, out)?,
            _ if self.is_read => return Err(Said::AsWrite),
            Ask::Jobs => self.write(server, rest, out)?,
            Ask::Goodbye => self.forget_proxy(head.door),
            Ask::Hello => {
                self.forget_proxy(u64::take(&mut rest).ok_or(Said::Refused)?);
                self.forget_silent_proxies();
                self.state.proxies.greet(&head, self.log_us)?;
                if self.is_extended {
                    out.extend_from_slice(
                        self.recorded_server.as_ref().unwrap_or(&self.own_server),
                    );
                }
            }
        }
        Ok(())
    }

    fn record_server(&mut self, name: &[u8], out: &mut Bytes) -> Result<(), Said> {
        if self.is_read || !(1..=u8::MAX.into()).contains(&name.len()) {
            return Err(Said::Refused);
        }
        // A proxy that has outlived its cluster must not bring that one's version into the next.
        if !self.state.proxies.knows(self.head.door) {
            return Err(Said::Forgotten);
        }
        let recorded = self.recorded_server.get_or_insert_with(|| name.to_vec());
        if *recorded != self.own_server {
            *out = [&[OTHER_SERVER], &recorded[..]].concat();
        }
        Ok(())
    }

    fn write(&mut self, server: &Server, jobs: &[u8], out: &mut Bytes) -> Result<(), Said> {
        let Head { door, number, floor, reply_max, .. } = self.head;
        self.state.proxies.admit_write(&self.head, self.log_us)?;
        self.kept.extract_if((door, 0)..(door, floor), |_, _| true).for_each(drop);
        if self.kept.contains_key(&(door, number)) {
            return self.repeat(&BTreeMap::new(), out);
        }
        self.forget_silent_proxies();
        if let Some(&recipient) = self.extended.throttled.get(&door) {
            if self.state.proxies.is_congested(recipient, self.log_us) && !jobs.is_empty() {
                return Err(Said::Later);
            }
            self.extended.throttled.remove(&door);
        }
        // In proportion to the keys that the jobs can create, so that expiry keeps up.
        self.expire(server, if rules::at_least(3) { jobs.len() / 16 } else { usize::MAX });
        if self.state.waiters.are_at(door) {
            // M4: do not pop for a client that this same entry reports as disconnected.
            for job in Job::all(jobs).filter(|job| job.task == Task::Reset) {
                self.state.waiters.remove((door, job.client));
            }
        }
        self.attend_waiters(server);
        self.evict(server);
        self.jobs(server, jobs, out)?;
        let proxies = &self.state.proxies;
        let congested = proxies.recipients().find(|&it| proxies.is_congested(it, self.log_us));
        self.extended
            .throttled
            .extend(congested.filter(|_| rules::at_least(3)).map(|it| (door, it)));
        if out.len() <= reply_max {
            self.kept.insert((door, number), Kept { hash: 0, reply: out.clone() });
            return Ok(());
        }
        self.kept.insert((door, number), Kept::long(mem::take(out)));
        self.repeat(&BTreeMap::new(), out)
    }

    fn jobs(&mut self, server: &Server, all: &[u8], out: &mut Bytes) -> Result<(), Said> {
        let (mut jobs, mut words, mut postponed) = (all, Vec::new(), Postponed::new());
        let mut position = 0;
        while !jobs.is_empty() {
            let done =
                self.job(server, Job::take(&mut jobs).ok_or(Said::Refused)?, &mut words, out);
            self.turn = Turn::default();
            self.own_messages.clear();
            self.ready.clear();
            if let left @ 1.. = done? {
                postponed.insert(position, left);
            }
            position += 1;
        }
        self.finish_tracking();
        self.put_memory_report(server, out);
        let clients = Job::all(all).map(|job| job.client);
        let limit = if all.is_empty() { self.reply_limit() } else { usize::MAX };
        self.state.proxies.put_mail(&self.head, clients, limit, out);
        if !postponed.is_empty() {
            // In place of `Said::Done`.
            let mut front = vec![PARTIAL];
            postponed.put(&mut front);
            out.reserve_exact(front.len());
            out.splice(..1, front);
        }
        Ok(())
    }

    /// Replies with the stored reply. For a long reply, sends the fragment that follows what the proxy has.
    fn repeat(&self, has: &BTreeMap<u64, usize>, out: &mut Bytes) -> Result<(), Said> {
        let Head { door, number, reply_max, .. } = self.head;
        let kept = self.kept.get(&(door, number)).ok_or(Said::Forgotten)?;
        if kept.reply.len() <= reply_max {
            out.clone_from(&kept.reply);
        } else {
            kept.put_piece(has, reply_max, out);
        }
        Ok(())
    }

    fn forget_silent_proxies(&mut self) {
        for door in self.state.proxies.silent(self.log_us) {
            self.forget_proxy(door);
        }
    }

    fn forget_proxy(&mut self, door: u64) {
        let State { proxies, waiters, watches, parts, .. } = &mut self.state;
        proxies.forget(door);
        waiters.forget_proxy(door);
        self.extended.users.forget_proxy(door);
        self.extended.throttled.remove(&door);
        self.extended.tracking.forget_proxy(door);
        self.extended.peers.forget(door);
        self.kept.retain(|(of, _), _| *of != door);
        let clients: Vec<Client> = CHANNELS.with_borrow(|channels| {
            let all = channels
                .clients()
                .chain(waiters.clients())
                .chain(watches.clients())
                .chain(parts.keys());
            all.filter(|client| client.0 == door).copied().collect()
        });
        clients.into_iter().for_each(|client| self.forget_client(client));
    }

    fn forget_client(&mut self, client: Client) {
        self.state.waiters.remove(client);
        self.state.watches.end(client);
        self.extended.tracking.forget(client);
        self.state.parts.remove(&client);
        CHANNELS.with_borrow_mut(|channels| channels.forget(client));
    }
}
