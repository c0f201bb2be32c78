//! A watch on a key or a prefix.

use std::time::{Duration, Instant};

use hovercraft_client::{Event, Listen, Listener, Notification, Sources, Start};
use kv::{CommandFailure, KEY_MAX, Txn, WATCH_STREAM, WatchEvent};

use super::{Connection, Error};

/// Delivers each change to its keys once and in order, also across node failures.
#[derive(Debug)]
pub struct Watch {
    listener: Listener,
    /// The last revision that was delivered completely.
    revision: u64,
    has_gap: bool,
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
        Self::start(connection, Listen::stream(WATCH_STREAM).key(checked(key)?), from_revision)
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
        Self::start(
            connection,
            Listen::stream(WATCH_STREAM).prefix(checked(prefix)?),
            from_revision,
        )
    }

    fn start(
        connection: &mut Connection,
        listen: Listen,
        from_revision: Option<u64>,
    ) -> Result<Self, Error> {
        // This read also rejects version 0 and other services, on which the listener would wait forever.
        let current = connection.txn(Txn::new(&[], &[], &[]))?.revision;
        let revision = from_revision.map_or(current, |from| from.saturating_sub(1));
        // Mode `unreplicated` has no log, and reports the index 0.
        if connection.index() > 0 && revision > connection.index() {
            return Err(Error::FutureRevision { revision: revision + 1 });
        }
        let listen = listen.start(Start::AfterIndex(revision));
        let listener = Listener::connect(
            &connection.cluster,
            &connection.options,
            listen,
            &Sources::default(),
        )?;
        Ok(Self { listener, revision, has_gap: false, event: None })
    }

    /// The next change, or `None` after `timeout`.
    ///
    /// # Errors
    ///
    /// [`Error::Compacted`] is final. After [`ListenError::Unavailable`](hovercraft_client::ListenError::Unavailable),
    /// call this again to keep trying.
    pub fn next(&mut self, timeout: Duration) -> Result<Option<WatchEvent<'_>>, Error> {
        let started = Instant::now();
        while !self.has_gap {
            match self.listener.next(timeout.saturating_sub(started.elapsed()))? {
                None => return Ok(None),
                Some(Notification::Event(event)) => {
                    self.revision = if event.is_last { event.index } else { event.index - 1 };
                    let event = self.event.insert(event);
                    return Ok(Some(WatchEvent::parse(event.index, &event.key, &event.body)?));
                }
                Some(Notification::Gap { .. }) => self.has_gap = true,
                Some(_) => {}
            }
        }
        Err(Error::Compacted { revision: self.revision })
    }
}

fn checked(key: &[u8]) -> Result<&[u8], Error> {
    if key.len() > KEY_MAX { Err(Error::Invalid(CommandFailure::KeyTooLong)) } else { Ok(key) }
}
