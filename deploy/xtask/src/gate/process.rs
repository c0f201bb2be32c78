//! Runs one step as a process group, with its output in a log.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use super::Workspace;
use super::journal::{Journal, Outcome, Record};
use super::step::Step;

/// A step that takes this long hangs. It is three times the limit for a step on two cores.
const TIMEOUT: &str = "60m";
/// The exit status of `timeout` when it has stopped its command.
const TIMED_OUT: i32 = 124;
/// The note that `skip_step` in steps.sh writes.
const NOT_RUN: &str = "not-run";

#[derive(Debug)]
pub(super) struct Running {
    pub(super) step: Step,
    pub(super) started: Instant,
    child: Child,
    log: PathBuf,
}

impl Running {
    pub(super) fn start(step: Step, workspace: &Workspace, journal: &Journal) -> io::Result<Self> {
        let log = workspace.log(step.name);
        let notes = log.with_extension("notes");
        fs::write(&notes, "")?;
        fs::write(&log, format!("$ {}\n", step.command))?;
        let output = File::options().append(true).open(&log)?;
        // `timeout` leads a process group and forwards signals to it. The kernel signals it if the gate dies.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "TERM", "timeout", "--kill-after=30s", TIMEOUT]);
        command.args(["bash", "-c", &script(&step, journal), step.name]);
        command
            .current_dir(&workspace.root)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output);
        command.env("HOVERCRAFT_TEST_REPORT", notes).env("SEED", journal.seed.to_string());
        // `cargo run` sets these. Build scripts watch some, so they would cause rebuilds.
        for (name, _) in std::env::vars_os() {
            if name
                .to_str()
                .is_some_and(|it| it.starts_with("CARGO_PKG_") || it.starts_with("CARGO_MANIFEST_"))
            {
                command.env_remove(name);
            }
        }
        let child = command.spawn().map_err(|why| {
            io::Error::other(format!("cannot start setpriv (package util-linux): {why}"))
        })?;
        Ok(Self { step, started: Instant::now(), child, log })
    }

    /// Returns the step's result once it has ended.
    pub(super) fn poll(&mut self, workspace: &Workspace) -> io::Result<Option<Record>> {
        let cpu_before = cpu_ticks_of_children();
        let Some(status) = self.child.try_wait()? else { return Ok(None) };
        let ticks = cpu_ticks_of_children().saturating_sub(cpu_before);
        let notes = fs::read(self.log.with_extension("notes"))?;
        let mut notes: Vec<String> =
            String::from_utf8_lossy(&notes).lines().map(|line| line.replace('\t', " ")).collect();
        notes.sort();
        notes.dedup();
        let outcome = if !status.success() {
            let cause = if status.code() == Some(TIMED_OUT) { " (timed out)" } else { "" };
            writeln!(File::options().append(true).open(&self.log)?, "{status}{cause}")?;
            Outcome::Failed
        } else if notes.iter().any(|note| note == NOT_RUN) {
            Outcome::Skipped
        } else {
            Outcome::Passed
        };
        Ok(Some(Record {
            name: self.step.name.to_owned(),
            outcome,
            seconds: self.started.elapsed().as_secs(),
            cpu_seconds: ticks / 100,
            revision: workspace.revision.clone(),
            notes,
        }))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            // `Child::kill` sends SIGKILL, which would leave the rest of the group running.
            let _ =
                Command::new("bash").args(["-c", &format!("kill {}", self.child.id())]).status();
            let _ = self.child.wait();
        }
    }
}

fn script(step: &Step, journal: &Journal) -> String {
    let mut script = ". deploy/testing/steps.sh\n".to_owned();
    for name in step.prerequisites().filter(|name| journal.outcome(name) == Some(Outcome::Skipped))
    {
        let _ = writeln!(script, "skip_step 'needs the step {name}'");
    }
    for (condition, reason) in step.conditions {
        let _ = writeln!(script, "{condition} || skip_step '{reason}'");
    }
    let _ = writeln!(script, "require {}", step.programs);
    if step.has_idle_priority() {
        script.push_str("lower_priority\n");
    }
    script + step.command
}

/// The user and system time of all reaped children, in hundredths of a second (fields 16 and 17 in proc_pid_stat(5)).
fn cpu_ticks_of_children() -> u64 {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let from_field_3 = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    from_field_3.skip(13).take(2).filter_map(|field| field.parse::<u64>().ok()).sum()
}
