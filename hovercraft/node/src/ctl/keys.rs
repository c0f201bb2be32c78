//! `hovercraft-ctl reload`, and what `status` says of cluster keys: who is at which step of a change, and which is safe next.

use std::collections::BTreeSet;

use hovercraft_config::Group;
use serde_json::{Value, json};
use stdio::eprintln;

use super::status::Row;
use super::{AdminError, Context, REFUSED, SOME_SILENT, WRONG, say};
use crate::admin_client::auth::command;
use crate::report::{KeysReloaded, KeysStatus};

/// Has every member, or one, read its key file again; returns the exit code.
pub(super) fn reload(cli: &Context<'_>, group: &Group, node: Option<u8>) -> u8 {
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
            let strange = |_| AdminError::Strange("an answer of another version");
            serde_json::from_slice::<KeysReloaded>(&body).map_err(strange)
        });
        match read {
            Ok(KeysReloaded { sends, accepts }) if cli.json => {
                rows.push(json!({"node": id, "sends": sends, "accepts": accepts}));
            }
            Ok(KeysReloaded { sends, accepts }) => {
                say(&format!("node {id}: {}\n", in_words(&sends, accepts.as_deref())));
            }
            Err(error) => {
                refused |= matches!(error, AdminError::Refused { .. });
                silent |= !matches!(error, AdminError::Refused { .. });
                eprintln!("node {id}: {error}");
            }
        }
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

fn in_words(sends: &str, accepts: Option<&str>) -> String {
    match accepts {
        Some(second) => format!("sends under key {sends}, accepts {second} as well"),
        None => format!("sends under key {sends}, accepts no other"),
    }
}

/// One line when all is as it should be; else one for each member and what may be done next. None without keys.
pub(super) fn lines(rows: &[Row<'_>]) -> Vec<String> {
    let known = rows.iter().filter_map(|(member, row)| {
        let keys = row.as_ref().ok()?.keys.as_ref()?;
        Some((member.id.number(), keys))
    });
    let known: Vec<(u8, &KeysStatus)> = known.collect();
    let Some((_, one)) = known.first() else { return Vec::new() };
    let settled = |keys: &KeysStatus| {
        keys.sends == one.sends
            && keys.accepts.is_none()
            && keys.lacks.is_none()
            && keys.wraps.as_ref().is_none_or(|wraps| *wraps == one.sends)
    };
    if known.iter().all(|(_, keys)| settled(keys)) {
        return vec![format!("cluster key {}", one.sends)];
    }
    let mut lines = Vec::new();
    for (id, keys) in &known {
        let mut line = format!("node {id}: {}", in_words(&keys.sends, keys.accepts.as_deref()));
        if let Some(wraps) = &keys.wraps {
            line.push_str(&format!("; hash key under {wraps}"));
        }
        if let Some(lacks) = &keys.lacks {
            line.push_str(&format!("; LACKS key {lacks}: put it in its file as the second"));
        }
        lines.push(line);
    }
    lines.push(format!("keys: {}", next(&known, known.len() == rows.len())));
    lines
}

/// Which step of a change is safe now.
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
            "some members do not answer or lack a key: begin no step before they are whole"
                .to_owned()
        }
        (Some(sends), Some(other)) if wraps.iter().all(|wraps| **wraps == sends) => {
            let step = if has_two {
                format!("every member accepts {other}: it may be made the first")
            } else {
                format!("not every member accepts {other} yet")
            };
            format!(
                "{step}; and if it is the old one it may be dropped: all send under {sends}, the hash key too is under it"
            )
        }
        (Some(sends), _) => {
            format!(
                "all send under {sends}; drop no other before the leader has put the hash key under it, about a second"
            )
        }
        (None, _) => "a step is under way: end it on every member before the next".to_owned(),
    }
}
