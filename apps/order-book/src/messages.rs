//! The orders, events and settings of the order book.

use std::num::NonZeroU32;

use hovercraft_sdk::typed::{Settings, State};
use serde::{Deserialize, Serialize};

/// The side of an order.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize, State)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Side {
    /// Buys at the price or below.
    Buy,
    /// Sells at the price or above.
    Sell,
}

/// A limit order.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, State)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Order {
    /// The trader. This is also the key of the trader's events.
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

/// An event for one trader.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, State)]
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

/// The lot size, from `settings: "lot = 10"`. The quantity of a new order must be a multiple of it.
#[derive(Debug)]
pub struct Lot(pub(crate) NonZeroU32);

impl Default for Lot {
    fn default() -> Self {
        Self(NonZeroU32::MIN)
    }
}

impl Settings for Lot {
    fn parse(_version: u16, text: &str) -> Result<Self, String> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let value = text.split_once('=').filter(|(name, _)| name.trim() == "lot");
        let lot = value.and_then(|(_, value)| value.trim().parse().ok());
        lot.map(Self).ok_or_else(|| "write `lot = N`, with a whole number N above 0".to_owned())
    }
}
