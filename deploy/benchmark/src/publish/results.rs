//! Looks up the figures in docs/results.json. A missing one is an error (P1).

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

/// The requests in flight of the closed loops with one client.
pub(super) const IN_FLIGHT: [u32; 4] = [1, 16, 64, 256];

/// The lab's name for Redis with two replicas.
pub(super) const REDIS: &str = "redis, WAIT 1";

pub(super) struct Results(Value);

#[derive(Clone, Copy)]
pub(super) struct Row<'a>(&'a Value);

impl Results {
    pub(super) fn parse(text: &str) -> Result<Self> {
        Ok(Self(serde_json::from_str(text)?))
    }

    /// A string or a number, by its JSON pointer without the first slash.
    pub(super) fn text(&self, path: &str) -> Result<String> {
        let value = self.0.pointer(&format!("/{path}")).with_context(|| format!("no {path}"))?;
        Ok(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    }

    /// The rows of a measurement that have all fields of the object `key`.
    pub(super) fn rows(&self, measurement: &str, key: &Value) -> Vec<Row<'_>> {
        let rows = self.0["measurements"][measurement]["rows"].as_array().into_iter().flatten();
        let fields = || key.as_object().into_iter().flatten();
        rows.filter(|row| fields().all(|(name, value)| row[name] == *value)).map(Row).collect()
    }

    pub(super) fn row(&self, measurement: &str, key: &Value) -> Result<Row<'_>> {
        let row = self.rows(measurement, key).pop();
        row.with_context(|| format!("the measurement {measurement} has no row {key}"))
    }

    /// The row of a closed loop.
    pub(super) fn load(&self, measurement: &str, mode: &str, open: u32) -> Result<Row<'_>> {
        self.row(measurement, &json!({"mode": mode, "open": open}))
    }
}

impl Row<'_> {
    /// A number, by its JSON pointer without the first slash.
    pub(super) fn number(self, path: &str) -> Result<f64> {
        let number = self.0.pointer(&format!("/{path}")).and_then(Value::as_f64);
        number.with_context(|| format!("no number {path} in the row {}", self.0))
    }
}
