use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use hovercraft::replica::{Counters, Leaving, LostBody, Standing, Status};
use hovercraft::store::BodyKey;
use hovercraft_client::{Client, Kind, Options};
use r2p2::request_id::{ClientAddress, RequestId};
use raft_core::ids::{LogIndex, NodeId, Term};

use super::*;
use crate::os::ffi::Signals;
use crate::plan::Plan;
use crate::report::Totals;
use crate::testing::{PATIENT_LIMITS, cluster, delayed_kv};

/// The log output during `work`.
fn logged(work: impl FnOnce()) -> String {
    #[derive(Clone)]
    struct Kept(Arc<Mutex<Vec<u8>>>);
    impl io::Write for Kept {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let kept = Kept(Arc::default());
    let writer = kept.clone();
    let logs = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone());
    tracing::subscriber::with_default(logs.finish(), work);
    let bytes = kept.0.lock().unwrap().clone();
    String::from_utf8(bytes).unwrap()
}

fn view(role: Role, leader: Option<u8>) -> View {
    let status = Status {
        id: NodeId::new(1).unwrap(),
        incarnation: 0xab,
        cluster_id: 0xcd,
        role,
        leaving: Leaving::Stays,
        term: Term::from_wire(7),
        leader: leader.and_then(NodeId::new),
        commit: LogIndex::ZERO,
        applied: LogIndex::ZERO,
        last: LogIndex::ZERO,
        unordered: 0,
        missing_bodies: 0,
        parked: 0,
        sessions: 0,
        lost_body: None,
        aggregator: None,
        standing: Standing::Voter,
        log_time_us: 0,
        keys: None,
        queues: Vec::new(),
    };
    View {
        repair: hovercraft::replica::RepairStatus::default(),
        replay_floor: LogIndex::ZERO,
        lease: None,
        is_founder: false,
        limits: hovercraft::limits::Limits::default(),
        log_end: Default::default(),
        suspicions: hovercraft::replica::Suspicions::default(),
        status,
        rules: None,
        counters: Counters::default(),
        other_version: None,
        stranger: None,
        namesake: None,
        applicant: None,
        other_mode: None,
        other_durability: None,
        other_leader: None,
        origin: 0,
        other_origin: None,
    }
}

fn look(watch: &mut Watch, view: &View) -> String {
    let said = logged(|| watch.compare(view));
    watch.last = Some(view.clone());
    said
}

#[test]
fn what_changes_is_said_once() {
    let mut watch = Watch::new(Instant::now());
    let said = look(&mut watch, &view(Role::Follower, None));
    assert!(said.contains("role=\"follower\" from=\"none\" term=7"), "{said}");
    assert!(said.contains("joined a cluster cluster=00000000000000cd"), "{said}");
    let said = look(&mut watch, &view(Role::Leader, Some(1)));
    assert!(said.contains("role=\"leader\" from=\"follower\""), "{said}");
    assert!(said.contains("leader leader=1 term=7"), "{said}");
    assert_eq!(look(&mut watch, &view(Role::Leader, Some(1))), "");
    let said = look(&mut watch, &view(Role::Follower, None));
    assert!(said.contains("no leader"), "{said}");
}

#[test]
fn hc11_births_and_lives_that_are_no_members_are_loud() {
    let mut watch = Watch::new(Instant::now());
    look(&mut watch, &view(Role::Joining, None));
    let mut born = view(Role::Follower, None);
    born.counters.births = 1;
    let said = look(&mut watch, &born);
    assert!(said.contains("bootstrapped an empty cluster"), "{said}");
    assert!(!look(&mut watch, &born).contains("BOOTSTRAPPED"), "once");
    let said = look(&mut watch, &view(Role::Silent, None));
    assert!(said.contains("is not yet a member of the running cluster"), "{said}");
    assert!(said.contains("incarnation=00000000000000ab"), "{said}");
}

#[test]
fn hc1d_a_body_that_nobody_has_is_told_to_the_operator() {
    let mut watch = Watch::new(Instant::now());
    look(&mut watch, &view(Role::Follower, Some(2)));
    let mut stopped = view(Role::Follower, Some(2));
    let key = BodyKey { id: RequestId::new(ClientAddress::default(), 5, 6), hash: 7 };
    stopped.status.lost_body = Some(LostBody { index: LogIndex::from_wire(44), key });
    let said = look(&mut watch, &stopped);
    assert!(said.contains("ERROR") && said.contains("a request body is lost"), "{said}");
    assert!(said.contains("index=i44 session=5 number=6"), "{said}");
    assert_eq!(look(&mut watch, &stopped), "", "once");
}

#[test]
fn another_version_is_said_once_per_peer() {
    let mut watch = Watch::new(Instant::now());
    let mut strange = view(Role::Leader, Some(1));
    let mut from = |last: u8| {
        strange.other_version = Some((SocketAddr::from(([10, 0, 0, last], 1)), 9));
        look(&mut watch, &strange)
    };
    let said = from(2);
    assert!(said.contains("peer=10.0.0.2:1 peer_version=9 own_version=1"), "{said}");
    assert_eq!(from(2), "");
    assert!(from(3).contains("peer=10.0.0.3:1"));
    let told = (0..=255).filter(|&last| !from(last).is_empty()).count();
    assert_eq!(told, TOLD_MAX - 2, "whoever pretends to be many fills no log");
}

#[test]
fn losses_are_said_when_they_grow_and_work_is_not() {
    let mut losses = Losses::new(Instant::now());
    let mut tell = |totals: &Totals| logged(|| losses.tell(totals, 4_096));
    let mut totals = Totals::default();
    totals.replica.extend([("packets".to_owned(), 9), ("bad_packets".to_owned(), 2)]);
    totals.application.extend([("answers".to_owned(), 9), ("too_late".to_owned(), 1)]);
    totals.backend.extend([("sent".to_owned(), 9), ("dropped_receive".to_owned(), 5)]);
    let said = tell(&totals);
    assert!(said.contains("bad_packets +2, too_late +1, dropped_receive +5"), "{said}");
    assert_eq!(tell(&totals), "");
    totals.replica.insert("bad_packets".to_owned(), 5);
    let said = tell(&totals);
    assert!(said.contains("refused: bad_packets +3") && !said.contains("too_late"), "{said}");
}

#[test]
fn a_change_of_the_members_is_no_loss_and_a_reply_too_long_is_told_once() {
    let mut losses = Losses::new(Instant::now());
    let mut totals = Totals::default();
    let ordinary = ["configurations_proposed", "rejects_sent", "stale_reports", "other_cluster"];
    totals.replica.extend(ordinary.map(|name| (name.to_owned(), 4)));
    assert_eq!(logged(|| losses.tell(&totals, 4_096)), "");
    totals.replica.insert("other_cluster".to_owned(), 5);
    totals.application.insert("reply_too_long_max".to_owned(), 5_000);
    let said = logged(|| losses.tell(&totals, 4_096));
    assert!(said.contains("refused: other_cluster +1"), "inside a cluster it is one: {said}");
    assert!(said.contains("`limits.reply_max`") && said.contains("bytes=5000 reply_max=4096"));
    assert_eq!(logged(|| losses.tell(&totals, 4_096)), "");
}

#[test]
fn a_service_that_does_not_come_back_keeps_no_process_alive() {
    let cluster = cluster(1, &format!("mode: unreplicated, idle: sleep, {PATIENT_LIMITS}"));
    let may_go = Arc::new(AtomicBool::new(false));
    let plan = Plan::new(cluster.clone(), None, Some(1)).unwrap();
    let has_begun = Arc::new(AtomicBool::new(false));
    let (begun, released) = (Arc::clone(&has_begun), Arc::clone(&may_go));
    let stuck = delayed_kv(move || {
        begun.store(true, Ordering::Relaxed);
        while !released.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(1));
        }
    });
    let node = Node::start(plan, stuck).unwrap();
    let mut client = Client::connect(&cluster, &Options::default()).unwrap();
    client.submit(Kind::Write, b"stay", 0).unwrap();
    while !has_begun.load(Ordering::Relaxed) {
        assert_eq!(client.poll(Duration::from_millis(10)).count(), 0, "it was never executed");
    }
    let signals = Signals::block().unwrap();
    let cut = cut_short(&node, &signals, Duration::from_millis(200));
    assert_eq!(cut, Some(Ended::Stuck));
    may_go.store(true, Ordering::Relaxed);
    assert_eq!(cut_short(&node, &signals, Duration::from_secs(60)), None);
}
