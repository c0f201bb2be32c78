//! An observer: a node outside the configuration that executes the entries which a member has applied.
//!
//! It runs the real [`Feed`] and [`Standby`] on a model of TCP, and the replica's real part from the tap to
//! `observe_entry`. It has no disk, so it starts again from a snapshot.

mod sources;

use core::net::SocketAddr;
use core::time::Duration;

use hovercraft::command::Command;
use hovercraft::outbox::Output;
use hovercraft_health::observer::{CUT_OFF, Departure, Feed, POLL_EVERY, Standby, Step};
use raft_core::ids::{LogIndex, NodeId};

use self::sources::{Record, Sources, port};
use super::Services;
use crate::checks::{Found, Violation};
use crate::clock::{Clock, TRUE_RATE};
use crate::cluster::{Cluster, address};
use crate::courier::build;
use crate::node::{Node, settings};
use crate::watches::Port;
use crate::workload::Workload as _;

/// The observers of a run count their starts from here, apart from those of the members.
pub(super) const FIRST_START: u64 = 1 << 11;

/// The feed's clock runs so many times faster than the cluster's, because the faults of a run are short.
const SPEED: u32 = 10;

pub(super) struct Observer {
    pub(super) node: Node<Services>,
    /// The last executed entry, or 0 without a state.
    pub(super) applied: u64,
    feed: Feed,
    link: Link,
    standby: Standby,
    sources: Sources,
    sleeps_until: Duration,
    /// On the feed's clock: until when a request or a pause blocks each thread, and when the monitor polls.
    receiver_wakes_at: Duration,
    standby_wakes_at: Duration,
    poll_at: Duration,
}

/// What the receiver thread does.
enum Link {
    Next(Step),
    Stream(Stream),
}

/// A connection to a member.
#[derive(Clone, Copy)]
struct Stream {
    source: u8,
    /// The run of the member's process that has accepted it.
    run: u64,
    timeout: Duration,
    heard_at: Duration,
    awaits_snapshot: bool,
}

impl Observer {
    /// Whether it has a current source, and is neither catching up nor stalled.
    pub(super) fn is_ready(&self) -> bool {
        let Self { feed, applied, .. } = self;
        feed.hops() < CUT_OFF && *applied >= feed.catch_up_to().max(feed.overdue())
    }

    fn end_stream(&mut self, now: Duration, reason: &str) {
        self.link = Link::Next(self.feed.on_end(now, reason));
    }
}

fn refusal(index: u64, error: impl core::fmt::Display) -> Violation {
    Violation::new("observer", format!("it refuses index {index}: {error}"))
}

impl Cluster<Services> {
    pub(super) fn step_observer(&mut self) -> Found {
        let is_calm = self.is_calm || self.lasting.is_some();
        let Services { observer, random, simulation, .. } = &mut self.workload;
        let refusing = 1 + u8::try_from(random.below(self.knobs.nodes.into())).expect("few nodes");
        let (resets, restarts, backs_up) = (random.chance(8), random.chance(1), random.chance(3));
        let sleep = random.chance(2).then(|| random.time_below(20 * simulation.turn_max()));
        let mut observer = match observer.take() {
            Some(observer) if is_calm || !restarts => observer,
            old => self.start_observer(old.map_or(FIRST_START, |it| it.node.lives + 1)),
        };
        observer.sources.fill(self);
        if !is_calm {
            observer.sleeps_until = observer.sleeps_until.max(self.now + sleep.unwrap_or_default());
        }
        if observer.sleeps_until <= self.now {
            let now = self.now * SPEED;
            if resets && !is_calm && matches!(observer.link, Link::Stream(_)) {
                observer.end_stream(now, "the connection was reset");
            }
            self.step_receiver(&mut observer, now, (!is_calm).then_some(refusing))?;
            self.step_standby(&mut observer, now);
            if now >= observer.poll_at {
                observer.poll_at = now + POLL_EVERY;
                observer.feed.on_poll();
            }
        }
        if backs_up && !is_calm && observer.node.replica.save_snapshot().is_ok() {
            self.execute_observed(&mut observer.node)?;
            self.workload.backup = observer.node.courier.for_operator.take();
        }
        self.workload.observer = Some(observer);
        Ok(())
    }

    fn start_observer(&self, lives: u64) -> Box<Observer> {
        let (Self { knobs, workload, now, .. }, id) = (self, NodeId::new(1).expect("from 1 on"));
        let (service, settings) =
            (workload.simulation.instance(workload.new), settings(id, knobs, lives));
        let clock = (Clock::new(*now, *now, TRUE_RATE), *now);
        let mut node = Node {
            lives,
            ..Node::around(service, settings, (knobs, workload), self.endpoint(1), clock)
        };
        workload.prepare(&mut node, false);
        let mut feed = Feed::default();
        Box::new(Observer {
            node,
            applied: 0,
            link: Link::Next(feed.start(0, false)),
            feed,
            standby: Standby::default(),
            sources: Sources::default(),
            sleeps_until: *now,
            receiver_wakes_at: Duration::ZERO,
            standby_wakes_at: Duration::ZERO,
            poll_at: Duration::ZERO,
        })
    }

    fn source_at(&self, source: SocketAddr) -> u8 {
        let mut ids = self.nodes.iter().map(|node| node.id.number());
        ids.find(|&id| address(id) == source).expect("the sources are members")
    }

    /// Performs the feed's steps until one takes time. The `refusing` member has no capacity for another stream.
    fn step_receiver(
        &mut self,
        observer: &mut Observer,
        now: Duration,
        refusing: Option<u8>,
    ) -> Found {
        while observer.receiver_wakes_at <= now {
            match observer.link {
                Link::Next(Step::Probe { timeout }) => {
                    let survey = observer.sources.probe(self, timeout);
                    observer.receiver_wakes_at = now + survey.took();
                    observer.link = Link::Next(observer.feed.on_survey(&survey));
                }
                Link::Next(Step::Retry { after, timeout, .. }) => {
                    observer.receiver_wakes_at = now + after;
                    observer.link = Link::Next(Step::Probe { timeout });
                }
                Link::Next(Step::Follow { source, .. })
                    if Some(self.source_at(source)) == refusing =>
                {
                    observer.end_stream(now, "too many observers follow this node");
                }
                Link::Next(Step::Follow { source, from, timeout }) => {
                    self.open_stream(observer, now, self.source_at(source), from, timeout);
                }
                Link::Next(ref other) => unreachable!("{other:?} is not simulated"),
                Link::Stream(mut stream) => {
                    match self.read_stream(observer, now, &mut stream)? {
                        Some(reason) => observer.end_stream(now, &reason),
                        None => observer.link = Link::Stream(stream),
                    }
                    break;
                }
            }
        }
        Ok(())
    }

    fn open_stream(
        &mut self,
        observer: &mut Observer,
        now: Duration,
        source: u8,
        from: u64,
        timeout: Duration,
    ) {
        let (position, took) = observer.sources.ask(self, source, timeout);
        observer.receiver_wakes_at = now + took;
        let connected = position.and_then(|position| {
            observer.feed.on_connected(now, position).map_err(|it| it.to_string())?;
            Ok(from < position.oldest)
        });
        match connected {
            Ok(awaits_snapshot) => {
                observer.sources.retain(self, source);
                self.checks.coverage.add("observer_resumes", (!awaits_snapshot).into());
                let run = self.node(source).lives;
                observer.link =
                    Link::Stream(Stream { source, run, timeout, heard_at: now, awaits_snapshot });
            }
            Err(reason) => observer.end_stream(now + took, &reason),
        }
    }

    /// Reads what the source has sent. Returns a reason if the stream ends.
    fn read_stream(
        &mut self,
        observer: &mut Observer,
        now: Duration,
        stream: &mut Stream,
    ) -> Result<Option<String>, Violation> {
        match port(self, stream.source) {
            Port::Open(run) if run == stream.run => {}
            Port::Open(_) | Port::Closed => {
                return Ok(Some("the connection was closed".to_owned()));
            }
            Port::Unreachable => return Ok(time_out(&mut observer.feed, now, stream)),
        }
        if stream.awaits_snapshot {
            if !self.receive_snapshot(observer, stream.source)? {
                return Ok(time_out(&mut observer.feed, now, stream));
            }
            stream.awaits_snapshot = false;
        }
        stream.heard_at = now;
        let backlog = observer.sources.backlog(stream.source).expect("the stream has a backlog");
        let next = observer.applied + 1;
        if next < backlog.oldest() {
            return Ok(Some(format!("entry {next} has left the backlog")));
        }
        for Record { index, entry, bytes } in backlog.records.iter().filter(|it| it.index >= next) {
            let entry = (LogIndex::from_wire(*index), entry);
            let observed = observer.node.replica.observe_entry(self.now, entry, bytes);
            observed.map_err(|error| refusal(*index, error))?;
            self.execute_observed(&mut observer.node)?;
            observer.applied = *index;
            observer.feed.on_entries(*index);
            self.checks.coverage.note("observer_entries");
        }
        let departure = match observer.sources.position(self, stream.source) {
            Ok(position) => observer.feed.on_position(position).err(),
            Err(reason) => return Ok(Some(reason)),
        };
        let leaves_leader = departure == Some(Departure::FollowerIsReady);
        self.checks.coverage.add("observer_leaves_leader", leaves_leader.into());
        Ok(departure.map(|it| it.to_string()))
    }

    /// Installs the source's snapshot, or asks for one. Returns whether it has come.
    fn receive_snapshot(&mut self, observer: &mut Observer, source: u8) -> Result<bool, Violation> {
        let node = self.node_mut(source);
        let snapshot = node.courier.for_operator.take();
        // It may be that of an earlier request.
        let Some((point, bytes)) = snapshot.filter(|(it, _)| it.index.to_wire() > observer.applied)
        else {
            let is_requested = node.commands.iter().any(|it| matches!(it, Command::Snapshot(_)));
            node.touched |= !is_requested && node.replica.save_snapshot().is_ok();
            return Ok(false);
        };
        let Services { simulation, new, .. } = &self.workload;
        let built = build(simulation.instance(*new), &bytes, &self.knobs.limits, self.knobs.seed);
        let installed = observer.node.replica.observe_snapshot(self.now, built);
        installed.map_err(|error| refusal(point.index.to_wire(), error))?;
        self.execute_observed(&mut observer.node)?;
        observer.node.replica.drop_unwanted();
        observer.applied = point.index.to_wire();
        observer.feed.on_snapshot(observer.applied);
        self.checks.coverage.note("observer_snapshots");
        self.workload.backup = Some((point, bytes));
        Ok(true)
    }

    fn step_standby(&mut self, observer: &mut Observer, now: Duration) {
        let Observer { feed, standby, sources, standby_wakes_at, .. } = observer;
        if now < *standby_wakes_at {
            return;
        }
        let Some(timeout) = standby.poll(now, feed) else { return };
        let survey = sources.probe(self, timeout);
        // A source that has just answered also accepts the request for a backlog.
        let chosen = standby.on_survey(feed, &survey).first().copied();
        if let Some(candidate) = chosen {
            let id = self.source_at(candidate.address);
            sources.retain(self, id);
        }
        *standby_wakes_at = now + survey.took();
        standby.on_choice(*standby_wakes_at, feed, chosen);
    }

    fn execute_observed(&mut self, node: &mut Node<Services>) -> Found {
        while let Some(output) = node.replica.poll_output() {
            let Output::Command(command) = output else { continue };
            node.application.handle(self.now, 0, command, &mut |to, _: &[u8], _: &[u8]| {
                panic!("HC3b: an observer answers {to}")
            });
            node.courier.fetch_taken(&mut node.application);
            node.local.publish(&node.application);
            self.workload.ledger.see(self.now, None, &node.application)?;
            node.complete(self.now);
        }
        Ok(())
    }
}

/// Nothing has arrived. Returns a reason if the read times out.
fn time_out(feed: &mut Feed, now: Duration, stream: &Stream) -> Option<String> {
    let extra = if stream.awaits_snapshot { feed.snapshot_timeout() } else { Duration::ZERO };
    if now < stream.heard_at + stream.timeout + extra {
        return None;
    }
    if stream.awaits_snapshot {
        feed.on_snapshot_timeout();
    }
    Some("timed out".to_owned())
}
