//! The store's event streams, and the format of their events.
//!
//! ```text
//! stream 1, key = the store's key    1 put: create revision u64, lease u64, the value's bytes | 2 delete
//! stream 2, key = lease ID u64       1 lock acquired: token u64, the name's bytes | 2 revoked | 3 expired
//! ```
//!
//! An event's revision is its log index.

use crate::command_response::KeyValue;
use crate::fields::Fields;
use crate::response::ResponseError;

/// The stream with a [`WatchEvent`] for each change to a key. An event's key is that key.
pub const WATCH_STREAM: u64 = 1;

/// The stream of [`LeaseEvent`]s. An event's key is the lease's ID in big-endian order.
pub const LEASE_STREAM: u64 = 2;

pub(crate) const PUT: u8 = 1;
pub(crate) const DELETE: u8 = 2;
pub(crate) const ACQUIRED: u8 = 1;
pub(crate) const REVOKED: u8 = 2;
pub(crate) const EXPIRED: u8 = 3;

/// A change to a key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum WatchEvent<'a> {
    /// The key was set.
    Put(KeyValue<'a>),
    /// The key was removed.
    Delete {
        /// The key.
        key: &'a [u8],
        /// The revision of the removal.
        revision: u64,
    },
}

/// A notification for the owner of a lease.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum LeaseEvent<'a> {
    /// The lease has waited for a lock, and now holds it.
    Acquired {
        /// The lock's name.
        name: &'a [u8],
        /// The fencing token.
        token: u64,
    },
    /// A client has revoked the lease.
    Revoked,
    /// The lease has expired.
    Expired,
}

impl<'a> WatchEvent<'a> {
    /// Parses an event of [`WATCH_STREAM`] from its log index, key and body.
    ///
    /// # Errors
    ///
    /// [`ResponseError`] if it is not such an event.
    pub fn parse(index: u64, key: &'a [u8], body: &'a [u8]) -> Result<Self, ResponseError> {
        let mut fields = Fields::new(body);
        match fields.u8()? {
            PUT => Ok(Self::Put(KeyValue {
                key,
                create_revision: fields.u64()?,
                mod_revision: index,
                lease: fields.u64()?,
                value: fields.rest(),
            })),
            DELETE if fields.rest().is_empty() => Ok(Self::Delete { key, revision: index }),
            _ => Err(ResponseError),
        }
    }
}

impl<'a> LeaseEvent<'a> {
    /// Parses the body of an event of [`LEASE_STREAM`].
    ///
    /// # Errors
    ///
    /// [`ResponseError`] if it is not such an event.
    pub fn parse(body: &'a [u8]) -> Result<Self, ResponseError> {
        let mut fields = Fields::new(body);
        match (fields.u8()?, fields.rest()) {
            (ACQUIRED, _) => Ok(Self::Acquired { token: fields.u64()?, name: fields.rest() }),
            (REVOKED, []) => Ok(Self::Revoked),
            (EXPIRED, []) => Ok(Self::Expired),
            _ => Err(ResponseError),
        }
    }
}
