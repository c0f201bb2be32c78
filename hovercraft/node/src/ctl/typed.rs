//! `hovercraft-ctl describe` and `call`, and the part of `upgrade` that compares descriptions (design HC23d).
//!
//! Both commands are clients of the service, so they need a client key and no access to the admin ports.

mod arguments;
mod from_json;
#[cfg(test)]
mod tests;
mod to_json;
mod value;

use core::time::Duration;
use std::collections::BTreeMap;

use hovercraft_client::{Answer, CallError, Client, Kind};
use hovercraft_engine::admin_client::{ask_each, get_json};
use hovercraft_typed::interface::Call;
use hovercraft_typed::message::{DESCRIBE, Failure as Failed, decode, encode};
use hovercraft_typed::{Interface, Rejection};
use r2p2::refusal::Reason;

use super::service::Failure;
use super::{AdminError, Context, LATE, NO_LEADER, REFUSED, Timeouts, WRONG, fail, say};
use crate::report::Members;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The bundled services. They must not get a request that they could mistake for one of their own.
const UNTYPED: [&str; 4] = ["kv", "redis", "server", "synthetic"];

#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  hovercraft-ctl call deposit ann 20
  hovercraft-ctl call deposit '{\"account\": \"ann\", \"amount\": 20}'

It exits with 1 if the method returns an error or is rejected, and with 5 if a write may have been executed.")]
pub(super) struct CallArgs {
    /// The method, as `describe` lists it
    name: String,
    /// One JSON value for each argument, or one array or object with all of them. A string needs no quotes
    #[arg(allow_negative_numbers = true)]
    arguments: Vec<String>,
    #[command(flatten)]
    patience: Timeouts,
}

/// Returns the exit code.
pub(super) fn describe(cli: &Context<'_>) -> u8 {
    let interface = match connect(cli, DEFAULT_TIMEOUT.max(cli.timeout)) {
        Ok((_, interface)) => interface,
        Err(failure) => return fail(failure),
    };
    say(&match cli.json {
        true => {
            serde_json::to_string_pretty(&interface).unwrap_or_else(|error| error.to_string())
                + "\n"
        }
        false => interface.to_string(),
    });
    0
}

/// Returns the exit code.
pub(super) fn call(cli: &Context<'_>, args: &CallArgs) -> u8 {
    let value = connect(cli, args.patience.or(DEFAULT_TIMEOUT))
        .and_then(|(mut client, interface)| execute(&mut client, &interface, args));
    value.map_or_else(fail, |value| {
        say(&format!("{value}\n"));
        0
    })
}

fn connect(cli: &Context<'_>, timeout: Duration) -> Result<(Client, Interface), Failure> {
    let service = &cli.group.service;
    let untyped = || {
        let text = format!(
            "the service {service} has no description. Only a typed service of release 0.5 or later has one"
        );
        (REFUSED, text)
    };
    if UNTYPED.contains(&service.as_str()) {
        return Err(untyped());
    }
    let builder = Client::builder(cli.cluster)
        .group_named(&cli.group.name)
        .map_err(|error| (WRONG, error.to_string()))?;
    let builder = builder.connect_timeout(timeout).request_timeout(timeout).lazy();
    let mut client = builder.connect().map_err(|error| (WRONG, error.to_string()))?;
    let mut request = Vec::new();
    encode(&mut request, &[DESCRIBE]).map_err(|why| (WRONG, why))?;
    let answer = client.call(Kind::Read, &request).map_err(|error| match error {
        CallError::Refused(Reason::ChangesState) => untyped(),
        CallError::Refused(_) => (REFUSED, error.to_string()),
        _ => (
            NO_LEADER,
            format!("the service {service} does not answer. Run `hovercraft-ctl health`"),
        ),
    })?;
    let text = decode::<&str>(&answer.body).ok().filter(|_| !answer.is_failed());
    let interface = text.and_then(|text| text.parse().ok()).ok_or_else(untyped)?;
    Ok((client, interface))
}

fn execute(
    client: &mut Client,
    interface: &Interface,
    args: &CallArgs,
) -> Result<serde_json::Value, Failure> {
    let Some(call) = interface.calls.iter().find(|call| call.name == args.name) else {
        let names =
            Vec::from_iter(interface.calls.iter().map(|call| call.name.as_str())).join(", ");
        let Interface { service, version, .. } = interface;
        return Err((
            WRONG,
            format!(
                "version {version} of {service} has no call {:?}. Its calls are: {names}",
                args.name
            ),
        ));
    };
    let request = arguments::request(interface, call, &args.arguments)
        .map_err(|why| (WRONG, format!("{why}. The call is {call}")))?;
    let kind = if call.write { Kind::Write } else { Kind::Read };
    let answer = client.call(kind, &request).map_err(|error| {
        (
            if call.write && error.may_have_been_executed() { LATE } else { REFUSED },
            error.to_string(),
        )
    })?;
    outcome(interface, call, &answer).map_err(|why| (REFUSED, why))
}

fn outcome(
    interface: &Interface,
    call: &Call,
    answer: &Answer,
) -> Result<serde_json::Value, String> {
    let json = |shape, bytes| {
        let value = decode(bytes)
            .map_err(|why| format!("the call was executed, but its reply is unreadable: {why}"))?;
        Ok::<_, String>(to_json::convert(interface, shape, value))
    };
    if !answer.is_failed() {
        return json(&call.value, &answer.body);
    }
    Err(match (Failed::parse(&answer.body), &call.error) {
        (Some(Failed::Error(bytes)), Some(shape)) => {
            format!("the call has returned the error {}", json(shape, bytes)?)
        }
        (Some(Failed::Rejected(rejection @ Rejection::Forbidden)), _) => {
            format!("{rejection}. Name an operator's key in HOVERCRAFT_KEY")
        }
        (Some(Failed::Rejected(rejection)), _) => rejection.to_string(),
        _ => format!("the call has failed with \"{}\"", answer.body.escape_ascii()),
    })
}

/// An upgrade stores the leader's descriptions, and a member that contradicts them exits. That could end the majority.
pub(super) fn check_same_interfaces(cli: &Context<'_>, leader: &Members) -> Result<(), Failure> {
    let answers = ask_each(&leader.members, |member| {
        let texts = get_json::<Vec<String>>(member.admin, "/service/interfaces", cli.timeout)?;
        let interfaces = texts.iter().map(|text| text.parse::<Interface>());
        interfaces
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| AdminError::Strange("a description has an unknown format"))
    });
    if answers.iter().flatten().all(Vec::is_empty) {
        return Ok(());
    }
    let mut described = BTreeMap::new();
    for (member, answer) in leader.members.iter().zip(answers) {
        match answer {
            Ok(interfaces) => _ = described.insert(member.id, interfaces),
            // It runs an earlier release, which the leader refuses.
            Err(AdminError::Refused { status: 404, .. }) => {}
            Err(error) => {
                let advice =
                    "The upgrade must know every member's program. Start this one, or remove it";
                return Err((REFUSED, format!("node {}: {error}. {advice}", member.id)));
            }
        }
    }
    let Some(leaders) = described.get(&leader.node) else { return Ok(()) };
    for (id, interfaces) in &described {
        for own in interfaces {
            let stored = leaders.iter().find(|stored| stored.version == own.version);
            if let Some(Err(contradiction)) = stored.map(|stored| stored.admits(own)) {
                let text = format!(
                    "node {id} and the leader, node {}, have different programs for version {} of the service. On node \
                     {id}, {}. Install one program on all members",
                    leader.node,
                    own.version,
                    contradiction.differences().join("; ")
                );
                return Err((REFUSED, text));
            }
        }
    }
    Ok(())
}
