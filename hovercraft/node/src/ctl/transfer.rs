//! `hovercraft-ctl transfer`: starts a leadership transfer, and waits for the new leader.

use core::time::Duration;
use std::net::SocketAddr;
use std::thread;
use std::time::Instant;

use hovercraft_config::KEY_VARIABLE;
use hovercraft_engine::admin_client::auth::{command, is_unauthorized};
use hovercraft_engine::admin_client::survey::survey;
use serde_json::json;
use stdio::eprintln;

use super::{Context, REFUSED, WRONG, fail, no_leader, say};

/// The time allowed for electing the new leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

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
            _ => thread::sleep(Duration::from_millis(50)),
        }
    }
    Err(format!(
        "the leadership transfer from node {leader} timed out. Run `hovercraft-ctl health`. If it finds nothing, \
         check that UDP passes between the followers"
    ))
}
