//! The requests that versions 1 and 2 of the store add, and their wire format.
//!
//! ```text
//! op u8 =  8 transaction       see the module `txn`
//!          9 lease grant       TTL in ms u64
//!         10 lease keep-alive  lease u64
//!         11 lease revoke      lease u64
//!         12 lease TTL         lease u64, 0 | 1, first key to list
//!         13 lease list        after lease u64
//!         14 lock              name, lease u64
//!         15 unlock            name, lease u64
//!         16 lock holder       name            (version 2)
//!         17 compact           revision u64    (version 2)
//! ```
//!
//! Keys, names and values are encoded as in a [`Request`](crate::Request). No bytes may follow the last field.

use std::ops::Range;

use crate::command_response::CommandFailure;
use crate::fields::{Encoder, FieldError, Fields};
use crate::txn::Txn;

/// The lowest operation code of a command. The lower ones belong to a [`Request`](crate::Request).
pub(crate) const FIRST_OPERATION: u8 = 8;

/// The operation codes of this version's commands.
pub(crate) fn operations(version: u16) -> Range<u8> {
    match version {
        0 => FIRST_OPERATION..FIRST_OPERATION,
        1 => FIRST_OPERATION..16,
        _ => FIRST_OPERATION..18,
    }
}

/// A request that needs version 1 or 2 of the store. Its reply is a [`CommandResponse`](crate::CommandResponse).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Command<'a> {
    /// Runs a transaction. Returns `Txn`.
    Txn(Txn<'a>),
    /// Creates a lease. Returns `Lease`.
    LeaseGrant {
        /// The time to live, from 1 to [`crate::TTL_MAX_MS`] milliseconds.
        ttl_ms: u64,
    },
    /// Restarts a lease's time to live. Returns `Lease`.
    LeaseKeepAlive {
        /// The lease's ID.
        lease: u64,
    },
    /// Ends a lease, which deletes its keys and releases its locks. Returns `Done`.
    LeaseRevoke {
        /// The lease's ID.
        lease: u64,
    },
    /// Reads a lease's remaining time. Returns `Lease`.
    LeaseTtl {
        /// The lease's ID.
        lease: u64,
        /// If set, the reply lists the lease's keys from this one on.
        keys_from: Option<&'a [u8]>,
    },
    /// Lists the leases in ascending order. Returns `Leases`.
    LeaseList {
        /// Skips IDs up to this one. It is 0 for the first page.
        after: u64,
    },
    /// Joins a lock's queue, or reports the place that the lease already has in it. Returns `Lock`.
    Lock {
        /// The lock's name. Names and keys are separate.
        name: &'a [u8],
        /// The lease whose end releases the lock.
        lease: u64,
    },
    /// Releases a lock, or leaves its queue. Returns `Done`.
    Unlock {
        /// The lock's name.
        name: &'a [u8],
        /// The lease that holds or awaits the lock.
        lease: u64,
    },
    /// Reads who holds a lock. Returns `Holder`, or `Done` if the lock is free. It needs version 2.
    LockHolder {
        /// The lock's name.
        name: &'a [u8],
    },
    /// Drops changes from the history of watches, and so from later snapshots. Returns `Done`. It needs version 2.
    Compact {
        /// The oldest revision from which a watch can still start. A watch that has not yet received an earlier
        /// change fails, so do not drop the very last changes at once.
        revision: u64,
    },
}

impl<'a> Command<'a> {
    /// Whether the first byte is the operation code of a command, and not of a [`Request`](crate::Request).
    #[must_use]
    pub fn is_command(bytes: &[u8]) -> bool {
        bytes.first().is_some_and(|operation| operations(u16::MAX).contains(operation))
    }

    /// Parses a command.
    ///
    /// # Errors
    ///
    /// The reason that the bytes are not a command.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, CommandFailure> {
        let fields = &mut Fields::new(bytes);
        let command = match fields.u8()? {
            8 => Self::Txn(Txn::parse(fields)?),
            9 => Self::LeaseGrant { ttl_ms: fields.u64()? },
            10 => Self::LeaseKeepAlive { lease: fields.u64()? },
            11 => Self::LeaseRevoke { lease: fields.u64()? },
            12 => Self::LeaseTtl {
                lease: fields.u64()?,
                keys_from: if fields.flag()? { Some(fields.key()?) } else { None },
            },
            13 => Self::LeaseList { after: fields.u64()? },
            14 => Self::Lock { name: fields.key()?, lease: fields.u64()? },
            15 => Self::Unlock { name: fields.key()?, lease: fields.u64()? },
            16 => Self::LockHolder { name: fields.key()? },
            17 => Self::Compact { revision: fields.u64()? },
            _ => return Err(CommandFailure::Unsupported),
        };
        if fields.rest().is_empty() { Ok(command) } else { Err(CommandFailure::Malformed) }
    }

    /// Encodes the command into `buffer`, replacing its contents.
    ///
    /// # Errors
    ///
    /// `KeyTooLong`, `ValueTooLong` or `TooManyOps`. `buffer` is then empty.
    pub fn encode(&self, buffer: &mut Vec<u8>) -> Result<(), CommandFailure> {
        let mut to = Encoder::new(buffer);
        match *self {
            Self::Txn(txn) => {
                txn.encode(to.u8(8));
                &mut to
            }
            Self::LeaseGrant { ttl_ms } => to.u8(9).u64(ttl_ms),
            Self::LeaseKeepAlive { lease } => to.u8(10).u64(lease),
            Self::LeaseRevoke { lease } => to.u8(11).u64(lease),
            Self::LeaseTtl { lease, keys_from: None } => to.u8(12).u64(lease).u8(0),
            Self::LeaseTtl { lease, keys_from: Some(key) } => to.u8(12).u64(lease).u8(1).key(key),
            Self::LeaseList { after } => to.u8(13).u64(after),
            Self::Lock { name, lease } => to.u8(14).key(name).u64(lease),
            Self::Unlock { name, lease } => to.u8(15).key(name).u64(lease),
            Self::LockHolder { name } => to.u8(16).key(name),
            Self::Compact { revision } => to.u8(17).u64(revision),
        };
        Ok(to.finish()?)
    }

    /// Whether the command changes nothing and may be sent as read-only.
    #[must_use]
    pub fn is_read(&self) -> bool {
        match self {
            Self::Txn(txn) => txn.is_read(),
            Self::LeaseTtl { .. } | Self::LeaseList { .. } | Self::LockHolder { .. } => true,
            _ => false,
        }
    }
}

impl From<FieldError> for CommandFailure {
    fn from(error: FieldError) -> Self {
        match error {
            FieldError::Key(_) => Self::KeyTooLong,
            FieldError::Value(_) => Self::ValueTooLong,
            FieldError::Count => Self::TooManyOps,
            FieldError::Truncated | FieldError::Unknown => Self::Malformed,
        }
    }
}
