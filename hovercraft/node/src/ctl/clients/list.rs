//! `hovercraft-ctl clients list`: the leader's list, with the last use of each key on any member.

use hovercraft_engine::admin_client::ask_all;
use hovercraft_engine::admin_client::responses::Grant;
use hovercraft_engine::admin_client::survey::survey;
use serde_json::{Value, json};
use stdio::eprintln;

use super::{Failure, in_force, record, refused, table};
use crate::ctl::{Context, aligned, no_leader};

pub(super) fn run(cli: &Context<'_>) -> Result<String, Failure> {
    let seen = survey(cli.group, cli.timeout);
    let (leader, _) = seen.leader().ok_or_else(|| no_leader(&seen))?;
    let all = in_force(cli, leader).map_err(refused)?;
    if all.is_empty() {
        return Ok(table(cli, all));
    }
    let (group, mut records, mut revoked) = (seen.group(cli.group), Vec::new(), Vec::new());
    for (member, answer) in group.members.iter().zip(ask_all(&group, |it| record(cli, it.admin))) {
        match answer {
            Ok(record) => {
                if member.admin == leader {
                    revoked
                        .extend(record.revoked.iter().map(|it| format!("{} ({})", it.who, it.key)));
                }
                records.push(record);
            }
            Err(why) => {
                eprintln!(
                    "warning: the uses of keys on node {} are unknown: {why}",
                    member.id.number()
                );
            }
        }
    }
    let recorded = records.iter().map(|it| it.recorded_seconds).min();
    let unused = |one: &Grant| {
        let states = records.iter().flat_map(|it| &it.keys);
        let states = states.filter(|it| one.key.as_ref() == Some(&it.key));
        states.filter_map(|it| it.unused_seconds).min()
    };
    if cli.json {
        let rows = all.iter().map(|one| {
            let mut row = json!(one);
            row["unused_seconds"] = json!(unused(one));
            row["recorded_seconds"] = json!(recorded);
            row
        });
        return Ok(format!("{}\n", Value::from_iter(rows)));
    }
    let mut lines = vec![["who", "key", "may", "last used"].map(str::to_owned).to_vec()];
    for one in &all {
        let used = match (unused(one), recorded.filter(|_| one.key.is_some())) {
            (Some(seconds), _) => format!("{} ago", rounded(seconds)),
            (None, Some(seconds)) => format!("not in the last {}", rounded(seconds)),
            (None, None) => "-".to_owned(),
        };
        let key = one.key.clone().unwrap_or_else(|| "-".to_owned());
        lines.push(vec![one.who.clone(), key, one.may.clone(), used]);
    }
    let mut text = aligned(&lines);
    if !revoked.is_empty() {
        text += &format!("revoked: {}\n", revoked.join(", "));
    }
    Ok(text)
}

/// Rounds down, so that a key never looks unused for longer than it was.
fn rounded(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}
