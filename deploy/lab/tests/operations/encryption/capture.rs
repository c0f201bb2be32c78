//! Sends a marker through every path, and captures the bridge that connects all hosts. Each path has its own capture,
//! which must show the marker without encryption, and must not show it with encryption.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};

use hovercraft_config::Encryption;
use hovercraft_testkit::processes::{Network, OBSERVER};

use super::*;

const MARKER: &str = "confidential-marker";

/// Ends a capture. Packets reach the file in order.
const END: &str = "end-of-capture";

/// On the clients' loopback interface, which is not captured.
const PROXY: &str = "127.0.0.1:17000";

struct Site {
    cluster: TestCluster,
    is_encrypted: bool,
}

impl Site {
    fn start(builder: Builder, encryption: Encryption) -> Self {
        let builder = builder.client_keys().encryption(encryption).steady().observers(1);
        let cluster = builder.namespaces().unwrap().create();
        cluster.start_all();
        healthy(&cluster);
        Self { cluster, is_encrypted: encryption == Encryption::Required }
    }

    /// Checks the packets that match tcpdump's `filter` while `action` runs.
    #[track_caller]
    fn check(&self, path: &str, filter: &str, action: impl FnOnce(&TestCluster)) {
        let (cluster, name) = (&self.cluster, path.replace(' ', "-"));
        let options = format!("-i any -n -Z root -B 262144 --immediate-mode -U -w {name}.pcap");
        let mut command = cluster.command_on(Network::BRIDGE, "tcpdump", &options);
        let mut tcpdump = cluster.spawn(&name, command.arg(format!("({filter}) or udp port 9")));
        cluster.wait_for_log(&name, "listening on");
        action(cluster);
        UdpSocket::bind("0.0.0.0:0")
            .unwrap()
            .send_to(END.as_bytes(), (cluster.data(1).ip(), 9))
            .unwrap();
        let has =
            |bytes: &[u8], text: &str| bytes.windows(text.len()).any(|it| it == text.as_bytes());
        let file = cluster.path(format!("{name}.pcap"));
        let captured =
            wait_for("the capture's end", || fs::read(&file).ok().filter(|it| has(it, END)));
        tcpdump.signal(Signal::INT);
        assert_eq!(tcpdump.exit_code(), Some(0));
        assert!(
            cluster.log(&name).contains("\n0 packets dropped by kernel"),
            "{}",
            cluster.log(&name)
        );
        assert_eq!(has(&captured, MARKER), !self.is_encrypted, "{path}");
        println!("{path}: {} bytes, encrypted: {}", captured.len(), self.is_encrypted);
    }

    /// Without encryption, only the packets of the path itself count. With it, all packets do.
    #[track_caller]
    fn path(&self, path: &str, packets: &str, action: impl FnOnce(&TestCluster)) {
        self.check(path, if self.is_encrypted { "ip" } else { packets }, action);
    }

    fn start_proxy(&self, name: &str) -> Process {
        let mut command = self.cluster.command(program(name), &format!("--listen {PROXY}"));
        let proxy = self.cluster.spawn(name, &mut command);
        wait_until("the proxy", || TcpStream::connect(PROXY).is_ok());
        proxy
    }
}

#[track_caller]
fn kv(cluster: &TestCluster, line: &str) -> Output {
    run(&mut cluster.command(program("kvctl"), &format!("--timeout 20s {line}"))).succeeds()
}

/// Packets from and to the clients' host, and between the nodes.
const FROM_CLIENT: &str = "udp and src host 10.77.0.100";
const TO_CLIENT: &str = "udp and dst host 10.77.0.100";
const AMONG_NODES: &str = "udp and not host 10.77.0.100";

/// The kinds of message between nodes that carry a recovered body and a snapshot.
const BODY_CHUNKS: &str = "udp and not host 10.77.0.100 and udp[17] = 9";
const SNAPSHOT_CHUNKS: &str = "udp and not host 10.77.0.100 and udp[17] = 17";

const BOTH: [Encryption; 2] = [Encryption::Off, Encryption::Required];

#[test]
#[ignore = "deploy/tests/encryption.sh runs it"]
fn requests_replies_and_all_copies_of_the_state() {
    for encryption in BOTH {
        let site = Site::start(nodes(), encryption);
        let long = MARKER.repeat(1_000);
        site.path("a request", FROM_CLIENT, |it| drop(kv(it, &format!("put short {MARKER}"))));
        site.path("a long request", FROM_CLIENT, |it| drop(kv(it, &format!("put long {long}"))));
        site.path("a reply", TO_CLIENT, |it| drop(kv(it, "get short").prints(MARKER)));
        site.path("a long reply", TO_CLIENT, |it| drop(kv(it, "get long").prints(&long)));
        site.path("a watch", "tcp", |it| {
            let _watch =
                it.spawn("watch", &mut it.command(program("kvctl"), "watch short --rev 2"));
            it.wait_for_log("watch", MARKER);
        });
        site.path("python", "udp", |it| {
            let script = format!(
                "import asyncio\nfrom hovercraft import kv\nasync def main():\n async with kv.Store('cluster.ron') as store:\n  \
                 await store.put('python', '{MARKER}')\n  print(await store.get('python'))\nasyncio.run(main())"
            );
            let mut python = it.command("python3", "-c");
            python.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/../../hovercraft/client/python"));
            python.env("HOVERCRAFT_LIBRARY", testing::shared_library("hovercraft-c").unwrap());
            run(python.arg(script)).succeeds().prints(MARKER);
        });
        let follower = 1 + site.cluster.leader() % 3;
        site.path("a recovered body", BODY_CHUNKS, |it| {
            it.network().drop_packets(follower, "ip saddr 10.77.0.100 ip protocol udp");
            kv(it, &format!("put recovered {MARKER}"));
            it.ctl("--timeout 20s compare").succeeds();
            it.network().stop_dropping(follower);
        });
        site.path("a snapshot", SNAPSHOT_CHUNKS, |it| {
            it.stop(follower);
            it.start(follower);
            healthy(it);
            it.ctl("--timeout 20s compare").succeeds();
        });
        site.path("a backup", "tcp", |it| drop(it.ctl("snapshot save backup").succeeds()));
        let await_observer = |it: &TestCluster| {
            let commit = it.report(it.leader()).unwrap().commit as f64;
            it.wait_for_metric(OBSERVER, "observer_applied_index", |index| index >= commit);
        };
        site.path("the snapshot of an observer", "tcp", |it| {
            it.start(OBSERVER);
            await_observer(it);
        });
        site.path("the log of an observer", "tcp", |it| {
            kv(it, &format!("put observed {MARKER}"));
            await_observer(it);
        });
    }
}

#[test]
#[ignore = "deploy/tests/encryption.sh runs it"]
fn appends_in_mode_raft() {
    for encryption in BOTH {
        let site = Site::start(nodes().mode("raft"), encryption);
        site.path("an append", AMONG_NODES, |it| drop(kv(it, &format!("put key {MARKER}"))));
    }
}

#[test]
#[ignore = "deploy/tests/encryption.sh runs it"]
fn both_proxies() {
    let memcached = r#"server: (command: ["memcached", "-u", "root", "-t", "1"], ports: [11211], needs_image: false, work_dir: "{directory}")"#;
    for encryption in BOTH {
        for (name, builder, [write, read]) in [
            (
                "hovercraft-redis",
                nodes().service("redis"),
                [format!("set key {MARKER}"), "get key".to_owned()],
            ),
            (
                "hovercraft-proxy",
                nodes().service("server").config(memcached),
                [format!("set key 0 0 {}\r\n{MARKER}", MARKER.len()), "get key".to_owned()],
            ),
        ] {
            let site = Site::start(builder, encryption);
            let _proxy = site.start_proxy(name);
            let ask = |request: &str, expected: &str| {
                eventually("the proxy's reply", || {
                    let mut reply = String::new();
                    let _ = TcpStream::connect(PROXY).and_then(|mut socket| {
                        socket.set_read_timeout(Some(PATIENCE))?;
                        socket.write_all(format!("{request}\r\nquit\r\n").as_bytes())?;
                        socket.read_to_string(&mut reply)
                    });
                    reply.contains(expected)
                });
            };
            let stored = if name == "hovercraft-redis" { "+OK\r\n+OK" } else { "STORED" };
            site.path(&format!("{name} write"), FROM_CLIENT, |_| ask(&write, stored));
            // A server's output comes from the voters' admin ports, over TCP.
            site.path(&format!("{name} read"), "dst host 10.77.0.100", |_| ask(&read, MARKER));
        }
    }
}
