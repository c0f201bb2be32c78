//! A migration that panics, on node processes (design HC23a).

use core::ops::RangeInclusive;

use hovercraft_machine::{Env, Machine, Runtime, Settings};
use r2p2::service::{Outcome, Reply, RestoreError, Snapshot, SnapshotBytes, SnapshotReader};

use crate::support::*;

/// A write replaces the balance, and returns the previous one. A change of version or settings multiplies it.
#[derive(Default)]
struct Balance<const SURVIVES: bool>(u8);

/// Version 2 needs a factor, so a cluster without settings starts with version 1.
#[derive(Default)]
struct Factor(u8);

impl Settings for Factor {
    fn parse(version: u16, text: &str) -> Result<Self, String> {
        if version < 2 {
            Ok(Self(1))
        } else {
            text.parse().map(Self).map_err(|_| "no factor".to_owned())
        }
    }
}

impl<const SURVIVES: bool> Machine for Balance<SURVIVES> {
    type Settings = Factor;
    const VERSIONS: RangeInclusive<u16> = 1..=2;

    fn execute(&mut self, _: &mut Env<Factor>, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        reply.write(&[core::mem::replace(&mut self.0, request[0])]);
        Outcome::Done
    }

    fn on_configure(&mut self, env: &mut Env<Factor>, _: u16) {
        if self.0 == HANGS {
            thread::sleep(Duration::MAX);
        }
        self.0 = self.0.checked_mul(env.settings().0).expect("the balance overflows");
    }

    fn snapshot(&self, _: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new(vec![self.0]))
    }

    fn restore(&mut self, _: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        SnapshotReader::new(snapshot).array().map(|[balance]| self.0 = balance)
    }

    fn undo_panicked(&mut self) -> bool {
        SURVIVES
    }
}

/// The balance whose migration never ends.
const HANGS: u8 = 255;

#[test]
#[ignore = "a node's process, which other tests start"]
fn surviving() {
    super::run_as_node_of(Runtime::<Balance<true>>::default);
}

#[test]
#[ignore = "a node's process, which other tests start"]
fn stopping() {
    super::run_as_node_of(Runtime::<Balance<false>>::default);
}

fn program_of(name: &str) -> Program {
    Program::test(&format!("machines::migration::{name}"))
}

/// A node in version 1, whose file has the factor 100.
fn with_balance(program: Program, balance: u8) -> TestCluster {
    let site = TestCluster::processes(program).service("journal").nodes(1).start();
    replace(&site, balance);
    site.edit("service: journal", r#"service: journal, settings: "100""#);
    site
}

fn replace(site: &TestCluster, balance: u8) -> u8 {
    site.write(vec![balance]).unwrap().body[0]
}

#[test]
fn hc23a_a_change_that_panics_in_its_trial_is_not_made() {
    concurrently(["surviving", "stopping"], |program| {
        let site = with_balance(program_of(program), 5);
        site.ctl("upgrade --with-settings")
            .exits(1)
            .warns("panicked in a trial")
            .warns("Nothing was changed");
        site.wait_for_log(1, "the balance overflows");
        site.ctl("settings show --json").prints(r#""version":1"#);
        assert_eq!(replace(&site, 2), 5);
        site.ctl("upgrade --with-settings")
            .succeeds()
            .without_warning()
            .prints("now runs version 2");

        site.edit(r#""100""#, r#""3""#);
        site.ctl("settings apply").exits(1).warns("panicked in a trial");
        assert_eq!(replace(&site, 2), 200);
        site.ctl("settings apply").succeeds();
        assert_eq!(replace(&site, 0), 6);
    });
}

#[test]
fn hc23a_a_panic_of_the_change_itself_fails_the_command() {
    concurrently(
        [("surviving", "was not migrated"), ("stopping", "It has stopped")],
        |(program, effect)| {
            let site = with_balance(program_of(program), 5);
            site.ctl("upgrade --with-settings --skip-trial").exits(1).warns(effect);
            let again = site.ctl("upgrade").exits(1).warns(effect);
            assert!(
                !again.stderr.contains("Nothing was changed"),
                "the protocol is still upgraded: {again}"
            );
            site.ctl_until("health", |it| it.text().contains("its state was not migrated"));
            site.wait_for_metric(1, "service_configure_panicked", |it| it == 1.0);
        },
    );
}

#[test]
fn hc23a_the_service_keeps_serving_while_a_trial_hangs() {
    let site = with_balance(program_of("stopping"), HANGS);
    for reason in ["Raise --trial-timeout", "an earlier trial of a change is still running"] {
        site.ctl_until("--timeout 500ms upgrade --with-settings --trial-timeout 100ms", |it| {
            !it.is_success() && it.text().contains(reason)
        });
    }
    assert_eq!(replace(&site, 2), HANGS);
    site.ctl("upgrade --with-settings --skip-trial").succeeds();
    assert_eq!(replace(&site, 0), 200);
}

#[test]
fn hc23a_a_change_without_a_trial_gets_a_warning() {
    let site = with_balance(program_of("stopping").env("HOVERCRAFT_SKIP_TRIAL_RESTORES", "1"), 2);
    site.ctl("upgrade --with-settings").succeeds().warns("does not try the change first, because");
    assert_eq!(replace(&site, 0), 200);
}
