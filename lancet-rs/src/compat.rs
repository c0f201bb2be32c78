//! Conversions to the frozen types of earlier releases.

use core::time::Duration;

use hovercraft_client::{Options, Retry};

/// The value of `retry_after` in [`Arguments`](crate::cli::Arguments) and [`Plan`](crate::cli::Plan). These fields were
/// released as durations. [`Options::builder`] converts the value back.
pub(crate) fn retry_after(retry: Retry) -> Duration {
    match retry {
        Retry::Fixed(time) => time,
        _ => Options::RETRY_AUTO,
    }
}
