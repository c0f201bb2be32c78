//! The part of the JSON report that every kind of experiment has. `lancet report` reads it back.

use serde::{Deserialize, Serialize};

use crate::agent::coordinator::Contribution;
use crate::details::Timestamps;
use crate::point::Point;
use crate::report::span;
use crate::search::Bracket;
use crate::slo::Slo;
use crate::watch::Second;

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Results {
    /// The phases and the total of a run, or the steps of a sweep or search, in chronological order.
    pub(crate) points: Vec<Point>,
    pub(crate) timeline: Vec<Second>,
    pub(crate) slo: Option<Slo>,
    /// The result of a sweep or search with an SLO.
    pub(crate) bracket: Option<Bracket>,
    /// Where the arrival of the measured replies was timed.
    #[serde(default)]
    pub(crate) timestamps: Timestamps,
    /// Empty without `--agent`.
    #[serde(default)]
    pub(crate) agents: Vec<Contribution>,
}

impl Results {
    /// Whether the run, or any rate of a sweep or search, met the SLO. True without an SLO.
    pub(crate) fn meets_slo(&self) -> bool {
        match self.bracket {
            Some(bracket) => bracket.highest_met_rps.is_some(),
            None => self.points.last().and_then(|total| total.slo).is_none_or(|slo| slo.met),
        }
    }

    /// The headings and the rows of a table with one row per agent.
    pub(crate) fn agent_table(&self) -> ([&'static str; 9], Vec<Vec<String>>) {
        let headings = [
            "agent",
            "role",
            "back end",
            "threads",
            "scheduled",
            "answered",
            "p99 of replies",
            "p99 lateness",
            "timestamps",
        ];
        let row = |it: &Contribution| {
            vec![
                it.address.clone(),
                it.role.to_string(),
                it.back_end.clone(),
                it.threads.to_string(),
                it.scheduled.to_string(),
                it.answered.to_string(),
                span(it.answered_p99_us),
                span(it.late_p99_us),
                it.timestamps.to_string(),
            ]
        };
        (headings, self.agents.iter().map(row).collect())
    }

    /// The result for the SLO, in one or more sentences.
    pub(crate) fn conclusion(&self) -> Option<String> {
        let slo = self.slo?;
        let Some(bracket) = self.bracket else {
            let total = self.points.last()?;
            let measured = total.estimate(slo.percentile).map_or_else(
                || "No request was scheduled".to_owned(),
                |it| format!("Measured: {} (95 % interval: {})", it.value, it.interval()),
            );
            return Some(format!("SLO {slo}: {}. {measured}", total.slo?));
        };
        let mut text = match bracket.highest_met_rps {
            Some(rate) => format!("SLO {slo}: met at {rate} requests/s"),
            None => format!("SLO {slo}: not met at any measured rate"),
        };
        if let Some(rate) = bracket.lowest_violated_rps {
            text += &format!(", violated at {rate} requests/s");
        }
        if let Some(rate) = bracket.generator_limit_rps {
            text += &format!(
                ". The generator was late at {rate} requests/s, so the service may be faster than measured"
            );
        }
        Some(text)
    }
}
