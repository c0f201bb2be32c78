//! Executes the requests and callbacks.

use core::ops::RangeInclusive;

use hovercraft_config::{OutputCheck, hide_arguments};
use hovercraft_machine::{Caller, CloseReason, Machine};
use r2p2::service::{ChangesState, Metric, Outcome, Reply, RestoreError, Snapshot};
use server_host::Input;
use tracing::error;

use crate::host_reads::{HostHashes, Stamp};
use crate::images::{HAS_STARTED, ImageFile, Uploads};
use crate::operations::NEEDS_OPERATOR;
use crate::proxies::server_id;
use crate::restart::OutsideData;
use crate::supervisor::{DATE_MAX_US, Supervisor};
use crate::wire::{
    Attach, Attached, Batch, Code, FOR_OPERATORS, FREE_SPACE, IMAGES_FROM, Launch, Phase, Record,
    Request, RestartOptions, Status,
};
use crate::{Env, Server, ServerSettings, platform, program, snapshot};

const FOREIGN: &str = "this cluster runs the service `server`, and cannot parse the request. Connect through \
                       hovercraft-proxy of the same release";

const CONTRADICTED: &str = "this node's state is wrong: clients have got output that depends on other host files than \
                            it has read. It waits for a repair. Without a majority, save and restore the state of a node \
                            that lacks this notice (docs/operations/servers.md)";

/// Why a request has no result (S2).
enum Refusal {
    Early,
    Because(String),
}

impl From<&str> for Refusal {
    fn from(text: &str) -> Self {
        Self::Because(text.to_owned())
    }
}

/// Writes the code and then the result.
fn answer(reply: &mut Reply<'_>, result: Result<impl AsRef<[u8]>, Refusal>) -> Outcome {
    let (code, body, outcome) = match &result {
        Ok(body) => (Code::Done, body.as_ref(), Outcome::Done),
        Err(Refusal::Early) => (Code::Early, &[][..], Outcome::Failed),
        Err(Refusal::Because(text)) => (Code::Refused, text.as_bytes(), Outcome::Failed),
    };
    reply.write(&[code as u8]);
    reply.write(body);
    outcome
}

fn encoded(put: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    put(&mut bytes);
    bytes
}

impl Server {
    pub(crate) fn phase(&self) -> Phase {
        self.supervisor.as_ref().map_or(Phase::NotStarted, Supervisor::phase)
    }

    fn advance(&mut self, env: &mut Env) {
        if let Some(supervisor) = &mut self.supervisor {
            supervisor.advance(env, &mut self.proxies, &mut self.local);
        }
    }

    /// Runs the server if necessary, and emits its output.
    fn settle(&mut self, env: &mut Env) {
        self.advance(env);
        self.flush(env);
    }

    fn flush(&mut self, env: &mut Env) {
        while let Some(overflowed) = self.proxies.flush(env) {
            self.detach(env, overflowed);
            self.advance(env);
        }
    }

    fn detach(&mut self, env: &mut Env, proxy: u32) {
        for connection in self.proxies.detach(env, proxy) {
            self.supervisor.iter_mut().for_each(|it| it.push(Input::Reset { connection }));
        }
    }

    /// Starts the server, or restarts it if there is a grace period. Returns the number of earlier starts.
    fn launch(
        &mut self,
        env: &mut Env,
        restart: Option<(u64, RestartOptions)>,
        launch: Launch,
    ) -> Result<[u8; 8], Refusal> {
        let starts = self.supervisor.as_ref().map_or(0, |it| it.state.starts);
        let named = self.named(env, launch.images).map_err(Refusal::Because);
        match (&mut self.supervisor, restart) {
            (Some(_), None) if launch.images.is_some() => return Err(HAS_STARTED.into()),
            (Some(_), None) => {}
            _ if launch.description.settings != env.settings().text => {
                return Err("the settings changed during the trial start. Try again".into());
            }
            _ if launch.date_us > DATE_MAX_US => {
                return Err("the date is invalid. Set this host's clock".into());
            }
            (None, Some(_)) => return Err(Refusal::Early),
            (None, None) => {
                self.supervisor = Some(Supervisor::start(env, &self.local, &launch, named?));
                self.uploads = Uploads::default();
            }
            (Some(supervisor), Some(how)) => {
                supervisor
                    .stop(env, &self.local, how, launch, named?.root)
                    .map_err(Refusal::Because)?;
                self.uploads = Uploads::default();
            }
        }
        self.settle(env);
        Ok(starts.to_be_bytes())
    }

    fn attach(&mut self, env: &mut Env, attach: &Attach) -> Result<Vec<u8>, Refusal> {
        let supervisor = self.supervisor.as_mut().ok_or(Refusal::Early)?;
        let checks_before = env.settings().server.check == OutputCheck::Before;
        let inline_max = if checks_before { 0 } else { attach.inline_max };
        self.proxies.change_host_hashes(|hashes| hashes.enter_cluster(env.cluster_id()));
        let proxy = env.caller().and_then(|caller| self.proxies.attach(env, caller, inline_max));
        let (proxy, stream) =
            proxy.zip(env.caller().and_then(|it| it.session())).ok_or("a proxy needs a session")?;
        supervisor.reseed(&attach.nonce); // S4
        supervisor.observe_date(env, attach.date_us);
        let attached = Attached {
            proxy,
            stream,
            checks_before,
            ports: supervisor.state.program.ports.clone(),
        };
        self.settle(env);
        Ok(encoded(|to| attached.put(to)))
    }

    /// Applies a batch once, and returns the frame of its reply.
    fn apply(
        &mut self,
        env: &mut Env,
        batch: &Batch,
        mut records: &[u8],
    ) -> Result<&[u8], Refusal> {
        const DETACHED: &str = "the cluster has dropped this proxy and its connections";
        let session = env.caller().and_then(|caller| caller.session());
        let proxy =
            self.proxies.by_number.get_mut(&batch.proxy).filter(|it| Some(it.session) == session);
        let (proxy, supervisor) = proxy.zip(self.supervisor.as_mut()).ok_or(DETACHED)?;
        if batch.sequence > proxy.next_batch {
            return Err(Refusal::Early);
        }
        if batch.sequence == proxy.next_batch {
            if batch.acknowledged > 0 {
                env.acknowledge(proxy.session, batch.acknowledged);
            }
            supervisor.observe_date(env, batch.date_us);
            let mut released = None;
            while let Some(record) = Record::take(&mut records) {
                released = Stamp::in_record(&record).or(released);
                let (number, connection) =
                    (record.connection(), server_id(batch.proxy, record.connection()));
                let input = match (record, proxy.connections.contains(&number)) {
                    (Record::Open(_, port, peer), false)
                        if supervisor.accepts(port) && proxy.open(number) =>
                    {
                        Input::Open { connection, port, peer }
                    }
                    (Record::Open(..), false) => {
                        proxy.send(env, Record::Closed(number));
                        continue;
                    }
                    (Record::Open(..), true) | (_, false) => continue,
                    (Record::Data(_, bytes), true) => {
                        self.local.input_bytes += bytes.len() as u64;
                        Input::Data { connection, bytes }
                    }
                    (Record::End(_), true) => Input::End { connection },
                    (Record::Progress(_, offset), true) => Input::Taken { connection, offset },
                    (Record::Reset(_), true) => Input::Taken { connection, offset: u64::MAX },
                    (Record::Closed(_), true) => {
                        proxy.connections.remove(&number);
                        Input::Reset { connection }
                    }
                };
                supervisor.push(input);
            }
            released.into_iter().for_each(|stamp| self.check_released(env, stamp));
            self.advance(env);
            self.proxies.by_number.get_mut(&batch.proxy).ok_or(DETACHED)?.end_batch(env);
            self.flush(env);
        }
        Ok(self.proxies.by_number.get(&batch.proxy).ok_or(DETACHED)?.reply(batch.sequence))
    }

    fn check_released(&mut self, env: &Env, stamp: Stamp) {
        if env.version() >= 3
            && self.proxies.change_host_hashes(|hashes| hashes.check(env.cluster_id(), stamp))
        {
            error!(index = stamp.index, "{CONTRADICTED}");
        }
    }

    fn outside_data(&self) -> Result<Vec<u8>, Refusal> {
        let known = self.supervisor.as_ref().filter(|it| it.state.restarts.knows_files);
        let Supervisor { state, instance, .. } = known.ok_or(Refusal::Early)?;
        let files = OutsideData::list(&mut instance.borrow_mut(), state);
        Ok(encoded(|to| files.put(to)))
    }

    fn status(&self, env: &Env) -> Status {
        let wanted = program(&env.settings().server);
        let running = self.supervisor.as_ref().map_or(&wanted, |it| &it.state.program);
        let contradiction = (self.proxies.host_hashes.salt() != 0).then(|| CONTRADICTED.to_owned());
        let status = Status {
            phase: self.phase(),
            command: hide_arguments(&running.command),
            ports: running.ports.clone(),
            checks_before: env.settings().server.check == OutputCheck::Before,
            needs_restart: platform::differs(running, &wanted),
            limits: wanted.platform.limits,
            proxies: self.proxies.by_number.len().try_into().unwrap_or(u32::MAX),
            connections: self.proxies.connections(),
            log: self.local.log_lines(),
            notices: self.local.notices.iter().cloned().chain(contradiction).collect(),
            cancellation: (env.version() >= 3).then(String::new),
            image: self.running_image().map(ImageFile::hash),
            data_path: program(&env.settings().server).data_path().to_owned(),
            needs_image: (env.version() >= IMAGES_FROM).then(|| self.needs_image(env)),
            ..Status::default()
        };
        let Some(Supervisor { state, instance, .. }) = &self.supervisor else { return status };
        let is_alive = status.phase != Phase::Waiting;
        Status {
            cancellation: (env.version() >= 3).then(|| state.restarts.cancellation.clone()),
            usage: instance.borrow().step().usage,
            starts: state.starts,
            crashes: state.crashes,
            last_exit: Some(state.last_exit.clone()),
            started_index: state.started_index,
            uptime_us: if is_alive {
                env.log_time_us().saturating_sub(state.started_us)
            } else {
                0
            },
            date_us: state.date_us(env),
            process_id: if is_alive { instance.borrow().process_id() } else { 0 },
            ..status
        }
    }
}

impl Machine for Server {
    type Settings = ServerSettings;

    /// Version 2 postpones the timer when a request has run the server. Version 3 has [`RestartOptions`], and its
    /// restarts lose no files without permission. It also stamps its frames ([`crate::host_reads`]). Version 4 has
    /// images.
    const VERSIONS: RangeInclusive<u16> = 1..=IMAGES_FROM;
    const OPERATOR_REQUESTS: &'static [(u16, &'static [u8])] = FOR_OPERATORS;

    fn execute(&mut self, env: &mut Env, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        match Request::parse_in(env.version(), request) {
            Some(Request::Batch(batch, records)) => answer(reply, self.apply(env, &batch, records)),
            Some(Request::Attach(attach)) => answer(reply, self.attach(env, &attach)),
            Some(Request::Start(launch)) => answer(reply, self.launch(env, None, launch)),
            Some(Request::Restart { grace_us, launch, options }) => answer(
                reply,
                self.launch(env, Some((grace_us, options.unwrap_or_default())), launch),
            ),
            Some(Request::Operation(operation)) => {
                let result = self.operate(env, &operation).inspect(|_| self.settle(env));
                answer(reply, result.map_err(Refusal::Because))
            }
            // Their results differ between nodes.
            Some(Request::Status | Request::Describe { .. }) => {
                answer(reply, Err::<&[u8], _>("send this request as a read".into()))
            }
            None => answer(reply, Err::<&[u8], _>(FOREIGN.into())),
        }
    }

    fn query(
        &self,
        env: &Env,
        request: &[u8],
        reply: &mut Reply<'_>,
    ) -> Result<Outcome, ChangesState> {
        let result = match Request::parse_in(env.version(), request) {
            Some(Request::Status) => Ok(encoded(|to| self.status(env).put(to))),
            Some(Request::Describe { token, intent }) => {
                let described =
                    self.local.describe(token, env.settings(), || self.trial(env, token, intent));
                described.ok_or(Refusal::Early).and_then(|it| it.map_err(Refusal::Because))
            }
            // The leader orders such a write as a read if its client may not operate.
            _ if FOR_OPERATORS
                .iter()
                .any(|&(first, it)| env.version() >= first && request.starts_with(it)) =>
            {
                Err(NEEDS_OPERATOR.into())
            }
            Some(_) => return Err(ChangesState),
            None if request == OutsideData::REQUEST => self.outside_data(),
            None if request == FREE_SPACE => {
                self.space().map(|space| encoded(|to| space.put(to))).map_err(Refusal::Because)
            }
            None => match self.proxies.host_hashes.answer(request) {
                Some(has_all) => Ok(vec![has_all.into()]),
                None => Err(FOREIGN.into()),
            },
        };
        Ok(answer(reply, result))
    }

    fn on_timer(&mut self, env: &mut Env, _id: u64) {
        self.supervisor.iter_mut().for_each(Supervisor::wake);
        self.settle(env);
    }

    fn on_session_close(&mut self, env: &mut Env, caller: Caller, _reason: CloseReason) {
        if let Some(proxy) = caller.session().and_then(|session| self.proxies.of_session(session)) {
            self.detach(env, proxy);
            self.settle(env);
        }
    }

    fn on_configure(&mut self, env: &mut Env, _previous_version: u16) {
        // A stream reserves its capacity, but takes only the memory of its events.
        env.set_stream_bytes_max(u64::MAX);
        if self.supervisor.as_mut().is_some_and(|it| it.apply_limits(env)) {
            self.settle(env);
        }
    }

    /// The byte streams now have a hole, so all connections end. Unless only a request is at fault, so does the server.
    fn on_skip(&mut self, env: &mut Env, only_request: bool) {
        self.local.replay.get_mut().abandon();
        if let Some(supervisor) = self.supervisor.as_mut().filter(|_| !only_request) {
            supervisor.abort(env, &self.local);
        }
        while let Some(&proxy) = self.proxies.by_number.keys().next() {
            if only_request {
                self.detach(env, proxy)
            } else {
                drop(self.proxies.detach(env, proxy))
            }
        }
        self.settle(env);
    }

    fn on_backup_loaded(&mut self, _: u64, _: u16) {
        self.proxies.change_host_hashes(HostHashes::accept);
    }

    fn output_hash(&self) -> Option<u64> {
        Some(self.supervisor.as_ref().map_or(0, |supervisor| {
            let step = supervisor.instance.borrow().step();
            let hash = step.output_hash ^ step.call_hash.rotate_left(32) ^ supervisor.state.starts;
            hash ^ self.proxies.host_hashes.salt()
        }))
    }

    fn replay_floor(&self) -> u64 {
        self.supervisor.as_ref().map_or(0, |supervisor| supervisor.state.agreed_index)
    }

    fn snapshot(&self, version: u16) -> Box<dyn Snapshot> {
        Box::new(snapshot::Image::of(self, version))
    }

    fn restore(&mut self, version: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        snapshot::restore(self, version, snapshot)?;
        if self.proxies.host_hashes.salt() != 0 {
            error!("after loading a snapshot, {CONTRADICTED}");
        }
        Ok(())
    }

    #[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
    fn export_metrics(&self, report: &mut dyn FnMut(Metric)) {
        let (local, is_listening) = (&self.local, self.phase() == Phase::Listening);
        let (starts, crashes) =
            self.supervisor.as_ref().map_or((0, 0), |it| (it.state.starts, it.state.crashes));
        let (proxies, connections) = (self.proxies.by_number.len(), self.proxies.connections());
        let aborts = self.supervisor.as_ref().map_or(0, |it| it.state.steps.aborts);
        let pause = local.pause.get().as_secs_f64();
        for metric in [
            Metric::gauge(
                "server_listening",
                "Whether the server listens",
                u8::from(is_listening).into(),
            ),
            Metric::gauge(
                "server_state_wrong",
                "Whether this node has read other host files than the clients' output came from",
                u8::from(self.proxies.host_hashes.salt() != 0).into(),
            ),
            Metric::gauge("server_proxies", "Connected proxies", proxies as f64),
            Metric::gauge("server_connections", "Open client connections", connections as f64),
            Metric::counter("server_starts", "Starts of the server", starts),
            Metric::counter("server_crashes", "Exits that no restart asked for", crashes),
            Metric::counter("server_aborts", "Slow entries that were aborted", aborts),
            Metric::counter("server_input_bytes", "Bytes from clients", local.input_bytes),
            Metric::counter("server_output_bytes", "Bytes to clients", local.output_bytes),
            Metric::counter(
                "server_notices",
                "Notices of the runtime, such as unsupported calls",
                local.notices_total,
            ),
            Metric::gauge(
                "server_checkpoint_pause_seconds",
                "The pause of the last checkpoint",
                pause,
            ),
        ] {
            report(metric);
        }
    }
}
