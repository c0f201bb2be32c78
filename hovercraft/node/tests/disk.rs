//! Processes with `durability: disk` (HC11d, HC15): all killed at once, data directories corrupted, swapped and wiped,
//! keys and addresses changed.

use std::process::Command;

use crate::support::*;

fn with_disks(count: u8, mode: &str) -> Builder {
    nodes(count).mode(mode).on_disk().config(EARLY_SNAPSHOTS).config("idle: auto")
}

/// Verifies the directory of node 3, which needs no cluster.ron.
fn verify(cluster: &TestCluster) -> Output {
    run(Command::new(CTL).args(["storage", "verify", "--json"]).arg(cluster.path("data/3")))
}

fn flip(cluster: &TestCluster, file: &Value, at: u64) {
    let path = cluster.path("data/3").join(file.as_str().unwrap());
    let mut bytes = fs::read(&path).unwrap();
    bytes[usize::try_from(at).unwrap()] ^= 4;
    fs::write(path, bytes).unwrap();
}

/// Asserts that a node fails to start and that its last log line contains this text.
#[track_caller]
fn refuses(cluster: &TestCluster, id: u8, words: &str) {
    assert_eq!(cluster.spawn_node(id, "").exit_code(), Some(1));
    assert!(cluster.log(id).lines().last().unwrap().contains(words), "{words}");
}

/// Writes until each running node has a snapshot on its disk, besides that of the bootstrap.
fn fill(cluster: &TestCluster) {
    let mut client = cluster.client();
    wait_until("snapshots", || {
        (0..10).for_each(|_| _ = put(&mut client, b"long", &[7; 60_000]));
        cluster.running().iter().all(|&id| cluster.metric(id, "disk_snapshots_total") > Some(1.0))
    });
    assert!(client.close(PATIENCE));
}

#[test]
fn hc11d_all_are_killed_at_once_and_go_on_with_their_cluster_and_its_sessions() {
    concurrently(["hovercraft", "raft"], |mode| {
        let cluster = with_disks(3, mode).start();
        let mut client = cluster.client();
        let life = |id| cluster.report(id).map(|it| (it.cluster_id, it.incarnation, it.sessions));
        for round in 1..=2 {
            assert_eq!(increment(&mut client, b"n", 100).last(), Some(&(100 * round)));
            if round == 2 {
                fill(&cluster);
            }
            equal_states(&cluster);
            let before = ALL.map(life);
            // Do not wait for them to exit.
            ALL.into_iter().for_each(|id| cluster.signal(id, Signal::KILL));
            cluster.start_all();
            cluster.leader();
            wait_until("the same lives and sessions", || ALL.map(life) == before);
        }
        assert_eq!(increment_once(&mut client, b"n"), 201);
        equal_states(&cluster);
    });
}

#[test]
fn hc15b_a_torn_write_is_cut_damage_is_named_and_a_wiped_folder_is_a_new_life() {
    let cluster = &with_disks(3, "hovercraft").start();
    fill(cluster);
    let (mut client, life) = (cluster.client(), cluster.report(3).unwrap().incarnation);
    assert!(
        verify(cluster).json()["message"]
            .as_str()
            .unwrap()
            .contains("a running node is using this")
    );
    let found = wait_for("a log that ends within a file", || {
        increment_once(&mut client, b"n");
        equal_states(cluster);
        cluster.stop(3);
        let found =
            Some(verify(cluster)).filter(|it| it.json()["end"]["offset"].as_u64() >= Some(8_192));
        if found.is_none() {
            cluster.start(3);
        }
        found
    });
    let found = found.succeeds().json();
    assert_eq!((&found["damage"], &found["incarnation"]), (&Value::Null, &json!(life)));
    let (last, end) = (&found["end"]["file"], found["end"]["offset"].as_u64().unwrap());
    for (file, at) in [(last, end - 8_192), (&found["snapshots"][0]["file"], 30_000)] {
        flip(cluster, file, at);
        let damage = &verify(cluster).exits(1).json()["damage"];
        assert_eq!(&damage["file"], file);
        let (name, offset) = (file.as_str().unwrap(), &damage["offset"]);
        refuses(cluster, 3, &format!("{name} is corrupt at offset {offset}"));
        flip(cluster, file, at);
    }
    flip(cluster, last, end - 1);
    cluster.start(3);
    equal_states(cluster);
    assert_eq!(cluster.metric(3, "disk_torn_writes_total"), Some(1.0));
    fs::rename(cluster.path("data/3"), cluster.path("aside")).unwrap();
    assert_eq!(cluster.exit_code(3), Some(1), "it goes on without its folder");
    cluster.start(3);
    cluster.wait_for_report(3, |it| it.standing == "voter" && it.incarnation != life);
    let count = increment_once(&mut client, b"n");
    equal_states(cluster);
    // The snapshot that it received is on its disk.
    cluster.kill_all();
    cluster.start(2);
    cluster.start(3);
    assert_eq!(increment_once(&mut client, b"n"), count + 1);
    equal_states(cluster);
}

#[test]
fn a_folder_that_is_taken_or_of_another_is_refused_by_name() {
    let cluster = &with_disks(3, "raft").create();
    cluster.edit("{id}", "1");
    cluster.start(1);
    wait_for("a start", || cluster.status(1));
    refuses(cluster, 2, "another process has locked this data directory");
    cluster.kill(1);
    refuses(cluster, 2, "to member 1, but this node is configured for member 2");
    cluster.edit("mode: raft", "mode: raft, service: synthetic");
    refuses(cluster, 1, "to service kv, but this node is configured for service synthetic");
    cluster.edit("mode: raft", "mode: hovercraft");
    refuses(cluster, 1, "to mode raft, but this node is configured for mode hovercraft");
    cluster.edit("(key_file", "(name: \"orders\", key_file");
    refuses(cluster, 1, "to cluster hovercraft, but this node is configured for cluster orders");
}

#[test]
fn hc6b_a_folder_wants_the_key_that_it_was_written_under_until_the_rotation_is_done() {
    let cluster = &with_disks(1, "raft").start();
    fill(cluster);
    cluster.kill(1);
    write_keys(cluster, &[0x5A]);
    refuses(cluster, 1, "add that key as the second line");
    write_keys(cluster, &[0x5A, 9]);
    cluster.start(1);
    wait_for("the new key", || {
        cluster.report(1)?.keys.filter(|it| it.wraps.as_ref() == Some(&it.sends))
    });
    assert_eq!(increment_once(&mut cluster.client(), b"n"), 1);
    cluster.kill(1);
    write_keys(cluster, &[0x5A]);
    cluster.start(1);
    assert_eq!(increment_once(&mut cluster.client(), b"n"), 2);
}

#[test]
fn hc11d_all_come_back_at_other_addresses() {
    let cluster = with_disks(3, "raft").start();
    assert_eq!(increment_once(&mut cluster.client(), b"n"), 1);
    cluster.kill_all();
    cluster.edit(":8200", ":8201");
    cluster.start_all();
    let leader = cluster.leader();
    wait_until("the log to say so", || !cluster.get(leader, "/members").contains(":8200"));
    assert_eq!(increment_once(&mut cluster.client(), b"n"), 2);
    equal_states(&cluster);
}

#[test]
fn a_cluster_in_memory_comes_to_disks_by_a_snapshot() {
    let cluster = nodes(3).start();
    let save = |name| {
        equal_states(&cluster);
        cluster.ctl(&format!("snapshot save {name}")).succeeds();
    };
    assert_eq!(increment_once(&mut cluster.client(), b"n"), 1);
    save("first");
    let disk = format!(r#"durability: disk, data_dir: "data/{{id}}", {EARLY_SNAPSHOTS}"#);
    cluster.edit("durability: memory", &disk);
    cluster.restart(3);
    cluster.wait_for_log(3, "another `durability`");
    // The option may stay on the command line.
    for count in 2..=3 {
        cluster.kill_all();
        cluster.start_all_with("--restore first");
        assert_eq!(increment_once(&mut cluster.client(), b"n"), count);
    }
    save("second");
    cluster.kill_all();
    let refused = run(&mut cluster.node_command(1, "--restore second"));
    refused.exits(1).warns("--restore would bootstrap another one");
    cluster.start_all();
    assert_eq!(increment_once(&mut cluster.client(), b"n"), 4);
}

#[test]
fn hc15a_a_write_does_not_wait_for_an_earlier_sync_and_survives_a_kill() {
    const WRITERS: u8 = 4;
    let directory = tempfile::tempdir().unwrap();
    let library = directory.path().join("slow_sync.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/slow_sync.c");
    run(Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library)).succeeds();
    let program = Program::from(NODE).env("LD_PRELOAD", library.to_str().unwrap());
    let builder = TestCluster::processes(program).nodes(3).on_disk().steady();
    let cluster = &builder.config(EARLY_SNAPSHOTS).start();
    let median_latency = |key: u8, pause_ms: u64| {
        let mut client = cluster.client();
        let mut write = |count: u64| {
            // Uneven pauses keep the writers from joining one batch.
            thread::sleep(Duration::from_millis(pause_ms * (count * 7 + u64::from(key)) % 53));
            let began = Instant::now();
            assert_eq!(increment_once(&mut client, &[key]), count.cast_signed());
            began.elapsed()
        };
        let mut latencies: Vec<Duration> = (1..=40).map(&mut write).collect();
        latencies.sort_unstable();
        latencies[latencies.len() / 2]
    };
    let alone = median_latency(WRITERS, 0);
    let together = thread::scope(|scope| {
        let writers: Vec<_> =
            (0..WRITERS).map(|key| scope.spawn(move || median_latency(key, 13))).collect();
        writers.into_iter().map(|writer| writer.join().unwrap()).max().unwrap()
    });
    // Without overlap, the ratio is 1.5.
    testing::timely!(together < alone * 5 / 4, "{together:?} together, and {alone:?} alone");
    let limits = ALL.map(|id| cluster.metric(id, "disk_concurrent_writes_limit").unwrap());
    testing::timely!(limits.iter().any(|&limit| limit > 1.0), "{limits:?}");

    cluster.kill_all();
    cluster.start_all();
    let mut client = cluster.client();
    (0..=WRITERS).for_each(|key| assert_eq!(increment_once(&mut client, &[key]), 41));
}
