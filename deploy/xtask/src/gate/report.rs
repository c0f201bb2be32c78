//! The gate's output.

use std::fmt::Display;
use std::fs;
use std::io::{self, Write};

use super::Workspace;
use super::journal::{Journal, Outcome, Record};
use super::step::Step;

/// A longer step should be split, so that a run can be resumed or spread over machines.
const STEP_SECONDS_MAX: u64 = 20 * 60;
/// How many lines of a failed step's log are shown.
const TAIL: usize = 120;
/// How many lines of a panic are repeated after that.
const PANIC_LINES: usize = 3;
/// How many skips with the same reason are listed by name.
const SKIPS_LISTED: usize = 10;

/// Each line starts with the step's name and the shortest run that includes it.
pub(super) fn list(steps: &[Step], out: &mut dyn Write) -> io::Result<()> {
    steps.iter().try_for_each(|step| {
        let mode = step.modes.first().map_or("setup", |mode| mode.name());
        writeln!(out, "{:28} {mode:9} {}", step.name, step.command)
    })
}

pub(super) fn finished(record: &Record, out: &mut dyn Write) -> io::Result<()> {
    let Record { name, outcome, seconds, cpu_seconds, .. } = record;
    writeln!(out, "{:8} {name:28} {seconds:5} s {cpu_seconds:5} CPU-s", outcome.name())?;
    record.notes_of("result").try_for_each(|result| writeln!(out, "{:10} {result}", ""))
}

/// Prints the summary of `steps`. Returns whether the run has passed.
pub(super) fn summary(
    steps: &[Step],
    journal: &Journal,
    workspace: &Workspace,
    out: &mut dyn Write,
) -> io::Result<bool> {
    let records: Vec<&Record> = steps.iter().filter_map(|step| journal.get(step.name)).collect();
    let notes = |kind| records.iter().flat_map(|it| it.notes_of(kind)).collect::<Vec<_>>();
    let names = |filter: &dyn Fn(&Record) -> bool| -> Vec<&str> {
        records.iter().filter(|it| filter(it)).map(|it| it.name.as_str()).collect()
    };
    let not_run: Vec<&str> =
        steps.iter().map(|it| it.name).filter(|name| journal.get(name).is_none()).collect();
    let unexpected: Vec<&str> =
        notes("skipped").into_iter().filter(|skip| workspace.is_ci && !is_expected(skip)).collect();
    let [passed, failed, skipped] = [Outcome::Passed, Outcome::Failed, Outcome::Skipped]
        .map(|outcome| names(&|it| it.outcome == outcome));

    section("Skipped", &by_reason(&notes("skipped")), out)?;
    section("Repeated after a missed time limit", &notes("late"), out)?;
    section("Took over 20 minutes", &names(&|it| own_seconds(steps, it) > STEP_SECONDS_MAX), out)?;
    section(
        "Ran on an earlier revision of the source",
        &names(&|it| it.revision != workspace.revision),
        out,
    )?;
    section("Not run because of a failure", &not_run, out)?;
    // Failures come last, because a CI service may show only the end of the output.
    for name in &failed {
        let log = workspace.log(name);
        let bytes = fs::read(&log).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<&str> = text.lines().collect();
        section(
            &format!("The end of {}", log.display()),
            &lines[lines.len().saturating_sub(TAIL)..],
            out,
        )?;
        section(&format!("What failed in {name}"), &failed_tests(&lines), out)?;
    }
    section(
        "FAILED: CI must not skip these checks (see deploy/testing/expected-skips.txt)",
        &unexpected,
        out,
    )?;
    if !failed.is_empty() {
        writeln!(
            out,
            "\nFAILED. To reproduce: deploy/test.sh --only {} --seed {}",
            failed.join(","),
            journal.seed
        )?;
    }
    writeln!(
        out,
        "\nsteps: {} passed, {} failed, {} skipped",
        passed.len(),
        failed.len(),
        skipped.len()
    )?;
    Ok(failed.is_empty() && not_run.is_empty() && unexpected.is_empty())
}

/// The names and the first panic of the failed tests. The logs of their nodes often push these out of the log's end.
fn failed_tests(log: &[&str]) -> Vec<String> {
    let is_panic =
        |line: &&&str| line.trim_start().starts_with("thread '") && line.contains(" panicked at ");
    let is_verdict =
        |line: &&&str| ["FAIL ", "TIMEOUT "].iter().any(|word| line.trim_start().starts_with(word));
    let panic = log.iter().skip_while(|line| !is_panic(line)).take(PANIC_LINES);
    let mut lines = Vec::new();
    for line in panic.chain(log.iter().filter(is_verdict)) {
        let line = format!("{:.300}", line.trim());
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines
}

/// A step at idle priority mostly waits for the others. Alone, it would take no longer than its CPU time.
fn own_seconds(steps: &[Step], record: &Record) -> u64 {
    let is_idle = steps.iter().any(|step| step.name == record.name && step.has_idle_priority());
    if is_idle { record.seconds.min(record.cpu_seconds) } else { record.seconds }
}

/// One missing program can skip a hundred tests, so checks with a common reason share a line.
fn by_reason(skips: &[&str]) -> Vec<String> {
    fn reason(skip: &str) -> &str {
        skip.rsplit(": ").next().unwrap_or(skip)
    }
    let line = |skip: &&str| {
        let alike: Vec<_> = skips.iter().filter(|it| reason(it) == reason(skip)).collect();
        match alike.len() {
            ..=SKIPS_LISTED => Some((*skip).to_owned()),
            count => (alike[0] == skip).then(|| {
                format!(
                    "{count} checks, named in the .notes files beside the logs: {}",
                    reason(skip)
                )
            }),
        }
    };
    skips.iter().filter_map(line).collect()
}

fn section(title: &str, lines: &[impl Display], out: &mut dyn Write) -> io::Result<()> {
    if !lines.is_empty() {
        writeln!(out, "\n{title}:")?;
    }
    lines.iter().try_for_each(|line| writeln!(out, "  {line:.1000}"))
}

fn is_expected(skip: &str) -> bool {
    let mut lines = include_str!("../../../testing/expected-skips.txt").lines();
    lines.any(|line| !line.is_empty() && !line.starts_with('#') && skip.contains(line))
}
