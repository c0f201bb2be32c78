//! Transactions and their wire format.
//!
//! ```text
//! transaction = list of compares, list of operations (then), list of operations (otherwise)
//! list        = count u32, items
//!
//! compare     = 1 key, relation, value         2 key, exists u8 (0, 1)    3 key, relation, mod revision u64
//!               4 key, relation, create rev.   5 key, relation, lease     6 lock name, token u64
//! relation    = u8: 0 equal, 1 not equal, 2 less, 3 greater
//! operation   = 1 get: key                     2 get prefix: prefix, from, limit u32, keys only u8
//!               3 put: key, value, lease u64   4 delete: key              5 delete prefix: prefix
//! ```

use std::cmp::Ordering;

use crate::TXN_OPS_MAX;
use crate::fields::{Encoder, FieldError, Fields};
use crate::list::List;

/// A transaction. It runs `then` if all compares hold, and `otherwise` if not.
///
/// The operations run in order, and each sees the effects of those before it. Either all take effect, or the
/// transaction fails and changes nothing. Each list has at most [`TXN_OPS_MAX`] items.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Txn<'a> {
    /// The conditions.
    pub compares: List<'a, Compare<'a>>,
    /// The operations that run if all conditions hold.
    pub then: List<'a, Op<'a>>,
    /// The operations that run if a condition does not hold.
    pub otherwise: List<'a, Op<'a>>,
}

/// A condition of a transaction. The revisions and the lease of a missing key are 0.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Compare<'a> {
    /// Compares the key's value bytewise. It is false for a missing key, whatever the relation.
    Value {
        /// The key.
        key: &'a [u8],
        /// How the key's value must relate to `value`.
        relation: Relation,
        /// The right-hand side.
        value: &'a [u8],
    },
    /// Tests whether the key exists.
    Exists {
        /// The key.
        key: &'a [u8],
        /// The expected result.
        exists: bool,
    },
    /// Compares the revision of the key's last change.
    ModRevision {
        /// The key.
        key: &'a [u8],
        /// How the key's revision must relate to `revision`.
        relation: Relation,
        /// The right-hand side.
        revision: u64,
    },
    /// Compares the revision at which the key was created.
    CreateRevision {
        /// The key.
        key: &'a [u8],
        /// How the key's revision must relate to `revision`.
        relation: Relation,
        /// The right-hand side.
        revision: u64,
    },
    /// Compares the ID of the key's lease.
    Lease {
        /// The key.
        key: &'a [u8],
        /// How the key's lease must relate to `lease`.
        relation: Relation,
        /// The right-hand side.
        lease: u64,
    },
    /// Tests whether a lock is held with this fencing token.
    LockHeld {
        /// The lock's name.
        name: &'a [u8],
        /// The token.
        token: u64,
    },
}

/// The operator of a [`Compare`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Relation {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `>`
    Greater,
}

/// An operation of a transaction. Each yields one [`OpResult`](crate::OpResult).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Op<'a> {
    /// Reads a key. Yields `Get`.
    Get {
        /// The key.
        key: &'a [u8],
    },
    /// Reads the keys that start with `prefix`, in order, as far as they fit in the reply. Yields `Range`.
    /// From version 2 on, a list with a write fails with `ReplyTooLong` if they do not fit.
    GetPrefix {
        /// The prefix. An empty one matches all keys.
        prefix: &'a [u8],
        /// Skips smaller keys. It is empty for the first page, and then [`crate::next_key`] of the last key.
        from: &'a [u8],
        /// The maximum number of keys.
        limit: u32,
        /// Whether to return empty values.
        keys_only: bool,
    },
    /// Sets a key. Yields `Put`.
    Put {
        /// The key.
        key: &'a [u8],
        /// The new value.
        value: &'a [u8],
        /// The lease whose end deletes the key, or 0 for none.
        lease: u64,
    },
    /// Removes a key. Yields `Deleted`.
    Delete {
        /// The key.
        key: &'a [u8],
    },
    /// Removes the keys that start with `prefix`. Yields `Deleted`.
    DeletePrefix {
        /// The prefix. An empty one matches all keys.
        prefix: &'a [u8],
    },
}

impl<'a> Txn<'a> {
    /// A transaction with these conditions and branches.
    #[must_use]
    pub fn new(compares: &'a [Compare<'a>], then: &'a [Op<'a>], otherwise: &'a [Op<'a>]) -> Self {
        Self { compares: compares.into(), then: then.into(), otherwise: otherwise.into() }
    }

    /// Whether neither branch writes, so that the transaction may be sent as read-only.
    #[must_use]
    pub fn is_read(&self) -> bool {
        self.then.iter().chain(self.otherwise).all(|op| op.is_read())
    }

    pub(crate) fn parse(fields: &mut Fields<'a>) -> Result<Self, FieldError> {
        Ok(Self {
            compares: List::parse(fields, TXN_OPS_MAX, Compare::parse)?,
            then: List::parse(fields, TXN_OPS_MAX, Op::parse)?,
            otherwise: List::parse(fields, TXN_OPS_MAX, Op::parse)?,
        })
    }

    pub(crate) fn encode(&self, to: &mut Encoder<'_>) {
        to.count(self.compares.len(), TXN_OPS_MAX);
        self.compares.iter().for_each(|compare| compare.encode(to));
        for ops in [self.then, self.otherwise] {
            to.count(ops.len(), TXN_OPS_MAX);
            ops.iter().for_each(|op| op.encode(to));
        }
    }
}

impl<'a> Compare<'a> {
    fn parse(fields: &mut Fields<'a>) -> Result<Self, FieldError> {
        let (kind, key) = (fields.u8()?, fields.key()?);
        let relation = Relation::parse;
        Ok(match kind {
            1 => Self::Value { key, relation: relation(fields)?, value: fields.value()? },
            2 => Self::Exists { key, exists: fields.flag()? },
            3 => Self::ModRevision { key, relation: relation(fields)?, revision: fields.u64()? },
            4 => Self::CreateRevision { key, relation: relation(fields)?, revision: fields.u64()? },
            5 => Self::Lease { key, relation: relation(fields)?, lease: fields.u64()? },
            6 => Self::LockHeld { name: key, token: fields.u64()? },
            _ => return Err(FieldError::Unknown),
        })
    }

    fn encode(self, to: &mut Encoder<'_>) {
        match self {
            Self::Value { key, relation, value } => {
                to.u8(1).key(key).u8(relation as u8).value(value)
            }
            Self::Exists { key, exists } => to.u8(2).key(key).u8(exists.into()),
            Self::ModRevision { key, relation, revision } => {
                to.u8(3).key(key).u8(relation as u8).u64(revision)
            }
            Self::CreateRevision { key, relation, revision } => {
                to.u8(4).key(key).u8(relation as u8).u64(revision)
            }
            Self::Lease { key, relation, lease } => to.u8(5).key(key).u8(relation as u8).u64(lease),
            Self::LockHeld { name, token } => to.u8(6).key(name).u64(token),
        };
    }
}

impl Relation {
    /// Whether the relation holds between two sides with this ordering.
    #[must_use]
    pub fn holds(self, ordering: Ordering) -> bool {
        match self {
            Self::Equal => ordering.is_eq(),
            Self::NotEqual => ordering.is_ne(),
            Self::Less => ordering.is_lt(),
            Self::Greater => ordering.is_gt(),
        }
    }

    fn parse(fields: &mut Fields<'_>) -> Result<Self, FieldError> {
        let all = [Self::Equal, Self::NotEqual, Self::Less, Self::Greater];
        all.get(usize::from(fields.u8()?)).copied().ok_or(FieldError::Unknown)
    }
}

impl<'a> Op<'a> {
    /// Whether the operation changes nothing.
    #[must_use]
    pub fn is_read(&self) -> bool {
        matches!(self, Self::Get { .. } | Self::GetPrefix { .. })
    }

    fn parse(fields: &mut Fields<'a>) -> Result<Self, FieldError> {
        let (kind, key) = (fields.u8()?, fields.key()?);
        Ok(match kind {
            1 => Self::Get { key },
            2 => Self::GetPrefix {
                prefix: key,
                from: fields.key()?,
                limit: fields.u32()?,
                keys_only: fields.flag()?,
            },
            3 => Self::Put { key, value: fields.value()?, lease: fields.u64()? },
            4 => Self::Delete { key },
            5 => Self::DeletePrefix { prefix: key },
            _ => return Err(FieldError::Unknown),
        })
    }

    fn encode(self, to: &mut Encoder<'_>) {
        match self {
            Self::Get { key } => to.u8(1).key(key),
            Self::GetPrefix { prefix, from, limit, keys_only } => {
                to.u8(2).key(prefix).key(from).u32(limit).u8(keys_only.into())
            }
            Self::Put { key, value, lease } => to.u8(3).key(key).value(value).u64(lease),
            Self::Delete { key } => to.u8(4).key(key),
            Self::DeletePrefix { prefix } => to.u8(5).key(prefix),
        };
    }
}
