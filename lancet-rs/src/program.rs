//! From a command line to a report: what `lancet` does, for whoever makes the connections.

use std::fs;

use anyhow::{Context as _, bail};
use hovercraft_config::Mode;
use stdio::{eprint, print};

use crate::cli::{Arguments, Plan};
use crate::progress::Progress;
use crate::report::{Line, Origin, Report};
use crate::run::{Connect, print_json, run};
use crate::stop::Stop;

/// How a run ended that has a report.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum End {
    /// As it should.
    Good,
    /// Replies were not what was asked for.
    BadReplies,
    /// By this signal.
    Interrupted(u8),
}

/// Runs the plan over connections that `connect` makes, and shows its result; `words` are the command line, for the report.
///
/// # Errors
///
/// When there is no result, it cannot be written, or it is that nothing was answered.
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
            "lancet: note: without --plain, requests carry an extension at which the original R2P2 server aborts\n"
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
    let json = report.json().context("the report as JSON")?;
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

/// Nothing was answered: what became of the requests, and what to look at.
fn why_silent(plan: &Plan, total: &Line) -> String {
    let Line { unknown, refused, unsent, .. } = total;
    let group = &plan.cluster.groups[plan.group];
    let servers: Vec<String> = group.members.iter().map(|one| one.data.to_string()).collect();
    let servers = servers.join(", ");
    let fate = format!(
        "nothing was answered: {unknown} requests without an answer within {:?}, {refused} refused, {unsent} never sent",
        plan.timeout
    );
    if refused > unknown {
        return format!(
            "{fate}; the servers ({servers}) are there and refuse: is it too much for them? Lower --rate or --open"
        );
    }
    let mode = match (plan.plain, group.mode) {
        (true, Mode::Unreplicated) => "do they speak R2P2 at that port?",
        (true, _) => {
            "is the file's mode theirs? An R2P2 server that is no node of ours needs `mode: unreplicated`"
        }
        (false, Mode::Unreplicated) => {
            "are they nodes of ours? Any other R2P2 server needs --plain"
        }
        (false, _) => "does a majority of the cluster live?",
    };
    format!("{fate}; do servers run at {servers}, do packets reach them and come back, and {mode}")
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
