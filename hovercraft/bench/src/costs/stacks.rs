//! Times the back ends. The times of a pass are medians, so that preemption does not distort them.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dataplane::backend::Queue;
use dataplane::clock::Clock;
use dataplane::udp::{Udp, UdpConfig};
use figures::costs::{Stack, Transfer};

use super::fit::whole;

/// Datagrams in a burst, and the two payload sizes.
const BURST: u8 = 8;
const SHORT: u16 = 64;
const LONG: u16 = 1_400;

/// Samples of each burst in a pass.
const SAMPLES: usize = 200;

/// Samples of the wake-up cost, and the round trips in each.
const WAKE_UP_SAMPLES: usize = 5;
const ROUND_TRIPS: u32 = 50;

/// How long a datagram may take to reach another queue of this process.
const PATIENCE: Duration = Duration::from_secs(10);

/// The times to send, and then to receive, one short datagram, a burst of short ones and a burst of long ones.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times([[Duration; 3]; 2]);

impl Times {
    pub(super) const NONE: Self = Self([[Duration::MAX; 3]; 2]);

    pub(super) fn keep_fastest(&mut self, other: Self) {
        for (best, time) in self.0.as_flattened_mut().iter_mut().zip(other.0.as_flattened()) {
            *best = *time.min(best);
        }
    }

    pub(super) fn costs(self) -> Stack {
        let mut stack = Stack::default();
        [stack.send, stack.receive] =
            self.0.map(|times| solve(times.map(|it| it.as_secs_f64() * 1e9)));
        stack
    }
}

pub(super) fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}

fn socket() -> Result<Udp> {
    Udp::open(UdpConfig::new(([127, 0, 0, 1], 0).into())).context("cannot open a loopback socket")
}

/// Times kernel UDP.
pub(super) fn loopback() -> Result<Times> {
    let (mut sender, mut receiver) = (socket()?, socket()?);
    let to = receiver.own();
    measure(&mut sender, (&mut receiver, to), &mut || ())
}

/// Times a back end. `carry` moves the sent datagrams to the receiver, and is not timed.
pub(super) fn measure<Q: Queue>(
    sender: &mut Q,
    (receiver, to): (&mut Q, SocketAddr),
    carry: &mut dyn FnMut(),
) -> Result<Times> {
    let timer = Clock::start();
    let since = |begin| timer.now().saturating_sub(begin);
    let bursts = [(1, SHORT), (BURST, SHORT), (BURST, LONG)];
    let payload = [0; LONG as usize + BURST as usize];
    let (mut sends, mut receives, mut clock) = <([Vec<_>; 3], [Vec<_>; 3], Vec<_>)>::default();
    for (at, (count, bytes)) in bursts.into_iter().enumerate().cycle().take(3 * SAMPLES) {
        let begin = timer.now();
        for extra in 0..usize::from(count) {
            // Datagrams of equal length would pass through the kernel as one.
            sender.send(to, &payload[..usize::from(bytes) + extra], &[]);
        }
        sender.flush();
        sends[at].push(since(begin));
        carry();
        let (begin, mut received) = (timer.now(), 0);
        while received < count.into() {
            received += receiver.receive(&mut |_| ());
            ensure!(received >= count.into() || since(begin) < PATIENCE, "{to} receives nothing");
        }
        receives[at].push(since(begin));
        clock.push(since(timer.now()));
    }
    let clock = median(clock);
    Ok(Times([sends, receives].map(|times| times.map(|times| median(times).saturating_sub(clock)))))
}

/// Derives the three costs from the times of one short datagram, a burst of short ones and a burst of long ones.
fn solve([one, short, long]: [f64; 3]) -> Transfer {
    let per_byte = (long - short).max(0.0) / f64::from(BURST) / f64::from(LONG - SHORT);
    let per_short = (short - one) / f64::from(BURST - 1);
    let mut transfer = Transfer::default();
    transfer.call_ns = whole(one - per_short);
    transfer.datagram_ns = whole(per_short - per_byte * f64::from(SHORT));
    transfer.kilobyte_ns = whole(per_byte * 1e3);
    transfer
}

/// The CPU time of a thread that sleeps until a datagram arrives and answers it.
pub(super) fn round_trip() -> Result<Duration> {
    let (mut near, mut far) = (socket()?, socket()?);
    let (to_near, to_far, is_over) = (near.own(), far.own(), AtomicBool::new(false));
    let timer = Clock::start();
    let since = |begin| timer.now().saturating_sub(begin);
    let times = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Relaxed) {
                if sleep_and_receive(&mut far) {
                    send_short(&mut far, to_near);
                }
            }
        });
        let sample = |_| {
            let (begin, cpu) = (timer.now(), measure::thread_cpu());
            for _ in 0..ROUND_TRIPS {
                send_short(&mut near, to_far);
                while !sleep_and_receive(&mut near) {
                    ensure!(since(begin) < PATIENCE, "{to_far} does not answer");
                }
            }
            Ok(measure::thread_cpu().saturating_sub(cpu) / ROUND_TRIPS)
        };
        let times: Result<Vec<_>> = (0..WAKE_UP_SAMPLES).map(sample).collect();
        is_over.store(true, Relaxed);
        times
    })?;
    Ok(median(times))
}

/// A [`round_trip`] without the cost of its datagrams.
pub(super) fn wake_up_ns(round_trip: Duration, stack: &Stack) -> u32 {
    let of = |transfer: Transfer| transfer.call() + transfer.datagram(SHORT.into());
    whole(round_trip.saturating_sub(of(stack.send) + of(stack.receive)).as_secs_f64() * 1e9)
}

fn send_short(queue: &mut Udp, to: SocketAddr) {
    queue.send(to, &[0; SHORT as usize], &[]);
    queue.flush();
}

fn sleep_and_receive(queue: &mut Udp) -> bool {
    queue.wait(Duration::from_millis(100));
    queue.receive(&mut |_| ()) > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_times_give_the_three_costs() {
        // 300 ns per call, 1,000 ns per datagram and 500 ns per 1,000 bytes.
        let Transfer { call_ns, datagram_ns, kilobyte_ns, .. } =
            solve([1_332.0, 8_556.0, 13_900.0]);
        assert_eq!((call_ns, datagram_ns, kilobyte_ns), (300, 1_000, 500));
    }
}
