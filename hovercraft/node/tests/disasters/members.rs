//! The advice of `health` for members that are away, misplaced or misconfigured.

use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;
use std::{fs, thread};

use super::in_both_modes;
use super::site::Site;
use crate::support::{PATIENCE, wait_for};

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

fn absent_members_are_started(on_disk: bool) {
    let mut site = Site::new(3, on_disk, "");
    site.start(&[1, 2]);
    site.advises(1, "born", "start all members of the file");
    site.start(&[3]);
    site.write(3);
    site.healthy();
    site.stop(&[2]);
    site.write(3);
    site.advises(2, "answers", "start it");
    site.start(&[2]);
    site.assert_whole();
    // Its machine is lost.
    site.stop(&[2]);
    site.advises(2, "answers", "members replace");
    site.edit(".2:8200", ".2:8400");
    site.edit(".2:9200", ".2:9400");
    site.renew(2);
    let member = site.files.cluster.groups[0].members[1];
    let (data, admin) = (member.data.to_string(), member.admin.to_string());
    let (code, out, err) = site.ctl(&[
        "members",
        "replace",
        "--id",
        "2",
        "--data",
        &data,
        "--admin",
        &admin,
        "--timeout",
        "60s",
    ]);
    assert_eq!(code, Some(0), "{out}{err}");
    site.assert_whole();
}

fn a_node_with_another_key_gets_the_right_one(on_disk: bool) {
    let mut site = Site::serving(on_disk, &[]);
    let wrong = site.files.directory.join("wrong.ron");
    fs::write(
        &wrong,
        fs::read_to_string(&site.files.config)
            .unwrap()
            .replace("cluster.key", "wrong.key")
            .replace("data/", "wrong/"),
    )
    .unwrap();
    hovercraft_config::ClusterKey::new([8; 32])
        .save_new(&site.files.directory.join("wrong.key"))
        .unwrap();
    site.stop(&[3]);
    let stranger = site.spawn(3, &wrong);
    site.advises(3, "key", "copy the key file of the others to it");
    drop(stranger);
    site.start(&[3]);
    site.assert_whole();
}

fn a_key_that_was_dropped_too_early_is_put_back(on_disk: bool) {
    let (old, new) = ("09".repeat(32), "5a".repeat(32));
    let mut site = Site::serving(on_disk, &[]);
    let reload = |site: &Site, ids: &[&str], keys: String| {
        fs::write(site.files.directory.join("cluster.key"), keys).unwrap();
        for id in ids {
            let (code, out, err) = site.ctl(&["reload", "--node", id, "--timeout", "60s"]);
            assert_eq!(code, Some(0), "{out}{err}");
        }
    };
    reload(&site, &["1", "2", "3"], format!("{old}\n{new}\n"));
    // Node 3 still sends with the old key, so the hash key stays encrypted with it.
    reload(&site, &["1", "2"], format!("{new}\n{old}\n"));
    reload(&site, &[], format!("{new}\n"));
    site.restart(2);
    if on_disk {
        site.logs(2, "add that key as the second line of key_file");
        reload(&site, &["3"], format!("{new}\n{old}\n"));
        site.restart(2);
    } else {
        wait_for("a node that lacks the old key", || {
            // Node 2 does not hear node 3.
            site.ctl(&["transfer", "--to", "1"]);
            site.files.status(2)?.keys?.lacks
        });
        site.advises(2, "hash-key", "as the second line of its `key_file`");
        reload(&site, &["2", "3"], format!("{new}\n{old}\n"));
    }
    site.assert_whole();
}

fn a_namesake_is_stopped(on_disk: bool) {
    let mut site = Site::serving(on_disk, &[]);
    let id = site.leader() % 3 + 1;
    let text = fs::read_to_string(&site.files.config).unwrap().replace("data/", "other/");
    let other = site.files.directory.join("other.ron");
    fs::write(
        &other,
        text.replace(&format!(".{id}:8200"), ".77:8200")
            .replace(&format!(".{id}:9200"), ".77:9200"),
    )
    .unwrap();
    let namesake = site.spawn(id, &other);
    assert!(site.advises(0, "number", "stop").contains(".77:8200"));
    drop(namesake);
    site.assert_whole();
}

fn a_waiting_change_is_completed(on_disk: bool) {
    let mut site = Site::serving(on_disk, &[]);
    // A new leader forgets the pending change.
    wait_for("a change that waits", || {
        site.request_learner();
        site.findings().into_iter().find(|(_, one)| {
            one["check"] == "change" && one["remedy"].as_str().unwrap().contains("start that node")
        })
    });
    site.add_learner();
    site.assert_whole();
}

fn a_node_with_another_multicast_group_gets_the_right_one(on_disk: bool) {
    let mut site = Site::serving(on_disk, &[]);
    let other = site.files.directory.join("other.ron");
    let text = fs::read_to_string(&site.files.config).unwrap();
    fs::write(&other, text.replace(".7:8200", ".8:8200")).unwrap();
    site.stop(&[3]);
    site.nodes.insert(3, site.spawn(3, &other));
    site.advises(3, "multicast", ".7:8200\"` into its cluster.ron, and start it again");
    site.restart(3);
    site.assert_whole();
}

fn a_node_of_another_cluster_is_stopped(on_disk: bool) {
    let mut site = Site::serving(on_disk, &[]);
    // A file that names only node 3 makes it a cluster of its own.
    let text = fs::read_to_string(&site.files.config).unwrap().replace("data/", "other/");
    let (first, third) = (text.find("(id: 1").unwrap(), text.find("(id: 3").unwrap());
    let other = site.files.directory.join("other.ron");
    let alone = format!("{}{}", &text[..first], &text[third..]);
    fs::write(&other, alone.replace(".3:8200", ".3:8300").replace(".7:8200", ".8:8200")).unwrap();
    site.stop(&[3]);
    let stranger = site.spawn(3, &other);
    site.advises(0, "cluster", "Stop the nodes that bootstrapped a second");
    drop(stranger);
    site.start(&[3]);
    site.assert_whole();
}

/// On disk a node ends without waiting.
#[test]
fn a_stopping_node_ends_when_the_others_are_back() {
    let mut site = Site::new(3, false, r#"stop_wait: "5min""#);
    site.start(&[1, 2, 3]);
    site.write(3);
    site.healthy();
    site.stop(&[3]);
    site.write(3);
    site.nodes[&2].signal("-TERM");
    site.advises(2, "stays", "It exits when the other nodes no longer need it");
    site.start(&[3]);
    assert_eq!(site.nodes.get_mut(&2).unwrap().end(), Some(0));
    site.start(&[2]);
    site.assert_whole();
}

fn an_overloaded_cluster_gets_less_load(on_disk: bool) {
    let mut site = Site::new(3, on_disk, "threads: split, resources: (in_system_max: 1)");
    site.faulty = vec![1, 2, 3];
    site.start(&[1, 2, 3]);
    site.write(3);
    let (is_reported, start) = (AtomicBool::new(false), Instant::now());
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_reported.load(Relaxed) && start.elapsed() < PATIENCE {
                site.trigger("slow");
            }
        });
        wait_for("advice for an overload", || {
            site.findings().into_iter().find(|(_, one)| {
                one["check"] == "room"
                    && one["remedy"].as_str().unwrap().contains("Reduce the load")
            })
        });
        is_reported.store(true, Relaxed);
    });
    site.assert_whole();
}
