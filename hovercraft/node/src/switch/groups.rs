//! The groups that a switch serves, read from cluster.ron. Each has its protocol core, its keys and its statistics.
//!
//! Invariants:
//! - G1. A thread that serves groups never blocks. It receives new keys through a channel and publishes statistics on a
//!   board.
//! - G2. A rejected key file changes nothing (K2 in `keys.rs`).

use core::time::Duration;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crossbeam_channel::{self as channel, Receiver, Sender};
use dataplane::backend::Queue;
use dataplane::clock::Clock;
use hovercraft::middlebox::Sent;
use hovercraft::switch::Switch;
use hovercraft::wire::ClusterKeys;
use hovercraft_config::{Cluster, ConfigError, Group};
use hovercraft_engine::data_path::board::{Board, Publisher};
use hovercraft_engine::data_path::kernel::{Kernel, falls_back};
use hovercraft_engine::http::metrics::{count, describe, one, text_of};
use hovercraft_engine::http::probes::{Check, health};
use hovercraft_engine::http::{Answer, Request, Respond, Status, json, write};
use hovercraft_kernel::switch::{Card, Front, TOTALS};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use serde_json::json;
use thiserror::Error;
use tracing::{info, warn};

use super::aggregate::forwarded_max;

/// A thread counts as stuck if a turn takes longer than this.
const STUCK_AFTER: Duration = Duration::from_secs(1);

/// Capacity of a thread's key channel. The sender waits if it is full.
const KEYS_MAX: usize = 4;

/// Why a switch cannot serve any group.
#[derive(Debug, Error)]
pub(super) enum GroupsError {
    /// The configuration file or its key file is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The XDP program cannot be used with a cluster key (HC13).
    #[error(
        "--in-kernel: the kernel cannot verify a MAC (HC13). Omit this option, or remove key_file if you trust the network"
    )]
    KeyInKernel,
    /// No group has a switch with this number.
    #[error(
        "{file}: no group has a switch number {number}. Groups with mode \"hovercraft++\" or a middlebox list them as switches: [\"ADDRESS:PORT\"]",
        file = .file.display()
    )]
    NoneHere {
        /// The cluster.ron.
        file: PathBuf,
        /// The position in each group's `switches`.
        number: u8,
    },
}

/// The groups that this process serves.
#[derive(Debug)]
pub(super) struct Groups {
    cluster: Cluster,
    number: u8,
    keys: Option<ClusterKeys>,
    clock: Clock,
    ends: Vec<End>,
    /// The XDP switch program, and the time of its last maintenance.
    nic: Option<Card>,
    kernel: Arc<Kernel>,
    checked_at: Duration,
}

/// The main thread's handle to a group that a worker thread serves.
#[derive(Debug)]
struct End {
    report: GroupReport,
    keys: Sender<ClusterKeys>,
    /// The counter `bad_mac` at the last warning.
    refused: u64,
}

impl GroupsError {
    /// Whether a later start may succeed with the same file.
    pub(super) fn is_temporary(&self) -> bool {
        matches!(self, Self::Config(error) if error.is_temporary())
    }
}

/// One group's switch, owned by its thread.
#[derive(Debug)]
pub(super) struct GroupSwitch {
    core: Switch,
    front: Option<Front>,
    publisher: Publisher,
    keys: Receiver<ClusterKeys>,
}

impl Groups {
    /// Loads the groups in the file that have a switch with this number.
    pub(super) fn load(file: &Path, number: u8, clock: Clock) -> Result<Self, GroupsError> {
        let cluster = Cluster::load(file)?;
        let keys = cluster.load_keys()?.map(|file| file.keys());
        let groups = Self {
            cluster,
            number,
            keys,
            clock,
            ends: Vec::new(),
            nic: None,
            kernel: Arc::default(),
            checked_at: Duration::ZERO,
        };
        if groups.iter().next().is_none() {
            return Err(GroupsError::NoneHere { file: file.to_owned(), number });
        }
        Ok(groups)
    }

    /// Puts the XDP program in front of all group switches created later, if the machine supports it.
    pub(super) fn put_in_kernel(&mut self, has_rings: bool) -> Result<(), GroupsError> {
        if self.keys.is_some() {
            return Err(GroupsError::KeyInKernel);
        }
        let own = self.iter().next().filter(|_| !has_rings);
        let own = own
            .ok_or_else(|| io::Error::other("a NIC supports one XDP program, and --xdp uses it"));
        let nic = own.and_then(|(_, own)| Card::attach(own.ip()));
        let mut kernel = Kernel::default();
        kernel.add("switch", TOTALS, nic.as_ref().map(Card::program));
        kernel.look();
        self.kernel = Arc::new(kernel);
        self.nic = nic.ok().inspect(|nic| nic.set_time(self.clock.now()));
        Ok(())
    }

    /// Once a second, maintains the XDP program and warns about refused messages.
    pub(super) fn look(&mut self) {
        if self.clock.now() >= self.checked_at + Duration::from_secs(1) {
            self.checked_at = self.clock.now();
            self.kernel.look();
            self.ends.iter_mut().for_each(End::warn_about_refusals);
        }
    }

    /// Each group with its address on this switch.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Group, SocketAddr)> {
        let place = usize::from(self.number) - 1;
        self.cluster
            .groups
            .iter()
            .filter_map(move |group| Some((group, *group.switches.get(place)?)))
    }

    /// Creates the switch of the group whose switch address is `own`, for the thread that owns `queue`. `queue` is
    /// `None` if another group reports its counters.
    pub(super) fn group_switch(
        &mut self,
        own: SocketAddr,
        queue: Option<&impl Queue>,
    ) -> Option<GroupSwitch> {
        let (group, _) = self.iter().find(|&(_, address)| address == own)?;
        let core = Switch::new(self.keys.as_ref(), group.admission());
        let front = self.nic.as_ref().and_then(|nic| {
            let front = nic.front(own, group.admission().as_ref(), forwarded_max(group, own));
            front.inspect_err(|why| falls_back(&format!("switch of {}", group.name), why)).ok()
        });
        let names = totals(&core, None).map(|(name, _)| name);
        let board = match queue {
            Some(queue) => Board::new(queue, names),
            None => Board::with(Vec::new(), names, self.clock.now()),
        };
        let (aggregates, limit) = (group.aggregated, group.middlebox.map(|one| one.limit));
        let key = self.keys.is_some();
        info!(group = group.name, address = %own, key, aggregates, limit, "switch started");
        let (give, take) = channel::bounded(KEYS_MAX);
        let (name, publisher) = (group.name.clone(), Publisher::new(Arc::clone(&board)));
        let report = GroupReport { name, address: own, aggregates, limit, board };
        self.ends.push(End { report, keys: give, refused: 0 });
        Some(GroupSwitch { core, front, publisher, keys: take })
    }

    /// Reloads the key file, as a node does (HC13).
    pub(super) fn reload_keys(&mut self) {
        let Some(now) = &self.keys else {
            return warn!("cannot reload the keys: cluster.ron has no key_file");
        };
        let keys = match self.cluster.reload_keys(now) {
            Ok(Some(file)) => file.keys(),
            Ok(None) => return,
            Err(error) => return warn!("{error}; the switch keeps its current keys"),
        };
        for end in &self.ends {
            // A thread that has exited is detected elsewhere.
            let _ = end.keys.send_timeout(keys.clone(), STUCK_AFTER);
        }
        self.keys = Some(keys);
        info!("cluster keys reloaded");
    }

    /// The statistics that the threads publish.
    pub(super) fn reports(&self) -> GroupReports {
        let groups = self.ends.iter().map(|end| end.report.clone()).collect();
        GroupReports { clock: self.clock, groups, kernel: Arc::clone(&self.kernel) }
    }
}

impl End {
    /// Warns again whenever the count has doubled, so a lasting fault does not fill the log.
    fn warn_about_refusals(&mut self) {
        let refused = self.report.board.read().get("bad_mac");
        if refused > self.refused.saturating_mul(2) {
            self.refused = refused;
            warn!(
                group = self.report.name,
                refused,
                "refused messages with a wrong key or without encryption. Give the switch the nodes' key file and \
                 `encryption`, and restart it"
            );
        }
    }
}

/// The counters of the process and the XDP program, summed.
fn totals(core: &Switch, front: Option<&Front>) -> impl Iterator<Item = (&'static str, u64)> {
    let both = move |(name, total)| (name, total + front.map_or(0, |front| front.total(name)));
    core.totals().map(both).chain([("out_of_reach", front.map_or(0, Front::out_of_reach))])
}

impl GroupSwitch {
    /// Handles a packet for this group.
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

    /// Ends a burst: sends the packets that are due and applies new keys.
    #[inline]
    pub(super) fn end_turn(&mut self, now: Duration, send: &mut impl FnMut(Sent<'_>)) {
        self.core.tick(now, send);
        while let Ok(keys) = self.keys.try_recv() {
            self.core.set_keys(&keys);
        }
    }

    /// Publishes statistics if an update is due. `backend` reports the counters of this switch's queue.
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

    /// Prepares for a sleep. Returns the longest sleep before the next deadline.
    pub(super) fn before_sleep(&mut self, now: Duration) -> Duration {
        let longest = self
            .publisher
            .before_sleep(|| totals(&self.core, self.front.as_ref()).map(|(_, total)| total));
        self.core.deadline().map_or(longest, |at| at.saturating_sub(now).min(longest))
    }
}

/// The statistics that the threads publish, by group.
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
                format!("stalled for {:.1} s: the thread is stuck or has exited", age.as_secs_f64())
            })
        };
        self.groups.iter().map(check).collect()
    }

    /// Checks that each group's leader has configured the switch.
    fn ready_checks(&self) -> Vec<Check> {
        let aggregating = self.groups.iter().filter(|group| group.aggregates);
        let configured = aggregating.map(|group| {
            let is_configured = group.board.read().get("configured") > 0;
            Check::new("order", is_configured, || {
                format!("no leader of {} has configured this switch", group.name)
            })
        });
        self.live_checks().into_iter().chain(configured).collect()
    }

    /// Handles a request about the groups. Returns `None` for any other request.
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
                json(
                    &json!({ "version": env!("CARGO_PKG_VERSION"), "groups": groups, "kernel": kernel }),
                )
            }
            (_, "/readyz" | "/status") => Answer::text(Status::MethodNotAllowed, "use GET"),
            _ => return None,
        })
    }

    /// Encodes all counters of each group.
    pub(super) fn encode_totals(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
    ) -> Result<(), core::fmt::Error> {
        let Some(first) = self.groups.first() else { return Ok(()) };
        for (name, _) in first.board.read().iter() {
            let text =
                "Switch counter. See the API docs of aggregator::Counters and middlebox::Counters";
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
            (_, "/livez" | "/metrics") => Answer::text(Status::MethodNotAllowed, "use GET"),
            _ => self.answer_of(request).unwrap_or_else(|| {
                let text = "this switch serves /livez, /readyz, /status and /metrics";
                Answer::text(Status::NotFound, text)
            }),
        };
        write(out, &answer)
    }
}

impl Collector for GroupReports {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), core::fmt::Error> {
        let encoder = &mut encoder;
        one(
            encoder,
            "build_info",
            "Version of the program",
            &[("version", env!("CARGO_PKG_VERSION"))],
        )?;
        self.kernel.encode(encoder)?;
        self.encode_totals(encoder)
    }
}
