//! docs/operations/operating.md.

use serde_json::Value;

use super::*;

#[test]
fn a_cluster_is_checked_restarted_restored_and_given_other_members() {
    testing::needs!("script");
    let Some(machines) = Machines::serving() else { return };
    let page = page("operating");
    let status = machines.follow(1, page.commands("Checking the status", 0));
    status.prints("tolerates 1 more failure").prints("follower").prints("p99");

    machines.follow(2, page.commands("Restarting nodes", 0));
    assert_eq!(machines.journal(2).matches("node starts").count(), 2);
    // A stall of the machine can move the leadership again.
    wait_until("node 3 as the leader", || {
        let transfer = machines.attempt(1, page.commands("Moving the leader", 0));
        transfer.is_success() && machines.ctl("members list --json").json()["leader"] == 3
    });

    restore_a_backup(&machines, &page);
    change_settings(&machines, &page);
    add_and_remove_a_node(&machines, &page);
    replace_a_node(&machines, &page);
    machines.assert_greeting();
    page.leave_out(
        "Replacing a broken node",
        1,
        "documented::a_broken_node_is_replaced_as_readme_says",
    );
    page.assert_covered();
}

/// A member's row in `members list`, or null.
fn member(machines: &Machines, id: u8) -> Value {
    let list = machines.ctl("members list --json").json();
    list["members"]
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["id"] == id)
        .cloned()
        .unwrap_or_default()
}

fn restore_a_backup(machines: &Machines, page: &Page) {
    let confirmed =
        |command: &str| format!("echo yes | script -qec '{}' /dev/null", command.trim());
    machines.follow(1, page.commands("Backup and restore", 0)).prints("yes, in a trial");
    machines.kvctl("put later write");
    let restore = page.commands("Backup and restore", 1);
    machines.follow(1, &confirmed(restore)).prints("Type yes");
    machines.assert_greeting();
    machines.attempt(1, "sudo kvctl get later").exits(1);

    machines.follow(1, &confirmed(&substitute(restore, "monday", "before-restore-*")));
    assert_eq!(machines.kvctl("get later"), "write\n");
}

fn change_settings(machines: &Machines, page: &Page) {
    let check = page.commands("Changing settings", 0);
    machines.add_to_group(&[1], "misspelled: 1,");
    machines.attempt(1, check).exits(2).warns("misspelled");
    machines.edit(1, "misspelled: 1,", page.settings("Changing limits", 0));
    machines.follow(1, check).prints("sessions_max: 4096");

    let limits = machines.follow(1, page.commands("Changing limits", 0)).stdout;
    let mut rows = limits.lines().map(|line| Vec::from_iter(line.split_whitespace()));
    assert!(rows.any(|row| row == ["sessions_max", "4096", "4096"]), "{limits}");
}

fn add_and_remove_a_node(machines: &Machines, page: &Page) {
    let section = "Adding and removing nodes";
    // The printed commands install nothing on a machine that has these files.
    machines.follow(SPARE, "sudo rm /etc/hovercraft/*");
    let mut adding = machines.spawn(1, "add", page.commands(section, 0));
    machines.kit.wait_for_log("add", "waiting for node 4");
    let printed = machines.kit.log("add");
    let mut is_in_file = false;
    let commands = printed.split_inclusive('\n').filter(|line| {
        let is_command = is_in_file || line.starts_with("  sudo ");
        is_in_file ^= line.contains("END_OF_FILE");
        is_command
    });
    machines.attempt(SPARE, &commands.collect::<String>()).succeeds();
    assert_eq!(adding.exit_code(), Some(0));
    assert_eq!(member(machines, 4)["standing"], "voter");

    machines.follow(1, page.commands(section, 1));
    wait_until("a list without node 4", || member(machines, 4).is_null());
    machines.follow(SPARE, page.commands(section, 2));
    machines.attempt(SPARE, "sudo systemctl is-active hovercraft-node@4").exits(1);
    machines.healthy().prints("3 of 3 voters");
}

fn replace_a_node(machines: &Machines, page: &Page) {
    machines.follow(2, "sudo systemctl kill --signal KILL hovercraft-node@2");
    wait_until("the report of node 2", || {
        let health = machines.attempt(1, "sudo hovercraft-ctl health");
        health.code == Some(3) && health.stdout.contains("node 2 (voter): answers:")
    });
    machines.follow(SPARE, "sudo install -m 644 cluster.ron /etc/hovercraft");
    machines.edit(SPARE, "10.0.0.2", "10.0.0.4");
    machines.follow(SPARE, "sudo systemctl start hovercraft-node@2");
    machines.follow(1, page.commands("Replacing a broken node", 0));
    machines.healthy().prints("3 of 3 voters");
    let replaced = member(machines, 2);
    assert!(replaced["standing"] == "voter" && replaced["data"] == "10.0.0.4:8000", "{replaced}");
}
