//! Reads the facts that released programs send only as text (D1).

use crate::advice::SNAPSHOT_FAULT;
use crate::readiness::Fault;

/// The failed checks in a `/readyz` or `/livez` response of release 0.3.0 or earlier.
pub fn faults(response: &str) -> Vec<Fault> {
    let lines = response.lines().filter_map(|line| line.strip_prefix("[-]"));
    let failed = lines.filter_map(|line| line.split_once(" failed: "));
    failed.map(|(check, trouble)| described(check, trouble)).collect()
}

/// A fault of which only the name of the check and the description are understood.
pub fn described(check: &str, trouble: &str) -> Fault {
    // Nodes of version 0.1.0 append this advice, which can lose their state.
    let trouble = trouble.strip_suffix(": restart this node").unwrap_or(trouble);
    let entry = trouble.rsplit_once("executing entry ").and_then(|(_, index)| index.parse().ok());
    Fault::Described { check: check.to_owned(), trouble: trouble.to_owned(), entry }
}

/// Whether the text of a response with status 503 comes from a node that is starting.
pub fn is_starting(response: &str) -> bool {
    response.starts_with("starting for")
}

/// Whether an observer's report is about its snapshots. It uses the same field to say why it is stale.
pub(crate) fn is_snapshot_fault(report: &str) -> bool {
    report.starts_with(SNAPSHOT_FAULT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::Check;
    use crate::readiness::Work;

    #[test]
    fn the_text_of_released_nodes_is_understood() {
        let response = "[+]network-thread ok\n\
            [-]application-thread failed: stalled for 2.0 s: executing entry 71\n\
            [-]service failed: a panic of the service ended it: restart this node\n\
            [-]later failed: a new problem\n\
            readyz check failed";
        let [stuck, panicked, later] = &faults(response)[..] else { panic!() };
        assert_eq!((stuck.check(), stuck.entry()), (Check::ApplicationThread, Some(71)));
        assert_eq!(panicked.to_string(), "a panic of the service ended it");
        assert_eq!((later.check(), later.name()), (Check::Unknown, "later"));
    }

    /// Released tools and proxies parse the text as this module does.
    #[test]
    fn released_tools_understand_the_text_of_this_release() {
        let work = Some(Work::Entry(7));
        let starting = Fault::Starting { elapsed_ms: 1, replay_end: Some(9), entry: Some(7) };
        assert!(is_starting(&starting.to_string()));
        for fault in [
            Fault::ApplicationThreadStuck { stalled_ms: 1, work },
            Fault::InlineThreadStuck { stalled_ms: 1, work },
            starting,
        ] {
            assert_eq!(described(fault.name(), &fault.to_string()).entry(), Some(7), "{fault}");
        }
    }
}
