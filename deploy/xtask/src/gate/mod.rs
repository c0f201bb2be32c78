//! `deploy/test.sh`: runs the steps of [`table`].
//!
//! Invariants:
//! 1. A run passes only if each selected step has passed or is listed as skipped. In CI, each skip must be expected.
//! 2. A failed check does not run again on the same source, unless the user starts a new run.
//! 3. No step outlives the gate.

mod journal;
mod options;
mod process;
mod report;
mod schedule;
mod step;
mod table;
#[cfg(test)]
mod tests;

use std::fs::{self, File, TryLockError};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};
use std::{env, thread};

use self::journal::{Journal, Outcome};
use self::options::Options;
use self::process::Running;
use self::step::{Lane, Step};

/// The longest time without output.
const PROGRESS_EVERY: Duration = Duration::from_secs(60);

/// Where the gate runs.
#[derive(Debug)]
struct Workspace {
    root: PathBuf,
    /// The directory of logs and journals.
    results: PathBuf,
    /// A checksum of the source files.
    revision: String,
    is_ci: bool,
}

impl Workspace {
    fn find() -> io::Result<Self> {
        // Not the directory in which this program was built: the checkout may be a copy.
        let current = env::current_dir()?;
        let root = current.ancestors().find(|it| it.join("deploy/testing/steps.sh").is_file());
        let root = root.ok_or_else(|| io::Error::other("run this inside a checkout"))?.to_owned();
        let target = root.join(env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()));
        let mut bash = Command::new("bash");
        let sum = bash
            .args(["-c", ". deploy/testing/steps.sh; source_checksum"])
            .current_dir(&root)
            .output()?;
        let revision = String::from_utf8_lossy(&sum.stdout).trim().to_owned();
        let is_ci = env::var_os("CI").is_some_and(|value| !value.is_empty());
        Ok(Self { root, results: target.join("gate"), revision, is_ci })
    }

    fn log(&self, step: &str) -> PathBuf {
        self.results.join(format!("{step}.log"))
    }

    /// Two runs would replace each other's programs and logs.
    fn lock(&self) -> io::Result<File> {
        fs::create_dir_all(&self.results)?;
        let file = File::create(self.results.join("lock"))?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::Error(error)) => Err(error),
            Err(TryLockError::WouldBlock) => Err(io::Error::other(format!(
                "another run uses {}. Wait for it, or set CARGO_TARGET_DIR",
                self.results.display()
            ))),
        }
    }
}

pub(crate) fn main(words: impl Iterator<Item = String>) -> ExitCode {
    let parsed = Options::parse(words).and_then(|it| Ok((it.select(table::STEPS)?, it)));
    let out = &mut io::stdout();
    let result = match parsed {
        Err(why) => {
            eprintln!("test.sh: {why}");
            return ExitCode::from(2);
        }
        Ok((selected, options)) if options.help || options.list => {
            let shown = if options.help {
                writeln!(out, "{}", options::HELP)
            } else {
                let empty = Journal { seed: 0, records: Vec::new() };
                report::list(&schedule::pending(table::STEPS, &selected, &empty, ""), out)
            };
            match shown {
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
                _ => Ok(true),
            }
        }
        Ok((selected, options)) => Workspace::find()
            .and_then(|workspace| run(table::STEPS, &selected, &options, &workspace, out)),
    };
    let has_passed = result.inspect_err(|error| eprintln!("test.sh: {error}")).unwrap_or(false);
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns whether the run has passed.
fn run(
    table: &[Step],
    selected: &[Step],
    options: &Options,
    workspace: &Workspace,
    out: &mut dyn Write,
) -> io::Result<bool> {
    let started = Instant::now();
    let _lock = workspace.lock()?;
    let name = options.journal_name();
    let file = workspace.results.join(format!("{name}.tsv"));
    let mut journal = if options.resume {
        Journal::read(&file).map_err(|why| {
            io::Error::other(format!(
                "cannot resume: {}: {why}. Give the options of the earlier run, or omit --resume",
                file.display()
            ))
        })?
    } else {
        let random = u32::try_from(RandomState::new().hash_one(()) >> 34).unwrap_or_default();
        Journal { seed: options.seed.unwrap_or(random), records: Vec::new() }
    };
    let pending = schedule::pending(table, selected, &journal, &workspace.revision);
    journal.records.retain(|record| pending.iter().all(|step| step.name != record.name));
    journal.write(&file)?;
    writeln!(
        out,
        "steps to run: {}. Seed of the long steps: {}. Logs: {}",
        pending.len(),
        journal.seed,
        workspace.results.display()
    )?;

    let is_reported = |step: &&Step| selected.iter().chain(&pending).any(|it| it.name == step.name);
    let reported: Vec<Step> = table.iter().filter(is_reported).copied().collect();
    execute(pending, options.keep_going, workspace, (&mut journal, &file), out)?;
    let has_passed = report::summary(&reported, &journal, workspace, out)?;
    let verdict = if has_passed { "all passed in" } else { "FAILED after" };
    writeln!(out, "{verdict} {} s", started.elapsed().as_secs())?;
    Ok(has_passed)
}

/// Runs steps until none can start, and records each result.
fn execute(
    mut waiting: Vec<Step>,
    keep_going: bool,
    workspace: &Workspace,
    (journal, file): (&mut Journal, &Path),
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut running: Vec<Running> = Vec::new();
    let mut last_output = Instant::now();
    loop {
        let lanes: Vec<Lane> = running.iter().map(|it| it.step.lane).collect();
        if let Some(position) = schedule::next(&waiting, &lanes, journal) {
            running.push(Running::start(waiting.remove(position), workspace, journal)?);
            continue;
        }
        if running.is_empty() {
            return Ok(());
        }
        thread::sleep(Duration::from_millis(50));
        for position in (0..running.len()).rev() {
            let Some(record) = running[position].poll(workspace)? else { continue };
            running.remove(position);
            journal.records.push(record.clone());
            journal.write(file)?;
            report::finished(&record, out)?;
            last_output = Instant::now();
            if record.outcome == Outcome::Failed && !keep_going {
                return Ok(());
            }
        }
        if last_output.elapsed() >= PROGRESS_EVERY {
            let describe =
                |it: &Running| format!("{} ({} s)", it.step.name, it.started.elapsed().as_secs());
            writeln!(
                out,
                "running  {}",
                running.iter().map(describe).collect::<Vec<_>>().join(", ")
            )?;
            last_output = Instant::now();
        }
    }
}
