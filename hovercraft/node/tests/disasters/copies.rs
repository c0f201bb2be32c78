//! Nodes on copied directories, and nodes that move.

use hovercraft_config::Cluster;

use super::in_both_modes;
use super::page::Step;
use super::site::{Site, value_of};
use crate::support::*;

in_both_modes!(a_changed_admin_port_is_followed);

/// Stops all nodes, and copies the directories of nodes 2 and 3. Writes and returns copy.ron, in which only the members
/// `kept` keep their ports.
fn copy_of(site: &Site, kept: &[u8]) -> Cluster {
    equal_states(site);
    site.kill_all();
    [2, 3].into_iter().for_each(|id| site.copy_directory(id, &format!("copy/{id}")));
    let moved = |id| site.entries(&[id]).replace(":8200", ":8300").replace(":9200", ":9300");
    let entries = ALL.map(|id| if kept.contains(&id) { site.entries(&[id]) } else { moved(id) });
    let changes =
        [(&*site.entries(&ALL), &*entries.join(", ")), (".7:8200", ".7:8300"), ("data/", "copy/")];
    Cluster::load(&site.variant("copy.ron", &changes)).unwrap()
}

fn write_to(copy: &Cluster) {
    let options = Options { connect_timeout: PATIENCE, ..Options::default() };
    let mut client = Client::connect(copy, &options).unwrap();
    let put = encoded(Request::Put { key: b"foreign", value: b"1" });
    wait_for("the copy's answer", || client.call(Kind::Write, &put).ok());
}

#[test]
fn a_copy_does_not_start_beside_its_original_and_becomes_a_separate_cluster() {
    let mut site = Site::serving(true, &[]);
    copy_of(&site, &[]);
    site.start_all();
    site.healthy();
    assert_eq!(site.spawn_node(2, "--config copy.ron").exit_code(), Some(1));
    assert!(site.log(2).contains("this directory looks like a copy"));
    site.run(Step::RecoverCopies, 0, &[("DIRS", "copy/2 copy/3")]);
    let mut rehearsal = Site::new(3, true, "");
    fs::copy(site.path("rescue.snapshot"), rehearsal.path("rescue.snapshot")).unwrap();
    rehearsal.written = site.written.clone();
    rehearsal.restore();
    rehearsal.assert_whole();
    assert_eq!(value_of(&mut site.client(), "key-5"), None);
    site.assert_whole();
}

/// The copy starts while the original is down, so it cannot know.
fn a_running_copy_leaves_the_original_alone(kept: &[u8]) {
    let mut site = Site::serving(true, &[]);
    let copy = copy_of(&site, kept);
    let copies = [2, 3].map(|id| site.spawn_node(id, "--config copy.ron"));
    write_to(&copy);
    // Alone, node 1 would follow any leader.
    site.start(1);
    wait_for("node 1", || site.report(1));
    write_to(&copy);
    if !kept.is_empty() {
        site.advises(0, "address", "runs on a copy of a data directory, stop it");
    }
    drop(copies);
    site.start_each(&[2, 3]);
    site.assert_whole();
    assert_eq!(value_of(&mut site.client(), "foreign"), None);
    let heard = counter(&site, 1, "wrong_address");
    assert_eq!(heard > 0, !kept.is_empty());
}

#[test]
fn a_copy_with_all_new_addresses_sends_nothing_to_the_old_ones() {
    a_running_copy_leaves_the_original_alone(&[]);
}

#[test]
fn a_copy_that_names_a_live_node_is_ignored() {
    a_running_copy_leaves_the_original_alone(&[1]);
}

#[test]
fn one_node_moves_and_then_all() {
    let mut site = Site::serving(true, &[]);
    site.kill(3);
    site.edit(".3:8200", ".3:8400");
    site.start(3);
    // The others still run with the old file.
    let replace =
        format!("members replace --id 3 --data {} --admin {}", site.data(3), site.admin(3));
    site.advises(0, "address", &replace);
    site.advises(3, "counted", "See the cluster's finding `address`");
    site.ctl_until(&replace, Output::is_success);
    site.assert_whole();
    site.kill_all();
    for (from, to) in [(":8200", ":8500"), (":8400", ":8500"), (":9200", ":9500")] {
        site.edit(from, to);
    }
    site.start_all();
    site.assert_whole();
}

#[test]
fn a_node_moves_to_a_host_that_only_its_own_file_has() {
    let site = Site::serving(true, &[]);
    site.kill(3);
    site.variant("moved.ron", &[(".3:8200", ".4:8200"), (".3:9200", ".4:9200")]);
    let _moved = site.spawn_node(3, "--config moved.ron");
    let replace = format!("members replace --id 3 --data {} --admin", site.data(4));
    site.advises(0, "address", &format!("{replace} ADMIN`"));
    site.advises(3, "answers", "See the cluster's finding `address`");
    site.ctl_until(&format!("{replace} {}", site.admin(4)), Output::is_success);
    site.healthy();
}

fn a_changed_admin_port_is_followed(on_disk: bool) {
    let mut site = Site::serving(on_disk, &[]);
    site.edit(":9200", ":9400");
    for id in [1, 2, 3] {
        site.restart(id);
        site.healthy();
    }
    site.run(Step::SaveSurvivors, 0, &[]);
    wait_until("the new ports in the log", || !site.get(1, "/members").contains(":9200"));
    site.assert_whole();
}
