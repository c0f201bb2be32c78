//! The harness runs each test on four replicas, restores snapshots, and compares the replicas.

use hovercraft_sdk::testing::{Harness, Session};
use hovercraft_sdk::typed::{EVENT_STREAM, Error, Event, Runtime};

use super::Notice::{Expired, Filled};
use super::Side::{Buy, Sell};
use super::*;

struct Exchange {
    harness: Harness,
    session: Session,
}

impl Exchange {
    fn new(settings: &str) -> Self {
        let mut harness = Harness::new(Runtime::<OrderBook>::default, 1);
        harness.configure(1, settings).unwrap();
        Self { session: harness.open_session().unwrap(), harness }
    }

    fn place(&mut self, order: Order) -> Result<u32, Error<String>> {
        OrderBookRequest::place(order).run(&mut self.harness, self.session)
    }

    fn cancel(&mut self, trader: u32, id: u32) -> Result<u32, Error<String>> {
        OrderBookRequest::cancel(trader, id).run(&mut self.harness, self.session)
    }

    fn notices(&self, trader: u32) -> Vec<Notice> {
        let events = self.harness.events(EVENT_STREAM).into_iter();
        let own = events.filter(|event| event.key == trader.to_be_bytes());
        own.map(|event| Event::decode(event).unwrap().value).collect()
    }
}

#[test]
fn orders_trade_by_price_and_then_by_arrival() {
    for (maker, taker, [best, limit, beyond]) in [(Sell, Buy, [1, 2, 3]), (Buy, Sell, [3, 2, 1])] {
        let mut exchange = Exchange::new("");
        for (id, price) in [(9, limit), (8, limit), (7, best), (6, beyond)] {
            assert_eq!(exchange.place(Order::new(1, id, maker, 10, price)), Ok(10));
        }
        assert_eq!(exchange.place(Order::new(2, 1, taker, 35, limit)), Ok(5));
        let fill = |id, price| Filled { id, quantity: 10, price };
        assert_eq!(exchange.notices(1), [fill(7, best), fill(9, limit), fill(8, limit)]);
        assert_eq!(exchange.notices(2), [fill(1, best), fill(1, limit), fill(1, limit)]);
    }
}

#[test]
fn an_order_expires_on_time() {
    let mut exchange = Exchange::new("");
    exchange.place(Order::new(1, 7, Sell, 10, 100).with_ttl_ms(Some(60_000))).unwrap();
    exchange.harness.advance(Duration::from_secs(59)).unwrap();
    assert_eq!(exchange.notices(1), []);
    exchange.harness.advance(Duration::from_secs(1)).unwrap();
    assert_eq!(exchange.notices(1), [Expired { id: 7, quantity: 10 }]);
}

#[test]
fn a_reused_id_does_not_inherit_a_timer() {
    let (mut exchange, order) = (Exchange::new(""), Order::new(1, 1, Sell, 10, 100));
    exchange.place(order.with_ttl_ms(Some(1_000))).unwrap();
    assert_eq!(exchange.cancel(1, 1), Ok(10));
    exchange.place(order).unwrap();
    exchange.harness.advance(Duration::from_secs(2)).unwrap();
    assert_eq!(exchange.notices(1), []);
}

#[test]
fn bad_orders_are_rejected() {
    let rejected = |reason: &str| Err(Error::Service(reason.to_owned()));
    let (mut exchange, buy) = (Exchange::new("lot = 10"), |size| Order::new(1, 1, Buy, size, 1));
    assert_eq!(exchange.place(buy(15)), rejected("the quantity must be a positive multiple of 10"));
    assert_eq!(exchange.place(buy(20)), Ok(20));
    assert_eq!(exchange.place(buy(20)), rejected("order 1 is already in the book"));
    assert_eq!(exchange.cancel(2, 1), rejected("order 1 is not in the book"));
}
