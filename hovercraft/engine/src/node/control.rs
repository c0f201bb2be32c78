//! The control thread, which handles requests and logs events. It is not pinned and never runs on the request path.
//!
//! It polls the network half twenty times a second, or less often while nothing changes, and logs the changes. Counters
//! reveal events that happen between two polls, such as an election or a bootstrap.
//!
//! `SIGHUP` reloads the key file (`keys.rs`). `SIGTERM` and `SIGINT` start a graceful shutdown (`ending.rs`), and a second
//! signal stops the node immediately. If the service hangs in a request, the process exits after [`THREADS_MAX`].
//! A node inside an application gets the same requests from a channel (`requests.rs`).

use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use std::collections::BTreeSet;
use std::time::Instant;

use hovercraft::replica::{Progress, Role};
use hovercraft::snapshot::Beginning;
use hovercraft_health::shutdown::THREADS_MAX;
use raft_core::ids::NodeId;
use tracing::{error, info, warn};

use self::aborted_read::AbortedRead;
use self::groups::Groups;
use self::losses::Losses;
use self::requests::{ReloadReply, Request, Requests};
use self::typed::TypedWatch;
use crate::admin_client::responses::Namesake;
use crate::control_plane::handle::Handle;
use crate::data_path::questions::View;
use crate::node::Node;

mod aborted_read;
mod ending;
mod groups;
mod losses;
mod progress;
pub(crate) mod requests;
mod typed;

/// Interval at which the control thread polls the node.
pub const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The polling interval while nothing changes.
const LOOK_EVERY_CALM: Duration = Duration::from_millis(200);

/// Number of polls without a change before the longer interval applies.
const CALM_AFTER: u32 = 20;

/// How long an incarnation may be a non-member before a warning. A restarted node normally rejoins sooner.
const SILENCED_MAX: Duration = Duration::from_secs(10);

/// Interval between queries for state that is not on the network thread's board. Each query wakes that thread.
const ASK_EVERY: Duration = Duration::from_millis(250);

/// Board values whose change triggers a query.
const NEWS: [&str; 7] =
    ["role", "term", "leader", "in_place", "leaving", "body_lost", "hash_key_sealed"];

/// How long background threads may take to stop.
const RELEASE_MAX: Duration = Duration::from_secs(3);

/// Maximum number of peers to warn about. Any sender can pretend to be a peer with another version.
const TOLD_MAX: usize = 32;

/// Why a node stopped.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Ended {
    /// A request ended it.
    Asked,
    /// A write or a sync in the data directory failed.
    DiskFailed,
    /// A thread violated an invariant and exited.
    Broken,
    /// A thread did not stop.
    Stuck,
    /// The program contradicts the cluster's description of its service.
    Contradicted,
}

/// Supervises a node until a request or a failure ends it. The caller then passes the result to [`stop`].
pub(crate) fn supervise(node: &mut Node, requests: &dyn Requests) -> Ended {
    let handle = node.handle();
    if handle.plan().owns_process {
        AbortedRead::prepare(&handle);
    }
    let mut watch = Watch::new(Instant::now());
    watch.groups = Groups::of(node.take_memberships(), node.take_nic());
    loop {
        let pause = if watch.looks > CALM_AFTER { LOOK_EVERY_CALM } else { LOOK_EVERY };
        let began = Instant::now();
        let request = requests.wait(pause);
        handle.boards().disk.iter().for_each(|disk| disk.note_wait(began, pause));
        match request {
            Some(Request::End) => break,
            Some(Request::Stop) => return Ended::Asked,
            Some(Request::Reload(reply)) => reload(&handle, reply),
            None => {}
        }
        if !node.is_whole() {
            return broken(&handle);
        }
        if let Some(contradiction) = handle.plan().execution.contradiction.get() {
            error!("{contradiction}");
            return Ended::Contradicted;
        }
        watch.look(&handle, Instant::now());
    }
    info!("shutdown requested");
    if ending::run(node, requests, &mut watch) { Ended::Asked } else { broken(&handle) }
}

/// Stops the threads of a node that has `ended`, and releases its resources.
pub(crate) fn stop(mut node: Node, requests: &dyn Requests, ended: Ended) -> Ended {
    let handle = node.handle();
    if let Some(cut) = cut_short(&node, requests, THREADS_MAX) {
        // Dropping the node would wait for its threads.
        if handle.plan().owns_process {
            core::mem::forget(node);
        } else {
            node.threads.clear();
        }
        return if ended == Ended::Asked { cut } else { ended };
    }
    drop(node);
    release(handle);
    if ended == Ended::Asked {
        info!("ended");
    }
    ended
}

/// Drops the last handle, which removes the node's tc filters. Background threads drop theirs when they notice the end.
fn release(handle: Handle) {
    let begin = Instant::now();
    while handle.is_shared() && begin.elapsed() < RELEASE_MAX {
        std::thread::sleep(Duration::from_millis(1));
    }
    drop(handle);
}

fn broken(handle: &Handle) -> Ended {
    if handle.boards().disk.as_ref().is_some_and(|disk| disk.has_failed()) {
        return Ended::DiskFailed;
    }
    error!("a thread violated an invariant and exited. The node stops");
    Ended::Broken
}

/// Waits for the node's threads to stop. Returns an outcome if a further [`Request::End`] or the timeout comes first.
fn cut_short(node: &Node, requests: &dyn Requests, most: Duration) -> Option<Ended> {
    let begin = Instant::now();
    while let Some(thread) = node.ends() {
        if matches!(requests.wait(Duration::from_millis(1)), Some(Request::End)) {
            info!(thread, "immediate shutdown requested while this thread is still running");
            return Some(Ended::Asked);
        }
        if begin.elapsed() > most {
            error!(
                thread,
                "this thread did not stop, so the node ends without it. The service may be stuck in its last request"
            );
            return Some(Ended::Stuck);
        }
    }
    None
}

/// Reloads the cluster keys and the certificate, and logs the results. On any error the node keeps the current ones.
pub(crate) fn reload(handle: &Handle, reply: Option<ReloadReply>) {
    info!("key file reload requested");
    let (certificate, keys) = handle.reload_files();
    let errors = [certificate.err(), keys.err().map(|error| error.to_string())];
    let error = errors.into_iter().flatten().reduce(|first, second| format!("{first}. {second}"));
    if let Some(reply) = reply {
        // The sender may have stopped waiting.
        let _ = reply.send(error.map_or(Ok(()), Err));
    }
}

/// The state that was last logged.
#[derive(Debug)]
pub(crate) struct Watch {
    last: Option<View>,
    /// The values of [`NEWS`] at the last query, and the time of the next query.
    news: [u64; NEWS.len()],
    ask_at: Instant,
    /// Polls since the last change.
    looks: u32,
    /// Whether the service's failure, and an unanswered query, have been logged.
    told_stopped: bool,
    told_silent: bool,
    /// Peers with another protocol version that have been logged.
    told_versions: BTreeSet<SocketAddr>,
    logged_outsiders: BTreeSet<IpAddr>,
    told_namesakes: BTreeSet<SocketAddr>,
    logged_bootstrap: LoggedBootstrap,
    aborted_read: AbortedRead,
    groups: Groups,
    typed: TypedWatch,
    losses: Losses,
    progress: Progress,
    /// Since when this incarnation is not a member of the running cluster. `None` if it is one, or after the warning.
    silenced: Option<Instant>,
}

/// Incompatible peers that have been logged. Their replies alternate, and each peer is logged only once.
#[derive(Debug, Default)]
struct LoggedBootstrap {
    modes: BTreeSet<NodeId>,
    durabilities: BTreeSet<NodeId>,
    leaders: BTreeSet<NodeId>,
    origins: BTreeSet<(NodeId, u64)>,
}

impl Watch {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            last: None,
            news: [0; NEWS.len()],
            ask_at: now,
            looks: 0,
            told_stopped: false,
            told_silent: false,
            told_versions: BTreeSet::new(),
            logged_outsiders: BTreeSet::new(),
            told_namesakes: BTreeSet::new(),
            logged_bootstrap: LoggedBootstrap::default(),
            aborted_read: AbortedRead::default(),
            groups: Groups::default(),
            typed: TypedWatch::new(now),
            losses: Losses::new(now),
            progress: Progress::default(),
            silenced: None,
        }
    }

    pub(crate) fn look(&mut self, handle: &Handle, now: Instant) {
        self.aborted_read.poll(handle);
        self.groups.look(handle, now);
        self.typed.look(handle, now);
        let board = handle.boards().network.read();
        progress::log_changes(&mut self.progress, handle.progress_to_report(&board), &board);
        let news = NEWS.map(|name| board.get(name));
        self.looks = if news == self.news { self.looks.saturating_add(1) } else { 0 };
        if news != self.news || now >= self.ask_at {
            (self.news, self.ask_at) = (news, now + ASK_EVERY);
            self.ask(handle);
        }
        if !handle.is_serving()
            && !self.told_stopped
            && handle.plan().execution.contradiction.get().is_none()
        {
            self.told_stopped = true;
            let remedy = if handle.boards().disk.is_some() {
                "your data is in their data directories. Fix the service and restart them, or skip the entry \
                 (docs/operations/recovery.md)"
            } else {
                "do not restart any of them, because your data is only in their memory. First run \
                 `hovercraft-ctl snapshot save FILE --after-panic`. Then fix the service, stop all nodes, and start \
                 each with --restore FILE"
            };
            error!(
                entry = handle.plan().execution.entry(),
                "the service panicked and cannot continue from its state. This node no longer executes or replies to \
                 entries. If the panic's message asks for a version of the service, only start a program that \
                 supports it. Otherwise the same request can stop the other nodes too. If it did, {remedy}"
            );
        }
        if self.losses.is_due(now)
            && let Ok(totals) = handle.totals()
        {
            self.losses.tell(&totals, handle.plan().group.limits.reply_max);
        }
        self.log_silenced(now);
    }

    fn ask(&mut self, handle: &Handle) {
        match handle.view() {
            Ok(view) => {
                if core::mem::take(&mut self.told_silent) {
                    info!("the network thread responds again");
                }
                self.compare(&view);
                view.lease.inspect(|&lease| handle.plan().execution.steps.set_lease(lease));
                // `Upkeep` does both on every node and logs errors, but a comparison of states can delay it.
                let _ = handle.mark_conflict(&view);
                handle.follow_replay_floor(&view);
                let was_member = self.last.as_ref().is_some_and(|it| it.counters.births > 0);
                if view.counters.births > 0
                    && !was_member
                    && !Beginning::is_empty_origin(view.origin)
                {
                    crate::storage::restore::check_renumbered(handle.plan(), view.status.commit);
                }
                self.last = Some(view);
            }
            Err(error) if !self.told_silent => {
                self.told_silent = true;
                warn!(%error, "the node is slow or stuck");
            }
            Err(_) => {}
        }
    }

    /// Warns if this incarnation is still not a member.
    fn log_silenced(&mut self, now: Instant) {
        if self.silenced.is_some_and(|since| now > since + SILENCED_MAX) {
            self.silenced = None;
            warn!(
                "this node has not rejoined the running cluster. Another process may be running with the same ID, or \
                 this member was removed. Check `hovercraft-ctl members list`"
            );
        }
    }

    /// Logs the changes since the last poll.
    fn compare(&mut self, view: &View) {
        let status = &view.status;
        self.losses.stands(!matches!(status.role, Role::Joining | Role::Silent));
        let last = self.last.as_ref();
        let term = status.term.to_wire();
        if let (Some(lost), None) = (status.lost_body, last.and_then(|last| last.status.lost_body))
        {
            error!(
                index = %lost.index,
                session = lost.key.id.session,
                number = lost.key.id.number,
                client = %lost.key.id.client.socket(),
                "a request body is lost: all members responded, and none has stored or applied it. This node has \
                 stopped, because it cannot apply the log past this entry. Check the other nodes before you restart any"
            );
        }
        log_bootstrap(view, last, &mut self.logged_bootstrap);
        if status.cluster_id != last.map_or(0, |last| last.status.cluster_id) {
            info!(cluster = format_args!("{:016x}", status.cluster_id), "joined a cluster");
        }
        let role = last.map(|last| last.status.role);
        if role != Some(status.role) {
            let from = role.map_or("none", Role::name);
            info!(role = status.role.name(), from, term, "role");
            self.silenced = (status.role == Role::Silent).then(Instant::now);
            if status.role == Role::Silent {
                info!(
                    incarnation = format_args!("{:016x}", status.incarnation),
                    "this node restarted and is not yet a member of the running cluster. It does not vote, acknowledge \
                     or reply. The leader readmits it after its previous incarnation has been silent for an election \
                     timeout. If another process with this ID is running, that process remains the member"
                );
            }
        }
        if last.map(|last| last.status.standing) != Some(status.standing) {
            info!(standing = status.standing.name(), "standing");
        }
        let leader = last.and_then(|last| last.status.leader);
        if leader != status.leader {
            match status.leader {
                Some(id) => info!(leader = id.number(), term, "leader"),
                None => info!(term, "no leader"),
            }
        }
        if let Some((from, version)) = view.other_version
            && self.told_versions.len() < TOLD_MAX
            && self.told_versions.insert(from)
        {
            warn!(
                peer = %from,
                peer_version = version,
                own_version = hovercraft::wire::VERSION,
                "{}",
                losses::other_version(version)
            );
        }
        let namesake = view.namesake.as_ref();
        if let Some(one) = namesake.filter(|_| self.told_namesakes.len() < TOLD_MAX)
            && self.told_namesakes.insert(one.other)
        {
            warn!("{one}; {}", Namesake::REMEDY);
        }
        if let Some(from) = view.stranger
            && self.logged_outsiders.len() < TOLD_MAX
            && self.logged_outsiders.insert(from.ip())
        {
            warn!(
                client = %from,
                "a client of another cluster sends requests here. After a restore or an empty restart, that is an old \
                 session and needs no action. Otherwise give each cluster its own addresses, also for multicast"
            );
        }
    }
}

/// Logs a cluster bootstrap, and peers whose settings or initial state prevent one.
fn log_bootstrap(view: &View, last: Option<&View>, told: &mut LoggedBootstrap) {
    let cluster = format!("{:016x}", view.status.cluster_id);
    let origin = format!("{:016x}", view.origin);
    if view.counters.births > last.map_or(0, |last| last.counters.births) {
        if Beginning::is_empty_origin(view.origin) {
            info!(cluster, "bootstrapped an empty cluster");
        } else {
            warn!(
                cluster,
                origin,
                "BOOTSTRAPPED A CLUSTER FROM A SNAPSHOT (--restore): the initial members have found each other. \
                 Writes made after that snapshot are not included"
            );
        }
    }
    if let Some(id) = view.other_mode.filter(|id| told.modes.insert(*id)) {
        warn!(
            node = id.number(),
            "that node has another `mode` (raft, hovercraft) than this one, so they cannot form a cluster. Set the \
             same mode in both configuration files"
        );
    }
    if let Some(id) = view.other_durability.filter(|id| told.durabilities.insert(*id)) {
        warn!(
            node = id.number(),
            "that node has another `durability` (memory, disk) than this one, so they cannot form a cluster. See \
             docs/reference/storage.md for how to change the durability"
        );
    }
    if let Some((id, other)) = view.other_leader.filter(|one| told.leaders.insert(one.0)) {
        error!(
            node = id.number(),
            its_cluster = format_args!("{other:016x}"),
            own_cluster = cluster,
            "that node leads a different cluster than the one this node belongs to, so this node does not join it. \
             To join it, stop this node, move its data_dir aside if it has one, and start it again"
        );
    }
    if let Some((id, other)) = view.other_origin.filter(|one| told.origins.insert(*one)) {
        warn!(
            node = id.number(),
            its_origin = format_args!("{other:016x}"),
            own_origin = origin,
            "cannot bootstrap a cluster with that node: its initial state differs from this node's (all 0 or all f \
             means empty). Start all initial members with --restore and a copy of the same file, or all without --restore"
        );
    }
}

#[cfg(test)]
mod tests;
