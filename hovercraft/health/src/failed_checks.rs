//! The body of the responses to `GET /readyz?json` and `GET /livez?json`.

use serde::{Deserialize, Serialize};

use crate::compat;
use crate::readiness::Fault;

/// A member's response to `GET /readyz?json` and `GET /livez?json`.
#[derive(Debug, Deserialize, Serialize)]
pub struct FailedChecks {
    failed: Vec<FailedCheck>,
}

#[derive(Debug, Deserialize, Serialize)]
struct FailedCheck {
    check: String,
    trouble: String,
    /// A [`Fault`], which may be one of a later release.
    fault: serde_json::Value,
}

impl FailedChecks {
    pub fn new<'a>(faults: impl Iterator<Item = &'a Fault>) -> Self {
        let failed = faults.map(|fault| FailedCheck {
            check: fault.name().to_owned(),
            trouble: fault.to_string(),
            fault: serde_json::to_value(fault).unwrap_or_default(),
        });
        Self { failed: failed.collect() }
    }
}

/// The failed checks in a response. Earlier releases ignore `?json`, and send text. Any other body has none.
pub fn parse(body: &str) -> Vec<Fault> {
    let Ok(FailedChecks { failed }) = serde_json::from_str(body) else {
        return compat::faults(body);
    };
    let typed = |FailedCheck { check, trouble, fault }| {
        serde_json::from_value(fault).unwrap_or_else(|_| compat::described(&check, &trouble))
    };
    failed.into_iter().map(typed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readiness::Work;

    #[test]
    fn failed_checks_of_earlier_and_later_releases_are_understood() {
        let own = r#"{"failed":[{"check":"leader","trouble":"","fault":"no-leader"},
            {"check":"","trouble":"","fault":{"inline-thread-stuck":{"stalled_ms":9,"work":{"entry":7}}}}]}"#;
        let stuck = Fault::InlineThreadStuck { stalled_ms: 9, work: Some(Work::Entry(7)) };
        assert_eq!(parse(own), [Fault::NoLeader, stuck]);
        let described = [compat::described("room", "it is full")];
        assert_eq!(parse("[-]room failed: it is full\nreadyz check failed"), described);
        let later = r#"{"failed":[{"check":"room","trouble":"it is full","fault":{"new":{}}}]}"#;
        assert_eq!(parse(later), described);
    }
}
