//! Listens to the service's event stream, which tells the proxy when to ask the cluster.
//!
//! An event carries no data, so a lost event costs only one poll. While no node serves the stream, the proxy polls.

use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use hovercraft_client::{ClientBuilder, Listen, ListenError, Listener, Notification, Sources};
use redis_machine::actions::{STREAM, WRITE};
use rustix::event::epoll::{self, EventData, EventFlags};
use stdio::eprintln;

const REACH: &str = "Check that this host reaches the nodes' admin ports";
const KEY: &str = "Restart the proxy with a key that `hovercraft-ctl clients list` shows";

/// The most events that are read in one turn.
const BURST: usize = 256;

/// The longest interval between turns, and the delay after an error that the listener does not recover from.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Wakeups {
    builder: ClientBuilder,
    /// The listener, and the proxy name whose events it gets.
    listener: Option<(Listener, u64)>,
    /// The listener has a position in the stream.
    has_started: bool,
    has_warned: bool,
    /// When the listener needs a turn without any input.
    pub(crate) due: Instant,
    /// The proxy has to send a read, or a write.
    pub(crate) wanted: [bool; 2],
}

impl Wakeups {
    pub(crate) fn new(builder: &ClientBuilder, now: Instant) -> Self {
        Self {
            builder: builder.clone().lazy(),
            listener: None,
            has_started: false,
            has_warned: false,
            due: now,
            wanted: [false; 2],
        }
    }

    /// Whether events arrive, so that the proxy need not poll.
    pub(crate) fn is_connected(&self) -> bool {
        self.has_started && self.listener.as_ref().is_some_and(|(it, _)| it.node().is_some())
    }

    /// Closes the listener, which also removes it from epoll. The next turn opens a new one.
    pub(crate) fn close(&mut self) {
        self.listener = None;
    }

    /// Reads the events for the proxy with this name. A new listener is added to `epoll` under `token`.
    pub(crate) fn turn(&mut self, name: u64, epoll: &OwnedFd, token: u64, now: Instant) {
        self.due = now + PAUSE;
        if self.listener.as_ref().is_none_or(|(_, before)| *before != name) {
            self.has_started = false;
            let opened = self.open(name, epoll, token);
            self.listener =
                opened.inspect_err(|error| self.warn(error, REACH)).ok().map(|it| (it, name));
        }
        for _ in 0..BURST {
            let Some((listener, _)) = &mut self.listener else { return };
            let next = listener.next(Duration::ZERO);
            self.due = now + listener.timeout().min(PAUSE);
            match next {
                Ok(None) => return,
                Ok(Some(notification)) => self.note(&notification),
                Err(error) => {
                    if !matches!(error, ListenError::Unavailable(..)) {
                        (self.listener, self.due) = (None, now + PAUSE);
                    }
                    let is_forbidden = matches!(error, ListenError::Forbidden(_));
                    return self.warn(&error, if is_forbidden { KEY } else { REACH });
                }
            }
        }
    }

    fn open(&self, name: u64, epoll: &OwnedFd, token: u64) -> io::Result<Listener> {
        let listen = Listen::stream(STREAM).key(name.to_be_bytes());
        let listener =
            self.builder.listen(listen, &Sources::default()).map_err(io::Error::other)?;
        epoll::add(epoll, &listener, EventData::new_u64(token), EventFlags::IN)?;
        Ok(listener)
    }

    fn note(&mut self, notification: &Notification) {
        if core::mem::take(&mut self.has_warned) {
            eprintln!("hovercraft-redis: the cluster's events arrive again");
        }
        let had_started = core::mem::replace(&mut self.has_started, true);
        match notification {
            Notification::Progress { .. } if had_started => {}
            Notification::Event(event) if had_started => {
                self.wanted[usize::from(event.body == [WRITE])] = true;
            }
            // Events may have been missed. A write covers both reasons.
            _ => self.wanted[1] = true,
        }
    }

    fn warn(&mut self, error: &impl core::fmt::Display, advice: &str) {
        if !core::mem::replace(&mut self.has_warned, true) {
            eprintln!(
                "hovercraft-redis: warning: cannot receive the cluster's events, so the proxy polls for blocked \
                 clients and subscribers: {error}. {advice}"
            );
        }
    }
}
