//! An example service: a limit order book with price-time priority. `docs/guide/tutorial.md` explains it.
//!
//! Orders expire by timers. Events report fills and expiries, so no client polls. The book believes the trader that a
//! call names. A real one would derive the trader from a [`Caller`](hovercraft_sdk::typed::Caller).
//!
//! Invariants:
//! 1. `queue` has exactly one entry for each order in `orders`.
//! 2. Only a resting order has a timer, under the order's key.
#![forbid(unsafe_code)]

mod compat;
mod messages;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use compat::{Book, Request, Response};
use hovercraft_sdk::typed::{Context, Map, Metric, State, service};
pub use messages::{Lot, Notice, Order, Side};

/// The replicated state.
#[derive(Clone, Debug, Default, State)]
pub struct OrderBook {
    /// The resting orders by [`key`], each with its arrival number.
    orders: Map<u64, (u64, Order)>,
    /// The keys of the resting orders by [`priority`].
    queue: Map<(Side, u32, u64), u64>,
    trades: u64,
}

#[service(name = "orders", events = Notice, settings = Lot)]
impl OrderBook {
    /// Matches an order, and returns the quantity that rests in the book.
    pub fn place(&mut self, context: &mut Context<Self>, mut order: Order) -> Result<u32, String> {
        let (key, lot) = (key(order.trader, order.id), context.settings().0);
        if order.quantity == 0 || order.quantity % lot != 0 {
            return Err(format!("the quantity must be a positive multiple of {lot}"));
        }
        if self.orders.contains_key(&key) {
            return Err(format!("order {} is already in the book", order.id));
        }
        self.trade(context, &mut order);
        if order.quantity > 0 {
            self.queue.insert(priority(&order, context.index()), key);
            self.orders.insert(key, (context.index(), order));
            if let Some(ttl_ms) = order.ttl_ms {
                context.set_timer(key, Duration::from_millis(ttl_ms.into()));
            }
        }
        Ok(order.quantity)
    }

    /// Removes a resting order, and returns the quantity that was left.
    pub fn cancel(
        &mut self,
        context: &mut Context<Self>,
        trader: u32,
        id: u32,
    ) -> Result<u32, String> {
        let order = self.remove(context, key(trader, id));
        order.map(|order| order.quantity).ok_or_else(|| format!("order {id} is not in the book"))
    }

    #[timer]
    fn expire(&mut self, context: &mut Context<Self>, key: u64) {
        if let Some(Order { trader, id, quantity, .. }) = self.remove(context, key) {
            context.emit_with_key(trader.to_be_bytes(), Notice::Expired { id, quantity });
        }
    }

    #[metrics]
    fn metrics(&self, report: &mut dyn FnMut(Metric)) {
        report(Metric::gauge("orders", "Resting orders", self.orders.len() as f64));
        report(Metric::counter("trades", "Trades", self.trades));
    }

    /// Fills `taker` from the resting orders, at their prices.
    fn trade(&mut self, context: &mut Context<Self>, taker: &mut Order) {
        let side = if taker.side == Side::Buy { Side::Sell } else { Side::Buy };
        let acceptable = (side, 0, 0)..=priority(&Order { side, ..*taker }, u64::MAX);
        while taker.quantity > 0 {
            let Some((_, &key)) = self.queue.range(acceptable.clone()).next() else { break };
            let Some((_, maker)) = self.orders.get_mut(&key) else { unreachable!("invariant 1") };
            let (quantity, price) = (taker.quantity.min(maker.quantity), maker.price);
            for order in [&mut *maker, &mut *taker] {
                order.quantity -= quantity;
                let notice = Notice::Filled { id: order.id, quantity, price };
                context.emit_with_key(order.trader.to_be_bytes(), notice);
            }
            self.trades += 1;
            if maker.quantity == 0 {
                self.remove(context, key);
            }
        }
    }

    fn remove(&mut self, context: &mut Context<Self>, key: u64) -> Option<Order> {
        let (arrival, order) = self.orders.remove(&key)?;
        self.queue.remove(&priority(&order, arrival));
        context.cancel_timer(key);
        Some(order)
    }
}

/// Identifies an order among those of all traders.
fn key(trader: u32, id: u32) -> u64 {
    u64::from(trader) << 32 | u64::from(id)
}

/// Sorts each side's orders by price, best first, and then by arrival.
fn priority(order: &Order, arrival: u64) -> (Side, u32, u64) {
    let rank = if order.side == Side::Buy { u32::MAX - order.price } else { order.price };
    (order.side, rank, arrival)
}
