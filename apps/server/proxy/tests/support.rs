//! Three node processes and their proxies.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

use hovercraft_node::Services;
use hovercraft_testkit::os::Output;
pub(crate) use hovercraft_testkit::os::{Process, run, wait_for, wait_until};
use hovercraft_testkit::processes::{patient, run_as_node};
use hovercraft_testkit::{Builder, Program};
pub(crate) use hovercraft_testkit::{PATIENCE, TestCluster};
use server_service::control::Control;

pub(crate) const MEMCACHED: &str =
    r#"command: ["memcached", "-p", "11211", "-c", "4000"], ports: [11211]"#;

#[test]
#[ignore = "runs as a node of the other tests"]
fn node() {
    run_as_node(|words| hovercraft_node::follow("test", &Services::new().with_ours(), words));
}

/// Like [`serving_an_image`], for a server that the first proxy starts from the hosts' files.
pub(crate) fn serving(server: &str) -> Builder {
    serving_an_image(&format!("needs_image: false, {server}"))
}

/// A cluster without multicast. `server` is the content of that section.
pub(crate) fn serving_an_image(server: &str) -> Builder {
    let server = format!(r#"server: ({server}, work_dir: "{{directory}}"), fan_out: unicast"#);
    TestCluster::processes(Program::test("support::node")).service("server").config(server)
}

/// Waits until each node has a complete snapshot in its data directory.
pub(crate) fn wait_for_snapshots(nodes: &TestCluster) {
    for id in 1..=3 {
        let files = || fs::read_dir(nodes.path(format!("data/{id}"))).unwrap().flatten();
        wait_until("a snapshot", || {
            files().any(|it| it.path().extension().is_some_and(|it| it == "snapshot"))
        });
    }
}

pub(crate) fn control(nodes: &TestCluster) -> Control {
    Control::of(&patient(&nodes.config()).request_timeout(PATIENCE / 4)).unwrap()
}

#[track_caller]
pub(crate) fn on_host(nodes: &TestCluster, script: &str) -> String {
    run(nodes.command("sh", "-ec").arg(script)).succeeds().stdout.trim().to_owned()
}

pub(crate) fn server(nodes: &TestCluster, line: &str) -> Output {
    nodes.ctl(&format!("--timeout 30s server {line}"))
}

pub(crate) fn spawn_proxy(nodes: &TestCluster, name: &str) -> Process {
    let arguments = format!("--listen 127.0.0.1:0 --timeout {PATIENCE:?} --config cluster.ron");
    nodes.spawn(name, &mut nodes.command(env!("CARGO_BIN_EXE_hovercraft-proxy"), &arguments))
}

pub(crate) fn proxy(nodes: &TestCluster, name: &str) -> (Process, SocketAddr) {
    let mut process = spawn_proxy(nodes, name);
    let address = wait_for("proxy", || {
        assert!(!process.has_exited());
        nodes.log(name).split_once("listening at ")?.1.split_once('\n')?.0.parse().ok()
    });
    (process, address)
}

pub(crate) fn connect(address: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

/// Sends a request, and returns as many lines as `lines`. They are short if the connection ends.
pub(crate) fn ask(mut socket: &TcpStream, request: &str, lines: usize) -> String {
    socket.write_all(request.as_bytes()).unwrap();
    BufReader::new(socket).lines().take(lines).map_while(Result::ok).collect::<Vec<_>>().join("|")
}
