//! The notifications that a node sends to a service manager, and the default location of its configuration.

use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::support::processes::{NODE, Process};
use crate::support::{Files, PATIENCE};

#[test]
fn a_node_is_ready_when_it_listens_and_says_how_long_its_end_may_take() {
    let files = Files::new(3, "idle: sleep, stop_wait: \"20s\"");
    let path = files.directory.join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(PATIENCE)).unwrap();
    let heard = || {
        let mut bytes = [0; 256];
        let length = manager.recv(&mut bytes).unwrap();
        String::from_utf8(bytes[..length].to_vec()).unwrap()
    };
    let mut command = Command::new(NODE);
    command.args(["--id", "1"]).env("HOVERCRAFT_CONFIG", &files.config).env("NOTIFY_SOCKET", &path);
    let mut node = Process(command.stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    assert_eq!(heard(), "READY=1", "alone, and in no cluster");
    assert_eq!(files.status(1).expect("the admin port answers").leader, None);
    node.signal("-TERM");
    let said = heard();
    let microseconds = said.strip_prefix("STOPPING=1\nEXTEND_TIMEOUT_USEC=").unwrap();
    let most = Duration::from_micros(microseconds.parse().unwrap());
    assert!(
        most > Duration::from_secs(30),
        "{most:?}: longer than `stop_wait`, and the end itself"
    );
    node.signal("-TERM");
    assert_eq!(node.end(), Some(0));
}
