//! Operates a cluster on the four Soft-RoCE devices of `deploy/guest/soft-roce.sh`. Nodes 1 and 2 use RDMA, and node 3 at
//! first does not.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;

use super::*;

#[test]
#[ignore = "deploy/tests/rdma.sh runs it"]
fn members_and_links_come_and_go() {
    let timing = r#"timing: (heartbeat: "200ms", election_min: "3s", election_max: "4s")"#;
    let cluster = nodes().mode("raft").config(timing).create();
    let ours = |name: &str, line: &str| cluster.command(program(name), line);
    let node = |line: &str| ours("hovercraft-node", line);
    let system = |name: &str, line: &str| run(&mut cluster.command(name, line)).succeeds();
    let start_on_rdma = |id: u8| {
        cluster.adopt(id, cluster.spawn(id, &mut node(&format!("--rdma rxe{id} -- --id {id}"))));
    };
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
