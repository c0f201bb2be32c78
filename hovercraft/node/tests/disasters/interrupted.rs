//! Commands that cannot be undone lose nothing when they are killed or repeated.

use core::time::Duration;
use std::{fs, thread};

use super::page::Step;
use super::service::{ALL, DIRS};
use super::site::Site;
use crate::support::processes::interrupt_ctl;
use crate::support::wait_for;

#[test]
fn changes_of_limits_and_members() {
    let mut site = Site::serving(true, &[]);
    site.edit("idle: sleep,", "idle: sleep, limits: (sessions_max: 500),");
    assert_eq!(interrupt_ctl(&site.files.config, &["limits", "apply"]), Some(0));
    assert_eq!(site.ctl(&["limits", "apply", "--json"]).1, "{\"changed\":[]}\n");
    let remove = ["members", "remove", "--id", "3"];
    interrupt_ctl(&site.files.config, &remove);
    wait_for("the removal", || {
        let (code, list, _) = site.ctl(&["members", "list"]);
        (code == Some(0) && list.contains("node 3 is in the file") && !list.contains("in progress"))
            .then_some(())
    });
    let (code, _, err) = site.ctl(&remove);
    assert!(code == Some(1) && err.contains("is not a member"), "{err}");
    site.stop(&[3]);
    site.assert_whole();
}

#[test]
fn a_recovery_and_a_restore() {
    let mut site = Site::serving(true, &[]);
    site.write_bulk(20);
    site.stop(&ALL);
    site.run(Step::RecoverSurvivors, 1, &[DIRS]);
    let (config, backup) =
        (site.files.config.clone(), site.files.directory.join("rescue.snapshot"));
    let first = fs::read(&backup).unwrap();
    let killed =
        "sh -c 'ulimit -f 16; exec hovercraft-node recover --output rescue.snapshot data/1'";
    assert_eq!(site.spawn_by(killed, 1, &config).end(), None);
    assert_eq!(fs::read(&backup).unwrap(), first);
    site.run(Step::RecoverSurvivors, 1, &[DIRS]);

    let start = |site: &Site, id| site.spawn_by(Step::StartRestored.command(), id, &config);
    assert_eq!(start(&site, 1).end(), Some(1));
    site.logs(1, "--restore would bootstrap another one");

    let restart = |site: &mut Site| {
        site.nodes.clear();
        site.nodes = ALL.map(|id| (id, start(site, id))).into();
    };
    site.restore();
    for milliseconds in [10, 20, 40, 80, 160, 320] {
        thread::sleep(Duration::from_millis(milliseconds));
        restart(&mut site);
    }
    site.assert_whole();
    // That has added a key, which the backup lacks.
    restart(&mut site);
    site.assert_whole();
}
