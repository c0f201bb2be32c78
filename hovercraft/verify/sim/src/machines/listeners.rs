//! Listeners that move between the nodes, and the checks of what they receive (design HC24b, HC24c).

use core::time::Duration;

use hovercraft_streams::wire::{End, Position, Record};
use hovercraft_streams::{Feed, Fill, Listen, Mirror, Notification, Start, Subscription};
use planted::Bug;
use raft_core::ids::Member;

use super::Summary;
use super::gateway::speculate;
use super::host::Host;
use super::oracle::{Emitted, Opening, Oracle};
use super::probe::STREAM_IDS;
use crate::checks::{Found, Violation};
use crate::random::Random;

const LISTENERS: usize = 5;

/// The longest time between two turns of the gateways.
const TURN_EVERY: Duration = Duration::from_millis(30);

pub(super) struct Listeners {
    pub(super) next_at: Duration,
    all: Vec<Listener>,
    random: Random,
}

struct Listener {
    subscription: Subscription,
    stream: u64,
    key: Option<u8>,
    start: Start,
    connection: Option<(Member, Feed)>,
    /// It reads nothing until then.
    sleeps_until: Duration,
    /// The position of its opening in the oracle, and the number of events that it has passed.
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
    oracle: &'a Oracle,
}

impl Listeners {
    pub(super) fn new(seed: u64) -> Self {
        Self { next_at: Duration::ZERO, all: Vec::new(), random: Random::new(seed ^ 0x115E) }
    }

    /// Lets each gateway apply some journals, and send one frame to each of its listeners.
    pub(super) fn step(
        &mut self,
        now: Duration,
        hosts: &mut [Host],
        oracle: &Oracle,
        summary: &mut Summary,
    ) -> Found {
        let Self { all, random, next_at } = self;
        *next_at = now + random.time_below(TURN_EVERY);
        all.retain(|listener| !listener.is_closed);
        all.resize_with(LISTENERS, || Listener::new(oracle, random));
        for listener in all.iter_mut() {
            let is_up = hosts.iter().any(|host| listener.is_on(host.member));
            if !is_up || random.chance(4) {
                let at = usize::try_from(random.below(hosts.len() as u64)).expect("few nodes");
                listener.connect(&hosts[at], summary);
            }
            if random.chance(1) {
                listener.sleeps_until = now + random.time_below(40 * TURN_EVERY);
            }
        }
        for host in hosts {
            let (member, commit) = (host.member, host.replica.status().commit.to_wire());
            host.gateway.overflows |= random.chance(1);
            host.gateway.follow(&host.application);
            let Some(mirror) = &mut host.gateway.mirror else { continue };
            let mut awake: Vec<_> =
                all.iter_mut().filter(|it| it.is_on(member) && it.sleeps_until <= now).collect();
            while let Some(journal) = host.gateway.journals.pop_front_if(|_| random.chance(90)) {
                let mut found = Ok(());
                mirror.apply(&journal, |mirror, closing| {
                    let source = Source { mirror, commit, is_closing: true, oracle };
                    for listener in awake.iter_mut().filter(|it| it.stream == closing) {
                        if found.is_ok() {
                            found = listener.receive(source, usize::MAX, summary);
                        }
                    }
                });
                found?;
            }
            let source = Source { mirror, commit, is_closing: false, oracle };
            for listener in awake {
                listener.receive(source, random.one_of(&[1, 100, 1_000]), summary)?;
                // Any other listener might get an early progress report and no event, which is a different bug.
                if Bug::EventBeforeCommit.is_planted()
                    && listener.key.is_none()
                    && listener.passed.is_some()
                    && let Some(mirror) =
                        &speculate(&host.replica, &host.application, listener.stream)
                {
                    listener.receive(Source { mirror, ..source }, usize::MAX, summary)?;
                }
            }
        }
        Ok(())
    }

    /// Whether each listener has passed the last event of its stream, or waits for one that is not open.
    pub(super) fn have_all(&self, oracle: &Oracle) -> bool {
        self.all.iter().all(|listener| {
            let open = oracle.streams.get(&listener.stream);
            listener.passed == open.map(|&at| (at, oracle.openings[at].events.len()))
        })
    }

    /// Offers the listeners' cursors to another cluster, and returns how many it has refused.
    pub(super) fn refused_by(&self, cluster: u64) -> Result<u64, Violation> {
        let mut with_cursor = self.all.iter().filter(|it| it.subscription.cursor().is_some());
        with_cursor.try_fold(0, |count, listener| {
            match Feed::new(listener.subscription.listen().clone(), cluster, None) {
                Err(Record::End(End::OtherCluster, _)) => Ok(count + 1),
                other => Err(Violation::new("cursors", format!("after a restore: {other:?}"))),
            }
        })
    }
}

impl Listener {
    fn new(oracle: &Oracle, random: &mut Random) -> Self {
        let index = oracle.calls.last().map_or(0, |call| call.index);
        let recent = Start::AfterIndex(index.saturating_sub(random.below(40)));
        let start = random.one_of(&[Start::Next, Start::Oldest, recent]);
        let (stream, key) = (random.below(STREAM_IDS), random.one_of(&[None, Some(0), Some(1)]));
        let listen = Listen::stream(stream).start(start);
        Self {
            subscription: Subscription::new(key.into_iter().fold(listen, |it, key| it.key([key]))),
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

    fn is_on(&self, member: Member) -> bool {
        self.connection.as_ref().is_some_and(|(on, _)| *on == member)
    }

    fn connect(&mut self, host: &Host, summary: &mut Summary) {
        let cluster = host.replica.status().cluster_id;
        self.connection = (cluster != 0).then(|| {
            let feed = Feed::new(self.subscription.listen().clone(), cluster, None);
            self.subscription.receive(&Record::Accepted { cluster, members: Vec::new() });
            summary.moves += u64::from(self.passed.is_some());
            (host.member, feed.expect("every node accepts the cursors of its cluster"))
        });
    }

    /// Receives one frame, which ends with a progress report.
    fn receive(&mut self, source: Source<'_>, limit: usize, summary: &mut Summary) -> Found {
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
                (_, &Record::End(end, _)) => self.check_end(end, source.oracle),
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
                Violation::new(rule, format!("{state} got {record:?} at index {applied}"))
            })?;
            summary.events += u64::from(matches!(record, Record::Event { .. }));
            summary.gaps += u64::from(matches!(record, Record::Gap(..)));
            summary.streams_closed += u64::from(self.is_closed);
        }
        Ok(())
    }

    fn starts_before_closing(&self, oracle: &Oracle) -> bool {
        let Start::AfterIndex(index) = self.start else { return false };
        oracle.openings.iter().any(|it| it.stream == self.stream && it.closed_at > index)
    }

    fn check_end(&mut self, end: End, oracle: &Oracle) -> Result<(), &'static str> {
        (self.is_closed, self.connection) = (true, None);
        let open = oracle.streams.get(&self.stream);
        let is_closed =
            self.passed.map_or(self.starts_before_closing(oracle), |(at, _)| open != Some(&at));
        require(end == End::Closed && is_closed, "closed streams")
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
        let opening = source.oracle.openings.get(at).ok_or("events in order")?;
        let Opening { stream, events, dropped_at, .. } = opening;
        require(*stream == self.stream && number <= events.len(), "events in order")?;
        let dropped = dropped_at.partition_point(|&index| index <= source.mirror.applied());
        let dropped = dropped..=if source.is_closing { dropped_at.len() } else { dropped };
        let (expected, passed) = match (self.passed, self.start) {
            (Some(passed), _) => passed,
            (_, Start::AfterIndex(index)) => (at, events.partition_point(|it| it.index <= index)),
            _ => require(dropped.contains(&number), "exact gaps").map(|()| (at, number))?,
        };
        let is_wanted = |it: &Emitted| self.key.is_none_or(|key| it.bytes.0 == [key]);
        let skipped_to = match *notification {
            Notification::Event(ref event) => {
                let Emitted { index, bytes: (key, body) } = events[number - 1];
                let is_equal = event.index == index && event.key == key && event.body == body;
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
                let is_reopened = missed.is_none() && self.starts_before_closing(source.oracle);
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

fn require(holds: bool, rule: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(rule) }
}

fn as_count(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
