//! Converts the results and errors of commands to text, JSON and an exit status.

use hovercraft_client::{CallError, ConnectError, ListenError};
use kv::CommandFailure;
use serde_json::{Value, json};
use stdio::{eprintln, println};

use crate::answer::{Outcome, Status, text, with_bytes};
use crate::client::{Entry, Error};

/// Prints an outcome.
pub(super) fn print(outcome: &Outcome, is_json: bool) {
    if let Some(bytes) = &outcome.raw {
        stdio::bytes(bytes);
    } else if is_json {
        println!("{}", outcome.json);
    } else {
        outcome.output.iter().for_each(|output| println!("{output}"));
        outcome.error.iter().for_each(|error| eprintln!("kvctl: {error}"));
    }
}

/// A successful outcome with these lines of text.
pub(super) fn done(lines: &[String], mut json: Value) -> Outcome {
    json["ok"] = json!(true);
    Outcome::done((!lines.is_empty()).then(|| lines.join("\n")), json)
}

/// Adds a key to both forms of output.
pub(super) fn add_entry(
    entry: impl Into<Entry>,
    keys_only: bool,
    lines: &mut Vec<String>,
) -> Value {
    let Entry { key, value, create_revision, mod_revision, lease } = &entry.into();
    let json =
        json!({"create_revision": create_revision, "mod_revision": mod_revision, "lease": lease});
    let json = with_bytes(json, "key", key);
    lines.push(text(key));
    if keys_only {
        return json;
    }
    lines.push(text(value));
    with_bytes(json, "value", value)
}

pub(super) fn failure(error: &Error) -> Outcome {
    let message = error.to_string();
    let name = match error {
        Error::Invalid(_)
        | Error::Call { error: CallError::Submit(_), .. }
        | Error::Listen(ListenError::Setup(_)) => {
            return Outcome::failed(Status::Usage, &message);
        }
        // A key file is unusable.
        Error::Connect(ConnectError::NoRoute { cause, .. })
            if cause.get_ref().is_some_and(|it| it.is::<hovercraft_config::ConfigError>()) =>
        {
            return Outcome::failed(Status::Usage, &cause.to_string());
        }
        Error::Connect(error) if error.needs_encryption() => {
            return Outcome::failed(Status::Usage, &message);
        }
        Error::Connect(_)
        | Error::Call { error: CallError::NotSent, .. }
        | Error::Listen(ListenError::Unavailable(_)) => {
            return Outcome::failed(Status::Unknown, &message);
        }
        Error::Call { error, is_read } if error.may_have_been_executed() => {
            return Outcome::unknown(*is_read, &message);
        }
        Error::Call { .. } => "refused",
        Error::NeedsUpgrade => "needs_upgrade",
        Error::Compacted { .. } | Error::ReadCompacted => "compacted",
        Error::FutureRevision { .. } | Error::Failed(CommandFailure::FutureRevision) => {
            "future_revision"
        }
        Error::LeaseLost { .. } | Error::OtherCluster => "lease_lost",
        Error::Failed(CommandFailure::LeaseNotFound) => "lease_not_found",
        Error::Failed(
            CommandFailure::Full | CommandFailure::TooManyLeases | CommandFailure::TooManyWaiters,
        ) => "full",
        Error::Failed(CommandFailure::ReplyTooLong) => "reply_too_long",
        _ => "failed",
    };
    Outcome::no(&message, json!({"error": name}))
}
