//! The client's futures on third-party executors.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use core::assert_matches;
use std::future::Future;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Waker};
use std::thread;
use std::time::Duration;

use dataplane::clock::Clock;
use futures_executor::{ThreadPool, block_on};
use futures_util::future::join_all;
use futures_util::task::SpawnExt as _;
use hovercraft_client::test_server::TestServer;
use hovercraft_client::{AsyncClient, CallError, ConnectError, Kind, Options};
use hovercraft_config::Mode;
use kv::{Kv, Request, Response};
use r2p2::service::{self, Outcome, Reply, RestoreError, Service, Snapshot, SnapshotBytes};

/// Thousands of calls wait seconds for space in a small window, even without a stall.
const SOON: Duration = Duration::from_secs(25);

fn options() -> Options {
    Options { request_timeout: SOON, connect_timeout: SOON, ..Options::default() }
}

fn increment() -> Vec<u8> {
    let mut bytes = Vec::new();
    Request::Increment { key: b"n", by: 1 }.encode(&mut bytes).unwrap();
    bytes
}

async fn add(client: &AsyncClient) -> Result<i64, CallError> {
    let answer = client.call(Kind::Write, &increment()).await?;
    match Response::parse(&answer.body).unwrap() {
        Response::Integer(sum) => Ok(sum),
        other => panic!("{other:?}"),
    }
}

/// More calls than the window holds, from tasks on several threads. Some requests and replies are lost.
#[test]
fn thousands_of_tasks_wait_for_one_call_each() {
    for (mode, window) in [(Mode::Hovercraft, 4_096), (Mode::Raft, 64), (Mode::Unreplicated, 64)] {
        let server = TestServer::start(mode, Box::new(Kv::default()), window);
        server.faults().lose_request_every.store(101, Relaxed);
        server.faults().lose_answer_every.store(103, Relaxed);
        let client = block_on(AsyncClient::connect(&server.cluster(&[]), &options())).unwrap();
        let pool = ThreadPool::builder().pool_size(2).create().unwrap();
        let tasks = (0..5_000).map(|_| {
            let client = client.clone();
            pool.spawn_with_handle(async move { add(&client).await }).unwrap()
        });
        let tasks: Vec<_> = tasks.collect();
        let mut sums: Vec<i64> =
            block_on(join_all(tasks)).into_iter().collect::<Result<_, _>>().unwrap();
        sums.sort_unstable();
        assert_eq!(sums, (1..=5_000).collect::<Vec<_>>(), "{mode:?}");
    }
}

#[test]
fn f1_what_is_dropped_disturbs_nobody() {
    let server = TestServer::start(Mode::Hovercraft, Box::new(Kv::default()), 8);
    let client = block_on(AsyncClient::connect(&server.cluster(&[]), &options())).unwrap();
    // Never polled.
    drop(client.call(Kind::Write, &increment()));
    assert_eq!(block_on(add(&client)), Ok(1));
    // The first eight are sent. The window stays full for the others while the server is silent.
    server.faults().silent.store(true, Relaxed);
    let calls: Vec<_> = (0..20).map(|_| Box::pin(add(&client))).collect();
    let mut calls = calls;
    for call in &mut calls {
        assert!(call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }
    thread::sleep(Duration::from_millis(50));
    drop(calls);
    server.faults().silent.store(false, Relaxed);
    let sum = block_on(add(&client)).unwrap();
    assert!((2..=10).contains(&sum), "{sum}: at most eight were sent before");
}

/// The window is full, so most requests are still queued when their futures and the client are dropped.
#[test]
fn f1_a_submitted_request_is_executed_although_its_result_is_dropped() {
    let server = TestServer::start(Mode::Hovercraft, Box::new(Kv::default()), 8);
    let builder = options().builder(&server.cluster(&[])).ordered().keep_alive().lazy();
    let client = block_on(builder.connect_async()).unwrap();
    for _ in 0..100 {
        drop(client.submit(Kind::Write, &increment()));
    }
    block_on(client.close());
    assert_eq!(block_on(add(&block_on(builder.connect_async()).unwrap())), Ok(101));
}

#[test]
fn f2_every_call_ends() {
    let server = TestServer::start(Mode::Hovercraft, Box::new(Kv::default()), 4);
    // Longer than a stall, which would leave the calls unsent.
    let patient = Options { request_timeout: Duration::from_millis(1_500), ..options() };
    let client = block_on(AsyncClient::connect(&server.cluster(&[]), &patient)).unwrap();
    server.faults().silent.store(true, Relaxed);
    let ends = block_on(join_all((0..10).map(|_| add(&client))));
    let of = |error: CallError| ends.iter().filter(|end| **end == Err(error)).count();
    assert!(of(CallError::Unknown) >= 4, "{ends:?}");
    assert_eq!(of(CallError::Unknown) + of(CallError::NotSent), 10, "{ends:?}");
    let long = vec![0; 64 << 20];
    let refused = client.call_within(Kind::Write, &long, Duration::ZERO);
    assert_matches!(
        block_on(refused),
        Err(CallError::Submit(_)),
        "the length counts before the time"
    );
}

#[test]
fn f2_the_wait_for_the_window_counts_towards_the_timeout() {
    let server = TestServer::start(Mode::Raft, Box::new(Kv::default()), 1);
    let timeout = Duration::from_secs(3);
    let builder = options().builder(&server.cluster(&[])).request_timeout(timeout);
    let client = block_on(builder.connect_async()).unwrap();
    server.faults().silent.store(true, Relaxed);
    let first = client.call_within(Kind::Write, &increment(), timeout * 2 / 3);
    let clock = Clock::start();
    assert_eq!(block_on(add(&client)), Err(CallError::Unknown));
    assert!(clock.now() >= timeout);
    testing::timely!(clock.now() < timeout * 3 / 2, "the call took {:?}", clock.now());
    assert_eq!(block_on(first), Err(CallError::Unknown));
}

#[test]
fn f2_each_call_has_its_own_timeout() {
    let server = TestServer::start(Mode::Raft, Box::new(Kv::default()), 1);
    let builder = options().builder(&server.cluster(&[])).request_timeout(Duration::from_millis(1));
    let client = block_on(builder.connect_async()).unwrap();
    let call = |timeout| client.call_within(Kind::Write, &increment(), timeout);
    assert_eq!(block_on(call(Duration::ZERO)), Err(CallError::NotSent));
    server.faults().silent.store(true, Relaxed);
    let (sent, queued) = (call(Duration::MAX), call(Duration::MAX));
    assert_eq!(block_on(call(Duration::from_millis(100))), Err(CallError::NotSent));
    server.faults().silent.store(false, Relaxed);
    assert!(block_on(sent).is_ok() && block_on(queued).is_ok());
    assert_eq!(server.faults().executed.load(Relaxed), 2);
}

#[test]
fn f1_a_dropped_call_is_not_retried_and_frees_its_place() {
    for is_ordered in [false, true] {
        let server = TestServer::start(Mode::Raft, Box::new(Kv::default()), 4);
        let builder = options().builder(&server.cluster(&[]));
        let builder = if is_ordered { builder.ordered().keep_alive() } else { builder };
        let client = block_on(builder.connect_async()).unwrap();
        let faults = server.faults();
        faults.lose_request_every.store(1, Relaxed);
        let before = faults.requests.load(Relaxed);
        let call = |timeout| client.call_within(Kind::Write, &increment(), timeout);
        let calls = [SOON; 20].map(call);
        while faults.requests.load(Relaxed) < before + 4 {
            thread::sleep(Duration::from_millis(1));
        }
        drop(calls);
        // This call is sent only if the others have left the window.
        assert_eq!(block_on(call(Duration::from_millis(1_500))), Err(CallError::Unknown));
        // Lets the server lose the last retry, even after a stall.
        thread::sleep(Duration::from_secs(1));
        faults.lose_request_every.store(0, Relaxed);
        assert_eq!(block_on(add(&client)), Ok(1));
    }
}

#[test]
fn read_index_counters_include_the_calls_that_have_ended() {
    let server = TestServer::start(Mode::Raft, Box::new(Kv::default()), 64);
    let builder = options().builder(&server.cluster(&[]));
    assert_eq!(block_on(builder.connect_async()).unwrap().read_index_counters(), None);
    let client = block_on(builder.read_index().connect_async()).unwrap();
    let mut get = Vec::new();
    Request::Get { key: b"n" }.encode(&mut get).unwrap();
    for reads in 0..3 {
        assert_eq!(client.read_index_counters().map(|it| it.ordered), Some(reads));
        block_on(client.call(Kind::Read, &get)).unwrap();
    }
}

#[test]
fn f3_with_the_last_clone_the_session_is_closed() {
    let server = TestServer::start(Mode::Hovercraft, Box::new(Kv::default()), 64);
    let client = block_on(AsyncClient::connect(&server.cluster(&[]), &options())).unwrap();
    let other = client.clone();
    drop(client);
    assert_eq!(block_on(add(&other)), Ok(1));
    drop(other);
    let is_closed = || {
        thread::sleep(Duration::from_millis(2));
        server.faults().closed.load(Relaxed) == 1
    };
    assert!((0..5_000).any(|_| is_closed()), "the session is still open");
}

#[test]
fn close_waits_for_the_other_clones_and_for_the_cluster() {
    let server = TestServer::start(Mode::Hovercraft, Box::new(Kv::default()), 64);
    let client = block_on(AsyncClient::connect(&server.cluster(&[]), &options())).unwrap();
    let mut first = pin!(client.clone().close());
    assert!(first.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    assert_eq!(block_on(add(&client)), Ok(1));
    assert!(block_on(client.close()) && block_on(first));
    assert!(server.faults().closed.load(Relaxed) >= 1);
}

#[test]
fn nobody_there_is_an_error_that_others_need_not_wait_for() {
    let server = TestServer::start(Mode::Hovercraft, Box::new(Kv::default()), 64);
    server.faults().silent.store(true, Relaxed);
    let hasty = Options { connect_timeout: Duration::from_millis(200), ..options() };
    let cluster = server.cluster(&[]);
    let patient = options();
    let mut connecting = pin!(AsyncClient::connect(&cluster, &patient));
    let first_poll = connecting.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert!(first_poll.is_pending(), "the task was blocked until the timeout");
    let connected = block_on(AsyncClient::connect(&cluster, &hasty));
    assert_matches!(connected, Err(ConnectError::NoAnswer(_)));
    server.faults().silent.store(false, Relaxed);
    assert!(block_on(connecting).is_ok());
}

/// The server takes 20 ms for a call, and calls arrive twice as fast.
#[test]
fn f5_a_backlog_is_shed_before_it_is_sent() {
    let server = TestServer::start(Mode::Raft, Box::new(Slow), 64);
    let builder = hovercraft_client::Client::builder(&server.cluster(&[])).open_max(1);
    let client = block_on(builder.connect_timeout(SOON).connect_async()).unwrap();
    let call = |_| {
        thread::sleep(Duration::from_millis(10));
        client.call_within(Kind::Write, b"", Duration::from_millis(300))
    };
    let results = block_on(join_all(Vec::from_iter((0..150).map(call))));
    let count = |error| results.iter().filter(|it| it.as_ref().err() == Some(&error)).count();
    let (shed, unknown) = (count(CallError::NotSent), count(CallError::Unknown));
    assert!(shed > 0, "there was no backlog");
    testing::timely!(unknown < 15, "{unknown} calls were sent too late, and {shed} were not sent");
}

struct Slow;

impl Service for Slow {
    fn execute(&mut self, _: &service::Context, _: &[u8], _: &mut Reply<'_>) -> Outcome {
        thread::sleep(Duration::from_millis(20));
        Outcome::Done
    }

    fn snapshot(&self) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::default())
    }

    fn restore(&mut self, _: &mut dyn Snapshot) -> Result<(), RestoreError> {
        Ok(())
    }
}
