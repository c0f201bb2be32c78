//! `hovercraft-ctl reload`, and the lines of `status` that show the progress of a key rotation and its next safe step.

use std::collections::BTreeSet;

use hovercraft_config::{Cluster, Group};
use hovercraft_engine::admin_client::auth::command;
use hovercraft_engine::admin_client::observers::{KnownObserver, Observers};
use hovercraft_engine::admin_client::responses::Reloaded;
use serde_json::{Value, json};
use stdio::eprintln;

use super::status::Row;
use super::{AdminError, Context, REFUSED, SOME_SILENT, WRONG, say};
use crate::report::{KeysReloaded, KeysStatus};

/// Makes every member, or one, reload its key file and its certificate. Returns the exit code.
pub(super) fn reload(cli: &Context<'_>, file: &Cluster, group: &Group, node: Option<u8>) -> u8 {
    let wanted = |id: u8| node.is_none_or(|node| node == id);
    let members: Vec<_> = group.members.iter().filter(|m| wanted(m.id.number())).collect();
    if members.is_empty() {
        eprintln!("--node {}: group {} has no such member", node.unwrap_or(0), group.name);
        return WRONG;
    }
    let (mut refused, mut silent) = (false, false);
    let mut rows = Vec::new();
    for member in members {
        let id = member.id.number();
        let answer = command(member.admin, cli.timeout, cli.keys.as_ref(), "/reload");
        let read = answer.and_then(|body| {
            let unknown_format = |_| AdminError::Strange("the response has an unknown format");
            serde_json::from_slice::<Reloaded>(&body).map_err(unknown_format)
        });
        match read {
            Ok(Reloaded { keys: KeysReloaded { sends, accepts }, certificate, .. }) => {
                if cli.json {
                    rows.push(json!({"node": id, "sends": sends, "accepts": accepts, "certificate": certificate}));
                } else {
                    say(&format!("node {id}: {}\n", as_text(&sends, accepts.as_deref())));
                }
                if certificate && !cli.json {
                    say(&format!("node {id}: certificate reloaded\n"));
                } else if !certificate && file.certificate_files("").is_some() {
                    eprintln!(
                        "warning: node {id} was started without `admin_tls`. Only a restart applies that setting"
                    );
                }
            }
            Err(error) => {
                refused |= matches!(error, AdminError::Refused { .. });
                silent |= !matches!(error, AdminError::Refused { .. });
                eprintln!("node {id}: {error}");
            }
        }
    }
    if super::clients::differs_from_file(cli) {
        eprintln!(
            "warning: the access list in force differs from {} or its key files, and `reload` does not change it. Use \
             `hovercraft-ctl clients add`, `revoke` or `apply`",
            file.file.display()
        );
    }
    if !rows.is_empty() {
        say(&format!("{}\n", Value::from(rows)));
    }
    match (refused, silent) {
        (true, _) => REFUSED,
        (false, true) => SOME_SILENT,
        (false, false) => 0,
    }
}

fn as_text(sends: &str, accepts: Option<&str>) -> String {
    match accepts {
        Some(second) => format!("sends under key {sends}, accepts {second} as well"),
        None => format!("sends under key {sends}, accepts no other"),
    }
}

/// One line if all members use the same single key. During a rotation, one line per member and the next safe step.
/// Each observer has a line too. Members without a key have none.
pub(super) fn lines(rows: &[Row<'_>], observers: &Observers) -> Vec<String> {
    let known = rows.iter().filter_map(|(member, row)| {
        let keys = row.as_ref().ok()?.keys.as_ref()?;
        Some((member.id.number(), keys))
    });
    let statuses = rows.iter().filter_map(|(_, row)| row.as_ref().ok());
    let leader = statuses.filter(|it| it.role == "leader").max_by_key(|it| it.term);
    let current = leader.and_then(|it| it.keys.as_ref()?.wraps.as_ref());
    let members = describe(&Vec::from_iter(known), observers, rows.len(), current);
    let earlier = observers.keys_of_earlier_releases.iter();
    let earlier = earlier.map(|key| format!("{EARLIER_OBSERVER}: sends under key {key}"));
    observers.known.iter().map(observer_line).chain(earlier).chain(members).collect()
}

const EARLIER_OBSERVER: &str = "an observer of an earlier release";

fn observer_line(observer: &KnownObserver) -> String {
    let keys = match (observer.sends.as_str(), observer.accepts.as_deref()) {
        ("none", None) => "has no cluster key".to_owned(),
        (sends, accepts) => as_text(sends, accepts),
    };
    let mut line = format!("observer {}: {keys}", observer.address);
    if observer.is_missing() {
        line += &format!(". It has been MISSING for {}", observer.silence());
    } else if !observer.is_connected() {
        line += ". It has not reported since the members started";
    }
    line
}

/// The advice if observers do not send with the key that all members send with.
fn observers_behind(observers: &Observers, sends: &str) -> Option<String> {
    let known = observers.known.iter().filter(|it| it.sends != sends);
    let mut behind = Vec::from_iter(known.map(|it| format!("observer {}", it.address)));
    if observers.keys_of_earlier_releases.iter().any(|key| key != sends) {
        behind.push(EARLIER_OBSERVER.to_owned());
    }
    (!behind.is_empty()).then(|| {
        format!(
            "all members send with {sends}, unlike {}. Drop no key yet. Copy the current key file to each such \
             observer, and send it SIGHUP. Restart one that has no `key_file`. For one that no longer exists, run \
             `hovercraft-ctl observers remove`",
            behind.join(" and ")
        )
    })
}

/// `current` is the key that encrypts the hash key on the leader.
fn describe(
    known: &[(u8, &KeysStatus)],
    observers: &Observers,
    members: usize,
    current: Option<&String>,
) -> Vec<String> {
    let Some((_, one)) = known.first() else { return Vec::new() };
    let settled = |keys: &KeysStatus| {
        keys.sends == one.sends
            && keys.accepts.is_none()
            && keys.lacks.is_none()
            && keys.wraps.as_ref().is_none_or(|wraps| *wraps == one.sends)
    };
    let is_unanimous = known.iter().all(|(_, keys)| keys.sends == one.sends);
    let for_observers = observers_behind(observers, &one.sends).filter(|_| is_unanimous);
    let for_observers = for_observers.map(|advice| format!("keys: {advice}"));
    if known.iter().all(|(_, keys)| settled(keys)) {
        return [format!("cluster key {}", one.sends)].into_iter().chain(for_observers).collect();
    }
    let mut lines = Vec::new();
    let mut is_one_behind = false;
    for (id, keys) in known {
        let mut line = format!("node {id}: {}", as_text(&keys.sends, keys.accepts.as_deref()));
        if let Some(wraps) = &keys.wraps {
            line.push_str(&format!(", hash key encrypted with {wraps}"));
        }
        let has_current =
            current.is_some_and(|it| *it == keys.sends || keys.accepts.as_ref() == Some(it));
        if let Some(lacks) = keys.lacks.as_ref().filter(|_| has_current) {
            // Its log ends before a rotation. Only a node that has never unwrapped the hash key needs the earlier key.
            line.push_str(&format!(
                ". It is catching up. Only if it makes no progress, give it the retired key {lacks} as the second \
                 line of its key file, until it has caught up"
            ));
            is_one_behind = true;
        } else if let Some(lacks) = &keys.lacks {
            line.push_str(&format!(
                ". It LACKS key {lacks}: add that key as the second line of its key file"
            ));
        }
        lines.push(line);
    }
    lines.push(if is_one_behind {
        "keys: wait until all members have caught up before a rotation step".to_owned()
    } else {
        for_observers.unwrap_or_else(|| format!("keys: {}", next(known, known.len() == members)))
    });
    lines
}

/// The next safe step of a key rotation.
fn next(known: &[(u8, &KeysStatus)], all: bool) -> String {
    let each = || known.iter().map(|(_, keys)| *keys);
    let sends: BTreeSet<&String> = each().map(|keys| &keys.sends).collect();
    let accepts: BTreeSet<&String> = each().filter_map(|keys| keys.accepts.as_ref()).collect();
    let wraps: BTreeSet<&String> = each().filter_map(|keys| keys.wraps.as_ref()).collect();
    let lacks = each().any(|keys| keys.lacks.is_some());
    let has_two = each().all(|keys| keys.accepts.is_some());
    let one = |set: &BTreeSet<&String>| match set.iter().collect::<Vec<_>>().as_slice() {
        [only] => Some((**only).clone()),
        _ => None,
    };
    match (one(&sends), one(&accepts)) {
        _ if !all || lacks => {
            "some members do not respond or lack a key. Fix that before the next rotation step"
                .to_owned()
        }
        (Some(sends), Some(other)) if wraps.iter().all(|wraps| **wraps == sends) => {
            if other == "none" {
                return format!(
                    "none may be dropped: all members send with {sends}, which also encrypts the hash key"
                );
            }
            if sends == "none" {
                let step =
                    if has_two { "it may be made the first" } else { "restart the others with it" };
                return format!(
                    "messages have no MAC yet. The members with a key file accept {other}: {step}"
                );
            }
            let step = if has_two {
                format!(
                    "every member accepts {other}, its second key. If that is the new key, it may be made the first"
                )
            } else {
                format!("not every member accepts {other} yet")
            };
            format!(
                "{step}. If it is the old key, it may be dropped: all members send with {sends}, which also encrypts \
                 the hash key. Switches and unlisted observers are not checked"
            )
        }
        (Some(sends), None) if accepts.len() > 1 && wraps.iter().all(|wraps| **wraps == sends) => {
            let seconds = Vec::from_iter(accepts.iter().map(|key| key.as_str())).join(", ");
            format!(
                "the members have different second keys: {seconds}. Copy one key file, with {sends} first, to every \
                 machine, and reload"
            )
        }
        (Some(sends), _) => {
            format!(
                "all members send with {sends}. Keep the other key until the leader has re-encrypted the hash key, \
                 which takes three election timeouts"
            )
        }
        (None, _) => {
            "a rotation step is in progress. Finish it on every member before the next step"
                .to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_key_is_asked_for_unless_the_leader_has_replaced_it() {
        let [old, new] = ["old", "new"].map(str::to_owned);
        let (wraps, lacks) = (Some(old.clone()), Some(old.clone()));
        let keys = KeysStatus { sends: new.clone(), accepts: None, wraps, lacks };
        let text = |current| describe(&[(3, &keys)], &Observers::default(), 1, current).join("\n");
        for needed in [text(None), text(Some(&old))] {
            assert!(needed.contains("It LACKS key old: add"), "{needed}");
        }
        let behind = text(Some(&new));
        assert!(behind.contains("It is catching up") && !behind.contains("LACKS"), "{behind}");
    }
}
