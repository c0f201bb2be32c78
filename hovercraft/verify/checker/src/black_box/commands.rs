//! Transactions, taken apart into operations on single keys. Commands on leases and locks are only counted.
//!
//! Each part may take effect at any time during its transaction. A correct store passes that weaker test, so a
//! violation is real. The converse does not hold, because conditions, revisions and atomicity are lost.
//!
//! Invariants:
//! - T1. Every change that a command may have made to a key is in that key's model. If it is not certain, its outcome
//!   is unknown. That includes the deletion of a key at the end of its lease.
//! - T2. A key's mod revision never returns to an earlier one, except 0. So at most one transaction can validate a
//!   revision and then put that key. A second one is a lost update.

use std::collections::{BTreeMap, HashMap};

use kv::{Command, CommandResponse, Compare, Op, OpResult, Relation, Request, Response, Txn};

use super::model::Model;
use crate::history::Operation;
use crate::verdict::{Findings, ViolationKind};

/// The most deletions that prefixes are taken apart into. Each takes about 60 bytes.
const DELETIONS_MAX: u64 = 4_000_000;

type Keys<'a> = BTreeMap<&'a [u8], Model>;

/// The commands of a history.
#[derive(Default)]
pub(super) struct Commands<'a> {
    /// The commands that did not fail.
    pub(super) count: u64,
    /// The violations found without a search.
    pub(super) broken: u64,
    /// The prefixes that may have been deleted, with their places in the history.
    prefixes: Vec<(usize, &'a [u8])>,
    /// By key and mod revision, the place of the transaction that replaced it (T2).
    replaced: HashMap<(&'a [u8], u64), usize>,
}

impl<'a> Commands<'a> {
    /// Adds the command at this place of the history. Returns false if it or its reply is malformed.
    pub(super) fn add(
        &mut self,
        at: usize,
        operation: &'a Operation,
        keys: &mut Keys<'a>,
        findings: &mut Findings<'_>,
    ) -> bool {
        let reply = operation.is_answered().then(|| CommandResponse::parse(&operation.reply));
        let command = match (Command::parse(&operation.request), reply) {
            (_, Some(Ok(CommandResponse::Failed(_)))) | (Err(_), None) => return true,
            (Err(_), _) => return false,
            (Ok(command), _) => command,
        };
        self.count += 1;
        let Command::Txn(txn) = command else { return true };
        if let Some(Ok(CommandResponse::Txn(response))) = reply {
            let ops = if response.succeeded { txn.then } else { txn.otherwise };
            let mut results = response.results.iter();
            ops.iter().for_each(|op| self.add_op((at, operation), op, results.next(), keys));
            if response.succeeded {
                self.check_validation(at, &txn, findings);
            }
            return ops.len() == response.results.len();
        }
        let ops = txn.then.iter().chain(txn.otherwise);
        ops.for_each(|op| self.add_op((at, operation), op, None, keys));
        reply.is_none()
    }

    /// T1. Without a `result`, the operation may or may not have run.
    fn add_op(
        &mut self,
        (at, operation): (usize, &Operation),
        op: Op<'a>,
        result: Option<OpResult<'a>>,
        keys: &mut Keys<'a>,
    ) {
        let mut add = |request: Request<'a>, reply| {
            keys.entry(request.key()).or_default().add(at, operation, &request, reply);
        };
        match (op, result) {
            (Op::Get { key }, Some(OpResult::Get(found))) => {
                let reply = found.map_or(Response::Absent, |it| Response::Value(it.value));
                add(Request::Get { key }, Some(reply));
            }
            (Op::GetPrefix { keys_only: false, .. }, Some(OpResult::Range { entries, .. })) => {
                for entry in entries {
                    add(Request::Get { key: entry.key }, Some(Response::Value(entry.value)));
                }
            }
            (Op::Put { key, value, lease }, _) => {
                add(Request::Put { key, value }, result.map(|_| Response::Done));
                if lease != 0 {
                    add(Request::Delete { key }, None);
                }
            }
            (Op::Delete { key }, Some(OpResult::Deleted(count))) => {
                let reply = if count == 0 { Response::Absent } else { Response::Done };
                add(Request::Delete { key }, Some(reply));
            }
            (Op::Delete { key }, _) => add(Request::Delete { key }, None),
            (Op::DeletePrefix { .. }, Some(OpResult::Deleted(0))) => {}
            (Op::DeletePrefix { prefix }, _) => self.prefixes.push((at, prefix)),
            _ => {}
        }
    }

    /// T2, for a transaction whose conditions held.
    fn check_validation(&mut self, at: usize, txn: &Txn<'a>, findings: &mut Findings<'_>) {
        for compare in txn.compares {
            if let Compare::ModRevision { key, relation: Relation::Equal, revision } = compare
                && revision != 0
                && txn.then.iter().any(|op| matches!(op, Op::Put { key: put, .. } if put == key))
                && let Some(other) = self.replaced.insert((key, revision), at)
                && other != at
            {
                self.broken += 1;
                findings.violation(ViolationKind::NotLinearizable, &[other, at], || {
                    let key = key.escape_ascii();
                    format!("key \"{key}\": two transactions replaced its revision {revision}")
                });
            }
        }
    }

    /// Adds a possible deletion to each key with a deleted prefix (T1). Returns false if there are too many. The models
    /// are then incomplete, and must not be searched.
    pub(super) fn delete_prefixes(&self, history: &[Operation], keys: &mut Keys<'a>) -> bool {
        let mut count = 0;
        for &(at, prefix) in &self.prefixes {
            let matching = keys.range_mut(prefix..).take_while(|(key, _)| key.starts_with(prefix));
            for (&key, model) in matching {
                model.add(at, &history[at], &Request::Delete { key }, None);
                count += 1;
            }
            if count > DELETIONS_MAX {
                return false;
            }
        }
        true
    }
}
