//! Three node processes and a client that loses packets. The loss would reorder an ordinary session's requests.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::thread;
use std::time::{Duration, Instant};

use hovercraft_client::{Kind, Listen, Listener, Notification, Sources, Start};
use hovercraft_sdk::client::Cluster;
use hovercraft_testkit::TestCluster;
use hovercraft_testkit::processes::{LossySocket, patient};
use order_book::{Notice, Order, Request, Response, Side};

const TIMEOUT: Duration = Duration::from_secs(20);
const ROUNDS: u32 = 500;

fn next_notice(listener: &mut Listener) -> Notice {
    let began = Instant::now();
    loop {
        match listener.next(TIMEOUT).unwrap() {
            Some(Notification::Event(event)) => {
                return serde_json::from_slice(&event.body).unwrap();
            }
            Some(Notification::Progress { .. }) => assert!(began.elapsed() < TIMEOUT, "no event"),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn orders_cancels_and_events_survive_a_killed_leader() {
    let example =
        Cluster::load(concat!(env!("CARGO_MANIFEST_DIR"), "/cluster.ron").as_ref()).unwrap();
    let nodes = TestCluster::processes(env!("CARGO_BIN_EXE_order-book"))
        .service(&example.groups[0].service);
    let settings = example.groups[0].settings.as_ref().unwrap();
    let nodes = nodes.mode("raft").settings(settings).config("timing: ()").without_key().start();
    let builder = patient(&nodes.config());
    let mut client = LossySocket::connect(builder.clone().ordered(), 99);
    let sell = |id| Order::new(1, id, Side::Sell, 10, 50);
    let bytes = |request| serde_json::to_vec::<Request>(&request).unwrap();
    let odd_lot = bytes(Request::Place(Order::new(1, 0, Side::Sell, 15, 50)));
    assert!(client.call(Kind::Write, &odd_lot).unwrap().is_failed());

    // The listener must lose its node too.
    let leader = nodes.leader();
    let listen = || Listen::stream(1).start(Start::Oldest);
    let connect = |_| builder.listen(listen(), &Sources::default()).unwrap();
    let is_on_leader = |listener: &Listener| listener.node() == Some(nodes.admin(leader));
    let mut listener = (0..100).map(connect).find(is_on_leader).unwrap();
    let notices =
        thread::spawn(move || Vec::from_iter((0..=ROUNDS).map(|_| next_notice(&mut listener))));

    let mut completions = Vec::new();
    for id in 0..ROUNDS {
        let (place, cancel) = (Request::Place(sell(id)), Request::Cancel { trader: 1, id });
        let buy = Request::Place(Order::new(2, id, Side::Buy, 10, 50));
        for (tag, request) in (0..).zip([place, buy, place, cancel]) {
            client.submit(Kind::Write, &bytes(request), tag).unwrap();
        }
        if id == ROUNDS / 2 {
            client.flush();
            nodes.kill(leader);
        }
        thread::sleep(Duration::from_millis(1));
        completions.extend(client.poll(Duration::ZERO));
    }
    while client.open() > 0 {
        completions.extend(client.poll(TIMEOUT));
    }
    assert_eq!(completions.len(), 4 * ROUNDS as usize);
    let expected = [10, 0, 10].map(Response::Resting);
    for completion in completions {
        let response: Response = serde_json::from_slice(&completion.result.unwrap().body).unwrap();
        let expected = expected.get(usize::try_from(completion.tag).unwrap());
        assert_eq!(&response, expected.unwrap_or(&Response::Cancelled(10)));
    }

    // The client sends nothing after this order.
    let last = bytes(Request::Place(sell(ROUNDS).with_ttl_ms(Some(200))));
    assert!(!client.call(Kind::Write, &last).unwrap().is_failed());
    let fills = (0..ROUNDS).map(|id| Notice::Filled { id, quantity: 10, price: 50 });
    let expected: Vec<_> = fills.chain([Notice::Expired { id: ROUNDS, quantity: 10 }]).collect();
    assert_eq!(notices.join().unwrap(), expected);
    nodes.wait_for_metric(leader % 3 + 1, "service_trades_total", |it| it == f64::from(ROUNDS));
}
