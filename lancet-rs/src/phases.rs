//! Phases of a run: named spans of the schedule, each with its own line in the report.
//!
//! Text form, as on the command line: `before:10s,leader killed:5s,after:5s`. A name is anything without a comma; the last
//! colon separates it from the length. A file may put one phase per line instead.
//!
//! Invariants:
//! - P1. Phases follow each other without gaps from the start of the run. A request belongs to the phase of its
//!   *scheduled* time, regardless of when it was sent or answered.

use core::time::Duration;

use hovercraft_client::Retry;
use hovercraft_config::{QuantityError, Span};
use thiserror::Error;

/// Maximum number of phases.
pub const PHASES_MAX: usize = 64;

/// One span of the schedule.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Phase {
    /// The name in the report.
    pub name: String,
    /// The start, measured from the start of the run.
    pub start: Duration,
    /// The end, measured from the start of the run. Later than `start`.
    pub end: Duration,
}

/// All phases of a run, at least one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Phases {
    list: Vec<Phase>,
}

/// An error in parsing phases.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum PhaseError {
    /// There are no phases.
    #[error("no phases: give at least one as name:duration, as in before:10s")]
    None,
    /// There are too many phases.
    #[error("{0} phases: at most {PHASES_MAX} are allowed")]
    TooMany(usize),
    /// A phase has no colon and duration.
    #[error("phase {place}: no duration; write name:duration, as in before:10s")]
    NoDuration {
        /// The phase's position, counted from 1.
        place: usize,
    },
    /// A phase has no name.
    #[error("phase {place}: no name; write name:duration, as in before:10s")]
    NoName {
        /// The phase's position, counted from 1.
        place: usize,
    },
    /// A phase's duration is invalid.
    #[error("phase {place}: {source}")]
    Duration {
        /// The phase's position, counted from 1.
        place: usize,
        /// The cause.
        source: DurationError,
    },
}

/// An error in parsing a duration.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum DurationError {
    /// The number is missing or malformed.
    #[error("no number: write a duration as 10s, 500ms, 100us or 2m")]
    Number,
    /// The unit is missing or unknown.
    #[error("no unit: write a duration as 10s, 500ms, 100us or 2m")]
    Unit,
    /// The duration is zero.
    #[error("0 is too short: at least 1us")]
    Zero,
    /// The duration exceeds one day.
    #[error("too long: at most 24h")]
    TooLong,
}

const DURATION_MAX: Duration = Duration::from_secs(24 * 3_600);

impl Phases {
    /// One phase for the whole run.
    #[must_use]
    pub fn single(name: &str, duration: Duration) -> Self {
        Self { list: vec![Phase { name: name.to_owned(), start: Duration::ZERO, end: duration }] }
    }

    /// A warm-up, followed by the phase that is measured.
    pub(crate) fn after_warm_up(warm_up: Duration, name: &str, duration: Duration) -> Self {
        let mut phases = Self::single("warm-up", warm_up);
        phases.list.push(Phase { name: name.to_owned(), start: warm_up, end: warm_up + duration });
        phases
    }

    /// The name and the length of each phase.
    pub(crate) fn lengths(&self) -> Vec<(String, Duration)> {
        self.list.iter().map(|it| (it.name.clone(), it.end.saturating_sub(it.start))).collect()
    }

    /// The inverse of [`Self::lengths`]. `None` without phases.
    pub(crate) fn of_lengths(lengths: Vec<(String, Duration)>) -> Option<Self> {
        let mut end = Duration::ZERO;
        let phase = |(name, length)| {
            let start = end;
            end += length;
            Phase { name, start, end }
        };
        let list: Vec<Phase> = lengths.into_iter().map(phase).collect();
        (!list.is_empty()).then_some(Self { list })
    }

    /// Parses `name:duration` entries, separated by commas or newlines.
    ///
    /// # Errors
    ///
    /// [`PhaseError`] for the first invalid entry.
    pub fn parse(text: &str) -> Result<Self, PhaseError> {
        let mut list = Vec::new();
        let mut start = Duration::ZERO;
        let entries = text.split([',', '\n']).map(str::trim).filter(|entry| !entry.is_empty());
        for (place, entry) in (1..).zip(entries) {
            let (name, length) = entry.rsplit_once(':').ok_or(PhaseError::NoDuration { place })?;
            let name = name.trim();
            if name.is_empty() {
                return Err(PhaseError::NoName { place });
            }
            let length = parse_duration(length.trim())
                .map_err(|source| PhaseError::Duration { place, source })?;
            let end = start + length;
            list.push(Phase { name: name.to_owned(), start, end });
            start = end;
        }
        match list.len() {
            0 => Err(PhaseError::None),
            1..=PHASES_MAX => Ok(Self { list }),
            more => Err(PhaseError::TooMany(more)),
        }
    }

    /// The phases in chronological order.
    #[must_use]
    pub fn list(&self) -> &[Phase] {
        &self.list
    }

    /// The total duration of all phases.
    #[must_use]
    pub fn duration(&self) -> Duration {
        self.list.last().map_or(Duration::ZERO, |phase| phase.end)
    }

    /// The phases truncated to a run that ended `at` after its start.
    #[must_use]
    pub fn until(&self, at: Duration) -> Self {
        let begun =
            self.list.iter().enumerate().filter(|&(place, phase)| place == 0 || phase.start < at);
        let cut = |phase: &Phase| Phase { end: phase.end.min(at), ..phase.clone() };
        Self { list: begun.map(|(_, phase)| cut(phase)).collect() }
    }

    /// Index of the phase at `at` nanoseconds after the start (P1). Times after the end belong to the last phase.
    #[must_use]
    pub fn place_of(&self, at: u64) -> usize {
        let earlier = &self.list[..self.list.len() - 1];
        let behind = earlier.iter().position(|phase| Duration::from_nanos(at) < phase.end);
        behind.unwrap_or(self.list.len() - 1)
    }
}

/// Parses a duration such as `10` (seconds), `1.5s`, `500ms`, `100us`, `2m` or `1h`. It must be above zero and at most
/// one day.
///
/// # Errors
///
/// [`DurationError`].
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    let duration = Span::typed(text).map_err(|error| match error {
        QuantityError::NoNumber => DurationError::Number,
        QuantityError::Unit(_) => DurationError::Unit,
        QuantityError::TooLarge => DurationError::TooLong,
    })?;
    match duration.0 {
        short if short < Duration::from_micros(1) => Err(DurationError::Zero),
        long if long > DURATION_MAX => Err(DurationError::TooLong),
        duration => Ok(duration),
    }
}

/// A duration, or `auto`.
pub(crate) fn parse_retry(text: &str) -> Result<Retry, DurationError> {
    if text == "auto" { Ok(Retry::Adaptive) } else { parse_duration(text).map(Retry::Fixed) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phases_follow_each_other() {
        let phases = Phases::parse("before:10s, leader killed:500ms,\nafter: 2m").unwrap();
        let spans: Vec<_> =
            phases.list().iter().map(|p| (p.name.as_str(), p.start, p.end)).collect();
        let ms = Duration::from_millis;
        assert_eq!(
            spans,
            [
                ("before", ms(0), ms(10_000)),
                ("leader killed", ms(10_000), ms(10_500)),
                ("after", ms(10_500), ms(130_500)),
            ]
        );
        assert_eq!(phases.duration(), ms(130_500));
    }

    #[test]
    fn p1_the_scheduled_moment_names_the_phase() {
        let phases = Phases::parse("a:1s,b:1s").unwrap();
        let places = [0, 999_999_999, 1_000_000_000, 1_999_999_999, 5_000_000_000]
            .map(|at| phases.place_of(at));
        assert_eq!(places, [0, 0, 1, 1, 1]);
    }

    #[test]
    fn a_run_that_ended_early_has_the_phases_that_had_begun() {
        let phases = Phases::parse("a:1s,b:1s,c:1s").unwrap();
        let ms = Duration::from_millis;
        let ends = |at| {
            let phases = phases.until(ms(at));
            phases.list().iter().map(|phase| phase.end.as_millis()).collect::<Vec<_>>()
        };
        assert_eq!((ends(0), ends(400)), (vec![0], vec![400]));
        assert_eq!((ends(1_000), ends(1_500)), (vec![1_000], vec![1_000, 1_500]));
        assert_eq!(
            (ends(3_000), phases.until(ms(5_000))),
            (vec![1_000, 2_000, 3_000], phases.clone())
        );
    }

    #[test]
    fn a_name_may_hold_a_colon() {
        assert_eq!(Phases::parse("step 1: warm up:3s").unwrap().list()[0].name, "step 1: warm up");
    }

    #[test]
    fn faults_name_their_place() {
        assert_eq!(Phases::parse(" , "), Err(PhaseError::None));
        assert_eq!(Phases::parse("a:1s,b"), Err(PhaseError::NoDuration { place: 2 }));
        assert_eq!(Phases::parse(":1s"), Err(PhaseError::NoName { place: 1 }));
        let zero = PhaseError::Duration { place: 1, source: DurationError::Zero };
        assert_eq!(Phases::parse("a:0s"), Err(zero));
        assert_eq!(Phases::parse(&"a:1s,".repeat(65)), Err(PhaseError::TooMany(65)));
    }

    #[test]
    fn durations_have_units() {
        let parsed = ["1.5s", "20ms", "7us", "2m", "1h"].map(|text| parse_duration(text).unwrap());
        let micros = [1_500_000, 20_000, 7, 120_000_000, 3_600_000_000];
        assert_eq!(parsed, micros.map(Duration::from_micros));
        assert_eq!(parse_duration("10"), Ok(Duration::from_secs(10)));
        assert_eq!(parse_duration("10 weeks"), Err(DurationError::Unit));
        assert_eq!(parse_duration("-1s"), Err(DurationError::Number));
        assert_eq!(parse_duration("1.2.3s"), Err(DurationError::Number));
        assert_eq!(parse_duration("25h"), Err(DurationError::TooLong));
    }
}
