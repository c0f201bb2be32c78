//! Runs the load generator and reads its progress and its report.
//!
//! `lancet` prints one JSON object per second on standard output. A thread reads them into a channel, so that the
//! waiting caller can also react to signals and inject faults on time.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use lancet_rs::report::Line;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cluster::Lab;
use crate::ffi;
use crate::inproc::LOG;
use crate::process::{Identity, require, spawn, wait_for_exit};
use crate::{memcached, redis};

/// The polling interval while waiting.
const TURN: Duration = Duration::from_millis(20);

/// The load to generate.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The load generator.
    pub program: PathBuf,
    /// Requests per second.
    pub rate: u32,
    /// The value of `lancet --workload`.
    pub workload: String,
    /// The name and duration of each phase.
    pub phases: Vec<(String, Duration)>,
    /// Further arguments for `lancet`.
    pub more: Vec<String>,
}

/// One line of `lancet --progress json`.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
enum Event {
    /// The schedule begins.
    Begin {
        /// The start time on the monotonic clock.
        monotonic_us: u64,
    },
    /// A second has passed.
    Progress(Tick),
    /// The load has ended. Only `--wire inproc` sends this event.
    Ended {
        /// Whether it succeeded.
        good: bool,
    },
    /// An event that the lab ignores.
    #[serde(other)]
    Other,
}

/// One second of load.
#[derive(Clone, Debug, Deserialize)]
pub struct Tick {
    /// Time since the start of the load.
    pub seconds: f64,
    /// The current phase.
    pub phase: String,
    /// Requests sent per second.
    pub sent_rps: f64,
    /// Replies received per second.
    pub answered_rps: f64,
    /// p50 latency in microseconds. NaN in a second without replies.
    #[serde(deserialize_with = "number_or_nan")]
    pub p50_us: f64,
    /// p99 latency in microseconds. NaN in a second without replies.
    #[serde(deserialize_with = "number_or_nan")]
    pub p99_us: f64,
    /// Requests in flight.
    pub open: u64,
    /// NACKs received.
    pub nacks: u64,
    /// Requests retried.
    pub retries: u64,
}

fn number_or_nan<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or(f64::NAN))
}

/// The fields of `lancet`'s report that the lab uses.
#[derive(Clone, Debug, Deserialize)]
pub struct Report {
    /// The phases in chronological order.
    pub phases: Vec<Phase>,
    /// The longest time without an acknowledged write, over all phases.
    pub longest_write_gap_ms: Option<f64>,
    /// Requests scheduled.
    pub operations: u64,
    /// Reasons to distrust the figures.
    pub warnings: Vec<String>,
}

/// The rows of `lancet`'s report, with all their fields.
#[derive(Debug, Deserialize)]
pub(crate) struct Lines {
    pub(crate) phases: Vec<Line>,
    pub(crate) total: Line,
    pub(crate) operations: u64,
}

/// The result of one phase.
///
/// Latencies are in microseconds, from a request's scheduled time to its reply. An unanswered request counts as the
/// timeout. They are `None` if the phase has no requests.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Phase {
    /// The phase's name.
    pub name: String,
    /// Offered load in requests/s.
    pub offered_rps: f64,
    /// Throughput in requests/s.
    pub achieved_rps: f64,
    /// p50 latency.
    pub p50_us: Option<f64>,
    /// p99 latency.
    pub p99_us: Option<f64>,
    /// p99.9 latency.
    pub p999_us: Option<f64>,
    /// NACKs received.
    pub nacks: u64,
    /// Requests retried.
    pub retries: u64,
}

/// A running load generator.
#[derive(Debug)]
pub struct Load {
    /// `None` with `--wire inproc`.
    child: Option<Child>,
    events: Receiver<Event>,
    /// The schedule's start time on the monotonic clock.
    began: Option<Duration>,
    log: PathBuf,
    report: PathBuf,
    /// The recorded history.
    pub history: PathBuf,
}

impl Plan {
    /// The total duration of all phases.
    #[must_use]
    pub fn duration(&self) -> Duration {
        self.phases.iter().map(|(_, length)| *length).sum()
    }

    /// The arguments of `lancet`. `files` are the configuration, the history and the report.
    fn arguments(&self, files: [&Path; 3]) -> anyhow::Result<Vec<String>> {
        let text = |file: &Path| file.to_str().map(str::to_owned);
        let texts: Option<Vec<String>> = files.into_iter().map(text).collect();
        let texts = texts.context("the path of the lab's directory is not valid UTF-8")?;
        let [config, history, report] = [0, 1, 2].map(|place| texts[place].clone());
        let named = [
            ("--config", config),
            ("--rate", self.rate.to_string()),
            ("--phases", self.phases_text()),
            ("--workload", self.workload.clone()),
            ("--history", history),
            ("--json", report),
            ("--progress", "json".to_owned()),
        ];
        let named = named.into_iter().flat_map(|(name, value)| [name.to_owned(), value]);
        Ok(named.chain(self.more.iter().cloned()).collect())
    }

    fn phases_text(&self) -> String {
        let entries =
            self.phases.iter().map(|(name, length)| format!("{name}:{}ms", length.as_millis()));
        entries.collect::<Vec<_>>().join(",")
    }
}

impl Load {
    /// Starts the load in the clients' network, or inside the nodes' process with `--wire inproc`.
    ///
    /// # Errors
    ///
    /// If the load generator cannot be started.
    pub fn start(lab: &mut Lab, plan: &Plan) -> anyhow::Result<Self> {
        let file = |name: &str| lab.view.path.join(name);
        let (report, history) = (file("lancet.json"), file("history.jsonl"));
        let mut arguments = plan.arguments([&file("cluster.ron"), &history, &report])?;
        let network = lab.view.state.network;
        let mut program = plan.program.clone();
        let proxied = match lab.view.group().service.as_str() {
            redis::SERVICE => Some(redis::load::LOAD),
            memcached::SERVER => Some(memcached::LOAD),
            _ => None,
        };
        if let Some(load) = proxied {
            ensure!(
                !network.is_one_process(),
                "--wire inproc: this service's proxy cannot reach the nodes. Choose another wire"
            );
            program.set_file_name("hovercraft-lab");
            arguments.insert(0, load.to_owned());
        }
        let (child, out, log) = if network.is_one_process() {
            let log = file(LOG);
            (None, lab.start_load_inside(inproc_arguments(arguments, network.client()))?, log)
        } else {
            let log = file("lancet.log");
            let (child, out) = spawn_generator(lab, &program, &arguments, &log)?;
            (Some(child), out, log)
        };
        Ok(Self { child, events: read_events(out), began: None, log, report, history })
    }

    /// Starts `lancet` with these arguments, and records no history. `name` keeps the files of concurrent loads apart.
    pub(crate) fn start_unrecorded(
        lab: &Lab,
        program: &Path,
        name: &str,
        arguments: &str,
    ) -> anyhow::Result<Self> {
        let file = |extension: &str| lab.view.path.join(name).with_extension(extension);
        let (log, report) = (file("log"), file("json"));
        let mut arguments: Vec<OsString> =
            arguments.split_whitespace().map(OsString::from).collect();
        arguments.extend(["--config".into(), lab.view.path.join("cluster.ron").into()]);
        arguments.extend([
            "--json".into(),
            report.clone().into(),
            "--progress".into(),
            "json".into(),
        ]);
        let (child, out) = spawn_generator(lab, program, &arguments, &log)?;
        let (events, history) = (read_events(out), PathBuf::new());
        Ok(Self { child: Some(child), events, began: None, log, report, history })
    }

    /// Waits until the schedule reaches `until`, or until the load ends if that is `None`. Passes each tick to `show`.
    ///
    /// # Errors
    ///
    /// If the load ends early or fails, or `interrupted` returns true.
    pub fn wait(
        &mut self,
        until: Option<Duration>,
        show: &mut dyn FnMut(&Tick),
        interrupted: &dyn Fn() -> bool,
    ) -> anyhow::Result<()> {
        loop {
            ensure!(!interrupted(), "interrupted");
            match self.events.recv_timeout(TURN) {
                Ok(Event::Begin { monotonic_us }) => {
                    self.began = Some(Duration::from_micros(monotonic_us));
                }
                Ok(Event::Progress(tick)) => show(&tick),
                Ok(Event::Other) => {}
                Ok(Event::Ended { good }) => {
                    let fits = until.is_none() && good;
                    ensure!(fits, "the load failed or ended early:\n{}", self.log_tail());
                    return Ok(());
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    let status = self.end(interrupted)?;
                    let fits = until.is_none() && status.success();
                    ensure!(fits, "the load generator exited with {status}:\n{}", self.log_tail());
                    return Ok(());
                }
            }
            let due = until.zip(self.began).map(|(until, began)| began + until);
            let due = due.is_some_and(|due| ffi::monotonic() >= due);
            if due {
                return Ok(());
            }
        }
    }

    /// The time since the schedule began, or `None` before it has begun.
    #[must_use]
    pub fn now(&self) -> Option<Duration> {
        self.began.map(|began| ffi::monotonic().saturating_sub(began))
    }

    /// Stops the load early. The generator stops sending, waits for the requests in flight, and writes its report.
    ///
    /// # Errors
    ///
    /// With `--wire inproc`, or if the generator exits with an unexpected status.
    pub fn stop(&mut self, interrupted: &dyn Fn() -> bool) -> anyhow::Result<()> {
        let child =
            self.child.as_ref().context("a load on --wire inproc cannot be stopped early")?;
        Identity::of(child.id())?.signal(libc::SIGTERM)?;
        let status = self.end(interrupted)?;
        // The shell's convention: 128 plus the signal number.
        let ended = status.success() || status.code() == Some(128 + libc::SIGTERM);
        ensure!(ended, "the load generator exited with {status}:\n{}", self.log_tail());
        Ok(())
    }

    /// Whether the generator's process has exited. Discards the progress events that have arrived.
    pub(crate) fn has_exited(&mut self) -> anyhow::Result<bool> {
        self.events.try_iter().for_each(drop);
        let child = self.child.as_mut().context("the load generator is not a separate process")?;
        Ok(child.try_wait()?.is_some())
    }

    /// Kills the generator's process with `SIGKILL` and waits for it.
    pub(crate) fn kill(self) -> anyhow::Result<()> {
        let mut child = self.child.context("the load generator is not a separate process")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Reads the report after the load has ended.
    ///
    /// # Errors
    ///
    /// If the report is missing or cannot be parsed.
    pub fn report(&self) -> anyhow::Result<Report> {
        self.report_as()
    }

    /// The report, for a caller that needs other fields than those of [`Report`].
    pub(crate) fn report_as<R: DeserializeOwned>(&self) -> anyhow::Result<R> {
        read_report(&self.report)
    }

    fn end(&mut self, interrupted: &dyn Fn() -> bool) -> anyhow::Result<ExitStatus> {
        let log_tail = self.log_tail();
        let child = self.child.as_mut();
        let child = child.with_context(|| format!("the nodes' process exited:\n{log_tail}"))?;
        wait_for_exit(child, Duration::MAX, interrupted)?.context("the load does not end")
    }

    /// The last lines of the generator's log.
    pub(crate) fn log_tail(&self) -> String {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }
}

/// Adds the arguments for `--wire inproc`, where the load is the only client.
fn inproc_arguments(mut arguments: Vec<String>, from: IpAddr) -> Vec<String> {
    let more = ["--sessions", "1", "--from", &from.to_string()];
    arguments.extend(more.map(str::to_owned));
    arguments.insert(0, "lancet".to_owned());
    arguments
}

/// Starts the load generator as a process in the clients' network.
fn spawn_generator(
    lab: &Lab,
    program: &Path,
    arguments: &[impl AsRef<OsStr>],
    log: &Path,
) -> anyhow::Result<(Child, ChildStdout)> {
    require(program)?;
    let mut command = lab.client_command(program.as_os_str())?;
    command.args(arguments).stdout(Stdio::piped()).stderr(File::create(log)?);
    let mut child = spawn(&mut command)?;
    let out = child.stdout.take().context("the load generator has no output")?;
    Ok((child, out))
}

fn read_report<R: DeserializeOwned>(file: &Path) -> anyhow::Result<R> {
    let text = fs::read(file).with_context(|| format!("no report in {}", file.display()))?;
    serde_json::from_slice(&text).context("cannot parse the load generator's report")
}

fn read_events(out: ChildStdout) -> Receiver<Event> {
    let (hand_over, events) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(out).lines().map_while(Result::ok) {
            let event = serde_json::from_str(&line).unwrap_or(Event::Other);
            if hand_over.send(event).is_err() {
                return;
            }
        }
    });
    events
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;

    #[test]
    fn phases_are_written_as_lancet_reads_them() {
        let ms = Duration::from_millis;
        let phases = vec![("before".to_owned(), ms(1_200)), ("leader killed".to_owned(), ms(600))];
        let plan = Plan {
            program: "lancet".into(),
            rate: 1,
            workload: "kv".to_owned(),
            phases,
            more: Vec::new(),
        };
        assert_eq!(plan.phases_text(), "before:1200ms,leader killed:600ms");
        assert_eq!(plan.duration(), ms(1_800));
    }

    #[test]
    fn what_is_not_known_is_passed_over() {
        let event = |line| serde_json::from_str::<Event>(line).unwrap();
        let begin = event(r#"{"event":"begin","monotonic_us":7,"seed":1,"phases":[]}"#);
        assert_matches!(begin, Event::Begin { monotonic_us: 7 });
        let tick = event(
            r#"{"event":"progress","seconds":1.0,"phase":"before","sent_rps":9.0,"answered_rps":8.0,"p50_us":1.0,
            "p99_us":2.0,"open":3,"nacks":0,"retries":4,"unknown":0,"refused":0,"unsent":0}"#,
        );
        assert_matches!(tick, Event::Progress(Tick { open: 3, retries: 4, .. }));
        let outage = event(
            r#"{"event":"progress","seconds":2.0,"phase":"before","sent_rps":9.0,"answered_rps":0.0,"p50_us":null,
            "p99_us":null,"open":12,"nacks":0,"retries":4}"#,
        );
        assert_matches!(outage, Event::Progress(tick) if tick.p99_us.is_nan());
        assert_matches!(event(r#"{"event":"report","phases":[]}"#), Event::Other);
    }

    #[test]
    fn a_report_may_have_more_than_we_know() {
        let text = r#"{"phases":[{"name":"before","seconds":8.0,"offered_rps":10.0,"achieved_rps":9.5,"p50_us":1.5,
            "p99_us":2.0,"p999_us":null,"max_us":3.0,"nacks":1,"retries":2}],"total":{},"longest_write_gap_ms":412.5,
            "operations":80,"warnings":[],"command":"lancet","version":"lancet 0.1.0"}"#;
        let report: Report = serde_json::from_str(text).unwrap();
        assert_eq!((report.operations, report.longest_write_gap_ms), (80, Some(412.5)));
        assert_eq!((report.phases[0].p999_us, report.phases[0].retries), (None, 2));
    }
}
