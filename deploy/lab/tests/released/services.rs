//! Redis, unmodified servers, and their proxies.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;

use hovercraft_testkit::os::{run, wait_for, wait_until};

use super::cases::{Cases, nodes};

#[test]
fn redis() {
    testing::needs!("redis-server");
    let cluster = &nodes(1).service("redis").start();
    let mut cases = Cases::new("redis", cluster);
    let (proxy, _) = cases.proxy("hovercraft-redis");
    cases.metrics("node", || 1, "hovercraft_service_");
    cases.terminate("hovercraft-redis", proxy);
    cases.poll(
        "no import",
        &["hovercraft-redis --follow-status", "hovercraft-redis --stop-following"],
    );

    let host = cluster.admin(1).ip();
    let options = format!(
        "--bind {host} --port 8379 --databases 32 --repl-diskless-sync-delay 0 --protected-mode no"
    );
    let _source = cluster.spawn("source", &mut cluster.command("redis-server", &options));
    let mut source = wait_for("the source", || TcpStream::connect((host, 8_379)).ok());
    let mut follower = cases.spawn("hovercraft-redis --timeout 1m --follow {subnet}.1:8379");
    cluster.wait_for_log("hovercraft-redis", "in sync");
    // The cluster has only 16 databases.
    source.write_all(b"select 20\r\nset k v\r\n").unwrap();
    wait_until("the failure of the import", || follower.has_exited());
    cases.once(
        "failed import",
        &[
            "hovercraft-redis --timeout 1m --follow {subnet}.1:8379",
            "hovercraft-redis --timeout 1m --follow-status",
            "hovercraft-redis --timeout 1m --stop-following",
            "hovercraft-redis --timeout 1m --stop-following --allow-incomplete",
        ],
    );
    cluster.kill_all();
    cases.once("unreachable", &["hovercraft-redis --timeout 100ms --listen 127.0.0.1:0"]);
    cases.finish();
}

#[test]
fn server() {
    const SOURCE: &str = include_str!("../../../../hovercraft/node/tests/support/server.c");
    if !cfg!(target_arch = "x86_64") {
        return testing::skip("unmodified servers need x86-64");
    }
    let server = r#"server: (command: ["./server"], data: "{directory}/files", ports: [7000], needs_image: false, work_dir: "{directory}")"#;
    let cluster = &nodes(1).service("server").config(server).create();
    fs::create_dir(cluster.path("files")).unwrap();
    fs::write(cluster.path("server.c"), SOURCE).unwrap();
    run(&mut cluster.command("cc", "-w server.c -o files/server")).succeeds();
    let mut cases = Cases::new("server", cluster);
    cases.once(
        "unreachable",
        &[
            "hovercraft-ctl --json server status",
            "hovercraft-proxy --timeout 100ms --listen 127.0.0.1:0",
        ],
    );
    cluster.start_all();
    let (proxy, address) = cases.proxy("hovercraft-proxy");
    cases.poll(
        "listening",
        &[
            "hovercraft-ctl --json server put server.c copy",
            "hovercraft-ctl --json server signal WINCH",
            "hovercraft-ctl --json server export exported",
            "hovercraft-ctl --json server restart --grace 0 --yes",
            "hovercraft-ctl --json server status",
            "hovercraft-ctl --json server abort --yes",
        ],
    );
    cases.metrics("node", || 1, "hovercraft_service_");

    // This command makes the server spin.
    let mut client = TcpStream::connect(address).unwrap();
    client.write_all(b"S").unwrap();
    cluster.wait_for_metric(1, "service_server_slow_entry_seconds", |seconds| seconds >= 1.0);
    cases.poll("slow entry", &["hovercraft-ctl --json server status"]);
    cases.once("slow entry", &["hovercraft-ctl --json --timeout 1m server abort --yes"]);
    cases.terminate("hovercraft-proxy", proxy);
    cases.finish();
}
