use std::collections::VecDeque;

use super::*;

const TIMEOUT: Duration = Duration::from_millis(300);
const STEP: Duration = Duration::from_micros(500);

/// A sender that always has replies, behind a link with an unbounded queue.
struct Path {
    link: Link,
    now: Instant,
    /// In bytes per second.
    rate: u64,
    /// The time from the link to the member, and the time that its echo needs.
    forward: Duration,
    back: Duration,
    /// How far the member's clock is ahead. `None` if it does not answer.
    clock: Option<Duration>,
    sent: u64,
    free_at: Instant,
    echoes: VecDeque<(Instant, Echo)>,
}

/// What a link has done for a while.
#[derive(Debug)]
struct Load {
    busy_percent: u128,
    longest_queue: Duration,
}

impl Path {
    fn new(rate: u64, delay: Duration) -> Self {
        Self {
            link: Link::new(TIMEOUT, 7, Instant::ZERO),
            now: Instant::ZERO,
            rate,
            forward: delay,
            back: delay,
            clock: Some(Duration::from_secs(1_000)),
            sent: 0,
            free_at: Instant::ZERO,
            echoes: VecDeque::new(),
        }
    }

    fn run(&mut self, seconds: u64) -> Load {
        let time = Duration::from_secs(seconds);
        let (end, mut busy, mut longest_queue) = (self.now + time, Duration::ZERO, Duration::ZERO);
        while self.now < end {
            self.step();
            let queue = self.free_at.saturating_sub(self.now);
            busy += queue.min(STEP);
            longest_queue = longest_queue.max(queue);
        }
        Load { busy_percent: 100 * busy.as_nanos() / time.as_nanos(), longest_queue }
    }

    fn step(&mut self) {
        self.now += STEP;
        while let Some((_, echo)) = self.echoes.pop_front_if(|(at, _)| *at <= self.now) {
            self.link.on_echo(self.now, echo);
            self.advance();
        }
        if self.link.deadline().is_some_and(|at| at <= self.now) {
            self.advance();
        }
        let bytes = self.link.limit().saturating_sub(self.sent).min(1 << 20);
        if bytes > 0 {
            self.sent += bytes;
            let time = Duration::from_nanos(bytes * 1_000_000_000 / self.rate);
            self.free_at = self.free_at.max(self.now) + time;
            self.link.set_sent(self.now, self.sent);
            self.advance();
        }
    }

    fn advance(&mut self) {
        let number = self.link.advance(self.now, LogIndex::ZERO);
        let Some((number, clock)) = number.zip(self.clock) else { return };
        let arrival = self.free_at.max(self.now) + self.forward;
        let echo = Echo { from: NodeId::default(), number, arrival_us: micros(arrival + clock) };
        self.echoes.push_back((arrival + self.back, echo));
    }
}

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

#[track_caller]
fn assert_full_with_a_short_queue(path: &mut Path) {
    let load = path.run(20);
    assert!(load.busy_percent >= 95 && load.longest_queue < TIMEOUT / 3, "{load:?}");
}

#[test]
fn a_link_is_full_and_its_queue_is_short_at_any_rate_and_distance() {
    for rate in [1_250_000, 12_500_000, 1_250_000_000] {
        for delay in [ms(0), ms(2), ms(25)] {
            let mut path = Path::new(rate, delay);
            let start = path.run(2);
            assert!(start.longest_queue < TIMEOUT / 2, "{rate}, {delay:?}: {start:?}");
            assert_full_with_a_short_queue(&mut path);
            assert!(path.link.is_full(path.now));
        }
    }
}

#[test]
fn a_queue_on_the_way_back_does_not_slow_the_sender() {
    let mut path = Path::new(1_250_000, ms(1));
    path.run(2);
    path.back = ms(80);
    assert_full_with_a_short_queue(&mut path);
}

#[test]
fn the_sender_follows_a_new_rate_a_longer_path_and_another_clock() {
    let changes: [fn(&mut Path); 5] = [
        |path| path.rate /= 3,
        |path| path.rate *= 100,
        |path| path.forward = ms(60),
        |path| path.clock = Some(Duration::ZERO),
        |path| path.clock = Some(Duration::from_secs(5_000)),
    ];
    for change in changes {
        let mut path = Path::new(5_000_000, ms(5));
        path.run(2);
        change(&mut path);
        path.run(12);
        assert_full_with_a_short_queue(&mut path);
    }
}

#[test]
fn replies_have_no_limit_while_no_member_answers() {
    for answers_at_first in [false, true] {
        let mut path = Path::new(10_000_000_000, ms(1));
        if answers_at_first {
            path.rate = 1_250_000;
            path.run(2);
        }
        (path.clock, path.rate) = (None, 10_000_000_000);
        path.run(1);
        assert_eq!(path.link.limit(), u64::MAX);
        path.clock = Some(Duration::ZERO);
        path.run(1);
        assert!(path.link.limit() < u64::MAX);
    }
}

#[test]
fn an_echo_of_another_probe_changes_nothing() {
    let mut path = Path::new(1_250_000, ms(1));
    path.run(1);
    let before = format!("{:?}", path.link);
    for number in [0, path.link.answered - 1, path.link.newest + 1, u64::MAX] {
        path.link.on_echo(path.now, Echo { from: NodeId::default(), number, arrival_us: u64::MAX });
    }
    assert_eq!(format!("{:?}", path.link), before);
}
