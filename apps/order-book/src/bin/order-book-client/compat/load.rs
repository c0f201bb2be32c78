//! The load for the service `book`. Its rounds are those of `crate::load`, and they overlap.

use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use hovercraft_sdk::client::{Client, Cluster, Kind, Listener, Start};
use order_book::{Notice, Order, Request, Response, Side};

use super::{listen, next_notice};
use crate::load::{BUYER, PRICE, QUANTITY, SELLER, sell, variable};
use crate::{TIMEOUT, connect};

/// The replies to the requests of a round. A request's tag is its place in this list.
const EXPECTED: [Response; 4] = [
    Response::Resting(QUANTITY),
    Response::Resting(0),
    Response::Resting(QUANTITY),
    Response::Cancelled(QUANTITY),
];

/// No round begins while this many requests are in flight.
const OPEN_MAX: usize = 256;

pub(crate) fn run(cluster: &Cluster) -> Result<()> {
    let length = Duration::from_secs(variable("HOVERCRAFT_LOAD_SECONDS", 10)?.into());
    let interval = Duration::from_secs(4) / variable("HOVERCRAFT_LOAD_RATE", 1_000)?.max(1);
    let listener = listen(cluster, SELLER, Start::Next)?;
    let (sender, fills) = mpsc::channel();
    thread::spawn(move || sender.send(count_fills(listener)));

    let (mut client, began, mut rounds) = (connect(cluster)?, Instant::now(), 0);
    while began.elapsed() < length {
        let until_next = (interval * rounds).saturating_sub(began.elapsed());
        if client.open() >= OPEN_MAX {
            check_replies(&mut client, TIMEOUT)?;
        } else if until_next.is_zero() {
            submit_round(&mut client, rounds)?;
            rounds += 1;
            check_replies(&mut client, Duration::ZERO)?;
        } else {
            check_replies(&mut client, until_next)?;
        }
    }
    let last = sell(rounds).with_ttl_ms(Some(100));
    client.submit(Kind::Write, &serde_json::to_vec(&Request::Place(last))?, 0)?;
    while client.open() > 0 {
        check_replies(&mut client, TIMEOUT)?;
    }
    client.close(TIMEOUT);

    let fills = fills.recv_timeout(TIMEOUT).context("the last order did not expire")??;
    ensure!(fills == rounds, "{fills} fills arrived for {rounds} trades");
    println!("{fills} fills arrived once and in order, and no cancel overtook its order");
    Ok(())
}

fn submit_round(client: &mut Client, id: u32) -> Result<()> {
    let buy = Order::new(BUYER, id, Side::Buy, QUANTITY, PRICE);
    let (place, cancel) = (Request::Place(sell(id)), Request::Cancel { trader: SELLER, id });
    for (tag, request) in (0..).zip([place, Request::Place(buy), place, cancel]) {
        client.submit(Kind::Write, &serde_json::to_vec(&request)?, tag)?;
    }
    Ok(())
}

fn check_replies(client: &mut Client, timeout: Duration) -> Result<()> {
    for completion in client.poll(timeout) {
        let response: Response = serde_json::from_slice(&completion.result?.body)?;
        let expected = &EXPECTED[usize::try_from(completion.tag)?];
        ensure!(response == *expected, "the reply is {response:?} instead of {expected:?}");
    }
    Ok(())
}

/// Counts the seller's fills until an order expires. Their IDs must be consecutive.
fn count_fills(mut listener: Listener) -> Result<u32> {
    let mut id = 0;
    loop {
        let notice = next_notice(&mut listener)?;
        if notice == (Notice::Expired { id, quantity: QUANTITY }) {
            return Ok(id);
        }
        let expected = Notice::Filled { id, quantity: QUANTITY, price: PRICE };
        ensure!(notice == expected, "the event is {notice:?} instead of {expected:?}");
        id += 1;
    }
}
