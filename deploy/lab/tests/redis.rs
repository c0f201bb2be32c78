//! The `redis` service on real nodes, behind real Redis proxies.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use hovercraft_lab::action::{Action, Target};
use hovercraft_lab::cluster::{Lab, Plan};
use hovercraft_lab::disks::Disks;
use hovercraft_lab::evidence::takes_part;
use hovercraft_lab::redis::{Client, DOOR, Door, SERVICE, server_of};
use hovercraft_lab::run::{self, ELECTION};
use hovercraft_lab::torment::draw::Kind;
use hovercraft_lab::wire::Wire;

use crate::support::{Idle, alone, in_full, program, real};

fn on_loopback(idle: &Idle) -> Plan {
    Plan {
        service: SERVICE.to_owned(),
        node_program: program("hovercraft-node"),
        wire: None,
        ..idle.plan.clone()
    }
}

fn until(mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < 2 * ELECTION);
        sleep(Duration::from_millis(20));
    }
}

/// The nodes' digests are equal, and their backup holds an RDB file with one key.
fn is_equal_and_saved(folder: &Path) {
    let run = |program: &Path, words: &str| {
        let output =
            Command::new(program).args(words.split(' ')).current_dir(folder).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(
        run(&program("hovercraft-ctl"), "--config cluster.ron compare")
            .ends_with("nodes 1, 2, 3\nequal\n")
    );
    run(&program("hovercraft-ctl"), "--config cluster.ron snapshot save backup");
    run(&program(DOOR), "--extract-rdb backup dump.rdb");
    assert!(run(Path::new("redis-check-rdb"), "dump.rdb").contains(" 1 keys read"));
}

/// `listener` is subscribed to `c`. If only the proxies' heartbeats woke clients, the loop would take over 10 s.
fn is_woken_without_polling(lab: &Lab, config: &Path, listener: &mut Client) {
    let other = Door::start(&program(DOOR), config).unwrap();
    let (mut client, began) = (Client::to(other.address).unwrap(), Instant::now());
    for _ in 0..12 {
        client.ask(&["blpop", "q2", "0.01"]).unwrap();
        client.ask(&["publish", "c", "m"]).unwrap();
        assert_eq!(listener.reply().unwrap().0.at(2).bytes(), b"m");
    }
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    // A proxy that polls appends about 100 entries per second.
    until(|| {
        let before = lab.view.status(1).unwrap().last;
        sleep(Duration::from_millis(500));
        lab.view.status(1).unwrap().last < before + 10
    });
}

/// The finding appears while writes still succeed, and its remedy for a cache ends it.
fn health_warns_before_the_limit(directory: &Path, client: &mut Client) {
    let warns = || {
        let mut health = Command::new(program("hovercraft-ctl"));
        let output =
            health.args(["--config", "cluster.ron", "health"]).current_dir(directory).output();
        String::from_utf8(output.unwrap().stdout).unwrap().contains("cluster: memory: ")
    };
    client.ask(&["config", "set", "maxmemory", "4mb"]).unwrap();
    assert!(!warns());
    client.ask(&["setrange", "large", "2600000", "x"]).unwrap();
    until(warns);
    client.ask(&["set", "small", "x"]).unwrap();
    client.ask(&["config", "set", "maxmemory-policy", "allkeys-lru"]).unwrap();
    until(|| !warns());
}

#[test]
fn a_cluster_begins_with_a_dump_and_its_clients_outlive_each_of_its_servers() {
    testing::needs!("redis-server");
    let (_alone, idle) = (alone(), Idle::new("redis", 3, true));
    // Version 9, database 0, the string n = 7, the end, no checksum.
    let dump = idle.plan.node_program.with_extension("rdb");
    std::fs::write(&dump, b"REDIS0009\xfe\x00\x00\x01n\x017\xff\0\0\0\0\0\0\0\0").unwrap();
    let node =
        format!("#!/bin/sh\nexec {:?} \"$@\" --restore {dump:?}\n", program("hovercraft-node"));
    std::fs::write(&idle.plan.node_program, node).unwrap();
    let mut lab = Lab::up(
        &Plan { node_program: idle.plan.node_program.clone(), ..on_loopback(&idle) },
        &mut |_| {},
    )
    .unwrap();
    lab.wait_for_leader(ELECTION, &|| false).unwrap();
    // Restarted nodes get all their data from the other nodes.
    lab.go_on_with(&program("hovercraft-node")).unwrap();
    std::fs::remove_file(dump).unwrap();
    let config = lab.view.path.join("cluster.ron");
    let door = Door::start(&program(DOOR), &config).unwrap();
    let [mut writer, mut waiter, mut listener, mut watcher] =
        [(); 4].map(|()| Client::to(door.address).unwrap());
    waiter.send(&["blpop", "q", "0"]).unwrap();
    listener.ask(&["subscribe", "c"]).unwrap();
    watcher.ask(&["watch", "q"]).unwrap();
    let script = writer.ask(&["script", "load", "return redis.call('incr', 'n')"]).unwrap();
    for node in 1..=3 {
        server_of(lab.view.process(node).unwrap()).unwrap().signal(libc::SIGKILL).unwrap();
        let counted =
            writer.ask(&["evalsha", str::from_utf8(script.bytes()).unwrap(), "0"]).unwrap();
        assert_eq!(counted.bytes(), (7 + node).to_string().as_bytes());
        until(|| lab.view.dead() == [node]);
        assert!(lab.view.tail_of_log(node).contains("-server was killed by signal 9"));
        lab.act(&Action::Restart { node: Target::Dead }).unwrap();
        until(|| lab.view.status(node).is_ok_and(|it| takes_part(&it) && it.applied == it.last));
    }
    writer
        .ask(&["eval", "redis.call('rpush', 'q', 'a') redis.call('publish', 'c', 'b')", "0"])
        .unwrap();
    assert_eq!(
        [waiter.reply().unwrap().0.at(1).bytes(), listener.reply().unwrap().0.at(2).bytes()],
        [b"a", b"b"]
    );
    watcher.ask(&["multi"]).and_then(|_| watcher.send(&["exec"])).unwrap();
    assert_eq!(watcher.reply().unwrap().1, b"*-1\r\n");
    is_woken_without_polling(&lab, &config, &mut listener);
    is_equal_and_saved(&lab.view.path);
    health_warns_before_the_limit(&lab.view.path, &mut writer);
    let server = server_of(lab.view.process(1).unwrap()).unwrap();
    drop(door);
    lab.view.kill(1, libc::SIGKILL).unwrap();
    until(|| !server.is_alive());
    lab.down().unwrap();
}

#[test]
fn a_door_that_exec_has_started_ends_with_its_lab() {
    testing::needs!("redis-server");
    let (_alone, idle) = (alone(), Idle::new("redis-exec", 1, true));
    let lab = Lab::up(&on_loopback(&idle), &mut |_| ()).unwrap();
    let mut exec = Command::new(env!("CARGO_BIN_EXE_hovercraft-lab"));
    exec.args(["--name", &idle.plan.name, "exec", "--"]).arg(program(DOOR));
    exec.args(["--config", "cluster.ron", "--listen", "127.0.0.1:0"]);
    let mut door = exec.stderr(Stdio::piped()).spawn().unwrap();
    let mut said = BufReader::new(door.stderr.take().unwrap()).lines();
    assert!(said.any(|line| line.unwrap().contains("listening at")));
    lab.down().unwrap();
    // Its last thread may end a moment after its first.
    let ended = (0..200).find_map(|_| {
        sleep(Duration::from_millis(10));
        door.try_wait().unwrap()
    });
    door.kill().and_then(|()| door.wait()).unwrap();
    assert!(ended.is_some(), "it lives on");
}

#[test]
fn histories_hold_over_a_power_cut_and_in_a_long_run_under_torment() {
    testing::needs!("redis-server");
    let (_alone, idle) = (alone(), Idle::new("redis-disk", 3, true));
    let cluster = Plan { disks: Disks::Simulated, ..on_loopback(&idle) };
    let (load_program, length) = (program("lancet"), Duration::from_secs(3));
    let plan = run::Plan {
        cluster,
        load_program,
        rate: 300,
        length,
        scenario: None,
        restart: true,
        keep: false,
        json: None,
    };
    assert!(run::run(&plan, &|| false).unwrap());
    if let Some(cluster) = in_full().then(|| real("redis-torment", Wire::Udp)).flatten() {
        let cluster = Plan { service: SERVICE.to_owned(), idle: "sleep".to_owned(), ..cluster };
        crate::torment::survives(cluster, &[Kind::Kill, Kind::Replace, Kind::PauseLeader]);
    }
}
