//! The commands that also work in version 0 of the store.

use hovercraft_client::{Client, Kind};
use kv::{Request, Response};

use super::Consistency;
use crate::answer::{Outcome, Status, collected};
use crate::arguments::Command;
use crate::client::Error;

/// Keys per request. This bounds the size of a reply.
pub(super) const PAGE: u32 = 1_000;

pub(super) fn run(client: &mut Client, command: &Command, value: &[u8]) -> Result<Outcome, Error> {
    match command {
        Command::Scan { from, limit } => scan(client, from.as_bytes(), *limit),
        _ => ask(client, &command.request_with(value), Consistency::Linearizable, false),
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

/// Scans with as many requests as needed. Each request reads the store at its own log index.
fn scan(client: &mut Client, from: &[u8], limit: Option<u32>) -> Result<Outcome, Error> {
    let (mut from, mut left) = (from.to_vec(), limit.unwrap_or(u32::MAX));
    let (mut pairs, mut body) = (Vec::new(), Vec::new());
    loop {
        if let Err(error) = (Request::Scan { from: &from, limit: left.min(PAGE) }).encode(&mut body)
        {
            return Ok(Outcome::failed(Status::Usage, &error.to_string()));
        }
        let answer =
            client.call(Kind::Read, &body).map_err(|error| Error::Call { error, is_read: true })?;
        let Response::Pairs(page) = Response::parse(&answer.body)? else {
            return Ok(Outcome::of_reply(&answer.body, answer.index)?);
        };
        pairs.extend(collected(page));
        left -= page.len().min(left);
        match pairs.last() {
            Some((last, _)) if page.more() && left > 0 && !page.is_empty() => {
                let Some(next) = kv::next_key(last) else {
                    return Ok(Outcome::pairs(&pairs, false));
                };
                from = next;
            }
            _ => return Ok(Outcome::pairs(&pairs, page.more())),
        }
    }
}
