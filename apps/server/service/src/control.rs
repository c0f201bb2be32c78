//! A blocking client that starts, restarts and inspects the server.
//!
//! Before a start, every member makes a trial start and describes its CPU and the files that the server reads. The
//! start entry holds the files of a majority, and the CPU features that those members share.

mod operations;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use hovercraft_client::{Client, ClientBuilder, Kind, ListenError, Sources};
use server_host::Exit;

use crate::members::Members;
use crate::restart::{KILLED, NOT_RESTARTED, OutsideData};
use crate::wire::{
    self, Code, Description, Intent, Launch, Phase, Request, RestartOptions, STATUS, Status, Take,
};
use crate::{NAME, ServerSettings};

/// The usual time between the stop signal and the kill.
pub const GRACE: Duration = Duration::from_secs(10);

/// The interval between two questions to a node.
const POLL: Duration = Duration::from_millis(20);

/// How long the server may take to start.
const START_MAX: Duration = Duration::from_secs(300);

/// How long a trial may take, including its copy of the data.
const TRIAL_MAX: Duration = Duration::from_secs(3_600);

/// A start copies the data like its trial, and a durable node also writes and checks a second copy. The nodes answer
/// nothing meanwhile, so requests wait longer by this many times the trial's duration.
const START_PER_TRIAL: u32 = 4;

const NEEDS_UPGRADE: &str = "the server was not restarted. Before version 3, the service cannot check which files \
                             would be lost, and sends only SIGTERM. Run `hovercraft-ctl upgrade`. Or use `--discard /` \
                             without `--signal`, which keeps only the data directory of the running server";

const MAY_OVERWRITE: &str = "the server was not restarted, because its settings have changed. Before version 3, the \
                             service would overwrite the server's files in a newly named `data`. Run `hovercraft-ctl \
                             upgrade` first";

const MAY_CONTINUE: &str = "The restart has begun, and continues without this command. Check it with `hovercraft-ctl \
                            server status` before you repeat it";

const MAY_BEGIN: &str = "The request may still take effect. Check it with `hovercraft-ctl server status` before you \
                         repeat it";

const WAS_KILLED: &str = "the old server did not exit within the grace period and was killed, so it may have lost data \
                          as in a crash. Next time, raise `--grace`, or choose its stop signal with `--signal`";

/// A failure. Its text names the cause and the remedy.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct ControlError(String);

fn failed(error: impl ToString) -> ControlError {
    ControlError(error.to_string())
}

fn foreign() -> ControlError {
    failed(format!(
        "cannot parse the cluster's reply. Check that the nodes run `service: {NAME}` of this release"
    ))
}

/// A warning if the old server's exit is no usual response to its stop signal.
fn failed_shutdown(exit: &str, signal: u8) -> Option<String> {
    Exit::orderly(signal).iter().all(|it| it.to_string() != exit).then(|| {
        format!(
            "the old server {exit}, so it may have lost data as in a crash. See its log in `hovercraft-ctl server \
             status`"
        )
    })
}

/// The result of a request, or `None` if it came too early.
fn result_of(reply: &[u8]) -> Result<Option<&[u8]>, ControlError> {
    match Code::split(reply).ok_or_else(foreign)? {
        (Code::Done, body) => Ok(Some(body)),
        (Code::Early, _) => Ok(None),
        (Code::Refused, text) => Err(failed(String::from_utf8_lossy(text))),
    }
}

/// A member's description and its ignored edits. The outer error means that it is unreachable.
type Described = Result<Result<(Description, Vec<String>), ControlError>, ListenError>;

/// A client of a group with the service `server`.
#[derive(Debug)]
pub struct Control {
    builder: ClientBuilder,
    members: Members,
    client: Option<Client>,
    /// What the last trial has added to the timeouts of `client`.
    slack: Duration,
}

impl Control {
    /// Creates a client of the builder's group. It sends nothing yet.
    ///
    /// # Errors
    ///
    /// The group runs another service.
    pub fn of(builder: &ClientBuilder) -> Result<Self, ControlError> {
        let cluster = builder.get_cluster();
        cluster.group(builder.get_group()).filter(|group| group.service == NAME).ok_or_else(|| {
            let file = cluster.file.display();
            failed(format!(
                "{file}: the group does not have `service: {NAME}`. Select another one with --group"
            ))
        })?;
        Ok(Self {
            builder: builder.clone(),
            members: Members::of(builder),
            client: None,
            slack: Duration::ZERO,
        })
    }

    /// The current status, from any node.
    ///
    /// # Errors
    ///
    /// The cluster does not answer.
    pub fn status(&mut self) -> Result<Status, ControlError> {
        Ok(self.indexed_status()?.1)
    }

    /// The status of the member with this admin address. It needs no leader.
    ///
    /// # Errors
    ///
    /// The member does not answer.
    pub fn status_of(&self, admin: SocketAddr) -> Result<Status, ControlError> {
        Status::from_reply(&self.read_from(admin, STATUS)?.body).ok_or_else(foreign)
    }

    /// The server's files outside `data` on this member. They are unknown until a start under version 3 of the service.
    ///
    /// # Errors
    ///
    /// The member does not answer.
    pub fn outside_data_of(&self, admin: SocketAddr) -> Result<Option<OutsideData>, ControlError> {
        let answer = self.read_from(admin, OutsideData::REQUEST)?;
        // A node of release 0.2.0 refuses the request.
        let (Code::Done, mut body) = Code::split(&answer.body).ok_or_else(foreign)? else {
            return Ok(None);
        };
        OutsideData::take(&mut body).map(Some).ok_or_else(foreign)
    }

    fn read_from(
        &self,
        admin: SocketAddr,
        request: &[u8],
    ) -> Result<hovercraft_client::Answer, ControlError> {
        let reader = self.builder.reader(&Sources::only(vec![admin]));
        reader.and_then(|mut it| it.read_at_least(0, request)).map_err(failed)
    }

    /// Starts the server unless it has started before. Returns a warning for each member that is down or differs. A
    /// member that differs exits when it executes the start.
    ///
    /// # Errors
    ///
    /// No majority can run the same server.
    pub fn start(&mut self) -> Result<Vec<String>, ControlError> {
        let (index, status) = self.indexed_status()?;
        if status.phase != Phase::NotStarted {
            return Ok(Vec::new());
        }
        let intent = status.has_version_3().then(Intent::default);
        let launched = self.negotiate((index, rand::random()), false, intent.as_ref()).and_then(
            |(launch, warnings)| {
                self.launch(&Request::launch(None, &launch))?;
                Ok(warnings)
            },
        );
        // Another proxy may have been faster.
        launched
            .or_else(|error| if self.status()?.starts > 0 { Ok(Vec::new()) } else { Err(error) })
    }

    /// [`Self::restart_with`] and the default options.
    ///
    /// # Errors
    ///
    /// As [`Self::restart_with`].
    pub fn restart(&mut self, grace: Duration) -> Result<Vec<String>, ControlError> {
        self.restart_with(grace, &RestartOptions::default())
    }

    /// Restarts the server with the members' current files and the settings in force, and waits until it listens. The
    /// old server gets the stop signal, and is killed after `grace`. Returns a warning for that kill or a failed shutdown, for each
    /// member that is down, and for edits in the hosts' copies of the data directory.
    ///
    /// # Errors
    ///
    /// Nothing changes if a member differs or cannot run the server, or if files would be lost. If the old server
    /// writes such files while it stops, it starts again. It is also an error if the new server exits.
    pub fn restart_with(
        &mut self,
        grace: Duration,
        options: &RestartOptions,
    ) -> Result<Vec<String>, ControlError> {
        let (index, old) = self.indexed_status()?;
        let (has_options, grace_us) =
            (old.has_version_3(), grace.as_micros().try_into().unwrap_or(u64::MAX));
        let intent = has_options.then(|| Intent { grace_us, options: options.clone() });
        let token = rand::random();
        let trial = (if has_options { self.permit_trial(token)? } else { index }, token);
        let (starts, mut warnings) = if old.phase == Phase::NotStarted {
            let (launch, warnings) = self.negotiate(trial, true, intent.as_ref())?;
            self.launch(&Request::launch(None, &launch))?;
            (0, warnings)
        } else {
            let needs_options =
                !options.discards_all() || options.signal != RestartOptions::default().signal;
            if needs_options && !has_options {
                return Err(failed(NEEDS_UPGRADE));
            }
            let (launch, warnings) = self.negotiate(trial, true, intent.as_ref())?;
            let settings =
                ServerSettings::from_text(&launch.description.settings).map_err(failed)?;
            if !has_options && old.needs_restart && settings.server.data.is_some() {
                return Err(failed(MAY_OVERWRITE));
            }
            let request = Request::restart(grace_us, &launch, has_options.then_some(options));
            (self.launch(&request)?, warnings)
        };
        let began = Instant::now();
        loop {
            let status =
                self.status().map_err(|error| failed(format!("{error}. {MAY_CONTINUE}")))?;
            let is_new = status.starts > starts;
            let kill = (status.last_exit.as_deref() == Some(KILLED)).then_some(WAS_KILLED);
            if let Some(why) = status.cancellation.filter(|why| is_new && !why.is_empty()) {
                let kill = kill.map(|text| format!("\nwarning: {text}")).unwrap_or_default();
                return Err(failed(format!(
                    "the restart was cancelled, and the old server was started again on all its files. {why}{kill}"
                )));
            }
            if is_new && status.phase == Phase::Listening {
                // The last exit of a server that was not running precedes the signal.
                let exit = status.last_exit.filter(|_| old.phase == Phase::Listening);
                let failure = || exit.and_then(|exit| failed_shutdown(&exit, options.signal));
                warnings.extend(kill.map(str::to_owned).or_else(failure));
                return Ok(warnings);
            }
            if status.starts > starts + 1 || (is_new && status.phase == Phase::Waiting) {
                let (exit, log) = (status.last_exit.unwrap_or_default(), status.log.join("\n"));
                return Err(failed(format!(
                    "the new server has exited ({exit}). Correct its settings, or its files with `hovercraft-ctl server \
                     put`, and restart it again. Its last output:\n{log}"
                )));
            }
            if began.elapsed() > grace.saturating_add(START_MAX + self.slack) {
                return Err(failed(format!(
                    "the server is still {}. See the nodes' logs",
                    status.phase
                )));
            }
            thread::sleep(POLL);
        }
    }

    fn call(
        &mut self,
        kind: Kind,
        request: &[u8],
    ) -> Result<hovercraft_client::Answer, ControlError> {
        let client = match &mut self.client {
            Some(client) => client,
            None => {
                let builder = self
                    .builder
                    .clone()
                    .connect_timeout(self.builder.get_connect_timeout().saturating_add(self.slack))
                    .request_timeout(self.builder.get_request_timeout().saturating_add(self.slack));
                self.client.insert(builder.connect().map_err(failed)?)
            }
        };
        client.call(kind, request).map_err(|error| {
            let is_unknown = kind == Kind::Write && error.may_have_been_executed();
            if is_unknown { failed(format!("{error}. {MAY_BEGIN}")) } else { failed(error) }
        })
    }

    fn close(&mut self) {
        if let Some(client) = self.client.take() {
            client.close(self.builder.get_request_timeout() / 5);
        }
    }

    fn request_max(&self) -> usize {
        let group = self.builder.get_cluster().group(self.builder.get_group());
        group.map_or(0, |it| it.limits.request_max as usize)
    }

    fn indexed_status(&mut self) -> Result<(u64, Status), ControlError> {
        let answer = self.call(Kind::Read, STATUS)?;
        Ok((answer.index, Status::from_reply(&answer.body).ok_or_else(foreign)?))
    }

    /// Returns the number of earlier starts.
    fn launch(&mut self, request: &[u8]) -> Result<u64, ControlError> {
        if request.len() > self.request_max() {
            let len = request.len();
            return Err(failed(format!(
                "the list of the server's files needs {len} bytes. Raise limits.request_max. From version 3 of the \
                 service on, those in `data` do not count"
            )));
        }
        let answer = self.call(Kind::Write, request)?;
        result_of(&answer.body)?.and_then(|mut body| body.u64()).ok_or_else(foreign)
    }

    /// Describes all members at once, from a log index on. With `is_strict`, every member that answers must agree.
    fn negotiate(
        &mut self,
        (index, token): (u64, u64),
        is_strict: bool,
        intent: Option<&Intent>,
    ) -> Result<(Launch, Vec<String>), ControlError> {
        // The trial can outlast the session.
        self.close();
        self.members.refresh(index);
        let (members, began) = (self.members.addresses(), Instant::now());
        let (majority, done) = (members.len() / 2 + 1, AtomicUsize::new(0));
        let answers: Vec<OnceLock<Described>> = members.iter().map(|_| OnceLock::new()).collect();
        let (builder, request) = (&self.builder, &Request::describe(token, intent));
        thread::scope(|scope| {
            for (&admin, answer) in members.iter().zip(&answers) {
                let done = &done;
                scope.spawn(move || {
                    let described =
                        describe(builder, admin, index, request, || done.load(Relaxed) >= majority);
                    done.fetch_add(described.is_ok().into(), Relaxed);
                    let _ = answer.set(described);
                });
            }
        });
        let answers: Vec<Described> =
            answers.into_iter().filter_map(OnceLock::into_inner).collect();
        self.slack = began.elapsed() * START_PER_TRIAL;
        let mut refusals = answers.iter().flatten().filter_map(|it| it.as_ref().err());
        if let Some(refusal) = refusals.find(|it| it.0.starts_with(NOT_RESTARTED)) {
            return Err(refusal.clone());
        }
        let all = || answers.iter().flatten().flatten().map(|(description, _)| description);
        let agreeing =
            |one: &Description| all().filter(|it| it.difference(one).is_none()).collect::<Vec<_>>();
        let agreed = all().map(agreeing).max_by_key(Vec::len).unwrap_or_default();
        let (mut warnings, mut is_disputed) = (Vec::new(), false);
        for (&admin, answer) in members.iter().zip(&answers) {
            let trouble = match answer {
                Ok(Ok((own, _))) => agreed
                    .first()
                    .and_then(|it| own.difference(it))
                    .map(|why| format!("differs: {why}")),
                Ok(Err(error)) => Some(format!("cannot run the server: {error}")),
                Err(error) => Some(format!("does not answer: {error}")),
            };
            is_disputed |= trouble.is_some() && answer.is_ok();
            warnings
                .extend(trouble.map(|trouble| format!("{} {trouble}", self.members.name(admin))));
        }
        if agreed.len() < majority || (is_strict && is_disputed) {
            let (verb, who, hint) = if is_strict {
                (
                    "restarted",
                    "Every running node",
                    " To change a file in `data`, use `hovercraft-ctl server put`.",
                )
            } else {
                ("started", "A majority", "")
            };
            return Err(failed(format!(
                "the server was not {verb}. {who} must be able to run it, with equal files.{hint}\n{}",
                warnings.join("\n")
            )));
        }
        let cpu = agreed.iter().fold(agreed[0].cpu.clone(), |cpu, it| cpu.common(&it.cpu));
        let mut description = Description { cpu, ..agreed[0].clone() };
        for name in
            agreed.iter().flat_map(|it| description.manifest.drop_attributes_unlike(&it.manifest))
        {
            warnings.push(format!(
                "the nodes' copies of `data` have different {name}, so the server does not get them. `rsync -aH` \
                 copies them"
            ));
        }
        warnings.extend(self.ignored_edits(&answers));
        Ok((Launch { description, nonce: rand::random(), date_us: wire::date_us() }, warnings))
    }

    /// A warning for each set of files that members have reported.
    fn ignored_edits(&self, answers: &[Described]) -> Vec<String> {
        let mut nodes_by_files = BTreeMap::<_, Vec<_>>::new();
        for (&admin, answer) in self.members.addresses().iter().zip(answers) {
            if let Ok(Ok((_, files))) = answer
                && !files.is_empty()
            {
                nodes_by_files.entry(files.join(", ")).or_default().push(self.members.name(admin));
            }
        }
        let warn = |(files, nodes): (String, Vec<String>)| {
            format!(
                "the server keeps its own `data`, and ignores these later edits on the host of {}: {files}. Use \
                 `hovercraft-ctl server put`",
                nodes.join(", ")
            )
        };
        nodes_by_files.into_iter().map(warn).collect()
    }
}

/// A node of release 0.2.0 reports no edits.
fn parse_described(mut body: &[u8]) -> Result<(Description, Vec<String>), ControlError> {
    let description = Description::take(&mut body).ok_or_else(foreign)?;
    Ok((description, OutsideData::take(&mut body).map(|it| it.lines()).unwrap_or_default()))
}

/// Asks one member until its trial start has ended. An unreachable one is given up once `has_majority` holds.
fn describe(
    builder: &ClientBuilder,
    admin: SocketAddr,
    index: u64,
    request: &[u8],
    has_majority: impl Fn() -> bool,
) -> Described {
    let (began, timeout) = (Instant::now(), builder.get_request_timeout());
    let impatient = builder.clone().request_timeout(timeout / 5);
    let mut reader = impatient.reader(&Sources::only(vec![admin]))?;
    let mut heard_at = began;
    while began.elapsed() < TRIAL_MAX {
        match reader.read_at_least(index, request) {
            Ok(answer) => match result_of(&answer.body).transpose() {
                Some(body) => return Ok(body.and_then(parse_described)),
                None => heard_at = Instant::now(),
            },
            Err(ListenError::Unavailable(_)) if !has_majority() && heard_at.elapsed() < timeout => {
            }
            Err(error) => return Err(error),
        }
        thread::sleep(POLL);
    }
    Ok(Err(failed(format!("its trial start did not end within {TRIAL_MAX:?}"))))
}

impl Drop for Control {
    fn drop(&mut self) {
        self.close();
    }
}
