//! Stretches the lab's timeouts on a slow machine, such as the emulated one of `deploy/guest.sh`.

use std::sync::LazyLock;
use std::time::Duration;

/// The environment variable with the factor, from 1 to 100.
pub const VARIABLE: &str = "HOVERCRAFT_SLOWDOWN";

/// How many times slower than a real machine this one is.
#[must_use]
pub fn factor() -> u32 {
    static FACTOR: LazyLock<u32> = LazyLock::new(|| {
        let given = std::env::var(VARIABLE).ok().and_then(|text| text.parse().ok());
        given.map_or(1, |factor: u32| factor.clamp(1, 100))
    });
    *FACTOR
}

pub(crate) fn stretched(time: Duration) -> Duration {
    time * factor()
}
