//! `POST /keys/…`: the steps of `hovercraft-ctl keys rotate`, on a member or an observer (design HC13).
//!
//! | route | effect |
//! |---|---|
//! | `/keys/status` | none |
//! | `/keys/accept?key=CHECK&old=CHECK` | accepts the key in the header `Hovercraft-Key` as the second one |
//! | `/keys/send?key=CHECK[&old=CHECK]` | makes that key the first one |
//! | `/keys/drop?key=CHECK[&old=CHECK][&retired=CHECK-…]` | retires the other key, and the listed ones |
//!
//! Each returns a [`KeyReport`]. Each needs TLS and the cluster key itself, whatever the setting `encryption` is.

use hovercraft::replica::RotationStatus;
use hovercraft::wire::{ClusterKeys, KeyCheck};
use hovercraft_health::rotation::{Action, Change, ChangeError, Goal, KeyReport};
use tracing::info;

use super::auth::Guard;
use crate::admin_client::hex;
use crate::control_plane::handle::Handle;
use crate::data_path::questions::NetworkQuestion;
use crate::http::{Answer, Request, Status, json};
use crate::plan::Plan;

pub(crate) const PATHS: [&str; 4] = ["/keys/status", "/keys/accept", "/keys/send", "/keys/drop"];

/// The replica of a member or an observer. An error means that its thread has not replied.
pub(crate) trait KeyUser {
    fn rotation_status(&self) -> Result<Option<RotationStatus>, String>;

    fn use_keys(&self, keys: ClusterKeys) -> Result<(), String>;
}

impl KeyUser for Handle {
    fn rotation_status(&self) -> Result<Option<RotationStatus>, String> {
        self.ask_network(NetworkQuestion::Rotation).map_err(|error| error.to_string())
    }

    fn use_keys(&self, keys: ClusterKeys) -> Result<(), String> {
        self.ask_network(|to| NetworkQuestion::Keys(keys, to)).map_err(|error| error.to_string())
    }
}

/// Answers a request for one of [`PATHS`].
pub(crate) fn answer(
    (guard, plan, replica): (Guard<'_>, &Plan, &impl KeyUser),
    request: &Request<'_>,
) -> Result<Answer, Answer> {
    let unavailable = |why: String| Answer::text(Status::ServiceUnavailable, &why);
    let no_key = || Answer::text(Status::Unauthorized, "this node has no cluster key yet");
    let has_key = guard.cluster.as_ref().is_some_and(|keys| !keys.accepts_none());
    let store = plan.key_store.as_ref().filter(|_| has_key).ok_or_else(no_key)?;
    if !request.is_encrypted {
        return Err(Answer::text(Status::Forbidden, "this route needs TLS"));
    }
    guard.cluster_key_of(request)?;
    let status = || replica.rotation_status().map_err(unavailable)?.ok_or_else(no_key);
    let mut keyring = store.lock();
    if let Some(change) = change_of(request)? {
        let now = status()?;
        let is_rewrapped = now.is_rewrapped && now.keys.sends == change.goal.key;
        let next = keyring.changed(&change, is_rewrapped).map_err(|error| match error {
            ChangeError::InUse(_) => unavailable(error.to_string()),
            _ => Answer::text(Status::Conflict, &error.to_string()),
        })?;
        store.save(&next).map_err(|error| {
            Answer::text(Status::Conflict, &format!("the node cannot store its keys: {error}"))
        })?;
        *keyring = next;
        // The replica comes last, because the report shows its keys. So the tool repeats a step that failed here.
        plan.credentials.set_keys(keyring.keys().clone());
        replica.use_keys(keyring.keys().clone()).map_err(unavailable)?;
        let (keys, name) = (keyring.keys(), |key| KeyCheck::of(key).to_string());
        info!(
            sends = name(keys.first()),
            accepts = keys.second().map(name),
            "cluster keys changed"
        );
    }
    let mut report = KeyReport::new(&status()?, &keyring);
    report.read_only_file = store.read_only_file();
    Ok(json(&report))
}

fn change_of(request: &Request<'_>) -> Result<Option<Change>, Answer> {
    let action = match request.path {
        "/keys/accept" => Action::Accept,
        "/keys/send" => Action::Send,
        "/keys/drop" => Action::Drop,
        _ => return Ok(None),
    };
    let bad = || Answer::text(Status::BadRequest, "key and old must be check values of keys");
    let check =
        |digits| u32::from_str_radix(digits, 16).map(KeyCheck::from_wire).map_err(|_| bad());
    let key = check(request.field("key").ok_or_else(bad)?)?;
    let goal = match request.field("old") {
        Some(old) => Goal::rotate(check(old)?, key),
        None => Goal::abort(key),
    };
    let secret = request.header("hovercraft-key").and_then(hex::parse);
    let mut change = Change::new(action, goal, secret.and_then(|bytes| bytes.try_into().ok()));
    if let Some(retired) = request.field("retired") {
        change.retired = retired.split('-').map(check).collect::<Result<_, _>>()?;
    }
    Ok(Some(change))
}
