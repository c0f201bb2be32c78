//! A watch on a key or a prefix.

use std::time::{Duration, Instant};

use hovercraft_client::{Event, Listen, Listener, Notification, Sources, Start};
use kv::{CommandFailure, KEY_MAX, Txn, WATCH_STREAM, WatchEvent};

use super::{Connection, Error};

/// Delivers each change to its keys once and in order, also across node failures.
#[derive(Debug)]
pub struct Watch {
    listener: Listener,
    position: Position,
}

/// What a watch has delivered.
#[derive(Debug)]
pub(super) struct Position {
    /// The last revision that was delivered completely.
    pub(super) revision: u64,
    pub(super) has_gap: bool,
    event: Option<Event>,
}

impl Watch {
    /// Watches one key. It starts with the changes at `from_revision`, or by default with the next change.
    ///
    /// # Errors
    ///
    /// [`Error::FutureRevision`], [`Error::Listen`], or as for [`Connection::call`].
    pub fn key(
        connection: &mut Connection,
        key: &[u8],
        from_revision: Option<u64>,
    ) -> Result<Self, Error> {
        Self::start(connection, filter(key, false)?, from_revision)
    }

    /// Like [`Self::key`], for all keys that start with `prefix`.
    ///
    /// # Errors
    ///
    /// As for [`Self::key`].
    pub fn prefix(
        connection: &mut Connection,
        prefix: &[u8],
        from_revision: Option<u64>,
    ) -> Result<Self, Error> {
        Self::start(connection, filter(prefix, true)?, from_revision)
    }

    /// Watches a prefix from after a revision that the connection has read. This needs no further request.
    pub(super) fn after(
        connection: &Connection,
        prefix: &[u8],
        revision: u64,
    ) -> Result<Self, Error> {
        let position = Position { revision, has_gap: false, event: None };
        Self::listen(connection, filter(prefix, true)?, position)
    }

    fn start(
        connection: &mut Connection,
        listen: Listen,
        from_revision: Option<u64>,
    ) -> Result<Self, Error> {
        // This read also rejects version 0 and other services, on which the listener would wait forever.
        let current = connection.txn(Txn::new(&[], &[], &[]))?.revision;
        let position = Position::new(current, connection.index(), from_revision)?;
        Self::listen(connection, listen, position)
    }

    fn listen(connection: &Connection, listen: Listen, position: Position) -> Result<Self, Error> {
        let builder = connection.builder_in(connection.cluster_id());
        let listener = builder.listen(listen.start(position.start()), &Sources::default())?;
        Ok(Self { listener, position })
    }

    /// The next change, or `None` after `timeout`.
    ///
    /// # Errors
    ///
    /// [`Error::Compacted`] is final. After [`ListenError::Unavailable`](hovercraft_client::ListenError::Unavailable),
    /// call this again to keep trying.
    pub fn next(&mut self, timeout: Duration) -> Result<Option<WatchEvent<'_>>, Error> {
        let started = Instant::now();
        while !self.position.has_gap {
            let timeout = timeout.saturating_sub(started.elapsed());
            let Some(notification) = self.listener.next(timeout)? else { return Ok(None) };
            if self.position.advance(notification) {
                break;
            }
        }
        self.position.change().map(Some)
    }

    /// The revision up to which all changes are delivered. A new watch can continue from the next one.
    ///
    /// It reaches a change's revision with the last change of that transaction. It also advances while
    /// [`Self::next`] waits and other keys change.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.position.revision
    }
}

impl Position {
    /// `current` is the store's revision according to a read at the log index `index`.
    pub(super) fn new(current: u64, index: u64, from_revision: Option<u64>) -> Result<Self, Error> {
        let revision = from_revision.map_or(current, |from| from.saturating_sub(1));
        // Mode `unreplicated` has no log, and reports the index 0.
        if index > 0 && revision > index {
            return Err(Error::FutureRevision { revision: revision + 1 });
        }
        Ok(Self { revision, has_gap: false, event: None })
    }

    pub(super) fn start(&self) -> Start {
        Start::AfterIndex(self.revision)
    }

    /// Returns whether the notification is a change.
    pub(super) fn advance(&mut self, notification: Notification) -> bool {
        match notification {
            Notification::Event(event) => {
                self.revision = if event.is_last { event.index } else { event.index - 1 };
                self.event = Some(event);
                return true;
            }
            Notification::Progress { index, .. } => self.revision = self.revision.max(index),
            Notification::Gap { .. } => self.has_gap = true,
            _ => {}
        }
        false
    }

    /// The last change, unless a gap has followed it.
    pub(super) fn change(&self) -> Result<WatchEvent<'_>, Error> {
        let event = self.event.as_ref().filter(|_| !self.has_gap);
        let event = event.ok_or(Error::Compacted { revision: self.revision })?;
        Ok(WatchEvent::parse(event.index, &event.key, &event.body)?)
    }
}

pub(super) fn filter(key: &[u8], is_prefix: bool) -> Result<Listen, Error> {
    if key.len() > KEY_MAX {
        return Err(Error::Invalid(CommandFailure::KeyTooLong));
    }
    let listen = Listen::stream(WATCH_STREAM);
    Ok(if is_prefix { listen.prefix(key) } else { listen.key(key) })
}
