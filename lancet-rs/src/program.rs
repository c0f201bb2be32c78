//! The `lancet` program: runs what the command line asks for, and prints and writes the results.

use std::fs;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use hovercraft_config::Mode;
use stdio::{eprint, eprintln, print, println};

use crate::cli::{Arguments, Plan};
use crate::experiment::{Experiment, Outcome};
use crate::options::{self, Options, Task};
use crate::output::{csv, html, text};
use crate::progress::Progress;
use crate::report::Line;
use crate::run::{Connect, connect, with_generator};
use crate::stop::Stop;

/// The exit status if `--slo` or `--precision` was not met.
const GOAL_MISSED: u8 = 3;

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

/// The definition of the complete command line, for manual pages and shell completions.
#[must_use]
pub fn command() -> clap::Command {
    options::command()
}

/// Runs the program with the arguments of this process.
#[must_use]
pub fn main() -> ExitCode {
    stdio::run(Task::parse(std::env::args_os().collect()), 2, |task| {
        let result = match task {
            Task::Load(arguments, options) => generate(&arguments, &options),
            Task::Report(arguments) => html::write(&arguments).map(|()| 0),
        };
        ExitCode::from(result.unwrap_or_else(|error| {
            eprintln!("lancet: {error:#}");
            1
        }))
    })
}

/// Generates load, and returns the exit status.
fn generate(arguments: &Arguments, options: &Options) -> anyhow::Result<u8> {
    let plan = match Plan::new(arguments) {
        Ok(plan) => plan,
        Err(error) => {
            eprintln!("lancet: {error}");
            return Ok(2);
        }
    };
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let stop = Stop::on_signals();
    let experiment = Experiment { plan: &plan, options, command: quoted(words), stop: &stop };
    Ok(match execute(arguments, &experiment, &connect)? {
        (End::Good, true) => 0,
        (End::Good, false) => GOAL_MISSED,
        (End::BadReplies, _) => 1,
        // The shell convention: 128 plus the signal number.
        (End::Interrupted(signal), _) => signal.saturating_add(128),
    })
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
    let experiment =
        Experiment { plan, options: &Options::default(), command: quoted(words), stop };
    Ok(execute(arguments, &experiment, connect)?.0)
}

/// Returns how the experiment ended, and whether it reached its goals.
fn execute(
    arguments: &Arguments,
    experiment: &Experiment<'_>,
    connect: &Connect<'_>,
) -> anyhow::Result<(End, bool)> {
    let Experiment { plan, options, stop, .. } = *experiment;
    stdio::can_write([&arguments.json, &options.csv, &options.hdr].into_iter().flatten())?;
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
    let history = arguments.history.as_deref();
    let outcome =
        match with_generator(plan, history, progress, stop, connect, |it| experiment.run(it)) {
            Ok(outcome) => outcome,
            Err(error) => {
                let Some(signal) = stop.asked() else { return Err(error.into()) };
                eprint!("lancet: interrupted before the load began\n");
                return Ok((End::Interrupted(signal), false));
            }
        };
    let written = write_files(arguments, options, &outcome);
    match progress {
        Progress::Json => {
            println!("{}", outcome.event()?);
            eprint!("{}", text::summary(&outcome));
        }
        _ if arguments.quiet => {}
        _ => print!("{}", text::summary(&outcome)),
    }
    written?;
    let end = match (stop.asked(), &outcome.silent) {
        _ if outcome.has_bad_replies => End::BadReplies,
        (Some(signal), _) => End::Interrupted(signal),
        (None, Some(total)) => bail!("{}", why_silent(plan, total)),
        (None, None) => End::Good,
    };
    Ok((end, outcome.has_reached_goals()))
}

/// Writes every requested file, even if one of them fails. Returns the first error.
fn write_files(arguments: &Arguments, options: &Options, outcome: &Outcome) -> anyhow::Result<()> {
    let formats: [(_, &dyn Fn() -> anyhow::Result<Vec<u8>>); 3] = [
        (&arguments.json, &|| Ok((outcome.json()? + "\n").into_bytes())),
        (&options.csv, &|| csv::rows(&outcome.results.points)),
        (&options.hdr, &|| outcome.log.bytes()),
    ];
    let mut result = Ok(());
    for (file, content) in formats {
        let Some(file) = file else { continue };
        let written = content().and_then(|content| Ok(fs::write(file, content)?));
        result = result.and(written.with_context(|| file.display().to_string()));
    }
    result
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
