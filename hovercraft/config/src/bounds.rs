//! Building blocks of validation: ranges, choices and addresses. Each error carries the position of its field.

use core::net::SocketAddr;
use core::ops::RangeInclusive;
use core::time::Duration;
use std::path::Path;

use hovercraft_types::limits::{LimitBound, LimitError, Limits};

use crate::error::{Bound, ConfigError, Problem};
use crate::keywords::Keywords;
use crate::position::Positions;
use crate::quantity::{Quantity, Size, Span};
use crate::settings::Name;

/// The file that is being validated.
pub(crate) struct Check<'a> {
    pub(crate) file: &'a Path,
    pub(crate) positions: &'a Positions,
}

/// The remedies for a value that is too small and for one that is too large.
pub(crate) type Remedies = [&'static str; 2];

/// The remedies for a bound that depends on no other field.
pub(crate) const PLAIN: Remedies = ["raise it", "lower it"];

impl Check<'_> {
    pub(crate) fn error(&self, field: &str, problem: Problem) -> ConfigError {
        ConfigError {
            file: self.file.to_owned(),
            position: Some(self.positions.find(field)),
            field: field.to_owned(),
            problem: Box::new(problem),
            more: Vec::new(),
        }
    }

    pub(crate) fn address(&self, field: &str, text: &str) -> Result<SocketAddr, ConfigError> {
        let port = text.rsplit_once(':').and_then(|(_, port)| port.trim().parse().ok());
        if let Some(port) = port.filter(|&port: &u64| port > u16::MAX.into()) {
            let (found, most) = (Quantity::Count(port), Quantity::Count(u16::MAX.into()));
            let remedy = "use a valid port number";
            let bound = Bound::AtMost(most);
            return Err(self.error(field, Problem::Bound { found, bound, remedy }));
        }
        let no_address = || Problem::NoAddress { found: text.to_owned() };
        let found: SocketAddr = text.parse().map_err(|_| self.error(field, no_address()))?;
        if found.port() == 0 {
            let remedy = "port 0 is reserved; use a port from 1 to 65535";
            return Err(self.error(field, Problem::Address { found, remedy }));
        }
        Ok(found)
    }

    pub(crate) fn choice<T: Copy>(
        &self,
        field: &str,
        name: &Name,
        keywords: &Keywords<T>,
    ) -> Result<T, ConfigError> {
        let word = keywords.keywords.iter().find(|(word, _)| word.eq_ignore_ascii_case(&name.0));
        let unknown = || Problem::Choice { found: name.to_string(), choices: keywords.choices };
        word.map(|&(_, meaning)| meaning).ok_or_else(|| self.error(field, unknown()))
    }

    /// A name of 1 to 63 letters, digits, `-` or `_`.
    pub(crate) fn label(&self, field: &str, text: &str) -> Result<(), ConfigError> {
        let letter = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        if (1..=63).contains(&text.len()) && text.chars().all(letter) {
            return Ok(());
        }
        Err(self.error(field, Problem::BadName { found: text.to_owned() }))
    }

    pub(crate) fn differs<T: PartialEq + ToString>(
        &self,
        field: &str,
        value: T,
        taken: &mut Vec<(T, String)>,
        remedy: &'static str,
    ) -> Result<(), ConfigError> {
        if let Some((_, first)) = taken.iter().find(|(other, _)| *other == value) {
            let first = self.positions.find(first);
            let found = value.to_string();
            return Err(self.error(field, Problem::Duplicate { found, first, remedy }));
        }
        taken.push((value, field.to_owned()));
        Ok(())
    }

    /// A number without a unit, within `bounds`.
    pub(crate) fn count<T: TryFrom<u64>>(
        &self,
        field: &str,
        value: u64,
        bounds: RangeInclusive<u64>,
        remedies: Remedies,
    ) -> Result<T, ConfigError> {
        self.within(field, value, bounds, remedies, Quantity::Count)?;
        T::try_from(value).map_err(|_| self.beyond_this_machine(field, Quantity::Count(value)))
    }

    /// A size within `bounds`.
    pub(crate) fn bytes<T: TryFrom<u64>>(
        &self,
        field: &str,
        size: Size,
        bounds: RangeInclusive<u64>,
        remedies: Remedies,
    ) -> Result<T, ConfigError> {
        self.within(field, size.0, bounds, remedies, Quantity::Bytes)?;
        T::try_from(size.0).map_err(|_| self.beyond_this_machine(field, Quantity::Bytes(size.0)))
    }

    /// A duration within `bounds`.
    pub(crate) fn time(
        &self,
        field: &str,
        span: Span,
        bounds: RangeInclusive<Duration>,
        remedies: Remedies,
    ) -> Result<Duration, ConfigError> {
        self.within(field, span.0, bounds, remedies, Quantity::Time)
    }

    fn within<T: PartialOrd + Copy>(
        &self,
        field: &str,
        value: T,
        bounds: RangeInclusive<T>,
        remedies: Remedies,
        quantity: fn(T) -> Quantity,
    ) -> Result<T, ConfigError> {
        let (bound, remedy) = if value < *bounds.start() {
            (Bound::AtLeast(quantity(*bounds.start())), remedies[0])
        } else if value > *bounds.end() {
            (Bound::AtMost(quantity(*bounds.end())), remedies[1])
        } else {
            return Ok(value);
        };
        Err(self.error(field, Problem::Bound { found: quantity(value), bound, remedy }))
    }

    /// The error for a number that is within its bounds but does not fit the target type.
    fn beyond_this_machine(&self, field: &str, found: Quantity) -> ConfigError {
        let most = Quantity::Count(u64::try_from(usize::MAX).unwrap_or(u64::MAX));
        self.error(field, Problem::Bound { found, bound: Bound::AtMost(most), remedy: "lower it" })
    }
}

/// Converts a [`LimitError`] to the units of the file.
pub(crate) fn limit_problem(error: &LimitError, limits: &Limits) -> Problem {
    // `Limits::check` reports durations in milliseconds.
    let time = match error.field {
        "unordered_expiry" => Some(limits.unordered_expiry),
        "packet_life" => Some(limits.packet_life),
        "answer_ttl" => Some(limits.answer_ttl),
        "plain_window" => Some(limits.plain_window),
        "copies_within" => Some(limits.copies_within),
        "session_expiry" => Some(limits.session_expiry),
        _ => None,
    };
    let printed = |value: u64| match (time, error.field) {
        (Some(_), _) => Quantity::Time(Duration::from_millis(value)),
        (None, "reply_keep_max" | "request_max" | "reply_max" | "replies_bytes_max") => {
            Quantity::Bytes(value)
        }
        (None, _) => Quantity::Count(value),
    };
    let found = time.map_or(printed(error.value), Quantity::Time);
    let bound = match error.bound {
        LimitBound::AtLeast(bound) => Bound::AtLeast(printed(bound)),
        LimitBound::AtMost(bound) => Bound::AtMost(printed(bound)),
    };
    Problem::Bound { found, bound, remedy: error.remedy }
}
