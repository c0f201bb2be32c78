//! A node refuses a file that does not state its authentication, encryption and durability, and a new log on tmpfs.

use hovercraft_testkit::processes::OBSERVER;

use crate::support::*;

#[test]
fn a_node_refuses_a_file_that_tools_still_read() {
    let cluster = &nodes(1).start();
    put(&mut cluster.client(), b"key", b"value");
    let lines = ["authentication: off", "encryption: off", "durability: memory"];
    let omitted = lines.map(|line| format!("{line},"));
    cluster.variant("old.ron", &omitted.each_ref().map(|line| (line.as_str(), "")));
    for mut program in [
        cluster.node_command(1, "--config old.ron"),
        cluster.node_command(OBSERVER, "--config old.ron"),
        cluster.command(NODE, "--check-config --config old.ron"),
    ] {
        let refusal = run(&mut program).exits(2);
        for line in lines {
            assert!(refusal.stderr.contains(&format!("add the line `{line}`")), "{refusal}");
        }
    }
    cluster.ctl("--config old.ron snapshot save backup").succeeds();
}

#[test]
fn a_new_log_on_tmpfs_needs_a_setting() {
    let Ok(memory) = tempfile::tempdir_in("/dev/shm") else {
        return testing::skip("/dev/shm is not writable");
    };
    let directory = memory.path().join("{id}");
    let storage = format!("durability: disk, data_dir: {directory:?}, allow_tmpfs: true");
    let cluster = &nodes(1).config(storage).create();
    cluster.variant("silent.ron", &[("allow_tmpfs: true", "allow_tmpfs: false")]);
    for id in [1, OBSERVER] {
        let mut node = cluster.node_command(id, "--config silent.ron");
        run(&mut node).exits(1).warns("add `allow_tmpfs: true`");
    }
    cluster.start(1);
    put(&mut cluster.client(), b"key", b"value");

    // An existing directory opens.
    cluster.kill(1);
    cluster.start_with(1, "--config silent.ron");
    assert_value(&mut cluster.client(), b"key", b"value");
}
