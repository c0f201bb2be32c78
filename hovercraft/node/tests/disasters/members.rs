//! The advice of `health` for members that are away, misplaced or misconfigured.

use super::in_both_modes;
use super::site::Site;
use crate::support::*;

in_both_modes!(
    absent_members_are_started,
    a_node_with_another_key_gets_the_right_one,
    a_key_that_was_dropped_too_early_is_put_back,
    a_namesake_is_stopped,
    a_waiting_change_is_completed,
    a_node_with_another_multicast_group_gets_the_right_one,
    a_node_of_another_cluster_is_stopped,
    an_overloaded_cluster_gets_less_load
);

const OTHER: &str = "--config other.ron";

/// Writes other.ron with these changes, and with other data directories.
fn write_other(site: &Site, on_disk: bool, changes: &[(&str, &str)]) {
    site.variant("other.ron", &[changes, &[("data/", "other/")][..on_disk.into()]].concat());
}

fn absent_members_are_started(on_disk: bool) {
    let mut site = Site::new(3, on_disk, "");
    site.start_each(&[1, 2]);
    site.advises(1, "born", "start all members of the file");
    site.start(3);
    site.write(3);
    site.healthy();
    site.kill(2);
    site.write(3);
    site.advises(2, "answers", "start it");
    site.start(2);
    site.assert_whole();
    // Its machine is lost.
    site.kill(2);
    site.advises(2, "answers", "members replace");
    site.edit(".2:8200", ".2:8400");
    site.edit(".2:9200", ".2:9400");
    site.renew(2);
    let (data, admin) = (site.data(2), site.admin(2));
    site.ctl(&format!("members replace --id 2 --data {data} --admin {admin} --timeout 60s"))
        .succeeds();
    site.assert_whole();
}

fn a_node_with_another_key_gets_the_right_one(on_disk: bool) {
    let mut site = Site::serving(on_disk, &[]);
    // In memory mode, the node starts only if it cannot ask the others (HC30g).
    let closed_ports = [(".1:9200", ".1:9400"), (".2:9200", ".2:9400")];
    write_other_key(&site, if on_disk { &[("data/", "other/")] } else { &closed_ports });
    site.kill(3);
    let stranger = site.spawn_node(3, OTHER);
    site.advises(3, "key", "copy the key file of the others to it");
    drop(stranger);
    site.start(3);
    site.assert_whole();
}

fn a_key_that_was_dropped_too_early_is_put_back(on_disk: bool) {
    let (old, new) = (9, 0x5A);
    let mut site = Site::serving(on_disk, &[]);
    let reload = |site: &Site, ids: &[u8], keys: &[u8]| {
        write_keys(site, keys);
        ids.iter()
            .for_each(|id| drop(site.ctl(&format!("reload --node {id} --timeout 60s")).succeeds()));
    };
    reload(&site, &ALL, &[old, new]);
    // Node 3 still sends with the old key, so the hash key stays encrypted with it.
    reload(&site, &[1, 2], &[new, old]);
    reload(&site, &[], &[new]);
    site.restart(2);
    if on_disk {
        site.wait_for_log(2, "add that key as the second line of key_file");
        reload(&site, &[3], &[new, old]);
        site.restart(2);
    } else {
        wait_for("a node that lacks the old key", || {
            // Node 2 does not hear node 3.
            site.ctl("transfer --to 1");
            site.report(2)?.keys?.lacks
        });
        site.advises(2, "hash-key", "as the second line of its `key_file`");
        reload(&site, &[2, 3], &[new, old]);
    }
    site.assert_whole();
}

fn a_namesake_is_stopped(on_disk: bool) {
    let mut site = Site::serving(on_disk, &[]);
    let id = site.leader() % 3 + 1;
    let own = site.entries(&[id]);
    write_other(&site, on_disk, &[(&own, &own.replace(&format!(".{id}:"), ".77:"))]);
    let namesake = site.spawn_node(id, OTHER);
    assert!(site.advises(0, "number", "stop").contains(".77:8200"));
    drop(namesake);
    site.assert_whole();
}

fn a_waiting_change_is_completed(on_disk: bool) {
    let mut site = Site::serving(on_disk, &[]);
    // A new leader forgets the pending change.
    wait_until("a change that waits", || {
        site.request_learner();
        site.has_advice("change", "start that node")
    });
    site.add_learner();
    site.assert_whole();
}

fn a_node_with_another_multicast_group_gets_the_right_one(on_disk: bool) {
    let mut site = Site::serving(on_disk, &[]);
    site.variant("other.ron", &[(".7:8200", ".8:8200")]);
    site.kill(3);
    site.start_with(3, OTHER);
    site.advises(3, "multicast", ".7:8200\"` into its cluster.ron, and start it again");
    site.restart(3);
    site.assert_whole();
}

fn a_node_of_another_cluster_is_stopped(on_disk: bool) {
    let mut site = Site::serving(on_disk, &[]);
    // A file that names only node 3 makes it a cluster of its own.
    let alone = site.entries(&[3]).replace(":8200", ":8300");
    write_other(&site, on_disk, &[(&site.entries(&ALL), &alone), (".7:8200", ".8:8200")]);
    site.kill(3);
    let stranger = site.spawn_node(3, OTHER);
    site.ctl(&format!("{OTHER} bootstrap")).succeeds();
    site.advises(0, "cluster", "stop the nodes of the other one");
    drop(stranger);
    site.start(3);
    site.assert_whole();
}

/// The majority is the newer cluster here.
#[test]
fn a_directory_from_before_a_bootstrap_is_replaced() {
    let mut site = Site::serving(true, &[]);
    site.ctl_until("snapshot save rescue.snapshot", Output::is_success);
    site.kill(3);
    site.copy_directory(3, "old/3");
    site.restore();
    site.assert_whole();
    site.kill(3);
    fs::remove_dir_all(site.directory(3)).unwrap();
    fs::rename(site.path("old/3"), site.directory(3)).unwrap();
    site.start(3);
    let trouble = site.advises(0, "cluster", "move each stopped node's data directory aside");
    assert!(trouble.contains("(nodes 1, 2)") && trouble.contains("(node 3)"), "{trouble}");
    site.advises(3, "leader", "See the cluster's finding `cluster`");
    assert!(!site.log(3).contains("an incarnation that was replaced"));
    site.renew(3);
    site.assert_whole();
}

/// On disk a node ends without waiting.
#[test]
fn a_stopping_node_ends_when_the_others_are_back() {
    let mut site = Site::new(3, false, r#"stop_wait: "5min""#);
    site.start_all();
    site.write(3);
    site.healthy();
    site.kill(3);
    site.write(3);
    site.signal(2, Signal::TERM);
    site.advises(2, "stays", "It exits when the other nodes no longer need it");
    site.start(3);
    assert_eq!(site.exit_code(2), Some(0));
    site.start(2);
    site.assert_whole();
}

fn an_overloaded_cluster_gets_less_load(on_disk: bool) {
    let mut site = Site::new(3, on_disk, "threads: split, resources: (in_system_max: 1)");
    site.set_faulty(&[1, 2, 3]);
    site.start_all();
    site.write(3);
    meanwhile(
        || site.trigger("slow"),
        || wait_until("advice for an overload", || site.has_advice("room", "Reduce the load")),
    );
    site.assert_whole();
}
