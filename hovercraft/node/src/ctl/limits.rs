//! `hovercraft-ctl limits`: shows the cluster's limits, and changes them through the log (design HC7a).

use core::net::SocketAddr;
use core::time::Duration;
use std::thread;
use std::time::Instant;

use clap::Subcommand;
use hovercraft::limits::Limits;
use hovercraft_engine::admin_client::auth::command;
use hovercraft_engine::admin_client::limits::{Values, changes, named};
use hovercraft_engine::admin_client::survey::survey;
use hovercraft_engine::admin_client::{ask_each, hex};
use serde_json::json;
use stdio::eprintln;

use super::{AdminError, Context, LATE, REFUSED, Timeouts, aligned, get, no_leader, say};

/// The default timeout of a change.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, Subcommand)]
pub(super) enum LimitsCommand {
    /// Show the limits in force next to those in cluster.ron
    Show,
    /// Apply the limits in cluster.ron to all members, without a restart
    Apply {
        #[command(flatten)]
        patience: Timeouts,
    },
}

/// An exit code with its reason.
type Failure = (u8, String);

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, what: &LimitsCommand) -> u8 {
    let done = match what {
        LimitsCommand::Show => show(cli),
        LimitsCommand::Apply { patience } => {
            apply(cli, Instant::now() + patience.or(DEFAULT_TIMEOUT))
        }
    };
    match done {
        Ok(text) => {
            say(&text);
            0
        }
        Err((code, why)) => {
            eprintln!("{why}");
            code
        }
    }
}

fn in_force_at(at: SocketAddr, timeout: Duration) -> Result<Limits, AdminError> {
    let values: Result<Values, _> = serde_json::from_slice(&get(at, "/limits", timeout)?);
    values.map(Limits::from).map_err(|_| AdminError::Strange("the limits have an unknown format"))
}

fn explain(node: u8, error: &AdminError) -> Failure {
    match error {
        AdminError::Refused { status: 404, .. } => {
            (REFUSED, format!("node {node} runs an earlier release: upgrade all members first"))
        }
        error => (REFUSED, format!("node {node}: {error}")),
    }
}

fn show(cli: &Context<'_>) -> Result<String, Failure> {
    let seen = survey(cli.group, cli.timeout);
    let (at, leader) = seen.leader().ok_or_else(|| no_leader(&seen))?;
    let in_force = in_force_at(at, cli.timeout).map_err(|error| explain(leader.node, &error))?;
    let of_file = cli.group.limits.under_rules_of(&in_force);
    if cli.json {
        return Ok(format!(
            "{}\n",
            json!({"in_force": Values::from(in_force), "file": Values::from(of_file)})
        ));
    }
    let rows = named(&in_force).into_iter().zip(named(&of_file));
    let rows = rows.map(|((name, old), (_, new))| vec![name.to_owned(), old, new]);
    let headings = ["limit", "in force", "cluster.ron"].map(str::to_owned).to_vec();
    Ok(aligned(&core::iter::once(headings).chain(rows).collect::<Vec<_>>()))
}

fn apply(cli: &Context<'_>, end: Instant) -> Result<String, Failure> {
    let mut seen = survey(cli.group, cli.timeout);
    // An election may be in progress.
    while seen.leader().is_none() && seen.is_answered() && Instant::now() < end {
        thread::sleep(PAUSE);
        seen = survey(cli.group, cli.timeout);
    }
    let (at, leader) = seen.leader().ok_or_else(|| no_leader(&seen))?;
    let before = in_force_at(at, cli.timeout).map_err(|error| explain(leader.node, &error))?;
    // An earlier release cannot catch up from a snapshot that has higher limits than its log.
    let answers = ask_each(&leader.members, |member| in_force_at(member.admin, cli.timeout));
    for (member, answer) in leader.members.iter().zip(answers) {
        match answer {
            Err(error @ AdminError::Refused { status: 404, .. }) => {
                return Err(explain(member.id, &error));
            }
            // Under lower limits, an earlier release writes snapshots that no node can read.
            Err(error) if !cli.group.limits.cover(&before) => {
                let (code, why) = explain(member.id, &error);
                return Err((code, format!("{why}. To lower a limit, every member must answer")));
            }
            _ => {}
        }
    }
    let wanted = serde_json::to_vec(&Values::from(cli.group.limits)).unwrap_or_default();
    let path = format!("/limits/apply?limits={}", hex::digits(&wanted));
    let mut leader = (at, leader.node);
    while let Err(error) = command(leader.0, cli.timeout, cli.keys.as_ref(), &path) {
        if !matches!(error, AdminError::Refused { status: 503, .. } | AdminError::Silent(_)) {
            return Err(explain(leader.1, &error));
        }
        if Instant::now() >= end {
            return Err((
                LATE,
                format!("{error}. `hovercraft-ctl limits show` shows the limits in force"),
            ));
        }
        thread::sleep(PAUSE);
        leader =
            survey(cli.group, cli.timeout).leader().map_or(leader, |(at, said)| (at, said.node));
    }
    let changes = changes(&before, &cli.group.limits);
    if cli.json {
        let changed =
            changes.iter().map(|(name, old, new)| json!({"limit": name, "from": old, "to": new}));
        return Ok(format!("{}\n", json!({"changed": changed.collect::<Vec<_>>()})));
    }
    let lines: String =
        changes.iter().map(|(name, old, new)| format!("{name}: {old} -> {new}\n")).collect();
    Ok(format!("{lines}the limits of {} are in force\n", cli.cluster.file.display()))
}
