//! Nodes inside the test's process.

use std::os::unix::net::UnixDatagram;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs, task, thread};

use futures_executor::{block_on, block_on_stream};
use futures_util::FutureExt as _;
use hovercraft_sdk::client::*;
use hovercraft_sdk::node::*;
use hovercraft_sdk::service::*;
use hovercraft_sdk::testing::TestCluster;
use hovercraft_testkit::PATIENCE;
use hovercraft_testkit::os::{wait_for, wait_until, wait_within};

use crate::support::*;

fn start(cluster: &TestCluster, id: u8) -> NodeHandle {
    feed().embedded(&cluster.config()).id(id).start().unwrap()
}

fn start_all(cluster: &TestCluster) -> Vec<NodeHandle> {
    let nodes = Vec::from_iter((1..=3).map(|id| start(cluster, id)));
    cluster.bootstrap();
    nodes.iter().for_each(|node| node.wait_ready(PATIENCE).unwrap());
    nodes
}

fn write(cluster: &TestCluster) -> String {
    cluster.client().call(Kind::Write, b"next").unwrap().body.text().into_owned()
}

/// The signal masks and handlers, the limits, and the child processes.
fn process_state() -> Vec<String> {
    let status = fs::read_to_string("/proc/thread-self/status").unwrap();
    let is_signals =
        |line: &&str| ["SigBlk", "SigIgn", "SigCgt"].iter().any(|it| line.starts_with(it));
    let mut state = Vec::from_iter(status.lines().filter(is_signals).map(str::to_owned));
    state.push(fs::read_to_string("/proc/self/limits").unwrap());
    let parent = format!("\nPPid:\t{}\n", std::process::id());
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let statuses = processes.flat_map(|it| fs::read_to_string(it.path().join("status")));
    state.push(format!("{} children", statuses.filter(|it| it.contains(&parent)).count()));
    state
}

#[test]
fn a_leader_hands_over_at_its_shutdown_and_starts_again() {
    let cluster = cluster().steady().create();
    let mut nodes = start_all(&cluster);
    assert_eq!(write(&cluster), "1");
    let leads = |node: &NodeHandle| node.leadership().is_leader;
    let place = wait_for("a leader", || nodes.iter().position(leads));
    let (id, old) = (u8::try_from(place + 1).unwrap(), nodes.remove(place));
    let first = old.leadership();
    assert_eq!(first.leader, Some(id));
    wait_until("the followers know it", || {
        nodes.iter().all(|it| it.leadership().leader == Some(id))
    });
    let (mut changes, own_changes) = (nodes[0].leadership_changes(), old.leadership_changes());
    assert!(changes.wait(Duration::ZERO).unwrap().is_some_and(|it| !it.is_leader));
    assert_eq!((changes.wait(Duration::ZERO), old.wait_stopped(Duration::ZERO)), (Ok(None), None));

    let stopped = old.stopped();
    assert_eq!(block_on(old.shutdown_async()), Ok(()));
    assert_eq!((block_on(stopped), old.shutdown()), (Ok(()), Ok(())));
    let last = block_on_stream(own_changes).last().unwrap();
    assert_eq!((last.leader, last.is_leader), (None, false));
    testing::timely!(last.term > first.term, "the transfer of leadership timed out");
    assert!(!old.is_ready());
    assert_eq!([block_on(old.ready()), old.reload()], [const { Err(NodeError::Stopped) }; 2]);
    let mut changes = std::iter::repeat_with(|| changes.wait(PATIENCE).unwrap().unwrap());
    let next = changes.find(|it| it.leader.is_some()).unwrap();
    assert!(next.term > first.term && next.leader != Some(id), "{next:?}");
    assert_eq!(write(&cluster), "2");

    // The old handle still exists.
    let again = start(&cluster, id);
    block_on(again.ready()).unwrap();
    wait_until("it knows the new term", || again.leadership().term >= next.term);
    assert_eq!(write(&cluster), "3");
}

#[test]
fn nodes_leave_the_process_as_they_found_it() {
    alone(|| {
        let manager = UnixDatagram::bind(env::var("NOTIFY_SOCKET").unwrap()).unwrap();
        manager.set_nonblocking(true).unwrap();
        let cluster = cluster().create();
        let before = (threads(), descriptors(), process_state());
        for count in ["1", "2"] {
            let nodes = start_all(&cluster);
            assert_eq!(write(&cluster), count);
            // A listener starts a node's gateway, which raises the limit on open files in a node program.
            let builder = hovercraft_testkit::processes::patient(&cluster.config());
            drop(builder.listen(Listen::stream(STREAM), &Sources::default()).unwrap());
            nodes[0].shutdown().unwrap();
            assert_eq!(process_state(), before.2);
        }
        wait_until("the threads end", || threads() == before.0);
        assert_eq!(descriptors(), before.1);
        assert!(manager.recv(&mut [0; 64]).is_err(), "the service manager got a message");
    });
}

#[test]
fn a_drop_does_not_wait_for_a_graceful_shutdown() {
    let cluster = cluster_in_memory().config("stop_wait: \"60s\",").create();
    let mut nodes = start_all(&cluster);
    drop(nodes.pop());
    // The cluster cannot continue without this node.
    let node = nodes.pop().unwrap();
    let shutdown = node.shutdown_async();
    drop(node.shutdown_async());
    assert_eq!(node.wait_stopped(Duration::from_millis(300)), None);
    let dropping = thread::spawn(move || drop(node));
    wait_within(Duration::from_secs(30), "the drop", || dropping.is_finished().then_some(()));
    assert_eq!(block_on(shutdown), Ok(()));
    std::net::TcpListener::bind(cluster.admin(2)).unwrap();
    std::net::UdpSocket::bind(cluster.data(2)).unwrap();
}

#[test]
fn errors_name_their_cause() {
    let cluster = cluster().create();
    let config = cluster.config();
    let refusal = |node: Node, id| node.embedded(&config).id(id).start().unwrap_err();
    let has = |error: NodeError, variant: &str, text: &str| {
        assert!(format!("{error:?}").starts_with(variant), "{error:?}");
        assert!(error.to_string().contains(text), "{error}");
    };
    has(refusal(feed(), 9), "Config", "`Embedded::id` 9: no member of the file has this ID");
    has(refusal(Node::new("other", Runtime::<Feed>::default), 1), "Config", "program has other");
    has(refusal(Node::new("feed", || -> Runtime<Feed> { panic!("oops") }), 1), "Start", "oops");
    let embedded = || feed().embedded(&config).id(1);
    has(embedded().group("none").start().unwrap_err(), "Config", "no group has this name");
    has(embedded().restore(cluster.path("missing")).start().unwrap_err(), "Start", "missing");

    let node = start(&cluster, 1);
    has(refusal(feed(), 1), "Start", "cannot open the admin port");
    has(node.wait_ready(Duration::from_millis(20)).unwrap_err(), "NotReady", "cluster");
    assert_eq!((node.is_ready(), node.leadership().leader), (false, None));
    node.reload().unwrap();
    fs::write(config.key_path().unwrap(), "no key").unwrap();
    has(node.reload().unwrap_err(), "Reload", "keeps its current keys");
}

#[test]
fn a_panic_of_the_service_is_reported_and_leaves_the_admin_port_open() {
    struct Panics;
    impl Service for Panics {
        fn execute(&mut self, _: &Context, _: &[u8], _: &mut Reply<'_>) -> Outcome {
            std::panic::resume_unwind(Box::new("on purpose"))
        }

        fn snapshot(&self) -> Box<dyn Snapshot> {
            Box::new(SnapshotBytes::new(Vec::new()))
        }

        fn restore(&mut self, _: &mut dyn Snapshot) -> Result<(), RestoreError> {
            Ok(())
        }
    }
    let cluster = cluster().nodes(1).create();
    let node = Node::new("feed", || Panics).embedded(&cluster.config()).id(1).start().unwrap();
    cluster.bootstrap();
    node.wait_ready(PATIENCE).unwrap();
    let mut client = cluster.client();
    client.submit(Kind::Write, b"", 0).unwrap();
    let end = wait_for("the node halts", || {
        client.poll(Duration::from_millis(5)).for_each(drop);
        node.wait_stopped(Duration::ZERO)
    });
    assert!(matches!(&end, Err(NodeError::Halted(why)) if why.contains("panicked")), "{end:?}");
    cluster.get(1, "/status");
    assert_eq!([node.wait_ready(PATIENCE), node.shutdown()], [end.clone(), end]);
}

#[test]
fn a_waker_may_own_the_handle() {
    struct Task(#[expect(dead_code, reason = "it is only dropped")] NodeHandle);
    /// Waking drops the task.
    #[expect(clippy::manual_noop_waker, reason = "`Waker::noop` cannot own the handle")]
    impl task::Wake for Task {
        fn wake(self: Arc<Self>) {}
    }
    let cluster = cluster().create();
    let node = start(&cluster, 1);
    let (mut ready, mut stopped) = (pin!(node.ready()), pin!(node.stopped()));
    let _ = ready.as_mut().poll(&mut task::Context::from_waker(&Arc::new(Task(node)).into()));
    let _others = [2, 3].map(|id| start(&cluster, id));
    cluster.bootstrap();
    wait_until("it stops", || stopped.as_mut().now_or_never() == Some(Ok(())));
}

#[test]
fn handles_futures_and_errors_can_move_between_threads() {
    fn check<T: Send + Sync + 'static>(_: fn(&NodeHandle) -> T) {}
    check(NodeHandle::ready);
    check(NodeHandle::stopped);
    check(NodeHandle::shutdown_async);
    check(NodeHandle::leadership_changes);
    check(NodeHandle::shutdown);
    check::<NodeHandle>(|_| unreachable!());
}
