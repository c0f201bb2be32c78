//! Commands that cannot be undone lose nothing when they are killed or repeated.

use super::page::Step;
use super::site::{DIRS, Site};
use crate::support::*;

#[test]
fn changes_of_limits_and_members() {
    let mut site = Site::serving(true, &[]);
    site.edit("idle: sleep,", "idle: sleep, limits: (sessions_max: 500),");
    assert_eq!(interrupt_ctl(&site, "limits apply"), Some(0));
    assert_eq!(site.ctl("limits apply --json").stdout, "{\"changed\":[]}\n");
    let remove = "members remove --id 3";
    interrupt_ctl(&site, remove);
    site.ctl_until("members list", |list| {
        list.is_success()
            && list.stdout.contains("node 3 is in the file")
            && !list.stdout.contains("in progress")
    });
    site.ctl(remove).exits(1).warns("is not a member");
    site.kill(3);
    site.assert_whole();
}

#[test]
fn a_recovery_and_a_restore() {
    let mut site = Site::serving(true, &[]);
    site.write_bulk(20);
    site.kill_all();
    site.run(Step::RecoverSurvivors, 1, &[DIRS]);
    let backup = site.path("rescue.snapshot");
    let first = fs::read(&backup).unwrap();
    let killed =
        "sh -c 'ulimit -f 16; exec hovercraft-node recover --output rescue.snapshot data/1'";
    assert_eq!(site.spawn_by(killed, 1).exit_code(), None);
    assert_eq!(fs::read(&backup).unwrap(), first);
    site.run(Step::RecoverSurvivors, 1, &[DIRS]);

    let start = |site: &Site, id| site.spawn_by(&Step::StartRestored.command(), id);
    assert_eq!(start(&site, 1).exit_code(), Some(1));
    site.wait_for_log(1, "--restore would bootstrap another one");

    let restart = |site: &Site| {
        site.kill_all();
        ALL.into_iter().for_each(|id| site.adopt(id, start(site, id)));
    };
    site.restore();
    for milliseconds in [10, 20, 40, 80, 160, 320] {
        thread::sleep(Duration::from_millis(milliseconds));
        restart(&site);
    }
    site.assert_whole();
    // That has added a key, which the backup lacks.
    restart(&site);
    site.assert_whole();
}
