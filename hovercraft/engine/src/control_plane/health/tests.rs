use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant as Wall;

use dataplane::udp::Udp;
use hovercraft_client::{Client, Kind, Options};
use hovercraft_health::readiness::STUCK_AFTER;
use hovercraft_testkit::os::wait_within;
use kv::Kv;

use super::*;
use crate::admin_client::{self, AdminError};
use crate::data_path::ends::Ends;
use crate::node::Node;
use crate::node::halves::{Halves, halves};
use crate::plan::Plan;
use crate::testing::{PATIENT_LIMITS, delayed_kv, read, text};

/// How long a stuck thread may go unnoticed on a busy machine.
const NOTICED_WITHIN: Duration = Duration::from_secs(10);

fn failing_live_checks(handle: &Handle) -> Vec<&'static str> {
    let vitals = handle.vitals();
    let failing = vitals.live_checks().filter(|&check| vitals.fault(check).is_some());
    failing.map(|check| check.name()).collect()
}

/// A node whose service blocks in each write until the sender releases it.
fn waiting(threads: &str) -> (Node, Client, Sender<()>) {
    let fields = format!(
        "mode: unreplicated, idle: sleep, service: waiting, threads: {threads}, {PATIENT_LIMITS}"
    );
    let cluster = read(&text(1, &fields));
    let plan = Plan::new(cluster.clone(), None, Some(1)).unwrap();
    let (go_on, waits) = channel();
    let waits = Mutex::new(waits);
    let node = Node::start(plan, delayed_kv(move || _ = waits.lock().unwrap().recv())).unwrap();
    let options = Options { request_timeout: 3 * NOTICED_WITHIN, ..Options::default() };
    (node, Client::connect(&cluster, &options).unwrap(), go_on)
}

fn ask(node: &Node, path: &str) -> Result<String, String> {
    let admin = node.handle().plan().member.admin;
    match admin_client::get(admin, path, NOTICED_WITHIN) {
        Ok(text) => Ok(String::from_utf8(text).unwrap()),
        Err(AdminError::Refused { status: 503, text }) => Err(text),
        Err(error) => panic!("{path}: {error}"),
    }
}

/// Waits until a probe succeeds.
fn passes(node: &Node, path: &str) {
    let begin = Wall::now();
    while let Err(trouble) = ask(node, path) {
        assert!(begin.elapsed() < NOTICED_WITHIN, "{path}: {trouble}");
    }
}

#[test]
fn a_stuck_application_fails_readyz_by_name_and_livez_and_metrics_still_answer() {
    // A standby thread takes over the network half, which then behaves as with `threads: split`.
    let line = "[+]network-thread ok\n[-]application-thread failed: stalled for ";
    // Entry 1 opens the client's session.
    let entry = "executing entry 2";
    for threads in ["split", "inline"] {
        let (node, mut client, go_on) = waiting(threads);
        passes(&node, "/livez");
        client.submit(Kind::Write, b"wait", 0).unwrap();
        let trouble = wait_within(NOTICED_WITHIN, &format!("the stall with {threads}"), || {
            // Sends requests and retries lost ones.
            assert_eq!(client.poll(Duration::from_millis(1)).count(), 0);
            let trouble = ask(&node, "/readyz?verbose").err();
            trouble.filter(|trouble| trouble.starts_with(line) && trouble.contains(entry))
        });
        // The time counts from the thread's last turn, which can be before the request.
        let seconds: f64 = trouble[line.len()..].split(' ').next().unwrap().parse().unwrap();
        assert!(seconds >= STUCK_AFTER.as_secs_f64(), "{threads}: too early: {trouble}");
        passes(&node, "/livez");
        let metrics = ask(&node, "/metrics").unwrap();
        assert!(metrics.contains("\nhovercraft_proposals_ordered_total 1\n"), "{metrics}");
        go_on.send(()).unwrap();
        let answered = client.poll(NOTICED_WITHIN).next().expect("an answer");
        assert!(answered.result.is_ok(), "{threads}");
        // The reply is sent during the long turn. The thread's next turn updates its beat.
        passes(&node, "/readyz");
    }
}

#[test]
fn one_thread_runs_both_halves_again_after_a_long_call_and_is_still_watched() {
    let (node, mut client, go_on) = waiting("inline");
    let becomes = |client: &mut Client, is_inline: bool| {
        let begin = Wall::now();
        while node.handle().is_inline() != is_inline {
            assert_eq!(client.poll(Duration::from_millis(1)).count(), 0);
            // A busy machine causes more takeovers, and each one doubles the wait.
            assert!(begin.elapsed() < 6 * NOTICED_WITHIN, "inline is not {is_inline}");
        }
    };
    for is_last in [false, true] {
        client.submit(Kind::Write, b"wait", 0).unwrap();
        becomes(&mut client, false);
        go_on.send(()).unwrap();
        assert!(client.poll(NOTICED_WITHIN).next().expect("an answer").result.is_ok());
        if !is_last {
            becomes(&mut client, true);
        }
    }
}

#[test]
fn a_stuck_network_thread_is_named_too() {
    let plan = Plan::new(read(&text(1, "mode: unreplicated")), None, Some(1)).unwrap();
    let network = Udp::open(plan.udp.clone()).unwrap();
    let application = network.transmit_queue().unwrap();
    let ends = Ends { network, application, wake_network: None, wake_application: None };
    let Halves { network, mut application, handle } =
        halves(plan, Arc::new(Kv::default), ends).unwrap();
    assert_eq!(failing_live_checks(&handle), [""; 0]);
    let begin = Wall::now();
    while begin.elapsed() <= STUCK_AFTER + Duration::from_millis(100) {
        application.turn();
        thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(failing_live_checks(&handle), ["network-thread"]);
    drop(network);
}

#[test]
fn who_is_in_no_cluster_is_not_ready_and_says_why() {
    let plan = Plan::new(read(&text(3, "idle: sleep")), None, Some(1)).unwrap();
    let node = Node::start(plan, Kv::default).unwrap();
    let shown = ask(&node, "/readyz?verbose").unwrap_err();
    let lines: Vec<&str> = shown.lines().collect();
    assert!(
        lines[2].starts_with("[-]born failed: this node has not joined a cluster yet"),
        "{shown}"
    );
    assert!(lines[5].starts_with("[-]leader failed: no leader is known"), "{shown}");
    assert_eq!(
        lines[7..],
        [
            "[+]service ok",
            "[+]bodies ok",
            "[+]hash-key ok",
            "[+]room ok",
            "[+]progress ok",
            "[+]counted ok",
            "[+]diverged ok",
            "[+]other-cluster ok",
            "readyz check failed"
        ]
    );
    let short = ask(&node, "/readyz").unwrap_err();
    assert!(!short.contains("ok") && short.contains("[-]born failed"), "{short}");
    assert!(!node.handle().is_ready());
    let json = ask(&node, "/readyz?json").unwrap_err();
    let leader = r#"{"check":"leader","trouble":"no leader is known","fault":"no-leader"}"#;
    assert!(json.starts_with(r#"{"failed":[{"check":"born","#) && json.contains(leader), "{json}");
    assert_eq!(ask(&node, "/livez?json"), Ok("{\"failed\":[]}\n".to_owned()));
}
