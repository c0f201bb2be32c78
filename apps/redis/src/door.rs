//! The proxy's event loop: reads sockets, batches jobs into requests, and distributes replies.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use app_common::proxy::{accept_all, prepare_listener};
use hovercraft_client::Options;
use hovercraft_config::Cluster;
use redis_machine::codec::Coded;
use redis_machine::rules;
use redis_machine::wire::{Ask, Finished, MORE_MAIL, Mail};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, Event, EventData, EventFlags};
use rustix::io::Errno;
use stdio::eprintln;

use crate::connection::{self, Connection, Connections};
use crate::conversation::{House, JOB_BYTES, Phase};
use crate::link::Link;

/// Epoll tokens that are not client numbers.
const LISTENER: u64 = 0;
const CLUSTER: u64 = u64::MAX;

/// Maximum interval between writes. They act as the proxy's heartbeat and advance the cluster's time.
const BEAT: Duration = Duration::from_secs(1);
/// After this many bytes of mail, a write acknowledges it so that the nodes can drop it.
const MAIL_READ: usize = 1 << 20;

/// While several requests of the same kind are in flight, jobs are batched until a request is full or this time passes.
const GATHER: Duration = Duration::from_millis(1);
const OPEN_FREELY: usize = 2;
const WRITES_MAX: usize = 32;
/// A request is full at this size or at this weight. The weight spreads reads over the nodes and limits the reads in a
/// write.
const REQUEST_BYTES: usize = 32 << 10;
const READ_WEIGHT: usize = 256;

/// The maximum sleep time, and how long shutdown waits for requests in flight.
const SLEEP_MAX: Duration = Duration::from_millis(100);
const END_MAX: Duration = Duration::from_secs(2);

/// The settings of a [`Door`]. See [`Arguments`](crate::arguments::Arguments).
#[derive(Clone, Debug)]
pub struct Settings {
    /// Options of the proxy's cluster client.
    pub options: Options,
    /// The password for `AUTH`.
    pub password: Option<Vec<u8>>,
    /// How long commands wait for the cluster.
    pub timeout: Duration,
    /// Maximum interval between polls for published messages and replies to blocked clients.
    pub poll: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        // Few requests are in flight and many clients wait for each, so frequent retries are affordable.
        let options = Options { retry_max: Duration::from_millis(100), ..Options::default() };
        Self {
            options,
            password: None,
            timeout: Duration::from_secs(10),
            poll: Duration::from_millis(10),
        }
    }
}

/// Jobs that wait for a request: writes, or reads.
#[derive(Debug)]
struct Queue {
    clients: VecDeque<u64>,
    bytes: usize,
    weight: usize,
    sent_at: Instant,
}

/// Puts a client into the queue for its kind of job, if it has a job to send.
fn enqueue(
    queues: &mut [Queue; 2],
    one: &mut Connection,
    steps_max: usize,
    push: fn(&mut VecDeque<u64>, u64),
) {
    let talk = &one.conversation;
    if talk.phase == Phase::Ready
        && !talk.waits_for_reader()
        && !core::mem::replace(&mut one.is_queued, true)
    {
        let (queue, (bytes, weight)) =
            (&mut queues[usize::from(talk.writes(steps_max))], talk.size());
        push(&mut queue.clients, talk.id);
        (queue.bytes, queue.weight) = (queue.bytes + bytes, queue.weight + weight);
    }
}

/// The proxy that serves Redis clients.
#[derive(Debug)]
pub struct Door {
    listener: TcpListener,
    epoll: OwnedFd,
    link: Link,
    house: House,
    poll: Duration,
    connections: Connections,
    ids: u64,
    /// Connections with pending events.
    stirred: Vec<u64>,
    /// Reads, then writes.
    queues: [Queue; 2],
    /// Clients that wait for mail.
    listeners: BTreeSet<u64>,
    mail_at: Instant,
    mail_read: usize,
    /// A reply omitted some mail.
    lacks_mail: bool,
    /// Accepting a connection failed. It is retried in every iteration.
    is_crowded: bool,
    is_cut_off: bool,
}

impl Door {
    /// Connects to the cluster.
    ///
    /// # Errors
    ///
    /// The cluster does not respond, or runs a different service.
    pub fn open(
        listener: TcpListener,
        cluster: &Cluster,
        settings: Settings,
    ) -> anyhow::Result<Self> {
        prepare_listener(&listener)?;
        let (link, commands) = Link::open(cluster, &settings)?;
        let (epoll, now) = (epoll::create(epoll::CreateFlags::CLOEXEC)?, Instant::now());
        epoll::add(
            &epoll,
            &listener,
            EventData::new_u64(LISTENER),
            EventFlags::IN | EventFlags::ET,
        )?;
        epoll::add(&epoll, &link.client, EventData::new_u64(CLUSTER), EventFlags::IN)?;
        Ok(Self {
            house: House {
                commands,
                password: settings.password,
                nodes: link.client.servers().len(),
                job_bytes: JOB_BYTES.min(link.steps_max / 2),
                has_old_node: link.rules.is_none(),
            },
            listener,
            epoll,
            link,
            poll: settings.poll,
            connections: Connections::default(),
            ids: LISTENER,
            stirred: Vec::new(),
            queues: [(); 2].map(|()| Queue {
                clients: VecDeque::new(),
                bytes: 0,
                weight: 0,
                sent_at: now,
            }),
            listeners: BTreeSet::new(),
            mail_at: now,
            mail_read: 0,
            lacks_mail: false,
            is_crowded: false,
            is_cut_off: false,
        })
    }

    /// Serves clients until `stop` is set. Then completes the requests in flight and deregisters from the cluster.
    ///
    /// # Errors
    ///
    /// Polling the sockets fails.
    pub fn run(mut self, stop: &AtomicBool) -> io::Result<()> {
        if self.link.rules.is_some_and(|in_force| in_force < rules::LATEST) {
            eprintln!(
                "hovercraft-redis: warning: scripts follow the rules of release 0.1.0, and can run far beyond their time limit; \
                once no node runs that release, send CONFIG SET {} {}",
                rules::SETTING,
                rules::LATEST
            );
        }
        let (mut events, mut buffer) = (Vec::with_capacity(1_024), vec![0; 64 << 10]);
        while !stop.load(Ordering::Relaxed) {
            self.turn(&mut events, &mut buffer)?;
        }
        epoll::delete(&self.epoll, &self.listener)?;
        self.connections.values_mut().for_each(|one| one.conversation.is_over = true);
        self.stirred.extend(self.connections.keys());
        self.attend();
        let end = Instant::now() + END_MAX;
        while !self.connections.is_empty() && Instant::now() < end {
            self.turn(&mut events, &mut buffer)?;
        }
        let (cargo, now) = (self.link.cargo(), Instant::now());
        self.link.start(Ask::Goodbye, false, cargo, now);
        self.link.flush(now);
        self.link.client.close(END_MAX / 2);
        Ok(())
    }

    fn turn(&mut self, events: &mut Vec<Event>, buffer: &mut [u8]) -> io::Result<()> {
        let now = Instant::now();
        let own = self.dispatch(now);
        let due = self.link.deadline(now).unwrap_or(now + SLEEP_MAX);
        let sleep = due.min(own).saturating_duration_since(now).min(SLEEP_MAX);
        events.clear();
        match epoll::wait(&self.epoll, spare_capacity(events), sleep.try_into().ok().as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let now = Instant::now();
        let (mut has_news, mut has_guests) = (now >= due, self.is_crowded);
        for &Event { flags, data, .. } in events.iter() {
            match data.u64() {
                LISTENER => has_guests = true,
                CLUSTER => has_news = true,
                id => {
                    self.connections
                        .get_mut(&id)
                        .filter(|_| flags != EventFlags::OUT)
                        .into_iter()
                        .for_each(|one| one.read(buffer));
                    self.stirred.push(id);
                }
            }
        }
        if has_guests {
            self.accept();
        }
        self.attend();
        if has_news {
            self.receive(now);
            // Send the batched jobs first, so that the nodes work while the replies are written.
            self.dispatch(now);
            self.attend();
        }
        Ok(())
    }

    fn accept(&mut self) {
        let accepted = accept_all(&self.listener, |socket| {
            self.ids += 1;
            self.connections.extend(Connection::new(self.ids, socket).map(|one| (self.ids, one)));
            self.stirred.push(self.ids);
        });
        if let Err(error) = &accepted
            && !self.is_crowded
        {
            eprintln!(
                "hovercraft-redis: cannot accept more than {} clients, so new connections wait: {error}. See \
                 `ulimit -n`",
                self.connections.len()
            );
        }
        self.is_crowded = accepted.is_err();
    }

    /// Processes the connections in the order of their events.
    fn attend(&mut self) {
        let mut next = 0;
        while let Some(&id) = self.stirred.get(next) {
            next += 1;
            let Some(one) = self.connections.get_mut(&id) else { continue };
            one.work(&self.house);
            let (wants, data) = (one.wants(), EventData::new_u64(id));
            let registered = match core::mem::replace(&mut one.interest, wants) {
                before if before == wants => Ok(()),
                before if before.is_empty() => epoll::add(&self.epoll, &one.socket, data, wants),
                _ if wants.is_empty() => epoll::delete(&self.epoll, &one.socket),
                _ => epoll::modify(&self.epoll, &one.socket, data, wants),
            };
            let talk = &mut one.conversation;
            if registered.is_err() && !core::mem::replace(&mut talk.is_over, true) {
                self.stirred.push(id);
            }
            if talk.listens() {
                self.listeners.insert(id)
            } else {
                self.listeners.remove(&id)
            };
            enqueue(&mut self.queues, one, self.link.steps_max, VecDeque::push_back);
            if let Some(question) = one.conversation.question.take() {
                self.stirred.extend(connection::answer(&mut self.connections, id, &question));
                self.stirred.push(id);
            } else if one.is_done() {
                self.connections.remove(&id);
            }
        }
        self.stirred.clear();
    }

    /// Sends the requests that are due. Returns when the next one is due.
    fn dispatch(&mut self, now: Instant) -> Instant {
        self.link.head.clients = self.connections.len() as u64;
        let mut next = now + SLEEP_MAX;
        for writes in [true, false] {
            while let Some(due) = self.due(writes, now) {
                if due > now {
                    next = next.min(due);
                    break;
                }
                self.send(writes, now);
            }
        }
        if self.lacks_mail && self.link.has_room() && !self.link.asks_for_mail() {
            self.lacks_mail = false;
            let cargo = self.link.cargo();
            self.link.start(Ask::Jobs, false, cargo, now);
        }
        self.link.flush(now);
        next
    }

    fn due(&self, writes: bool, now: Instant) -> Option<Instant> {
        let (queue, open) = (&self.queues[usize::from(writes)], self.link.open_of(writes));
        // A read that waits long at a node is retried and executed again, so reads queue here instead.
        let open_max = if writes { WRITES_MAX } else { OPEN_FREELY * (self.house.nodes + 1) };
        if !self.link.has_room() || open >= open_max {
            None
        } else if !queue.clients.is_empty() {
            let is_full = queue.bytes >= REQUEST_BYTES || queue.weight >= READ_WEIGHT;
            Some(if open < OPEN_FREELY || is_full { now } else { queue.sent_at + GATHER })
        } else if writes {
            (open == 0).then(|| if self.mail_read > MAIL_READ { now } else { queue.sent_at + BEAT })
        } else {
            // Every reply carries the mail. If mail arrived recently, more is likely.
            let asked_at = queue.sent_at.max(self.queues[1].sent_at);
            let pause = (asked_at.saturating_duration_since(self.mail_at) / 16)
                .max(GATHER / 2)
                .min(self.poll);
            (self.link.is_idle() && !self.listeners.is_empty()).then(|| asked_at + pause)
        }
    }

    fn send(&mut self, writes: bool, now: Instant) {
        let (queue, max) = (&mut self.queues[usize::from(writes)], self.link.steps_max);
        let (mut cargo, mut weights) = (self.link.cargo(), 0);
        while let Some(one) = queue.clients.front().and_then(|id| self.connections.get_mut(id)) {
            let (bytes, weight) = one.conversation.size();
            let is_full =
                cargo.bytes.len() + bytes > REQUEST_BYTES.min(max) || weights >= READ_WEIGHT;
            if is_full && !cargo.clients.is_empty() {
                break;
            }
            one.conversation.send(max).put(&mut cargo.bytes);
            one.is_queued = false;
            cargo.clients.extend(queue.clients.pop_front());
            (queue.bytes, queue.weight, weights) =
                (queue.bytes - bytes, queue.weight - weight, weights + weight);
        }
        queue.sent_at = now;
        if writes {
            self.mail_read = 0;
        }
        self.link.start(Ask::Jobs, writes, cargo, now);
    }

    fn receive(&mut self, now: Instant) {
        let Self { link, connections, stirred, mail_at, mail_read, lacks_mail, .. } = self;
        let mut unserved = Vec::new();
        let received = link.receive(now, |clients, postponed, mut jobs, next_mail| {
            // The mail follows the jobs in the reply, but some of it is older than they are.
            let mut rest = jobs;
            clients.iter().try_for_each(|_| Finished::take(&mut rest).map(drop))?;
            while !rest.is_empty() {
                let (number, mail): (u64, Mail) = Coded::take(&mut rest)?;
                *lacks_mail |= number == MORE_MAIL;
                if number == *next_mail {
                    (*next_mail, *mail_at, *mail_read) =
                        (number + 1, now, *mail_read + mail.bytes.len());
                    for id in mail.clients {
                        let Some(one) = connections.get_mut(&id) else { continue };
                        one.conversation.mail(number, mail.news, &mail.bytes);
                        stirred.push(id);
                    }
                }
            }
            stirred.extend(clients);
            clients.iter().enumerate().try_for_each(|(position, id)| {
                let left = postponed.get(&position).copied().unwrap_or(0);
                let talk = &mut connections.get_mut(id)?.conversation;
                if !talk.finished(&Finished::take(&mut jobs)?, left) {
                    unserved.push(*id);
                }
                Some(())
            })
        });
        for id in link.released.drain(..) {
            connections.get_mut(&id).into_iter().for_each(|one| one.conversation.resend());
            stirred.push(id);
            unserved.push(id);
        }
        // They go first, so that no client with long replies can starve them.
        for id in unserved.iter().rev() {
            let Some(one) = connections.get_mut(id) else { continue };
            enqueue(&mut self.queues, one, link.steps_max, VecDeque::push_front);
        }
        self.house.nodes = self.link.client.servers().len();
        match received {
            Ok(()) if self.is_cut_off && self.link.is_known => {
                self.is_cut_off = false;
                eprintln!("hovercraft-redis: the cluster is responding again");
            }
            Ok(()) => {}
            Err(why) => self.abandon(&why, now),
        }
    }

    /// D3.
    fn abandon(&mut self, why: &str, now: Instant) {
        if !core::mem::replace(&mut self.is_cut_off, true) {
            eprintln!("hovercraft-redis: {why}");
        }
        for (id, one) in self.connections.iter_mut().filter(|(_, one)| one.conversation.is_known())
        {
            one.conversation.abandon(why);
            self.stirred.push(*id);
        }
        for queue in &mut self.queues {
            queue.clients.clear();
            (queue.bytes, queue.weight) = (0, 0);
        }
        self.link.begin_anew(now);
    }
}
