//! The responses to `GET /livez` and `GET /readyz`.

use hovercraft_health::check;
use hovercraft_health::failed_checks::FailedChecks;
use hovercraft_health::readiness::Fault;

use super::{Answer, Request, Status, json};

/// The result of one check.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Check {
    pub(crate) name: &'static str,
    /// The problem, if the check failed.
    pub(crate) trouble: Option<String>,
}

impl Check {
    pub fn new(name: &'static str, is_good: bool, trouble: impl FnOnce() -> String) -> Self {
        Self { name, trouble: (!is_good).then(trouble) }
    }
}

/// Formats check results like the health endpoints of Kubernetes. Without `verbose`, only failed checks are listed.
fn report(name: &str, checks: &[Check], verbose: bool) -> (bool, String) {
    let good = checks.iter().all(|check| check.trouble.is_none());
    if good && !verbose {
        return (true, "ok".to_owned());
    }
    let mut lines = Vec::new();
    for Check { name, trouble } in checks {
        match trouble {
            Some(trouble) => lines.push(format!("[-]{name} failed: {trouble}")),
            None if verbose => lines.push(format!("[+]{name} ok")),
            None => {}
        }
    }
    lines.push(format!("{name} check {}", if good { "passed" } else { "failed" }));
    (good, lines.join("\n"))
}

/// Status 200 if every check passes. `?verbose` lists all checks.
pub fn health(name: &str, checks: &[Check], request: &Request<'_>) -> Answer {
    let (good, text) = report(name, checks, request.has("verbose"));
    Answer::text(if good { Status::Ok } else { Status::ServiceUnavailable }, &text)
}

/// Like [`health`], for the checks of a member. With `?json`, the response lists the failed ones as typed facts.
pub(crate) fn member_health(
    name: &str,
    results: impl IntoIterator<Item = (check::Check, Option<Fault>)>,
    request: &Request<'_>,
) -> Answer {
    let results = Vec::from_iter(results);
    let in_words = results.iter().map(|(check, fault)| Check {
        name: check.name(),
        trouble: fault.as_ref().map(Fault::to_string),
    });
    let answer = health(name, &Vec::from_iter(in_words), request);
    if !request.has("json") {
        return answer;
    }
    let faults = results.iter().filter_map(|(_, fault)| fault.as_ref());
    Answer { status: answer.status, ..json(&FailedChecks::new(faults)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_lists_or_one_word() {
        let good = Check { name: "good", trouble: None };
        let bad = Check { name: "bad", trouble: Some("it is".to_owned()) };
        let both = [good.clone(), bad];
        let said = |checks: &[Check], verbose| report("x", checks, verbose);
        assert_eq!(said(core::slice::from_ref(&good), false), (true, "ok".to_owned()));
        assert_eq!(said(&[good], true), (true, "[+]good ok\nx check passed".to_owned()));
        assert_eq!(said(&both, false), (false, "[-]bad failed: it is\nx check failed".to_owned()));
        let long = "[+]good ok\n[-]bad failed: it is\nx check failed";
        assert_eq!(said(&both, true), (false, long.to_owned()));
    }
}
