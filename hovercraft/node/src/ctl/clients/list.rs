//! `hovercraft-ctl clients list`: the leader's list, with the last use of each key on any member or observer.

use hovercraft_engine::admin_client::responses::KeyRecord;
use hovercraft_engine::admin_client::survey::survey;
use hovercraft_engine::admin_client::{ask_each, observers};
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
    let members = seen.group(cli.group).members;
    let mut nodes = Vec::from_iter(members.iter().map(|it| (Some(it.id.number()), it.admin)));
    nodes.extend(observers::list(&members, cli.timeout).known.iter().map(|it| (None, it.address)));
    let (mut uses, mut revoked) = (Uses::default(), Vec::new());
    for (&(id, admin), answer) in nodes.iter().zip(ask_each(&nodes, |it| record(cli, it.1))) {
        match answer {
            Ok(record) => {
                if admin == leader {
                    revoked
                        .extend(record.revoked.iter().map(|it| format!("{} ({})", it.who, it.key)));
                }
                uses.records.push(record);
            }
            Err(why) => {
                let node = id
                    .map_or_else(|| format!("the observer at {admin}"), |id| format!("node {id}"));
                eprintln!("warning: the uses of keys on {node} are unknown: {why}");
                // An observer in another site may never be reachable from here.
                uses.lacks_member |= id.is_some();
            }
        }
    }
    if cli.json {
        let rows = all.iter().map(|one| {
            let mut row = json!(one);
            let last = one.key.as_ref().and_then(|key| uses.last(key));
            row["unused_seconds"] = json!(last.map(|it| it.min(uses.recorded_seconds())));
            row["recorded_seconds"] = json!(uses.recorded_seconds());
            row
        });
        return Ok(format!("{}\n", Value::from_iter(rows)));
    }
    let mut lines = vec![["who", "key", "may", "last used"].map(str::to_owned).to_vec()];
    for one in &all {
        let [key, used] = one
            .key
            .as_ref()
            .map_or_else(|| ["-", "-"].map(str::to_owned), |key| [key.clone(), uses.text(key)]);
        lines.push(vec![one.who.clone(), key, one.may.clone(), used]);
    }
    let mut text = aligned(&lines);
    if !revoked.is_empty() {
        text += &format!("revoked: {}\n", revoked.join(", "));
    }
    Ok(text)
}

/// What the nodes have recorded since their starts.
#[derive(Default)]
struct Uses {
    records: Vec<KeyRecord>,
    lacks_member: bool,
}

impl Uses {
    /// The period for which no use is missing. A node that has restarted may have forgotten a use just before it.
    fn recorded_seconds(&self) -> u64 {
        let shortest = self.records.iter().map(|it| it.recorded_seconds).min();
        shortest.filter(|_| !self.lacks_member).unwrap_or(0)
    }

    /// The age of the last recorded use.
    fn last(&self, key: &str) -> Option<u64> {
        let states = self.records.iter().flat_map(|it| &it.keys).filter(|it| it.key == key);
        states.filter_map(|it| it.unused_seconds).min()
    }

    fn text(&self, key: &str) -> String {
        let recorded = self.recorded_seconds();
        match self.last(key) {
            Some(seconds) if seconds <= recorded => format!("{} ago", rounded(seconds)),
            Some(seconds) if self.lacks_member => format!("{} ago or later", rounded(seconds)),
            None if self.lacks_member => "unknown".to_owned(),
            _ => format!("not in the last {}", rounded(recorded)),
        }
    }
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
