//! The requests, replies and events of the order book. Each is encoded as JSON.
//!
//! They are an example, so they can change in any release.

use serde::{Deserialize, Serialize};

/// The side of an order.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Side {
    /// Buys at the price or below.
    Buy,
    /// Sells at the price or above.
    Sell,
}

/// A limit order.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Order {
    /// The trader. This is also the ID of the trader's event stream.
    pub trader: u32,
    /// The order's ID. The trader chooses it, and can therefore cancel the order before its reply has arrived.
    pub id: u32,
    /// Whether it buys or sells.
    pub side: Side,
    /// The quantity that is not filled yet.
    pub quantity: u32,
    /// The worst acceptable price.
    pub price: u32,
    /// The time after which the order expires, in milliseconds.
    pub ttl_ms: Option<u32>,
}

impl Order {
    /// An order that does not expire.
    #[must_use]
    pub fn new(trader: u32, id: u32, side: Side, quantity: u32, price: u32) -> Self {
        Self { trader, id, side, quantity, price, ttl_ms: None }
    }

    /// The same order with this time to live.
    #[must_use]
    pub fn with_ttl_ms(self, ttl_ms: Option<u32>) -> Self {
        Self { ttl_ms, ..self }
    }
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

/// An event on a trader's stream.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Notice {
    /// An order has traded.
    Filled {
        /// The order's ID.
        id: u32,
        /// The traded quantity.
        quantity: u32,
        /// The price of the trade.
        price: u32,
    },
    /// An order has expired.
    Expired {
        /// The order's ID.
        id: u32,
        /// The quantity that was left.
        quantity: u32,
    },
}
