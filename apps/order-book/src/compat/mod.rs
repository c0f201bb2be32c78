//! The service `book` of releases 0.2.0 and 0.3.0: the order book as a byte-level [`Machine`], with JSON messages and a
//! stream for each trader. It stays so that their clusters, data and clients keep working.
//!
//! Invariants:
//! 1. `queue` has exactly one entry for each order in `orders`.
//! 2. Only a resting order has a timer. The timer's ID is the order's key.
//! 3. The stream of every trader with a resting order is open.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use hovercraft_sdk::service::{
    Env, Machine, Metric, Outcome, Reply, ReplyWriter, RestoreError, Snapshot, SnapshotBytes,
    SnapshotInput, StreamOptions,
};
use serde::{Deserialize, Serialize};

use crate::{Lot, Notice, Order, Side, key, priority};

/// The limit on resting orders. It keeps the state small enough to serialize in one step.
const ORDERS_MAX: usize = 10_000;

/// A stream retains this many bytes of events. The default limit for all streams then admits 1,023 traders.
const STREAM_BYTES: u64 = 1 << 20;

/// The replicated state.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Book {
    /// The resting orders by [`key`], each with its arrival number.
    orders: BTreeMap<u64, (u64, Order)>,
    /// The keys of the resting orders by [`priority`]. Snapshots omit it, and `restore` rebuilds it.
    #[serde(skip)]
    queue: BTreeMap<(Side, u32, u64), u64>,
    arrivals: u64,
    trades: u64,
}

/// A request. All requests are writes.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields, rename_all = "lowercase")]
#[non_exhaustive]
pub enum Request {
    /// Matches an order. Its remainder rests in the book.
    Place(Order),
    /// Removes a resting order.
    Cancel {
        /// The order's trader.
        trader: u32,
        /// The order's ID.
        id: u32,
    },
}

/// The reply to a request.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Response {
    /// The order was accepted, and this quantity rests in the book.
    Resting(u32),
    /// The order was removed with this quantity left.
    Cancelled(u32),
    /// The request was rejected for this reason.
    Rejected(String),
}

impl Machine for Book {
    type Settings = Lot;

    const TRACKS_CLIENTS_FROM: Option<u16> = None;

    fn execute(&mut self, env: &mut Env<Lot>, request: &[u8], reply: &mut Reply<'_>) -> Outcome {
        let result = match serde_json::from_slice(request) {
            Ok(Request::Place(order)) => self.place(env, order).map(Response::Resting),
            Ok(Request::Cancel { trader, id }) => match self.remove(env, key(trader, id)) {
                Some(order) => Ok(Response::Cancelled(order.quantity)),
                None => Err(format!("order {id} is not in the book")),
            },
            // The parser's message could change with its release, and replies must be equal on all nodes.
            Err(_) => Err("not a request of the order book".to_owned()),
        };
        let outcome = if result.is_ok() { Outcome::Done } else { Outcome::Failed };
        let response = result.unwrap_or_else(Response::Rejected);
        serde_json::to_writer(ReplyWriter::new(reply), &response)
            .map_or(Outcome::Failed, |()| outcome)
    }

    fn on_timer(&mut self, env: &mut Env<Lot>, key: u64) {
        if let Some(Order { trader, id, quantity, .. }) = self.remove(env, key) {
            notify(env, trader, Notice::Expired { id, quantity });
        }
    }

    fn snapshot(&self, _version: u16) -> Box<dyn Snapshot> {
        Box::new(SnapshotBytes::new(json(self)))
    }

    fn restore(&mut self, _version: u16, snapshot: &mut dyn Snapshot) -> Result<(), RestoreError> {
        let mut input = SnapshotInput::new(snapshot);
        *self = serde_json::from_reader(&mut input).map_err(|_| input.error())?;
        let orders = self.orders.iter();
        self.queue =
            orders.map(|(&key, (arrival, order))| (priority(order, *arrival), key)).collect();
        Ok(())
    }

    fn export_metrics(&self, report: &mut dyn FnMut(Metric)) {
        report(Metric::gauge("orders", "Resting orders", self.orders.len() as f64));
        report(Metric::counter("trades", "Trades", self.trades));
    }
}

impl Book {
    /// Matches an order, and returns the quantity that rests in the book.
    fn place(&mut self, env: &mut Env<Lot>, mut order: Order) -> Result<u32, String> {
        let (key, lot) = (key(order.trader, order.id), env.settings().0);
        if order.quantity == 0 || order.quantity % lot != 0 {
            return Err(format!("the quantity must be a positive multiple of {lot}"));
        }
        if self.orders.contains_key(&key) {
            return Err(format!("order {} is already in the book", order.id));
        }
        if self.orders.len() >= ORDERS_MAX && self.best_match(&order).is_none() {
            return Err(format!("the book is full with {ORDERS_MAX} orders"));
        }
        if !env.is_stream_open(order.trader.into()) {
            env.open_stream(order.trader.into(), StreamOptions::newest(STREAM_BYTES))
                .map_err(|_| "no room for another trader")?;
        }
        if let Some(ttl_ms) = order.ttl_ms {
            let due_us = env.log_time_us() + u64::from(ttl_ms) * 1_000;
            env.set_timer(key, due_us).map_err(|_| "too many expiring orders")?;
        }
        self.trade(env, &mut order);
        if order.quantity == 0 {
            env.cancel_timer(key);
        } else {
            self.arrivals += 1;
            self.queue.insert(priority(&order, self.arrivals), key);
            self.orders.insert(key, (self.arrivals, order));
        }
        Ok(order.quantity)
    }

    /// Fills `taker` from the resting orders, at their prices.
    fn trade(&mut self, env: &mut Env<Lot>, taker: &mut Order) {
        while taker.quantity > 0
            && let Some(key) = self.best_match(taker)
            && let Some((_, maker)) = self.orders.get_mut(&key)
        {
            let (quantity, price) = (taker.quantity.min(maker.quantity), maker.price);
            for order in [&mut *maker, &mut *taker] {
                order.quantity -= quantity;
                notify(env, order.trader, Notice::Filled { id: order.id, quantity, price });
            }
            self.trades += 1;
            if maker.quantity == 0 {
                self.remove(env, key);
            }
        }
    }

    /// The key of the first order of the other side, if its price is acceptable.
    fn best_match(&self, order: &Order) -> Option<u64> {
        let side = if order.side == Side::Buy { Side::Sell } else { Side::Buy };
        let last = priority(&Order { side, ..*order }, u64::MAX);
        self.queue.range((side, 0, 0)..=last).next().map(|(_, &key)| key)
    }

    fn remove(&mut self, env: &mut Env<Lot>, key: u64) -> Option<Order> {
        let (arrival, order) = self.orders.remove(&key)?;
        self.queue.remove(&priority(&order, arrival));
        env.cancel_timer(key);
        Some(order)
    }
}

fn notify(env: &mut Env<Lot>, trader: u32, notice: Notice) {
    let emitted = env.emit(trader.into(), b"", &json(&notice));
    assert!(emitted.is_ok(), "the stream is open, and drops old events to make room");
}

#[expect(clippy::expect_used, reason = "the types of this crate always serialize")]
fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("serializable")
}
