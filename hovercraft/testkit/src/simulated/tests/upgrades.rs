//! The search upgrades a machine whose versions need different settings.

use core::ops::RangeInclusive;

use hovercraft_machine::Settings;

use super::*;

/// The text must name the version's unit.
#[derive(Default)]
struct Unit;

impl Settings for Unit {
    fn parse(version: u16, text: &str) -> Result<Self, String> {
        let unit = if version < 2 { "euros" } else { "cents" };
        if text == unit { Ok(Self) } else { Err(format!("the unit must be {unit}")) }
    }
}

/// Its migration panics, and it survives that.
struct Overflows;

impl Machine for Overflows {
    type Settings = Unit;
    const VERSIONS: RangeInclusive<u16> = 1..=2;

    fn execute(&mut self, _: &mut Env<Unit>, _: &[u8], _: &mut service::Reply<'_>) -> Outcome {
        Outcome::Done
    }

    fn on_configure(&mut self, _: &mut Env<Unit>, previous_version: u16) {
        assert!(previous_version == 0, "a balance overflows");
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::default())
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        SnapshotReader::new(snapshot).end()
    }

    fn undo_panicked(&mut self) -> bool {
        true
    }
}

fn in_euros() -> FaultSearch<Runtime<Overflows>> {
    FaultSearch::new(|| Runtime::new(Overflows), |_| Request::write("x")).settings("euros")
}

#[test]
#[should_panic(expected = "the unit must be cents (version 2). If its versions need different")]
fn a_version_that_rejects_the_settings_is_not_skipped() {
    in_euros().run(0..1).unwrap();
}

#[test]
fn each_version_gets_its_own_settings() {
    let is_long = std::env::var("HOVERCRAFT_TESTS").is_ok_and(|size| size == "long");
    let search = in_euros().settings_from(2, "cents").allow_callback_panics();
    let coverage = search.cover(0..if is_long { 200 } else { 4 }).unwrap();
    assert!(coverage.contains("versions {1, 2}"), "{coverage}");
}

#[test]
fn a_version_can_be_left_out() {
    let coverage = in_euros().versions(1..=1).cover(0..1).unwrap();
    assert!(coverage.starts_with("seeds 1, versions {1}, writes "), "{coverage}");
    assert!(coverage.contains("reads 0, timers 0, upgrades 0, callback panics 0"), "{coverage}");
}

#[test]
fn a_migration_that_panics_fails_the_search_unless_that_is_allowed() {
    let search = in_euros().settings_from(2, "cents");
    let failure = search.run(0..20).unwrap_err();
    for part in ["the configuration for version 2", "a balance overflows"] {
        assert!(failure.to_string().contains(part), "{failure}");
    }
    let coverage =
        search.allow_callback_panics().cover(failure.seed()..failure.seed() + 1).unwrap();
    assert!(coverage.contains("upgrades 1, callback panics 1"), "{coverage}");
}
