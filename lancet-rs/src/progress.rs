//! Progress output: one line per second during a run.

use core::time::Duration;

use clap::ValueEnum;
use serde::Serialize;

use crate::live::{Count, Snapshot};
use crate::report::span;

/// The format of the progress output.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum Progress {
    /// Text lines on standard error.
    Text,
    /// One JSON object per line on standard output, and text lines on standard error.
    Json,
    /// No progress output.
    None,
}

/// Statistics of the last second. `open` is sampled at the end of that second.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Tick {
    /// The event type: `progress`.
    pub event: &'static str,
    /// Time since the start of the run.
    pub seconds: f64,
    /// The current phase.
    pub phase: String,
    /// Requests sent per second, excluding retries.
    pub sent_rps: f64,
    /// Replies per second.
    pub answered_rps: f64,
    /// p50 latency from the scheduled time, in microseconds, with a precision of 1/32. An unanswered request counts as
    /// the timeout. NaN in a second without replies, which is `null` in JSON.
    pub p50_us: f64,
    /// p99 latency from the scheduled time, in microseconds.
    pub p99_us: f64,
    /// Requests in flight.
    pub open: u64,
    /// Packets rejected with a NACK.
    pub nacks: u64,
    /// Retries sent.
    pub retries: u64,
    /// Requests that timed out with an unknown outcome.
    pub unknown: u64,
    /// Requests refused permanently.
    pub refused: u64,
    /// Requests that were never sent, or were cancelled after a refusal.
    pub unsent: u64,
}

impl Tick {
    /// Computes the difference between two snapshots taken `length` apart.
    #[must_use]
    #[allow(clippy::cast_precision_loss, reason = "rates of one second")]
    pub fn new(
        at: Duration,
        length: Duration,
        phase: &str,
        earlier: &Snapshot,
        now: &Snapshot,
    ) -> Self {
        let last = now.since(earlier);
        let length = length.as_secs_f64().max(1e-3);
        let rate = |count| (last.count(count) as f64 / length).round();
        let quantile_us = |share| {
            if last.count(Count::Answered) == 0 { f64::NAN } else { last.quantile_us(share) }
        };
        Self {
            event: "progress",
            seconds: (at.as_secs_f64() * 1e3).round() / 1e3,
            phase: phase.to_owned(),
            sent_rps: rate(Count::Sent),
            answered_rps: rate(Count::Answered),
            p50_us: quantile_us(0.50),
            p99_us: quantile_us(0.99),
            open: now.open(),
            nacks: last.count(Count::Nacks),
            retries: last.count(Count::Retries),
            unknown: last.count(Count::Unknown),
            refused: last.count(Count::Refused),
            unsent: last.count(Count::Unsent),
        }
    }

    /// The tick as a line of text.
    #[must_use]
    pub fn text(&self) -> String {
        format!(
            "{:6.1} s  {}  {:.0}/s sent, {:.0}/s answered, p50 {}, p99 {}, {} in flight, {} NACKs, {} retries, {} unknown{}",
            self.seconds,
            self.phase,
            self.sent_rps,
            self.answered_rps,
            span(Some(self.p50_us).filter(|us| !us.is_nan())),
            span(Some(self.p99_us).filter(|us| !us.is_nan())),
            self.open,
            self.nacks,
            self.retries,
            self.unknown,
            match (self.refused, self.unsent) {
                (0, 0) => String::new(),
                (refused, unsent) => format!(", {refused} refused, {unsent} unsent"),
            },
        )
    }

    /// Like [`Self::text`], with the number of error replies in that second if there are any.
    pub(crate) fn text_with_errors(&self, errors: u64) -> String {
        match errors {
            0 => self.text(),
            _ => format!("{}, {errors} error replies", self.text()),
        }
    }

    /// The tick as a line of JSON.
    ///
    /// # Errors
    ///
    /// Serializing this type does not fail.
    pub fn json(&self) -> serde_json::Result<String> {
        serde_json::to_string(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::live::Gauge;

    #[test]
    fn a_tick_is_what_the_last_second_added() {
        let gauge = Gauge::new();
        gauge.add(Count::Sent, 500);
        gauge.add(Count::Answered, 400);
        let earlier = Snapshot::of([&gauge]);
        gauge.add(Count::Sent, 1_000);
        gauge.add(Count::Answered, 990);
        gauge.add(Count::Nacks, 3);
        gauge.add(Count::Unknown, 10);
        gauge.set_open(100);
        (0..990).for_each(|_| gauge.record(1_000_000));
        let second = Duration::from_secs(1);
        let tick = Tick::new(2 * second, second, "before", &earlier, &Snapshot::of([&gauge]));
        assert_eq!((tick.sent_rps, tick.answered_rps), (1_000.0, 990.0));
        assert_eq!((tick.open, tick.nacks, tick.unknown), (100, 3, 10));
        assert!((tick.p50_us / 1_000.0 - 1.0).abs() < 0.04);
        assert!(tick.text().starts_with("   2.0 s  before  1000/s sent, 990/s answered, p50 1.0"));
        let json: serde_json::Value = serde_json::from_str(&tick.json().unwrap()).unwrap();
        assert_eq!((&json["event"], &json["open"]), (&"progress".into(), &100.into()));
    }

    #[test]
    fn the_line_counts_the_error_replies_of_the_last_second() {
        let (own, agent, second) = (Gauge::new(), Gauge::new(), Duration::from_secs(1));
        let line = |earlier: &Snapshot, now: &Snapshot| {
            Tick::new(second, second, "run", earlier, now)
                .text_with_errors(now.errors_since(earlier))
        };
        own.add_error();
        let earlier = Snapshot::of([&own]);
        assert!(line(&earlier, &earlier).ends_with(" 0 unknown"));
        (0..2).for_each(|_| own.add_error());
        agent.store(&Snapshot::of([&own]).into_sample(), true);
        let text = line(&earlier, &Snapshot::of([&own, &agent]));
        assert!(text.contains(" 5/s answered") && text.ends_with(", 5 error replies"), "{text}");
    }

    #[test]
    fn a_second_without_replies_has_no_latency() {
        let (idle, second) = (Snapshot::of([&Gauge::new()]), Duration::from_secs(1));
        let tick = Tick::new(second, second, "outage", &idle, &idle);
        assert!(tick.text().contains("p50 -, p99 -,"), "{}", tick.text());
        assert!(tick.json().unwrap().contains(r#""p50_us":null,"p99_us":null"#));
    }
}
