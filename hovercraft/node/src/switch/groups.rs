//! The groups that a switch serves: read from cluster.ron; each with its core, its keys, and what it publishes.
//!
//! Invariants:
//! - G1. A thread that serves groups waits for nobody: new keys come to it by a channel, its numbers leave by a board.
//! - G2. A key file that cannot be taken changes nothing (K2 of `keys.rs`).

use core::time::Duration;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crossbeam::channel::{self, Receiver, Sender};
use dataplane::backend::Queue;
use dataplane::clock::Clock;
use hovercraft::middlebox::Sent;
use hovercraft::switch::Switch;
use hovercraft::wire::ClusterKeys;
use hovercraft_config::{Cluster, ConfigError, Group};
use hovercraft_kernel::switch::{Card, Front, TOTALS};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use serde_json::json;
use thiserror::Error;
use tracing::{info, warn};

use super::aggregate::passed_whole;
use crate::admin::http::{Answer, Request, Respond, Status, write};
use crate::admin::metrics::{count, describe, one, text_of};
use crate::admin::routes::{self, health};
use crate::board::{Board, Publisher};
use crate::health::Check;
use crate::kernel::{Kernel, falls_back};

/// How long a thread may take for a turn.
const STUCK_AFTER: Duration = Duration::from_secs(1);

/// Keys on their way to a thread: whoever gives more waits for it.
const KEYS_MAX: usize = 4;

/// Why a switch has no groups.
#[derive(Debug, Error)]
pub(super) enum GroupsError {
    /// The file, or its keys.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// HC13.
    #[error(
        "--in-kernel: the kernel cannot check a MAC (HC13); leave it out, or, on a network that you trust, take key_file out"
    )]
    KeyInKernel,
    /// Nothing to do.
    #[error(
        "{file}: no group has a switch number {number}: mode \"hovercraft++\" and a middlebox have them, as switches: [\"ADDRESS:PORT\"]",
        file = .file.display()
    )]
    NoneHere {
        /// The cluster.ron.
        file: PathBuf,
        /// Which of each group's.
        number: u8,
    },
}

/// See the module.
#[derive(Debug)]
pub(super) struct Groups {
    cluster: Cluster,
    number: u8,
    keys: Option<ClusterKeys>,
    clock: Clock,
    ends: Vec<End>,
    /// The switch in XDP, and when it was last looked after.
    card: Option<Card>,
    kernel: Arc<Kernel>,
    looked: Duration,
}

/// What the process has of a group whose switch a thread has.
#[derive(Debug)]
struct End {
    report: GroupReport,
    keys: Sender<ClusterKeys>,
}

/// One group's switch, as its thread has it.
#[derive(Debug)]
pub(super) struct Seat {
    core: Switch,
    front: Option<Front>,
    publisher: Publisher,
    keys: Receiver<ClusterKeys>,
}

impl Groups {
    /// Those of the file that have a switch of this number.
    pub(super) fn load(file: &Path, number: u8, clock: Clock) -> Result<Self, GroupsError> {
        let cluster = Cluster::load(file)?;
        let keys = cluster.load_keys()?.map(|(file, _)| file.keys());
        let groups = Self {
            cluster,
            number,
            keys,
            clock,
            ends: Vec::new(),
            card: None,
            kernel: Arc::default(),
            looked: Duration::ZERO,
        };
        if groups.iter().next().is_none() {
            return Err(GroupsError::NoneHere { file: file.to_owned(), number });
        }
        Ok(groups)
    }

    /// Seats that are made from now on have the switch in XDP in front of them, where the machine can.
    pub(super) fn put_in_kernel(&mut self, has_rings: bool) -> Result<(), GroupsError> {
        if self.keys.is_some() {
            return Err(GroupsError::KeyInKernel);
        }
        let own = self.iter().next().filter(|_| !has_rings);
        let own =
            own.ok_or_else(|| io::Error::other("a card has one XDP program, and --xdp takes it"));
        let card = own.and_then(|(_, own)| Card::attach(own.ip()));
        let mut kernel = Kernel::default();
        kernel.add("switch", TOTALS, card.as_ref().map(Card::program));
        kernel.look();
        self.kernel = Arc::new(kernel);
        self.card = card.ok().inspect(|card| card.set_time(self.clock.now()));
        Ok(())
    }

    /// Looks after the program in the kernel, once a second.
    pub(super) fn look(&mut self) {
        if self.clock.now() >= self.looked + Duration::from_secs(1) {
            self.looked = self.clock.now();
            self.kernel.look();
        }
    }

    /// Each with the address of this switch.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Group, SocketAddr)> {
        let place = usize::from(self.number) - 1;
        self.cluster
            .groups
            .iter()
            .filter_map(move |group| Some((group, *group.switches.get(place)?)))
    }

    /// The switch of the group that has this one at `own`, for the thread that has `queue`; none: its totals are another group's.
    pub(super) fn seat(&mut self, own: SocketAddr, queue: Option<&impl Queue>) -> Option<Seat> {
        let (group, _) = self.iter().find(|&(_, address)| address == own)?;
        let core = Switch::new(self.keys.as_ref(), group.admission());
        let front = self.card.as_ref().and_then(|card| {
            let front = card.front(own, group.admission().as_ref(), passed_whole(group, own));
            front.inspect_err(|why| falls_back(&format!("switch of {}", group.name), why)).ok()
        });
        let names = totals(&core, None).map(|(name, _)| name);
        let board = match queue {
            Some(queue) => Board::new(queue, names),
            None => Board::with(Vec::new(), names, self.clock.now()),
        };
        let (aggregates, limit) = (group.aggregated, group.middlebox.map(|one| one.limit));
        let key = self.keys.is_some();
        info!(group = group.name, address = %own, key, aggregates, limit, "switch runs");
        let (give, take) = channel::bounded(KEYS_MAX);
        let (name, publisher) = (group.name.clone(), Publisher::new(Arc::clone(&board)));
        let report = GroupReport { name, address: own, aggregates, limit, board };
        self.ends.push(End { report, keys: give });
        Some(Seat { core, front, publisher, keys: take })
    }

    /// Reads the key file again, as a node does (HC13).
    pub(super) fn reload_keys(&mut self) {
        let Some(now) = &self.keys else {
            return warn!("cluster.ron names no key_file: there is none to read again");
        };
        let keys = match self.cluster.reload_keys(now) {
            Ok(Some((file, _))) => file.keys(),
            Ok(None) => return,
            Err(error) => return warn!("{error}; the switch goes on under the keys that it has"),
        };
        for end in &self.ends {
            // A thread that has ended is noticed elsewhere.
            let _ = end.keys.send_timeout(keys.clone(), STUCK_AFTER);
        }
        self.keys = Some(keys);
        info!("cluster keys taken from their file");
    }

    /// What the threads publish.
    pub(super) fn reports(&self) -> GroupReports {
        let groups = self.ends.iter().map(|end| end.report.clone()).collect();
        GroupReports { clock: self.clock, groups, kernel: Arc::clone(&self.kernel) }
    }
}

/// Of process and program together.
fn totals(core: &Switch, front: Option<&Front>) -> impl Iterator<Item = (&'static str, u64)> {
    let both = move |(name, total)| (name, total + front.map_or(0, |front| front.total(name)));
    core.totals().map(both).chain([("out_of_reach", front.map_or(0, Front::out_of_reach))])
}

impl Seat {
    /// A packet for it.
    #[inline]
    pub(super) fn receive(
        &mut self,
        now: Duration,
        from: SocketAddr,
        bytes: &[u8],
        send: &mut impl FnMut(Sent<'_>),
    ) {
        match &mut self.front {
            Some(front) => front.receive(&mut self.core, now, from, bytes, send),
            None => self.core.receive(now, from, bytes, send),
        }
    }

    /// All that came is read: what is due leaves, and new keys are taken.
    #[inline]
    pub(super) fn end_turn(&mut self, now: Duration, send: &mut impl FnMut(Sent<'_>)) {
        self.core.tick(now, send);
        while let Ok(keys) = self.keys.try_recv() {
            self.core.set_keys(&keys);
        }
    }

    /// Publishes when it is time to; `backend` tells the totals of the queue that it was made for.
    #[inline]
    pub(super) fn publish(
        &mut self,
        now: Duration,
        busy: bool,
        backend: impl FnOnce(&mut dyn FnMut(&'static str, u64)),
    ) {
        self.publisher.turn(now, busy, backend, || {
            totals(&self.core, self.front.as_ref()).map(|(_, total)| total)
        });
    }

    /// Before a sleep, which takes no longer than until the next thing is due.
    pub(super) fn before_sleep(&mut self, now: Duration) -> Duration {
        let longest = self
            .publisher
            .before_sleep(|| totals(&self.core, self.front.as_ref()).map(|(_, total)| total));
        self.core.deadline().map_or(longest, |at| at.saturating_sub(now).min(longest))
    }
}

/// What the threads publish, by group.
#[derive(Clone, Debug)]
pub(super) struct GroupReports {
    clock: Clock,
    groups: Vec<GroupReport>,
    kernel: Arc<Kernel>,
}

#[derive(Clone, Debug)]
struct GroupReport {
    name: String,
    address: SocketAddr,
    aggregates: bool,
    limit: Option<u32>,
    board: Arc<Board>,
}

impl GroupReports {
    fn live_checks(&self) -> Vec<Check> {
        let now = self.clock.now();
        let check = |group: &GroupReport| {
            let age = now.saturating_sub(group.board.last_beat());
            Check::new("switch-thread", age <= STUCK_AFTER, || {
                format!("no turn for {:.1} s: stuck, or ended", age.as_secs_f64())
            })
        };
        self.groups.iter().map(check).collect()
    }

    /// Whether the groups' leaders have told it what they want.
    fn ready_checks(&self) -> Vec<Check> {
        let aggregating = self.groups.iter().filter(|group| group.aggregates);
        let told = aggregating.map(|group| {
            let is_told = group.board.read().get("configured") > 0;
            Check::new("order", is_told, || format!("no leader of {} has given one", group.name))
        });
        self.live_checks().into_iter().chain(told).collect()
    }

    /// The answer to what is asked of groups; none: it is another question.
    pub(super) fn answer_of(&self, request: &Request<'_>) -> Option<Answer> {
        Some(match (request.method, request.path) {
            ("GET", "/readyz") => health("readyz", &self.ready_checks(), request),
            ("GET", "/status") => {
                let groups = self.groups.iter().map(|group| {
                    let GroupReport { name, address, aggregates, limit, board } = group;
                    let counters: BTreeMap<_, _> = board.read().iter().collect();
                    json!({ "group": name, "address": address, "aggregates": aggregates,
                            "limit": limit, "counters": counters })
                });
                let groups: Vec<_> = groups.collect();
                let kernel: BTreeMap<_, _> = self.kernel.numbers().collect();
                routes::json(
                    &json!({ "version": env!("CARGO_PKG_VERSION"), "groups": groups, "kernel": kernel }),
                )
            }
            (_, "/readyz" | "/status") => Answer::text(Status::MethodNotAllowed, "ask with GET"),
            _ => return None,
        })
    }

    /// Every total of each group.
    pub(super) fn encode_totals(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
    ) -> Result<(), core::fmt::Error> {
        let Some(first) = self.groups.first() else { return Ok(()) };
        for (name, _) in first.board.read().iter() {
            let text = "A total; the docs of aggregator::Counters and middlebox::Counters say what each counts";
            let mut family = describe(encoder, name, text, MetricType::Counter)?;
            for group in &self.groups {
                let label = [("group", group.name.as_str())];
                count(&mut family.encode_family(&label)?, group.board.read().get(name))?;
            }
        }
        Ok(())
    }
}

impl Respond for GroupReports {
    fn answer(&self, request: &Request<'_>, out: &mut impl Write) -> io::Result<()> {
        let answer = match (request.method, request.path) {
            ("GET", "/livez") => health("livez", &self.live_checks(), request),
            ("GET", "/metrics") => text_of("hovercraft_switch", self.clone()),
            (_, "/livez" | "/metrics") => Answer::text(Status::MethodNotAllowed, "ask with GET"),
            _ => self.answer_of(request).unwrap_or_else(|| {
                let text = "a switch has /livez, /readyz, /status and /metrics";
                Answer::text(Status::NotFound, text)
            }),
        };
        write(out, &answer)
    }
}

impl Collector for GroupReports {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), core::fmt::Error> {
        let encoder = &mut encoder;
        one(encoder, "build_info", "The program", &[("version", env!("CARGO_PKG_VERSION"))])?;
        self.kernel.encode(encoder)?;
        self.encode_totals(encoder)
    }
}
