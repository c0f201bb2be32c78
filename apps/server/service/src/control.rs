//! A blocking client that starts, restarts and inspects the server.

mod images;
mod negotiation;
mod operations;

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use hovercraft_client::{Client, ClientBuilder, Kind, Sources};
use server_host::Exit;

use self::negotiation::Occasion;
use crate::images::NEEDS_START;
use crate::members::Members;
use crate::restart::{KILLED, OutsideData};
use crate::wire::{Code, ImageNames, Intent, Phase, Request, RestartOptions, STATUS, Status, Take};
use crate::{NAME, ServerSettings};

/// The usual time between the stop signal and the kill.
pub const GRACE: Duration = Duration::from_secs(10);

/// The interval between two questions to a node.
const POLL: Duration = Duration::from_millis(20);

/// How long the server may take to start.
const START_MAX: Duration = Duration::from_secs(300);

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

    /// Starts the server from the hosts' files, unless it has started before. Returns a warning for each member that is
    /// down or differs. A member that differs exits when it executes the start.
    ///
    /// # Errors
    ///
    /// No majority can run the same server, or it needs [an image](Self::start_on).
    pub fn start(&mut self) -> Result<Vec<String>, ControlError> {
        let (index, status) = self.indexed_status()?;
        if status.phase != Phase::NotStarted {
            return Ok(Vec::new());
        }
        if status.needs_image == Some(true) {
            return Err(failed(NEEDS_START));
        }
        let intent = status.has_version_3().then(Intent::default);
        let launched = self
            .negotiate((index, rand::random()), Occasion::FirstProxy, intent.as_ref())
            .and_then(|(launch, warnings)| {
                self.launch(&Request::launch(None, &launch))?;
                Ok(warnings)
            });
        // Another proxy may have been faster.
        launched
            .or_else(|error| if self.status()?.starts > 0 { Ok(Vec::new()) } else { Err(error) })
    }

    /// [`Self::restart_with`], with the default options and no preparation.
    ///
    /// # Errors
    ///
    /// As [`Self::restart_with`].
    pub fn restart(&mut self, grace: Duration) -> Result<Vec<String>, ControlError> {
        self.restart_with(grace, &RestartOptions::default(), || Ok(()))
    }

    /// Restarts the server with the settings in force, and waits until it listens. It keeps its image, or else gets the
    /// members' current files. The old server gets the stop signal, and is killed after `grace`. Returns a warning for
    /// that kill or a failed shutdown, for each member that is down, and for edits in the hosts' copies of `data`.
    ///
    /// `prepare` runs after the trial, just before the old server gets its signal. Its error cancels the restart.
    ///
    /// # Errors
    ///
    /// Nothing changes if a member differs or cannot run the server, or if files would be lost. If the old server
    /// writes such files while it stops, it starts again. It is also an error if the new server exits.
    pub fn restart_with(
        &mut self,
        grace: Duration,
        options: &RestartOptions,
        prepare: impl FnOnce() -> Result<(), String>,
    ) -> Result<Vec<String>, ControlError> {
        self.restart_naming(None, grace, options, prepare)
    }

    fn restart_naming(
        &mut self,
        images: Option<ImageNames>,
        grace: Duration,
        options: &RestartOptions,
        prepare: impl FnOnce() -> Result<(), String>,
    ) -> Result<Vec<String>, ControlError> {
        let (index, old) = self.indexed_status()?;
        if old.phase == Phase::NotStarted && old.needs_image == Some(true) {
            return Err(failed(NEEDS_START));
        }
        let has_image = images.is_some() || old.image.is_some();
        let occasion = if has_image { Occasion::Restart } else { Occasion::RestartOnHosts };
        let (has_options, grace_us) =
            (old.has_version_3(), grace.as_micros().try_into().unwrap_or(u64::MAX));
        let intent = has_options.then(|| Intent { grace_us, options: options.clone(), images });
        let token = rand::random();
        let trial = (if has_options { self.permit_trial(token)? } else { index }, token);
        let (starts, warnings) = if old.phase == Phase::NotStarted {
            let (launch, warnings) = self.negotiate(trial, occasion, intent.as_ref())?;
            self.launch(&Request::launch(None, &launch))?;
            (0, warnings)
        } else {
            let needs_options =
                !options.discards_all() || options.signal != RestartOptions::default().signal;
            if needs_options && !has_options {
                return Err(failed(NEEDS_UPGRADE));
            }
            let (mut launch, warnings) = self.negotiate(trial, occasion, intent.as_ref())?;
            let settings =
                ServerSettings::from_text(&launch.description.settings).map_err(failed)?;
            if !has_options && old.needs_restart && settings.server.data.is_some() {
                return Err(failed(MAY_OVERWRITE));
            }
            prepare().map_err(failed)?;
            launch.date_us = crate::wire::date_us();
            let request = Request::restart(grace_us, &launch, has_options.then_some(options));
            (self.launch(&request)?, warnings)
        };
        // The last exit of a server that was not running precedes the signal.
        let signal = (old.phase == Phase::Listening).then_some(options.signal);
        self.await_start(starts, grace, signal, warnings)
    }

    /// Waits until the server listens after more than `starts` starts. `signal` is the one that the old server got.
    fn await_start(
        &mut self,
        starts: u64,
        grace: Duration,
        signal: Option<u8>,
        mut warnings: Vec<String>,
    ) -> Result<Vec<String>, ControlError> {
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
                let failure = || failed_shutdown(&status.last_exit?, signal?);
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

    fn client(&mut self) -> Result<&mut Client, ControlError> {
        let client = match self.client.take() {
            Some(client) => client,
            None => {
                let builder = self
                    .builder
                    .clone()
                    .connect_timeout(self.builder.get_connect_timeout().saturating_add(self.slack))
                    .request_timeout(self.builder.get_request_timeout().saturating_add(self.slack));
                builder.connect().map_err(failed)?
            }
        };
        Ok(self.client.insert(client))
    }

    fn call(
        &mut self,
        kind: Kind,
        request: &[u8],
    ) -> Result<hovercraft_client::Answer, ControlError> {
        self.client()?.call(kind, request).map_err(|error| {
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
}

impl Drop for Control {
    fn drop(&mut self) {
        self.close();
    }
}
