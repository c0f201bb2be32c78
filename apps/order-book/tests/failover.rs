//! Three node processes and a client that loses packets. The loss would reorder an ordinary session's requests.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use hovercraft_client::{Kind, Listener, Notification, Sources, Start};
use hovercraft_sdk::typed::{Event, Request, Subscription};
use hovercraft_testkit::TestCluster;
use hovercraft_testkit::os::{Process, wait_until};
use hovercraft_testkit::processes::{LossySocket, patient};
use order_book::{Notice, Order, OrderBookRequest, Side};

const TIMEOUT: Duration = Duration::from_secs(20);
const ROUNDS: u32 = 500;

fn next_notice(listener: &mut Listener) -> Notice {
    let began = Instant::now();
    loop {
        match listener.next(TIMEOUT).unwrap() {
            Some(Notification::Event(event)) => return Event::decode(event).unwrap().value,
            Some(Notification::Progress { .. }) => assert!(began.elapsed() < TIMEOUT, "no event"),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn orders_cancels_and_events_survive_a_killed_leader() {
    let nodes = TestCluster::processes(env!("CARGO_BIN_EXE_order-book")).service("orders");
    let nodes = nodes.mode("raft").settings("lot = 10").config("timing: ()").without_key().start();
    let builder = patient(&nodes.config());
    let mut client = LossySocket::connect(builder.clone().ordered(), 99);
    let sell = |id| Order::new(1, id, Side::Sell, 10, 50);
    let bytes = |request: Request<u32, String>| request.body().unwrap().to_vec();
    let place = |order| bytes(OrderBookRequest::place(order));
    let odd_lot = place(Order::new(1, 0, Side::Sell, 15, 50));
    assert!(client.call(Kind::Write, &odd_lot).unwrap().is_failed());

    // The listener must lose its node too.
    let leader = nodes.leader();
    let listen = || {
        Subscription::<order_book::OrderBook>::new()
            .key(1_u32.to_be_bytes())
            .start(Start::Oldest)
            .into()
    };
    let connect = |_| builder.listen(listen(), &Sources::default()).unwrap();
    let is_on_leader = |listener: &Listener| listener.node() == Some(nodes.admin(leader));
    let mut listener = (0..100).map(connect).find(is_on_leader).unwrap();
    let notices =
        thread::spawn(move || Vec::from_iter((0..=ROUNDS).map(|_| next_notice(&mut listener))));

    let mut completions = Vec::new();
    for id in 0..ROUNDS {
        let cancel = bytes(OrderBookRequest::cancel(1, id));
        let buy = place(Order::new(2, id, Side::Buy, 10, 50));
        for (tag, request) in (0..).zip([place(sell(id)), buy, place(sell(id)), cancel]) {
            client.submit(Kind::Write, &request, tag).unwrap();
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
    for completion in completions {
        let quantity = OrderBookRequest::place(sell(0)).decode(&completion.result.unwrap());
        assert_eq!(quantity, Ok([10, 0, 10, 10][usize::try_from(completion.tag).unwrap()]));
    }

    // The client sends nothing after this order.
    let last = place(sell(ROUNDS).with_ttl_ms(Some(200)));
    assert!(!client.call(Kind::Write, &last).unwrap().is_failed());
    let fills = (0..ROUNDS).map(|id| Notice::Filled { id, quantity: 10, price: 50 });
    let expected: Vec<_> = fills.chain([Notice::Expired { id: ROUNDS, quantity: 10 }]).collect();
    assert_eq!(notices.join().unwrap(), expected);
    nodes.wait_for_metric(leader % 3 + 1, "service_trades_total", |it| it == f64::from(ROUNDS));
}

#[test]
fn the_client_dumps_no_core() {
    // The client stays alive while it waits for its configuration.
    let mut command = Command::new(env!("CARGO_BIN_EXE_order-book-client"));
    command.args(["--config", "/dev/stdin", "cancel", "1"]).stdin(Stdio::piped());
    let client = Process::spawn(&mut command);
    wait_until("the client's limit", || {
        let limits = fs::read_to_string(format!("/proc/{}/limits", client.id())).unwrap();
        let line = limits.lines().find_map(|line| line.strip_prefix("Max core file size"));
        // The soft limit is 1, unless the hard limit is 0.
        matches!(Vec::from_iter(line.unwrap().split_whitespace())[..], ["1", ..] | [_, "0", ..])
    });
}
