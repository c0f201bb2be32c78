//! Runs a load on a cluster, or on a Redis or Memcached server, from another program, such as a benchmark.

use core::time::Duration;

use anyhow::{bail, ensure};
use hovercraft_config::Cluster;

use crate::cli::Arguments;
use crate::job::Setup;
use crate::options::Task;
use crate::phases::Phases;
use crate::progress::Progress;
use crate::report::{Line, Origin, Report};
use crate::run::connect;
use crate::stop::Stop;
use crate::threads::with_threads;
use crate::traffic::Traffic;
use crate::watch::Generator as _;

/// A request fails the load after this time.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A closed loop with one request in flight on each connection or session. It sends no password.
#[derive(Clone, Debug)]
pub struct ClosedLoop {
    arguments: Arguments,
    traffic: Traffic,
}

impl ClosedLoop {
    /// `options` are those of `lancet` that name the target and the workload, separated by spaces.
    ///
    /// # Errors
    ///
    /// If `lancet` does not have these options.
    pub fn new(options: &str, connections: u32, value_bytes: u32) -> anyhow::Result<Self> {
        let line = format!("lancet {options} --open {connections} --sessions {connections}");
        let words = line.split_whitespace().chain(["--duration", "1s", "--seed", "1"]);
        let Task::Load(arguments, options) = Task::parse(words.map(Into::into).collect())? else {
            bail!("`{options}` describes no load")
        };
        Ok(Self {
            arguments: Arguments { value: value_bytes, timeout: TIMEOUT, ..*arguments },
            traffic: Traffic { is_anonymous: true, ..options.traffic },
        })
    }

    /// Makes each write a pipeline of `depth` writes to Redis. It counts as one request, and gets one `WAIT`.
    #[must_use]
    pub fn pipelined(mut self, depth: u16) -> Self {
        self.traffic.more_writes = depth.saturating_sub(1);
        self
    }

    /// Connects, preloads and warms up, and then measures for `length`. Returns the measurement, and the results of
    /// calling `sample` right before and after it.
    ///
    /// # Errors
    ///
    /// If a connection or `sample` fails, or a request gets an error, no record, or no reply.
    pub fn run<S>(
        &self,
        warm_up: Duration,
        length: Duration,
        mut sample: impl FnMut() -> anyhow::Result<S>,
    ) -> anyhow::Result<(Line, [S; 2])> {
        let cluster = || Ok(Cluster::load(&self.arguments.config)?);
        let setup = Setup::new(&self.arguments, &self.traffic, cluster)?;
        let job = |length, seed| setup.job.with_load(None, Phases::single("run", length), seed);
        with_threads(&setup, None, Progress::None, &Stop::new(), &connect, |threads| {
            if self.traffic.preload {
                threads.preload(&setup.job)?;
            }
            if !warm_up.is_zero() {
                threads.measure(&job(warm_up, 1))?;
            }
            let (job, before) = (job(length, 2), sample()?);
            let (recording, after) = (threads.measure(&job)?, sample()?);
            let (open, command) = (job.pace.open(), String::new());
            let origin = Origin { has_writes: false, open, plain_rps_max: None, seed: 2, command };
            let line = Report::new(&job.phases, &recording.measures, origin).total;
            let warnings = recording.details.warnings(line.answered, 0.0);
            ensure!(warnings.is_empty(), warnings.join(". "));
            let missing = line.unknown + line.unsent + line.bad_replies;
            ensure!(missing == 0, "{missing} requests got no valid reply within {TIMEOUT:?}");
            Ok((line, [before, after]))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    /// Runs a load on a server that gives `reply` to every command but the greeting. Also returns those commands.
    fn run(options: &str, depth: u16, reply: &'static str) -> (anyhow::Result<Line>, Vec<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let options =
            format!("--protocol resp --server {} {options}", listener.local_addr().unwrap());
        let server = thread::spawn(move || {
            let (socket, mut commands) = (listener.accept().unwrap().0, Vec::new());
            for line in BufReader::new(&socket).lines().map_while(Result::ok) {
                match line.as_str() {
                    "PING" => (&socket).write_all(b"+PONG\r\n").unwrap(),
                    "GET" | "SET" | "WAIT" => {
                        (&socket).write_all(reply.as_bytes()).unwrap();
                        commands.push(line);
                    }
                    _ => {}
                }
            }
            commands
        });
        let load = ClosedLoop::new(&options, 1, 8).unwrap().pipelined(depth);
        // Longer than a stall, in which a closed loop sends nothing.
        let result = load.run(Duration::ZERO, Duration::from_millis(1_300), || Ok(()));
        (result.map(|it| it.0), server.join().unwrap())
    }

    #[test]
    fn a_pipeline_is_one_request_with_one_wait() {
        let (line, commands) = run("--reads 0 --wait 1", 3, "+OK\r\n");
        let answered = usize::try_from(line.unwrap().answered).unwrap();
        assert!(answered > 0 && commands == ["SET", "SET", "SET", "WAIT"].repeat(answered));
    }

    #[test]
    fn an_error_a_miss_or_a_wrong_reply_fails_the_load() {
        let cases = [("-OOM\r\n", "-OOM"), ("$-1\r\n", "no record"), (":1\r\n", "no valid reply")];
        thread::scope(|scope| {
            for (reply, expected) in cases {
                scope.spawn(move || {
                    let error = run("--reads 1", 1, reply).0.unwrap_err().to_string();
                    assert!(error.contains(expected), "{error}");
                });
            }
        });
    }
}
