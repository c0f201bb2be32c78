//! The commands that also work in version 0 of the store.

use hovercraft_client::{Client, Kind};
use kv::{Request, Response};

use super::Consistency;
use crate::answer::{Outcome, Status, collected};
use crate::arguments::Command;
use crate::client::{Connection, Error, RangeQuery};

pub(super) fn run(
    connection: &mut Connection,
    command: &Command,
    value: &[u8],
) -> Result<Outcome, Error> {
    match command {
        Command::Scan { from, limit } => scan(connection, from.as_bytes(), *limit),
        _ => {
            ask(connection.client(), &command.request_with(value), Consistency::Linearizable, false)
        }
    }
}

pub(super) fn ask(
    client: &mut Client,
    request: &Request<'_>,
    consistency: Consistency,
    is_raw: bool,
) -> Result<Outcome, Error> {
    let mut body = Vec::new();
    if let Err(error) = request.encode(&mut body) {
        return Ok(Outcome::failed(Status::Usage, &error.to_string()));
    }
    let is_read = request.is_read();
    let answer = match consistency {
        Consistency::Stale => client.read_stale(&body),
        Consistency::Linearizable => {
            client.call(if is_read { Kind::Read } else { Kind::Write }, &body)
        }
    };
    let answer = answer.map_err(|error| Error::Call { error, is_read })?;
    let outcome = Outcome::of_reply(&answer.body, answer.index)?;
    Ok(match Response::parse(&answer.body)? {
        Response::Value(value) if is_raw => outcome.with_raw(value),
        _ => outcome,
    })
}

fn scan(connection: &mut Connection, from: &[u8], limit: Option<u32>) -> Result<Outcome, Error> {
    let query = RangeQuery { from: from.to_vec(), limit, ..RangeQuery::default() };
    let range = match connection.get_range(&query) {
        Err(Error::NeedsUpgrade) => return scan_once(connection.client(), from, limit),
        range => range?,
    };
    let pairs: Vec<_> = range.entries.into_iter().map(|entry| (entry.key, entry.value)).collect();
    Ok(Outcome::pairs(&pairs, range.more))
}

/// Version 0 has no revisions, so only a single reply is known to show one state.
fn scan_once(client: &mut Client, from: &[u8], limit: Option<u32>) -> Result<Outcome, Error> {
    let limit = limit.unwrap_or(u32::MAX);
    let mut body = Vec::new();
    if let Err(error) = (Request::Scan { from, limit }).encode(&mut body) {
        return Ok(Outcome::failed(Status::Usage, &error.to_string()));
    }
    let answer =
        client.call(Kind::Read, &body).map_err(|error| Error::Call { error, is_read: true })?;
    match Response::parse(&answer.body)? {
        Response::Pairs(page) if page.more() && page.len() < limit => Err(Error::NeedsUpgrade),
        Response::Pairs(page) => Ok(Outcome::pairs(&collected(page), page.more())),
        _ => Ok(Outcome::of_reply(&answer.body, answer.index)?),
    }
}
