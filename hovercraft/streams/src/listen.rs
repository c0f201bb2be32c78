//! What a listener asks for, and what it gets.

use core::fmt;
use core::str::FromStr;

use thiserror::Error;

/// A position in a stream. It is valid on every node and observer of the cluster.
///
/// To handle each event once across its own restarts, a client stores the cursor together with the event's effect.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Cursor {
    pub(crate) cluster: u64,
    pub(crate) stream: u64,
    pub(crate) generation: u64,
    pub(crate) number: u64,
    pub(crate) index: u64,
}

/// The text is not a [`Cursor`].
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("a cursor has {} hexadecimal digits", 2 * Cursor::LEN)]
#[non_exhaustive]
pub struct InvalidCursor;

impl Cursor {
    /// The length of [`Self::to_bytes`].
    pub const LEN: usize = 40;

    /// The number of the last event before this position, or 0. A stream's events are numbered from 1.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The ID of its stream.
    #[must_use]
    pub fn stream(&self) -> u64 {
        self.stream
    }

    /// The form in which it can be stored.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        let numbers = [self.cluster, self.stream, self.generation, self.number, self.index];
        bytes.as_chunks_mut().0.copy_from_slice(&numbers.map(u64::to_be_bytes));
        bytes
    }

    /// The inverse of [`Self::to_bytes`].
    #[must_use]
    pub fn from_bytes(bytes: [u8; Self::LEN]) -> Self {
        let [cluster, stream, generation, number, index] =
            core::array::from_fn(|at| u64::from_be_bytes(bytes.as_chunks().0[at]));
        Self { cluster, stream, generation, number, index }
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_bytes().iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for Cursor {
    type Err = InvalidCursor;

    /// Ignores white space and a byte order mark around the digits.
    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        let text = text.trim_start_matches('\u{feff}').trim();
        if text.len() != 2 * Self::LEN || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(InvalidCursor);
        }
        let byte = |at: usize| u8::from_str_radix(&text[2 * at..2 * at + 2], 16).unwrap_or(0);
        Ok(Self::from_bytes(core::array::from_fn(byte)))
    }
}

/// The first event that a listener wants.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum Start {
    /// The next event that the node applies. That includes the events of all writes that are sent after connecting.
    #[default]
    Next,
    /// The oldest event that the stream retains.
    Oldest,
    /// The first event of a log entry after this index. With the index of a read's reply, the listener gets exactly the
    /// changes that the read did not see.
    AfterIndex(u64),
    /// The event after this position.
    After(Cursor),
}

/// The events that a listener wants.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Listen {
    pub(crate) stream: u64,
    pub(crate) start: Start,
    pub(crate) key: Vec<u8>,
    pub(crate) is_prefix: bool,
}

impl Listen {
    /// All events of this stream, from [`Start::Next`]. If the stream is not open yet, the listener waits for it.
    #[must_use]
    pub fn stream(id: u64) -> Self {
        Self { stream: id, start: Start::Next, key: Vec::new(), is_prefix: true }
    }

    /// Sets the first event.
    #[must_use]
    pub fn start(self, start: Start) -> Self {
        Self { start, ..self }
    }

    /// Only the events with this key. The node filters them.
    #[must_use]
    pub fn key(self, key: impl AsRef<[u8]>) -> Self {
        Self { key: key.as_ref().to_vec(), is_prefix: false, ..self }
    }

    /// Only the events whose key begins with these bytes.
    #[must_use]
    pub fn prefix(self, prefix: impl AsRef<[u8]>) -> Self {
        Self { key: prefix.as_ref().to_vec(), is_prefix: true, ..self }
    }

    /// Why no node would accept this request, if that is so.
    #[must_use]
    pub fn defect(&self) -> Option<String> {
        match self.start {
            Start::After(cursor) if cursor.stream != self.stream => Some(format!(
                "the cursor belongs to stream {}, and not to stream {}",
                cursor.stream, self.stream
            )),
            _ if self.key.len() > crate::KEY_MAX => {
                Some(format!("a key or prefix may have at most {} bytes", crate::KEY_MAX))
            }
            _ => None,
        }
    }

    pub(crate) fn matches(&self, key: &[u8]) -> bool {
        if self.is_prefix { key.starts_with(&self.key) } else { key == self.key }
    }
}

/// An event that a service has emitted.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Event {
    /// The position after this event.
    pub cursor: Cursor,
    /// The log index of the entry that emitted it. The reply to that entry's request has the same index.
    pub index: u64,
    /// Whether it is the last event of that entry which this listener gets.
    pub is_last: bool,
    /// The key by which listeners filter. It may be empty.
    pub key: Vec<u8>,
    /// The service's bytes.
    pub body: Vec<u8>,
}

/// What a listener receives, in the order of the stream.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Notification {
    /// The next event.
    Event(Event),
    /// The listener has received everything up to a log index. It comes when listening begins, and then periodically
    /// while there are no events.
    Progress {
        /// The current position. It passes the events that the filter leaves out.
        cursor: Cursor,
        /// No event with this log index or a lower one will follow.
        index: u64,
    },
    /// The stream has dropped events before the listener received them.
    Gap {
        /// The position after the gap.
        cursor: Cursor,
        /// Their number, including those that the filter would have left out. It is unknown for a gap at
        /// [`Start::AfterIndex`].
        missed: Option<u64>,
    },
}

impl Notification {
    /// The position after this notification.
    #[must_use]
    pub fn cursor(&self) -> Cursor {
        match *self {
            Self::Event(Event { cursor, .. })
            | Self::Progress { cursor, .. }
            | Self::Gap { cursor, .. } => cursor,
        }
    }
}
