//! The result of a backup's trial restore. It follows the snapshot in the response to `POST /snapshot?trial`.
//!
//! The node sends a space each second while the trial runs, and then one line: `passed`, `failed REASON` or
//! `skipped REASON`. Earlier releases ignore `trial`, and send no trailer.

use crate::service::trial::NotPassed;

/// Whether a backup restores.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct TrialResult {
    /// `None` if no trial was completed.
    pub restores: Option<bool>,
    /// Why the trial failed or was not completed.
    pub reason: Option<String>,
}

impl TrialResult {
    #[must_use]
    pub fn unchecked(reason: &str) -> Self {
        Self { restores: None, reason: Some(reason.to_owned()) }
    }

    pub(super) fn parse(trailer: &str) -> Self {
        let line = trailer.trim_start().strip_suffix('\n').unwrap_or_default();
        match line.split_once(' ') {
            None if line == "passed" => Self { restores: Some(true), reason: None },
            Some(("failed", why)) => Self { restores: Some(false), reason: Some(why.to_owned()) },
            Some(("skipped", why)) => Self::unchecked(why),
            _ if trailer.is_empty() => Self::unchecked("the node's release has no trial restores"),
            _ => Self::unchecked("the connection ended or timed out during the trial"),
        }
    }

    pub(super) fn of(result: &Result<(), NotPassed>) -> Self {
        Self::parse(&line(result))
    }

    /// The line that `snapshot save` prints.
    #[must_use]
    pub fn text(&self) -> String {
        let reason = self.reason.as_deref().unwrap_or_default();
        match self.restores {
            Some(true) => "restores       yes, in a trial on the node\n".to_owned(),
            Some(false) => format!("restores       NO: {reason}\n"),
            None => format!("restores       not checked: {reason}\n"),
        }
    }
}

pub(crate) fn line(result: &Result<(), NotPassed>) -> String {
    match result {
        Ok(()) => "passed\n".to_owned(),
        Err(NotPassed::Failed(why)) => format!("failed {why}\n"),
        Err(NotPassed::Skipped(why)) => format!("skipped {why}\n"),
        Err(NotPassed::Interrupted(why)) => format!("skipped {why}\n"),
        Err(other) => format!("skipped {other:?}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_line_is_a_result() {
        for (trailer, text) in [
            ("  passed\n", "yes"),
            (" failed at byte 2\n", "NO: at byte 2"),
            (" skipped no memory\n", "not checked: no memory"),
            (" passed", "not checked: the connection"),
            (" ", "not checked: the connection"),
            ("", "not checked: the node's release"),
        ] {
            assert!(TrialResult::parse(trailer).text().contains(text), "{trailer:?}");
        }
    }
}
