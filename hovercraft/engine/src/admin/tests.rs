use core::time::Duration;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use hovercraft::wire::MacKey;
use kv::Kv;

use super::*;
use crate::admin_client::auth::command_mac;
use crate::admin_client::{self, AdminError, hex};
use crate::http::{HEAD_MAX, Request, Respond, accept};
use crate::node::Node;
use crate::plan::Plan;
use crate::testing::{Scratch, read, text};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Starts an unreplicated node, waits until it is ready, and returns it with its admin address.
pub(super) fn node(fields: &str) -> (Node, SocketAddr) {
    let text = text(1, &format!("mode: unreplicated, idle: sleep, {fields}"));
    let plan = Plan::new(read(&text), None, Some(1)).unwrap();
    let address = plan.member.admin;
    let (node, began) = (Node::start(plan, Kv::default).unwrap(), std::time::Instant::now());
    // Its metrics are published from its first event loop iteration on.
    while !node.handle().is_ready() {
        assert!(began.elapsed() < TIMEOUT, "the node is never ready");
        thread::sleep(Duration::from_millis(1));
    }
    (node, address)
}

pub(super) fn get(address: SocketAddr, path: &str) -> Result<String, String> {
    let answer = admin_client::get(address, path, TIMEOUT).map_err(|error| error.to_string())?;
    Ok(String::from_utf8(answer).unwrap())
}

/// Sends these bytes, and returns the raw response.
fn raw(address: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    // The server may have rejected the request and closed the connection already.
    let _ = stream.write_all(bytes);
    let _ = stream.shutdown(Shutdown::Write);
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    String::from_utf8_lossy(&answer).into_owned()
}

#[test]
fn the_listener_ends_although_it_was_busy_when_it_was_woken() {
    /// Acts like `Admin::drop` while the accepting thread answers a probe.
    struct Ends(SocketAddr, Arc<AtomicBool>);
    impl Respond for Ends {
        fn answer(&self, _: &Request<'_>, _: &mut impl Write) -> io::Result<()> {
            self.1.store(true, Ordering::Release);
            TcpStream::connect(self.0).map(drop)
        }
    }
    let (listener, ending) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::default());
    listener.set_nonblocking(true).unwrap();
    let routes = Arc::new(Ends(listener.local_addr().unwrap(), Arc::clone(&ending)));
    let mut probe = TcpStream::connect(routes.0).unwrap();
    probe.write_all(b"GET /livez HTTP/1.1\r\n\r\n").unwrap();
    let (ended, end) = std::sync::mpsc::channel();
    thread::spawn(move || {
        accept::serve(&listener, routes, &ending);
        ended.send(())
    });
    assert_eq!(end.recv_timeout(TIMEOUT), Ok(()));
}

#[test]
fn a_request_is_taken_apart() {
    let head = "GET /audit?from=7&to=9 HTTP/1.1\r\nHost: x\r\nHovercraft-MAC:  0a \r\n\r\n";
    let request = Request::parse(head).unwrap();
    assert_eq!((request.method, request.path), ("GET", "/audit"));
    assert_eq!((request.field("from"), request.field("fro")), (Some("7"), None));
    assert_eq!(request.header("hovercraft-mac"), Some("0a"));
    for bad in ["", "GET", "GET /", "GET x HTTP/1.1", "GET / HTTP/2", "GET /a b HTTP/1.1"] {
        assert!(Request::parse(&format!("{bad}\r\n\r\n")).is_err(), "{bad}");
    }
    assert!(Request::parse("GET / HTTP/1.1\r\nContent-Length: 1\r\n\r\n").is_err());
    let many = format!("GET / HTTP/1.0\r\n{}no colon\r\nLast: 1\r\n\r\n", "A: b\r\n".repeat(2_000));
    assert_eq!(Request::parse(&many).unwrap().header("last"), Some("1"));
}

#[test]
fn every_path_answers_and_others_are_refused() {
    // With a short election timeout, a stall makes a second thread take the network half over.
    let (node, address) = node("audit: true, timing: (election_min: \"6s\", election_max: \"9s\")");
    let status = get(address, "/status").unwrap();
    let status: crate::report::NodeStatus = serde_json::from_str(&status).unwrap();
    assert_eq!(
        (status.id, status.role.as_str(), status.mode.as_str()),
        (1, "alone", "unreplicated")
    );
    assert_eq!((status.threads.as_str(), status.idle.as_str()), ("inline", "sleep"));
    assert_eq!(status.incarnation.len(), 16);
    let state = get(address, "/state").unwrap();
    let state: evidence::state::NodeState = serde_json::from_str(&state).unwrap();
    assert_eq!((state.node, state.applied, state.scan), (1, 0, None));
    assert_eq!(state.state_hash, r2p2::service::state_hash(&Kv::default()));
    let state = get(address, "/state?query=070000ffffffff").unwrap();
    assert!(state.contains("\"request\":\"070000ffffffff\""), "{state}");
    assert_eq!(get(address, "/config"), Ok(node.handle().plan().cluster.to_ron()));
    assert_eq!(get(address, "/livez"), Ok("ok\n".to_owned()));
    assert_eq!(get(address, "/readyz"), Ok("ok\n".to_owned()));
    let mut write = Vec::new();
    kv::Request::Delete { key: b"k" }.encode(&mut write).unwrap();
    let write = format!("/state?query={}", hex::digits(&write));
    for (path, refused) in [
        (&*write, "400: the service does not answer this as a query"),
        ("/state?query=0", "400: query must be hexadecimal digits"),
        ("/audit", "409: this node keeps no audit"),
        ("/transfer", "405: /transfer requires the method POST"),
        ("/upgrade", "405: /upgrade requires the method POST"),
        ("/members/add", "405: /members/add requires the method POST"),
        ("/members/dance", "404: no such path"),
        ("/nowhere", "404: no such path"),
    ] {
        let answer = get(address, path).unwrap_err();
        assert!(answer.starts_with(refused), "{path}: {answer}");
    }
    let post = admin_client::post(address, "/status", &[], TIMEOUT).unwrap_err();
    assert!(matches!(post, AdminError::Refused { status: 405, .. }), "{post}");
    // There is no transfer target. Without a key, no MAC is required.
    let post = admin_client::post(address, "/transfer", &[], TIMEOUT).unwrap_err();
    assert!(matches!(post, AdminError::Refused { status: 409, .. }), "{post}");
    let post = admin_client::post(address, "/transfer?to=2", &[], TIMEOUT).unwrap_err();
    assert!(matches!(post, AdminError::Refused { status: 400, .. }), "{post}");
    let members: crate::report::Members =
        serde_json::from_str(&get(address, "/members").unwrap()).unwrap();
    assert_eq!((members.node, members.role.as_str(), members.members.len()), (1, "alone", 0));
    for (path, refused) in [
        ("/members/promote?id=0", "400: id must be"),
        ("/members/add?id=4&data=10.0.0.4:1&admin=10.0.0.4", "400: admin must be"),
        ("/members/replace?id=4&data=239.1.1.1:1&admin=10.0.0.4:1", "400: data must be"),
        ("/members/remove?id=4", "503: this node is not the leader: send the command"),
    ] {
        let answer = admin_client::post(address, path, &[], TIMEOUT).unwrap_err().to_string();
        assert!(answer.starts_with(refused), "{path}: {answer}");
    }
}

#[test]
fn no_bytes_harm_it() {
    let (_node, address) = node("");
    let long = format!("GET /{} HTTP/1.1\r\n", "x".repeat(2 * HEAD_MAX));
    for (bytes, status) in [
        (&b"\r\n\r\n"[..], "400"),
        (b"GET /status HTTP/1.1\r\nContent-Length: 9\r\n\r\n", "413"),
        (b"\xff\xfe /status HTTP/1.1\r\n\r\n", "400"),
        (b"GET /state?query=%00 HTTP/1.1\r\n\r\n", "400"),
        (b"GET /audit?from=99999999999999999999999 HTTP/1.1\r\n\r\n", "409"),
        (long.as_bytes(), "431"),
    ] {
        let answer = raw(address, bytes);
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{answer:?} to {bytes:?}");
    }
    assert_eq!(raw(address, b"GET /status HT"), "", "half a request");
    assert!(get(address, "/livez").is_ok());
}

#[test]
fn idle_connections_cannot_crowd_out_probes_or_tools() {
    let (_node, address) = node("");
    let mut idle = Vec::new();
    for _ in 0..(accept::WAITING_MAX + 64) / accept::WORKERS_MAX {
        idle.extend((0..accept::WORKERS_MAX).map(|_| TcpStream::connect(address).unwrap()));
        for path in ["/challenge", "/metrics"] {
            get(address, path).unwrap();
        }
        let probed = get(address, "/livez");
        assert!(!matches!(&probed, Err(why) if !why.contains("stalled")), "{probed:?}");
    }
    // The oldest were displaced, and the newest time out.
    let mut newest = String::new();
    idle.last_mut().unwrap().read_to_string(&mut newest).unwrap();
    assert!(newest.starts_with("HTTP/1.1 408 "), "{newest}");
}

#[test]
fn hc13_commands_need_a_fresh_mac_when_there_is_a_key() {
    let scratch = Scratch::new();
    scratch.file("cluster.key", &"07".repeat(32));
    let keyed =
        text(1, "mode: unreplicated, idle: sleep").replacen('(', "(key_file: \"cluster.key\", ", 1);
    let cluster = hovercraft_config::Cluster::load(&scratch.file("cluster.ron", &keyed)).unwrap();
    let plan = Plan::new(cluster, None, Some(1)).unwrap();
    let address = plan.member.admin;
    let _node = Node::start(plan, Kv::default).unwrap();
    let order = |challenge: &str, mac: &str, path: &str| {
        let headers = [("Hovercraft-Challenge", challenge), ("Hovercraft-Mac", mac)];
        match admin_client::post(address, path, &headers, TIMEOUT) {
            Err(AdminError::Refused { status, text }) => format!("{status}: {text}"),
            other => panic!("{other:?}"),
        }
    };
    let challenge = || {
        let answer = get(address, "/challenge").unwrap();
        let answer: crate::report::Challenge = serde_json::from_str(&answer).unwrap();
        answer.challenge
    };
    let mac = |challenge: &str, key: u8| {
        let bytes = hex::parse(challenge).unwrap().try_into().unwrap();
        hex::digits(&command_mac(&MacKey::derive(&[key; 32]), &bytes, "/transfer"))
    };
    assert!(order("", "", "/transfer").starts_with("401: this needs the cluster key"));
    let first = challenge();
    assert!(order(&first, &mac(&first, 8), "/transfer").starts_with("401: the MAC is wrong"));
    assert!(order(&first, &mac(&first, 7), "/transfer?to=1").starts_with("401: the MAC is wrong"));
    // Authentication succeeds. The node then refuses the command, because it is not a leader.
    assert!(order(&first, &mac(&first, 7), "/transfer").starts_with("409: "));
    assert!(order(&first, &mac(&first, 7), "/transfer").starts_with("401: the challenge was used"));
    assert!(get(address, "/challenge").unwrap().contains("hkdf"));
    let next = challenge();
    let hmac = |key: u8| {
        let bytes = hex::parse(&next).unwrap().try_into().unwrap();
        MacKey::derive(&[key; 32]).command_header(&bytes, "/transfer", true)
    };
    assert!(order(&next, &hmac(8), "/transfer").starts_with("401: the MAC is wrong"));
    assert!(order(&next, &hmac(7)[..32], "/transfer").starts_with("401: the MAC is wrong"));
    assert!(order(&next, &hmac(7), "/transfer").starts_with("409: "));
    assert!(order(&next, &mac(&next, 7), "/transfer").starts_with("401: the challenge was used"));
    // A replay of the same bytes.
    let second = challenge();
    let bytes = format!(
        "POST /transfer HTTP/1.1\r\nHovercraft-Challenge: {second}\r\nHovercraft-Mac: {}\r\n\r\n",
        mac(&second, 7)
    );
    assert!(raw(address, bytes.as_bytes()).starts_with("HTTP/1.1 409 "));
    for _ in 0..3 {
        let replayed = raw(address, bytes.as_bytes());
        assert!(
            replayed.starts_with("HTTP/1.1 401 ") && replayed.contains("was used"),
            "{replayed}"
        );
    }
    let forged = "00".repeat(16);
    assert!(order(&forged, &mac(&forged, 7), "/transfer").starts_with("401: the challenge"));
}

#[test]
fn hc13_keys_are_read_again_under_a_mac_of_either_and_in_order_only() {
    let scratch = Scratch::new();
    let [old, new] = ["07", "08"].map(|byte| byte.repeat(32));
    scratch.file("cluster.key", &old);
    let keyed =
        text(1, "mode: unreplicated, idle: sleep").replacen('(', "(key_file: \"cluster.key\", ", 1);
    let cluster = hovercraft_config::Cluster::load(&scratch.file("cluster.ron", &keyed)).unwrap();
    let plan = Plan::new(cluster, None, Some(1)).unwrap();
    let address = plan.member.admin;
    let node = Node::start(plan, Kv::default).unwrap();
    let reload = |key: u8| {
        let answer = get(address, "/challenge").unwrap();
        let given: crate::report::Challenge = serde_json::from_str(&answer).unwrap();
        let bytes = hex::parse(&given.challenge).unwrap().try_into().unwrap();
        let mac = command_mac(&MacKey::derive(&[key; 32]), &bytes, "/reload");
        let headers = [
            ("Hovercraft-Challenge", given.challenge.as_str()),
            ("Hovercraft-Mac", &hex::digits(&mac)),
        ];
        match admin_client::post(address, "/reload", &headers, TIMEOUT) {
            Ok(answer) => String::from_utf8(answer).unwrap(),
            Err(error) => error.to_string(),
        }
    };
    assert!(get(address, "/reload").unwrap_err().starts_with("405: "));
    assert!(reload(8).starts_with("401: the MAC is wrong"), "not yet");
    scratch.file("cluster.key", &new);
    let refused = reload(7);
    assert!(refused.starts_with("409: ") && refused.contains("key_file: "), "{refused}");
    assert!(refused.contains("is not accepted by this node yet"), "{refused}");
    scratch.file("cluster.key", &format!("{old}\n{new}"));
    assert!(reload(7).contains("\"accepts\":\""));
    scratch.file("cluster.key", &new);
    assert!(reload(8).contains("is still in use, but is not in the file"), "by the second");
    scratch.file("cluster.key", &format!("{new}\n{old}"));
    assert!(reload(7).contains("\"accepts\":\""));
    scratch.file("cluster.key", &new);
    assert!(reload(7).contains("\"accepts\":null"));
    assert!(reload(7).starts_with("401: the MAC is wrong"), "no more");
    let keys = node.handle().status().unwrap().keys.unwrap();
    assert_eq!((keys.accepts, keys.wraps, keys.lacks), (None, None, None));
}
