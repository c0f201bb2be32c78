//! Receives a service's events from any node (design HC24).
//!
//! ```no_run
//! # fn example(cluster: hovercraft_config::Cluster) -> Result<(), Box<dyn std::error::Error>> {
//! use core::time::Duration;
//!
//! use hovercraft_client::{Client, Listen, Notification, Sources, Start};
//!
//! let fills = Listen::stream(7).start(Start::Oldest);
//! let mut listener = Client::builder(&cluster).listen(fills, &Sources::default())?;
//! loop {
//!     match listener.next(Duration::MAX)? {
//!         Some(Notification::Event(event)) => println!("{:?} at index {}", event.body, event.index),
//!         Some(Notification::Gap { missed, .. }) => println!("missed {missed:?} events"),
//!         _ => {}
//!     }
//! }
//! # }
//! ```

mod asynchronous;
mod connection;
mod link;
mod reactor;
mod reader;

use core::net::SocketAddr;
use core::time::Duration;
use std::collections::VecDeque;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Instant;

use hovercraft_streams::wire::Operation;
use hovercraft_streams::{Cursor, Listen, Notification, Subscription};
use thiserror::Error;

pub use self::asynchronous::AsyncListener;
use self::link::Link;
pub use self::reader::Reader;
use crate::builder::ClientBuilder;

/// The nodes that a [`Listener`] or [`Reader`] may use. The default is the group's members.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Sources(Option<Vec<SocketAddr>>);

impl Sources {
    /// Only the members or observers with these admin addresses, in this order of preference.
    #[must_use]
    pub fn only(addresses: Vec<SocketAddr>) -> Self {
        Self(Some(addresses))
    }
}

/// Why a [`Listener`] or [`Reader`] cannot continue.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum ListenError {
    /// The service has closed the stream. Events that had not arrived by then are lost.
    #[error("the service has closed the stream")]
    Closed,
    /// The position belongs to another cluster.
    #[error(
        "the position belongs to another cluster. This cluster was bootstrapped anew or from a backup, so its events \
         may differ. Read its state again, and listen from there"
    )]
    OtherCluster,
    /// The client lacks the right.
    #[error("not allowed: {0}")]
    Forbidden(String),
    /// The nodes or their service cannot serve this request.
    #[error("not supported: {0}")]
    Unsupported(String),
    /// No node has served the request in time. Another call keeps trying, and loses no event.
    #[error("no node is available: {0}")]
    Unavailable(String),
    /// The arguments or the configuration are invalid, or the process lacks a resource.
    #[error("{0}")]
    Setup(String),
}

/// Receives each event of a stream once and in order, or an explicit gap, whichever nodes fail.
///
/// It has one TCP connection, to the admin port of a member or an observer, and no thread or session. If that node
/// fails or is cut off, the listener continues on another one. A listener that is not read delays no other.
#[derive(Debug)]
pub struct Listener {
    link: Link,
    subscription: Subscription,
    /// The rest of the frames that were read last.
    ready: VecDeque<Notification>,
    /// The position after the last notification that the caller has received.
    cursor: Option<Cursor>,
    /// An error that follows the notifications in `ready`.
    error: Option<ListenError>,
    /// How long it may have no node before the caller is told.
    patience: Duration,
}

impl ClientBuilder {
    /// Connects a listener to a node, and waits for its answer unless the builder is [lazy](Self::lazy).
    ///
    /// # Errors
    ///
    /// [`ListenError`].
    pub fn listen(&self, listen: Listen, sources: &Sources) -> Result<Listener, ListenError> {
        let mut listener = Listener::new(self, listen, sources)?;
        while !self.lazy && !listener.try_connect()? {
            listener.link.wait(listener.timeout());
        }
        Ok(listener)
    }
}

impl Listener {
    fn new(
        builder: &ClientBuilder,
        listen: Listen,
        sources: &Sources,
    ) -> Result<Self, ListenError> {
        listen.defect().map_or(Ok(()), |defect| Err(ListenError::Setup(defect)))?;
        let (link, mut subscription) = (Link::new(builder, sources)?, Subscription::new(listen));
        if let Some(cluster) = builder.listen_in {
            subscription.require_cluster(cluster);
        }
        let (ready, cursor) = (VecDeque::new(), subscription.cursor());
        let patience = builder.connect_timeout;
        Ok(Self { link, subscription, ready, cursor, error: None, patience })
    }

    /// Returns whether a node has accepted the listener.
    fn try_connect(&mut self) -> Result<bool, ListenError> {
        self.turn();
        match self.error.take_if(|_| self.ready.is_empty()) {
            Some(error) => Err(error),
            None => Ok(self.link.node().is_some() || !self.ready.is_empty()),
        }
    }

    /// Returns the next notification, or `None` after `timeout`. With [`Duration::ZERO`] it does not block.
    ///
    /// # Errors
    ///
    /// [`ListenError::Unavailable`] each time that it has had no node for the connect timeout. After any other
    /// [`ListenError`], more calls are unlikely to succeed.
    pub fn next(&mut self, timeout: Duration) -> Result<Option<Notification>, ListenError> {
        let begin = Instant::now();
        loop {
            if self.ready.is_empty() && self.error.is_none() {
                self.turn();
            }
            if let Some(notification) = self.ready.pop_front() {
                self.cursor = notification.cursor().into();
                return Ok(Some(notification));
            }
            self.error.take().map_or(Ok(()), Err)?;
            match timeout.saturating_sub(begin.elapsed()) {
                Duration::ZERO => return Ok(None),
                left => self.link.wait(left.min(self.timeout())),
            }
        }
    }

    /// For an external event loop: call [`Self::next`] when the descriptor is readable, and at the latest after this
    /// time.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        let is_due = !self.ready.is_empty() || self.error.is_some();
        if is_due { Duration::ZERO } else { self.link.timeout(self.patience) }
    }

    /// The position after the last notification. It is `None` before the first one, unless the listener started at a
    /// cursor.
    #[must_use]
    pub fn cursor(&self) -> Option<Cursor> {
        self.cursor
    }

    /// The admin address of the node that serves the listener now.
    #[must_use]
    pub fn node(&self) -> Option<SocketAddr> {
        self.link.node()
    }

    fn turn(&mut self) {
        let Self { link, subscription, ready, .. } = self;
        if link.needs_request() {
            link.request(subscription.cluster(), Operation::Listen(subscription.listen().clone()));
        }
        let turned = link.turn(|record| ready.extend(subscription.receive(record)));
        self.error = turned.and_then(|()| link.check_outage(self.patience)).err();
    }
}

/// The descriptor stays the same when the listener moves to another node. It changes only after `fork`.
impl AsFd for Listener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.link.as_fd()
    }
}
