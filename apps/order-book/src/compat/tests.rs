//! The harness runs each test on four replicas, restores snapshots, and compares the replicas.

use std::time::Duration;

use hovercraft_sdk::service::{Runtime, Settings as _};
use hovercraft_sdk::testing::{Harness, Session};

use super::Notice::{Expired, Filled};
use super::Response::{Cancelled, Rejected, Resting};
use super::Side::{Buy, Sell};
use super::*;

struct Exchange {
    cluster: Harness,
    session: Session,
}

impl Exchange {
    fn new(settings: &str) -> Self {
        let mut cluster = Harness::new(Runtime::<Book>::default, 1);
        cluster.configure(1, settings).unwrap();
        let session = cluster.open_session().unwrap();
        Self { cluster, session }
    }

    fn send(&mut self, request: &impl Serialize) -> Response {
        let answer = self.cluster.write(self.session, &json(request)).unwrap();
        let response = serde_json::from_slice(&answer.body).unwrap();
        assert_eq!(answer.is_failed(), matches!(response, Rejected(_)));
        response
    }

    fn place(&mut self, order: Order) -> Response {
        self.send(&Request::Place(order))
    }

    fn notices(&self, trader: u64) -> Vec<Notice> {
        let events = self.cluster.events(trader);
        events.iter().map(|event| serde_json::from_slice(&event.body).unwrap()).collect()
    }
}

fn order(trader: u32, id: u32, side: Side, quantity: u32, price: u32) -> Order {
    Order { trader, id, side, quantity, price, ttl_ms: None }
}

#[test]
fn orders_trade_by_price_and_then_by_arrival() {
    for (maker, taker, [best, limit, beyond]) in [(Sell, Buy, [1, 2, 3]), (Buy, Sell, [3, 2, 1])] {
        let mut exchange = Exchange::new("");
        for (id, price) in [(9, limit), (8, limit), (7, best), (6, beyond)] {
            assert_eq!(exchange.place(order(1, id, maker, 10, price)), Resting(10));
        }
        assert_eq!(exchange.place(order(2, 1, taker, 25, limit)), Resting(0));
        assert_eq!(exchange.place(order(2, 2, taker, 25, limit)), Resting(20));
        let fill = |(id, quantity, price)| Filled { id, quantity, price };
        let fills = [(7, 10, best), (9, 10, limit), (8, 5, limit), (8, 5, limit)];
        assert_eq!(exchange.notices(1), fills.map(fill));
        let fills = [(1, 10, best), (1, 10, limit), (1, 5, limit), (2, 5, limit)];
        assert_eq!(exchange.notices(2), fills.map(fill));
    }
}

#[test]
fn an_order_expires_on_time() {
    let mut exchange = Exchange::new("");
    exchange.place(Order { ttl_ms: Some(60_000), ..order(1, 7, Sell, 10, 100) });
    exchange.cluster.advance(Duration::from_secs(59)).unwrap();
    assert_eq!(exchange.notices(1), []);
    exchange.cluster.advance(Duration::from_secs(1)).unwrap();
    assert_eq!(exchange.notices(1), [Expired { id: 7, quantity: 10 }]);
}

#[test]
fn a_reused_id_does_not_inherit_a_timer() {
    let mut exchange = Exchange::new("");
    let expiring = |order| Order { ttl_ms: Some(1_000), ..order };
    exchange.place(expiring(order(1, 1, Sell, 10, 100)));
    assert_eq!(exchange.send(&Request::Cancel { trader: 1, id: 1 }), Cancelled(10));
    exchange.place(expiring(order(1, 2, Sell, 10, 100)));
    assert_eq!(exchange.place(expiring(order(1, 3, Buy, 10, 100))), Resting(0));
    for id in 1..=3 {
        assert_eq!(exchange.place(order(1, id, Sell, 10, 100)), Resting(10));
    }
    exchange.cluster.advance(Duration::from_secs(2)).unwrap();
    assert_eq!(exchange.notices(1), [2, 3].map(|id| Filled { id, quantity: 10, price: 100 }));
}

#[test]
fn bad_requests_and_settings_are_rejected() {
    let rejected = |reason: &str| Rejected(reason.to_owned());
    let mut exchange = Exchange::new("");
    assert_eq!(exchange.place(order(1, 1, Buy, 15, 1)), Resting(15));
    exchange.cluster.configure(1, "lot = 10").unwrap();
    for quantity in [0, 15] {
        let response = exchange.place(order(1, 2, Buy, quantity, 1));
        assert_eq!(response, rejected("the quantity must be a positive multiple of 10"));
    }
    assert_eq!(exchange.place(order(1, 1, Buy, 10, 1)), rejected("order 1 is already in the book"));
    let foreign = Request::Cancel { trader: 2, id: 1 };
    assert_eq!(exchange.send(&foreign), rejected("order 1 is not in the book"));
    assert_eq!(exchange.send(&"buy"), rejected("not a request of the order book"));
    for text in ["lot = 0", "lot", "size = 1"] {
        assert!(Lot::parse(1, text).is_err(), "{text}");
    }
}

#[test]
fn mixed_requests_keep_the_replicas_equal() {
    let mut exchange = Exchange::new("");
    for n in 0..300 {
        let side = if n % 7 < 3 { Buy } else { Sell };
        let order = order(n % 3, n % 20, side, 1 + n % 5, 100 + n % 11);
        exchange.place(Order { ttl_ms: (n % 2 == 0).then_some(n % 13), ..order });
        exchange.send(&Request::Cancel { trader: n % 2, id: n % 17 });
        exchange.cluster.advance(Duration::from_millis(1)).unwrap();
    }
    let notices = exchange.notices(0);
    assert!(notices.iter().any(|notice| matches!(notice, Filled { .. })));
    assert!(notices.iter().any(|notice| matches!(notice, Expired { .. })));
}
