//! Listeners that move between mirrors.

use core::assert_matches;
use std::collections::VecDeque;

use r2p2::signed::{ClientKey, KeyId};
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use super::{CLUSTER, Emitted, IDS, KEYS, Model, Service, follow, journal, with_events};
use crate::wire::{End, Position, Record};
use crate::{
    Feed, Fill, Listen, Mirror, Notification, Start, StreamOptions, Streams, Subscription,
};

fn records(mut bytes: &[u8]) -> Vec<Record<'_>> {
    core::iter::from_fn(|| (!bytes.is_empty()).then(|| Record::take(&mut bytes).unwrap())).collect()
}

/// A listener, and what the model says that it has passed.
struct Listener {
    subscription: Subscription,
    connection: Option<(usize, Feed)>,
    start: Start,
    /// The position of its opening in the model, and the number of events that it has passed.
    passed: Option<(usize, usize)>,
    is_closed: bool,
    /// Events, counted gaps and gaps without a count.
    seen: [usize; 3],
}

impl Listener {
    fn new(random: &mut Xoshiro256PlusPlus, index: u64) -> Self {
        let near = Start::AfterIndex((index + 5).saturating_sub(random.random_range(0..25)));
        let start = [Start::Next, Start::Oldest, near][random.random_range(0..3)];
        let listen = Listen::stream(random.random_range(0..IDS)).start(start);
        let key = KEYS[random.random_range(0..KEYS.len())];
        let listen = if random.random_ratio(1, 3) { listen.key(key) } else { listen.prefix(key) };
        let subscription = Subscription::new(listen);
        Self { subscription, connection: None, start, passed: None, is_closed: false, seen: [0; 3] }
    }

    fn is_on(&self, node: usize) -> bool {
        self.connection.as_ref().is_some_and(|(at, _)| *at == node)
    }

    fn starts_before_closing(&self, model: &Model) -> bool {
        let Start::AfterIndex(index) = self.start else { return false };
        model.closings.iter().any(|&(id, at)| id == self.subscription.listen().stream && at > index)
    }

    fn connect(&mut self, node: usize) {
        let feed = Feed::new(self.subscription.listen().clone(), CLUSTER, None).unwrap();
        self.subscription.receive(&Record::Accepted { cluster: CLUSTER, members: Vec::new() });
        self.connection = (!self.is_closed).then_some((node, feed));
    }

    /// Receives one frame. With `kept`, the connection breaks after so many of its records.
    fn receive(
        &mut self,
        mirror: &Mirror,
        model: &Model,
        limit: usize,
        kept: Option<usize>,
    ) -> Fill {
        let Some((_, feed)) = &mut self.connection else { return Fill::Ended };
        let mut bytes = Vec::new();
        let fill = feed.fill(mirror, limit, &mut bytes);
        if fill != Fill::Ended {
            feed.write_progress(mirror, &mut bytes);
        }
        for record in records(&bytes).iter().take(kept.unwrap_or(usize::MAX)) {
            if self.start == Start::Next {
                self.start = Start::AfterIndex(mirror.applied());
            }
            if let Some(notification) = self.subscription.receive(record) {
                assert_eq!(self.subscription.cursor(), Some(notification.cursor()));
                self.check(&notification, mirror, model);
            } else if let Record::End(end, _) = *record {
                let is_closed = match self.passed {
                    Some((opening, _)) => !model.open.values().any(|&at| at == opening),
                    None => self.starts_before_closing(model),
                };
                assert!(end == End::Closed && is_closed);
                self.is_closed = true;
            }
        }
        self.connection.take_if(|_| kept.is_some() || self.is_closed);
        fill
    }

    fn check(&mut self, notification: &Notification, mirror: &Mirror, model: &Model) {
        let (cursor, listen) = (notification.cursor(), self.subscription.listen());
        let [opening, number] =
            [cursor.generation - 1, cursor.number].map(|it| usize::try_from(it).unwrap());
        let events = &model.openings[opening].events;
        let dropped = mirror.streams.open.get(listen.stream).map(|it| it.retained.first - 1);
        let is_first = self.passed.is_none();
        let (expected, passed) = self.passed.unwrap_or_else(|| match self.start {
            Start::AfterIndex(index) => (opening, events.partition_point(|it| it.index <= index)),
            _ => (opening, usize::try_from(dropped.unwrap()).unwrap()),
        });
        assert_eq!((cursor.cluster, cursor.stream, opening), (CLUSTER, listen.stream, expected));
        let is_wanted = |it: &Emitted| match listen.is_prefix {
            true => it.key.starts_with(&listen.key),
            false => it.key == listen.key,
        };
        let skipped_to = match notification {
            Notification::Event(event) => {
                let (index, key, body) = (event.index, event.key.clone(), event.body.clone());
                assert_eq!(Emitted { index, key, body }, events[number - 1]);
                assert!(is_wanted(&events[number - 1]));
                let more = events[number..].iter().any(|it| it.index == index && is_wanted(it));
                assert_eq!(event.is_last, !more);
                self.seen[0] += 1;
                number - 1
            }
            Notification::Progress { index, .. } => {
                assert!(events.get(number).is_none_or(|next| next.index > *index), "F2");
                number
            }
            Notification::Gap { missed, .. } => {
                assert_eq!(Some(cursor.number), dropped, "a gap ends at the oldest event");
                assert!(passed < number || (missed.is_none() && self.starts_before_closing(model)));
                assert!(missed.is_some() || is_first);
                self.seen[if missed.is_some() { 1 } else { 2 }] += 1;
                missed.map_or(passed, |missed| number - usize::try_from(missed).unwrap())
            }
        };
        assert!(!events[passed..skipped_to].iter().any(is_wanted), "F1");
        self.passed = Some((opening, number));
    }
}

/// Applies a journal, and feeds the listeners of each stream that closes, as the gateway does.
fn apply(node: usize, mirror: &mut Mirror, journal: &[u8], all: &mut [Listener], model: &Model) {
    mirror.apply(journal, |mirror, closing| {
        let is_hit =
            |it: &&mut Listener| it.is_on(node) && it.subscription.listen().stream == closing;
        for listener in all.iter_mut().filter(is_hit) {
            while listener.receive(mirror, model, 100, None) == Fill::More {}
        }
    });
}

#[test]
fn hc24b_listeners_get_each_event_once_or_an_exact_gap() {
    let mut seen = [0; 3];
    for seed in 0..30 {
        let (mut service, mut listeners) = (Service::new(seed), Vec::new());
        let mirror = service.streams.mirror(0);
        let mut nodes = [(); 3].map(|()| (mirror.clone(), VecDeque::new()));
        for step in 0..120 {
            (0..=step % 2).for_each(|_| service.apply_entry());
            let journal = journal(&service.streams, service.index).unwrap();
            let Service { model, random, index, .. } = &mut service;
            for (node, (mirror, journals)) in nodes.iter_mut().enumerate() {
                journals.push_back(journal.clone());
                let catches_up = step == 119 || random.random_range(0..=3 * node) == 0;
                while catches_up && let Some(journal) = journals.pop_front() {
                    apply(node, mirror, &journal, &mut listeners, model);
                }
            }
            listeners.extend((step % 4 == 0).then(|| Listener::new(random, *index)));
            for listener in &mut listeners {
                let node = listener.connection.as_ref().map(|(node, _)| *node);
                let kept = random.random_ratio(1, 6).then(|| random.random_range(0..4));
                let limit = [1, 150, 10_000][random.random_range(0..3)];
                match node {
                    _ if random.random_ratio(1, 2) => {}
                    Some(node) => _ = listener.receive(&nodes[node].0, model, limit, kept),
                    None => listener.connect(random.random_range(0..nodes.len())),
                }
            }
        }
        for listener in &mut listeners {
            listener.connect(0);
            while listener.receive(&nodes[0].0, &service.model, 1, None) == Fill::More {}
            if let Some((opening, passed)) = listener.passed.filter(|_| !listener.is_closed) {
                assert_eq!(passed, service.model.openings[opening].events.len(), "seed {seed}");
            }
            seen = core::array::from_fn(|at| seen[at] + listener.seen[at]);
        }
    }
    assert!(seen.iter().all(|&count| count >= 20), "{seen:?}");
}

/// The bytes of a new connection's first frame.
fn first_frame(listen: &Listen, key: Option<KeyId>, mirror: &Mirror) -> Vec<u8> {
    let mut bytes = Vec::new();
    Feed::new(listen.clone(), CLUSTER, key).unwrap().fill(mirror, usize::MAX, &mut bytes);
    bytes
}

/// The numbers of the events that a subscription gets from a new connection.
fn reconnect(subscription: &mut Subscription, mirror: &Mirror) -> Vec<u64> {
    subscription.receive(&Record::Accepted { cluster: CLUSTER, members: Vec::new() });
    let bytes = first_frame(subscription.listen(), None, mirror);
    let number = |record| match subscription.receive(record)? {
        Notification::Event(event) => Some(event.cursor.number()),
        _ => None,
    };
    records(&bytes).iter().filter_map(number).collect()
}

#[test]
fn a_listener_that_waits_for_the_opening_misses_nothing_when_it_moves() {
    let mut subscription = Subscription::new(Listen::stream(1));
    assert_eq!(reconnect(&mut subscription, &Streams::default().mirror(3)), [0; 0]);
    assert_eq!(subscription.cursor(), None);
    let later = with_events(StreamOptions::newest(1_000), &[4, 5]).mirror(9);
    assert_eq!(reconnect(&mut subscription, &later), [1, 2]);
}

#[test]
fn s3_a_cursor_belongs_to_one_opening() {
    let mut streams = with_events(StreamOptions::newest(1_000), &[1, 2]);
    let (old, old_cursor) = (streams.clone().mirror(2), streams.events(CLUSTER, 1)[0].cursor);
    streams.close(1, 3);
    streams.open(1, StreamOptions::newest(1_000)).unwrap();
    (3..6).for_each(|index| _ = streams.emit(1, index, b"", &[]));
    streams.commit();
    let new = streams.mirror(5);
    let after = |cursor| Listen::stream(1).start(Start::After(cursor));
    let bytes = first_frame(&after(old_cursor), None, &new);
    assert_eq!(records(&bytes), [Record::End(End::Closed, "")]);

    let listen = after(streams.events(CLUSTER, 1)[0].cursor);
    let waiting = Record::Progress(Position { generation: 2, number: 1 }, 2);
    assert_eq!(records(&first_frame(&listen, None, &old)), [waiting]);
    assert_eq!(reconnect(&mut Subscription::new(listen), &new), [2, 3]);
}

#[test]
fn s5_a_start_before_a_closing_gets_the_end_or_a_gap() {
    let mut streams = with_events(StreamOptions::newest(100), &[2]);
    streams.close(1, 3);
    streams.commit();
    let after = |index| Listen::stream(1).start(Start::AfterIndex(index));
    let bytes = first_frame(&after(1), None, &streams.mirror(3));
    assert_eq!(records(&bytes), [Record::End(End::Closed, "")]);
    streams.open(1, StreamOptions::newest(100)).unwrap();
    streams.commit();
    let position = Position { generation: 2, number: 0 };
    for (index, first) in [(1, Record::Gap(position, None)), (3, Record::Progress(position, 4))] {
        assert_eq!(records(&first_frame(&after(index), None, &streams.mirror(4)))[0], first);
    }
}

#[test]
fn a_cursor_that_this_cluster_has_not_issued_is_refused() {
    let cursor = with_events(StreamOptions::newest(100), &[1]).events(CLUSTER, 1)[0].cursor;
    for (cursor, expected) in [
        (crate::Cursor { cluster: CLUSTER + 1, ..cursor }, End::OtherCluster),
        (crate::Cursor { generation: 0, ..cursor }, End::Unsupported),
        (crate::Cursor { number: u64::MAX, ..cursor }, End::Unsupported),
    ] {
        let refusal = Feed::new(Listen::stream(1).start(Start::After(cursor)), CLUSTER, None);
        assert!(matches!(refusal, Err(Record::End(end, _)) if end == expected), "{cursor:?}");
    }
    assert_eq!(Listen::stream(1).start(Start::After(cursor)).defect(), None);
    assert!(Listen::stream(2).start(Start::After(cursor)).defect().is_some());
}

#[test]
fn a_restricted_stream_admits_only_its_key() {
    let [owner, other] = [1, 2].map(|byte| ClientKey::new([byte; 16]).id());
    let streams = with_events(StreamOptions::newest(100).only_for(owner), &[1]);
    let (mirror, cursor) = (streams.mirror(1), streams.events(CLUSTER, 1)[0].cursor);
    for start in [Start::Next, Start::Oldest, Start::AfterIndex(0), Start::After(cursor)] {
        for key in [Some(owner), Some(other), None] {
            let bytes = first_frame(&Listen::stream(1).start(start), key, &mirror);
            let is_refused = matches!(records(&bytes)[..], [Record::End(End::Forbidden, _)]);
            assert_eq!(is_refused, key != Some(owner), "{start:?} {key:?}");
        }
    }
}

#[test]
fn a_lagging_node_does_not_refuse_the_next_owner_of_a_stream() {
    let [first, second] = [1, 2].map(|byte| ClientKey::new([byte; 16]).id());
    let mut streams = with_events(StreamOptions::newest(100).only_for(first), &[1]);
    let mut mirror = streams.mirror(1);
    let listen = Listen::stream(1).start(Start::AfterIndex(2));
    let (mut feed, mut bytes) = (Feed::new(listen, CLUSTER, Some(second)).unwrap(), Vec::new());
    assert_eq!(feed.fill(&mirror, usize::MAX, &mut bytes), Fill::CaughtUp);
    streams.close(1, 2);
    streams.open(1, StreamOptions::newest(100).only_for(second)).unwrap();
    streams.emit(1, 3, b"", &[b"mine"]).unwrap();
    streams.commit();
    follow(&mut mirror, &streams, 3);
    assert_eq!(feed.fill(&mirror, usize::MAX, &mut bytes), Fill::CaughtUp);
    assert_matches!(records(&bytes)[..], [.., Record::Event { body: b"mine", .. }]);
}

#[test]
fn a_filter_that_matches_nothing_is_scanned_in_bounded_steps() {
    let indexes: Vec<_> = (1..=10_000).collect();
    let mirror = with_events(StreamOptions::newest(1 << 20), &indexes).mirror(10_000);
    let listen = Listen::stream(1).start(Start::Oldest).key("other");
    let (mut feed, mut bytes) = (Feed::new(listen, CLUSTER, None).unwrap(), Vec::new());
    let fills = [(); 3].map(|()| feed.fill(&mirror, usize::MAX, &mut bytes));
    assert_eq!(fills, [Fill::More, Fill::More, Fill::CaughtUp]);
    feed.write_progress(&mirror, &mut bytes);
    let progress = |number| Record::Progress(Position { generation: 1, number }, number);
    assert_eq!(records(&bytes), [progress(0), progress(10_000)]);
}

#[test]
fn an_entry_above_the_capacity_causes_no_gap_for_other_keys() {
    let all = || Listen::stream(1);
    for (listen, has_gap) in [
        (all().key("config"), false),
        (all().key("tm"), false),
        (all().prefix("tmp2/"), false),
        (all().prefix("tm"), true),
        (all().key("tmp/3"), true),
        (all(), true),
    ] {
        let mut streams = with_events(StreamOptions::newest(200), &[1]);
        let (mut feed, mut bytes) = (Feed::new(listen.clone(), CLUSTER, None).unwrap(), Vec::new());
        feed.fill(&streams.mirror(1), usize::MAX, &mut bytes);
        for number in 0..50 {
            streams.emit(1, 2, format!("tmp/{number}").as_bytes(), &[]).unwrap();
        }
        streams.emit(1, 3, b"later", &[]).unwrap();
        streams.commit();
        assert_eq!(feed.fill(&streams.mirror(3), usize::MAX, &mut bytes), Fill::CaughtUp);
        let is_gap = |record: &Record<'_>| matches!(record, Record::Gap(..));
        assert_eq!(records(&bytes).iter().any(is_gap), has_gap, "{listen:?}");
    }
}
