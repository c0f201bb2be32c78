//! The limits and the resets of a server, as its clients and its operator see them.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;

use hovercraft_testkit::PATIENCE;
use hovercraft_testkit::os::{built, run};

use crate::cluster::{assert_equal, builder, ctl, start_nodes, start_proxies};
use crate::load::Connection;
use crate::servers::GREEDY;
use crate::site::{self, Site, local, shell};

/// The MiB that the server could take, and the error that stopped it.
fn take(server: &mut Connection, command: &str) -> (u64, String) {
    let reply = server.ask(command);
    let (count, error) = reply.split_once(' ').unwrap();
    (count.parse().unwrap(), error.to_owned())
}

fn limits_fail_calls_on_all_nodes(site: &Site) {
    let cluster = &builder(site).create();
    cluster.edit("check: later", r#"memory_max: "32MiB", disk_max: "16MiB""#);
    start_nodes(cluster, "");
    let (_proxies, ports) = start_proxies(site, cluster);
    let server = &mut Connection::to(ports[0]);
    let ((memory, lacks_memory), (disk, lacks_disk)) = (take(server, "m"), take(server, "d"));
    assert_eq!([lacks_memory, lacks_disk], ["Cannot allocate memory", "No space left on device"]);
    assert!((16..24).contains(&memory) && (8..16).contains(&disk), "{memory} and {disk} MiB");
    cluster.ctl_until("server status", |it| {
        let lines =
            ["\ndisk:       16 MiB of 16 MiB\n", " of 32 MiB\n", "exceed its memory_max of 32 MiB"];
        lines.iter().all(|line| it.stdout.contains(line))
    });

    cluster.edit(r#"disk_max: "16MiB""#, r#"disk_max: "20MiB""#);
    ctl(cluster, "settings apply");
    assert_eq!(take(server, "d"), (4, "No space left on device".to_owned()));
    cluster.ctl_until("server status --json", |it| {
        let is_right = |node: usize| {
            let status = &it.json()[node];
            status["disk_bytes"] == 20 << 20
                && status["starts"] == 1
                && status["needs_restart"] == false
        };
        it.is_success() && (0..3).all(is_right)
    });
    assert_equal(cluster);
}

#[test]
fn a_server_at_its_limits_gets_errors_until_they_are_raised() {
    site::with(&GREEDY, limits_fail_calls_on_all_nodes);
}

#[test]
fn a_reset_reaches_the_client_of_a_proxy() {
    site::with(&GREEDY, |site| {
        let cluster = &builder(site).create();
        start_nodes(cluster, "");
        let (_proxies, ports) = start_proxies(site, cluster);
        let reset = Err(ErrorKind::ConnectionReset);
        for (command, ending) in [("r", reset), ("close, with unread input", reset), ("c", Ok(4))] {
            let (mut socket, mut reply) =
                (TcpStream::connect(local(ports[0])).unwrap(), Vec::new());
            socket.set_read_timeout(Some(PATIENCE)).unwrap();
            socket.write_all(command.as_bytes()).unwrap();
            assert_eq!(socket.read_to_end(&mut reply).map_err(|it| it.kind()), ending, "{command}");
            assert_eq!(reply, b"half");
        }
    });
}

#[test]
fn a_reset_reaches_the_client_of_server_try() {
    site::with(&GREEDY, |site| {
        let client = r#"bash -c 'exec 3<>/dev/tcp/$HOST/$PORT; printf r >&3; cat <&3 2>&1 | grep "reset by peer"'"#;
        let mut trial =
            shell(r#"exec "$0" server try --listen 127.0.0.1:0 --data "$1" --client "${@:2}""#);
        trial
            .arg(built("hovercraft-ctl"))
            .arg(&site.data)
            .args([client, "--"])
            .args(site.command());
        run(&mut trial).succeeds();
    });
}
