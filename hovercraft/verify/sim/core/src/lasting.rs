//! The liveness check: faults that never end must not stop a majority and its clients (design HC27).
//!
//! It follows the random faults of a run. It chooses a majority of the voters, the *core*, and some clients. It repairs
//! those nodes and the links among them and these clients. Every other fault stays, and more are added. The clients'
//! requests and all listeners must then make progress within a bound.
//!
//! | file | job |
//! |---|---|
//! | `lasting/faults.rs` | chooses the core, repairs it, and draws the faults around it |
//! | `lasting/verdict.rs` | compares the nodes' reports of progress with the truth, and tries `drain` |

use core::time::Duration;

use hovercraft::replica::Mode;
use r2p2::refusal::Reason;

use crate::checks::{Found, Violation};
use crate::cluster::Cluster;
use crate::node::ELECTION_TIMEOUT;
use crate::random::Random;
use crate::run::LIVENESS;
use crate::steps::ms;
use crate::stops::has_quorum;
use crate::workload::{Depth, Workload};

mod faults;
mod verdict;

pub use verdict::VERDICT;

/// The maximum election timeout.
const TIMEOUT: Duration = ELECTION_TIMEOUT.1;

/// Service must be back within this time, under any combination of faults.
const BOUND: Duration = TIMEOUT.saturating_mul(20);

/// A client is served when so many of its requests in a row have got replies.
const STREAK: u32 = 6;

/// Once service is back, the leader may change this often within [`STABLE_FOR`].
const ELECTIONS_MAX: u64 = 2;
const STABLE_FOR: Duration = TIMEOUT.saturating_mul(5);

/// The state of the check.
#[derive(Clone, Debug)]
pub(crate) struct Lasting {
    random: Random,
    /// The IDs of the repaired majority.
    core: Vec<u8>,
    /// The places of the clients that can reach it. The last one is new.
    clients: Vec<usize>,
    /// The nodes that listeners and observers cannot reach, although their UDP may work.
    without_tcp: Vec<u8>,
    /// The nodes that only TCP reaches.
    without_udp: Vec<u8>,
    /// For each node: when the last packet arrives that was delayed before the check began.
    late_until: Vec<Option<Duration>>,
    truth: verdict::Truth,
    /// The number of terms in which a leader was seen.
    leaders: u64,
    /// What has happened, in words.
    story: Vec<(Duration, String)>,
}

/// A client's requests during one wait for service.
struct Streak {
    place: usize,
    length: u32,
    /// The client's count of replies when its current request was submitted.
    pending: Option<u64>,
    /// When the first reply of the streak came.
    began: Duration,
    /// Whether the client had to wait for another session to expire. That time is no measure of the recovery.
    has_awaited_expiry: bool,
}

/// Why a client gets no session, by design.
#[derive(Clone, Copy, Debug)]
enum Denial {
    /// The table is full. Its unused sessions must expire in time for this client to be served.
    UntilExpiry,
    /// The table is full, and its sessions outlast the check. The client must be told so.
    TableFull,
    /// An upgrade or the first client keys wait for all members.
    NeedsAllMembers,
}

impl<W: Workload> Cluster<W> {
    /// Runs the check, and adds what happens to `story`. Returns whether it has run.
    pub(crate) fn check_liveness(
        &mut self,
        story: &mut Vec<(Duration, String)>,
    ) -> Result<bool, Violation> {
        let is_wanted = self.knobs.mode != Mode::Unreplicated
            && self.workload.depth() != Depth::Service
            && !self.knobs.storm.is_zero();
        if !is_wanted || !self.begin_lasting_faults()? {
            return Ok(false);
        }
        let found = self.serve_despite_faults();
        let lasting = self.lasting.take().expect("it was begun");
        story.extend(lasting.story);
        // An operator's earlier request may have changed the voters meanwhile.
        let is_majority = has_quorum(self, |node| lasting.core.contains(&node.id.number()));
        match found {
            Err(stuck) if stuck.rule == LIVENESS && !is_majority => {
                self.checks.coverage.note("lasting_core_outvoted");
                Ok(true)
            }
            found => found.map(|()| true),
        }
    }

    fn serve_despite_faults(&mut self) -> Found {
        self.checks.coverage.note("lasting_faults");
        let is_timed = !self.has_released_clients();
        self.checks.coverage.add("lasting_recoveries_timed", is_timed.into());
        let (began, clients) = (self.now, self.lasting().clients.clone());
        let back_at = self.wait_for_service(&clients, "lasting faults")?;
        self.tell_lasting(format!(
            "all of those clients are served since {:?}",
            back_at.saturating_sub(began)
        ));
        self.checks.coverage.add(
            "lasting_served_in_3_timeouts",
            (is_timed && back_at <= began + 3 * TIMEOUT).into(),
        );
        W::expect_delivery(self);
        // A leader that was elected since the last comparison is no change during service.
        self.compare_now()?;
        let (before, since) = (self.lasting().leaders, self.now);
        while self.now < since + STABLE_FOR || !W::is_delivered(self) {
            if self.now >= since + STABLE_FOR {
                self.end_overload();
            }
            if self.now > since + BOUND {
                return Err(
                    self.stuck_despite("listeners or the observer lack events", "lasting faults")
                );
            }
            self.wait_for_service(&clients[clients.len() - 1..], "lasting faults")?;
            self.run_watched(TIMEOUT)?;
        }
        let (elections, time) = (self.lasting().leaders - before, self.now.saturating_sub(since));
        if elections > ELECTIONS_MAX {
            let text = format!("the leader has changed {elections} times in {time:?} of service");
            return Err(Violation::new(LIVENESS, text));
        }
        self.end_overload();
        self.try_drain()?;
        self.try_remedies()
    }

    /// Lets these clients send requests one by one, until each is served. Returns since when all are.
    fn wait_for_service(&mut self, clients: &[usize], after: &str) -> Result<Duration, Violation> {
        let end = self.now + BOUND;
        let new = |&place| Streak {
            place,
            length: 0,
            pending: None,
            began: self.now,
            has_awaited_expiry: false,
        };
        let mut streaks: Vec<_> = clients.iter().map(new).collect();
        while let Some(unserved) = streaks.iter().find(|it| it.length < STREAK) {
            if self.now >= end {
                let (place, client) = (unserved.place, &self.clients[unserved.place]);
                let mut stuck = self.stuck_despite(&format!("client {place} is not served"), after);
                stuck.text += &format!("\n    {:?}\n      {:?}", client.habits, client.counters());
                stuck.text +=
                    &format!("\n      {:?}, {:?}", client.last_refusal, client.history.last());
                return Err(stuck);
            }
            self.upgrade_if_ordered()?;
            streaks.iter_mut().for_each(|streak| self.continue_streak(streak));
            self.run_watched(ms(5))?;
        }
        Ok(streaks.iter().map(|it| it.began).max().unwrap_or(self.now))
    }

    /// Whether unused sessions expire early enough for the check to wait for that.
    fn do_sessions_expire(&self) -> bool {
        self.knobs.limits.session_expiry < BOUND / 2
    }

    fn denial_for(&self, place: usize) -> Option<Denial> {
        if self.clients[place].has_session() {
            return None;
        }
        if self.clients[place].is_order_denied() {
            return Some(Denial::NeedsAllMembers);
        }
        let leader = self.leader()?;
        if self.knobs.closed && self.node(leader).replica.access().keys().is_empty() {
            return Some(Denial::NeedsAllMembers);
        }
        let is_full = self.status(leader).sessions >= self.knobs.limits.sessions_max as usize;
        is_full.then(|| {
            if self.do_sessions_expire() { Denial::UntilExpiry } else { Denial::TableFull }
        })
    }

    fn continue_streak(&mut self, streak: &mut Streak) {
        // Only the leader refuses, and a refusal takes no detour.
        let hears_leader = self.leader().is_some_and(|it| self.lasting().core.contains(&it));
        let denial = self.denial_for(streak.place);
        let client = &mut self.clients[streak.place];
        match denial {
            Some(Denial::TableFull) if hears_leader && !client.is_denied_session() => {}
            Some(Denial::TableFull | Denial::NeedsAllMembers) => streak.length = STREAK,
            Some(Denial::UntilExpiry) => streak.has_awaited_expiry = true,
            None => {}
        }
        if !client.is_idle() || streak.length >= STREAK {
            return;
        }
        if let Some(before) = streak.pending.take() {
            // This refusal is a reply too, because the limits of a run may keep no replies.
            let is_refused = client.last_refusal == Some(Reason::NotKept);
            streak.length =
                if client.answered() > before || is_refused { streak.length + 1 } else { 0 };
            if streak.length == 1 && !streak.has_awaited_expiry {
                streak.began = self.now;
            }
        }
        if streak.length < STREAK {
            (streak.pending, client.last_refusal) = (Some(client.answered()), None);
            if streak.length == 2 {
                let text = format!("{:x<3000}", format!("{}.{:?}", streak.place, self.now));
                client.submit(self.now, self.workload.probe(&text, &mut self.random));
            } else {
                client.ask(self.now, &mut self.workload);
            }
        }
    }

    fn stuck_despite(&self, what: &str, after: &str) -> Violation {
        let mut text = format!("{what} {BOUND:?} after {after}");
        for node in self.nodes.iter().filter(|node| node.alive) {
            let (status, progress) = (node.replica.status(), self.progress_of(node.id.number()));
            let totals: Vec<_> = node.replica.totals().filter(|(_, count)| *count > 0).collect();
            text += &format!("\n    {status:?}\n      {progress:?}\n      {totals:?}");
        }
        Violation::new(LIVENESS, text)
    }

    fn lasting(&mut self) -> &mut Lasting {
        self.lasting.as_mut().expect("the liveness check is running")
    }

    fn tell_lasting(&mut self, what: String) {
        let (now, leader) = (self.now, self.leader().unwrap_or(0));
        self.lasting().story.push((now, format!("{what}  [leader: {leader}]")));
    }

    /// Whether TCP works between two nodes, if a lasting fault treats it differently from UDP.
    pub(crate) fn has_tcp_between(&self, one: u8, other: u8) -> Option<bool> {
        let Lasting { without_tcp, without_udp, .. } = self.lasting.as_ref()?;
        let affects = |nodes: &[u8]| nodes.contains(&one) || nodes.contains(&other);
        if affects(without_tcp) { Some(false) } else { affects(without_udp).then_some(true) }
    }

    /// During the check: whether a listener or an observer leaves this node. It does so if the connection is silent, or
    /// if the node sends it away as `hovercraft-node` does.
    pub(crate) fn is_left_by_listeners(&self, node: u8) -> Option<bool> {
        let (lasting, it) = (self.lasting.as_ref()?, self.node(node));
        let is_silent = !it.alive
            || it.paused_until.max(it.application_paused_until) > self.now
            || lasting.without_tcp.contains(&node);
        Some(is_silent || self.admits_staleness(node))
    }
}
