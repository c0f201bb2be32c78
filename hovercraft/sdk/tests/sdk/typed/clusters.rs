//! The generated clients and the listeners, with real nodes.
#![allow(clippy::disallowed_methods, reason = "a deadline is a real time")]

use std::time::{Duration, Instant};

use futures_executor::block_on;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _};
use hovercraft_sdk::client::{CallError, Start};
use hovercraft_sdk::node::Node;
use hovercraft_sdk::testing::{Encryption, TestCluster};
use hovercraft_sdk::typed::*;
use hovercraft_testkit::PATIENCE;
use hovercraft_testkit::processes::patient;

use super::ledger::*;

#[test]
fn embedded_nodes_serve_both_clients_and_both_listeners() {
    let cluster = TestCluster::processes("unused").service("ledger").on_disk();
    let cluster = cluster.encryption(Encryption::Required).steady().create();
    let config = cluster.config();
    let start = |id| Node::of::<Ledger>().embedded(&config).id(id).start().unwrap();
    let nodes = [1, 2, 3].map(start);
    cluster.bootstrap();
    let builder = patient(&config);

    let mut blocking = LedgerClient::new(builder.connect().unwrap());
    blocking.deposit(1, 1_000).wait().unwrap();
    let mut events = Subscription::<Ledger>::new().listen(&builder).unwrap();
    let hold = |amount| Hold { from: 1, to: 1, amount };
    blocking.hold(hold(5), Duration::from_millis(1)).wait().unwrap();
    let first = events.next(PATIENCE).unwrap().unwrap();
    assert_eq!(first.value, Posting::Expired(hold(5)));
    assert_eq!(events.next(Duration::ZERO), Ok(None));

    block_on(async {
        let ledger =
            AsyncLedgerClient::new(builder.clone().ordered().connect_async().await.unwrap());
        let holds = (1..=20).map(|amount| ledger.hold(hold(amount), PATIENCE).into_future());
        let ids = join_all(holds).await;
        let captures = ids.into_iter().map(|id| ledger.capture(id.unwrap()).into_future());
        assert!(join_all(captures).await.iter().all(Result::is_ok));
        let refused = ledger.hold(hold(1_001), PATIENCE).await;
        assert_eq!(refused, Err(Error::Service(Refusal::InsufficientFunds)));

        let subscription = Subscription::<Ledger>::new().start(Start::After(first.cursor));
        let events = subscription.listen_async(&builder).await.unwrap();
        let postings: Vec<_> = events.take(20).map_ok(|it| it.value).try_collect().await.unwrap();
        assert_eq!(postings, Vec::from_iter((1..=20).map(hold).map(Posting::Captured)));

        drop(nodes);
        let late = ledger.deposit(1, 1).deadline(Instant::now()).await;
        assert_eq!(late, Err(Error::Call(CallError::NotSent)));
        let began = Instant::now();
        assert!(ledger.total().timeout(Duration::from_millis(50)).await.is_err());
        testing::timely!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    });
}
