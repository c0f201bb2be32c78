//! A file of recorded facts. Each subject is a line, and its facts are the indented lines that follow.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use hovercraft_testkit::PATIENCE;

/// If this variable is set, a listing gets the new facts, and loses those that no longer hold.
const RECORD: &str = "HOVERCRAFT_RECORD_LISTINGS";

/// A released fact that ends with this word holds with any word in its place.
pub(super) const ANY: &str = "any";

pub(super) type Facts = BTreeSet<String>;
type Subjects = BTreeMap<String, Facts>;

pub(super) struct Listing {
    file: PathBuf,
    is_recording: bool,
    released: Subjects,
    observed: Subjects,
}

impl Listing {
    pub(super) fn open(name: &str) -> Self {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/listings");
        Self::read(directory.join(name).with_extension("txt"), env::var_os(RECORD).is_some())
    }

    fn read(file: PathBuf, is_recording: bool) -> Self {
        let text = fs::read_to_string(&file).unwrap_or_else(|error| {
            panic!("{}: {error}. A new test starts with an empty file", file.display())
        });
        let mut released = Subjects::new();
        let mut subject = "";
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            if line.starts_with(char::is_whitespace) {
                released.entry(subject.to_owned()).or_default().insert(line.trim().to_owned());
            } else {
                subject = line.trim();
                released.entry(subject.to_owned()).or_default();
            }
        }
        Self { file, is_recording, released, observed: Subjects::new() }
    }

    pub(super) fn add(&mut self, subject: &str, facts: Facts) {
        let earlier = self.observed.insert(subject.to_owned(), facts);
        assert!(earlier.is_none(), "two cases have the name `{subject}`");
    }

    /// Observes until the released facts hold, because a cluster publishes its state with a delay. Once the listing
    /// has failed, nothing waits.
    pub(super) fn poll(&mut self, subject: &str, mut observe: impl FnMut() -> Facts) {
        let has_failed =
            self.observed.iter().any(|(earlier, facts)| !self.missing(earlier, facts).is_empty());
        let deadline = Instant::now() + if has_failed { Duration::ZERO } else { PATIENCE };
        let mut facts = observe();
        while !self.missing(subject, &facts).is_empty() && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(250));
            facts = observe();
        }
        self.add(subject, facts);
    }

    fn missing(&self, subject: &str, facts: &Facts) -> Vec<&String> {
        let holds = |released: &str| match released.rsplit_once(' ') {
            Some((head, ANY)) => {
                facts.iter().any(|fact| fact.rsplit_once(' ').is_some_and(|(own, _)| own == head))
            }
            _ => facts.contains(released),
        };
        self.released.get(subject).into_iter().flatten().filter(|fact| !holds(fact)).collect()
    }

    fn problems(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (subject, released) in &self.released {
            let Some(facts) = self.observed.get(subject) else {
                lines.push(format!("{subject}\n  the command or case is gone"));
                continue;
            };
            let missing = self.missing(subject, facts);
            if !missing.is_empty() {
                lines.push(subject.clone());
                lines.extend(missing.iter().map(|fact| format!("  removed or changed: {fact}")));
                lines.extend(facts.difference(released).map(|fact| format!("  new: {fact}")));
            }
        }
        lines
    }

    /// Fails the test if a listed fact was not observed, or records the listing again.
    pub(super) fn finish(self) {
        if self.is_recording {
            return self.record();
        }
        let problems = self.problems();
        assert!(
            problems.is_empty(),
            "The programs differ from {}:\n\n{}\n\nIf the change is intended, repeat this test with {RECORD}=1. See \
             docs/reference/compatibility.md.",
            self.file.display(),
            problems.join("\n")
        );
    }

    fn record(&self) {
        let mut text = String::new();
        for (subject, observed) in &self.observed {
            let missing = self.missing(subject, observed);
            let listed = self.released.get(subject).into_iter().flatten();
            let facts =
                BTreeSet::from_iter(listed.filter(|fact| !missing.contains(fact)).chain(observed));
            text.extend([subject, "\n"]);
            text.extend(facts.iter().flat_map(|fact| ["  ", fact, "\n"]));
        }
        fs::write(&self.file, text).unwrap();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RELEASED: &str = "get\n  exit 1\n  json .lease any\n";

    fn observing(directory: &Path, is_recording: bool, subject: &str, facts: &[&str]) -> Listing {
        fs::write(directory.join("listing"), RELEASED).unwrap();
        let mut listing = Listing::read(directory.join("listing"), is_recording);
        listing.add(subject, facts.iter().map(ToString::to_string).collect());
        listing
    }

    #[test]
    fn a_change_fails() {
        let directory = tempfile::tempdir().unwrap();
        for (subject, facts, message) in [
            (
                "get",
                ["exit 2", "json .lease any"],
                "get\n  removed or changed: exit 1\n  new: exit 2",
            ),
            ("get", ["exit 1", "json .leases any"], "removed or changed: json .lease any"),
            ("read", ["exit 1", "json .lease any"], "get\n  the command or case is gone"),
        ] {
            let listing = observing(directory.path(), false, subject, &facts);
            let panic = std::panic::catch_unwind(|| listing.finish()).unwrap_err();
            assert!(panic.downcast::<String>().unwrap().contains(message), "{message}");
            assert_eq!(fs::read_to_string(directory.path().join("listing")).unwrap(), RELEASED);
        }
    }

    #[test]
    fn an_addition_passes_and_is_recorded_only_on_request() {
        let directory = tempfile::tempdir().unwrap();
        for (is_recording, added) in [(false, ""), (true, "  json .lease integer\n")] {
            observing(directory.path(), is_recording, "get", &["exit 1", "json .lease integer"])
                .finish();
            let text = fs::read_to_string(directory.path().join("listing")).unwrap();
            assert_eq!(text, [RELEASED, added].concat());
        }
    }

    #[test]
    fn recording_replaces_a_changed_fact() {
        let directory = tempfile::tempdir().unwrap();
        observing(directory.path(), true, "get", &["exit 2", "json .lease any"]).finish();
        let text = fs::read_to_string(directory.path().join("listing")).unwrap();
        assert_eq!(text, "get\n  exit 2\n  json .lease any\n");
    }
}
