//! The `kvctl` binary: sends a request to a cluster and prints the reply. See the crate documentation.
#![forbid(unsafe_code)]

use std::io::{self, Read as _};
use std::process::ExitCode;

use hovercraft_client::{Answer, CallError, Client, Kind, Options};
use hovercraft_config::{Cluster, cluster_file};
use kv::{Request, Response};
use kvctl::answer::{Outcome, Status, collected};
use kvctl::arguments::{Arguments, Command};
use stdio::{eprintln, println};

/// Pairs per scan request. This bounds the size of a reply.
const PAGE: u32 = 1_000;

fn main() -> ExitCode {
    stdio::fail_in_json(stdio::is_json_typed());
    stdio::run(Arguments::read(std::env::args_os()), 2, program)
}

fn program(arguments: Arguments) -> ExitCode {
    let outcome = run(&arguments);
    if let Some(bytes) = &outcome.raw {
        stdio::bytes(bytes);
    } else if arguments.json {
        println!("{}", outcome.json);
    } else {
        outcome.output.iter().for_each(|output| println!("{output}"));
        outcome.error.iter().for_each(|error| eprintln!("kvctl: {error}"));
    }
    ExitCode::from(outcome.status as u8)
}

/// The value to write, from the command line or from standard input.
fn value(arguments: &Arguments) -> io::Result<Vec<u8>> {
    match arguments.command.value() {
        Some("-") if !arguments.is_literal => {
            let mut value = Vec::new();
            // Read one byte more than the limit, so that an oversized value is rejected.
            io::stdin().take(kv::VALUE_MAX as u64 + 1).read_to_end(&mut value)?;
            Ok(value)
        }
        typed => Ok(typed.unwrap_or_default().into()),
    }
}

fn run(arguments: &Arguments) -> Outcome {
    let value = match value(arguments) {
        Ok(value) => value,
        Err(error) => return Outcome::failed(Status::Usage, &format!("standard input: {error}")),
    };
    let file = cluster_file(Some(&arguments.config));
    let cluster = match file.and_then(|file| Cluster::load(&file)) {
        Ok(cluster) => cluster,
        Err(error) => return Outcome::failed(Status::Usage, &error.to_string()),
    };
    let group = arguments
        .group
        .as_deref()
        .map_or(Some(0), |name| cluster.groups.iter().position(|group| group.name == name));
    let Some(group) = group else {
        let name = arguments.group.as_deref().unwrap_or_default();
        let known: Vec<&str> = cluster.groups.iter().map(|group| group.name.as_str()).collect();
        let message = format!("--group {name}: no such group; the file has {}", known.join(", "));
        return Outcome::failed(Status::Usage, &message);
    };
    let options = Options {
        group,
        connect_timeout: arguments.timeout,
        request_timeout: arguments.timeout,
        ..Options::default()
    };
    let mut client = match Client::connect(&cluster, &options) {
        Ok(client) => client,
        Err(error) => return Outcome::failed(Status::Unknown, &error.to_string()),
    };
    let outcome = match &arguments.command {
        Command::Scan { from, limit } => scan(&mut client, from.as_bytes(), *limit),
        command => ask(&mut client, &command.request_with(&value), is_raw(command)),
    };
    // A session that cannot be closed soon is left to expire.
    client.close(arguments.timeout.min(CLOSE_TIMEOUT));
    outcome
}

/// How long a finished command waits for its session to close.
const CLOSE_TIMEOUT: core::time::Duration = core::time::Duration::from_millis(200);

fn is_raw(command: &Command) -> bool {
    matches!(command, Command::Get { raw: true, .. })
}

fn ask(client: &mut Client, request: &Request<'_>, is_raw: bool) -> Outcome {
    match call(client, request) {
        Ok(answer) => match (Response::parse(&answer.body), told(&answer)) {
            (Ok(Response::Value(value)), outcome) if is_raw => outcome.with_raw(value),
            (_, outcome) => outcome,
        },
        Err(outcome) => outcome,
    }
}

/// Scans with as many requests as needed. Each request reads the store at its own log index.
fn scan(client: &mut Client, from: &[u8], limit: Option<u32>) -> Outcome {
    let (mut from, mut left) = (from.to_vec(), limit.unwrap_or(u32::MAX));
    let mut pairs = Vec::new();
    loop {
        let request = Request::Scan { from: &from, limit: left.min(PAGE) };
        let answer = match call(client, &request) {
            Ok(answer) => answer,
            Err(outcome) => return outcome,
        };
        let Ok(Response::Pairs(page)) = Response::parse(&answer.body) else { return told(&answer) };
        pairs.extend(collected(page));
        left -= page.len().min(left);
        match pairs.last() {
            Some((last, _)) if page.more() && left > 0 && !page.is_empty() => {
                let Some(next) = kv::next_key(last) else { return Outcome::pairs(&pairs, false) };
                from = next;
            }
            _ => return Outcome::pairs(&pairs, page.more()),
        }
    }
}

fn call(client: &mut Client, request: &Request<'_>) -> Result<Answer, Outcome> {
    let mut body = Vec::new();
    request
        .encode(&mut body)
        .map_err(|error| Outcome::failed(Status::Usage, &error.to_string()))?;
    let kind = if request.is_read() { Kind::Read } else { Kind::Write };
    match client.call(kind, &body) {
        Ok(answer) => Ok(answer),
        Err(CallError::Submit(error)) => Err(Outcome::failed(Status::Usage, &error.to_string())),
        Err(error @ CallError::NotSent) => {
            Err(Outcome::failed(Status::Unknown, &error.to_string()))
        }
        Err(error) if error.may_have_been_executed() => {
            Err(Outcome::unknown(request.is_read(), &error.to_string()))
        }
        Err(error) => Err(Outcome::refused(&error.to_string())),
    }
}

/// Decodes a reply. A reply that does not decode comes from a different service.
fn told(answer: &Answer) -> Outcome {
    Outcome::of_reply(&answer.body, answer.index).unwrap_or_else(|error| {
        let said = match answer.is_failed() {
            true => format!("the service failed: {}", String::from_utf8_lossy(&answer.body)),
            false => error.to_string(),
        };
        Outcome::failed(
            Status::No,
            &format!("{said}. Check that the group runs the key-value service"),
        )
    })
}
