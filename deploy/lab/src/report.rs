//! The result of a run, as a table and as JSON.

use history_checker::{Truth, Verdict};
use lancet_rs::table::aligned;
use serde::Serialize;

use crate::faults::Way;
pub use crate::load::Phase;
use crate::load::{self, Tick};

/// The result of a run. The field names are released JSON keys.
#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    /// The wire: `af_packet`, `vhost`, `pci` or `inproc` (DPDK), `xdp`, `udp` (kernel UDP in namespaces) or `loopback`.
    pub wire: &'static str,
    /// The phases in chronological order.
    pub phases: Vec<Phase>,
    /// The longest gap between acknowledged writes, up to a kill of all nodes. `None` if no other fault was injected.
    pub failover_ms: Option<f64>,
    /// The longest time from a node's restart until it was a voter and had applied all entries that were committed at
    /// the restart. `None` if no node was restarted, or one did not catch up.
    pub catchup_ms: Option<f64>,
    /// The reason why `catchup_ms` is `None`.
    pub catchup_none_because: Option<String>,
    /// Requests scheduled.
    pub operations: u64,
    /// Operations whose outcome or position in the log could not be determined.
    pub undecided: u64,
    /// Acknowledged writes that no node has executed.
    pub acknowledged_lost: u64,
    /// Writes executed a second time.
    pub executed_twice: u64,
    /// Whether the history is linearizable: true, false or `"undecided"`.
    pub linearizable: Truth,
    /// The steps that were taken.
    pub steps: Vec<Taken>,
    /// The switch's counters for each direction of a link on which it dropped or delayed packets.
    pub ways: Vec<Way>,
}

/// A step that was taken.
#[derive(Clone, Debug, Serialize)]
pub struct Taken {
    /// Seconds since the start of the load.
    pub at: f64,
    /// A description of the step.
    pub what: String,
}

/// The usual value of `catchup_none_because`.
const NO_RESTART: &str = "no node was started again";

const HEADINGS: [&str; 8] =
    ["phase", "offered/s", "achieved/s", "p50", "p99", "p99.9", "NACKs", "retries"];

impl Outcome {
    /// Combines the load's report and the verdict. `disturbed` is whether any fault was injected.
    #[must_use]
    pub fn new(wire: &'static str, load: load::Report, verdict: &Verdict, disturbed: bool) -> Self {
        Self {
            wire,
            phases: load.phases,
            failover_ms: load.longest_write_gap_ms.filter(|_| disturbed),
            catchup_ms: None,
            catchup_none_because: Some(NO_RESTART.to_owned()),
            steps: Vec::new(),
            ways: Vec::new(),
            operations: load.operations,
            undecided: verdict.undecided,
            acknowledged_lost: verdict.acknowledged_lost,
            executed_twice: verdict.executed_twice,
            linearizable: verdict.linearizable,
        }
    }

    /// Whether all checks passed.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.linearizable != Truth::False && self.acknowledged_lost == 0 && self.executed_twice == 0
    }

    /// Formats a table with one row per phase.
    #[must_use]
    pub fn table(&self) -> String {
        aligned(&HEADINGS, &self.phases.iter().map(|it| it.cells().into()).collect::<Vec<_>>())
    }

    /// Formats the fail-over time and the catch-up time.
    #[must_use]
    pub fn sentences(&self) -> String {
        let failover = self.failover_ms.map_or_else(String::new, |ms| {
            format!("fail-over: {ms:.0} ms, the longest gap between acknowledged writes\n")
        });
        let catchup = match (self.catchup_ms, &self.catchup_none_because) {
            (Some(ms), _) => {
                format!(
                    "catch-up: {ms:.0} ms, the longest time from the restart of a killed node\n"
                )
            }
            (None, Some(why)) if why != NO_RESTART => format!("catch-up: none, {why}\n"),
            _ => String::new(),
        };
        format!("{failover}{catchup}")
    }
}

impl Phase {
    fn cells(&self) -> [String; 8] {
        [
            self.name.clone(),
            format!("{:.0}", self.offered_rps),
            format!("{:.0}", self.achieved_rps),
            time(self.p50_us),
            time(self.p99_us),
            time(self.p999_us),
            self.nacks.to_string(),
            self.retries.to_string(),
        ]
    }
}

/// Formats the live progress line.
#[must_use]
pub fn live(tick: &Tick, total: f64) -> String {
    format!(
        "{:5.1} of {total:.0} s  {:<13}  {:>6.0}/s sent  {:>6.0}/s answered  p50 {:>8}  p99 {:>8}  {} in flight  {} NACKs  {} retries",
        tick.seconds,
        tick.phase,
        tick.sent_rps,
        tick.answered_rps,
        time(Some(tick.p50_us).filter(|us| !us.is_nan())),
        time(Some(tick.p99_us).filter(|us| !us.is_nan())),
        tick.open,
        tick.nacks,
        tick.retries
    )
}

/// Formats microseconds in a suitable unit.
fn time(us: Option<f64>) -> String {
    match us {
        None => "-".to_owned(),
        Some(us) if us < 1e3 => format!("{us:.0} us"),
        Some(us) if us < 1e6 => format!("{:.2} ms", us / 1e3),
        Some(us) => format!("{:.2} s", us / 1e6),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome() -> Outcome {
        let phase = Phase {
            name: "leader killed".to_owned(),
            offered_rps: 2_000.4,
            achieved_rps: 1_999.6,
            p50_us: Some(93.6),
            p99_us: Some(250_100.0),
            p999_us: None,
            nacks: 3,
            retries: 12,
        };
        Outcome {
            wire: "udp",
            phases: vec![phase],
            failover_ms: Some(231.5),
            operations: 40_000,
            undecided: 0,
            acknowledged_lost: 0,
            executed_twice: 0,
            linearizable: Truth::True,
            catchup_ms: None,
            catchup_none_because: Some("x".to_owned()),
            steps: vec![Taken { at: 0.5, what: "killed node 1".to_owned() }],
            ways: Vec::new(),
        }
    }

    #[test]
    fn the_json_has_the_fields_that_programs_read() {
        let json = serde_json::to_string(&outcome()).unwrap();
        assert_eq!(
            json,
            r#"{"wire":"udp","phases":[{"name":"leader killed","offered_rps":2000.4,"achieved_rps":1999.6,"p50_us":93.6,"p99_us":250100.0,"p999_us":null,"nacks":3,"retries":12}],"failover_ms":231.5,"catchup_ms":null,"catchup_none_because":"x","operations":40000,"undecided":0,"acknowledged_lost":0,"executed_twice":0,"linearizable":true,"steps":[{"at":0.5,"what":"killed node 1"}],"ways":[]}"#
        );
    }

    #[test]
    fn the_table_is_aligned() {
        assert_eq!(
            outcome().table(),
            "phase          offered/s  achieved/s    p50        p99  p99.9  NACKs  retries\n\
             leader killed       2000        2000  94 us  250.10 ms      -      3       12\n"
        );
    }

    #[test]
    fn nothing_lost_nothing_twice_and_no_contradiction_holds() {
        assert!(outcome().holds());
        assert!(Outcome { linearizable: Truth::Undecided, ..outcome() }.holds());
        assert!(!Outcome { linearizable: Truth::False, ..outcome() }.holds());
        assert!(!Outcome { acknowledged_lost: 1, ..outcome() }.holds());
        assert!(!Outcome { executed_twice: 1, ..outcome() }.holds());
    }
}
