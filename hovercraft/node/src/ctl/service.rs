//! `hovercraft-ctl settings`, and the part of `upgrade` that raises a state machine's version (design HC23).

use core::net::SocketAddr;
use core::time::Duration;
use std::thread;
use std::time::Instant;

use clap::Subcommand;
use hovercraft_engine::admin_client::auth::command;
use hovercraft_engine::admin_client::responses::MachineReport;
use hovercraft_engine::admin_client::survey::survey;
use hovercraft_engine::admin_client::{ask_each, hex};
use serde_json::json;
use stdio::eprintln;

use super::{AdminError, Context, LATE, REFUSED, Timeouts, WRONG, get, no_leader, say};
use crate::report::Members;

/// The default timeout of a change.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, Subcommand)]
pub(super) enum SettingsCommand {
    /// Show the version and the settings in force, and the settings in cluster.ron
    Show,
    /// Apply the settings in cluster.ron to all members at one log index, without a restart
    Apply {
        #[command(flatten)]
        patience: Timeouts,
        /// Do not try the settings on a copy of the leader's state first
        #[arg(long)]
        skip_trial: bool,
    },
}

/// An exit code with its reason.
pub(super) type Failure = (u8, String);

/// Returns the exit code.
pub(super) fn run(cli: &Context<'_>, what: &SettingsCommand) -> u8 {
    let done = match what {
        SettingsCommand::Show => show(cli),
        SettingsCommand::Apply { patience, skip_trial } => {
            apply(cli, patience.or(DEFAULT_TIMEOUT), *skip_trial)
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

fn of_file(cli: &Context<'_>) -> Result<String, Failure> {
    cli.group.load_settings().map(Option::unwrap_or_default).map_err(|why| (WRONG, why))
}

/// A node's report. `None` if its service is no state machine.
fn report_at(at: SocketAddr, timeout: Duration) -> Result<Option<MachineReport>, AdminError> {
    match get(at, "/service", timeout) {
        Err(AdminError::Refused { status: 404, .. }) => Ok(None),
        answer => decode(&answer?),
    }
}

fn decode<T: serde::de::DeserializeOwned>(answer: &[u8]) -> Result<T, AdminError> {
    serde_json::from_slice(answer)
        .map_err(|_| AdminError::Strange("the report has an unknown format"))
}

fn show(cli: &Context<'_>) -> Result<String, Failure> {
    let seen = survey(cli.group, cli.timeout);
    let (at, leader) = seen.leader().ok_or_else(|| no_leader(&seen))?;
    let report = report_at(at, cli.timeout);
    let report = report.map_err(|error| (REFUSED, format!("node {}: {error}", leader.node)))?;
    let MachineReport { version, settings, .. } = report
        .ok_or_else(|| (REFUSED, format!("the service {} has no settings", cli.group.service)))?;
    let file = of_file(cli)?;
    Ok(match cli.json {
        true => format!("{}\n", json!({"version": version, "in_force": settings, "file": file})),
        false => {
            format!("version:     {version}\nin force:    {settings:?}\ncluster.ron: {file:?}\n")
        }
    })
}

fn apply(cli: &Context<'_>, timeout: Duration, skips_trial: bool) -> Result<String, Failure> {
    let end = Instant::now() + timeout;
    if !skips_trial {
        check(cli, 0, true, Some(Trial { end, option: "--timeout" }))?;
    }
    let MachineReport { version, settings, .. } = configure(cli, 0, true, end)?;
    Ok(match cli.json {
        true => format!("{}\n", json!({"version": version, "in_force": settings})),
        false => format!("the settings of {} are in force\n", cli.cluster.file.display()),
    })
}

/// Checks that all members support the highest version that any of them does, and changes nothing. Returns the version
/// in force and that one, or `None` if no member runs a state machine.
pub(super) fn plan_upgrade(
    cli: &Context<'_>,
    leader: &Members,
    with_settings: bool,
) -> Result<Option<(u16, u16)>, Failure> {
    let answers = ask_each(&leader.members, |member| report_at(member.admin, cli.timeout));
    let reports = || answers.iter().flatten().flatten();
    let Some(highest) = reports().map(|report| report.supports.1).max() else {
        let reason = format!("--with-settings: the service {} has no settings", cli.group.service);
        return if with_settings { Err((REFUSED, reason)) } else { Ok(None) };
    };
    let before = reports().map(|report| report.version).max().unwrap_or_default();
    for (member, answer) in leader.members.iter().zip(&answers).filter(|_| before < highest) {
        let trouble = match answer {
            Ok(Some(report)) if report.supports.1 == highest => continue,
            Ok(_) => format!(
                "its program does not support version {highest} of the service. Install the new program on it"
            ),
            Err(error) => format!(
                "{error}. Every member must confirm that it supports version {highest} of the service"
            ),
        };
        return Err((REFUSED, format!("node {}: {trouble}", member.id)));
    }
    Ok(Some((before, highest)))
}

/// The time limit of a trial on a copy of the leader's state.
#[derive(Clone, Copy)]
pub(super) struct Trial {
    pub(super) end: Instant,
    /// The option that sets it.
    pub(super) option: &'static str,
}

/// Asks the leader whether this version accepts its settings, and whether the change passes a trial. It changes nothing.
pub(super) fn check(
    cli: &Context<'_>,
    version: u16,
    with_settings: bool,
    trial: Option<Trial>,
) -> Result<(), Failure> {
    let path = format!("/service/check?{}", query(cli, version, with_settings)?);
    let ask = |at, timeout, path: &str| match command(at, timeout, cli.keys.as_ref(), path) {
        // Release 0.2.0 checks settings only when it applies them.
        Err(AdminError::Refused { status: 404, .. }) => Ok(Vec::new()),
        answer => answer,
    };
    let Some(Trial { end, option }) = trial else {
        let end = Instant::now() + DEFAULT_TIMEOUT;
        return ask_leader(cli, with_settings, end, "Try again", &|at| ask(at, cli.timeout, &path))
            .map(drop);
    };
    let advice =
        format!("The trial of the change has not finished. Raise {option}, or add --skip-trial");
    let answer = ask_leader(cli, with_settings, end, &advice, &|at| {
        ask(
            at,
            end.saturating_duration_since(Instant::now()).max(cli.timeout),
            &format!("{path}&trial"),
        )
    })?;
    let answer = String::from_utf8_lossy(answer.trim_ascii());
    if let Some(why) = answer.strip_prefix("skipped: ") {
        eprintln!("warning: the leader does not try the change first, because {why}");
    } else if answer != "passed" {
        eprintln!(
            "warning: the leader runs an earlier release, which neither tries a change nor reports its panic"
        );
    }
    Ok(())
}

fn rejection(why: &str, with_settings: bool) -> Failure {
    let advice = ". Write the new settings into cluster.ron, and add --with-settings";
    (REFUSED, format!("{why}{}", if with_settings { "" } else { advice }))
}

fn query(cli: &Context<'_>, version: u16, with_settings: bool) -> Result<String, Failure> {
    let settings = with_settings.then(|| of_file(cli)).transpose()?;
    // The settings of `redis` name its server, and cluster.ron does not have them.
    Ok(match settings.filter(|text| cli.group.service != "redis" || !text.trim().is_empty()) {
        Some(text) => format!("version={version}&settings={}", hex::digits(text.as_bytes())),
        None => format!("version={version}"),
    })
}

/// Raises the version as [`plan_upgrade`] has planned. Returns the versions before and after.
pub(super) fn upgrade(
    cli: &Context<'_>,
    (before, highest): (u16, u16),
    with_settings: bool,
) -> Result<(u16, u16), Failure> {
    if before == highest && !with_settings {
        return Ok((before, before));
    }
    configure(cli, highest, with_settings, Instant::now() + DEFAULT_TIMEOUT)
        .map(|after| (before, after.version))
}

/// Sends a change to the leader until it is in force. Any trial was a part of [`check`].
fn configure(
    cli: &Context<'_>,
    version: u16,
    with_settings: bool,
    end: Instant,
) -> Result<MachineReport, Failure> {
    let path = format!("/service/apply?{}&skip-trial", query(cli, version, with_settings)?);
    let advice = "`hovercraft-ctl settings show` shows what is in force";
    let ask = |at| command(at, cli.timeout, cli.keys.as_ref(), &path);
    decode(&ask_leader(cli, with_settings, end, advice, &ask)?)
        .map_err(|error| (REFUSED, format!("the leader: {error}")))
}

/// Repeats a request to the leader until it gets a final response. `advice` is for a timeout.
pub(super) fn ask_leader(
    cli: &Context<'_>,
    with_settings: bool,
    end: Instant,
    advice: &str,
    ask: &dyn Fn(SocketAddr) -> Result<Vec<u8>, AdminError>,
) -> Result<Vec<u8>, Failure> {
    let mut is_outcome_unknown = false;
    loop {
        let seen = survey(cli.group, cli.timeout);
        let mut failure = no_leader(&seen);
        if is_outcome_unknown {
            failure.1 = format!("{}. {advice}", failure.1);
        }
        if let Some((at, leader)) = seen.leader() {
            let error = match ask(at) {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let why = match &error {
                AdminError::Refused { text, .. } => format!("node {}: {text}", leader.node),
                _ => format!("node {}: {error}", leader.node),
            };
            failure = match error {
                AdminError::Refused { status: 503, .. } | AdminError::Silent(_) => {
                    is_outcome_unknown = true;
                    (LATE, format!("{why}. {advice}"))
                }
                AdminError::Refused { status: 404, .. } => {
                    return Err((REFUSED, format!("node {} runs an earlier release", leader.node)));
                }
                AdminError::Refused { status: 400, .. } => {
                    return Err(rejection(&why, with_settings));
                }
                _ => return Err((REFUSED, why)),
            };
        }
        if Instant::now() >= end || !seen.is_answered() {
            return Err(failure);
        }
        thread::sleep(PAUSE);
    }
}
