//! Scenarios: files that list timed faults for a cluster under load.
//!
//! `hovercraft-lab run FILE` plays a scenario, removes all faults, and checks the history as after any run.
//!
//! ```text
//! // A RON file (Rusty Object Notation). Only `steps` is required.
//! (
//!     about: "The leader cannot reach one follower, which reaches it",
//!     nodes: 3,            // --nodes overrides this
//!     rate: 500,           // requests per second, --rate overrides this
//!     seconds: 8,          // duration of the load, --seconds overrides this
//!     phases: [(name: "calm", until: "1s")],  // rows of the report, by default before, during and after the steps
//!     steps: [             // in chronological order
//!         (at: "2s", do: partition(links: ["leader>follower"])),
//!         (at: "4s", do: heal()),
//!         (at: "5s", do: kill(node: "leader")),
//!         (at: "6500ms", do: restart()),
//!     ],
//! )
//! ```
//!
//! | step | effect |
//! |---|---|
//! | `kill(node: N)` | sends SIGKILL |
//! | `power_cut(node: N)` | kills nodes and discards their unsynced writes (default: all nodes) |
//! | `restart(node: N)` | restarts nodes, which keep only the data on their disks (default: all dead nodes) |
//! | `pause(node: N)`, `resume(node: N)` | sends SIGSTOP or SIGCONT (`resume()`: to all paused nodes) |
//! | `transfer()` | transfers leadership |
//! | `partition(links: […], multicast: true)` | drops all packets on these links, or only multicast packets |
//! | `loss(per_mille: P, links: […])` | drops P packets per thousand |
//! | `delay(ms: M, jitter_ms: J, links: […])` | delays packets by M ms plus a random time of up to J ms |
//! | `heal(links: […])` | removes partitions, loss and delay |
//!
//! A node N is `"1"`, `"leader"`, `"follower"` (the first running node that is not the leader), `"paused"`, `"dead"`,
//! `"all"` or `"switch"`. It is resolved when the step runs.
//!
//! A link is `"A-B"` (both directions), `"A>B"` (one direction) or `"A"` (all links of A). A and B are nodes or sets of
//! nodes: `"1,2-3"`, `followers`, `nodes`, `clients`, `all`. A step without `links` applies to all links.
//!
//! Steps on links need the software switch, so they imply `--faults`. That needs root and `--wire udp`, `xdp`,
//! `af_packet` or `vhost`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hovercraft_config::{Span, text};
use serde::Deserialize;

use crate::action::Action;

/// Timed faults for a cluster under load.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// A one-line description.
    #[serde(default)]
    pub about: String,
    /// The number of nodes.
    #[serde(default)]
    pub nodes: Option<u8>,
    /// Requests per second.
    #[serde(default)]
    pub rate: Option<u32>,
    /// The duration of the load.
    #[serde(default)]
    pub seconds: Option<u32>,
    /// The phases of the report in chronological order. The remaining time is the phase `after`.
    #[serde(default)]
    pub phases: Vec<Part>,
    /// The steps in chronological order.
    pub steps: Vec<Step>,
}

/// A phase of the report.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct Part {
    /// The phase's name.
    pub name: String,
    /// Its end, measured from the start of the load.
    #[serde(deserialize_with = "time")]
    pub until: Duration,
}

/// An action at a given time.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// The time since the start of the load.
    #[serde(deserialize_with = "time")]
    pub at: Duration,
    /// The fault, or its repair.
    #[serde(rename = "do")]
    pub action: Action,
}

impl Scenario {
    /// Reads a scenario file.
    ///
    /// # Errors
    ///
    /// If the file cannot be read or is invalid. The error gives the position and the reason.
    pub fn load(file: &Path) -> anyhow::Result<Self> {
        let text = text::read(file);
        let text = text.with_context(|| format!("cannot read the scenario {}", file.display()))?;
        Self::parse(&text).with_context(|| format!("the scenario {}", file.display()))
    }

    /// Parses a scenario.
    ///
    /// # Errors
    ///
    /// If the text is invalid. The error gives the position and the reason.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let scenario: Self = ron::Options::default()
            .with_default_extension(ron::extensions::Extensions::IMPLICIT_SOME)
            .from_str(&text::straight(text))?;
        let in_order = scenario.steps.is_sorted_by_key(|step| step.at);
        ensure!(in_order, "steps must be in order of time");
        let in_order = scenario.phases.is_sorted_by(|one, next| one.until < next.until);
        ensure!(in_order, "phases must be in order of time");
        Ok(scenario)
    }

    /// Checks that the load outlasts the last step and phase.
    ///
    /// # Errors
    ///
    /// If it does not.
    pub fn check_length(&self, length: Duration) -> anyhow::Result<()> {
        let last = self.steps.last().map_or(Duration::ZERO, |step| step.at);
        let last = self.phases.last().map_or(last, |phase| phase.until.max(last));
        ensure!(
            last < length,
            "the last step or phase ends at {last:?}, but the load lasts only {length:?}"
        );
        Ok(())
    }

    /// Whether any step injects packet faults.
    #[must_use]
    pub fn needs_faults(&self) -> bool {
        self.steps.iter().any(|step| {
            let Step { action, .. } = step;
            matches!(
                action,
                Action::Partition { .. }
                    | Action::Heal { .. }
                    | Action::Loss { .. }
                    | Action::Delay { .. }
            )
        })
    }

    /// The phases of the report. The default is before, during and after the steps.
    #[must_use]
    pub fn phases(&self, length: Duration) -> Vec<(String, Duration)> {
        if !self.phases.is_empty() {
            let mut from = Duration::ZERO;
            let end = Part { name: "after".to_owned(), until: length };
            let parts = self.phases.iter().chain([&end]);
            let part = |part: &Part| {
                let begin = core::mem::replace(&mut from, part.until);
                (part.name.clone(), part.until.saturating_sub(begin))
            };
            return parts.map(part).collect();
        }
        let at = |step: Option<&Step>| step.map_or(Duration::ZERO, |step| step.at);
        let (first, last) = (at(self.steps.first()), at(self.steps.last()));
        let phases = [
            ("before", first),
            ("faults", last.saturating_sub(first)),
            ("after", length.saturating_sub(last)),
        ];
        let phases = phases.into_iter().filter(|(_, length)| !length.is_zero());
        phases.map(|(name, length)| (name.to_owned(), length)).collect()
    }
}

/// Parses a duration such as `"2s"`, `"1.5s"` or `"300ms"`.
fn time<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let text = String::deserialize(deserializer)?;
    let wrong =
        |_| serde::de::Error::custom(format!("{text:?} is not a duration such as 2s or 300ms"));
    text.parse().map(|span: Span| span.0).map_err(wrong)
}

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;
    use crate::action::Target;

    fn parse(steps: &str) -> Result<Vec<Step>, String> {
        let scenario = Scenario::parse(&format!("(steps: [{steps}])"));
        scenario.map(|scenario| scenario.steps).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn steps_are_read() {
        let steps = parse(
            r#"(at: "300ms", do: partition(links: ["leader>follower", "1,2-clients"])),
            (at: "1.5s", do: partition(links: ["clients>2"], multicast: true)),
            (at: "2s", do: pause(node: "leader")), (at: "3s", do: resume()), (at: "4s", do: restart()),
            (at: "5s", do: loss(per_mille: 20)), (at: "6s", do: delay(ms: 5, jitter_ms: 2, links: ["1-2"])),
            (at: "7s", do: heal()), (at: "8s", do: kill(node: "3"))"#,
        )
        .unwrap();
        assert_eq!(steps[0].at, Duration::from_millis(300));
        let links = ["leader>follower", "1,2-clients"].map(|link| link.parse().unwrap()).to_vec();
        assert_eq!(steps[0].action, Action::Partition { links, multicast: false });
        assert_matches!(steps[1].action, Action::Partition { multicast: true, .. });
        assert_eq!(steps[3].action, Action::Resume { node: Target::Paused });
        assert_eq!(steps[4].action, Action::Restart { node: Target::Dead });
        assert_eq!(steps[5].action, Action::Loss { per_mille: 20, links: Vec::new() });
        assert_eq!(steps[8].action, Action::Kill { node: Target::Node(3) });
    }

    #[test]
    fn what_is_no_step_says_why() {
        assert!(parse(r#"(at: "2", do: heal())"#).unwrap_err().contains("is not a duration"));
        assert!(parse(r#"(at: "1s", do: kil(node: "1"))"#).unwrap_err().contains("kil"));
        assert!(parse(r#"(at: "1s", do: kill(node: "boss"))"#).unwrap_err().contains("leader"));
        assert!(parse(r#"(at: "1s", do: kill())"#).unwrap_err().contains("node"));
        assert!(parse(r#"(at: "1s", do: heal(link: ["1-2"]))"#).unwrap_err().contains("link"));
        let late = r#"(at: "2s", do: heal()), (at: "1s", do: heal())"#;
        assert!(parse(late).unwrap_err().contains("in order"));
    }

    #[test]
    fn phases_are_around_the_steps() {
        let steps = r#"(at: "2s", do: pause(node: "1")), (at: "5s", do: resume())"#;
        let scenario = Scenario::parse(&format!("(steps: [{steps}])")).unwrap();
        let seconds = Duration::from_secs;
        let wanted = [("before", 2), ("faults", 3), ("after", 4)];
        let wanted = wanted.map(|(name, length)| (name.to_owned(), seconds(length))).to_vec();
        assert_eq!(scenario.phases(seconds(9)), wanted);
        assert!(
            scenario.check_length(seconds(5)).is_err() && scenario.check_length(seconds(6)).is_ok()
        );
        assert!(!scenario.needs_faults());
    }

    #[test]
    fn phases_may_have_names_and_ends_of_their_own() {
        let text = |until| {
            let phases =
                format!(r#"(name: "calm", until: "1s"), (name: "storm", until: "{until}")"#);
            format!(r#"(phases: [{phases}], steps: [(at: "2s", do: transfer())])"#)
        };
        let scenario = Scenario::parse(&text("3s")).unwrap();
        let wanted = [("calm", 1), ("storm", 2), ("after", 4)];
        let wanted = wanted.map(|(name, length)| (name.to_owned(), Duration::from_secs(length)));
        assert_eq!(scenario.phases(Duration::from_secs(7)), wanted);
        assert!(scenario.check_length(Duration::from_secs(3)).is_err());
        assert!(Scenario::parse(&text("1s")).is_err(), "an empty one");
    }

    #[test]
    fn those_that_are_shipped_are_scenarios() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
        let mut seen = 0;
        for entry in std::fs::read_dir(directory).unwrap() {
            let scenario = Scenario::load(&entry.unwrap().path()).unwrap();
            assert!(!scenario.about.is_empty() && !scenario.steps.is_empty());
            let length = Duration::from_secs(scenario.seconds.unwrap().into());
            scenario.check_length(length).unwrap();
            seen += 1;
        }
        assert!(seen >= 4);
    }
}
