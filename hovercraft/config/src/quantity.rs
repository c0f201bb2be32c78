//! Durations and sizes with units, such as `"400ms"` and `"256KiB"`.
//!
//! Files and command lines share one grammar: a number with an optional fraction, then a unit in any common spelling.
//! Sizes use binary units, so `MB` means the same as `MiB`.
//!
//! Invariants:
//! 1. `parse(print(x)) == x` for every value.
//! 2. A duration without a unit is an error in a file, and means seconds on a command line. A size without a unit means
//!    bytes.

use core::fmt;
use core::str::FromStr;
use core::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use thiserror::Error;

/// A length of time, written as a number and `ns`, `us`, `ms`, `s`, `min` or `h`, or another spelling of these.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Span(pub Duration);

/// A number of bytes, written as a number or as a number and `B`, `KiB`, `MiB` or `GiB`, or another spelling of these.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Size(pub u64);

/// A value or bound in an error message, printed in the file's notation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Quantity {
    /// A number without a unit.
    Count(u64),
    /// Bytes.
    Bytes(u64),
    /// A duration.
    Time(Duration),
}

/// An error in parsing a duration or size.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum QuantityError {
    /// The text does not begin with a digit.
    #[error("must begin with a number")]
    NoNumber,
    /// The unit is missing or unknown.
    #[error("must end in one of the units {0}")]
    Unit(&'static str),
    /// The value does not fit in 64 bits.
    #[error("is too large")]
    TooLarge,
}

/// A unit: its printed form, its factor, and its other spellings in lowercase.
type Unit = (&'static str, u64, &'static [&'static str]);

const TIMES: &[Unit] = &[
    ("h", 3_600_000_000_000, &["hr", "hrs", "hour", "hours"]),
    ("min", 60_000_000_000, &["m", "mins", "minute", "minutes"]),
    ("s", 1_000_000_000, &["sec", "secs", "second", "seconds"]),
    ("ms", 1_000_000, &["msec", "millisecond", "milliseconds"]),
    // Micro sign, and Greek mu.
    ("us", 1_000, &["\u{b5}s", "\u{3bc}s", "usec", "microsecond", "microseconds"]),
    ("ns", 1, &["nsec", "nanosecond", "nanoseconds"]),
];
const SIZES: &[Unit] = &[
    ("GiB", 1 << 30, &["g", "gb", "gib"]),
    ("MiB", 1 << 20, &["m", "mb", "mib"]),
    ("KiB", 1 << 10, &["k", "kb", "kib"]),
    ("B", 1, &["b", "byte", "bytes"]),
];

/// The factor of a unit.
fn factor_of(unit: &str, units: &[Unit]) -> Option<u64> {
    let small = unit.to_lowercase();
    let is_it = |(name, _, others): &&Unit| *name == small || others.contains(&small.as_str());
    units.iter().find(is_it).map(|&(_, factor, _)| factor)
}

/// Multiplies the number in `text` by its unit. `bare` applies to a number without a unit.
fn parse(
    text: &str,
    units: &[Unit],
    names: &'static str,
    bare: Option<u64>,
) -> Result<u64, QuantityError> {
    let text = text.trim();
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.len() + fraction.len() == 0 || fraction.contains('.') {
        return Err(QuantityError::NoNumber);
    }
    let digits = |digits: &str| {
        let digits = if digits.is_empty() { "0" } else { digits };
        digits.parse::<u64>().map_err(|_| QuantityError::TooLarge)
    };
    let unit = unit.trim();
    let factor = if unit.is_empty() { bare } else { factor_of(unit, units) };
    let factor = factor.ok_or(QuantityError::Unit(names))?;
    let value = digits(whole)?.checked_mul(factor).ok_or(QuantityError::TooLarge)?;
    // Fraction digits after the ninth are ignored.
    let fraction = &fraction[..fraction.len().min(9)];
    let scale = 10_u128.pow(u32::try_from(fraction.len()).unwrap_or(0));
    let part = u128::from(digits(fraction)?) * u128::from(factor) / scale;
    let part = u64::try_from(part).map_err(|_| QuantityError::TooLarge)?;
    value.checked_add(part).ok_or(QuantityError::TooLarge)
}

/// Writes `value` in the largest unit that divides it.
fn print(f: &mut fmt::Formatter<'_>, value: u64, units: &[Unit]) -> fmt::Result {
    for &(name, factor, _) in units {
        if value.is_multiple_of(factor) && (value > 0 || factor == 1) {
            return write!(f, "{}{name}", value / factor);
        }
    }
    write!(f, "{value}")
}

impl FromStr for Span {
    type Err = QuantityError;

    fn from_str(text: &str) -> Result<Self, QuantityError> {
        Self::read(text, None)
    }
}

impl Span {
    /// Parses a command-line duration. A number without a unit means seconds.
    ///
    /// # Errors
    ///
    /// [`QuantityError`] if the text is not a duration.
    pub fn typed(text: &str) -> Result<Self, QuantityError> {
        Self::read(text, Some(1_000_000_000))
    }

    fn read(text: &str, bare: Option<u64>) -> Result<Self, QuantityError> {
        parse(text, TIMES, "ns, us, ms, s, min, h", bare)
            .map(|nanoseconds| Self(Duration::from_nanos(nanoseconds)))
    }
}

impl FromStr for Size {
    type Err = QuantityError;

    fn from_str(text: &str) -> Result<Self, QuantityError> {
        parse(text, SIZES, "B, KiB, MiB, GiB", Some(1)).map(Self)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        print(f, u64::try_from(self.0.as_nanos()).unwrap_or(u64::MAX), TIMES)
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        print(f, self.0, SIZES)
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Count(count) => write!(f, "{count}"),
            Self::Bytes(bytes) => Size(bytes).fmt(f),
            Self::Time(time) => Span(time).fmt(f),
        }
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Serialize for Size {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

struct SpanVisitor;

impl de::Visitor<'_> for SpanVisitor {
    type Value = Span;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a duration in quotes, like \"400ms\" or \"1s\"")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Span, E> {
        text.parse().map_err(|error| E::custom(format_args!("\"{text}\" {error}")))
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(SpanVisitor)
    }
}

struct SizeVisitor;

impl de::Visitor<'_> for SizeVisitor {
    type Value = Size;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number of bytes, like 1024 or \"256KiB\"")
    }

    fn visit_u64<E: de::Error>(self, bytes: u64) -> Result<Size, E> {
        Ok(Size(bytes))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Size, E> {
        text.parse().map_err(|error| E::custom(format_args!("\"{text}\" {error}")))
    }
}

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(SizeVisitor)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn durations_need_a_unit_and_sizes_do_not() {
        assert_eq!("400ms".parse(), Ok(Span(Duration::from_millis(400))));
        assert_eq!("2 min".parse(), Ok(Span(Duration::from_secs(120))));
        assert_eq!("400".parse::<Span>(), Err(QuantityError::Unit("ns, us, ms, s, min, h")));
        assert_eq!("4096".parse(), Ok(Size(4_096)));
        assert_eq!("256KiB".parse(), Ok(Size(262_144)));
        assert_eq!("256kbit".parse::<Size>(), Err(QuantityError::Unit("B, KiB, MiB, GiB")));
        assert_eq!("".parse::<Size>(), Err(QuantityError::NoNumber));
        assert_eq!("-1s".parse::<Span>(), Err(QuantityError::NoNumber));
        assert_eq!("99999999999999999999".parse::<Size>(), Err(QuantityError::TooLarge));
        assert_eq!("20000000000GiB".parse::<Size>(), Err(QuantityError::TooLarge));
    }

    #[test]
    fn usual_spellings_are_the_same() {
        for (text, ms) in [
            ("0.5s", 500),
            ("1m", 60_000),
            ("1.25 Minutes", 75_000),
            (".1 sec", 100),
            ("1500\u{b5}s", 1),
            ("20MS", 20),
        ] {
            let span: Span = text.parse().unwrap();
            assert_eq!(span.0.as_millis(), ms, "{text}");
        }
        for (text, bytes) in
            [("256 MB", 256 << 20), ("1.5k", 1_536), ("2G", 2 << 30), ("7 bytes", 7)]
        {
            assert_eq!(text.parse(), Ok(Size(bytes)), "{text}");
        }
        assert_eq!(Span::typed("10"), Ok(Span(Duration::from_secs(10))));
        for text in [".", "1.2.3s", "s", ""] {
            assert_eq!(text.parse::<Span>(), Err(QuantityError::NoNumber), "{text}");
        }
        assert_eq!("1,5s".parse::<Span>(), Err(QuantityError::Unit("ns, us, ms, s, min, h")));
    }

    #[test]
    fn the_largest_unit_that_divides_is_printed() {
        let time = |nanoseconds| Span(Duration::from_nanos(nanoseconds)).to_string();
        assert_eq!(time(0), "0ns");
        assert_eq!(time(1_500_000_000), "1500ms");
        assert_eq!(time(3_600_000_000_000), "1h");
        assert_eq!(Size(1_536).to_string(), "1536B");
        assert_eq!(Size(8 << 20).to_string(), "8MiB");
    }

    proptest! {
        #[test]
        fn parse_inverts_print(nanoseconds: u64, bytes: u64) {
            let span = Span(Duration::from_nanos(nanoseconds));
            prop_assert_eq!(span.to_string().parse(), Ok(span));
            prop_assert_eq!(Size(bytes).to_string().parse(), Ok(Size(bytes)));
        }
    }
}
