//! `hovercraft-ctl drain`: prepares a node to be stopped for maintenance.

use std::thread;

use clap::Args;
use hovercraft_engine::admin_client::health::{Health, Verdict, majority};
use hovercraft_engine::admin_client::names;
use hovercraft_engine::admin_client::progress::ProbeError;
use hovercraft_engine::admin_client::survey::survey;
use hovercraft_engine::report::Members;
use serde_json::json;
use stdio::eprintln;

use super::health::check;
use super::transfer::transfer_leadership;
use super::{Context, NO_LEADER, REFUSED, WRONG, no_leader, say};

/// Arguments of `drain`.
#[derive(Args, Clone, Debug)]
pub(super) struct DrainArgs {
    /// The member to be stopped
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=15))]
    node: u8,
    /// Print one JSON object: drained, leader, said
    #[arg(long)]
    json: bool,
}

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, args: &DrainArgs) -> u8 {
    let mut leader = None;
    let (code, text) =
        drain(cli, args.node, &mut leader).map_or_else(|failure| failure, |text| (0, text));
    if args.json {
        say(&format!("{}\n", json!({"drained": code == 0, "leader": leader, "said": text})));
    } else if code == 0 {
        say(&format!("{text}\n"));
    } else {
        eprintln!("{text}");
    }
    code
}

/// Returns the approval, or else the exit code and the reason. Sets `leader` to the last one that was seen.
fn drain(cli: &Context<'_>, node: u8, leader: &mut Option<u8>) -> Result<String, (u8, String)> {
    let (mut transfer, mut has_waited) = (None, false);
    loop {
        let mut seen = survey(cli.group, cli.timeout);
        if seen.said().any(|(_, said)| said.role == "alone") {
            let text = "in mode unreplicated no other node has the state, so a stop ends the service. Stop the node \
                without `drain` if you accept that";
            return Err((REFUSED, text.to_owned()));
        }
        let known = seen.leader().ok_or_else(|| no_leader(&seen))?.1.clone();
        *leader = Some(known.node);
        let Some(member) = known.lives(node).next() else {
            let text = format!("--node {node}: no such member. Run `hovercraft-ctl members list`");
            return Err((WRONG, text));
        };
        let health = check(cli, &mut seen);
        let is_unmeasured = matches!(health.probe, Some(Err(ProbeError::EarlierRelease)));
        if is_unmeasured && transfer.is_some() && !core::mem::replace(&mut has_waited, true) {
            // A voter that the successor does not reach reports that only after its election timeout.
            thread::sleep(2 * cli.group.timing.election_max);
            continue;
        }
        // A leader with a hung disk is deposed during the probe.
        let now = *leader.insert(health.leader.unwrap_or(known.node));
        let has_moved = now != node && (known.node == node || transfer.is_some());
        let moved = if has_moved { format!("node {now} leads now, ") } else { String::new() };
        let caveat = can_spare(health, &known, node).map_err(|trouble| {
            let remedy =
                "First bring other members back (`hovercraft-ctl health`), or add and promote one";
            (REFUSED, format!("{moved}{trouble}. Keep node {node} running. {remedy}"))
        })?;
        if now != node {
            return Ok(format!(
                "{moved}node {node} is not the leader, and a majority of the voters is available without it: it may be \
                 stopped now{caveat}"
            ));
        }
        // Only the successor can measure the paths that are needed after the stop. A failed transfer does not matter if
        // the node has lost its leadership anyway.
        transfer = match transfer {
            None => Some(transfer_leadership(cli, node, member.admin, None)),
            Some(Err(why)) => return Err((REFUSED, why)),
            Some(Ok(_)) => {
                let text = format!("node {node} is the leader again. Run `hovercraft-ctl health`");
                return Err((NO_LEADER, text));
            }
        };
    }
}

/// Checks that a majority without `node` serves, and has just stored a probe. Returns a caveat, which may be empty.
fn can_spare(health: Health, known: &Members, node: u8) -> Result<&'static str, String> {
    majority(known, &health.members, Some(node)).map_err(|trouble| {
        let unchecked = health.members.iter().filter(|it| it.id != node && it.counts_without_report());
        let unchecked = Vec::from_iter(unchecked.map(|it| it.id));
        if unchecked.is_empty() {
            return trouble;
        }
        format!(
            "{trouble}. The leader counts {}, but the admin port there does not respond, so the service cannot be \
             checked. Allow TCP from this host to that port",
            names(&unchecked)
        )
    })?;
    let report = match health.probe.unwrap_or(Err(ProbeError::NoLeader)) {
        Ok(report) => report,
        Err(ProbeError::EarlierRelease) => {
            let mut others = health.members;
            others.retain(|member| member.findings.iter().all(|it| it.check != "leader"));
            majority(known, &others, Some(node)).map_err(|trouble| {
                format!("{trouble}. A voter that knows no leader does not count")
            })?;
            return Ok(
                ". The leader runs an earlier release, so this rests on the members' own reports",
            );
        }
        Err(error) => return Err(error.to_string()),
    };
    if !report.voters.contains(&node) {
        return Ok("");
    }
    // A voter whose service has stopped may still acknowledge entries.
    let mut others = health.members;
    others.retain(|member| report.counts(member.id));
    if report.dispensable.contains(&node) && majority(known, &others, Some(node)).is_ok() {
        keeps_disk_space(known, others, node)?;
        let no_probe = ". A disk is full, so no probe was sent, and this rests on earlier entries";
        return Ok(if report.is_disk_full { no_probe } else { "" });
    }
    let missing = Vec::from_iter(report.voters.iter().copied().filter(|&id| !report.counts(id)));
    if missing.is_empty() {
        return Err(format!(
            "no majority serves without node {node}: the service of another voter hangs or lags"
        ));
    }
    Err(format!(
        "no majority counts without node {node}: the leader has no recent, durable acknowledgement from {}. Its \
         packets may be lost, or its disk may hang or be full",
        names(&missing)
    ))
}

/// Checks that the stop of `node` does not make the majority depend on a disk that is about to be full.
fn keeps_disk_space(known: &Members, counted: Vec<Verdict>, node: u8) -> Result<(), String> {
    let (short, others): (Vec<_>, Vec<_>) =
        counted.into_iter().partition(Verdict::lacks_disk_space);
    // If the majority already depends on such a disk, the operator may be stopping nodes to enlarge them.
    if majority(known, &others, None).is_err() || majority(known, &others, Some(node)).is_ok() {
        return Ok(());
    }
    let short = Vec::from_iter(short.iter().map(|member| member.id));
    Err(format!(
        "no majority has disk space without node {node}: the next snapshot does not fit on {}. Free some space there",
        names(&short)
    ))
}
