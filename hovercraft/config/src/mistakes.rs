//! Collects all errors of a file, although parsing and validation stop at the first.
//!
//! The invalid field is blanked out in a copy, so that all other positions stay the same, and the copy is read again.
//! This repeats until the only remaining errors are those that the blanks caused.

use std::path::Path;

use ron::error::SpannedError;

use crate::Cluster;
use crate::error::{ConfigError, Problem};
use crate::position::{self, Position, Positions, parent};

/// The maximum number of errors reported at once.
const MISTAKES_MAX: usize = 32;

/// The maximum number of passes. It exceeds `MISTAKES_MAX` because blanks cause errors of their own.
const ROUNDS_MAX: usize = 4 * MISTAKES_MAX;

/// The similarity, from 0 to 1, at which an unknown name counts as a typo of a field.
const ALIKE: f64 = 0.8;

/// A placeholder for a missing multicast address.
const ANY_ADDRESS: &str = "multicast: \"239.255.255.255:65535\"";

/// Converts a RON parse error to an error that names the field.
pub(crate) fn unreadable(
    path: &Path,
    text: &str,
    positions: &Positions,
    error: SpannedError,
) -> ConfigError {
    let found = Position { line: error.span.start.line, column: error.span.start.col };
    let position = position::after_blanks(text, found);
    let place = positions.path_at(position);
    let within = |name: &str| {
        let parent = match error.code {
            // ron reports a missing field at the end of the last field, or at the closing bracket.
            ron::Error::MissingStructField { .. } => positions.around(position),
            _ => place,
        };
        if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") }
    };
    let (field, problem) = match &error.code {
        ron::Error::NoSuchStructField { expected, found, .. } => {
            (within(found), Problem::UnknownField { known: expected })
        }
        ron::Error::DuplicateStructField { field, .. } => (within(field), Problem::Twice),
        ron::Error::MissingStructField { field, .. } => {
            (within(field), Problem::Missing { remedy: "add it" })
        }
        _ => (place.to_owned(), Problem::Syntax(error.code)),
    };
    // A missing field is reported at the position of its parent.
    let missing = matches!(problem, Problem::Missing { .. });
    let position = if missing { positions.find(&field) } else { position };
    ConfigError {
        file: path.to_owned(),
        position: Some(position),
        field,
        problem: Box::new(problem),
        more: Vec::new(),
    }
}

/// Returns `first` with all further errors attached. `read` is the function that produced `first`.
pub(crate) fn all(
    text: &str,
    first: ConfigError,
    read: impl Fn(&str) -> Result<Cluster, ConfigError>,
) -> ConfigError {
    let original = Positions::of(text);
    // The text after a missing bracket cannot be interpreted.
    if !original.is_whole() {
        return first;
    }
    let mut copy = Copy { text: text.to_owned(), blanks: Vec::new(), typos: Vec::new(), original };
    let mut found = Vec::new();
    let mut next = Some(first);
    for _ in 0..ROUNDS_MAX {
        let Some(error) = next else { break };
        let (is_new, is_blanked) = copy.blank(&error);
        if let Some(field) = is_new {
            found.push(ConfigError { field, ..error });
        }
        let go_on = is_blanked && found.len() < MISTAKES_MAX;
        next = if go_on { read(&copy.text).err() } else { None };
    }
    found.sort_by_key(|error| error.position);
    let mut first = found.remove(0);
    first.more = found;
    first
}

/// Whether `typo` is a misspelling of `field` in the same struct.
fn is_meant_by(field: &str, typo: &str) -> bool {
    let within = parent(field);
    within == parent(typo)
        && strsim::jaro_winkler(&field[within.len()..], &typo[within.len()..]) > ALIKE
}

struct Copy {
    text: String,
    /// The paths that were blanked out or inserted, as in the original text.
    blanks: Vec<String>,
    /// Unknown fields. Each may be a misspelling of a field that is reported missing.
    typos: Vec<String>,
    original: Positions,
}

impl Copy {
    /// Blanks out the field of the error. Returns the field's path in the original text, unless a blank caused the
    /// error. Also returns whether anything was blanked out.
    fn blank(&mut self, error: &ConfigError) -> (Option<String>, bool) {
        let positions = Positions::of(&self.text);
        // An error about conflicting fields begins with the first of them.
        let (field, others) = error.field.split_once(' ').unwrap_or((&error.field, ""));
        let mut there = field;
        while !positions.has(there) && !there.is_empty() {
            there = parent(there);
        }
        // Removing an element from a list shifts the indexes of later elements.
        let place = self.original.starting_at(positions.find(there), there);
        let name = format!("{place}{}", &field[there.len()..]);
        let is_missing = matches!(*error.problem, Problem::Missing { .. });
        let is_meant = is_missing && self.typos.iter().any(|typo| is_meant_by(&name, typo));
        let is_new = !is_meant && !self.blanks.iter().any(|blank| blank.starts_with(&name));
        if matches!(*error.problem, Problem::UnknownField { .. }) {
            self.typos.push(name.clone());
        }
        let is_blanked = if is_new && is_missing && name.ends_with(".multicast") {
            self.add_address(&positions, there);
            self.blanks.push(name.clone());
            true
        } else {
            self.blanks.push(place.to_owned());
            !there.is_empty() && self.clear(&positions, there)
        };
        let others = if others.is_empty() { String::new() } else { format!(" {others}") };
        (is_new.then(|| name + &others), is_blanked)
    }

    fn clear(&mut self, positions: &Positions, path: &str) -> bool {
        let Some(extent) = positions.extent(path) else { return false };
        let blank = |sign: char| if sign == '\n' { sign } else { ' ' };
        let blanks: String = self.text[extent.clone()].chars().map(blank).collect();
        self.text.replace_range(extent, &blanks);
        true
    }

    /// Appends the placeholder address to the group, so that its other fields keep their positions.
    fn add_address(&mut self, positions: &Positions, group: &str) {
        let Some(last) = positions.last_within(group) else { return };
        let comma = if self.text[..last].ends_with(',') { "" } else { ", " };
        self.text.insert_str(last, &format!("{comma}{ANY_ADDRESS}"));
    }
}
