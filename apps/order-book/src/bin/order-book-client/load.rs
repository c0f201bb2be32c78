//! A load for `hovercraft-lab run --load`, which checks every reply and every event of the seller.
//!
//! Each round submits four calls without waiting for a reply: a sell order, a buy order that fills it, another sell
//! order, and its cancel. Any other order of execution gives a wrong reply.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use hovercraft_sdk::client::{Client, Cluster, Start};
use order_book::{Notice, Order, OrderBookRequest, Side};

use crate::{TIMEOUT, connect, listen};

pub(crate) const SELLER: u32 = 1;
pub(crate) const BUYER: u32 = 2;
pub(crate) const QUANTITY: u32 = 100;
pub(crate) const PRICE: u32 = 50;

pub(crate) fn run(cluster: &Cluster) -> Result<()> {
    let length = Duration::from_secs(variable("HOVERCRAFT_LOAD_SECONDS", 10)?.into());
    let interval = Duration::from_secs(4) / variable("HOVERCRAFT_LOAD_RATE", 1_000)?.max(1);
    let (mut events, mut client) = (listen(cluster, SELLER, Start::Next)?, connect(cluster)?);
    let (began, mut id) = (Instant::now(), 0);
    while began.elapsed() < length {
        trade(&mut client, id)?;
        let notice = events.next(TIMEOUT)?.context("a fill has not arrived")?.value;
        let expected = Notice::Filled { id, quantity: QUANTITY, price: PRICE };
        ensure!(notice == expected, "the event is {notice:?} instead of {expected:?}");
        id += 1;
        thread::sleep((interval * id).saturating_sub(began.elapsed()));
    }
    println!("{id} fills arrived once and in order, and no cancel overtook its order");
    Ok(())
}

fn trade(client: &mut Client, id: u32) -> Result<()> {
    let round = [
        (OrderBookRequest::place(sell(id)), QUANTITY),
        (OrderBookRequest::place(Order::new(BUYER, id, Side::Buy, QUANTITY, PRICE)), 0),
        (OrderBookRequest::place(sell(id)), QUANTITY),
        (OrderBookRequest::cancel(SELLER, id), QUANTITY),
    ];
    for (tag, (request, _)) in (0..).zip(&round) {
        client.submit(request.kind(), request.body()?, tag)?;
    }
    while client.open() > 0 {
        for completion in client.poll(TIMEOUT) {
            let (request, expected) = &round[usize::try_from(completion.tag)?];
            let quantity = request.decode(&completion.result?)?;
            ensure!(quantity == *expected, "the reply is {quantity} instead of {expected}");
        }
    }
    Ok(())
}

pub(crate) fn variable(name: &str, default: u32) -> Result<u32> {
    let value = std::env::var(name).map_or(Ok(default), |text| text.parse());
    value.with_context(|| format!("{name} must be a whole number"))
}

pub(crate) fn sell(id: u32) -> Order {
    Order::new(SELLER, id, Side::Sell, QUANTITY, PRICE)
}
