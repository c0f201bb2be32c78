//! The event loop, and the reconnection after the loss of the session.

use std::io;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use app_common::proxy::ClusterSocket;
use app_common::proxy::{accept_all, prepare_listener};
use hovercraft_client::ClientBuilder;
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, Event, EventData, EventFlags};
use rustix::io::Errno;
use server_service::control::Control;
use server_service::members::Members;
use server_service::wire::{CONNECTION_NUMBERS, Record};

use crate::backlog::{Backlog, Cause};
use crate::clients::{Clients, reset};
use crate::confirmations::Confirmations;
use crate::events::Events;
use crate::link::Link;

/// Epoll tokens that are not connection numbers. Each listener of events has one from `EVENTS` on.
const LISTENER: u64 = CONNECTION_NUMBERS;
const CLUSTER: u64 = LISTENER + 1;
const EVENTS: u64 = LISTENER + 2;

/// The longest sleep, which bounds the delay of a signal.
const SLEEP_MAX: Duration = Duration::from_millis(100);

/// The interval at which the cluster is asked for its members.
const MEMBERS_EVERY: Duration = Duration::from_secs(1);

/// The proxy.
#[derive(Debug)]
pub struct Proxy {
    listener: TcpListener,
    builder: ClientBuilder,
    port: Option<u16>,
    session: Option<Session>,
}

impl Proxy {
    /// Connects to the cluster, and starts the server if it has never run and needs no image.
    ///
    /// `port` is the server's port. The default is the listener's port if the server has it, and otherwise its
    /// first one.
    ///
    /// It waits beyond the builder's timeout while the nodes replay their logs or execute a slow entry.
    ///
    /// # Errors
    ///
    /// The cluster does not respond or runs another service, the server cannot start, or it lacks the port.
    pub fn connect(
        listener: TcpListener,
        builder: ClientBuilder,
        port: Option<u16>,
    ) -> anyhow::Result<Self> {
        prepare_listener(&listener)?;
        let session = Some(Session::open_first(&listener, &builder, port)?);
        Ok(Self { listener, builder, port, session })
    }

    /// Serves clients until `stop` is set, and then resets their connections.
    ///
    /// # Errors
    ///
    /// Polling the sockets fails.
    pub fn run(mut self, stop: &AtomicBool) -> io::Result<()> {
        // Clients wait in the backlog during an attempt, so it must be short.
        let patience = self.builder.get_connect_timeout().min(Duration::from_secs(2));
        let builder = self.builder.connect_timeout(patience);
        let (mut ready, mut last_error) = (Vec::with_capacity(1_024), String::new());
        while !stop.load(Relaxed) {
            if let Some(session) = &mut self.session {
                let due = session.wait(&mut ready)?;
                if let Err(why) = session.turn(&self.listener, &ready, due) {
                    log!("{why:#}. Resetting {} connections", session.clients.len());
                    self.session.take().into_iter().for_each(Session::close);
                }
                continue;
            }
            match Session::open(&self.listener, &builder, self.port) {
                Ok(session) => {
                    log!("connected to the cluster again");
                    (self.session, last_error) = (Some(session), String::new());
                }
                Err(error) => {
                    let error = format!("{error:#}");
                    if error != last_error {
                        log!("refusing clients: {error}");
                    }
                    last_error = error;
                    // Clients that cannot be accepted now are refused after the next attempt.
                    let _ = accept_all(&self.listener, |socket| reset(&socket));
                    thread::sleep(5 * SLEEP_MAX);
                }
            }
        }
        self.session.into_iter().for_each(Session::close);
        Ok(())
    }
}

/// Everything that ends with one session of the cluster.
#[derive(Debug)]
struct Session {
    epoll: OwnedFd,
    watched: ClusterSocket,
    link: Link,
    backlog: Backlog,
    events: Events,
    /// `None` with `check: before`, whose votes include the stamps.
    confirmations: Option<Confirmations>,
    /// The members after each change, and `None` in between.
    changes: Receiver<Option<Members>>,
    clients: Clients,
    port: u16,
    /// Accepting a connection failed. It is retried in every iteration.
    is_crowded: bool,
}

impl Session {
    /// Tries again for as long as busy nodes explain a failure.
    fn open_first(
        listener: &TcpListener,
        builder: &ClientBuilder,
        port: Option<u16>,
    ) -> anyhow::Result<Self> {
        let (voters, mut logged) = (Members::of(builder).voters().to_vec(), None);
        loop {
            // The nodes may become ready too late for this attempt, and before the question that follows it.
            let asked = voters.clone();
            let before = thread::Builder::new().spawn(move || Cause::find(&asked))?;
            let error = match Self::attach(listener, builder, port) {
                Ok(session) => return Ok(session),
                Err(error) => error,
            };
            let cause = Cause::find(&voters).or_else(|| before.join().ok()?).ok_or(error)?;
            if logged.replace(cause) != Some(cause) {
                log!("waiting for the cluster, because {cause}");
            }
            thread::sleep(SLEEP_MAX);
        }
    }

    fn open(
        listener: &TcpListener,
        builder: &ClientBuilder,
        port: Option<u16>,
    ) -> anyhow::Result<Self> {
        Self::attach(listener, builder, port).map_err(|error| {
            let cause = Cause::find(Members::of(builder).voters());
            cause.map_or(error, |cause| anyhow!("the cluster does not answer, because {cause}"))
        })
    }

    fn attach(
        listener: &TcpListener,
        builder: &ClientBuilder,
        port: Option<u16>,
    ) -> anyhow::Result<Self> {
        let builder = &builder.clone().request_timeout(builder.get_connect_timeout());
        let mut control = Control::of(builder)?;
        // The first start cannot be undone.
        if let Some(port) = port {
            check_port(port, &control.status()?.ports)?;
        }
        for warning in control.start()? {
            log!("warning: {warning}");
        }
        if control.status()?.image.is_none() {
            log!("warning: {}", server_service::HOST_FILES);
        }
        drop(control);
        let group = builder.get_cluster().group(builder.get_group()).context("no such group")?;
        let (link, attached) = Link::open(builder, group)?;
        let own = listener.local_addr()?.port();
        let prepare = || {
            let default =
                attached.ports.iter().find(|&&port| port == own).or(attached.ports.first());
            let port = port.or(default.copied()).context("the server has no port")?;
            check_port(port, &attached.ports)?;
            let mut members = Members::of(builder);
            // A removed node that is cut off still lists itself, but has not reached this index.
            members.refresh(link.attached_at);
            let events = loop {
                match Events::open(builder, group, &attached, &members) {
                    // A node's list of members can be a few seconds old.
                    Err(_) if members.refresh(0) => {}
                    opened => break opened?,
                }
            };
            let patience = group.limits.session_expiry;
            let confirm = || Confirmations::open(builder, patience, &members);
            let confirmations = (!attached.checks_before).then(confirm).transpose()?;
            let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
            epoll::add(
                &epoll,
                listener,
                EventData::new_u64(LISTENER),
                EventFlags::IN | EventFlags::ET,
            )?;
            register(&epoll, &events)?;
            let backlog = Backlog::new(members.voters().to_vec())?;
            anyhow::Ok((epoll, events, confirmations, backlog, watch(members)?, port))
        };
        match prepare() {
            Ok((epoll, events, confirmations, backlog, changes, port)) => Ok(Self {
                epoll,
                watched: ClusterSocket::default(),
                link,
                backlog,
                events,
                confirmations,
                changes,
                clients: Clients::default(),
                port,
                is_crowded: false,
            }),
            Err(error) => {
                link.close();
                Err(error)
            }
        }
    }

    /// X3. Closing the session resets the connections in the server too.
    fn close(self) {
        self.clients.reset_all();
        self.link.close();
    }

    /// Sleeps until something is ready. Returns when the link needs its next turn.
    fn wait(&mut self, ready: &mut Vec<Event>) -> io::Result<Instant> {
        let now = Instant::now();
        let client = &self.link.client;
        self.watched.watch(&self.epoll, client, client.address(), CLUSTER)?;
        let due = self.link.deadline(now);
        let has_input = self.link.room() > 0 && self.clients.has_input();
        let until = if has_input { now } else { due.min(self.events.deadline()) };
        let held = self.confirmations.as_ref().and_then(|it| it.deadline(now));
        let until = held.map_or(until, |at| at.min(until));
        let sleep = until.saturating_duration_since(now).min(SLEEP_MAX);
        ready.clear();
        match epoll::wait(&self.epoll, spare_capacity(ready), sleep.try_into().ok().as_ref()) {
            Ok(_) | Err(Errno::INTR) => Ok(due),
            Err(error) => Err(error.into()),
        }
    }

    fn turn(
        &mut self,
        listener: &TcpListener,
        ready: &[Event],
        due: Instant,
    ) -> anyhow::Result<()> {
        let now = Instant::now();
        let (mut has_replies, mut has_arrivals) = (now >= due, self.is_crowded);
        for &Event { flags, data, .. } in ready {
            match data.u64() {
                LISTENER => has_arrivals = true,
                CLUSTER => has_replies = true,
                token @ EVENTS.. => self.events.wake(usize::try_from(token - EVENTS)?, now),
                id => self.clients.notice(id, flags),
            }
        }
        if let Ok(Some(members)) = self.changes.try_recv() {
            let (all, voters) = (members.addresses(), members.voters());
            log!("the cluster's members are now {all:?}, and its voters are {voters:?}");
            self.backlog.voters = voters.to_vec();
            if let Some(confirmations) = &mut self.confirmations {
                confirmations.set_members(&members)?;
            } else {
                self.events.listen_to(&members)?;
                register(&self.epoll, &self.events)?;
            }
        }
        if has_arrivals {
            self.accept(listener);
        }
        let Self { link, backlog, events, confirmations, clients, .. } = self;
        if backlog.excuses(now, link.waits_since()) {
            link.excuse(now);
            confirmations.iter_mut().for_each(|it| it.excuse(now));
        }
        let mut pass = |records: &[u8]| {
            let is_held = confirmations.as_mut().is_some_and(|it| it.hold(records));
            if is_held { Ok(()) } else { deliver(clients, records, now) }
        };
        if has_replies {
            link.receive(now, backlog.is_logged(), &mut pass)?;
        }
        events.receive(now, backlog.is_logged(), |number, frame| {
            link.acknowledge(number, frame.len());
            link.frames.add(frame, now, &mut pass)
        })?;
        if let Some(confirmations) = confirmations {
            confirmations.release(now, |records| deliver(clients, records, now))?;
        }
        // Send first, so that the nodes work while the clients' sockets are written.
        link.send(now, clients);
        clients.write(&mut link.pacing, now);
        Ok(())
    }

    fn accept(&mut self, listener: &TcpListener) {
        let accepted =
            accept_all(listener, |socket| self.clients.add(&self.epoll, socket, self.port));
        if let Err(error) = &accepted
            && !self.is_crowded
        {
            let count = self.clients.len();
            log!(
                "cannot accept more than {count} clients, so new connections wait: {error}. See `ulimit -Hn`"
            );
        }
        self.is_crowded = accepted.is_err();
    }
}

/// Asking for the members blocks, so a thread does it. The thread ends after the receiver is dropped.
fn watch(mut members: Members) -> io::Result<Receiver<Option<Members>>> {
    let (sender, changes) = mpsc::sync_channel(1);
    thread::Builder::new().name("members".to_owned()).spawn(move || {
        while sender.send(members.refresh(0).then(|| members.clone())).is_ok() {
            thread::sleep(MEMBERS_EVERY);
        }
    })?;
    Ok(changes)
}

fn check_port(port: u16, ports: &[u16]) -> anyhow::Result<()> {
    ensure!(
        ports.contains(&port),
        "the server does not have the port {port}. Set --port to one of {ports:?}"
    );
    Ok(())
}

fn register(epoll: &OwnedFd, events: &Events) -> rustix::io::Result<()> {
    (EVENTS..).zip(events.descriptors()).try_for_each(|(token, descriptor)| {
        epoll::add(epoll, descriptor, EventData::new_u64(token), EventFlags::IN)
    })
}

fn deliver(clients: &mut Clients, mut records: &[u8], now: Instant) -> anyhow::Result<()> {
    while !records.is_empty() {
        let Some(record) = Record::take(&mut records) else { bail!(crate::link::FOREIGN) };
        clients.deliver(record, now);
    }
    Ok(())
}
