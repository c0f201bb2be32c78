//! The `lancet` program: runs what the command line asks for, and prints and writes the results.

use std::fs;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use hovercraft_config::{Cluster, ConfigError, Mode, cluster_file};
use stdio::{eprint, eprintln, print, println};

use crate::agent::coordinator::with_agents;
use crate::agent::listener;
use crate::cli::{Arguments, Plan, PlanError};
use crate::experiment::{Experiment, Outcome};
use crate::job::{Setup, Target};
use crate::options::{self, Options, Task};
use crate::output::{csv, html, text};
use crate::progress::Progress;
use crate::report::Line;
use crate::run::Connect;
use crate::stop::Stop;
use crate::threads::with_threads;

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
pub fn main() -> ExitCode {
    stdio::run(Task::parse(std::env::args_os().collect()), 2, |task| {
        let result = match task {
            Task::Load(arguments, options) => generate(&arguments, &options),
            Task::Agent(arguments) => listener::run(&arguments),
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
    let cluster = || Ok(Cluster::load(&cluster_file(Some(&arguments.config))?)?);
    let setup = options
        .agents
        .check(arguments)
        .and_then(|()| Setup::new(arguments, &options.traffic, cluster));
    let setup = match setup {
        Ok(setup) => setup,
        Err(error) => {
            eprintln!("lancet: {}", usage_error(&error));
            return Ok(2);
        }
    };
    let words: Vec<String> =
        std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    let (stop, command) = (Stop::on_signals(), quoted(words.iter().cloned()));
    let experiment = Experiment { setup: &setup, options, command, stop: &stop };
    Ok(
        match execute((arguments, &words), &experiment, &|it| {
            crate::run::connect_with(options.rdma.as_deref(), options.subnet, it)
        })? {
            (End::Good, true) => 0,
            (End::Good, false) => GOAL_MISSED,
            (End::BadReplies, _) => 1,
            // The shell convention: 128 plus the signal number.
            (End::Interrupted(signal), _) => signal.saturating_add(128),
        },
    )
}

/// The errors of a plan and of a configuration already include their causes.
fn usage_error(error: &anyhow::Error) -> String {
    if error.is::<PlanError>() || error.is::<ConfigError>() {
        error.to_string()
    } else {
        format!("{error:#}")
    }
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
    let (setup, options) = (&Setup::of(plan), &Options::default());
    let experiment = Experiment { setup, options, command: quoted(words), stop };
    Ok(execute((arguments, &[]), &experiment, connect)?.0)
}

/// Returns how the experiment ended, and whether it reached its goals. Agents get the command line `words`.
fn execute(
    (arguments, words): (&Arguments, &[String]),
    experiment: &Experiment<'_>,
    connect: &Connect<'_>,
) -> anyhow::Result<(End, bool)> {
    let Experiment { setup, options, stop, .. } = *experiment;
    stdio::can_write([&arguments.json, &options.csv, &options.hdr].into_iter().flatten())?;
    let progress = match (arguments.quiet, arguments.progress) {
        (true, Progress::Text) => Progress::None,
        (_, progress) => progress,
    };
    let has_extension = |plan: &Plan| plan.mode() == Mode::Unreplicated && !plan.plain;
    if setup.plan().is_some_and(has_extension) && progress == Progress::Text {
        eprint!(
            "lancet: note: without --plain, requests carry an extension that makes the reference R2P2 server abort\n"
        );
    }
    let history = arguments.history.as_deref();
    let outcome = if options.agents.list.is_empty() {
        with_threads(setup, history, progress, stop, connect, |it| experiment.run(it))
    } else {
        with_agents((setup, words), &options.agents, progress, stop, |it| experiment.run(it))
    };
    let outcome = match (outcome, stop.asked()) {
        (Ok(outcome), _) => outcome,
        (Err(error), None) => return Err(error),
        (Err(_), Some(signal)) => {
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
    if let Some(error) = outcome.failure {
        return Err(error);
    }
    let end = match (stop.asked(), &outcome.silent) {
        _ if outcome.has_bad_replies => End::BadReplies,
        (Some(signal), _) => End::Interrupted(signal),
        (None, Some(total)) => bail!("{}", why_silent(setup, total)),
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
fn why_silent(setup: &Setup, total: &Line) -> String {
    let Line { unknown, refused, unsent, .. } = total;
    let fate = format!(
        "nothing was answered: {unknown} requests timed out after {:?}, {refused} refused, {unsent} never sent",
        setup.job.timeout
    );
    let plan = match &setup.target {
        Target::Cluster(plan, _) => plan,
        Target::Tcp(servers) => return format!("{fate}. {}", servers.advice()),
    };
    let group = &plan.cluster.groups[plan.group];
    let servers: Vec<String> = group.members.iter().map(|one| one.data.to_string()).collect();
    let servers = servers.join(", ");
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

/// A command line, quoted where a shell needs it. Reports store it, and `shlex` would also quote commas and `=`.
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
