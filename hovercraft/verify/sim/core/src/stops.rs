//! Stops nodes as `SIGTERM` does, and starts them again. Each runs a real [`Shutdown`] (design HC11e).

use core::time::Duration;

use hovercraft::replica::{Leaving, Mode};
use hovercraft_health::of_replica;
use hovercraft_health::shutdown::{Action, Event, Facts, Shutdown};
use raft_core::ids::{LogIndex, Member};

use crate::checks::{Found, Violation, holds};
use crate::cluster::Cluster;
use crate::node::Node;
use crate::run::LIVENESS;
use crate::workload::Workload;

/// How long a process takes to end once it may, at most: it is silent then.
const ENDS_WITHIN: Duration = Duration::from_millis(30);

/// The largest valid `stop_wait`. It does not expire in a run, so no stop loses the state of a majority.
const STOP_WAIT_MAX: Duration = Duration::from_secs(3_600);

/// In a calm network each node ends, and has its vote back, within this.
const EACH_WITHIN: Duration = Duration::from_secs(3);

/// Who is to end, and to begin again.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stops {
    list: Vec<Stop>,
    /// What the shutdowns have reported, each with its node.
    events: Vec<(u8, Event)>,
}

#[derive(Clone, Debug)]
struct Stop {
    node: u8,
    /// From its end to its next life.
    back: Duration,
    next: Next,
}

/// What happens when.
#[derive(Clone, Debug)]
enum Next {
    Asked {
        at: Duration,
        stop_wait: Duration,
    },
    /// It gets facts in every turn. The time that the process takes to end stands for the delay of a real check.
    Waits(Shutdown),
    Ends(Duration),
    Begins(Duration),
}

impl Stops {
    /// Whether nobody is to end, or to begin again.
    fn are_over(&self) -> bool {
        self.list.is_empty()
    }

    /// Another process has taken the place of the one that was asked to end.
    pub(crate) fn forget_asked(&mut self, node: u8) {
        self.list.retain(|stop| {
            stop.node != node || !matches!(stop.next, Next::Waits(_) | Next::Ends(_))
        });
    }

    pub(crate) fn next_event(&self) -> Option<Duration> {
        let due = |stop: &Stop| match stop.next {
            Next::Asked { at, .. } | Next::Ends(at) | Next::Begins(at) => Some(at),
            Next::Waits(_) => None,
        };
        self.list.iter().filter_map(due).min()
    }
}

impl<W: Workload> Cluster<W> {
    /// A node is asked to end; it begins again `back` after that.
    pub fn stop(&mut self, node: u8, back: Duration) {
        self.stop_within(node, STOP_WAIT_MAX, back);
    }

    /// Like [`Self::stop`], with this `stop_wait`.
    #[doc(hidden)]
    pub fn stop_within(&mut self, node: u8, stop_wait: Duration, back: Duration) {
        self.stops.list.push(Stop { node, back, next: Next::Asked { at: self.now, stop_wait } });
    }

    /// What the shutdowns of a node have reported.
    #[doc(hidden)]
    #[must_use]
    pub fn shutdown_events(&self, node: u8) -> Vec<Event> {
        let events = self.stops.events.iter().filter(|(id, _)| *id == node);
        events.map(|(_, event)| event.clone()).collect()
    }

    /// The same of everybody, `apart` from each other, from a node on that chance names. Not of one that may be alone soon: it ends at once,
    /// and everything with it (HC11e).
    pub fn stop_all(&mut self, apart: Duration, back: Duration) {
        if !self.has_several_for_good() {
            return;
        }
        self.checks.coverage.note("rolling_stops");
        let count = self.knobs.nodes;
        let first = u8::try_from(self.random.below(count.into())).expect("at most nine nodes");
        for place in 0..count {
            let node = 1 + (first + place) % count;
            let at = self.now + apart * place.into();
            let next = Next::Asked { at, stop_wait: STOP_WAIT_MAX };
            self.stops.list.push(Stop { node, back, next });
        }
    }

    /// Whether a leader knows of others that vote, and of no change of that.
    fn has_several_for_good(&self) -> bool {
        let leader = self.leader().map(|leader| &self.nodes[usize::from(leader - 1)].replica);
        leader.is_some_and(|replica| {
            let settled = replica.members().1.is_none() && replica.is_configuration_committed();
            let newest = replica.core().map(|core| core.configuration());
            settled && newest.is_some_and(|one| one.voters.len() > 1 && !one.is_joint())
        })
    }

    /// Memory is not disk: more than a minority at a time is beyond what it promises. Who is about to end counts as gone.
    pub(crate) fn may_crash(&self, victim: u8) -> bool {
        self.node(victim).alive
            && (self.knobs.disk.is_some()
                || has_quorum(self, |node| stays(node) && node.id.number() != victim))
    }

    /// Whether everybody who was asked to end did, and has begun again.
    #[must_use]
    pub fn are_stops_over(&self) -> bool {
        self.stops.are_over()
    }

    /// Does what is due.
    pub(crate) fn step_stops(&mut self) -> Found {
        if self.stops.are_over() {
            return Ok(());
        }
        let mut list = core::mem::take(&mut self.stops.list);
        let mut result = Ok(());
        list.retain_mut(|stop| match self.step_stop(stop) {
            Ok(goes_on) => goes_on,
            Err(found) => {
                result = Err(found);
                false
            }
        });
        self.stops.list = list;
        result
    }

    /// Whether more is to come.
    fn step_stop(&mut self, stop: &mut Stop) -> Result<bool, Violation> {
        let (now, own) = (self.now, self.own_time(stop.node));
        let node = self.node(stop.node);
        match stop.next {
            Next::Asked { at, stop_wait } if at <= now => {
                if !node.alive || !stays(node) {
                    return Ok(false);
                }
                stop.next = Next::Waits(Shutdown::new(own, stop_wait));
                return self.step_stop(stop);
            }
            // It died before.
            Next::Waits(_) | Next::Ends(_) if !node.alive => {
                stop.next = Next::Begins(now + stop.back)
            }
            Next::Waits(ref mut shutdown) => {
                let stops_threads = self.step_shutdown(stop.node, shutdown)?;
                if stops_threads {
                    stop.next = Next::Ends(now + self.random.time_below(ENDS_WITHIN));
                }
            }
            Next::Ends(at) if at <= now => {
                self.crash(stop.node);
                stop.next = Next::Begins(now + stop.back);
            }
            Next::Begins(at) if at <= now => {
                if !node.alive {
                    self.restart(stop.node);
                    self.checks.coverage.note("later_lives");
                }
                return Ok(false);
            }
            _ => {}
        }
        Ok(true)
    }

    /// Performs a shutdown's actions. Returns whether the node's threads stop.
    fn step_shutdown(&mut self, id: u8, shutdown: &mut Shutdown) -> Result<bool, Violation> {
        let (now, replica) = (self.own_time(id), &self.node(id).replica);
        let facts =
            Facts::new(&replica.status(), of_replica::progress(replica, now, LogIndex::ZERO));
        for action in shutdown.on_facts(now, Some(&facts)) {
            let node = self.node_mut(id);
            node.touched |= matches!(action, Action::Leave | Action::Transfer);
            match action {
                Action::Report(event) => self.stops.events.push((id, event)),
                Action::Leave => node.replica.wants_leave(now),
                Action::Transfer => _ = node.replica.hand_leadership_over(now, None),
                Action::Check { .. } => {}
                Action::Stop { .. } => return self.check_stop(id).map(|()| true),
                other => unreachable!("{other:?} is not simulated"),
            }
        }
        Ok(false)
    }

    /// A node that stops with permission leaves a majority behind.
    fn check_stop(&self, id: u8) -> Found {
        let has_vote = self.node(id).replica.core().is_some_and(|core| core.is_voter());
        // HC11d: a disk remembers what it promised.
        let keeps = self.knobs.disk.is_some();
        let left = |node: &Node<W>| node.replica.leaving() != Leaving::Granted;
        holds("HC11e", left(self.node(id)) || !has_vote || keeps || has_quorum(self, left), || {
            format!("n{id} may end, and no majority is left")
        })
    }

    /// All nodes lose their power, and begin again within `back`.
    pub fn cut_power(&mut self, back: Duration) {
        self.checks.coverage.note("power_cuts");
        self.stops.list.clear();
        for node in 1..=self.knobs.nodes {
            if self.nodes[usize::from(node - 1)].alive {
                self.crash(node);
            }
            let at = self.now + self.random.time_below(back);
            self.stops.list.push(Stop { node, back, next: Next::Begins(at) });
        }
    }

    /// In a calm network everybody who was asked to end does, and comes back: unless somebody is dead for good, and missed.
    ///
    /// # Errors
    ///
    /// Somebody waits for ever, or something is wrong.
    pub(crate) fn end_stops(&mut self) -> Found {
        let limit = EACH_WITHIN * self.knobs.nodes.into();
        let ended = self.run_while(limit, |cluster| !cluster.stops.are_over())?;
        let all_live = self.nodes.iter().all(|node| node.alive);
        let can_spare = |victim: u8| has_quorum(self, |node| node.id.number() != victim);
        if ended || !all_live || !self.stops.list.iter().any(|stop| can_spare(stop.node)) {
            return Ok(());
        }
        let waits = self.nodes.iter().filter(|node| !stays(node));
        let waits: Vec<_> = waits.map(|node| format!("{:?}", node.replica.status())).collect();
        let text =
            format!("nodes wait to end after {limit:?} of calm:\n    {}", waits.join("\n    "));
        Err(Violation::new(LIVENESS, text))
    }
}

/// Whether nobody asked it to end.
pub(crate) fn stays<W: Workload>(node: &Node<W>) -> bool {
    node.replica.leaving() == Leaving::Stays
}

/// Whether of every configuration that may be in force a majority lives, of those who are `there`.
pub(crate) fn has_quorum<W: Workload>(
    cluster: &Cluster<W>,
    there: impl Fn(&Node<W>) -> bool,
) -> bool {
    let alive = cluster.nodes.iter().filter(|node| node.alive);
    if cluster.knobs.mode == Mode::Unreplicated {
        return alive.clone().any(there);
    }
    let lives: Vec<Member> = alive.clone().filter(|node| there(node)).map(Node::life).collect();
    let majority = |voters: &[Member]| {
        2 * voters.iter().filter(|voter| lives.contains(voter)).count() > voters.len()
    };
    let cores = alive.filter_map(|node| node.replica.core());
    let committed = cores.clone().map(|core| core.committed_configuration().epoch).max();
    let mut all = cores.flat_map(|core| core.configurations());
    all.all(|one| {
        let passed = committed.is_some_and(|committed| one.epoch < committed);
        passed || (majority(&one.voters) && (one.outgoing.is_empty() || majority(&one.outgoing)))
    })
}
