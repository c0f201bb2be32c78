//! Calendar times, written as in RFC 3339. Log time is not one (HC7e).

use core::fmt;
use core::ops::{Add, Sub};
use core::str::FromStr;
use core::time::Duration;
use std::time::SystemTime;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

const DAY_MS: u64 = 86_400_000;

/// The last time with a year of four digits.
const MAX_MS: u64 = 253_402_300_799_999;

/// A time from 1970 to 9999, in whole milliseconds. It is printed in UTC, and parsed from text such as
/// `2027-01-04T10:30:00+01:00`.
#[derive(Clone, Copy, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Date(u64);

impl Date {
    /// The date that is this many milliseconds after the start of 1970, or else the last one.
    #[must_use]
    pub fn from_unix_ms(ms: u64) -> Self {
        Self(ms.min(MAX_MS))
    }

    /// The milliseconds since the start of 1970.
    #[must_use]
    pub fn unix_ms(self) -> u64 {
        self.0
    }

    /// The time since `earlier`, or zero if that is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

/// Rounds the duration up to whole milliseconds, and stops at the last date.
impl Add<Duration> for Date {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self::from_unix_ms(self.0.saturating_add(whole_ms(duration)))
    }
}

/// Rounds the duration up to whole milliseconds, and stops at the first date.
impl Sub<Duration> for Date {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(whole_ms(duration)))
    }
}

fn whole_ms(duration: Duration) -> u64 {
    duration.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX)
}

impl From<Date> for SystemTime {
    fn from(date: Date) -> Self {
        Self::UNIX_EPOCH + Duration::from_millis(date.0)
    }
}

/// Text in a format for people, such as JSON. Otherwise it is the number of milliseconds.
impl Serialize for Date {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            serializer.serialize_u64(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Date {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_str(DateVisitor)
        } else {
            deserializer.deserialize_u64(DateVisitor)
        }
    }
}

struct DateVisitor;

impl de::Visitor<'_> for DateVisitor {
    type Value = Date;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a date from 1970 to 9999")
    }

    fn visit_u64<E: de::Error>(self, ms: u64) -> Result<Date, E> {
        let date = (ms <= MAX_MS).then_some(Date(ms));
        date.ok_or_else(|| E::invalid_value(de::Unexpected::Unsigned(ms), &self))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Date, E> {
        text.parse()
            .map_err(|expected: &str| E::invalid_value(de::Unexpected::Str(text), &expected))
    }
}

/// Rounds up, so that nothing appears to have happened before it did.
impl From<SystemTime> for Date {
    fn from(time: SystemTime) -> Self {
        Self(0) + time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
    }
}

/// The year, month and days of each month since 1970.
fn months() -> impl Iterator<Item = (u64, u64, u64)> {
    (1970..=9999_u64).flat_map(|year| {
        let is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
        let lengths = [31, 28 + u64::from(is_leap), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
        (1..).zip(lengths).map(move |(month, days)| (year, month, days))
    })
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mut day, ms) = (self.0 / DAY_MS, self.0 % DAY_MS);
        for (year, month, days) in months() {
            if day < days {
                let (hour, minute, second) = (ms / 3_600_000, ms / 60_000 % 60, ms / 1_000 % 60);
                write!(f, "{year}-{month:02}-{:02}T", day + 1)?;
                return write!(f, "{hour:02}:{minute:02}:{second:02}.{:03}Z", ms % 1_000);
            }
            day -= days;
        }
        Err(fmt::Error)
    }
}

impl fmt::Debug for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Numbers with these counts of digits.
fn numbers<const N: usize>(text: &str, separator: char, widths: [usize; N]) -> Option<[u64; N]> {
    let words: [&str; N] = text.split(separator).collect::<Vec<_>>().try_into().ok()?;
    let read = |(word, width): (&str, usize)| {
        (word.len() == width && word.bytes().all(|it| it.is_ascii_digit())).then_some(())?;
        word.parse().ok()
    };
    words.into_iter().zip(widths).map(read).collect::<Option<Vec<u64>>>()?.try_into().ok()
}

fn parse(text: &str) -> Option<Date> {
    let (date, rest) = text.split_once(['T', ' '])?;
    let (time, zone) = rest.split_at(rest.find(['Z', '+', '-'])?);
    let (time, fraction) = time.split_once(['.', ',']).unwrap_or((time, "0"));
    let [year, month, day] = numbers(date, '-', [4, 2, 2])?;
    let [hour, minute, second] = numbers(time, ':', [2; 3])?;
    let [nanoseconds] = numbers(&format!("{fraction:0<9}"), '.', [9])?;
    let [zone_hours, zone_minutes] =
        if zone == "Z" { [0; 2] } else { numbers(zone.strip_prefix(['+', '-'])?, ':', [2; 2])? };
    let (.., length) = months().find(|it| (it.0, it.1) == (year, month))?;
    let is_valid = hour.max(zone_hours) < 24 && minute.max(second).max(zone_minutes) < 60;
    (is_valid && (1..=length).contains(&day)).then_some(())?;
    let days: u64 = months().take_while(|it| (it.0, it.1) < (year, month)).map(|it| it.2).sum();
    let seconds = (hour * 60 + minute) * 60 + second;
    let local = (days + day - 1) * DAY_MS + seconds * 1_000 + nanoseconds / 1_000_000;
    let offset = (zone_hours * 60 + zone_minutes) * 60_000;
    let utc = if zone.starts_with('-') { local + offset } else { local.checked_sub(offset)? };
    Some(Date::from_unix_ms(utc))
}

/// Rounds down. A time without a zone is refused, because a wrong guess would be hours off.
impl FromStr for Date {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text).ok_or(
            "a time with its zone, such as 2027-01-04T09:30:00Z or 2027-01-04T10:30:00+01:00",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_and_printed_as_date_does() {
        for (text, ms) in [
            ("1970-01-01T00:00:00.000Z", 0),
            ("2000-02-29T23:59:59.999Z", 951_868_799_999),
            ("2026-01-01T00:00:00.000Z", 1_767_225_600_000),
            ("2100-03-01T00:00:00.050Z", 4_107_542_400_050),
            ("9999-12-31T23:59:59.999Z", MAX_MS),
        ] {
            assert_eq!((text.parse(), Date(ms).to_string().as_str()), (Ok(Date(ms)), text));
        }
        for text in ["2026-01-01 05:30:00+05:30", "2025-12-31T16:00:00,000999999-08:00"] {
            assert_eq!(text.parse(), Ok(Date(1_767_225_600_000)), "{text}");
        }
        assert_eq!(Date::from(SystemTime::UNIX_EPOCH + Duration::from_nanos(1)), Date(1));
    }

    #[test]
    fn an_incomplete_or_impossible_time_is_refused() {
        for text in [
            "2026-01-01",
            "2026-01-01T10:00:00",
            "2026-01-01T10:00Z",
            "2026-02-29T10:00:00Z",
            "2026-01-00T10:00:00Z",
            "2026-13-01T10:00:00Z",
            "2026-01-01T24:00:00Z",
            "2026-01-01T10:00:00Z01:00",
            "1970-01-01T00:00:00+01:00",
        ] {
            assert!(text.parse::<Date>().is_err(), "{text}");
        }
    }
}
