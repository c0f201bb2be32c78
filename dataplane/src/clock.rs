//! The monotonic clock of a process.
//!
//! A process starts one [`Clock`] and copies it to every thread and back end, so that their [`Instant`]s are
//! comparable. The clock is never set and never runs backwards. Clocks of different machines are never compared (design
//! rule HC7e).

use crate::backend::Instant;

/// Measures the time since [`Clock::start`]. Copies share the same epoch.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    epoch: std::time::Instant,
}

impl Clock {
    /// A clock whose epoch is now.
    #[must_use]
    pub fn start() -> Self {
        Self { epoch: std::time::Instant::now() }
    }

    /// The time since the epoch.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.epoch.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_share_the_epoch_and_time_goes_on() {
        let clock = Clock::start();
        let copy = clock;
        let first = clock.now();
        let second = std::thread::spawn(move || copy.now()).join().unwrap();
        assert!(first <= second);
        assert!(second <= clock.now());
    }
}
