//! A blocking connection to the cluster, with one request in flight.

use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail};
use app_common::proxy::RETRY_MAX;
use hovercraft_client::{CallError, Client, Kind};
use hovercraft_config::Cluster;
use r2p2::refusal::Reason;
use redis_machine::codec::Coded;
use redis_machine::commands::Commands;
use redis_machine::resp::Value;
use redis_machine::wire::{Ask, Finished, Head, Job, Mail, OVERHEAD, PROXY_ITSELF, Said, Task};
use redis_machine::{extension, rules};
use stdio::eprintln;

use crate::words::put_step;

const RETRY_PAUSE: Duration = Duration::from_millis(10);
const STRANGE: &str = "cannot decode a reply from the cluster";

/// The state of the import, as the cluster reports it.
#[derive(Clone, Debug)]
pub(super) struct Status {
    /// Empty, `loading`, `streaming`, `failed`, `finished` or `stopped`.
    pub(super) phase: String,
    pub(super) source: String,
    pub(super) replication_id: String,
    pub(super) offset: u64,
    pub(super) source_offset: u64,
    pub(super) lag_ms: u64,
    pub(super) error: String,
}

impl Status {
    /// Whether the cluster refuses the writes of clients.
    pub(super) fn is_active(&self) -> bool {
        matches!(self.phase.as_str(), "loading" | "streaming" | "failed")
    }
}

/// The cluster's error reply to an import step.
#[derive(Debug)]
pub(super) struct Refusal(String);

impl Refusal {
    /// Whether `error` is a refusal with this code.
    pub(super) fn is(error: &anyhow::Error, code: &str) -> bool {
        error.downcast_ref::<Self>().is_some_and(|it| it.0.split(' ').next() == Some(code))
    }
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(self.0.trim_start_matches("ERR "))
    }
}

impl std::error::Error for Refusal {}

pub(super) struct Session {
    client: Client,
    head: Head,
    /// Bytes of steps that fit a request.
    pub(super) steps_max: usize,
    timeout: Duration,
    /// After the timeout, a request is still retried.
    pub(super) is_patient: bool,
    /// The cluster's rules and servers let hash fields expire.
    pub(super) expires_fields: bool,
}

impl Session {
    pub(super) fn open(cluster: &Cluster, group: usize, timeout: Duration) -> Result<Self> {
        let limits = cluster.group(group).context("no such group")?.limits;
        let builder = Client::builder(cluster)
            .group(group)
            .connect_timeout(timeout)
            .request_timeout(timeout.min(limits.session_expiry / 2))
            .retry_max(RETRY_MAX);
        let mut session = Self {
            client: builder.connect()?,
            head: Head { reply_max: limits.reply_max as usize, ..Head::default() },
            steps_max: (limits.request_max as usize).clamp(2 * OVERHEAD, 256 << 10) - OVERHEAD,
            timeout,
            is_patient: false,
            expires_fields: false,
        };
        session.register()?;
        let (commands, rules) = session.commands()?;
        let sample = ["hpexpireat", "key", "1", "fields", "1", "field"].map(str::as_bytes);
        session.expires_fields = commands.check_under(rules, &sample).is_ok();
        if rules < rules::OF_VERSION_1 {
            bail!("{}", rules::needs_upgrade("migration").trim_start_matches("ERR "));
        }
        Ok(session)
    }

    /// The cluster's commands and rules.
    fn commands(&mut self) -> Result<(Commands, u8)> {
        let reply = self.request(Ask::Commands, Kind::Read, &[])?.context(STRANGE)?;
        let mut rest = &reply[..];
        let commands = Commands::take(&mut rest).context(STRANGE)?;
        Ok((commands, rest.first().copied().unwrap_or(1)))
    }

    /// Registers under a new name. Nothing is executed for the old name afterwards.
    fn register(&mut self) -> Result<()> {
        let mut before = Vec::new();
        self.head.door.put(&mut before);
        self.head =
            Head { door: rand::random(), reply_max: self.head.reply_max, ..Head::default() };
        self.request(Ask::Hello, Kind::Write, &before)?.context(STRANGE).map(drop)
    }

    /// Retries a request until it is answered. `None` if the cluster has forgotten this process.
    fn request(&mut self, ask: Ask, kind: Kind, payload: &[u8]) -> Result<Option<Vec<u8>>> {
        self.head.number += u64::from(ask == Ask::Jobs && kind == Kind::Write);
        self.head.floor = self.head.number;
        let (mut deadline, mut request) = (Instant::now() + self.timeout, Vec::new());
        loop {
            let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            self.head.wall_us = wall.as_micros().try_into().unwrap_or(0);
            request.clear();
            extension::put_request(&self.head, ask as u8, &mut request);
            request.extend_from_slice(payload);
            let trouble = match self.client.call(kind, &request) {
                Ok(answer) => {
                    let mut reply = &answer.body[..];
                    match extension::take_reply(&mut reply).context(STRANGE)?.0 {
                        Said::Done => return Ok(Some(reply.to_vec())),
                        // Only messages for this process make a reply long, and a new name discards them.
                        Said::Forgotten | Said::Long => return Ok(None),
                        Said::Refused => bail!("{}", String::from_utf8_lossy(reply)),
                        // The read has to follow a write, which advances the cluster's clock.
                        Said::AsWrite if ask == Ask::Jobs && kind == Kind::Read => {
                            self.status()?;
                            "it defers reads".to_owned()
                        }
                        Said::Later | Said::AsWrite => "its clock is being adjusted".to_owned(),
                    }
                }
                Err(error @ CallError::Refused(Reason::TooLarge | Reason::ReplyTooLong)) => {
                    bail!("{error}. Check that the limits in cluster.ron match the cluster's")
                }
                Err(error) => error.to_string(),
            };
            if Instant::now() >= deadline {
                let why = format!(
                    "the cluster has not answered for {:?} ({trouble}). Check that a majority of the nodes is running",
                    self.timeout
                );
                if !self.is_patient {
                    bail!(why);
                }
                eprintln!("hovercraft-redis: {why}");
                deadline = Instant::now() + self.timeout;
            }
            sleep(RETRY_PAUSE);
        }
    }

    /// Executes one step, and returns its reply. It is sent again if the cluster has forgotten this process, so it
    /// must be idempotent.
    fn run(&mut self, kind: Kind, step: &[u8]) -> Result<Value> {
        let (mut rest, mut payload) = (step, Vec::new());
        loop {
            let steps;
            (steps, rest) = rest.split_at(rest.len().min(self.steps_max));
            let task = if rest.is_empty() { Task::Run } else { Task::Part };
            payload.clear();
            Job { client: PROXY_ITSELF, task, db: 0, resp3: false, steps }.put(&mut payload);
            let Some(reply) = self.request(Ask::Jobs, kind, &payload)? else {
                self.register()?;
                rest = step;
                continue;
            };
            let mut reply = &reply[..];
            let mut finished = Finished::take(&mut reply).context(STRANGE)?;
            while let Some((number, _)) = <(u64, Mail)>::take(&mut reply) {
                self.head.mail += u64::from(number == self.head.mail);
            }
            if rest.is_empty() {
                return Value::take(&mut finished.replies).context(STRANGE);
            }
        }
    }

    /// Executes an import step. An error reply is a [`Refusal`].
    pub(super) fn import(&mut self, words: &[&[u8]]) -> Result<Status> {
        let mut step = Vec::new();
        put_step(&mut step, &["import"], words);
        let reply = self.run(Kind::Write, &step)?;
        if reply.is_error() {
            return Err(Refusal(String::from_utf8_lossy(reply.bytes()).into()).into());
        }
        let text = |place| String::from_utf8_lossy(reply.at(place).bytes()).into_owned();
        let number = |place| text(place).parse().context(STRANGE);
        Ok(Status {
            phase: text(0),
            source: text(1),
            replication_id: text(2),
            offset: number(3)?,
            source_offset: number(4)?,
            lag_ms: number(5)?,
            error: text(6),
        })
    }

    pub(super) fn status(&mut self) -> Result<Status> {
        self.import(&[b"status"])
    }

    /// `maxmemory` and the bytes that count toward it. `None` if a node of release 0.2.0 answers.
    pub(super) fn memory(&mut self) -> Result<Option<(u64, u64)>> {
        let mut step = Vec::new();
        put_step(&mut step, &[], &["memory-limit"]);
        let reply = self.run(Kind::Read, &step)?;
        let number = |place| str::from_utf8(reply.at(place).bytes()).ok()?.parse().ok();
        Ok(number(0).zip(number(1)))
    }

    /// Whether the servers refuse the RDB version of a payload without a value. A node of release 0.2.0 cannot tell.
    pub(super) fn refuses_version(&mut self, payload: &[u8]) -> Result<bool> {
        let mut step = Vec::new();
        put_step(&mut step, &["rdb-version"], &[payload]);
        Ok(self.run(Kind::Read, &step)?.bytes() == b"0")
    }

    pub(super) fn close(mut self) {
        // If this is lost, the cluster forgets the silent process by itself.
        let mut request = Vec::new();
        self.head.ask(Ask::Goodbye, &mut request);
        let _ = self.client.submit(Kind::Write, &request, 0);
        self.client.flush();
        self.client.close(Duration::from_secs(1));
    }
}
