//! `hovercraft-ctl server abort`, and the slow entry in `server status` (design HC29).

use core::net::SocketAddr;
use core::time::Duration;
use std::thread;
use std::time::Instant;

use hovercraft_engine::admin_client::auth::command;
use hovercraft_engine::admin_client::get_json;
use hovercraft_engine::admin_client::responses::{Noticed, SlowEntry};
use hovercraft_engine::admin_client::survey::survey;
use serde_json::json;
use server_service::wire::Phase;

use super::Target;
use crate::ctl::service::Failure;
use crate::ctl::{AdminError, Context, LATE, REFUSED, get, no_leader, say};
use crate::report::NodeStatus;

pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(50);

/// How long the command looks for a slow entry. A node reports one only after a delay.
const SEARCH: Duration = Duration::from_millis(500);

/// A node that has been busy for this long is not asked for its status.
const BUSY_AFTER_MS: u64 = 1_000;

pub(super) const LOSS: &str = "an abort closes all connections, and discards the data that the server has only in \
                               memory. No backup can be saved while the server is busy";

const NOTHING: &str = "nothing was aborted, because the leader's server is not busy with a slow entry. If clients are \
                       waiting, run `hovercraft-ctl health`";

const UNREPORTED: &str = "nothing was aborted. The leader has not applied its log, but reports no slow entry of the \
                          server. Run `hovercraft-ctl health`";

const STILL_BUSY: &str = ". If the server stays busy, it takes input between its entries. Cancel the request through \
                          the server, or with `hovercraft-ctl server signal`";

fn slow_entry(admin: SocketAddr, timeout: Duration) -> Result<Option<SlowEntry>, AdminError> {
    let noticed = serde_json::from_slice::<Noticed>(&get(admin, "/noticed", timeout)?);
    Ok(noticed.map_err(|_| AdminError::Strange("the report has an unknown format"))?.slow_entry)
}

/// Why a member cannot report its status, if a slow entry is the reason.
pub(super) fn busy(admin: SocketAddr, timeout: Duration) -> Option<String> {
    let slow = slow_entry(admin, timeout).ok()?.filter(|it| it.elapsed_ms >= BUSY_AFTER_MS)?;
    let [seconds, cpu_seconds] = [slow.elapsed_ms, slow.cpu_ms].map(|ms| ms / 1_000);
    let (index, advice) = (slow.index, slow.advice());
    Some(format!(
        "busy with entry {index} for {seconds} s, with {cpu_seconds} s of CPU time. {advice}"
    ))
}

/// Whether this reason is one of [`busy`].
pub(super) fn is_busy(why: &str) -> bool {
    why.starts_with("busy ")
}

pub(super) fn run(
    cli: &Context<'_>,
    target: &Target,
    force: bool,
    timeout: Duration,
) -> Result<u8, Failure> {
    let end = Instant::now() + timeout;
    let index = decide(cli, force, end)?;
    let late = |why: &dyn core::fmt::Display| {
        (LATE, format!("entry {index} was aborted, but {why}. See `hovercraft-ctl server status`"))
    };
    let mut control = target.control(cli.timeout).map_err(|why| late(&why))?;
    loop {
        let why = match control.status() {
            Ok(status) if status.phase == Phase::Listening => break,
            Ok(status) => format!("the server is still {}", status.phase),
            Err(error) => format!("the server's status is unknown: {error}"),
        };
        if Instant::now() >= end {
            return Err(late(&why));
        }
        thread::sleep(PAUSE);
    }
    say(&match cli.json {
        true => format!("{}\n", json!({"aborted": index})),
        false => format!(
            "entry {index} was aborted. The server was restarted on its files, and listens\n"
        ),
    });
    Ok(0)
}

/// Has the entry aborted that the leader is busy with now, under whichever leader. Returns its index.
fn decide(cli: &Context<'_>, force: bool, end: Instant) -> Result<u64, Failure> {
    let flag = if force { "&force" } else { "" };
    let (mut chosen, search_end) = (None, Instant::now() + SEARCH);
    // A node does not report a slow entry while it copies a large host file for it. So the search also lasts until the
    // leader has applied the log as it was at first.
    let mut first_end = None;
    let mut has_caught_up = |at| {
        let status = get_json::<NodeStatus>(at, "/status", cli.timeout);
        status.is_ok_and(|it| it.applied >= *first_end.get_or_insert(it.last))
    };
    loop {
        let seen = survey(cli.group, cli.timeout);
        let mut failure = no_leader(&seen);
        if let Some((at, leader)) = seen.leader() {
            let mut attempt = || {
                if chosen.is_none() {
                    chosen = slow_entry(at, cli.timeout)?.map(|it| it.index);
                }
                let path = |index| format!("/service/abort?index={index}{flag}");
                chosen
                    .map(|it| command(at, cli.timeout, cli.keys.as_ref(), &path(it)).map(|_| it))
                    .transpose()
            };
            failure = match (attempt(), chosen) {
                (Ok(Some(index)), _) => return Ok(index),
                (Ok(None), _) if !has_caught_up(at) => (REFUSED, UNREPORTED.to_owned()),
                (Ok(None), _) if Instant::now() >= search_end => {
                    return Err((REFUSED, NOTHING.to_owned()));
                }
                (Ok(None), _) => (REFUSED, NOTHING.to_owned()),
                (Err(AdminError::Refused { status: 409, text, .. }), Some(index)) => {
                    let advice = if text == "it has ended" { STILL_BUSY } else { "" };
                    let why = format!("entry {index} was not aborted, because {text}{advice}");
                    return Err((REFUSED, why));
                }
                (
                    Err(error @ (AdminError::Refused { status: 503, .. } | AdminError::Silent(_))),
                    _,
                ) => {
                    let advice =
                        "The abort may still take effect. See `hovercraft-ctl server status`";
                    (LATE, format!("node {}: {error}. {advice}", leader.node))
                }
                (Err(error), _) => return Err((REFUSED, format!("node {}: {error}", leader.node))),
            };
        }
        if Instant::now() >= end || !seen.is_answered() {
            return Err(failure);
        }
        thread::sleep(PAUSE);
    }
}
