use super::staleness::POLLS;
use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn address(node: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, node], 9_000))
}

fn at(oldest: u64, hops: u8, leads: bool) -> Position {
    Position { cluster_id: 1, applied: 90, oldest, hops, leads }
}

/// Immediate answers from the nodes 1, 2 and so on.
fn survey(positions: &[Position]) -> Survey {
    let answer = |(node, &position)| Answer::new(address(node), Ok(position), Duration::ZERO);
    Survey::new((1..).zip(positions).map(answer).collect())
}

fn follow(node: u8, from: u64) -> Step {
    Step::Follow { source: address(node), from, timeout: SECOND }
}

fn started(applied: u64, needs_snapshot: bool) -> Feed {
    let mut feed = Feed::default();
    assert_eq!(feed.start(applied, needs_snapshot), Step::Probe { timeout: SECOND });
    feed
}

#[test]
fn a_follower_with_the_next_entry_is_the_best_source() {
    let best_first = [
        at(51, 0, false),
        at(10, 1, false),
        at(10, 0, true),
        at(52, 0, false),
        at(91, 0, true),
        at(10, CUT_OFF, false),
    ];
    assert!(best_first.is_sorted_by(|one, other| one.rank(50) < other.rank(50)));
    assert_eq!([89, 90].map(|received| best_first[5].is_useful(received)), [true, false]);
}

#[test]
fn f4_the_pause_doubles_while_all_streams_fail() {
    let (mut feed, sources) = (started(50, false), survey(&[at(1, 0, true), at(1, 0, false)]));
    let fail_round = |feed: &mut Feed| {
        assert_eq!(feed.on_survey(&sources), follow(2, 51));
        assert_eq!(feed.on_end(SECOND, "full"), follow(1, 51));
        let Step::Retry { problem, after, .. } = feed.on_end(SECOND, "closed") else { panic!() };
        assert_eq!(problem, "no source is available. 10.0.0.2:9000: full; 10.0.0.1:9000: closed");
        after.as_millis()
    };
    assert_eq!(
        [(); 7].map(|()| fail_round(&mut feed)),
        [200, 400, 800, 1_600, 3_200, 5_000, 5_000]
    );
    // A stream that lasts has worked, even without entries.
    feed.on_survey(&sources);
    feed.on_connected(SECOND, at(1, 0, false)).unwrap();
    assert_eq!(feed.on_end(2 * SECOND, "timed out"), Step::Probe { timeout: SECOND });
    assert_eq!(fail_round(&mut feed), 200);
}

#[test]
fn timeouts_follow_the_distance_of_the_sources() {
    let (mut feed, mut timeout) = (started(50, false), SECOND);
    for seconds in [2, 4, 8, 16, 16] {
        let silence = Answer::new(address(1), Err("timed out".to_owned()), timeout);
        let step = feed.on_survey(&Survey::new(vec![silence]));
        timeout = seconds * SECOND;
        let problem = "no source is available. 10.0.0.1:9000: timed out".to_owned();
        assert_eq!(step, Step::Retry { problem, after: HEARTBEAT, timeout });
    }
    let distant = Survey::new(vec![Answer::new(address(1), Ok(at(1, 0, true)), SECOND)]);
    let step = Step::Follow { source: address(1), from: 51, timeout: 3 * SECOND };
    assert_eq!(feed.on_survey(&distant), step);
    feed.on_snapshot_timeout();
    assert_eq!(feed.snapshot_timeout(), 30 * SECOND);
}

#[test]
fn f2_a_source_that_is_cut_off_is_left_after_its_last_entry() {
    let (mut feed, cut_off) = (started(50, false), at(1, CUT_OFF, false));
    assert_eq!(feed.on_survey(&survey(&[cut_off])), follow(1, 51));
    feed.on_connected(SECOND, cut_off).unwrap();
    assert_eq!((feed.on_position(cut_off), feed.hops()), (Ok(()), CUT_OFF));
    feed.on_entries(90);
    assert_eq!(feed.on_position(cut_off), Err(Departure::NotCurrent));
}

#[test]
fn f3_the_leader_is_left_once_a_follower_has_the_next_entry() {
    let (mut feed, mut standby, leader) = (started(50, false), Standby::default(), at(1, 0, true));
    assert_eq!(feed.on_survey(&survey(&[leader, at(91, 0, false)])), follow(1, 51));
    feed.on_connected(Duration::ZERO, leader).unwrap();
    for (seconds, oldest, is_ready) in [(0, 51, false), (1, 52, false), (2, 51, true)] {
        let now = seconds * SECOND;
        assert_eq!(standby.poll(now, &feed), Some(SECOND));
        let candidates = standby.on_survey(&feed, &survey(&[leader, at(oldest, 0, false)]));
        assert!(candidates.iter().map(|it| it.address).eq([address(2)]));
        standby.on_choice(now, &mut feed, Some(candidates[0]));
        assert_eq!(feed.on_position(leader).err(), is_ready.then_some(Departure::FollowerIsReady));
        assert_eq!(standby.poll(now + HEARTBEAT, &feed), None);
    }
}

#[test]
fn a_doubtful_state_is_replaced_as_soon_as_a_source_is_ahead() {
    let (mut feed, level) = (started(90, true), at(1, 0, false));
    assert_eq!(feed.on_survey(&survey(&[level])), follow(1, 91));
    feed.on_connected(SECOND, level).unwrap();
    assert!(!feed.takes_entries());
    let ahead = Position { applied: 91, ..level };
    assert_eq!(feed.on_position(ahead), Err(Departure::NeedsSnapshot));
    assert_eq!(feed.on_end(SECOND, ""), follow(1, 0));
    feed.on_connected(SECOND, ahead).unwrap();
    feed.on_snapshot(91);
    assert!(feed.takes_entries());
}

#[test]
fn an_announced_entry_is_overdue_after_two_seconds() {
    let mut announced = Announcements::default();
    announced.record(90);
    announced.record(80);
    for _ in 0..=POLLS {
        assert_eq!(announced.overdue(), 0);
        announced.poll();
    }
    assert_eq!((announced.overdue(), STALE_AFTER), (90, 2 * SECOND));
}

#[test]
fn a_lasting_problem_is_reported_repeatedly_and_its_end_once() {
    let mut reporter = Reporter::default();
    let mut reports = |has_problem, polls| {
        Vec::from_iter((1..=polls).filter(|_| reporter.poll(has_problem, false)))
    };
    assert_eq!(reports(false, 20), [1]);
    assert!(reports(true, 7).is_empty() && reports(false, 20).is_empty());
    assert_eq!(reports(true, 20), [8, 16]);
    assert_eq!(reports(false, 20), [1]);
    assert!(reporter.poll(false, true));
}
