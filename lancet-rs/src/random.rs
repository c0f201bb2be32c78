//! Streams of random numbers, one for each thread and purpose.
//!
//! Invariants:
//! - N1. A run's seed determines every stream. The crate has no other source of random numbers.
//! - N2. No two threads or purposes share a stream. The original Lancet shares one unseeded generator among its
//!   threads, so every run and every agent repeats the same gaps (wire.md 5).

use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

/// A generator whose numbers depend on its seed alone, on every machine.
pub type Stream = Xoshiro256PlusPlus;

/// What a stream is drawn for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Purpose {
    /// When to send.
    Arrivals = 1,
    /// What to send.
    Requests = 2,
    /// Nonces and back-off of the client endpoints.
    Endpoint = 3,
}

/// The stream of `thread` for `purpose` in the run with `seed`.
#[must_use]
pub fn stream(seed: u64, thread: u32, purpose: Purpose) -> Stream {
    Stream::seed_from_u64(stream_seed(seed, thread, purpose))
}

/// The seed of that stream.
#[must_use]
pub fn stream_seed(seed: u64, thread: u32, purpose: Purpose) -> u64 {
    let place = (u64::from(thread) << 8) | purpose as u64;
    hovercraft_splitmix::first(seed ^ hovercraft_splitmix::first(place))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::Rng;

    use super::*;

    #[test]
    fn n2_no_two_threads_or_purposes_share_a_stream() {
        let purposes = [Purpose::Arrivals, Purpose::Requests, Purpose::Endpoint];
        let mut firsts = BTreeSet::new();
        for seed in [0, 1, u64::MAX] {
            for thread in 0..64 {
                for purpose in purposes {
                    firsts.insert(stream(seed, thread, purpose).next_u64());
                }
            }
        }
        assert_eq!(firsts.len(), 3 * 64 * 3);
    }

    #[test]
    fn n1_a_seed_gives_the_same_stream_again() {
        let numbers = || {
            let mut stream = stream(7, 3, Purpose::Arrivals);
            [(); 8].map(|()| stream.next_u64())
        };
        assert_eq!(numbers(), numbers());
    }
}
