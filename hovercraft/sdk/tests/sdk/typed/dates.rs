//! The replicated date, and timers that fire at a date.

use core::time::Duration;

use hovercraft_sdk::testing::{FaultSearch, Simulated, TestCluster};
use hovercraft_sdk::typed::*;

use super::Replicas;

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_hours(24);

#[derive(Clone, Default, State)]
struct Alarms {
    last: Date,
    rung: Map<usize, (u8, Date)>,
}

#[service(name = "alarms")]
impl Alarms {
    pub fn stamp(&mut self, context: &Context<Self>) -> Date {
        assert!(context.date() >= self.last, "the date has run backward");
        self.last = context.date();
        self.last
    }

    pub fn date(&self, context: &Context<Self>) -> Date {
        context.date()
    }

    pub fn ring_at(&mut self, context: &mut Context<Self>, key: u8, date: Date) {
        context.set_timer_at(key, date);
    }

    pub fn ring_in(&mut self, context: &mut Context<Self>, key: u8, delay: Duration) {
        context.set_timer(key, delay);
    }

    pub fn cancel(
        &mut self,
        context: &mut Context<Self>,
        key: u8,
        succeeds: bool,
    ) -> Result<bool, ()> {
        let was_pending = context.cancel_timer(key);
        succeeds.then_some(was_pending).ok_or(())
    }

    pub fn rung(&self) -> Vec<(u8, Date)> {
        self.rung.values().copied().collect()
    }

    #[timer]
    fn ring(&mut self, context: &mut Context<Self>, key: u8) {
        self.rung.insert(self.rung.len(), (key, context.date()));
    }
}

fn start_date() -> Date {
    "2030-01-01T00:00:00Z".parse().unwrap()
}

fn stamp(cluster: &TestCluster<Simulated>) -> Date {
    AlarmsClient::new(cluster.connect()).stamp().wait().unwrap()
}

#[test]
fn both_kinds_of_timers_share_their_keys_and_fire_in_order() {
    let mut alarms = Replicas::of::<Alarms>(1);
    let at = |seconds| start_date() + SECOND * seconds;
    for request in [
        AlarmsRequest::ring_at(1, at(3)),
        AlarmsRequest::ring_in(2, 2 * SECOND),
        AlarmsRequest::ring_at(3, at(9)),
        AlarmsRequest::ring_in(3, 4 * SECOND),
        AlarmsRequest::ring_in(4, SECOND),
        AlarmsRequest::ring_at(4, at(5)),
        AlarmsRequest::ring_at(5, at(1)),
    ] {
        alarms.call(request).unwrap();
    }
    assert_eq!(alarms.call(AlarmsRequest::cancel(5, true)), Ok(true));
    assert_eq!(alarms.call(AlarmsRequest::cancel(1, false)), Err(Error::Service(())));
    alarms.harness.advance(10 * SECOND).unwrap();
    assert_eq!(
        alarms.call(AlarmsRequest::rung()),
        Ok(vec![(2, at(2)), (1, at(3)), (3, at(4)), (4, at(5))])
    );
}

#[test]
fn the_date_includes_the_time_while_all_nodes_are_down() {
    let cluster = TestCluster::simulated(Runtime::<Alarms>::default).start();
    let before = stamp(&cluster);
    let mut alarms = AlarmsClient::new(cluster.connect());
    alarms.ring_at(1, before + 20 * SECOND).wait().unwrap();
    alarms.ring_in(2, 20 * SECOND).wait().unwrap();
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.advance(25 * SECOND);
    (1..=3).for_each(|node| cluster.start(node));
    let passed = stamp(&cluster).since(before);
    assert!((25 * SECOND..28 * SECOND).contains(&passed), "{passed:?}");
    let rung = AlarmsClient::new(cluster.connect()).rung().wait().unwrap();
    assert_eq!(Vec::from_iter(rung.iter().map(|&(key, _)| key)), [1], "a delay counts log time");
}

/// The leader waits for the third clock, because the first two disagree.
#[test]
fn a_read_waits_for_the_date_of_a_new_leader() {
    let cluster = TestCluster::simulated(Runtime::<Alarms>::default).start();
    let mut alarms = AlarmsClient::new(cluster.connect_with(|builder| builder.read_index()));
    let before = alarms.stamp().wait().unwrap();
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.advance(25 * SECOND);
    (1..=2).for_each(|node| cluster.start(node));
    cluster.set_clock(2, start_date() + DAY);
    cluster.leader();
    let passed = alarms.date().wait().unwrap().since(before);
    assert!((25 * SECOND..28 * SECOND).contains(&passed), "{passed:?}");
}

#[test]
fn one_wrong_clock_does_not_move_the_date() {
    for wrong in [start_date() + DAY, start_date() - DAY] {
        let cluster = TestCluster::simulated(Runtime::<Alarms>::default).start();
        let assert_right = || {
            let before = stamp(&cluster);
            cluster.advance(8 * SECOND);
            let after = stamp(&cluster);
            assert!(
                after.since(before) > 7 * SECOND && after < start_date() + 60 * SECOND,
                "{before} {after}"
            );
        };
        let node = cluster.leader();
        cluster.set_clock(node, wrong);
        assert_right();
        cluster.kill(cluster.followers()[0]);
        assert_right();
    }
}

#[test]
fn a_majority_moves_the_date_forward_and_can_only_hold_it_back() {
    let cluster = TestCluster::simulated(Runtime::<Alarms>::default).start();
    let set_followers = |date: Date| {
        cluster.followers().into_iter().for_each(|node| cluster.set_clock(node, date));
        cluster.advance(4 * SECOND);
    };
    set_followers(start_date() + DAY);
    assert!(stamp(&cluster) > start_date() + DAY);
    set_followers(start_date() + DAY - 20 * SECOND);
    let held = stamp(&cluster);
    cluster.advance(5 * SECOND);
    assert_eq!(stamp(&cluster), held);
    cluster.advance(30 * SECOND);
    assert!(stamp(&cluster) > held);
}

#[test]
fn a_read_in_an_idle_cluster_has_a_recent_date() {
    let cluster = TestCluster::simulated(Runtime::<Alarms>::default).start();
    let mut alarms = AlarmsClient::new(cluster.connect_with(|builder| builder.read_index()));
    let before = alarms.stamp().wait().unwrap();
    cluster.advance(10 * SECOND);
    assert!(alarms.date().wait().unwrap().since(before) > 8 * SECOND);
}

#[test]
fn dates_and_their_timers_are_equal_on_all_nodes_under_faults() {
    FaultSearch::new(Runtime::<Alarms>::default, |random| {
        let key = u8::try_from(random.below(8)).unwrap();
        let delay = Duration::from_millis(random.below(3_000));
        match random.below(4) {
            0 => AlarmsRequest::ring_at(key, start_date() + delay).into(),
            1 => AlarmsRequest::ring_in(key, delay).into(),
            2 => AlarmsRequest::date().into(),
            _ => AlarmsRequest::stamp().into(),
        }
    })
    .invariant(|alarms| alarms.machine().rung.values().is_sorted_by_key(|&(_, date)| date))
    .run(0..6)
    .unwrap();
}
