//! Clusters on the Soft-RoCE devices of `deploy/guest/soft-roce.sh`.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Instant;

use super::*;

fn start_on(cluster: &TestCluster, id: u8, device: u8) {
    let line = format!("--rdma rxe{device} -- --id {id}");
    cluster.adopt(id, cluster.spawn(id, &mut cluster.command(program("hovercraft-node"), &line)));
}

/// It needs four devices. Nodes 1 and 2 use RDMA, and node 3 at first does not.
#[test]
#[ignore = "deploy/tests/rdma.sh runs it"]
fn members_and_links_come_and_go() {
    let timing = r#"timing: (heartbeat: "200ms", election_min: "3s", election_max: "4s")"#;
    let cluster = nodes().mode("raft").config(timing).create();
    let ours = |name: &str, line: &str| cluster.command(program(name), line);
    let node = |line: &str| ours("hovercraft-node", line);
    let system = |name: &str, line: &str| run(&mut cluster.command(name, line)).succeeds();
    let start_on_rdma = |id| start_on(&cluster, id, id);
    let shows = |line: &str| {
        eventually(line, || cluster.ctl("status --timeout 5s").stdout.lines().any(|it| it == line));
    };
    let mut written = 0;
    let mut writes = || {
        written += 1;
        assert_eq!(number(run(&mut ours("kvctl", "--timeout 30s incr n"))), written);
    };

    run(&mut node("doctor --for rdma --id 1 --rdma rxe1")).succeeds().prints("RDMA");
    let refused = run(&mut node("--rdma mlx5_0 -- --id 1"));
    assert!(!refused.warns("choose one of these: rxe1, rxe2").is_success());

    start_on_rdma(1);
    start_on_rdma(2);
    cluster.start(3);
    shows("node 1: RDMA to 2; UDP to 3");
    writes();
    cluster.wait_for_log(1, "it does not use RDMA");

    cluster.stop(3);
    start_on_rdma(3);
    shows("node 3: RDMA to 1, 2");
    eventually("health", || cluster.ctl("health --timeout 5s").is_success());
    writes();

    // A request without the cluster key is refused.
    let mut admin = TcpStream::connect(cluster.admin(1)).unwrap();
    admin.write_all(b"POST /rdma HTTP/1.1\r\nHost: node\r\n\r\n").unwrap();
    let status = BufReader::new(admin).lines().next().unwrap().unwrap();
    assert!(status.contains(" 401"), "{status}");

    system("ip", "link set cable2 down");
    shows("node 2: UDP to 1, 3");
    writes();
    assert!(!run(&mut node("doctor --for rdma --rdma rxe2")).prints("state DOWN").is_success());
    system("ip", "link set cable2 up");
    shows("node 2: RDMA to 1, 3");
    writes();

    // Unlike a NIC's driver, Soft-RoCE cannot take a device from its users. So the connections must end first.
    system("ip", "link set cable2 down");
    shows("node 2: UDP to 1, 3");
    let mut removal = Process::spawn(&mut cluster.command("rdma", "link delete rxe2"));
    eventually("the removal", || !Path::new("/sys/class/infiniband/rxe2").exists());
    assert_eq!(removal.exit_code(), Some(0));
    writes();
    system("rdma", "link add rxe2 type rxe netdev roce2");
    system("ip", "link set cable2 up");
    shows("node 2: RDMA to 1, 3");
    writes();

    let by_sockets = || -> u64 {
        let statuses = cluster.ctl("status --timeout 5s --json").succeeds().json();
        let counters = statuses.as_array().unwrap().iter().map(|it| &it["counters"]["backend"]);
        counters.map(|it| it["sockets_received"].as_u64().unwrap()).sum()
    };
    let before = by_sockets();
    let load = "--rdma rxe4 -- --workload kv --rate 40 --duration 10s --timeout 10s --idle sleep";
    run(&mut ours("lancet", load)).succeeds();
    let packets = by_sockets() - before;
    assert!(packets < 200, "{packets} packets of 400 requests came through the sockets");
}

const ELECTION_MAX_MS: f64 = 3000.0;

/// The ticks of all processors, and those in which they were idle.
fn ticks() -> (u64, u64) {
    let stat = fs::read_to_string("/proc/stat").unwrap();
    let fields = stat.split_whitespace().skip(1).take(7);
    let ticks: Vec<u64> = fields.map(|it| it.parse().unwrap()).collect();
    (ticks.iter().sum(), ticks[3])
}

/// Replaces the leader of five nodes under writes. Returns the longest gap between acknowledged writes, in milliseconds.
fn replace_the_leader(wire: &str) -> f64 {
    let timing = format!(
        r#"timing: (heartbeat: "400ms", election_min: "1500ms", election_max: "{ELECTION_MAX_MS}ms")"#
    );
    let cluster = &nodes().nodes(5).mode("raft").config(timing).create();
    let start =
        |id, host| if wire == "UDP" { cluster.start(id) } else { start_on(cluster, id, host) };
    let is_connected = || {
        let has_four_peers = |line: &&str| {
            line.split_once("RDMA to ")
                .is_some_and(|it| it.1.split(", ").count() == 4 && !it.1.contains(';'))
        };
        let connected =
            || cluster.ctl("status --timeout 10s").stdout.lines().filter(has_four_peers).count();
        (1..=5).all(|id| cluster.status(id).is_some()) && (wire == "UDP" || connected() == 5)
    };
    (1..=5).for_each(|id| start(id, id));
    eventually("a leader", || cluster.status(1).is_some_and(|it| it.leader.is_some()));
    eventually("the connections", is_connected);
    // A closed loop, because a busy host leaves the guest too little time for any fixed rate.
    let load = "--workload kv --value 1440 --reads 0 --open 1 --duration 30m --timeout 30s --idle sleep --json report.json";
    let mut lancet = cluster.spawn("lancet", &mut cluster.command(program("lancet"), load));
    eventually("three seconds with writes", || {
        assert!(!lancet.has_exited());
        let log = cluster.log("lancet");
        log.matches("/s answered").count() - log.matches(" 0/s answered").count() >= 3
    });

    let leader = wait_for("the leader", || cluster.status(1)?.leader);
    let (began, before) = (Instant::now(), ticks());
    cluster.kill(leader);
    for port in [8200, 9200] {
        cluster.edit(&format!(".{leader}:{port}"), &format!(".6:{port}"));
    }
    start(leader, 6);
    let (data, admin) = (cluster.data(leader), cluster.admin(leader));
    let line =
        format!("members replace --id {leader} --data {data} --admin {admin} --timeout 300s");
    cluster.ctl(&line).succeeds();
    let (took, after) = (began.elapsed().as_secs(), ticks());
    eventually("the connections", is_connected);

    lancet.signal(Signal::TERM);
    assert_eq!(lancet.exit_code(), Some(143));
    let report: Value =
        serde_json::from_slice(&fs::read(cluster.path("report.json")).unwrap()).unwrap();
    let gap = report["longest_write_gap_ms"].as_f64().unwrap();
    let idle = 100 * (after.1 - before.1) / (after.0 - before.0);
    println!(
        "{wire}: the replacement took {took} s, the processors were {idle} % idle, and the longest write gap was {gap:.0} ms"
    );
    gap
}

/// It needs six devices. The run on kernel UDP shows what the emulation alone costs.
#[test]
#[ignore = "deploy/tests/rdma.sh runs it"]
fn the_leader_is_replaced() {
    replace_the_leader("UDP");
    assert!(
        replace_the_leader("RDMA") <= 3.0 * ELECTION_MAX_MS,
        "on RDMA, writes stalled for more than three election timeouts. If they did on UDP too, repeat this on an idle host"
    );
}
