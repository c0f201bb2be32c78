//! docs/operations/upgrading.md.

use super::machines::PACKAGE;
use super::*;
use crate::support::{earlier_programs, programs};

/// The long step `upgrade-da2adde-manual` starts from the previous release. Other runs reinstall this one.
#[test]
fn a_cluster_is_upgraded_rolled_back_and_upgraded_again() {
    let earlier = earlier_programs();
    let Some(machines) = Machines::with_programs(&earlier) else { return };
    machines.init();
    machines.bootstrap();
    let version = || machines.follow(1, "hovercraft-node --version").stdout;
    let old_version = version();
    let page = page("upgrading");
    machines.follow(1, page.commands("Preparing", 0));

    let upgrade = |id| {
        machines.put_package(id, PACKAGE, &programs());
        machines.follow(id, &for_member(page.commands("Upgrading the nodes", 0), id));
        assert_runs(&machines, id, env!("CARGO_PKG_VERSION"));
    };
    upgrade(1);
    machines.put_package(1, "old.deb", &earlier);
    machines.follow(1, &format!("OLD_PACKAGE=./old.deb\n{}", page.commands("Rolling back", 0)));
    assert_runs(&machines, 1, old_version.split_whitespace().nth(1).unwrap());
    MEMBERS.into_iter().for_each(upgrade);
    assert_eq!(machines.journal(1).matches("node starts").count(), 4);

    machines.follow(1, page.commands("Finishing the upgrade", 0));
    machines.ctl("upgrade").says("nothing to do");
    machines.ctl("snapshot show before-upgrade.snapshot");
    machines.ctl("snapshot show after-upgrade.snapshot");
    machines.assert_greeting();
    page.leave_out("Rehearsing an upgrade", 0, "documented::an_upgrade_is_rehearsed");
    page.assert_covered();
}

/// Asserts the release of a member's latest start, and that the cluster has kept its data.
#[track_caller]
fn assert_runs(machines: &Machines, id: u8, version: &str) {
    let journal = machines.journal(id);
    let start = journal.lines().rfind(|line| line.contains("node starts")).unwrap();
    assert!(start.contains(&format!("version={version:?}")), "{start}");
    machines.assert_greeting();
}
