//! Compares instruction counts with an earlier run. The counts hardly vary, so an increase indicates a code change.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;
use serde::de::IgnoredAny;
use stdio::println;

use crate::measurement::Row;
use crate::shape::Shape;

/// Rows as `--json` writes them. Times are not compared.
#[derive(Debug, Deserialize)]
struct File {
    rows: Vec<Earlier>,
}

#[derive(Debug, Deserialize)]
struct Earlier {
    #[serde(flatten)]
    shape: Shape,
    instructions_per_op: Option<f64>,
    leader_instructions_per_op: Option<f64>,
    /// The other fields. Serde cannot refuse unknown ones beside `flatten`.
    #[serde(flatten)]
    others: BTreeMap<String, IgnoredAny>,
}

/// The fields of a [`Row`] that are not compared.
const RESULTS: &str = "cpu_ns_per_op leader_ns_per_op service_instructions_per_op details leader_rx_per_op \
                       leader_tx_per_op messages stages";

fn read(file: &Path) -> Result<Vec<Earlier>> {
    let name = file.display();
    let text = fs::read_to_string(file).with_context(|| format!("reading {name}"))?;
    let earlier: File = serde_json::from_str(&text).with_context(|| format!("{name}"))?;
    ensure!(!earlier.rows.is_empty(), "{name} has no rows");
    for (number, row) in (1..).zip(&earlier.rows) {
        if let Some(field) =
            row.others.keys().find(|it| !RESULTS.split(' ').any(|known| known == *it))
        {
            bail!("{name}: row {number} has the unknown field {field:?}. --json writes all fields");
        }
    }
    Ok(earlier.rows)
}

/// What the rows of `file` measure.
pub(crate) fn shapes(file: &Path) -> Result<Vec<Shape>> {
    Ok(read(file)?.iter().map(|row| row.shape).collect())
}

/// Compares each row of `file` with the one of its shape in `rows`.
///
/// # Errors
///
/// A count more than `margin` percent above the earlier one; a row of the file that was not measured; no counts.
pub(crate) fn compare(file: &Path, margin: f64, rows: &[Row]) -> Result<()> {
    let (name, mut worse) = (file.display(), Vec::new());
    for earlier in &read(file)? {
        let Some(row) = rows.iter().find(|row| row.shape == earlier.shape) else {
            bail!("{name}: {earlier:?} was not measured in this run");
        };
        for (what, then, now) in [
            ("operation", earlier.instructions_per_op, row.instructions_per_op),
            ("leader", earlier.leader_instructions_per_op, row.leader_instructions_per_op),
        ] {
            let (Some(then), Some(now)) = (then, now) else {
                bail!("instruction counts are missing in this run or in {name}");
            };
            let change = (now / then - 1.0) * 100.0;
            let shape = row.shape.arguments().join(" ");
            let line = format!("{shape}, {what}: {then:.0} before, {now:.0} now ({change:+.1} %)");
            println!("{line}");
            if change > margin {
                worse.push(line);
            }
        }
    }
    ensure!(worse.is_empty(), "more than {margin} % above {name}: {}", worse.join("; "));
    Ok(())
}
