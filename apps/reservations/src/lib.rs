//! Sells seats. A customer holds a seat until a date, and then pays for it or loses it.
//!
//! The billing system listens to the sales, and acknowledges them. The service keeps each sale until then.

use core::time::Duration;

use hovercraft_sdk::typed::{Context, Date, Map, Set, State, service};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The service's state.
#[derive(Clone, Default, State)]
pub struct Reservations {
    seats: Map<String, Seat>,
    /// The free seats, cheapest first.
    free: Set<(Decimal, String)>,
    revenue: Decimal,
}

/// A seat on sale.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, State)]
pub struct Seat {
    /// What it costs.
    pub price: Decimal,
    /// Who has it.
    pub status: Status,
}

/// Who has a seat.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, State)]
pub enum Status {
    /// Nobody.
    Free,
    /// This customer, until that date.
    Held(Uuid, Date),
    /// This customer.
    Sold(Uuid),
}

/// The event for the billing system.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, State)]
pub struct Sale {
    /// The seat's name.
    pub seat: String,
    /// The buyer.
    pub customer: Uuid,
    /// What the buyer owes.
    pub price: Decimal,
    /// When the seat was sold.
    pub date: Date,
}

/// Why a call has changed nothing.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Refusal {
    /// No seat has that name.
    UnknownSeat,
    /// The seat exists already, or somebody has it.
    Taken,
    /// The customer does not hold the seat, or no longer.
    NotHeld,
}

#[service(name = "reservations", events = Sale, acknowledged_from = 1)]
impl Reservations {
    /// Puts a seat on sale.
    pub fn offer(&mut self, seat: String, price: Decimal) -> Result<(), Refusal> {
        self.free.insert((price, seat.clone()));
        self.seats
            .insert(seat, Seat { price, status: Status::Free })
            .map_or(Ok(()), |_| Err(Refusal::Taken))
    }

    /// Holds a free seat, and returns the date at which the hold ends.
    pub fn hold(
        &mut self,
        context: &mut Context<Self>,
        seat: String,
        customer: Uuid,
        time: Duration,
    ) -> Result<Date, Refusal> {
        let offered = self.seats.get_mut(&seat).ok_or(Refusal::UnknownSeat)?;
        self.free.remove(&(offered.price, seat.clone())).ok_or(Refusal::Taken)?;
        let until = context.date() + time;
        offered.status = Status::Held(customer, until);
        context.set_timer_at(seat, until);
        Ok(until)
    }

    /// Sells a seat to the customer who holds it.
    pub fn pay(
        &mut self,
        context: &mut Context<Self>,
        seat: String,
        customer: Uuid,
    ) -> Result<Sale, Refusal> {
        let held = self.seats.get_mut(&seat).ok_or(Refusal::UnknownSeat)?;
        let date = context.date();
        // In a burst of timers, a call can come before the timer of a hold that has ended.
        matches!(held.status, Status::Held(holder, until) if holder == customer && date < until)
            .ok_or(Refusal::NotHeld)?;
        held.status = Status::Sold(customer);
        self.revenue += held.price;
        context.cancel_timer(seat.clone());
        let sale = Sale { seat, customer, price: held.price, date };
        context.emit(sale.clone());
        Ok(sale)
    }

    /// Confirms that the billing system has the sales up to this event number.
    pub fn billed(&mut self, context: &mut Context<Self>, number: u64) {
        context.acknowledge(number);
    }

    /// A seat's price and status.
    pub fn seat(&self, seat: &str) -> Option<Seat> {
        self.seats.get(seat).cloned()
    }

    /// The price and the name of the cheapest free seats.
    pub fn cheapest(&self, count: u16) -> Vec<(Decimal, String)> {
        self.free.iter().take(count.into()).cloned().collect()
    }

    /// The sum of all sales.
    pub fn revenue(&self) -> Decimal {
        self.revenue
    }

    #[timer]
    fn release(&mut self, seat: String) {
        if let Some(held) = self.seats.get_mut(&seat) {
            held.status = Status::Free;
            self.free.insert((held.price, seat));
        }
    }
}
