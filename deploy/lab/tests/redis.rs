//! The `redis` service on real nodes, behind real Redis proxies.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use hovercraft_lab::action::{Action, Target};
use hovercraft_lab::cluster::{Lab, Plan, View};
use hovercraft_lab::disks::Disks;
use hovercraft_lab::redis::{Client, DOOR, Door, SERVICE, server_of};
use hovercraft_lab::run;
use hovercraft_lab::torment::draw::Kind;
use hovercraft_lab::wire::Wire;
use hovercraft_testkit::os;

use crate::support::{
    Idle, Process, alone, client, in_full, lab_command, program, real, wait_until, with_leader,
};

fn on_loopback(idle: &Idle) -> Plan {
    Plan {
        service: SERVICE.to_owned(),
        node_program: program("hovercraft-node"),
        wire: None,
        ..idle.plan.clone()
    }
}

/// The nodes' digests are equal, and their backup holds an RDB file with one key.
fn is_equal_and_saved(view: &View) {
    let compared = client(view, "hovercraft-ctl", "compare").succeeds();
    assert!(compared.stdout.ends_with("nodes 1, 2, 3\nequal\n"), "{compared}");
    client(view, "hovercraft-ctl", "snapshot save backup").succeeds();
    let extract = ["--extract-rdb", "backup", "dump.rdb"];
    os::run(Command::new(program(DOOR)).args(extract).current_dir(&view.path)).succeeds();
    os::run(Command::new("redis-check-rdb").arg(view.path.join("dump.rdb")))
        .succeeds()
        .prints(" 1 keys read");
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
    let took = began.elapsed();
    testing::timely!(took < Duration::from_secs(5), "12 blocking pops and messages took {took:?}");
    // A proxy that polls appends about 100 entries per second.
    wait_until("an idle log", || {
        let before = lab.view.status(1).unwrap().last;
        sleep(Duration::from_millis(500));
        lab.view.status(1).unwrap().last < before + 10
    });
}

/// Each read is executed once, without a log entry and therefore without a sync. A stall of the machine causes a few
/// retries, and the proxy writes every second.
fn reads_run_on_one_node_outside_the_log(view: &View, client: &mut Client) {
    const READS: u64 = 200;
    let executions = || -> u64 {
        let metrics =
            (1..=3).flat_map(|node| view.ask(node, "GET", "/metrics").unwrap().body).collect();
        let metrics = String::from_utf8(metrics).unwrap();
        let counts =
            metrics.lines().filter(|it| it.starts_with("hovercraft_requests_executed_total"));
        counts.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).sum()
    };
    client.ask(&["set", "n", "7"]).unwrap();
    for read in [&["get", "n"][..], &["eval_ro", "return redis.call('get', 'n')", "0"]] {
        client.ask(read).unwrap();
        let (last, before) = (view.status(1).unwrap().last, executions());
        (0..READS).for_each(|_| assert_eq!(client.ask(read).unwrap().bytes(), b"7"));
        let (entries, executed) = (view.status(1).unwrap().last - last, executions() - before);
        assert!(entries < READS / 4 && executed < 2 * READS, "{read:?}: {entries}, {executed}");
    }
    for _ in 0..20 {
        client.ask(&["set", "brief", "x", "px", "3"]).unwrap();
        sleep(Duration::from_millis(5));
        assert_eq!(client.ask(&["exists", "brief"]).unwrap().bytes(), b"0");
    }
}

/// The finding appears while writes still succeed, and its remedy for a cache ends it.
fn health_warns_before_the_limit(view: &View, client: &mut Client) {
    let warns =
        || self::client(view, "hovercraft-ctl", "health").stdout.contains("cluster: memory: ");
    client.ask(&["config", "set", "maxmemory", "4mb"]).unwrap();
    assert!(!warns());
    client.ask(&["setrange", "large", "2600000", "x"]).unwrap();
    wait_until("the finding", warns);
    client.ask(&["set", "small", "x"]).unwrap();
    client.ask(&["config", "set", "maxmemory-policy", "allkeys-lru"]).unwrap();
    wait_until("its end", || !warns());
}

#[test]
fn a_cluster_begins_with_a_dump_and_its_clients_outlive_each_of_its_servers() {
    testing::needs!("redis-server");
    let (_alone, idle) = (alone(), Idle::new("redis", 3, true));
    // Version 9, database 0, the string n = 7, the end, no checksum.
    let dump = idle.plan.node_program.with_extension("rdb");
    std::fs::write(&dump, b"REDIS0009\xfe\x00\x00\x01n\x017\xff\0\0\0\0\0\0\0\0").unwrap();
    idle.start_nodes_with(&format!("--restore {dump:?}"));
    let (mut lab, _) =
        with_leader(&Plan { node_program: idle.plan.node_program.clone(), ..on_loopback(&idle) });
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
        wait_until("the end of the node", || lab.view.dead() == [node]);
        assert!(lab.view.tail_of_log(node).contains("-server was killed by signal 9"));
        lab.act(&Action::Restart { node: Target::Dead }).unwrap();
        // A node calls itself a voter before the change is committed. The next kill could then end the majority.
        wait_until("its return", || lab.view.ask(node, "GET", "/readyz").is_ok());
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
    reads_run_on_one_node_outside_the_log(&lab.view, &mut writer);
    is_equal_and_saved(&lab.view);
    health_warns_before_the_limit(&lab.view, &mut writer);
    let server = server_of(lab.view.process(1).unwrap()).unwrap();
    drop(door);
    lab.view.kill(1, libc::SIGKILL).unwrap();
    wait_until("the end of the server", || !server.is_alive());
    lab.down().unwrap();
}

#[test]
fn a_door_that_exec_has_started_ends_with_its_lab() {
    testing::needs!("redis-server");
    let (_alone, idle) = (alone(), Idle::new("redis-exec", 1, true));
    let lab = Lab::up(&on_loopback(&idle), &mut |_| ()).unwrap();
    let mut exec = lab_command(&format!("--name {} exec --", idle.plan.name));
    exec.arg(program(DOOR)).args(["--config", "cluster.ron", "--listen", "127.0.0.1:0"]);
    let mut door = Process::spawn(exec.stderr(Stdio::piped()));
    let mut said = BufReader::new(door.stderr.take().unwrap()).lines();
    assert!(said.any(|line| line.unwrap().contains("listening at")));
    lab.down().unwrap();
    // Its last thread may end a moment after its first.
    wait_until("its end", || door.has_exited());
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
