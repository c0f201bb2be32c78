//! Starts the server, runs it, and starts it again after an exit. Every decision depends only on the log.
//!
//! Invariants:
//! - U1. The server never keeps pushed input between two calls, so a checkpoint is complete.
//! - U2. An exit closes all connections. No connection opens until the next start.
//! - U3. The calendar only moves forward, except at an operator's restart.

use core::cell::RefCell;
use core::mem::take;

use server_host::{
    Attributes, Cpu, Input, Instance, Keep, Manifest, Origin, Output, Program, Rules,
};
use tracing::{info, warn};

use crate::images::{ImageFile, Named, Roots};
use crate::local::Local;
use crate::proxies::Proxies;
use crate::restart::{KILLED, NOT_RESTARTED, Restarts};
use crate::secret::{DIFFERS, derive};
use crate::steps::Steps;
use crate::wire::{Launch, Phase, Put, Record, RestartOptions, Take};
use crate::{Env, ServerSettings, or_exit, program};

/// The machine's only timer.
const TIMER: u64 = 0;

/// The shortest wait for the server's own timers, which bounds the rate of ticks.
const TICK_US: u64 = 1_000;

/// The delay after the second early exit in a row. It doubles up to the maximum. The first exit has no delay.
const DELAY_FIRST_US: u64 = 100_000;
const DELAY_MAX_US: u64 = 10_000_000;

/// A server that ran this long did not exit early.
const HEALTHY_US: u64 = 10_000_000;

/// The calendar is corrected when it is this far behind a proxy's clock.
const DATE_LAG_US: u64 = 1_000_000;

/// Later dates are ignored. This one is in the year 2255, within the range of 64-bit nanoseconds.
pub(crate) const DATE_MAX_US: u64 = 9_000_000_000_000_000;

#[derive(Debug)]
enum Stage {
    Running,
    /// The server got its stop signal. It is replaced when it exits, or at the deadline.
    Stopping {
        deadline_us: u64,
        next: Box<Launch>,
    },
    /// The server has exited, and starts again at the deadline.
    Waiting {
        deadline_us: u64,
    },
}

/// The replicated state beside the server's own.
pub(crate) struct State {
    settings: String,
    pub(crate) program: Program,
    cpu: Cpu,
    /// The secret from which the next seed derives.
    key: [u8; 32],
    stage: Stage,
    /// The Unix time minus the log time, modulo 2^64.
    date_offset_us: u64,
    pub(crate) starts: u64,
    pub(crate) crashes: u64,
    /// Early exits in a row.
    streak: u32,
    pub(crate) last_exit: String,
    pub(crate) started_index: u64,
    pub(crate) started_us: u64,
    /// The entry at which the nodes last read their hosts' files and secrets for a start.
    pub(crate) agreed_index: u64,
    pub(crate) restarts: Restarts,
    pub(crate) steps: Steps,
    /// A snapshot has them apart from the other fields.
    pub(crate) roots: Roots,
}

impl State {
    pub(crate) fn date_us(&self, env: &Env) -> u64 {
        env.log_time_us().wrapping_add(self.date_offset_us)
    }

    /// Checks that this node can run what the members agreed on, and exits otherwise (S1).
    fn agreed(env: &Env, local: &Local, launch: &Launch, image: Option<ImageFile>) -> Self {
        let agreed = &launch.description;
        let check = || {
            agreed.cpu.check_host().map_err(|error| error.to_string())?;
            match image {
                Some(_) => {
                    Manifest::without_files().difference(&agreed.manifest).map_or(Ok(()), Err)?
                }
                None => local.use_files_of(env, launch)?,
            }
            let mut secrets = local.secrets()?.into_iter();
            let secret =
                secrets.find(|it| it.fingerprint() == agreed.fingerprint).ok_or(DIFFERS)?;
            Ok::<_, String>((secret, ServerSettings::from_text(&agreed.settings)?))
        };
        let refuse =
            |why| format!("this node cannot run the server of log entry {}: {why}", env.index());
        let (secret, settings) = or_exit(check().map_err(refuse));
        if secret.is_public() {
            warn!(
                "anybody who reads the log can compute the server's random numbers. Set server.secret_file, restart \
                 the nodes one at a time, and then run `hovercraft-ctl server restart`"
            );
        }
        Self {
            settings: settings.text,
            program: program(&settings.server),
            cpu: agreed.cpu.clone(),
            key: secret.key(&launch.nonce),
            stage: Stage::Running,
            date_offset_us: launch.date_us.wrapping_sub(env.log_time_us()),
            starts: 0,
            crashes: 0,
            streak: 0,
            last_exit: String::new(),
            started_index: 0,
            started_us: 0,
            agreed_index: env.index(),
            restarts: Restarts { knows_files: env.version() >= 3, ..Restarts::default() },
            steps: Steps::default(),
            roots: Roots { running: image, next: None },
        }
    }

    fn next_seed(&mut self, nonce: &[u8]) -> [u8; 32] {
        self.key = derive("next key", &[&self.key, nonce]);
        derive("seed", &[&self.key])
    }

    /// Records a start, and returns its origin.
    fn begin(&mut self, env: &Env) -> Origin {
        (self.started_index, self.started_us) = (env.index(), env.log_time_us());
        (self.starts, self.stage) = (self.starts + 1, Stage::Running);
        self.program.platform = env.settings().platform(self.restarts.knows_files);
        let image = self.roots.image().cloned();
        if image.is_some() {
            self.program.platform.rules = Rules::Image;
        }
        let hash = image.as_ref().map(|it| hex::encode(it.hash()));
        let program = self.program.command.first();
        info!(index = env.index(), program, image = hash, "the server starts");
        let mut origin = Origin::new(
            self.next_seed(&[]),
            self.date_us(env),
            env.log_time_us(),
            self.cpu.clone(),
        );
        origin.image = image;
        origin
    }

    pub(crate) fn put(&self, version: u16, to: &mut Vec<u8>) {
        to.put_bytes(self.settings.as_bytes());
        to.put_bytes(&self.cpu.to_bytes());
        to.extend(self.key);
        let Self { date_offset_us, starts, crashes, started_index, started_us, .. } = *self;
        for number in [date_offset_us, starts, crashes, started_index, started_us] {
            to.put_u64(number);
        }
        to.put_u64(self.agreed_index);
        to.put_u32(self.streak);
        to.put_bytes(self.last_exit.as_bytes());
        match &self.stage {
            Stage::Running => to.push(0),
            Stage::Stopping { deadline_us, next } => {
                to.push(1);
                to.put_u64(*deadline_us);
                next.put(to);
            }
            Stage::Waiting { deadline_us } => {
                to.push(2);
                to.put_u64(*deadline_us);
            }
        }
        if version >= 3 {
            self.restarts.put(to);
            self.steps.put(to);
        }
    }

    pub(crate) fn take(version: u16, from: &mut &[u8]) -> Option<Self> {
        let settings = ServerSettings::from_text(&from.text()?).ok()?;
        Some(Self {
            program: program(&settings.server),
            settings: settings.text,
            cpu: Cpu::from_bytes(from.sized()?)?,
            key: from.array()?,
            date_offset_us: from.u64()?,
            starts: from.u64()?,
            crashes: from.u64()?,
            started_index: from.u64()?,
            started_us: from.u64()?,
            agreed_index: from.u64()?,
            streak: from.u32()?,
            last_exit: from.text()?,
            stage: match from.u8()? {
                0 => Stage::Running,
                1 => Stage::Stopping {
                    deadline_us: from.u64()?,
                    next: Box::new(Launch::take(from)?),
                },
                2 => Stage::Waiting { deadline_us: from.u64()? },
                _ => return None,
            },
            restarts: if version >= 3 { Restarts::take(from)? } else { Restarts::default() },
            steps: if version >= 3 { Steps::take(from)? } else { Steps::default() },
            roots: Roots::default(),
        })
    }
}

/// A server that has been started.
pub(crate) struct Supervisor {
    pub(crate) state: State,
    /// A snapshot needs it mutable, but gets only a shared reference.
    pub(crate) instance: RefCell<Instance>,
    /// Whether the server must run in this call (U1).
    is_due: bool,
}

impl Supervisor {
    pub(crate) fn start(env: &Env, local: &Local, launch: &Launch, images: Named) -> Self {
        let mut state = State::agreed(env, local, launch, images.root);
        state.restarts.imported_us = if env.version() >= 3 { launch.date_us } else { 0 };
        let mut origin = state.begin(env);
        (origin.keeps, origin.data) = (launch.description.manifest.attributes(), images.data);
        local.begin_step(env);
        let instance = or_exit(Instance::start(&state.program, &origin, &or_exit(local.options())));
        local.end_step(env, instance.step());
        Self { state, instance: instance.into(), is_due: true }
    }

    pub(crate) fn restored(state: State, instance: Instance) -> Self {
        Self { state, instance: instance.into(), is_due: false }
    }

    pub(crate) fn phase(&self) -> Phase {
        match self.state.stage {
            Stage::Running if self.instance.borrow().step().is_listening => Phase::Listening,
            Stage::Running => Phase::Starting,
            Stage::Stopping { .. } => Phase::Stopping,
            Stage::Waiting { .. } => Phase::Waiting,
        }
    }

    /// Whether a client may connect to this port (U2).
    pub(crate) fn accepts(&self, port: u16) -> bool {
        !matches!(self.state.stage, Stage::Waiting { .. })
            && self.state.program.ports.contains(&port)
    }

    pub(crate) fn push(&mut self, input: Input<'_>) {
        if !matches!(self.state.stage, Stage::Waiting { .. }) {
            self.instance.get_mut().push(input);
            self.is_due = true;
        }
    }

    pub(crate) fn reseed(&mut self, nonce: &[u8; 32]) {
        let seed = self.state.next_seed(nonce);
        self.push(Input::Reseed(seed));
    }

    /// Log time stops while the cluster is down, so the calendar then falls behind the proxies' clocks (U3).
    pub(crate) fn observe_date(&mut self, env: &Env, date_us: u64) {
        if date_us <= DATE_MAX_US && date_us.saturating_sub(self.state.date_us(env)) > DATE_LAG_US {
            self.state.date_offset_us = date_us.wrapping_sub(env.log_time_us());
            self.push(Input::Date(date_us));
        }
    }

    /// Begins an operator's restart. A second one replaces the first.
    pub(crate) fn stop(
        &mut self,
        env: &Env,
        local: &Local,
        (grace_us, options): (u64, RestartOptions),
        mut launch: Launch,
        image: Option<ImageFile>,
    ) -> Result<(), String> {
        let signal = options.signal;
        if !(1..=64).contains(&signal) {
            return Err(format!("{signal} is not a signal. Use a number from 1 to 64"));
        }
        // Some servers exit without saving when they get their stop signal again.
        let is_signalled =
            self.state.restarts.pending.as_ref().is_some_and(|it| it.signal == signal);
        if env.version() >= 3 {
            self.state
                .plan(self.instance.get_mut(), &program(&env.settings().server), &options)
                .map_err(|why| format!("{NOT_RESTARTED}{why}"))?;
            let restarts = &mut self.state.restarts;
            (restarts.pending, restarts.cancellation) = (Some(options), String::new());
        }
        let reads_hosts = image.is_none() && self.state.roots.running.is_none();
        self.state.roots.next = image;
        if reads_hosts && let Err(why) = local.prepare(env, &launch) {
            warn!("this node will stop at the server's restart, unless this is corrected: {why}");
        }
        let has_exited = matches!(self.state.stage, Stage::Waiting { .. });
        let deadline_us = env.log_time_us().saturating_add(if has_exited { 0 } else { grace_us });
        // Until the start, the field holds the offset of the date.
        launch.date_us = launch.date_us.wrapping_sub(env.log_time_us());
        if !is_signalled {
            self.push(Input::Signal(signal));
        }
        self.state.stage = Stage::Stopping { deadline_us, next: Box::new(launch) };
        Ok(())
    }

    pub(crate) fn wake(&mut self) {
        self.is_due = !matches!(self.state.stage, Stage::Waiting { .. });
    }

    /// Runs the server if it has input or a due timer, passes its output to the proxies, and sets the timer.
    pub(crate) fn advance(&mut self, env: &mut Env, proxies: &mut Proxies, local: &mut Local) {
        let now_us = env.log_time_us();
        if take(&mut self.is_due)
            && let Some(exit) = self.run(env, proxies, local)
        {
            self.on_exit(env, &exit);
            proxies.close_all(env);
        }
        let deadline_us = match self.state.stage {
            Stage::Running => None,
            Stage::Stopping { deadline_us, .. } | Stage::Waiting { deadline_us } => {
                Some(deadline_us)
            }
        };
        let due_us = if deadline_us.is_some_and(|deadline_us| deadline_us <= now_us) {
            proxies.close_all(env);
            self.restart(env, local);
            // The first step waits for the next entry, so that one entry never starts the server twice.
            Some(now_us)
        } else if matches!(self.state.stage, Stage::Waiting { .. }) {
            deadline_us
        } else if self.state.started_index == env.index() {
            Some(now_us)
        } else {
            let next_us = self.instance.get_mut().step().next_us;
            let paced = |next_us| {
                if next_us <= now_us { now_us } else { u64::max(next_us, now_us + TICK_US) }
            };
            next_us.map(paced).into_iter().chain(deadline_us).min()
        };
        self.note_host_read(env, proxies, local);
        // Each step fires the server's due timers. While requests keep coming, the timer moves and never fires.
        let moves = |set, due_us| if env.version() >= 2 { due_us != set } else { due_us < set };
        if let Some(due_us) =
            due_us.filter(|&due_us| env.timer(TIMER).is_none_or(|set| moves(set, due_us)))
        {
            or_exit(env.set_timer(TIMER, due_us));
        }
    }

    /// Call it after the server was loaded or has run. Its copies are durable by then (J1).
    fn note_host_read(&mut self, env: &Env, proxies: &mut Proxies, local: &Local) {
        if local.take_host_read() && self.state.restarts.knows_files {
            let hash = self.instance.get_mut().step().call_hash;
            proxies.change_host_hashes(|hashes| hashes.push(env.index(), hash));
        }
    }

    /// Returns how the server has ended, if it has.
    fn run(&mut self, env: &mut Env, proxies: &mut Proxies, local: &mut Local) -> Option<String> {
        local.begin_step(env);
        let (state, instance) = (&mut self.state, self.instance.get_mut());
        let kept =
            state.steps.run(env, instance, local.arbiter.as_deref(), state.restarts.knows_files);
        local.end_step(env, instance.step());
        let Some(step) = kept else {
            // Only some nodes have got as far as reading from the host.
            local.take_host_read();
            return Some(format!("was aborted in entry {}", env.index()));
        };
        self.note_host_read(env, proxies, local);
        for output in self.instance.get_mut().outputs() {
            let id = match output {
                Output::Data { connection, .. }
                | Output::End { connection }
                | Output::Reset { connection }
                | Output::Closed { connection }
                | Output::Consumed { connection, .. } => connection,
                Output::Log(bytes) => {
                    local.add_log(bytes);
                    continue;
                }
                Output::Notice(text) => {
                    local.add_notice(text);
                    continue;
                }
                _ => continue,
            };
            let Some((proxy, connection)) = proxies.route(id) else { continue };
            let record = match output {
                Output::Data { bytes, .. } => {
                    local.output_bytes += bytes.len() as u64;
                    Record::Data(connection, bytes)
                }
                Output::End { .. } => Record::End(connection),
                Output::Reset { .. } => Record::Reset(connection),
                Output::Consumed { offset, .. } => Record::Progress(connection, offset),
                _ => {
                    proxy.connections.remove(&connection);
                    Record::Closed(connection)
                }
            };
            proxy.send(env, record);
        }
        step.exit.map(|exit| exit.to_string())
    }

    /// Schedules the next start.
    fn on_exit(&mut self, env: &Env, exit: &str) {
        let (state, now_us) = (&mut self.state, env.log_time_us());
        exit.clone_into(&mut state.last_exit);
        if let Stage::Stopping { deadline_us, .. } = &mut state.stage {
            *deadline_us = now_us;
            return;
        }
        let is_early = now_us.saturating_sub(state.started_us) < HEALTHY_US;
        state.streak = if is_early { state.streak.saturating_add(1) } else { 1 };
        let delay_us = state.streak.checked_sub(2).map_or(0, |it| DELAY_FIRST_US << it.min(16));
        let delay_us = delay_us.min(DELAY_MAX_US);
        (state.crashes, state.stage) =
            (state.crashes + 1, Stage::Waiting { deadline_us: now_us + delay_us });
        warn!(
            index = env.index(),
            exit,
            delay_ms = delay_us / 1_000,
            "the server has exited, and will be restarted"
        );
    }

    /// Replaces the server's processes without running them again.
    pub(crate) fn abort(&mut self, env: &Env, local: &Local) {
        if self.state.started_index != env.index() {
            self.on_exit(env, "killed by `recover --skip`");
            self.restart(env, local);
        }
    }

    /// Ends a grace period. The old program stays if it has meanwhile written files that must not be lost.
    fn switch_program(&mut self, env: &Env, local: &Local) -> Keep {
        let (state, instance) = (&mut self.state, self.instance.get_mut());
        let Stage::Stopping { next, .. } = &state.stage else { return Keep::Everything };
        let (mut next, image) = (next.clone(), state.roots.next.take());
        if instance.step().exit.is_none() {
            KILLED.clone_into(&mut state.last_exit);
        }
        let planned = state.restarts.pending.take().map_or(Ok(Keep::Data), |options| {
            let new = program(&ServerSettings::from_text(&next.description.settings)?.server);
            state.plan(instance, &new, &options)
        });
        match planned {
            Ok(keep) => {
                next.date_us = next.date_us.wrapping_add(env.log_time_us());
                let image = image.or(state.roots.running.take());
                let mut agreed = State::agreed(env, local, &next, image);
                agreed.restarts.imported_us = state.restarts.imported_us;
                let (last_exit, steps) = (take(&mut state.last_exit), take(&mut state.steps));
                *state = State {
                    starts: state.starts,
                    crashes: state.crashes,
                    last_exit,
                    steps,
                    ..agreed
                };
                keep
            }
            Err(why) => {
                warn!(?why, "the restart is cancelled, and the old server starts again");
                state.restarts.cancellation = why;
                Keep::Everything
            }
        }
    }

    fn restart(&mut self, env: &Env, local: &Local) {
        // Before version 3, some nodes may run the old server in a runtime that cannot report exact times.
        let keeps = Attributes::new(self.state.restarts.knows_files, env.version() >= 3);
        let keep = self.switch_program(env, local);
        let mut origin = self.state.begin(env);
        origin.keeps = Some(keeps);
        let instance = self.instance.get_mut();
        local.begin_step(env);
        or_exit(instance.restart(&self.state.program, &origin, keep));
        local.end_step(env, instance.step());
    }
}
