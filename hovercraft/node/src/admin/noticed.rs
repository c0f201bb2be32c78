//! `GET /noticed`: what a node has noticed by itself and an operator should hear of for a while: that its cluster was born, and, of a leader,
//! whether the members' states are equal, and who has the number of another. What a node that waits for its cluster finds out is in its log.
//!
//! A thread of its own looks once a second. A leader compares the states of all members after [`FIRST`], then every [`EVERY`], and so seldom that
//! hashing takes no more than one [`SHARE`]th of the time.

use core::time::Duration;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Instant;

use crossbeam::channel::{self, Receiver, RecvTimeoutError, Sender};
use hovercraft::replica::Role;
use serde::{Deserialize, Serialize};
use tracing::{error, info, warn};

use super::names::Names;
use super::waiting::Waiting;
use crate::ctl::compare::{Comparison, Verdict, compare};
use crate::disk::DiskReport;
use crate::handle::Handle;
use crate::nic::Problem;
use crate::report::Namesake;

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// When a new leader compares for the first time.
const FIRST: Duration = Duration::from_secs(10);
const EVERY: Duration = Duration::from_secs(60);
const SHARE: u32 = 200;

/// How long a member may take to answer, and to hash its state.
const PATIENCE: Duration = Duration::from_secs(2);
const HASHING_MAX: Duration = Duration::from_secs(120);

/// The answer to `GET /noticed`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Noticed {
    /// The birth of its cluster, if this life of the node was there.
    pub(crate) born: Option<Born>,
    /// How the members' states compared last, while this node leads.
    pub(crate) states: Option<Compared>,
    /// Two nodes with one number, while this node leads and hears both.
    pub(crate) namesake: Option<Namesake>,
    /// How its disk is; none in memory mode.
    pub(crate) disk: Option<DiskReport>,
    /// What is wrong with its NIC. Earlier releases do not send it.
    #[serde(default)]
    pub(crate) nic: Vec<Problem>,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Born {
    /// 16 hex digits.
    pub(crate) cluster_id: String,
    /// Without a snapshot.
    pub(crate) empty: bool,
    pub(crate) seconds_ago: u64,
}

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Compared {
    pub(crate) seconds_ago: u64,
    #[serde(flatten)]
    pub(crate) comparison: Comparison,
}

/// What was noticed, and when.
#[derive(Debug, Default)]
struct Notes {
    born: Option<(Instant, Born)>,
    states: Option<(Instant, Comparison)>,
}

/// Shared by the thread and the endpoint. The thread ends with it.
#[derive(Debug)]
pub(super) struct Notices {
    notes: Arc<Mutex<Notes>>,
    _thread: Sender<()>,
}

impl Notices {
    /// Starts to look.
    pub(super) fn start(handle: Handle) -> io::Result<Self> {
        let notes = Arc::default();
        let (end, ended) = channel::bounded(0);
        let looks = Looks {
            handle,
            notes: Arc::clone(&notes),
            births: 0,
            next: None,
            names: Names::default(),
            waiting: Waiting::default(),
        };
        let thread = thread::Builder::new().name("hc-notices".to_owned());
        thread.spawn(move || looks.run(&ended))?;
        Ok(Self { notes, _thread: end })
    }

    pub(super) fn read(&self, handle: &Handle) -> Noticed {
        let namesake = handle.view().ok().and_then(|view| view.namesake);
        let notes = self.notes.lock().unwrap_or_else(PoisonError::into_inner);
        let born = notes.born.as_ref();
        let born =
            born.map(|(at, born)| Born { seconds_ago: at.elapsed().as_secs(), ..born.clone() });
        let states = notes.states.as_ref().map(|(at, comparison)| Compared {
            seconds_ago: at.elapsed().as_secs(),
            comparison: comparison.clone(),
        });
        Noticed {
            born,
            states,
            namesake,
            disk: handle.boards().disk.as_ref().map(|disk| disk.report()),
            nic: handle.boards().nic.all().clone(),
        }
    }
}

/// What the thread has.
struct Looks {
    handle: Handle,
    notes: Arc<Mutex<Notes>>,
    births: u64,
    /// The next comparison, while this node leads.
    next: Option<Instant>,
    waiting: Waiting,
    names: Names,
}

impl Looks {
    fn run(mut self, ended: &Receiver<()>) {
        while ended.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
            let board = self.handle.boards().network.read();
            let births = board.get("births");
            if births > self.births {
                self.birth(births);
            }
            if board.get("role") == Role::Joining as u64 {
                self.waiting.look(&self.handle);
            } else {
                self.waiting = Waiting::default();
            }
            self.names.look(&self.handle, board.get("role"));
            if board.get("role") != Role::Leader as u64 {
                self.next = None;
                self.note().states = None;
                continue;
            }
            let now = Instant::now();
            if *self.next.get_or_insert(now + FIRST) <= now {
                self.compare();
                self.next = Some(Instant::now() + EVERY.max(now.elapsed() * SHARE));
            }
        }
    }

    fn note(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn birth(&mut self, births: u64) {
        let Ok(view) = self.handle.view() else { return };
        self.births = births;
        let cluster_id = format!("{:016x}", view.status.cluster_id);
        let born = Born { cluster_id, empty: view.origin == 0, seconds_ago: 0 };
        self.note().born = Some((Instant::now(), born));
    }

    fn compare(&self) {
        let Ok(known) = self.handle.members() else { return };
        let members: Vec<(u8, SocketAddr)> =
            known.members.iter().map(|member| (member.id, member.admin)).collect();
        let own = self.handle.plan().member.admin;
        let compared = compare(own, &members, "&background", PATIENCE, HASHING_MAX);
        let Ok(comparison) = compared else { return };
        let before = self.note().states.replace((Instant::now(), comparison.clone()));
        tell(&comparison, before.map(|(_, comparison)| comparison.verdict));
    }
}

/// Writes down what is news.
fn tell(comparison: &Comparison, before: Option<Verdict>) {
    let Comparison { verdict, index, .. } = comparison;
    match verdict {
        _ if before == Some(*verdict) => {}
        Verdict::Different => error!(
            index,
            "THE MEMBERS' STATES DIFFER at this index: {}. {}",
            comparison.sides(),
            comparison.remedy()
        ),
        Verdict::Reordered => warn!(
            index,
            "the members' states have the same bytes in another order: the service's snapshot has no fixed order, and states cannot be compared"
        ),
        Verdict::Equal if before == Some(Verdict::Different) => {
            info!(index, "the members' states are equal again");
        }
        Verdict::Equal | Verdict::Unknown => {}
    }
}
