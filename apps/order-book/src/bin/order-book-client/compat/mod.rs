//! The commands for the service `book` of releases 0.2.0 and 0.3.0.

mod load;

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use hovercraft_sdk::client::{Cluster, Kind, Listen, Listener, Notification, Sources, Start};
use order_book::{Notice, Request, Response};

use crate::{Command, TIMEOUT, builder, connect, print_notice, print_resting};

pub(crate) fn run(cluster: &Cluster, trader: u32, command: Command) -> Result<()> {
    match command {
        Command::Place(place) => call(cluster, Request::Place(place.order(trader))),
        Command::Cancel { id } => call(cluster, Request::Cancel { trader, id }),
        Command::Watch { count } => {
            let mut listener = listen(cluster, trader, Start::Oldest)?;
            (0..count.unwrap_or(u64::MAX))
                .try_for_each(|_| print_notice(next_notice(&mut listener)?))
        }
        Command::Load => load::run(cluster),
    }
}

fn call(cluster: &Cluster, request: Request) -> Result<()> {
    let mut client = connect(cluster)?;
    let answer = client.call(Kind::Write, &serde_json::to_vec(&request)?)?;
    client.close(Duration::from_secs(1));
    let response = serde_json::from_slice(&answer.body);
    match response.context("the cluster does not run the order book")? {
        Response::Resting(quantity) => print_resting(quantity),
        Response::Cancelled(quantity) => println!("{quantity} cancelled"),
        Response::Rejected(reason) => bail!("rejected: {reason}"),
        other => println!("{other:?}"),
    }
    Ok(())
}

fn listen(cluster: &Cluster, trader: u32, start: Start) -> Result<Listener> {
    let listen = Listen::stream(trader.into()).start(start);
    Ok(builder(cluster).listen(listen, &Sources::default())?)
}

/// Blocks until a node sends the next event. If that node fails, the listener continues on another one.
fn next_notice(listener: &mut Listener) -> Result<Notice> {
    loop {
        match listener.next(TIMEOUT)? {
            Some(Notification::Event(event)) => return Ok(serde_json::from_slice(&event.body)?),
            Some(Notification::Gap { .. }) => bail!("this client was too slow, and missed events"),
            _ => {}
        }
    }
}
