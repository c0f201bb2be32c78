//! `hovercraft-ctl transfer`: starts a leadership transfer, and waits for the new leader.

use core::time::Duration;
use std::net::SocketAddr;
use std::thread;
use std::time::Instant;

use hovercraft_config::KEY_VARIABLE;
use hovercraft_engine::admin_client::auth::{command, is_unauthorized};
use hovercraft_engine::admin_client::get_json;
use hovercraft_engine::admin_client::survey::{Survey, survey};
use hovercraft_health::progress::ProgressReport;
use serde_json::json;
use stdio::eprintln;

use super::{Context, REFUSED, WRONG, fail, no_leader, say};

/// The time allowed for electing the new leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

const POLL_EVERY: Duration = Duration::from_millis(50);

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, to: Option<u8>) -> u8 {
    let seen = survey(cli.group, cli.timeout);
    if let Some(to) = to.filter(|to| seen.all_nodes(cli.group).iter().all(|(id, _)| id != to)) {
        eprintln!("--to {to}: no such member. Run `hovercraft-ctl members list`");
        return WRONG;
    }
    let Some((at, leader)) = seen.leader() else { return fail(no_leader(&seen)) };
    let leader = leader.node;
    let tell = |now: u8, words: String| {
        say(&if cli.json { format!("{}\n", json!({"leader": now, "was": leader})) } else { words });
    };
    if to == Some(leader) {
        tell(leader, format!("node {leader} leads already\n"));
        return 0;
    }
    if let Some(why) = to.and_then(|to| objection(cli, &seen, at, to)) {
        return fail((REFUSED, why));
    }
    match transfer_leadership(cli, leader, at, to) {
        Ok(now) => {
            tell(now, format!("node {now} leads now; it was node {leader}\n"));
            let Some(wanted) = to.filter(|&to| to != now) else { return 0 };
            eprintln!(
                "node {wanted} did not take or keep the leadership. Run `hovercraft-ctl health`"
            );
            REFUSED
        }
        Err(why) => fail((REFUSED, why)),
    }
}

/// Why `node` cannot take over from the leader at this address. The leader would order no request until the transfer to
/// that node has timed out.
fn objection(cli: &Context<'_>, seen: &Survey, leader: SocketAddr, node: u8) -> Option<String> {
    let report_without_node = || {
        let report: ProgressReport = get_json(leader, "/progress", cli.timeout).ok()?;
        report.responsive.as_ref().is_some_and(|it| !it.contains(&node)).then_some(report)
    };
    if seen.said().all(|(_, said)| said.node != node) {
        return report_without_node().map(|_| {
            format!("node {node} does not answer, so it cannot take over. Start it, or choose another node")
        });
    }
    // A node that has just started may still be catching up.
    let end = Instant::now() + TRANSFER_TIMEOUT;
    while Instant::now() < end {
        // Without a majority, the fault may be the leader's.
        report_without_node().filter(|it| it.voters.contains(&node))?.tolerated_failures?;
        thread::sleep(POLL_EVERY);
    }
    Some(format!(
        "the leader has no recent acknowledgement from node {node}, so that node cannot take over. Run \
         `hovercraft-ctl health`, or choose another node"
    ))
}

/// Asks node `leader` to transfer its leadership. Returns the new leader.
pub(super) fn transfer_leadership(
    cli: &Context<'_>,
    leader: u8,
    at: SocketAddr,
    to: Option<u8>,
) -> Result<u8, String> {
    let path = to.map_or_else(|| "/transfer".to_owned(), |to| format!("/transfer?to={to}"));
    let answer = command(at, cli.timeout, cli.keys.as_ref(), &path);
    let remedy = match is_unauthorized(&answer) {
        true => {
            format!("Use the cluster key, or set {KEY_VARIABLE} to a client key that may operate")
        }
        false => "Run `hovercraft-ctl members list`".to_owned(),
    };
    answer.map_err(|error| format!("node {leader}: {error}. {remedy}"))?;
    let end = Instant::now() + TRANSFER_TIMEOUT;
    while Instant::now() < end {
        let seen = survey(cli.group, cli.timeout);
        match seen.leader() {
            Some((_, now)) if now.node != leader => return Ok(now.node),
            _ => thread::sleep(POLL_EVERY),
        }
    }
    let target = to.map(|to| format!(" to node {to}")).unwrap_or_default();
    Err(format!(
        "the leadership transfer from node {leader}{target} timed out. Run `hovercraft-ctl health`. If it finds \
         nothing, check that UDP passes between the followers"
    ))
}
