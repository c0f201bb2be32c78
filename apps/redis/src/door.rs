//! The proxy's event loop: reads sockets, and turns their input into jobs.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use app_common::proxy::ClusterSocket;
use hovercraft_client::ClientBuilder;
use redis_machine::rules;
use redis_machine::users::DENIED;
use redis_machine::wire::Ask;
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, Event, EventData, EventFlags};
use rustix::io::Errno;
use stdio::eprintln;

use crate::arguments::ProxyOptions;
use crate::clients::Question;
use crate::connection::{Connection, Connections};
use crate::control::Control;
use crate::conversation::{House, JOB_BYTES, tracking};
use crate::link::Link;
use crate::listener::Listeners;
use crate::migration::export::Exports;
use crate::sentinel::Sentinel;
use crate::users::Users;
use crate::wakeups::Wakeups;

mod closing;
mod heartbeat;
mod own;
mod questions;
mod requests;
mod users;

use closing::Closing;
use heartbeat::{Heartbeat, welcome};
use questions::Questions;
use requests::{Queue, enqueue};

/// Epoll tokens that are not client numbers.
const LISTENER: u64 = 0;
const CLUSTER: u64 = u64::MAX;
const EVENTS: u64 = u64::MAX - 1;

/// Maximum interval between writes. They act as the proxy's heartbeat and advance the cluster's time.
const BEAT: Duration = Duration::from_secs(1);

/// A longer timeout could overflow a deadline.
const TIMEOUT_MAX: Duration = Duration::from_hours(365 * 24);

/// The maximum sleep time, and how long shutdown waits for requests in flight.
const SLEEP_MAX: Duration = Duration::from_millis(100);
const END_MAX: Duration = Duration::from_secs(2);

/// The proxy that serves Redis clients.
#[derive(Debug)]
pub struct Door {
    listener: Listeners,
    epoll: OwnedFd,
    link: Link,
    watched: ClusterSocket,
    house: House,
    control: Control,
    /// When [`Self::every_second`] is due.
    second_at: Instant,
    /// The proxy's name and the rules at the last call of [`Self::on_registered`].
    registered: Option<(u64, u8)>,
    wakeups: Wakeups,
    heartbeat: Heartbeat,
    questions: Questions,
    poll: Duration,
    connections: Connections,
    closing: Closing,
    /// The clients that only get errors, and since when (D3).
    failed: Vec<(u64, Instant)>,
    ids: u64,
    /// Connections with pending events.
    stirred: Vec<u64>,
    /// The clients of the replies that are being received.
    answered: Vec<u64>,
    /// Reads, then writes.
    queues: [Queue; 2],
    /// Clients that wait for mail.
    listeners: BTreeSet<u64>,
    mail_at: Instant,
    mail_read: usize,
    /// Accepting a connection failed. It is retried in every iteration.
    is_crowded: bool,
    is_cut_off: bool,
    /// The cluster had rules 3, and was bootstrapped again without them.
    is_downgraded: bool,
    exports: Exports,
}

// The released type has this trait. `run` consumes the proxy, so nobody sees its state after a panic.
impl std::panic::UnwindSafe for Door {}

impl Door {
    /// Connects to the cluster. `password` is for `AUTH`. [`Arguments`](crate::arguments::Arguments) describes
    /// `timeout` and `poll`.
    ///
    /// # Errors
    ///
    /// The cluster does not respond, or runs a different service.
    pub fn connect(
        listener: Listeners,
        builder: &ClientBuilder,
        password: Option<Vec<u8>>,
        timeout: Duration,
        poll: Duration,
        options: &ProxyOptions,
    ) -> anyhow::Result<Self> {
        let (epoll, now) = (epoll::create(epoll::CreateFlags::CLOEXEC)?, Instant::now());
        let timeout = timeout.min(TIMEOUT_MAX);
        let (link, commands) = Link::open(builder, timeout)?;
        let (cluster, group) = (builder.get_cluster(), builder.get_group());
        let mut proxy = Self {
            house: House {
                commands,
                password,
                nodes: link.client.servers().len(),
                job_bytes: JOB_BYTES.min(link.steps_max / 2),
                memory: Default::default(),
                has_old_node: link.rules.is_none(),
                rules: link.rules.unwrap_or(1),
                users: Users::new(&options.users),
                sentinel: Sentinel::open(&listener, &options.sentinel, link.client.servers())?,
            },
            listener,
            epoll,
            watched: ClusterSocket::default(),
            link,
            control: Control::new(),
            second_at: now,
            registered: None,
            wakeups: Wakeups::new(builder, now),
            heartbeat: Heartbeat::default(),
            questions: Questions::default(),
            poll,
            connections: Connections::default(),
            closing: Closing::default(),
            failed: Vec::new(),
            ids: LISTENER,
            stirred: Vec::new(),
            answered: Vec::new(),
            queues: [(); 2].map(|()| Queue::new(now)),
            listeners: BTreeSet::new(),
            mail_at: now,
            mail_read: 0,
            is_crowded: false,
            is_cut_off: false,
            is_downgraded: false,
            exports: Exports::new(cluster, group),
        };
        proxy.start_users(&options.users, timeout)?;
        proxy.listener.register(&proxy.epoll, LISTENER)?;
        Ok(proxy)
    }

    /// Replaces the timeout of [`Self::connect`], which also applies to the start.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.link.timeout = timeout.min(TIMEOUT_MAX);
    }

    /// Serves clients until `stop` is set. Then completes the requests in flight and deregisters from the cluster.
    ///
    /// # Errors
    ///
    /// Polling the sockets fails, or the cluster was replaced by one with an older version of the service.
    pub fn run(mut self, stop: &AtomicBool) -> io::Result<()> {
        if self.house.rules < rules::OF_VERSION_1 {
            eprintln!(
                "hovercraft-redis: warning: the cluster runs version 0 of the service, which lacks maxmemory, users and other \
                 features. Upgrade all nodes, then run `hovercraft-ctl upgrade`"
            );
        }
        let (mut events, mut buffer) = (Vec::with_capacity(1_024), vec![0; 64 << 10]);
        while !stop.load(Ordering::Relaxed) {
            self.turn(&mut events, &mut buffer)?;
        }
        self.listener.close();
        self.connections.values_mut().for_each(|one| one.conversation.is_over = true);
        self.stirred.extend(self.connections.keys());
        self.attend(Instant::now());
        let end = Instant::now() + END_MAX;
        while !(self.connections.is_empty() && self.closing.is_quiet(Instant::now()))
            && Instant::now() < end
        {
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
        let own = self.own_work(now).min(self.dispatch(now));
        if self.is_downgraded {
            return Err(io::Error::other(
                "the cluster now runs an older version of the service. Start the proxy again",
            ));
        }
        let client = &self.link.client;
        self.watched.watch(&self.epoll, client, client.address(), CLUSTER)?;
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
                EVENTS => self.wakeups.due = now,
                id => {
                    match self.connections.get_mut(&id) {
                        Some(_) if flags == EventFlags::OUT => {}
                        Some(one) => one.read(buffer, now),
                        None => self.closing.read(id, buffer, now),
                    }
                    self.stirred.push(id);
                }
            }
        }
        self.closing.expire(now);
        self.close_failed(now);
        if has_guests {
            self.accept();
        }
        self.attend(now);
        if has_news {
            self.receive(now);
            // Send the batched jobs first, so that the nodes work while the replies are written.
            self.dispatch(now);
            self.attend(now);
        }
        Ok(())
    }

    fn accept(&mut self) {
        let refuses = self.refuses_clients();
        let accepted = self.listener.accept(|socket, is_sentinel| {
            self.ids += 1;
            let sentinel = self.house.sentinel.as_ref().filter(|_| is_sentinel);
            let Ok(one) = Connection::new(self.ids, socket) else { return };
            let mut one = welcome(one, sentinel);
            if refuses {
                one.conversation.deny_access(DENIED);
            }
            self.connections.insert(self.ids, one);
            self.stirred.push(self.ids);
        });
        if let Err(error) = &accepted
            && !self.is_crowded
        {
            eprintln!(
                "hovercraft-redis: cannot accept more than {} clients, so new connections wait: {error}. See \
                 `ulimit -Hn`",
                self.connections.len()
            );
        }
        self.is_crowded = accepted.is_err();
    }

    /// Processes the connections in the order of their events.
    fn attend(&mut self, now: Instant) {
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
            enqueue(&mut self.queues, talk, &mut self.link, now, VecDeque::push_back);
            if let Some(words) = talk.question.as_mut().and_then(Question::take_words) {
                self.ask_about_clients(id, &words);
            } else if one.conversation.redirects() {
                tracking::redirect(&mut self.connections, id, &mut self.stirred);
            } else if one.is_done() {
                match self.connections.remove(&id) {
                    Some(one) if one.needs_linger() => self.closing.add(id, one.socket, now),
                    one => self.exports.adopt(one, &self.epoll),
                }
            }
        }
        self.stirred.clear();
    }
}
