//! Takes a ticket for each name on the command line.

use std::time::Duration;

use hovercraft_sdk::client::{Client, Cluster, disable_core_dumps};
use hovercraft_sdk::typed::Error;
use tickets::TicketsClient;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    disable_core_dumps(); // A dump would contain the client's key.
    let (cluster, timeout) = (Cluster::load("cluster.ron".as_ref())?, Duration::from_secs(20));
    let builder = Client::builder(&cluster).connect_timeout(timeout).request_timeout(timeout);
    let mut tickets = TicketsClient::new(builder.connect()?);
    for name in std::env::args().skip(1) {
        match tickets.take(name.clone()).wait() {
            Ok(number) => println!("{name}: ticket {number}"),
            Err(Error::Service(reason)) => println!("{name}: {reason}"),
            Err(error) => return Err(error.into()),
        }
    }
    println!("{} taken", tickets.count().wait()?);
    Ok(())
}
