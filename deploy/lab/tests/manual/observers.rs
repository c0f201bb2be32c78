//! docs/operations/observers.md.

use hovercraft_testkit::os::Signal;

use super::*;
use crate::support::{Output, wait_for};

const UNIT: &str = "hovercraft-observer@10.1.0.9:9200";
const DIRECTORY: &str = "/var/lib/hovercraft-observer/10.1.0.9:9200";

#[test]
fn an_observer_saves_backups_undoes_a_delete_and_is_promoted() {
    let Some(machines) = Machines::serving() else { return };
    let page = page("observers");
    machines.follow(SPARE, "sudo ip address add 10.1.0.9/24 dev eth0");
    let options =
        r#"echo 'OPTIONS="--retain-log 72h"' | sudo tee /etc/default/hovercraft-observer"#;
    machines.follow(SPARE, options);
    machines.follow(SPARE, page.commands("Start an observer", 0));

    undo_a_delete(&machines, &page);
    promote(&machines, &page);

    // The new cluster gets an observer without the unit.
    machines.follow(SPARE, &format!("sudo rm -r {DIRECTORY}"));
    let by_hand = format!("sudo {}", page.commands("Start an observer", 1));
    let mut observer = machines.spawn(SPARE, "observer", &by_hand);
    wait_until("the observer", || machines.ctl("observers list").stdout.contains(" connected "));
    observer.signal(Signal::TERM);
    assert_eq!(observer.exit_code(), Some(0));
    machines.follow(1, page.commands("Monitor an observer", 0)).prints("10.1.0.9:9200");
    machines.ctl("observers list").says("knows no observer");
    page.assert_covered();
}

fn undo_a_delete(machines: &Machines, page: &Page) {
    let save = page.commands("Save a backup", 0);
    // On a busy machine the observer can take longer to catch up than the command waits.
    let is_current = |it: &Output| it.is_success() && !it.text().contains("may be stale");
    let save_on =
        |host| wait_for("a backup", || Some(machines.attempt(host, save)).filter(is_current));
    save_on(1).says("saved from the observer");
    machines.kvctl("put precious value");
    machines.kvctl("del precious");
    // This waits until the observer has the delete.
    save_on(SPARE);
    machines.follow(SPARE, &format!("sudo systemctl stop {UNIT}"));

    let writes = machines.follow(SPARE, &format!("sudo hovercraft-ctl storage writes {DIRECTORY}"));
    // A retry can put the delete into the log twice.
    let is_delete = |line: &&str| line.contains("precious") && !line.contains("value");
    let delete = writes.stdout.lines().find(is_delete).unwrap();
    let index: u64 = delete.split_whitespace().next().unwrap().parse().unwrap();
    let recover = page.commands("Undo a mistaken delete", 0);
    machines.follow(SPARE, &substitute(recover, "2027-01-04T09:30:00Z", &(index - 1).to_string()));
    machines.follow(SPARE, &format!("sudo systemctl start {UNIT}"));
    machines.follow(SPARE, "sudo hovercraft-ctl snapshot restore before.snap --yes");
    assert_eq!(machines.kvctl("get precious"), "value\n");
    save_on(2);
}

fn promote(machines: &Machines, page: &Page) {
    for id in MEMBERS {
        machines.follow(id, &format!("sudo systemctl kill --signal KILL hovercraft-node@{id}"));
        machines.follow(id, &format!("sudo rm -r /var/lib/hovercraft/{id}"));
    }
    machines.follow(SPARE, page.commands("Promote an observer", 0)).says("up to index");
    machines.follow(SPARE, &format!("sudo systemctl stop {UNIT}"));
    machines.copy(SPARE, "promoted.snap", &MEMBERS);
    for id in MEMBERS {
        let start = for_member(page.commands("Promote an observer", 1), id);
        machines.follow(id, &format!("sudo {} >node.log 2>&1 &", start.trim()));
    }
    machines.healthy();
    assert_eq!(machines.kvctl("get precious"), "value\n");
}
