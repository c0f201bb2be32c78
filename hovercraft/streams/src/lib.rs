//! Event streams: their replicated state, and the protocol that delivers them to listeners (design HC24).
//!
//! Services use `hovercraft-machine`, and clients use `hovercraft-client`. Both re-export what they need from here.
//! This crate has no I/O and no clock.
//!
//! ```text
//!  application thread       gateway thread                        client
//!  Streams ── journal ──► Mirror ──► Feed ══ frames over TCP ══► Subscription ──► Notification
//! ```
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod cow_map;
mod feed;
mod fields;
pub mod frame;
mod journal;
mod listen;
mod open;
mod overrun;
mod segments;
mod skipped;
mod snapshot;
mod streams;
mod subscription;
#[cfg(test)]
mod tests;
pub mod wire;

pub use feed::{Feed, Fill};
pub use journal::{JOURNAL_MAX, Journaled, Mirror};
pub use listen::{Cursor, Event, InvalidCursor, Listen, Notification, Start};
pub use segments::{EVENT_MAX, EVENT_OVERHEAD, KEY_MAX};
pub use snapshot::StreamPieces;
pub use streams::{STREAM_BYTES_MAX, StreamError, StreamOptions, Streams};
pub use subscription::Subscription;
