//! `hovercraft-lab run --load PROGRAM`: injects faults while a user's own program applies the load.
//!
//! The lab does not know the service's requests, so it cannot check a history. The program checks its replies, and the
//! lab checks the nodes.
//!
//! Invariants:
//! 1. Each check is reported as passed, failed or not checked. A check that could not be completed has failed.
//! 2. A run passes only if the program was running at every step, so a program that exits at once proves nothing.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser};
use hovercraft_config::Mode;
use serde::{Deserialize, Serialize};
use stdio::println;

use super::{Plan, Progress, with_lab};
use crate::cluster::{Lab, View};
use crate::network::Nics;
use crate::process::{Owned, spawn, wait_for_exit};
use crate::redis::Pressure;
use crate::report::Taken;
use crate::slowdown::stretched;
use crate::wait;
use crate::wire::Wire;

/// How long the program may outlast the load's duration, to finish its requests and its checks.
const GRACE: Duration = Duration::from_secs(60);

/// How long the nodes may take to report their states at one log index.
const COMPARING: Duration = Duration::from_secs(20);

/// The options of `run` that the frozen [`crate::cli::Run`] has no field for.
#[derive(Args, Clone, Debug, Default)]
#[group(skip)]
#[non_exhaustive]
pub struct Options {
    /// Your own load program, for a service of --node-program.
    ///
    /// It runs in the clients' network. HOVERCRAFT_CONFIG holds the path of the cluster file, HOVERCRAFT_LOAD_SECONDS
    /// the duration, and HOVERCRAFT_LOAD_RATE the rate. It must check its replies, and exit with 0 if they were right.
    /// The lab compares the nodes' states afterwards, and checks no history.
    #[arg(long, value_name = "PROGRAM", conflicts_with_all = ["load_program", "headline"])]
    pub load: Option<PathBuf>,
    /// Arguments for the program of --load.
    #[arg(last = true, value_name = "ARGUMENTS")]
    pub load_arguments: Vec<OsString>,
}

impl Options {
    /// The scenario file. Without `--load`, it may follow `--` like any positional argument.
    ///
    /// # Errors
    ///
    /// If there are arguments for a load program, but no such program.
    pub fn scenario<'a>(&'a self, given: Option<&'a Path>) -> anyhow::Result<Option<&'a Path>> {
        match (&self.load, given, &self.load_arguments[..]) {
            (Some(_), ..) | (_, _, []) => Ok(given),
            (None, None, [file]) => Ok(Some(Path::new(file))),
            _ => bail!("the arguments after `--` are for a load program. Add --load PROGRAM"),
        }
    }
}

/// The command line `P`, whose command `run` also has [`Options`].
#[derive(Debug)]
#[non_exhaustive]
pub struct WithLoad<P> {
    /// The other arguments.
    pub arguments: P,
    /// The added options.
    pub load: Options,
    /// `chaos --maxmemory`.
    pub maxmemory: Option<Pressure>,
    /// `up --settings`.
    pub settings: Option<String>,
}

impl<P: Parser> Parser for WithLoad<P> {}

impl<P: Parser> CommandFactory for WithLoad<P> {
    fn command() -> clap::Command {
        let maxmemory = clap::Arg::new("maxmemory")
            .long("maxmemory")
            .value_name("WORKLOAD")
            .help("With --service redis, set a memory limit and keep the memory full")
            .value_parser(clap::value_parser!(Pressure));
        let command = P::command().mut_subcommand("chaos", |chaos| chaos.arg(maxmemory));
        let settings = clap::Arg::new("settings")
            .long("settings")
            .value_name("TEXT")
            .help("The settings of the service, for the field `settings` in cluster.ron");
        command.mut_subcommand("up", |up| up.arg(settings)).mut_subcommand("run", |run| {
            // `augment_args` replaces the description with the comment on `Options`.
            let about = run.get_about().cloned().unwrap_or_default();
            Options::augment_args(run).about(about)
        })
    }

    fn command_for_update() -> clap::Command {
        Self::command()
    }
}

impl<P: Parser> FromArgMatches for WithLoad<P> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let load = matches.subcommand_matches("run").map(Options::from_arg_matches).transpose()?;
        let chaos = matches.subcommand_matches("chaos");
        let maxmemory = chaos.and_then(|chaos| chaos.get_one("maxmemory").copied());
        Ok(Self {
            arguments: P::from_arg_matches(matches)?,
            load: load.unwrap_or_default(),
            maxmemory,
            settings: matches
                .subcommand_matches("up")
                .and_then(|up| up.get_one("settings").cloned()),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

/// The result of a run. The field names are JSON keys.
#[derive(Serialize)]
struct Outcome {
    wire: &'static str,
    passed: bool,
    steps: Vec<Taken>,
    checks: Vec<Check>,
}

#[derive(Serialize)]
struct Check {
    name: &'static str,
    /// `None` if the check was not made.
    passed: Option<bool>,
    detail: String,
}

impl Check {
    fn made(name: &'static str, result: anyhow::Result<String>) -> Self {
        let passed = Some(result.is_ok());
        Self { name, passed, detail: result.unwrap_or_else(|error| format!("{error:#}")) }
    }

    fn not_made(name: &'static str, reason: &str) -> Self {
        Self { name, passed: None, detail: reason.to_owned() }
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let result = match self.passed {
            Some(true) => "passed",
            Some(false) => "FAILED",
            None => "not checked",
        };
        write!(f, "{result:<11}  {:<8}  {}", self.name, self.detail.trim_end())
    }
}

/// Performs the run with `program` as its load, and returns whether all checks passed.
///
/// # Errors
///
/// If the run itself fails, as opposed to a check. All its processes are then stopped.
pub fn run(
    plan: &Plan,
    program: &Path,
    arguments: &[OsString],
    nics: &Nics,
    interrupted: &dyn Fn() -> bool,
) -> anyhow::Result<bool> {
    ensure!(
        plan.cluster.wire != Some(Wire::Inproc),
        "--load: not supported with --wire inproc: other programs cannot reach the nodes"
    );
    let name = program.display();
    ensure!(program.is_file(), "--load {name}: no such file. Give the path of the program");
    with_lab(plan, nics, interrupted, |lab| {
        println!("running {name} for {:?}", plan.length);
        let mut command = lab.client_command(std::path::absolute(program)?.as_os_str())?;
        command
            .args(arguments)
            .env("HOVERCRAFT_CONFIG", lab.view.path.join("cluster.ron"))
            .env("HOVERCRAFT_LOAD_SECONDS", plan.length.as_secs().to_string())
            .env("HOVERCRAFT_LOAD_RATE", plan.rate.to_string());
        let outcome = drive(plan, Owned(spawn(&mut command)?), lab, interrupted)?;
        println!();
        outcome.checks.iter().for_each(|check| println!("{check}"));
        Ok((outcome.passed, outcome))
    })
}

fn drive(
    plan: &Plan,
    mut load: Owned,
    lab: &mut Lab,
    interrupted: &dyn Fn() -> bool,
) -> anyhow::Result<Outcome> {
    let (steps, mut progress) = (plan.steps(), Progress::default());
    let began = Instant::now();
    let mut run_until = |time: Duration| {
        wait_for_exit(&mut load.0, time.saturating_sub(began.elapsed()), interrupted)
    };
    for step in &steps {
        if run_until(step.at)?.is_some() {
            break;
        }
        println!("{}", progress.take(plan, lab, None, step, interrupted)?);
    }
    let limit = plan.length + stretched(GRACE);
    let status = run_until(limit)?;
    drop(load);
    let missed = steps.get(progress.taken.len()).map(|step| step.at);
    let mut checks = vec![Check::made("load", judge_load(status, missed, limit))];
    let ended = progress.end(lab).map(|()| "no node exited unexpectedly".to_owned());
    checks.push(Check::made("nodes", ended));
    let caught_up =
        |time: Duration| format!("every restarted node, within {} ms", time.as_millis());
    checks.push(match progress.catchups() {
        Some(longest) => Check::made("catch-up", longest.map(caught_up)),
        None => Check::not_made("catch-up", "no node was restarted"),
    });
    checks.push(if plan.cluster.mode == Mode::Unreplicated || lab.view.living().len() < 2 {
        Check::not_made("states", "fewer than two replicas are running")
    } else {
        Check::made("states", compare(&lab.view, interrupted))
    });
    checks.push(Check::not_made(
        "history",
        "only the load program can detect lost or repeated writes and wrong replies",
    ));
    checks
        .push(Check::not_made("speed", "only the load program can measure latency and throughput"));
    let passed = checks.iter().all(|check| check.passed != Some(false));
    Ok(Outcome { wire: lab.view.state.wire().0, passed, steps: progress.taken, checks })
}

/// `status` is `None` if the program still ran at `limit`. `missed` is the time of the first step after its exit.
fn judge_load(
    status: Option<ExitStatus>,
    missed: Option<Duration>,
    limit: Duration,
) -> anyhow::Result<String> {
    let Some(status) = status else {
        bail!("the program was killed after {limit:?}. It must exit after HOVERCRAFT_LOAD_SECONDS");
    };
    ensure!(status.success(), "the program ended with {status}");
    if let Some(at) = missed {
        bail!(
            "the program exited before the step at {at:?}. It must run for HOVERCRAFT_LOAD_SECONDS"
        );
    }
    Ok("the program exited with 0".to_owned())
}

/// Compares the states of all running nodes at one log index.
fn compare(view: &View, interrupted: &dyn Fn() -> bool) -> anyhow::Result<String> {
    let (index, hashes) = hashes(view, &view.living(), interrupted)?;
    judge_states(index, &hashes)
}

/// A recent log index, and the hashes of these nodes' states at that index.
pub(crate) fn hashes(
    view: &View,
    nodes: &[u8],
    interrupted: &dyn Fn() -> bool,
) -> anyhow::Result<(u64, Vec<(u8, String)>)> {
    let mut previous = None;
    let hashes = wait::retry(stretched(COMPARING), Duration::from_millis(100), || {
        ensure!(!interrupted(), "interrupted");
        let commits = nodes.iter().filter_map(|&node| view.status(node).ok());
        let commit = commits.map(|status| status.commit).max().unwrap_or(0);
        // Timers can extend the log without any load. The index must then lie ahead of all nodes.
        let now = Instant::now();
        let (before, at) = previous.replace((commit, now)).unwrap_or((commit, now));
        let index = commit + lead(commit.saturating_sub(before), now.duration_since(at));
        Ok(hashes_at(view, nodes, index).map(|hashes| (index, hashes)))
    });
    hashes?.context("the states cannot be compared")
}

/// How far an index should lie ahead of a log that has grown by `entries` within `time`. That is the growth of at most a
/// second, because a node waits only a few seconds for the index.
fn lead(entries: u64, time: Duration) -> u64 {
    entries.div_ceil(time.as_secs() + 1)
}

/// Asks the nodes at the same time for the hashes of their states.
fn hashes_at(view: &View, nodes: &[u8], index: u64) -> anyhow::Result<Vec<(u8, String)>> {
    #[derive(Deserialize)]
    struct StateHash {
        state_hash: String,
    }
    let ask = |node| {
        let answer = view.ask(node, "GET", &format!("/hash?index={index}"));
        let answer = answer.with_context(|| format!("node {node}"))?;
        Ok((node, serde_json::from_slice::<StateHash>(&answer.body)?.state_hash))
    };
    thread::scope(|scope| {
        let asked: Vec<_> = nodes.iter().map(|&node| scope.spawn(move || ask(node))).collect();
        asked.into_iter().map(|one| one.join().map_err(|_| anyhow!("a thread panicked"))?).collect()
    })
}

fn judge_states(index: u64, hashes: &[(u8, String)]) -> anyhow::Result<String> {
    let mut nodes_by_hash = BTreeMap::<_, Vec<u8>>::new();
    for (node, hash) in hashes {
        nodes_by_hash.entry(hash).or_default().push(*node);
    }
    let groups: Vec<String> = nodes_by_hash.values().map(|nodes| format!("{nodes:?}")).collect();
    ensure!(
        groups.len() == 1,
        "nodes {} differ at log index {index}. Test the service for determinism with hovercraft_machine::harness",
        groups.join(" and ")
    );
    Ok(format!("nodes {} are equal at log index {index}", groups[0]))
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;

    use super::*;
    use crate::cli::Cli;

    fn parse(line: &str) -> Result<Options, ErrorKind> {
        let parsed = WithLoad::<Cli>::try_parse_from(line.split(' '));
        parsed.map(|parsed| parsed.load).map_err(|error| error.kind())
    }

    #[test]
    fn an_attempt_that_timed_out_does_not_put_the_next_index_out_of_reach() {
        assert_eq!(lead(5, Duration::from_millis(200)), 5);
        assert_eq!(lead(31, Duration::from_millis(3_100)), 8);
        assert_eq!(lead(0, Duration::from_secs(3)), 0);
    }

    #[test]
    fn the_options_are_added_to_run() {
        let options = parse("lab run faults.ron --load client -- load --fast").unwrap();
        assert_eq!(options.load, Some("client".into()));
        assert_eq!(options.load_arguments, ["load", "--fast"]);
        assert_eq!(options.scenario(None).unwrap(), None);
        assert_eq!(parse("lab run -- a").unwrap().scenario(None).unwrap(), Some(Path::new("a")));
        assert!(parse("lab run -- a b").unwrap().scenario(None).is_err());
        let up = WithLoad::<Cli>::try_parse_from(["lab", "up", "--settings", "lot = 9"]).unwrap();
        assert_eq!(up.settings.as_deref(), Some("lot = 9"));
        assert_eq!(parse("lab status").unwrap().load, None);
        assert_eq!(parse("lab run --load a --headline").unwrap_err(), ErrorKind::ArgumentConflict);
    }

    #[test]
    fn a_differing_node_is_named() {
        let hashes = |hashes: [&str; 3]| Vec::from_iter((1..).zip(hashes.map(str::to_owned)));
        let equal = judge_states(7, &hashes(["a", "a", "a"])).unwrap();
        assert_eq!(equal, "nodes [1, 2, 3] are equal at log index 7");
        let error = judge_states(7, &hashes(["a", "b", "a"])).unwrap_err().to_string();
        assert!(error.starts_with("nodes [1, 3] and [2] differ at log index 7"), "{error}");
    }

    #[test]
    fn a_program_that_does_not_exit_fails() {
        let error = judge_load(None, None, Duration::from_secs(63)).unwrap_err().to_string();
        assert!(error.starts_with("the program was killed after 63s"), "{error}");
    }
}
