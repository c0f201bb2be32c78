//! Executes transactions.
//!
//! A transaction must fail before its first change (K2). A cheap upper bound usually proves that it cannot fail later.
//! Otherwise it first runs on a copy-on-write clone of the store, without events.

use r2p2::service::Reply;

use super::keys::Change;
use super::{PAGE_HEADER_LEN, Record, View, Writer, room_after, write_numbers, write_page};
use crate::command_response::{CommandFailure, result, tag};
use crate::list::List;
use crate::operations::WriteKeys as _;
use crate::response::{PAIR_OVERHEAD, write_pair};
use crate::store::to_u64;
use crate::txn::{Compare, Op, Relation, Txn};

/// The size of a reply without results: tag, flag, count and revision.
const EMPTY_REPLY_LEN: usize = 14;

/// Bytes per entry in addition to its key and value.
const ENTRY_OVERHEAD: usize = PAIR_OVERHEAD + 24;

/// The first version in which a branch that writes fails instead of truncating a prefix read.
const WHOLE_READS_FROM: u16 = 2;

/// The branch that the compares have selected.
#[derive(Clone, Copy)]
struct Branch<'a> {
    succeeded: bool,
    ops: List<'a, Op<'a>>,
}

impl Branch<'_> {
    /// Writes the reply's header. Returns the room for the entries that reads find. The rest of the reply then fits.
    fn begin(self, reply: &mut Reply<'_>) -> Result<usize, CommandFailure> {
        let fixed_len = |op| match op {
            Op::Get { .. } | Op::Put { .. } => 1,
            Op::GetPrefix { .. } => 1 + PAGE_HEADER_LEN,
            Op::Delete { .. } | Op::DeletePrefix { .. } => 9,
        };
        let room =
            room_after(reply, EMPTY_REPLY_LEN + self.ops.iter().map(fixed_len).sum::<usize>())?;
        reply.write(&[tag::TXN, self.succeeded.into()]);
        reply.write(&u32::try_from(self.ops.len()).unwrap_or(u32::MAX).to_be_bytes());
        Ok(room)
    }
}

impl View<'_> {
    /// Runs a transaction without writes.
    pub(super) fn transaction(
        self,
        txn: &Txn<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), CommandFailure> {
        let branch = self.select(txn);
        let mut room = branch.begin(reply)?;
        branch.ops.iter().try_for_each(|op| self.read_op(op, &mut room, reply).map(drop))?;
        write_numbers(reply, [self.store.revision]);
        Ok(())
    }

    fn select<'a>(self, txn: &Txn<'a>) -> Branch<'a> {
        let succeeded = txn.compares.iter().all(|compare| self.holds(compare));
        Branch { succeeded, ops: if succeeded { txn.then } else { txn.otherwise } }
    }

    fn holds(self, compare: Compare<'_>) -> bool {
        let number = |key, field: fn(&Record) -> u64, relation: Relation, other: u64| {
            relation.holds(self.record(key).map_or(0, field).cmp(&other))
        };
        match compare {
            Compare::Value { key, relation, value } => {
                self.record(key).is_some_and(|record| relation.holds((*record.value).cmp(value)))
            }
            Compare::Exists { key, exists } => self.record(key).is_some() == exists,
            Compare::ModRevision { key, relation, revision } => {
                number(key, |record| record.modified, relation, revision)
            }
            Compare::CreateRevision { key, relation, revision } => {
                number(key, |record| record.created, relation, revision)
            }
            Compare::Lease { key, relation, lease } => {
                number(key, |record| record.lease, relation, lease)
            }
            Compare::LockHeld { name, token } => self.holder_token(name) == Some(token),
        }
    }

    /// Writes the result of a read, and subtracts its entries from `room`. Returns whether it is truncated.
    fn read_op(
        self,
        op: Op<'_>,
        room: &mut usize,
        reply: &mut Reply<'_>,
    ) -> Result<bool, CommandFailure> {
        let keys_only = matches!(op, Op::GetPrefix { keys_only: true, .. });
        let len = |&(key, record): &(&[u8], &Record)| {
            ENTRY_OVERHEAD + key.len() + if keys_only { 0 } else { record.value.len() }
        };
        let write = |reply: &mut Reply<'_>, (key, record): (&[u8], &Record)| {
            write_pair(reply, key, if keys_only { &[] } else { &record.value });
            write_numbers(reply, [record.created, record.modified, record.lease]);
        };
        match op {
            Op::Get { key } => match self.record(key) {
                None => reply.write(&[result::ABSENT]),
                Some(record) => {
                    *room = room
                        .checked_sub(len(&(key, record)))
                        .ok_or(CommandFailure::ReplyTooLong)?;
                    reply.write(&[result::FOUND]);
                    write(reply, (key, record));
                }
            },
            Op::GetPrefix { prefix, from, limit, .. } => {
                let entries = || {
                    self.store
                        .keys
                        .with_prefix(prefix, from)
                        .filter(|(_, record)| self.is_visible(record))
                };
                reply.write(&[result::RANGE]);
                let start = reply.len() + PAGE_HEADER_LEN;
                let is_truncated = write_page(reply, (limit, *room), entries, len, write)?;
                *room -= reply.len() - start;
                return Ok(is_truncated);
            }
            _ => return Err(CommandFailure::Malformed),
        }
        Ok(false)
    }

    /// Checks the leases. Returns whether the branch might still fail after a change.
    fn may_fail_late(self, branch: Branch<'_>) -> Result<bool, CommandFailure> {
        let (mut keys, mut bytes) = (to_u64(self.store.keys.len()), self.store.bytes);
        let (mut has_written, mut reads_late) = (false, false);
        for op in branch.ops {
            if let Op::Put { key, value, lease } = op {
                if lease != 0 && !self.is_alive(lease) {
                    return Err(CommandFailure::LeaseNotFound);
                }
                (keys, bytes) = (keys + 1, bytes + to_u64(key.len() + value.len()));
            }
            reads_late |= has_written && op.is_read();
            has_written |= !op.is_read();
        }
        let may_overflow = keys > self.store.capacity.keys || bytes > self.store.capacity.bytes;
        Ok(branch.ops.len() > 1 && (reads_late || may_overflow))
    }
}

impl Writer<'_> {
    pub(super) fn transaction(
        &mut self,
        txn: &Txn<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), CommandFailure> {
        let branch = self.view().select(txn);
        if self.view().may_fail_late(branch)? {
            let store = &mut self.store.clone();
            Writer { store, env: self.env, revision: self.revision, emits: false }
                .run(branch, reply)?;
            reply.clear();
        }
        self.run(branch, reply)
    }

    fn run(&mut self, branch: Branch<'_>, reply: &mut Reply<'_>) -> Result<(), CommandFailure> {
        let mut room = branch.begin(reply)?;
        let deleted = |reply: &mut Reply<'_>, count| {
            reply.write(&[result::DELETED]);
            write_numbers(reply, [count]);
        };
        for op in branch.ops {
            match op {
                Op::Get { .. } | Op::GetPrefix { .. } => {
                    // The client cannot read the rest later, because the writes may change it.
                    if self.view().read_op(op, &mut room, reply)?
                        && self.env.version() >= WHOLE_READS_FROM
                        && !branch.ops.iter().all(|op| op.is_read())
                    {
                        return Err(CommandFailure::ReplyTooLong);
                    }
                }
                Op::Put { key, value, lease } => {
                    self.change(key, Change::Set(value), Some(lease))
                        .map_err(|_| CommandFailure::Full)?;
                    reply.write(&[result::PUT]);
                }
                Op::Delete { key } => deleted(reply, self.delete(key).into()),
                Op::DeletePrefix { prefix } => deleted(reply, self.delete_prefix(prefix)),
            }
        }
        write_numbers(reply, [self.store.revision]);
        Ok(())
    }

    fn delete_prefix(&mut self, prefix: &[u8]) -> u64 {
        let mut count = 0;
        while let Some(key) = self.store.keys.first_with_prefix(prefix) {
            count += u64::from(self.delete(&key));
        }
        count
    }
}
