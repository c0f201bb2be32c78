//! Reads this host's wall clock.

use std::time::SystemTime;

use hovercraft_types::date::Date;

pub(crate) fn date() -> Date {
    SystemTime::now().into()
}

/// The microseconds since 1970.
pub(crate) fn date_us() -> u64 {
    let since_1970 = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    since_1970.as_micros().try_into().unwrap_or(u64::MAX)
}
