//! Reads a command's input, connects to the cluster, and runs the command.

use core::time::Duration;
use std::io::{self, IsTerminal as _, Read as _};
use std::process::ExitCode;

use hovercraft_client::Client;
use hovercraft_config::{Cluster, cluster_file};

use super::output::{failure, print};
use super::script::Script;
use super::{Action, Consistency, Invocation, NewCommand, Source, keys, leases, lock, requests};
use crate::answer::{Outcome, Status};
use crate::arguments::Command;
use crate::client::{Connection, Error};

/// How long a finished command waits for its session to close.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);

/// The other bundled services. They may mistake the store's requests for their own.
const OTHER_SERVICES: [&str; 2] = ["redis", "synthetic"];

/// What a command reads before it connects.
#[derive(Default)]
struct Input {
    value: Vec<u8>,
    script: Script,
}

pub(super) fn run(invocation: &Invocation) -> ExitCode {
    let finish = |outcome: Outcome| {
        print(&outcome, invocation.json);
        ExitCode::from(outcome.status as u8)
    };
    let prepared =
        read_input(&invocation.action).and_then(|input| Ok((input, find_group(invocation)?)));
    let (input, (cluster, group)) = match prepared {
        Ok(prepared) => prepared,
        Err(message) => return finish(Outcome::failed(Status::Usage, &message)),
    };
    let service = cluster.groups[group].service.as_str();
    if OTHER_SERVICES.contains(&service) {
        return finish(other_service(&cluster, group));
    }
    let timeout = invocation.timeout;
    let builder =
        Client::builder(&cluster).group(group).connect_timeout(timeout).request_timeout(timeout);
    let builder = match &invocation.action {
        Action::Get { options, .. } if options.consistency == Consistency::Stale => builder.lazy(),
        // It needs only the session of its lease.
        Action::New(NewCommand::Lock(options)) if !options.holder => builder.lazy(),
        _ => builder,
    };
    let mut connection = match Connection::open(&builder) {
        Ok(connection) => connection,
        Err(error) => return finish(failure(&error)),
    };
    let status = match execute(&mut connection, invocation, &input, &finish) {
        Ok(status) => status,
        Err(Error::OtherService) if service != "kv" => finish(other_service(&cluster, group)),
        Err(error) => finish(failure(&error)),
    };
    connection.close(timeout.min(CLOSE_TIMEOUT));
    status
}

fn execute(
    connection: &mut Connection,
    invocation: &Invocation,
    input: &Input,
    finish: &dyn Fn(Outcome) -> ExitCode,
) -> Result<ExitCode, Error> {
    let json = invocation.json;
    let outcome = match &invocation.action {
        Action::Get { key, options, .. } if options.prefix => {
            keys::get_prefix(connection, key.as_bytes(), options)
        }
        Action::Get { key, raw, options } => {
            keys::get(connection, key.as_bytes(), options.consistency, (*raw, json))
        }
        Action::Basic { command: Command::Put { key, .. }, lease: Some(lease), .. } => {
            keys::put(connection, key.as_bytes(), &input.value, *lease)
        }
        Action::Basic { command, .. } => requests::run(connection, command, &input.value),
        Action::New(NewCommand::Del { key, prefix }) => {
            keys::delete(connection, key.as_bytes(), *prefix)
        }
        Action::New(NewCommand::Txn { .. }) => keys::txn(connection, &input.script),
        Action::New(NewCommand::Lease(command)) => leases::run(connection, command, json),
        Action::New(NewCommand::Watch { key, prefix, rev, progress_notify }) => {
            let from = rev.filter(|&rev| rev > 0);
            keys::watch(connection, (key.as_bytes(), *prefix), from, *progress_notify, json)
        }
        Action::New(NewCommand::Compact { revision }) => keys::compact(connection, *revision),
        Action::New(NewCommand::Lock(options)) if options.holder => {
            lock::holder(connection, &options.name)
        }
        Action::New(NewCommand::Lock(options)) => {
            return lock::run(connection, options, invocation.core_limit, json);
        }
    };
    outcome.map(finish)
}

fn read_input(action: &Action) -> Result<Input, String> {
    let mut input = Input::default();
    match action {
        Action::Basic { command, source: Source::Typed, .. } => {
            input.value = command.value().unwrap_or_default().into()
        }
        Action::Basic { source, .. } => {
            if *source == Source::Stdin || !io::stdin().is_terminal() {
                // Read one byte more than the limit, so that an oversized value is rejected.
                let read = io::stdin().take(kv::VALUE_MAX as u64 + 1).read_to_end(&mut input.value);
                read.map_err(|error| format!("standard input: {error}"))?;
            }
            if *source == Source::Omitted && input.value.is_empty() {
                return Err("put needs a value, as an argument or on standard input. Use '' for an empty value".to_owned());
            }
        }
        Action::New(NewCommand::Txn { interactive }) => {
            input.script =
                Script::read(io::stdin().lock(), *interactive || io::stdin().is_terminal())?;
        }
        Action::Get { .. } | Action::New(_) => {}
    }
    Ok(input)
}

fn find_group(invocation: &Invocation) -> Result<(Cluster, usize), String> {
    let file = cluster_file(Some(&invocation.config));
    let cluster = file.and_then(|file| Cluster::load(&file)).map_err(|error| error.to_string())?;
    let Some(name) = &invocation.group else { return Ok((cluster, 0)) };
    let known: Vec<&str> = cluster.groups.iter().map(|group| group.name.as_str()).collect();
    let group = known.iter().position(|known| known == name);
    let group = group.ok_or_else(|| {
        format!("--group {name}: no such group; the file has {}", known.join(", "))
    })?;
    Ok((cluster, group))
}

fn other_service(cluster: &Cluster, group: usize) -> Outcome {
    let remedy = match cluster.groups.iter().find(|group| group.service == "kv") {
        Some(store) => format!("Use --group {}", store.name),
        None => "kvctl needs a group with `service: kv`".to_owned(),
    };
    let group = &cluster.groups[group];
    let message = format!(
        "group {} runs the service {}, not the key-value store. {remedy}",
        group.name, group.service
    );
    Outcome::failed(Status::No, &message)
}
