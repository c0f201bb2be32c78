//! The rows of `bench --failures`, as a Markdown table and as JSON.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde::Serialize;

use super::Case;
use crate::bench::System;
use crate::bench::row::{markdown, median};

/// The bound that a figure should meet.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Aim {
    AtMost(f64),
    AtLeast(f64),
}

/// The result for one system.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Cell {
    Measured { value: f64, details: String },
    Failed { error: String },
}

/// One figure.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Row {
    /// Identifies the row within its case, for programs.
    id: &'static str,
    figure: &'static str,
    unit: &'static str,
    aim: Option<Aim>,
    #[serde(flatten)]
    measured: Cell,
    /// The same figure for other systems, by name.
    beside: BTreeMap<&'static str, Cell>,
}

/// A row before it is measured: its id, description, unit and aim.
pub(super) type Figure = (&'static str, &'static str, &'static str, Option<Aim>);

impl Cell {
    pub(super) fn new(value: f64, details: impl Into<String>) -> Self {
        Self::Measured { value, details: details.into() }
    }

    pub(super) fn plain(value: f64) -> Self {
        Self::new(value, "")
    }

    pub(super) fn failed(error: &anyhow::Error) -> Self {
        Self::Failed { error: format!("{error:#}") }
    }

    pub(super) fn of(result: anyhow::Result<Self>) -> Self {
        result.unwrap_or_else(|error| Self::failed(&error))
    }

    /// The median of some rounds, with all of them in the details.
    pub(super) fn median(rounds: &[f64]) -> Self {
        let all: Vec<String> = rounds.iter().copied().map(number).collect();
        Self::new(median(rounds.iter().copied()), format!("median of {}", all.join(", ")))
    }

    /// The ratio of two cells. It fails if either did.
    pub(super) fn over(&self, other: &Self) -> Self {
        match (self, other) {
            (Self::Measured { value, .. }, Self::Measured { value: base, .. }) => {
                Self::plain(value / base)
            }
            (failed @ Self::Failed { .. }, _) | (_, failed) => failed.clone(),
        }
    }

    fn text(&self, unit: &str) -> String {
        match self {
            Self::Measured { value, .. } => with_unit(&number(*value), unit),
            Self::Failed { .. } => "failed".to_owned(),
        }
    }
}

impl Row {
    pub(super) fn new((id, figure, unit, aim): Figure, measured: Cell) -> Self {
        Self { id, figure, unit, aim, measured, beside: BTreeMap::new() }
    }

    /// The rows of figures that are measured together. An error fails all of them.
    pub(super) fn all<const N: usize>(
        figures: [Figure; N],
        cells: anyhow::Result<[Cell; N]>,
    ) -> Vec<Self> {
        let cells = cells.unwrap_or_else(|error| std::array::from_fn(|_| Cell::failed(&error)));
        figures.into_iter().zip(cells).map(|(figure, cell)| Self::new(figure, cell)).collect()
    }

    pub(super) fn beside(mut self, others: &[(System, Cell)]) -> Self {
        self.beside.extend(others.iter().map(|(system, cell)| (system.word(), cell.clone())));
        self
    }

    /// The systems that failed, each with its reason.
    pub(super) fn errors(&self) -> impl Iterator<Item = (&str, &str)> {
        let others = self.beside.iter().map(|(&system, cell)| (system, cell));
        [("hovercraft", &self.measured)].into_iter().chain(others).filter_map(|(system, cell)| {
            match cell {
                Cell::Failed { error } => Some((system, error.as_str())),
                Cell::Measured { .. } => None,
            }
        })
    }

    /// Whether the aim is met. A failed figure misses it.
    fn is_met(&self) -> Option<bool> {
        self.aim.map(|aim| match (aim, &self.measured) {
            (Aim::AtMost(bound), Cell::Measured { value, .. }) => *value <= bound,
            (Aim::AtLeast(bound), Cell::Measured { value, .. }) => *value >= bound,
            (_, Cell::Failed { .. }) => false,
        })
    }

    fn cells(&self, case: Case, beside: &[System]) -> Vec<String> {
        let aim = self.aim.map_or_else(String::new, |aim| match aim {
            Aim::AtMost(bound) => with_unit(&format!("<= {bound}"), self.unit),
            Aim::AtLeast(bound) => with_unit(&format!(">= {bound}"), self.unit),
        });
        let met = self.is_met().map_or("", |is_met| if is_met { "yes" } else { "no" });
        let mut cells = vec![
            case.name(),
            self.figure.to_owned(),
            self.measured.text(self.unit),
            aim,
            met.to_owned(),
        ];
        let other =
            |system: &System| self.beside.get(system.word()).map(|cell| cell.text(self.unit));
        cells.extend(beside.iter().map(|system| other(system).unwrap_or_default()));
        cells.push(match &self.measured {
            Cell::Measured { details, .. } => details.clone(),
            Cell::Failed { .. } => "see below".to_owned(),
        });
        cells
    }
}

/// A number with about three significant digits.
pub(super) fn number(value: f64) -> String {
    let decimals = match value {
        _ if value >= 100.0 || value.fract() == 0.0 => 0,
        10.0.. => 1,
        _ => 2,
    };
    format!("{value:.decimals$}")
}

fn with_unit(number: &str, unit: &str) -> String {
    format!("{number} {unit}").trim_end().to_owned()
}

/// The table, followed by the reason for each failure.
pub(super) fn text(cases: &[(Case, Vec<Row>)], beside: &[System], scale: f64) -> String {
    let headings = ["case", "figure", "measured", "aim", "met"].into_iter();
    let headings = headings.chain(beside.iter().map(|system| system.title())).chain(["details"]);
    let mut lines = vec![headings.map(str::to_owned).collect()];
    let mut notes = Vec::new();
    for (case, rows) in cases {
        lines.extend(rows.iter().map(|row| row.cells(*case, beside)));
        for (system, error) in rows.iter().flat_map(Row::errors) {
            let note = format!("{} failed for {system}: {}", case.name(), error.trim_end());
            if !notes.contains(&note) {
                notes.push(note);
            }
        }
    }
    if (scale - 1.0).abs() > f64::EPSILON {
        notes.push(format!("Durations and sizes were scaled by {scale}. The descriptions and aims are those of scale 1."));
    }
    let mut text = markdown(&lines, |column| (2..5 + beside.len()).contains(&column));
    for note in notes {
        let _ = writeln!(text, "\n{note}");
    }
    text
}

/// An array with one object per row.
pub(super) fn json(cases: &[(Case, Vec<Row>)], scale: f64) -> serde_json::Result<String> {
    #[derive(Serialize)]
    struct Entry<'a> {
        case: Case,
        #[serde(flatten)]
        row: &'a Row,
        met: Option<bool>,
        scale: f64,
    }
    let entries = cases.iter().flat_map(|&(case, ref rows)| {
        rows.iter().map(move |row| Entry { case, row, met: row.is_met(), scale })
    });
    Ok(serde_json::to_string_pretty(&entries.collect::<Vec<_>>())? + "\n")
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    const GAP: Figure = ("gap", "longest gap", "ms", Some(Aim::AtMost(5.0)));
    const RATIO: Figure = ("ratio", "ratio", "", Some(Aim::AtLeast(1.0)));

    fn cells(text: &str, line: usize) -> String {
        text.lines().nth(line).unwrap().split('|').map(str::trim).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn a_row_shows_its_aim_and_the_other_systems() {
        let gap = Row::new(GAP, Cell::median(&[4.5, 170.2, 3.0]))
            .beside(&[(System::Etcd, Cell::plain(1200.0))]);
        let cases = [(Case::Kill, vec![gap, Row::new(RATIO, Cell::plain(0.5))])];
        let text = text(&cases, &[System::Redis, System::Etcd], 1.0);
        assert_eq!(
            cells(&text, 2),
            "|kill|longest gap|4.50 ms|<= 5 ms|yes||1200 ms|median of 4.50, 170, 3|"
        );
        assert_eq!(cells(&text, 3), "|kill|ratio|0.50|>= 1|no||||");
        assert_eq!(text.lines().count(), 4);
    }

    #[test]
    fn a_failed_case_keeps_its_rows_and_has_no_values() {
        let cases = [(Case::Loss, Row::all([GAP, RATIO], Err(anyhow!("no nft"))))];
        let text = text(&cases, &[], 1.0);
        assert_eq!(cells(&text, 3), "|loss|ratio|failed|>= 1|no|see below|");
        assert_eq!(text.matches("loss failed for hovercraft: no nft").count(), 1);
        let rows: serde_json::Value = serde_json::from_str(&json(&cases, 1.0).unwrap()).unwrap();
        assert_eq!((&rows[0]["error"], rows[0].get("value")), (&"no nft".into(), None));
    }

    #[test]
    fn a_ratio_fails_with_either_operand() {
        let (good, bad) = (Cell::plain(2.0), Cell::failed(&anyhow!("down")));
        assert_eq!(
            [good.over(&good), good.over(&bad), bad.over(&good)].map(|cell| cell.text("")),
            ["1", "failed", "failed"]
        );
    }
}
