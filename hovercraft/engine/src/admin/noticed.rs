//! `GET /noticed`: events that a node has observed and an operator should see. These include the bootstrap of its
//! cluster and, on a leader, state comparisons and duplicate node IDs. A node that is waiting to join logs its
//! observations instead.
//!
//! A background thread polls once per second. A leader compares all members' states after [`FIRST`], and then every
//! [`EVERY`]. The interval grows so that hashing takes at most one part in [`SHARE`] of the time. While states differ,
//! the interval is [`FIRST`].

use core::time::Duration;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Instant;

use crossbeam::channel::{self, Receiver, RecvTimeoutError, Sender};
use hovercraft::replica::Role;
use tracing::warn;

use super::checker;
use super::dns::Resolver;
use super::joining::JoinDiagnosis;
use super::neighbours::Neighbours;
use super::upkeep::Upkeep;
use crate::admin_client::compare::{Comparison, Verdict, compare};
use crate::admin_client::responses::{
    Bootstrap, Compared, LogEnd, Noticed, Problem, encryption_word,
};
use crate::control_plane::handle::Handle;
use crate::data_path::questions::View;
use crate::shipping::Shipping;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The delay before a new leader's first comparison.
const FIRST: Duration = Duration::from_secs(10);
const EVERY: Duration = Duration::from_secs(60);
const SHARE: u32 = 200;

/// The timeout of a request to a member.
const TIMEOUT: Duration = Duration::from_secs(2);
const HASHING_MAX: Duration = Duration::from_secs(120);

/// Observations, each with its time.
#[derive(Debug, Default)]
struct Notes {
    born: Option<(Instant, Bootstrap)>,
    states: Option<(Instant, Comparison)>,
    neighbours: Vec<Problem>,
}

/// The endpoint's handle to the background thread. Dropping it stops the thread.
#[derive(Debug)]
pub(super) struct Notices {
    notes: Arc<Mutex<Notes>>,
    _thread: Sender<()>,
}

impl Notices {
    /// Starts the background thread.
    pub(super) fn start(handle: Handle) -> io::Result<Self> {
        let notes = Arc::default();
        let (end, ended) = channel::bounded(0);
        if handle.boards().divergence.repairs_itself() {
            checker::start(handle.clone(), ended.clone())?;
        }
        super::snapshot_probe::start(handle.clone(), ended.clone())?;
        let monitor = Monitor {
            handle,
            notes: Arc::clone(&notes),
            births: 0,
            compared: None,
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
        let suspicions = view.as_ref().map(|view| view.suspicions).unwrap_or_default();
        let notes = self.notes.lock().unwrap_or_else(PoisonError::into_inner);
        let born = notes.born.as_ref();
        let born = born
            .map(|(at, born)| Bootstrap { seconds_ago: at.elapsed().as_secs(), ..born.clone() });
        let differed = open.as_ref().map(|(at, open)| (*at, open.comparison.clone()));
        let last = notes.states.clone().filter(|(_, last)| last.verdict != Verdict::Different);
        let states = differed.or(last);
        let states = states
            .map(|(at, comparison)| Compared { seconds_ago: at.elapsed().as_secs(), comparison });
        let mut noticed = Noticed {
            born: born.or_else(|| bootstrap_on_disk(handle, view.as_ref()?)),
            states,
            divergence: open.map(|(_, open)| open),
            output_divergence: handle.boards().divergence.of_output(),
            limits: view.as_ref().map(|view| view.limits.into()),
            log_end: view.as_ref().map(|view| LogEnd {
                term: view.log_end.0.to_wire(),
                index: view.log_end.1.to_wire(),
            }),
            rolled_back: suspicions.rolled_back.iter().map(|id| id.number()).collect(),
            wrong_address: suspicions.wrong_address.map(|(id, from)| (id.number(), from)),
            namesake: view.and_then(|view| view.namesake),
            disk: handle.boards().disk.as_ref().map(|disk| disk.report()),
            // A wrong route can be the reason why a queue receives nothing, so it comes first.
            nic: notes.neighbours.iter().chain(handle.boards().nic.all().iter()).cloned().collect(),
            service_versions: handle.boards().service_versions,
            machine: service.as_ref().and_then(|service| service.machine.clone()),
            slow_entry: super::abort::slow_entry(handle),
            repairs: handle.boards().divergence.repairs(),
            rerouted_hosts: handle.boards().network.read().get("rerouted_hosts"),
            stale_observers: shipping.stale_observers.list(),
            encryption: Some(encryption_word(handle.plan().credentials.encryption()).to_owned()),
            is_encryption_overruled: handle.plan().credentials.is_overruled(),
            snapshot_fault: handle.plan().execution.snapshots.open(),
            ..Noticed::default()
        };
        if let Some(service) = service {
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
    Some(Bootstrap {
        cluster_id: format!("{:016x}", view.status.cluster_id),
        empty: view.origin == 0,
        seconds_ago: age.as_secs(),
    })
}

/// The state of the background thread.
struct Monitor {
    handle: Handle,
    notes: Arc<Mutex<Notes>>,
    births: u64,
    /// On a leader: the time of its last comparison or of its election, and the minimum pause after that.
    compared: Option<(Instant, Duration)>,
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
            self.upkeep.poll(&self.handle);
            self.handle.plan().credentials.warn_if_overruled();
            self.names.poll(&self.handle, board.get("role"));
            if board.get("role") != Role::Leader as u64 {
                self.compared = None;
                self.note().states = None;
                continue;
            }
            let now = Instant::now();
            let (since, pause) = *self.compared.get_or_insert((now, FIRST));
            let is_settled =
                self.note().states.is_some() && self.handle.boards().divergence.open().is_none();
            if now >= since + pause.max(if is_settled { EVERY } else { FIRST }) {
                self.compare();
                self.compared = Some((Instant::now(), now.elapsed() * SHARE));
            }
        }
    }

    fn note(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record_bootstrap(&mut self, births: u64) {
        let Ok(view) = self.handle.view() else { return };
        self.births = births;
        let cluster_id = format!("{:016x}", view.status.cluster_id);
        let born = Bootstrap { cluster_id, empty: view.origin == 0, seconds_ago: 0 };
        self.note().born = Some((Instant::now(), born));
    }

    fn compare(&self) {
        let Ok(known) = self.handle.members() else { return };
        let members: Vec<(u8, SocketAddr)> =
            known.members.iter().map(|member| (member.id, member.admin)).collect();
        let own = self.handle.plan().member.admin;
        let keys = self.handle.keys_in_force();
        let compared = compare(own, &members, "&background", (TIMEOUT, HASHING_MAX), keys.as_ref());
        let Ok(comparison) = compared else { return };
        let (verdict, index) = (comparison.verdict, comparison.index);
        let before = self.note().states.replace((Instant::now(), comparison));
        if verdict == Verdict::Reordered
            && before.is_none_or(|(_, before)| before.verdict != verdict)
        {
            warn!(
                index,
                "the members' snapshots have the same bytes in a different order. The service's snapshot has no \
                 fixed order, so states cannot be compared"
            );
        }
    }
}
