//! `GET /noticed`: events that a node has observed and an operator should see. These include the bootstrap of its
//! cluster and, on a leader, state comparisons and duplicate node IDs. A node that is waiting to join logs its
//! observations instead.
//!
//! A background thread polls once per second. On a leader, it compares the states of all members and observers
//! by a [`Schedule`].

use core::time::Duration;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Instant;

use crossbeam_channel::{self as channel, Receiver, RecvTimeoutError, Sender};
use hovercraft::replica::Role;
use hovercraft::snapshot::Beginning;
use hovercraft_health::known_observers::KnownObserver;
use hovercraft_health::noticed::{TimerPanic, Unacknowledged};
use hovercraft_health::of_replica;
use hovercraft_integrity::schedule::Schedule;
use raft_core::ids::NodeId;
use tracing::info;

use super::checker;
use super::dns::Resolver;
use super::joining::JoinDiagnosis;
use super::member_list::MemberList;
use super::neighbours::Neighbours;
use super::upkeep::Upkeep;
use crate::admin_client::compare::{Comparison, compare};
use crate::admin_client::responses::{Bootstrap, Compared, Noticed, Problem, encryption_word};
use crate::control_plane::handle::Handle;
use crate::data_path::questions::View;
use crate::shipping::Shipping;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout of a request to a member.
const TIMEOUT: Duration = Duration::from_secs(2);
const HASHING_MAX: Duration = Duration::from_secs(120);

/// Observations, each with its time.
#[derive(Debug, Default)]
struct Notes {
    born: Option<(Instant, Bootstrap)>,
    states: Option<(Instant, Comparison)>,
    /// Why the last comparison failed.
    failure: Option<(Instant, String)>,
    neighbours: Vec<Problem>,
    listed_members: Option<Vec<u8>>,
}

/// The endpoint's handle to the background thread. Dropping it stops the thread.
#[derive(Debug)]
pub(super) struct Notices {
    notes: Arc<Mutex<Notes>>,
    _thread: Sender<()>,
}

impl Notices {
    /// Starts the background thread.
    pub(super) fn start(handle: Handle, shipping: Arc<Shipping>) -> io::Result<Self> {
        let notes = Arc::default();
        let (end, ended) = channel::bounded(0);
        if handle.boards().divergence.repairs_itself() {
            checker::start(handle.clone(), ended.clone())?;
        }
        super::snapshot_probe::start(handle.clone(), ended.clone())?;
        super::claims::start(handle.clone(), ended.clone())?;
        let monitor = Monitor {
            member_list: MemberList::new(handle.plan()),
            handle,
            shipping,
            notes: Arc::clone(&notes),
            births: 0,
            started: Instant::now(),
            schedule: None,
            names: Resolver::default(),
            neighbours: Neighbours::default(),
            upkeep: Upkeep::default(),
            waiting: JoinDiagnosis::default(),
        };
        let thread = thread::Builder::new().name("hc-notices".to_owned());
        thread.spawn(move || monitor.run(&ended))?;
        Ok(Self { notes, _thread: end })
    }

    pub(super) fn read(&self, handle: &Handle, shipping: &Shipping) -> Noticed {
        let (view, open) = (handle.view().ok(), handle.boards().divergence.open());
        let service = handle.service_view();
        let notes = self.notes.lock().unwrap_or_else(PoisonError::into_inner);
        let born = notes.born.clone().map(|(at, mut born)| {
            born.seconds_ago = at.elapsed().as_secs();
            born
        });
        let aged = |(at, comparison): (Instant, Comparison)| {
            Compared::new(at.elapsed().as_secs(), comparison)
        };
        let differed =
            handle.boards().divergence.reported().map(|(at, open)| (at, open.comparison));
        let states =
            differed.or(notes.states.clone().filter(|(_, last)| !last.is_finding())).map(aged);
        let completed = last_complete(handle).map(|(at, _)| at);
        let failure = notes.failure.clone().filter(|(at, _)| Some(*at) > completed);
        let of_replica =
            |view: &View| of_replica::noticed(view.limits, view.log_end, &view.suspicions);
        let mut noticed = view.as_ref().map(of_replica).unwrap_or_default();
        noticed.born = born.or_else(|| bootstrap_on_disk(handle, view.as_ref()?));
        noticed.states = states;
        noticed.last_comparison = handle.boards().divergence.last_comparison().map(aged);
        noticed.comparison_failure = failure.map(|(_, why)| why);
        noticed.divergence = open.map(|(_, open)| open);
        noticed.output_divergence = handle.boards().divergence.of_output();
        noticed.timer_panic = service.as_ref().zip(view.as_ref()).and_then(|(service, view)| {
            let fault = service.calls.last_timer_panic.clone()?;
            let seconds_ago = view.status.log_time_us.saturating_sub(fault.log_time_us) / 1_000_000;
            Some(TimerPanic { timer: fault.text, index: fault.index, seconds_ago })
        });
        noticed.namesake = view.and_then(|view| view.namesake);
        noticed.disk = handle.boards().disk.as_ref().map(|disk| disk.report());
        // A wrong route can be the reason why a queue receives nothing, so it comes first.
        noticed.nic =
            notes.neighbours.iter().chain(handle.boards().nic.all().iter()).cloned().collect();
        noticed.service_versions = handle.boards().service_versions;
        noticed.machine = service.as_ref().and_then(|service| service.machine.clone());
        noticed.slow_entry = super::abort::slow_entry(handle);
        noticed.repairs = handle.boards().divergence.repairs();
        let progress = handle.progress_to_report(&handle.boards().network.read());
        noticed.rerouted_hosts = progress.rerouted_hosts.into();
        noticed.narrow_paths = progress.narrow_paths.iter().map(NodeId::number).collect();
        noticed.stale_observers = shipping.stale_observers.list();
        noticed.observers = shipping.observers.record().observers;
        noticed.observer_verdicts = shipping.observers.verdicts().values().cloned().collect();
        noticed.listed_members = notes.listed_members.clone();
        noticed.encryption =
            Some(encryption_word(handle.plan().credentials.encryption()).to_owned());
        noticed.is_encryption_overruled = handle.plan().credentials.is_overruled();
        noticed.certificate_seconds_left = handle.plan().credentials.certificate_seconds_left();
        noticed.certificate_problem = handle.plan().credentials.certificate_problem();
        let rotation = handle.plan().key_store.as_ref();
        noticed.rotation =
            rotation.and_then(|it| it.record(&handle.plan().cluster)).unwrap_or_default();
        noticed.snapshot_fault = handle.plan().execution.snapshots.open();
        noticed.reordered_restore = handle.plan().has_reordered_restore();
        noticed.changed_backup = handle.plan().execution.changed_backup.get().cloned();
        noticed.reordered_replay = handle.plan().execution.reordered_replay.get().copied();
        noticed.trial_obstacle = handle.plan().execution.trials.obstacle();
        if let Some(service) = service {
            let unacknowledged = service
                .count("unacknowledged_bytes")
                .zip(service.count("unacknowledged_bytes_max"));
            noticed.unacknowledged =
                unacknowledged.map(|(bytes, bytes_max)| Unacknowledged { bytes, bytes_max });
            (handle.plan().profile.report)(&|name| service.count(name), &mut noticed);
        }
        noticed
    }
}

/// The bootstrap that an earlier process on this directory took part in. The incarnation encodes the directory's
/// creation time.
fn bootstrap_on_disk(handle: &Handle, view: &View) -> Option<Bootstrap> {
    handle.boards().disk.as_ref().filter(|_| view.is_founder)?;
    let age = crate::plan::settings::age_of(view.status.incarnation)?;
    unrequested_bootstrap(handle, view, age.as_secs())
}

/// A bootstrap that a mere restart can have caused. On disk, an empty one needs `hovercraft-ctl bootstrap`.
fn unrequested_bootstrap(handle: &Handle, view: &View, seconds_ago: u64) -> Option<Bootstrap> {
    let is_empty = Beginning::is_empty_origin(view.origin);
    let was_requested = is_empty && handle.boards().disk.is_some();
    (!was_requested).then(|| Bootstrap::new(view.status.cluster_id, is_empty, seconds_ago))
}

/// The state of the background thread.
struct Monitor {
    handle: Handle,
    shipping: Arc<Shipping>,
    member_list: MemberList,
    notes: Arc<Mutex<Notes>>,
    births: u64,
    /// The zero of the schedule's clock.
    started: Instant,
    /// `None` unless this node is the leader.
    schedule: Option<Schedule>,
    waiting: JoinDiagnosis,
    names: Resolver,
    neighbours: Neighbours,
    upkeep: Upkeep,
}

impl Monitor {
    fn run(mut self, ended: &Receiver<()>) {
        while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let board = self.handle.boards().network.read();
            let births = board.get("births");
            if births > self.births {
                self.record_bootstrap(births);
            }
            if board.get("role") == Role::Joining as u64 {
                self.waiting.poll(&self.handle);
            } else {
                self.waiting = JoinDiagnosis::default();
            }
            let problems = self.neighbours.poll(&self.handle);
            self.note().neighbours = problems;
            let listed_members = self.member_list.poll(self.handle.plan());
            self.note().listed_members = Some(listed_members);
            self.upkeep.poll(&self.handle);
            self.handle.plan().credentials.warn_if_overruled();
            self.handle.plan().credentials.warn_if_expiring();
            self.names.poll(&self.handle, board.get("role"));
            if board.get("role") == Role::Leader as u64 {
                self.compare_if_due();
            } else {
                self.schedule = None;
                let mut notes = self.note();
                (notes.states, notes.failure) = (None, None);
            }
        }
    }

    fn note(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record_bootstrap(&mut self, births: u64) {
        let Ok(view) = self.handle.view() else { return };
        self.births = births;
        let bootstrap = unrequested_bootstrap(&self.handle, &view, 0);
        self.note().born = bootstrap.map(|bootstrap| (Instant::now(), bootstrap));
    }

    fn compare_if_due(&mut self) {
        let (began, divergence) = (self.started.elapsed(), &self.handle.boards().divergence);
        let mut schedule = self.schedule.take().unwrap_or_else(|| {
            let last = divergence.last_comparison();
            Schedule::new(began, last.as_ref().map(|(at, last)| (at.elapsed(), last)))
        });
        if schedule.is_due(began, divergence.open().is_some()) {
            let (compared, end) = (self.compare(), Instant::now());
            let failure = schedule.on_result(began, self.started.elapsed(), compared.as_ref());
            if let Some(why) = &failure {
                info!("the comparison of states is incomplete, and will be retried: {why}");
            }
            let mut notes = self.note();
            notes.failure = failure.map(|why| (end, why));
            if let Ok(comparison) = compared {
                notes.states = Some((end, comparison));
            }
        }
        self.schedule = Some(schedule);
    }

    fn compare(&self) -> Result<Comparison, String> {
        let members = self.handle.members().map_err(|error| error.to_string())?.members;
        let (own, keys) = (self.handle.plan().member.admin, self.handle.keys_in_force());
        let mut observers = self.shipping.observers.record().observers;
        observers.retain(KnownObserver::is_connected);
        let timeouts = (TIMEOUT, HASHING_MAX);
        compare(own, &members, &observers, "&background&paced", timeouts, keys.as_ref())
            .map(|report| report.members)
            .map_err(|error| format!("the leader cannot read its own status: {error}"))
    }
}

fn last_complete(handle: &Handle) -> Option<(Instant, Comparison)> {
    handle.boards().divergence.last_comparison().filter(|(_, last)| last.missing.is_empty())
}
