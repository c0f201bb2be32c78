//! Runs a plan and prints its report. The caller supplies the connections.

use std::fs;

use anyhow::{Context as _, bail};
use hovercraft_config::Mode;
use stdio::{eprint, print};

use crate::cli::{Arguments, Plan};
use crate::progress::Progress;
use crate::report::{Line, Origin, Report};
use crate::run::{Connect, print_json, run};
use crate::stop::Stop;

/// The outcome of a run that produced a report.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum End {
    /// The run succeeded.
    Good,
    /// Some replies did not match their requests.
    BadReplies,
    /// The run was interrupted by this signal.
    Interrupted(u8),
}

/// Runs the plan over the connections that `connect` creates, and prints the result. `words` is the command line, which
/// the report records.
///
/// # Errors
///
/// The run produced no result, the result cannot be written, or no request was answered.
pub fn load(
    arguments: &Arguments,
    plan: &Plan,
    words: impl Iterator<Item = String>,
    stop: &Stop,
    connect: &Connect<'_>,
) -> anyhow::Result<End> {
    stdio::can_write(&arguments.json)?;
    let progress = match (arguments.quiet, arguments.progress) {
        (true, Progress::Text) => Progress::None,
        (_, progress) => progress,
    };
    let is_unreplicated = plan.cluster.groups[plan.group].mode == Mode::Unreplicated;
    if is_unreplicated && !plan.plain && progress == Progress::Text {
        eprint!(
            "lancet: note: without --plain, requests carry an extension that makes the reference R2P2 server abort\n"
        );
    }
    let measures = match run(plan, arguments.history.as_deref(), progress, stop, connect) {
        Ok(measures) => measures,
        Err(error) => {
            let Some(signal) = stop.asked() else { return Err(error.into()) };
            eprint!("lancet: interrupted before the load began\n");
            return Ok(End::Interrupted(signal));
        }
    };
    let has_writes = plan.workload.has_writes();
    let origin = Origin {
        has_writes,
        open: plan.pace.open(),
        plain_rps_max: plan.plain_rps_max(),
        seed: plan.seed,
        command: quoted(words),
    };
    let report = Report::new(&plan.phases, &measures, origin);
    let json = report.json().context("cannot serialize the report as JSON")?;
    let written = arguments.json.as_ref().map_or(Ok(()), |file| {
        fs::write(file, json + "\n").with_context(|| file.display().to_string())
    });
    match progress {
        Progress::Json => {
            print_json(&report.event());
            eprint!("{}", report.table());
        }
        _ if arguments.quiet => {}
        _ => print!("{}", report.table()),
    }
    written?;
    Ok(match stop.asked() {
        _ if report.total.bad_replies > 0 => End::BadReplies,
        Some(signal) => End::Interrupted(signal),
        None if report.operations > 0 && report.total.answered == 0 => {
            bail!("{}", why_silent(plan, &report.total))
        }
        None => End::Good,
    })
}

/// The error message for a run without replies: what happened to the requests, and what to check.
fn why_silent(plan: &Plan, total: &Line) -> String {
    let Line { unknown, refused, unsent, .. } = total;
    let group = &plan.cluster.groups[plan.group];
    let servers: Vec<String> = group.members.iter().map(|one| one.data.to_string()).collect();
    let servers = servers.join(", ");
    let fate = format!(
        "nothing was answered: {unknown} requests timed out after {:?}, {refused} refused, {unsent} never sent",
        plan.timeout
    );
    if refused > unknown {
        return format!(
            "{fate}. The servers ({servers}) are reachable but refuse requests, and may be overloaded. Lower \
             --rate or --open"
        );
    }
    let mode = match (plan.plain, group.mode) {
        (true, Mode::Unreplicated) => "they serve R2P2 on that port",
        (true, _) => {
            "they use the configured mode. An R2P2 server that is not a HovercRaft node needs `mode: unreplicated`"
        }
        (false, Mode::Unreplicated) => {
            "they are HovercRaft nodes. Any other R2P2 server needs --plain"
        }
        (false, _) => "a majority of the nodes is running",
    };
    format!(
        "{fate}. Check that servers run at {servers}, that packets pass in both directions, and that {mode}"
    )
}

/// A command line, quoted where a shell needs it.
fn quoted(words: impl Iterator<Item = String>) -> String {
    let quoted = |word: String| {
        let plain = |sign: char| sign.is_ascii_alphanumeric() || "-_./=:,+".contains(sign);
        if !word.is_empty() && word.chars().all(plain) {
            word
        } else {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
    };
    words.map(quoted).collect::<Vec<_>>().join(" ")
}
