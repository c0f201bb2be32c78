//! Nodes on copied directories, and nodes that move.

use std::fs;

use hovercraft_client::{Client, Kind, Options};
use hovercraft_config::Cluster;
use kv::Request;

use super::in_both_modes;
use super::page::Step;
use super::site::{Site, copy_directory, encoded, value_of};
use crate::support::processes::log;
use crate::support::{PATIENCE, wait_for};

in_both_modes!(a_changed_admin_port_is_followed);

/// Stops all nodes, and copies the directories of nodes 2 and 3. Returns a file in which only the members `kept` keep
/// their ports.
fn copy_of(site: &mut Site, kept: &[u8]) -> Cluster {
    site.files.equal_states(&[1, 2, 3]);
    site.stop(&[1, 2, 3]);
    for id in [2, 3] {
        copy_directory(&site.directory(id), &site.files.directory.join(format!("copy/{id}")));
    }
    let text = fs::read_to_string(&site.files.config).unwrap();
    let mut text =
        text.replace(":8200", ":8300").replace(":9200", ":9300").replace("data/", "copy/");
    for id in kept {
        text = text
            .replace(&format!(".{id}:8300"), &format!(".{id}:8200"))
            .replace(&format!(".{id}:9300"), &format!(".{id}:9200"));
    }
    let file = site.files.directory.join("copy.ron");
    fs::write(&file, text).unwrap();
    Cluster::load(&file).unwrap()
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
    let copy = copy_of(&mut site, &[]);
    site.start(&[1, 2, 3]);
    site.healthy();
    assert_eq!(site.spawn(2, &copy.file).end(), Some(1));
    assert!(log(&site.files, 2).contains("this directory looks like a copy"));
    site.run(Step::RecoverCopies, 0, &[("DIRS", "copy/2 copy/3")]);
    let mut rehearsal = Site::new(3, true, "");
    fs::copy(
        site.files.directory.join("rescue.snapshot"),
        rehearsal.files.directory.join("rescue.snapshot"),
    )
    .unwrap();
    rehearsal.written = site.written.clone();
    rehearsal.restore();
    rehearsal.assert_whole();
    assert_eq!(value_of(&mut site.files.client(), "key-5"), None);
    site.assert_whole();
}

/// The copy starts while the original is down, so it cannot know.
fn a_running_copy_leaves_the_original_alone(kept: &[u8]) {
    let mut site = Site::serving(true, &[]);
    let copy = copy_of(&mut site, kept);
    let copies = [2, 3].map(|id| site.spawn(id, &copy.file));
    write_to(&copy);
    // Alone, node 1 would follow any leader.
    site.start(&[1]);
    wait_for("node 1", || site.files.status(1));
    write_to(&copy);
    if !kept.is_empty() {
        site.advises(0, "address", "runs on a copy of a data directory, stop it");
    }
    drop(copies);
    site.start(&[2, 3]);
    site.assert_whole();
    assert_eq!(value_of(&mut site.files.client(), "foreign"), None);
    let heard = site.files.status(1).unwrap().counters.replica["wrong_address"];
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
    site.stop(&[3]);
    site.edit(".3:8200", ".3:8400");
    site.start(&[3]);
    // The others still run with the old file.
    site.advises(
        0,
        "address",
        "put the address into cluster.ron and restart the nodes that ignore it",
    );
    site.restart(1);
    site.restart(2);
    site.assert_whole();
    site.stop(&[1, 2, 3]);
    for (from, to) in [(":8200", ":8500"), (":8400", ":8500"), (":9200", ":9500")] {
        site.edit(from, to);
    }
    site.start(&[1, 2, 3]);
    site.assert_whole();
}

fn a_changed_admin_port_is_followed(on_disk: bool) {
    let mut site = Site::serving(on_disk, &[]);
    site.edit(":9200", ":9400");
    for id in [1, 2, 3] {
        site.restart(id);
        site.healthy();
    }
    site.run(Step::SaveSurvivors, 0, &[]);
    wait_for("the new ports in the log", || {
        (!site.files.get(1, "/members").contains(":9200")).then_some(())
    });
    site.assert_whole();
}
