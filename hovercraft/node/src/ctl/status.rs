//! `hovercraft-ctl status`: a table of the members.

use core::time::Duration;
use std::io::IsTerminal as _;
use std::thread;

use hovercraft_config::Member;
use hovercraft_engine::admin_client::observers::{self, Observers};
use hovercraft_engine::admin_client::responses::{IN_USE, Noticed, PATH};
use hovercraft_engine::admin_client::survey::Surveyor;
use hovercraft_engine::admin_client::{ask_all, ask_each, ask_status, get_json, switch_failures};
use hovercraft_health::diagnosis::encryption;

use super::{AdminError, Context, NO_LEADER, REFUSED, SOME_SILENT, aligned, keys, no_leader, say};
use crate::report::NodeStatus;

/// The refresh interval of `--watch`.
const EVERY: Duration = Duration::from_secs(1);

const HEADINGS: [&str; 10] =
    ["node", "role", "term", "leader", "commit", "applied", "lag", "unordered", "queue", "address"];

/// A member and its response.
pub(super) type Row<'a> = (&'a Member, Result<NodeStatus, AdminError>);

/// Prints the status once, or with `watch` until the output is closed. Returns the exit code.
pub(super) fn run(cli: &Context<'_>, json: bool, watch: bool) -> u8 {
    let mut surveyor = Surveyor::new(cli.cluster, cli.group);
    loop {
        let seen = surveyor.survey(cli.timeout);
        let group = surveyor.group();
        let answers = ask_all(group, |member| ask_status(member, cli.timeout));
        let rows: Vec<Row<'_>> = group.members.iter().zip(answers).collect();
        let (code, note) = match (exit_code(&rows), no_leader(&seen)) {
            (NO_LEADER, (SOME_SILENT, why)) => (SOME_SILENT, why + "\n"),
            (NO_LEADER, (REFUSED, _)) => (REFUSED, String::new()),
            (code, _) => (code, String::new()),
        };
        let text = if json { json_of(&rows) } else { text_of(cli, &rows) + &note };
        if watch && !json && std::io::stdout().is_terminal() {
            // Clears the screen.
            say("\x1b[2J\x1b[H");
        }
        if !say(&text) || !watch {
            return code;
        }
        thread::sleep(EVERY);
    }
}

/// The table, the observers, and the lines about the setting `encryption` if a node encrypts.
fn text_of(cli: &Context<'_>, rows: &[Row<'_>]) -> String {
    let answered = rows.iter().filter_map(|(member, row)| Some((member.admin, row.as_ref().ok()?)));
    let noticed = ask_each(&Vec::from_iter(answered), |&(admin, status)| match status.keys {
        Some(_) => Ok((status, get_json::<Noticed>(admin, "/noticed", cli.timeout)?)),
        None => Ok((status, Noticed::default())),
    });
    let nodes = || noticed.iter().flatten().map(|(status, noticed)| (*status, noticed));
    let summary = encryption::summary(nodes().map(|(status, noticed)| (status.id, noticed)));
    let running = Vec::from_iter(rows.iter().filter(|(_, row)| row.is_ok()).map(|(it, _)| **it));
    let observers = observers::list(&running, cli.timeout);
    let is_partial = !observers.failures.is_empty();
    let partial = is_partial.then(|| "a member did not list its observers in time".to_owned());
    let lines = partial.into_iter().chain(summary).chain(encryption::not_in_effect(nodes()));
    lines.fold(table(rows, &observers), |text, line| text + &line + "\n")
}

/// A JSON array on one line, with null for a member that does not respond.
pub(super) fn json_of(rows: &[Row<'_>]) -> String {
    let said: Vec<Option<&NodeStatus>> = rows.iter().map(|(_, row)| row.as_ref().ok()).collect();
    let mut text = serde_json::to_string(&said).unwrap_or_else(|error| error.to_string());
    text.push('\n');
    text
}

/// Formats the table. `lag` is the highest commit index of any member minus this node's applied index. `queue` is the
/// node's queue depth as its leader counts it.
pub(super) fn table(rows: &[Row<'_>], observers: &Observers) -> String {
    let answered = || rows.iter().filter_map(|(_, row)| row.as_ref().ok());
    let commit = answered().map(|status| status.commit).max().unwrap_or(0);
    let leader = answered().filter(|status| status.role == "leader").max_by_key(|s| s.term);
    let mut lines = vec![HEADINGS.map(str::to_owned).to_vec()];
    let mut trouble = Vec::new();
    for (member, row) in rows {
        let id = member.id.number();
        let mut line = vec![id.to_string()];
        match row {
            Ok(status) => {
                let queues = leader.map(|leader| leader.queue.as_slice()).unwrap_or_default();
                let queue = queues.iter().find(|queue| queue.id == id);
                line.extend([
                    status.role.clone(),
                    status.term.to_string(),
                    status.leader.map_or_else(none, |leader| leader.to_string()),
                    status.commit.to_string(),
                    status.applied.to_string(),
                    commit.saturating_sub(status.applied).to_string(),
                    status.unordered.to_string(),
                    queue.map_or_else(none, |queue| queue.depth.to_string()),
                ]);
                trouble.extend(in_kernel(status).chain(paths(status)).chain(switch(status)));
                if status.leaving {
                    let after = status.leaves_after;
                    let after =
                        after.map(|id| format!(", and waits until node {id} is a voter again"));
                    let after = after.unwrap_or_default();
                    trouble.push(format!("node {id}: it is shutting down{after}"));
                }
                if !status.serving {
                    trouble.push(format!(
                        "node {id}: it has stopped after a service panic or a lost request body. \
                        See its log"
                    ));
                }
            }
            Err(error) => {
                line.push(if error.is_denial() { "refuses" } else { "no answer" }.to_owned());
                line.extend((0..7).map(|_| none()));
                trouble.push(format!("node {id}: {error}"));
            }
        }
        line.push(member.admin.to_string());
        lines.push(line);
    }
    let mut text = aligned(&lines);
    for line in keys::lines(rows, observers).into_iter().chain(trouble) {
        text.push_str(&line);
        text.push('\n');
    }
    text
}

/// Says which aggregator a leader uses, and which roles of the switch do not work.
fn switch(status: &NodeStatus) -> impl Iterator<Item = String> {
    let used = status.aggregator.map(|number| format!("uses aggregator {number}"));
    let failures = switch_failures::ALL.iter().filter(|failure| failure.is_in(status));
    let lines = used.into_iter().chain(failures.map(|failure| failure.trouble.to_owned()));
    lines.map(|line| format!("node {}: {line}", status.id))
}

/// Lists the configured kernel offloads of a node, and whether each is active.
fn in_kernel(status: &NodeStatus) -> impl Iterator<Item = String> {
    [(1, "in the kernel"), (0, "not in the kernel, its log says why")].into_iter().filter_map(
        |(value, words)| {
            let numbers = status.counters.backend.iter().filter(|(_, number)| **number == value);
            let parts: Vec<_> = numbers.filter_map(|(name, _)| name.strip_prefix(IN_USE)).collect();
            (!parts.is_empty())
                .then(|| format!("node {}: {words}: {}", status.id, parts.join(", ")))
        },
    )
}

/// Lists the members that a node with RDMA reaches by each path.
fn paths(status: &NodeStatus) -> Option<String> {
    let by = |(value, path)| {
        let counters = status.counters.backend.iter().filter(|(_, number)| **number == value);
        let mut ids: Vec<_> = counters.filter_map(|(name, _)| name.strip_prefix(PATH)).collect();
        ids.sort_by_key(|id| id.len());
        (!ids.is_empty()).then(|| format!("{path} to {}", ids.join(", ")))
    };
    let paths: Vec<_> = [(1, "RDMA"), (0, "UDP")].into_iter().filter_map(by).collect();
    (!paths.is_empty()).then(|| format!("node {}: {}", status.id, paths.join("; ")))
}

fn none() -> String {
    "-".to_owned()
}

pub(super) fn exit_code(rows: &[Row<'_>]) -> u8 {
    let answered = || rows.iter().filter_map(|(_, row)| row.as_ref().ok());
    if !answered().any(|status| matches!(status.role.as_str(), "leader" | "alone")) {
        NO_LEADER
    } else if answered().count() < rows.len() {
        SOME_SILENT
    } else {
        0
    }
}
