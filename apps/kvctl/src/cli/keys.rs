//! `get`, `put --lease`, `del`, `txn`, `compact` and `watch`.

use core::time::Duration;

use hovercraft_client::ListenError;
use kv::{Command, CommandFailure, Op, OpResult, Request, Txn, WatchEvent};
use serde_json::{Value, json};
use stdio::eprintln;

use super::output::{add_entry, done, print};
use super::script::{Script, Statement};
use super::{Consistency, GetOptions, requests};
use crate::answer::{Outcome, Status, text, with_bytes};
use crate::client::{Connection, Error, Range, RangeQuery, Watch};

/// Runs one operation. Returns its result and the store's revision.
fn single<'a>(
    connection: &'a mut Connection,
    op: Op<'_>,
    consistency: Consistency,
) -> Result<(OpResult<'a>, u64), Error> {
    let ops = [op];
    let response = match consistency {
        Consistency::Linearizable => connection.txn(Txn::new(&[], &ops, &[]))?,
        Consistency::Stale => connection.read_stale(Txn::new(&[], &ops, &[]))?,
    };
    Ok((response.results.iter().next().ok_or(Error::OtherService)?, response.revision))
}

/// Only JSON shows the key's metadata. Text needs no transaction, and JSON falls back to a plain read.
pub(super) fn get(
    connection: &mut Connection,
    key: &[u8],
    consistency: Consistency,
    (is_raw, is_json): (bool, bool),
) -> Result<Outcome, Error> {
    let (mut outcome, revision) = match is_json
        .then(|| single(connection, Op::Get { key }, consistency))
    {
        Some(Ok((OpResult::Get(Some(entry)), revision))) => {
            (done(&[], add_entry(entry, false, &mut Vec::new())), revision)
        }
        Some(Ok((_, revision))) => (Outcome::absent(), revision),
        None
        | Some(Err(
            Error::NeedsUpgrade | Error::Invalid(_) | Error::Failed(CommandFailure::ReplyTooLong),
        )) => {
            return requests::ask(connection.client(), &Request::Get { key }, consistency, is_raw);
        }
        Some(Err(error)) => return Err(error),
    };
    (outcome.json["revision"], outcome.json["index"]) =
        (json!(revision), json!(connection.index()));
    Ok(outcome)
}

pub(super) fn get_prefix(
    connection: &mut Connection,
    prefix: &[u8],
    options: &GetOptions,
) -> Result<Outcome, Error> {
    let Range { entries, more, revision } = connection.get_range(&RangeQuery {
        prefix: prefix.to_vec(),
        from: Vec::new(),
        limit: options.limit.filter(|&limit| limit > 0),
        keys_only: options.keys_only,
        is_stale: options.consistency == Consistency::Stale,
    })?;
    let mut lines = Vec::new();
    let pairs: Vec<_> =
        entries.into_iter().map(|entry| add_entry(entry, options.keys_only, &mut lines)).collect();
    Ok(done(&lines, json!({"pairs": pairs, "more": more, "revision": revision})))
}

pub(super) fn put(
    connection: &mut Connection,
    key: &[u8],
    value: &[u8],
    lease: u64,
) -> Result<Outcome, Error> {
    single(connection, Op::Put { key, value, lease }, Consistency::Linearizable)?;
    Ok(done(&[], json!({"index": connection.index()})))
}

pub(super) fn delete(
    connection: &mut Connection,
    key: &[u8],
    is_prefix: bool,
) -> Result<Outcome, Error> {
    let op = if is_prefix { Op::DeletePrefix { prefix: key } } else { Op::Delete { key } };
    let (OpResult::Deleted(count), revision) = single(connection, op, Consistency::Linearizable)?
    else {
        return Err(Error::OtherService);
    };
    Ok(done(&[count.to_string()], json!({"deleted": count, "revision": revision})))
}

pub(super) fn txn(connection: &mut Connection, script: &Script) -> Result<Outcome, Error> {
    let compares: Vec<_> = script.conditions.iter().map(|condition| condition.compare()).collect();
    let [then, otherwise] = script
        .branches
        .each_ref()
        .map(|branch| branch.iter().map(Statement::op).collect::<Vec<_>>());
    let response = connection.txn(Txn::new(&compares, &then, &otherwise))?;
    let (title, ops) = if response.succeeded { ("SUCCESS", then) } else { ("FAILURE", otherwise) };
    let lacks_keys =
        response.results.iter().zip(&ops).any(|(result, &op)| is_truncated(result, op));
    let has_written = !ops.iter().all(Op::is_read);
    let mut lines = vec![title.to_owned()];
    let results =
        response.results.iter().zip(ops).map(|(result, op)| add_result(result, op, &mut lines));
    let results: Vec<_> = results.collect();
    let mut outcome = done(
        &lines,
        json!({"succeeded": response.succeeded, "results": results, "revision": response.revision}),
    );
    let (error, message) = match (lacks_keys, response.succeeded) {
        (true, _) => ("truncated", if has_written { TRUNCATED_WRITE } else { TRUNCATED_READ }),
        (false, false) => ("conflict", "a compare does not hold"),
        (false, true) => return Ok(outcome),
    };
    (outcome.status, outcome.error) = (Status::No, lacks_keys.then(|| message.to_owned()));
    (outcome.json["ok"], outcome.json["error"]) = (json!(false), json!(error));
    outcome.json["message"] = json!(message);
    Ok(outcome)
}

const TRUNCATED_READ: &str =
    "the reply is full, so a prefix read lacks keys. Use `kvctl get --prefix`";
const TRUNCATED_WRITE: &str = "the reply is full, so a prefix read lacks keys. The writes were applied. After \
    `hovercraft-ctl upgrade`, the store refuses such a transaction";

/// Whether a prefix read has ended before its limit, for lack of room in the reply.
fn is_truncated(result: OpResult<'_>, op: Op<'_>) -> bool {
    matches!((result, op), (OpResult::Range { entries, more: true }, Op::GetPrefix { limit, .. })
        if entries.len() < limit as usize)
}

fn add_result(result: OpResult<'_>, op: Op<'_>, lines: &mut Vec<String>) -> Value {
    lines.push(String::new());
    match (result, op) {
        (OpResult::Range { entries, more }, Op::GetPrefix { keys_only, .. }) => {
            let pairs: Vec<_> = entries.iter().map(|it| add_entry(it, keys_only, lines)).collect();
            json!({"pairs": pairs, "more": more})
        }
        (OpResult::Get(entry), _) => {
            json!({"pairs": Vec::from_iter(entry.map(|it| add_entry(it, false, lines))), "more": false})
        }
        (OpResult::Deleted(count), _) => {
            lines.push(count.to_string());
            json!({"deleted": count})
        }
        _ => {
            lines.push("OK".to_owned());
            json!({"put": true})
        }
    }
}

pub(super) fn compact(
    connection: &mut Connection,
    revision: Option<u64>,
) -> Result<Outcome, Error> {
    let current = connection.txn(Txn::new(&[], &[], &[]))?.revision;
    // Running watches get time to receive the changes that are dropped.
    std::thread::sleep(Duration::from_secs(1));
    let revision = revision.unwrap_or(current + 1);
    connection.call(Command::Compact { revision })?;
    Ok(done(&[], json!({"revision": revision})))
}

/// Prints changes until standard output is closed. It outlasts an outage of the cluster.
pub(super) fn watch(
    connection: &mut Connection,
    (key, is_prefix): (&[u8], bool),
    from_revision: Option<u64>,
    shows_progress: bool,
    is_json: bool,
) -> Result<Outcome, Error> {
    let start = if is_prefix { Watch::prefix } else { Watch::key };
    let mut watch = start(connection, key, from_revision)?;
    let mut printed = None;
    while stdio::is_read() {
        let (lines, mut json) = match watch.next(Duration::from_secs(1)) {
            Ok(Some(WatchEvent::Put(entry))) => {
                let mut lines = vec!["PUT".to_owned()];
                let mut json = add_entry(entry, false, &mut lines);
                (json["type"], json["revision"]) = (json!("put"), json!(entry.mod_revision));
                (lines, json)
            }
            Ok(Some(WatchEvent::Delete { key, revision })) => {
                let json = with_bytes(json!({"type": "delete", "revision": revision}), "key", key);
                (vec!["DELETE".to_owned(), text(key), String::new()], json)
            }
            Ok(_) => {
                let revision = watch.revision();
                if shows_progress && printed.replace(revision) != Some(revision) {
                    let lines = ["PROGRESS".to_owned(), revision.to_string(), String::new()];
                    print(
                        &done(&lines, json!({"type": "progress", "revision": revision})),
                        is_json,
                    );
                }
                continue;
            }
            Err(Error::Listen(error @ ListenError::Unavailable(_))) => {
                eprintln!("kvctl: {error}; still trying");
                continue;
            }
            Err(error) => return Err(error),
        };
        printed = Some(watch.revision());
        json["is_last"] = json!(json["revision"] == watch.revision());
        print(&done(&lines, json), is_json);
    }
    Ok(done(&[], json!({})))
}
