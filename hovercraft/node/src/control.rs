//! The control thread: signals, and the log of what happens (design, section 5). Unpinned, never on the hot path.
//!
//! It looks at the network half twenty times a second, more rarely while nothing changes, and writes down what has changed. What comes
//! and goes between two looks is told by totals: an election won, a birth.
//!
//! `SIGHUP`: the key file is read again (`keys.rs`). `SIGTERM` or `SIGINT`: the node waits until the others can do without it
//! (`ending.rs`); a leader that is not let go hands over, for a second at most; a second signal ends the node at once. A service that
//! does not come back from a request keeps no process alive: it is left after [`END_MAX`].

use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use std::collections::BTreeSet;
use std::time::Instant;

use hovercraft::replica::Role;
use raft_core::ids::NodeId;
use tracing::{error, info, warn};

use self::ending::Waited;
use self::groups::Groups;
use self::losses::Losses;

use crate::ffi::{Signal, Signals};
use crate::handle::Handle;
use crate::node::Node;
use crate::notify;
use crate::questions::View;
use crate::report::Namesake;

mod ending;
mod groups;
mod losses;

/// Time between two looks.
pub const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The same while nothing changes.
const LOOK_EVERY_CALM: Duration = Duration::from_millis(200);

/// Looks without news after which it is calm.
const CALM_AFTER: u32 = 20;

/// How long a life may be no member before an operator should look: a node that was started again is taken back sooner.
const SILENCED_MAX: Duration = Duration::from_secs(10);

/// How long a leader tries to hand over.
const HAND_OVER_MAX: Duration = Duration::from_secs(1);

/// What is not on the network thread's board is asked for so often; each question wakes that thread.
const ASK_EVERY: Duration = Duration::from_millis(250);

/// Numbers on the board of which a change is news.
const NEWS: [&str; 7] =
    ["role", "term", "leader", "in_place", "leaving", "body_lost", "hash_key_sealed"];

/// How long the threads may take to end.
const END_MAX: Duration = Duration::from_secs(10);

/// How long background threads may take to end.
const RELEASE_MAX: Duration = Duration::from_secs(3);

/// What a service manager waits beyond all that before it kills.
const END_SPARE: Duration = Duration::from_secs(5);

/// Peers of another version that are told of, at most: anybody can pretend to be one.
const TOLD_MAX: usize = 32;

/// How a node came to its end.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Ended {
    /// A signal asked for it.
    Asked,
    /// One of its threads broke an invariant and ended, or did not end.
    Broken,
}

/// Watches over a node until it ends.
pub(crate) fn supervise(mut node: Node, signals: &Signals) -> Ended {
    let handle = node.handle();
    let mut watch = Watch::new(Instant::now());
    watch.groups = Groups::of(node.take_memberships(), node.take_nic());
    loop {
        let pause = if watch.looks > CALM_AFTER { LOOK_EVERY_CALM } else { LOOK_EVERY };
        match signals.wait(pause) {
            Some(Signal::End) => break,
            Some(Signal::Reload) => reload(&handle),
            None => {}
        }
        if !node.is_whole() {
            return broken(&handle);
        }
        watch.look(&handle, Instant::now());
    }
    info!("asked to end");
    let may_take = handle.plan().group.node.stop_wait + HAND_OVER_MAX + END_MAX;
    notify::ending(may_take + END_SPARE);
    match ending::wait(&node, signals, &mut watch) {
        Waited::LetGo | Waited::CutShort => {}
        Waited::Enough => hand_over(&handle, signals),
        Waited::Broken => return broken(&handle),
    }
    if let Some(ended) = cut_short(&node, signals, END_MAX) {
        // Waits for its threads; they go with the process.
        core::mem::forget(node);
        return ended;
    }
    drop(node);
    release(handle);
    info!("ended");
    Ended::Asked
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
    if !handle.boards().disk.as_ref().is_some_and(|disk| disk.has_failed()) {
        error!("a thread of this node broke an invariant and ended; the node stops");
    }
    Ended::Broken
}

/// Waits until the node's threads have ended; what to do instead of that when a signal comes first, or the time is over.
fn cut_short(node: &Node, signals: &Signals, most: Duration) -> Option<Ended> {
    let begin = Instant::now();
    while let Some(thread) = node.ends() {
        if signals.wait(Duration::from_millis(1)) == Some(Signal::End) {
            info!(thread, "asked to end at once, before this thread has");
            return Some(Ended::Asked);
        }
        if begin.elapsed() > most {
            error!(
                thread,
                "this thread does not end: has the service come back from its last request? The process ends without it"
            );
            return Some(Ended::Broken);
        }
    }
    None
}

/// Takes the cluster keys from their file again; on any error the node goes on under those that it has.
pub(crate) fn reload(handle: &Handle) {
    info!("asked to read the key file again");
    // What came of it is in the log.
    let _ = handle.reload_keys();
}

/// Until this node leads no more, the time is over, or a second signal comes.
fn hand_over(handle: &Handle, signals: &Signals) {
    let begin = Instant::now();
    let leads = || handle.view().is_ok_and(|view| view.status.role == Role::Leader);
    if !leads() {
        return;
    }
    info!("handing leadership over");
    while leads() {
        if begin.elapsed() > HAND_OVER_MAX {
            warn!("nobody took leadership over in time: the others will elect a leader");
            return;
        }
        // Asked again while it lasts: the first one asked may be gone.
        let _ = handle.hand_leadership_over(None);
        if signals.wait(Duration::from_millis(10)) == Some(Signal::End) {
            warn!("asked to end at once");
            return;
        }
    }
    info!(took_ms = begin.elapsed().as_millis(), "leadership handed over");
}

/// What was last written down.
#[derive(Debug)]
pub(crate) struct Watch {
    last: Option<View>,
    /// The numbers of [`NEWS`] when that was asked for, and when the next is due.
    news: [u64; NEWS.len()],
    ask_at: Instant,
    /// Looks since there was any.
    looks: u32,
    /// Whether the operator was told of the service's end, and of an unanswered look.
    told_stopped: bool,
    told_silent: bool,
    /// Peers of another version that the operator was told of.
    told_versions: BTreeSet<SocketAddr>,
    told_strangers: BTreeSet<IpAddr>,
    told_namesakes: BTreeSet<SocketAddr>,
    told_of_birth: ToldOfBirth,
    groups: Groups,
    losses: Losses,
    /// Since when this life is no member of the cluster that lives; none when it is one, or was told of.
    silenced: Option<Instant>,
}

/// With whom no cluster is born, each once: their answers alternate.
#[derive(Debug, Default)]
struct ToldOfBirth {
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
            told_strangers: BTreeSet::new(),
            told_namesakes: BTreeSet::new(),
            told_of_birth: ToldOfBirth::default(),
            groups: Groups::default(),
            losses: Losses::new(now),
            silenced: None,
        }
    }

    pub(crate) fn look(&mut self, handle: &Handle, now: Instant) {
        self.groups.look(handle, now);
        let board = handle.boards().network.read();
        let news = NEWS.map(|name| board.get(name));
        self.looks = if news == self.news { self.looks.saturating_add(1) } else { 0 };
        if news != self.news || now >= self.ask_at {
            (self.news, self.ask_at) = (news, now + ASK_EVERY);
            self.ask(handle);
        }
        if !handle.is_serving() && !self.told_stopped {
            self.told_stopped = true;
            let remedy = if handle.boards().disk.is_some() {
                "fix the service and start them again, or skip the entry (docs/operations/recovery.md): their directories have your data"
            } else {
                "restart none of them, for their memory has your data: first `hovercraft-ctl snapshot save FILE --after-panic`, then mend \
                 the service, stop all nodes, and start each with --restore FILE"
            };
            error!(
                entry = handle.plan().execution.entry(),
                "the service panicked and its state does not survive that: this node executes nothing any more and \
                 answers no entry; the same request ends the other nodes alike. If it did, {remedy}"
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
                    info!("the network thread answers again");
                }
                self.compare(&view);
                self.last = Some(view);
            }
            Err(error) if !self.told_silent => {
                self.told_silent = true;
                warn!(%error, "the node is slow or stuck");
            }
            Err(_) => {}
        }
    }

    /// A life that is still no member.
    fn log_silenced(&mut self, now: Instant) {
        if self.silenced.is_some_and(|since| now > since + SILENCED_MAX) {
            self.silenced = None;
            warn!(
                "this life is still no member of the cluster that lives: does another process with this id run, or was this member removed? \
                 `hovercraft-ctl members list` says whose place it is"
            );
        }
    }

    /// Writes down what differs from the last look.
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
                "the log names a request whose body no member has or has applied, though all of them answered: this node \
                 has stopped, for the log cannot be applied past it; see what the other nodes say before any is restarted"
            );
        }
        log_birth(view, last, &mut self.told_of_birth);
        if status.cluster_id != last.map_or(0, |last| last.status.cluster_id) {
            info!(cluster = format_args!("{:016x}", status.cluster_id), "in a cluster");
        }
        let role = last.map(|last| last.status.role);
        if role != Some(status.role) {
            let from = role.map_or("none", Role::name);
            info!(role = status.role.name(), from, term, "role");
            self.silenced = (status.role == Role::Silent).then(Instant::now);
            if status.role == Role::Silent {
                info!(
                    incarnation = format_args!("{:016x}", status.incarnation),
                    "this life is not a member of the cluster that lives: the node neither votes nor acknowledges nor \
                     answers, until the leader takes it back, once it has not heard the life before for an election \
                     timeout. Another process with this id, if it lives, keeps its place"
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
                "a peer speaks another version of the protocol: its messages are refused"
            );
        }
        let namesake = view.namesake.as_ref();
        if let Some(one) = namesake.filter(|_| self.told_namesakes.len() < TOLD_MAX)
            && self.told_namesakes.insert(one.other)
        {
            warn!("{one}; {}", Namesake::REMEDY);
        }
        if let Some(from) = view.stranger
            && self.told_strangers.len() < TOLD_MAX
            && self.told_strangers.insert(from.ip())
        {
            warn!(
                client = %from,
                "a client of another cluster is heard at this one's multicast address: it is left alone, at the cost of a look at each \
                 of its packets. Give each cluster an address of its own"
            );
        }
    }
}

/// A cluster was born, or is not because its members would begin with different states.
fn log_birth(view: &View, last: Option<&View>, told: &mut ToldOfBirth) {
    let cluster = format!("{:016x}", view.status.cluster_id);
    let origin = format!("{:016x}", view.origin);
    if view.counters.births > last.map_or(0, |last| last.counters.births) {
        if view.origin == 0 {
            warn!(
                cluster,
                "A CLUSTER IS BORN, EMPTY: its first members have just found each other. If this cluster lived before, \
                 a majority of it has lost its memory, and with it its data"
            );
        } else {
            warn!(
                cluster,
                origin,
                "A CLUSTER IS BORN FROM A SNAPSHOT (--restore): its first members have just found each other. What any \
                 cluster did after that snapshot is not in it"
            );
        }
    }
    if let Some(id) = view.other_mode.filter(|id| told.modes.insert(*id)) {
        warn!(
            node = id.number(),
            "that node runs another mode (raft, hovercraft) than this one: neither takes the other into a cluster. Give both files the same mode"
        );
    }
    if let Some(id) = view.other_durability.filter(|id| told.durabilities.insert(*id)) {
        warn!(
            node = id.number(),
            "that node has another `durability` (memory, disk) than this one: neither takes the other into a cluster. docs/operations/storage.md has \
             the way from one to the other"
        );
    }
    if let Some((id, other)) = view.other_leader.filter(|one| told.leaders.insert(one.0)) {
        error!(
            node = id.number(),
            its_cluster = format_args!("{other:016x}"),
            own_cluster = cluster,
            "that node leads another cluster than the one that this node remembers: it takes no part there. If that one is right, stop this \
             node, move its data_dir aside if it has one, and start it again"
        );
    }
    if let Some((id, other)) = view.other_origin.filter(|one| told.origins.insert(*one)) {
        warn!(
            node = id.number(),
            its_origin = format_args!("{other:016x}"),
            own_origin = origin,
            "no cluster is born with that node: it would begin with another state than this one (zeros: with none). Start all \
             first members with --restore and a copy of the same file, or all without"
        );
    }
}

#[cfg(test)]
mod tests;
