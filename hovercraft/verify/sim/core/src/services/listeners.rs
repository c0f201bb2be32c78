//! Listeners that move between the nodes, and the checks of what they receive (design HC24b, HC24c).

use core::time::Duration;

use hovercraft_streams::wire::{End, Position, Record};
use hovercraft_streams::{Feed, Fill, Listen, Mirror, Notification, Start, Subscription};
use planted::Bug;
use raft_core::ids::NodeId;

use super::gateway::speculate;
use super::observer::FIRST_START;
use super::{Emitted, Histories, Ledger, Opening, Services};
use crate::checks::{Found, Violation};
use crate::cluster::Cluster;
use crate::coverage::Coverage;
use crate::node::Node;
use crate::random::Random;

/// The longest time for which a listener stops reading.
const SLEEP_MAX: Duration = Duration::from_millis(1_200);

pub(super) struct Listeners {
    /// The index that all must reach at the end of the run.
    pub(super) target: Option<u64>,
    all: Vec<Listener>,
    count: usize,
    random: Random,
}

struct Listener {
    subscription: Subscription,
    stream: u64,
    key: Option<Vec<u8>>,
    start: Start,
    /// The node's ID and the number of its start, and the node's side of the connection.
    connection: Option<((NodeId, u64), Feed)>,
    /// It reads nothing until then.
    sleeps_until: Duration,
    /// The position of its opening in the histories, and the number of events that it has passed.
    passed: Option<(usize, usize)>,
    /// The highest index that a progress report has named.
    promised: u64,
    is_closed: bool,
}

/// The state of the node that sends a frame.
#[derive(Clone, Copy)]
struct Source<'a> {
    mirror: &'a Mirror,
    commit: u64,
    /// Whether the mirror is inside a journal, and so ahead of its index.
    is_closing: bool,
    histories: &'a Histories,
}

impl Cluster<Services> {
    /// Lets the gateway of each member and of the observer apply some journals, and send a frame to each listener.
    pub(super) fn step_listeners(&mut self) -> Found {
        // During lasting faults, a listener has no other reason to move.
        let left: Option<Vec<_>> =
            (1..=self.knobs.nodes).map(|it| self.is_left_by_listeners(it)).collect();
        let is_undisturbed = self.is_calm || left.is_some();
        let Services { listeners, ledger, observer, .. } = &mut self.workload;
        let (Listeners { all, random, count, target }, coverage) =
            (listeners, &mut self.checks.coverage);
        let histories = &ledger.streams;
        let members = self.nodes.iter_mut().filter(|it| it.alive && it.paused_until <= self.now);
        let mut nodes: Vec<_> = members.chain(observer.as_mut().map(|it| &mut it.node)).collect();
        if histories.openings.is_empty() {
            return Ok(());
        }
        all.retain(|listener| !listener.is_closed);
        all.resize_with(*count, || Listener::new(ledger, random));
        for listener in all.iter_mut() {
            let is_useful = |node: &&mut Node<Services>| {
                listener.is_on(node)
                    && match &left {
                        Some(left) => {
                            node.lives >= FIRST_START || !left[usize::from(node.id.number() - 1)]
                        }
                        // A node that was removed never reaches the target.
                        None => target.is_none_or(|it| node.application.applied().to_wire() >= it),
                    }
            };
            if !nodes.iter().any(is_useful) || (random.chance(4) && left.is_none()) {
                let at = usize::try_from(random.below(nodes.len() as u64)).expect("few nodes");
                listener.connect(nodes[at], coverage);
            }
            if random.chance(1) && !is_undisturbed {
                listener.sleeps_until = self.now + random.time_below(SLEEP_MAX);
            }
        }
        for node in &mut nodes {
            let is_awake = |it: &&mut Listener| {
                it.is_on(node) && (is_undisturbed || it.sleeps_until <= self.now)
            };
            let mut awake: Vec<_> = all.iter_mut().filter(is_awake).collect();
            let (gateway, commit) = (&mut node.local, node.replica.gauges().commit);
            gateway.overflows |= random.chance(1);
            gateway.follow(&node.application);
            let Some(mirror) = &mut gateway.mirror else { continue };
            // A slow gateway is a fault. It applies about nine journals per turn, which is less than an overload makes.
            while let Some(journal) =
                gateway.journals.pop_front_if(|_| is_undisturbed || random.chance(90))
            {
                let mut found = Ok(());
                mirror.apply(&journal, |mirror, closing| {
                    let source = Source { mirror, commit, is_closing: true, histories };
                    for listener in awake.iter_mut().filter(|it| it.stream == closing) {
                        if found.is_ok() {
                            found = listener.receive(source, usize::MAX, coverage);
                        }
                    }
                });
                found?;
            }
            let source = Source { mirror, commit, is_closing: false, histories };
            for listener in awake {
                listener.receive(source, random.one_of(&[1, 100, 1_000, 10_000]), coverage)?;
                // Any other listener might get an early progress report and no event, which is a different bug.
                if Bug::EventBeforeCommit.is_planted()
                    && listener.key.is_none()
                    && listener.passed.is_some()
                    && let Some(mirror) =
                        &speculate(&node.replica, &node.application, listener.stream)
                {
                    listener.receive(Source { mirror, ..source }, usize::MAX, coverage)?;
                }
            }
        }
        Ok(())
    }
}

impl Listeners {
    pub(super) fn new(seed: u64, count: usize) -> Self {
        Self { target: None, all: Vec::new(), count, random: Random::new(seed ^ 0x115E) }
    }

    /// Whether each listener has passed all events up to the target, or waits for a stream that is not open.
    pub(super) fn have_all(&self, histories: &Histories) -> bool {
        self.all.iter().filter(|it| !it.is_closed).all(|listener| {
            match (listener.passed, histories.open.get(&listener.stream)) {
                (Some((at, number)), Some(&open)) if at == open => histories.openings[at]
                    .events
                    .get(number)
                    .is_none_or(|it| Some(it.index) > self.target),
                (passed, open) => passed.is_none() && open.is_none(),
            }
        })
    }

    /// The positions from which the listeners would continue.
    pub(super) fn cursors(&self) -> Vec<Listen> {
        let with_cursor = self.all.iter().filter(|it| it.subscription.cursor().is_some());
        with_cursor.map(|it| it.subscription.listen().clone()).collect()
    }
}

/// A cluster must refuse a cursor of the cluster whose backup it has restored.
pub(super) fn is_refused(listen: &Listen, cluster: u64) -> Found {
    match Feed::new(listen.clone(), cluster, None) {
        Err(Record::End(End::OtherCluster, _)) => Ok(()),
        other => Err(Violation::new("cursors", format!("after a restore: {other:?}"))),
    }
}

impl Listener {
    /// A listener of a stream that has been open, perhaps for the key of one of its events.
    fn new(Ledger { calls, streams, .. }: &Ledger, random: &mut Random) -> Self {
        let mut below = |end: usize| as_count(random.below(end.max(1) as u64));
        let recent = calls.iter().rev().nth(below(40)).map_or(0, |(_, call)| call.context.index);
        let start = [Start::Next, Start::Oldest, Start::AfterIndex(recent)][below(3)];
        let &Opening { stream, ref events, .. } = &streams.openings[below(streams.openings.len())];
        let key = events.get(below(2 * events.len())).map(|event| event.key.clone());
        let listen = Listen::stream(stream).start(start);
        Self {
            subscription: Subscription::new(key.iter().fold(listen, Listen::key)),
            stream,
            key,
            start,
            connection: None,
            sleeps_until: Duration::ZERO,
            passed: None,
            promised: 0,
            is_closed: false,
        }
    }

    fn is_on(&self, node: &Node<Services>) -> bool {
        self.connection.as_ref().is_some_and(|(on, _)| *on == (node.id, node.lives))
    }

    fn connect(&mut self, node: &Node<Services>, coverage: &mut Coverage) {
        let cluster = node.replica.status().cluster_id;
        self.connection = (cluster != 0).then(|| {
            let feed = Feed::new(self.subscription.listen().clone(), cluster, None);
            self.subscription.receive(&Record::Accepted { cluster, members: Vec::new() });
            coverage.add("listeners_moved", self.passed.is_some().into());
            ((node.id, node.lives), feed.expect("every node accepts the cursors of its cluster"))
        });
    }

    /// Receives one frame, which ends with a progress report.
    fn receive(&mut self, source: Source<'_>, limit: usize, coverage: &mut Coverage) -> Found {
        let Some((_, feed)) = &mut self.connection else { return Ok(()) };
        let mut frame = Vec::new();
        if feed.fill(source.mirror, limit, &mut frame) != Fill::Ended {
            feed.write_progress(source.mirror, &mut frame);
        }
        if self.start == Start::Next {
            self.start = Start::AfterIndex(source.mirror.applied());
        }
        let mut rest = &frame[..];
        while !rest.is_empty() {
            let record = Record::take(&mut rest).expect("a feed writes whole records");
            let checked = match (self.subscription.receive(&record), &record) {
                (_, &Record::End(end, _)) => self.check_end(end, source.histories),
                (
                    Some(notification),
                    &(Record::Progress(position, _)
                    | Record::Gap(position, _)
                    | Record::Event { position, .. }),
                ) => self.check(&notification, position, source),
                _ => Ok(()),
            };
            checked.map_err(|rule| {
                let (start, passed, applied) = (self.start, self.passed, source.mirror.applied());
                let state = format!("a listener from {start:?} that has passed {passed:?}");
                let hint = "Check that the service emits the same events on every node";
                let expected = emitted_at(&record, source.histories)
                    .map_or_else(String::new, |it| format!(" Expected {it:?}."));
                let got = format!("got {record:?} at index {applied}.{expected}");
                Violation::new(rule, format!("{state} {got} {hint}"))
            })?;
            coverage.add("events_delivered", matches!(record, Record::Event { .. }).into());
            coverage.add("listener_gaps", matches!(record, Record::Gap(..)).into());
            coverage.add("listeners_of_closed_streams", self.is_closed.into());
        }
        Ok(())
    }

    fn starts_before_closing(&self, histories: &Histories) -> bool {
        let Start::AfterIndex(index) = self.start else { return false };
        histories.openings.iter().any(|it| it.stream == self.stream && it.closed_at > index)
    }

    fn check_end(&mut self, end: End, histories: &Histories) -> Result<(), &'static str> {
        (self.is_closed, self.connection) = (true, None);
        let open = histories.open.get(&self.stream);
        let is_closed =
            self.passed.map_or(self.starts_before_closing(histories), |(at, _)| open != Some(&at));
        // A stream may admit only one client key, and these listeners have none.
        require(end == End::Forbidden || (end == End::Closed && is_closed), "closed streams")
    }

    /// Returns the name of the rule that the notification breaks.
    fn check(
        &mut self,
        notification: &Notification,
        position: Position,
        source: Source<'_>,
    ) -> Result<(), &'static str> {
        let [at, number] = [position.generation - 1, position.number].map(as_count);
        if let Notification::Event(event) = notification {
            require(event.index <= source.commit, "committed events")?;
        }
        let opening = source.histories.openings.get(at).ok_or("events in order")?;
        let Opening { stream, events, dropped_at, .. } = opening;
        require(*stream == self.stream && number <= events.len(), "events in order")?;
        let dropped = dropped_at.partition_point(|&index| index <= source.mirror.applied());
        let dropped = dropped..=if source.is_closing { dropped_at.len() } else { dropped };
        let (expected, passed) = match (self.passed, self.start) {
            (Some(passed), _) => passed,
            (_, Start::AfterIndex(index)) => (at, events.partition_point(|it| it.index <= index)),
            _ => require(dropped.contains(&number), "exact gaps").map(|()| (at, number))?,
        };
        let is_wanted = |it: &Emitted| self.key.as_ref().is_none_or(|key| it.key == *key);
        let skipped_to = match *notification {
            Notification::Event(ref event) => {
                let Emitted { index, ref key, ref body } = events[number - 1];
                let is_equal = event.index == index && event.key == *key && event.body == *body;
                require(is_equal && is_wanted(&events[number - 1]), "committed events")?;
                let more = events[number..].iter().any(|it| it.index == index && is_wanted(it));
                require(event.is_last != more, "last event of an entry")?;
                require(index > self.promised, "progress")?;
                number - 1
            }
            Notification::Progress { index, .. } => {
                require(events.get(number).is_none_or(|next| next.index > index), "progress")?;
                self.promised = self.promised.max(index);
                number
            }
            Notification::Gap { missed, .. } => {
                let is_counted = missed.is_some() || self.passed.is_none();
                let is_reopened = missed.is_none() && self.starts_before_closing(source.histories);
                let has_missed = passed < number || is_reopened;
                require(is_counted && has_missed && dropped.contains(&number), "exact gaps")?;
                missed.map_or(passed, |missed| number.wrapping_sub(as_count(missed)))
            }
            _ => number,
        };
        let skipped = events.get(passed..skipped_to).filter(|_| at == expected);
        require(skipped.is_some_and(|it| !it.iter().any(is_wanted)), "events in order")?;
        self.passed = Some((at, number));
        Ok(())
    }
}

/// The event that another node has emitted at the position of this record.
fn emitted_at<'a>(record: &Record<'_>, histories: &'a Histories) -> Option<&'a Emitted> {
    let Record::Event { position, .. } = record else { return None };
    let opening = histories.openings.get(as_count(position.generation.checked_sub(1)?))?;
    opening.events.get(as_count(position.number.checked_sub(1)?))
}

fn require(holds: bool, rule: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(rule) }
}

fn as_count(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
