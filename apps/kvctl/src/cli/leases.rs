//! `kvctl lease`.

use std::thread;
use std::time::{Duration, Instant};

use hovercraft_client::{CallError, Reason};
use kv::{Command, CommandResponse, LeaseStatus};
use serde_json::{Value, json};
use stdio::eprintln;

use super::LeaseCommand;
use super::output::{done, print};
use crate::answer::{Outcome, text, with_bytes};
use crate::client::{Connection, Error, RangeQuery, as_lease};

pub(super) fn run(
    connection: &mut Connection,
    command: &LeaseCommand,
    is_json: bool,
) -> Result<Outcome, Error> {
    match *command {
        LeaseCommand::Grant { ttl } => {
            let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
            let (line, json) =
                describe(&connection.lease(Command::LeaseGrant { ttl_ms })?, "granted");
            Ok(done(&[line], json))
        }
        LeaseCommand::Revoke { id } => {
            connection.call(Command::LeaseRevoke { lease: id })?;
            Ok(done(&[format!("lease {id} revoked")], json!({"id": id})))
        }
        LeaseCommand::TimeToLive { id, keys } => time_to_live(connection, id, keys),
        LeaseCommand::KeepAlive { id, once } => keep_alive(connection, id, once, is_json),
        LeaseCommand::List => list(connection),
    }
}

fn describe(status: &LeaseStatus<'_>, verb: &str) -> (String, Value) {
    let line = format!("lease {} {verb} with TTL({})", status.id, seconds(status.ttl_ms));
    (line, json!({"id": status.id, "ttl_ms": status.ttl_ms, "remaining_ms": status.remaining_ms}))
}

fn seconds(ms: u64) -> String {
    let fraction = format!(".{:03}", ms % 1_000);
    format!("{}{}s", ms / 1_000, fraction.trim_end_matches(['0', '.']))
}

fn time_to_live(
    connection: &mut Connection,
    lease: u64,
    with_keys: bool,
) -> Result<Outcome, Error> {
    let keys_from = with_keys.then_some(&[][..]);
    let mut status = connection.lease(Command::LeaseTtl { lease, keys_from })?;
    let mut keys: Vec<_> = status.keys.iter().map(<[u8]>::to_vec).collect();
    if status.more {
        // Further replies of this kind would show other revisions.
        let all = connection.get_range(&RangeQuery { keys_only: true, ..RangeQuery::default() })?;
        let attached = all.entries.into_iter().filter(|entry| entry.lease == lease);
        keys = attached.map(|entry| entry.key).collect();
        status = connection.lease(Command::LeaseTtl { lease, keys_from: None })?;
    }
    let (mut line, mut json) = describe(&status, "granted");
    line += &format!(", remaining({})", seconds(status.remaining_ms));
    if with_keys {
        let names: Vec<_> = keys.iter().map(|key| text(key)).collect();
        line += &format!(", attached keys([{}])", names.join(" "));
        json["keys"] = keys.iter().map(|key| with_bytes(json!({}), "key", key)).collect();
    }
    Ok(done(&[line], json))
}

/// Renews the lease after each third of its time to live, or more often. It keeps trying during an outage.
fn keep_alive(
    connection: &mut Connection,
    lease: u64,
    once: bool,
    is_json: bool,
) -> Result<Outcome, Error> {
    let session_expiry = connection.session_expiry();
    // `None` until the first renewal.
    let mut interval: Option<Duration> = None;
    let mut cluster_id = None;
    loop {
        let sent = Instant::now();
        let status = match connection
            .call_in(cluster_id, Command::LeaseKeepAlive { lease })
            .and_then(as_lease)
        {
            Err(Error::Call { error, .. }) if interval.is_some() && is_temporary(&error) => {
                eprintln!("kvctl: {error}; still trying");
                thread::sleep((interval.unwrap_or_default() / 10).saturating_sub(sent.elapsed()));
                continue;
            }
            result => result?,
        };
        let (line, json) = describe(&status, "renewed");
        let outcome = done(&[line], json);
        if once {
            return Ok(outcome);
        }
        print(&outcome, is_json);
        // A session that has expired cannot be opened again while the session table is full.
        let interval =
            interval.insert(Duration::from_millis(status.ttl_ms).min(session_expiry) / 3);
        cluster_id = cluster_id.or_else(|| connection.client().cluster_id());
        thread::sleep(interval.saturating_sub(sent.elapsed()));
    }
}

fn is_temporary(error: &CallError) -> bool {
    matches!(
        error,
        CallError::Unknown
            | CallError::NotSent
            | CallError::Refused(Reason::DiskFull | Reason::NoLeader | Reason::Overload)
    )
}

fn list(connection: &mut Connection) -> Result<Outcome, Error> {
    let mut all = Vec::new();
    loop {
        let after = all.last().copied().unwrap_or(0);
        let CommandResponse::Leases { ids, more } =
            connection.call(Command::LeaseList { after })?
        else {
            return Err(Error::OtherService);
        };
        all.extend(ids);
        if !more || ids.is_empty() {
            let mut lines = vec![format!("found {} leases", all.len())];
            lines.extend(all.iter().map(u64::to_string));
            return Ok(done(&lines, json!({"leases": all})));
        }
    }
}
