//! Requests and replies as a report shows them.

use std::fmt::Write as _;

use kv::{Command, CommandResponse, Compare, KeyValue, Op, OpResult, Relation, Request, Response};

use crate::check::KnownService;
use crate::verdict::Texts;

/// Bytes shown of a key, a value or an unknown body.
const SHOWN: usize = 48;

/// Items shown of a list in a transaction or its reply.
const ITEMS_SHOWN: usize = 10;

pub(crate) fn texts(known: KnownService) -> Texts {
    match known {
        KnownService::Kv => Texts { request: kv_request, reply: kv_reply },
        KnownService::Other => Texts { request: hex, reply: hex },
    }
}

fn kv_request(bytes: &[u8]) -> String {
    match Request::parse(bytes) {
        Ok(Request::Get { key }) => format!("get {}", text(key)),
        Ok(Request::Put { key, value }) => format!("put {} {}", text(key), text(value)),
        Ok(Request::Delete { key }) => format!("delete {}", text(key)),
        Ok(Request::CompareAndSwap { key, expected, value }) => {
            format!("swap {} from {} to {}", text(key), optional(expected), text(value))
        }
        Ok(Request::Append { key, suffix }) => format!("append {} {}", text(key), text(suffix)),
        Ok(Request::Increment { key, by }) => format!("increment {} by {by}", text(key)),
        Ok(Request::Scan { from, limit }) => format!("scan from {} limit {limit}", text(from)),
        Err(_) => Command::parse(bytes).map_or_else(|_| hex(bytes), command),
    }
}

fn kv_reply(bytes: &[u8]) -> String {
    match Response::parse(bytes) {
        Ok(Response::Done) => "done".to_owned(),
        Ok(Response::Value(value)) => text(value),
        Ok(Response::Absent) => "absent".to_owned(),
        Ok(Response::Conflict(value)) => format!("conflict with {}", optional(value)),
        Ok(Response::Integer(number)) => number.to_string(),
        Ok(Response::Pairs(pairs)) => {
            let mut shown = format!("{} pairs", pairs.len());
            for (key, value) in pairs.iter().take(4) {
                // Writing to a string cannot fail.
                let _ = write!(shown, ", {} = {}", text(key), text(value));
            }
            shown
        }
        Ok(Response::Failed(failure)) => format!("failed: {failure}"),
        Err(_) => CommandResponse::parse(bytes).map_or_else(|_| hex(bytes), command_reply),
    }
}

fn command(command: Command<'_>) -> String {
    match command {
        Command::Txn(txn) if txn.compares.is_empty() => format!("txn {}", list(txn.then, op)),
        Command::Txn(txn) => format!(
            "txn if {} then {} else {}",
            list(txn.compares, compare),
            list(txn.then, op),
            list(txn.otherwise, op)
        ),
        Command::LeaseGrant { ttl_ms } => format!("grant a lease of {ttl_ms} ms"),
        Command::LeaseKeepAlive { lease } => format!("keep lease {lease} alive"),
        Command::LeaseRevoke { lease } => format!("revoke lease {lease}"),
        Command::LeaseTtl { lease, .. } => format!("TTL of lease {lease}"),
        Command::LeaseList { after } => format!("list leases after {after}"),
        Command::Lock { name, lease } => format!("lock {} with lease {lease}", text(name)),
        Command::Unlock { name, lease } => format!("unlock {} with lease {lease}", text(name)),
        other => format!("{other:?}"),
    }
}

fn compare(compare: Compare<'_>) -> String {
    let (field, key, relation, right) = match compare {
        Compare::Value { key, relation, value } => ("value", key, relation, text(value)),
        Compare::Exists { key, exists } => ("exists", key, Relation::Equal, exists.to_string()),
        Compare::ModRevision { key, relation, revision } => {
            ("mod", key, relation, revision.to_string())
        }
        Compare::CreateRevision { key, relation, revision } => {
            ("create", key, relation, revision.to_string())
        }
        Compare::Lease { key, relation, lease } => ("lease", key, relation, lease.to_string()),
        Compare::LockHeld { name, token } => ("token", name, Relation::Equal, token.to_string()),
        other => return format!("{other:?}"),
    };
    let sign = match relation {
        Relation::Equal => "=",
        Relation::NotEqual => "!=",
        Relation::Less => "<",
        Relation::Greater => ">",
        _ => "?",
    };
    format!("{field}({}) {sign} {right}", text(key))
}

fn op(op: Op<'_>) -> String {
    match op {
        Op::Get { key } => format!("get {}", text(key)),
        Op::GetPrefix { prefix, from, limit, .. } => {
            format!("get prefix {} from {} limit {limit}", text(prefix), text(from))
        }
        Op::Put { key, value, lease: 0 } => format!("put {} {}", text(key), text(value)),
        Op::Put { key, value, lease } => format!("put {} {} lease {lease}", text(key), text(value)),
        Op::Delete { key } => format!("delete {}", text(key)),
        Op::DeletePrefix { prefix } => format!("delete prefix {}", text(prefix)),
        other => format!("{other:?}"),
    }
}

fn command_reply(reply: CommandResponse<'_>) -> String {
    match reply {
        CommandResponse::Txn(txn) => {
            let branch = if txn.succeeded { "succeeded" } else { "did not succeed" };
            format!("{branch} {} at revision {}", list(txn.results, op_result), txn.revision)
        }
        CommandResponse::Lease(lease) => {
            format!("lease {} has {} of {} ms left", lease.id, lease.remaining_ms, lease.ttl_ms)
        }
        CommandResponse::Leases { ids, .. } => format!("leases {}", list(ids, |id| id.to_string())),
        CommandResponse::Lock { token, is_held: true } => format!("held with token {token}"),
        CommandResponse::Lock { token, is_held: false } => format!("waiting with token {token}"),
        CommandResponse::Done { revision } => format!("done at revision {revision}"),
        CommandResponse::Failed(failure) => format!("failed: {failure}"),
        other => format!("{other:?}"),
    }
}

fn op_result(result: OpResult<'_>) -> String {
    let entry = |it: KeyValue<'_>| {
        let KeyValue { create_revision: create, mod_revision: last, lease, .. } = it;
        let lease = if lease == 0 { String::new() } else { format!(", lease {lease}") };
        format!("{} = {} (create {create}, mod {last}{lease})", text(it.key), text(it.value))
    };
    match result {
        OpResult::Get(found) => found.map_or_else(|| "absent".to_owned(), entry),
        OpResult::Range { entries, .. } => list(entries, entry),
        OpResult::Put => "done".to_owned(),
        OpResult::Deleted(count) => format!("{count} deleted"),
        other => format!("{other:?}"),
    }
}

fn list<T: Copy>(items: kv::List<'_, T>, show: impl Fn(T) -> String) -> String {
    let mut shown: Vec<String> = items.iter().take(ITEMS_SHOWN).map(show).collect();
    if items.len() > ITEMS_SHOWN {
        shown.push(format!("{} more", items.len() - ITEMS_SHOWN));
    }
    format!("[{}]", shown.join(", "))
}

fn optional(value: Option<&[u8]>) -> String {
    value.map_or_else(|| "absent".to_owned(), text)
}

fn text(bytes: &[u8]) -> String {
    let shown = bytes[..bytes.len().min(SHOWN)].escape_ascii();
    if bytes.len() > SHOWN {
        return format!("\"{shown}\"... ({} bytes)", bytes.len());
    }
    format!("\"{shown}\"")
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes.iter().take(SHOWN) {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
    }
    if bytes.len() > SHOWN {
        let _ = write!(text, "... ({} bytes)", bytes.len());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_replies_are_readable() {
        let mut bytes = Vec::new();
        Request::Put { key: b"a\n", value: &[b'v'; 50] }.encode(&mut bytes).unwrap();
        let v = "v".repeat(48);
        assert_eq!(kv_request(&bytes), format!("put \"a\\n\" \"{v}\"... (50 bytes)"));
        assert_eq!(kv_request(&[9, 255]), "09ff");
        Response::Conflict(None).encode(&mut bytes);
        assert_eq!(kv_reply(&bytes), "conflict with absent");
    }
}
