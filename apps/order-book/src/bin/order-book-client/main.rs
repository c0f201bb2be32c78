//! A client of the order book. It places and cancels orders, and prints a trader's events as they arrive.

mod compat;
mod load;

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Parser, Subcommand};
use hovercraft_sdk::client::{Client, ClientBuilder, Cluster, Start, disable_core_dumps};
use hovercraft_sdk::typed::{Events, Subscription};
use order_book::{Notice, Order, OrderBook, OrderBookClient, Side};

/// Long enough for a fail-over on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A client of the example order book.
#[derive(Parser)]
#[command(name = "order-book-client", version)]
struct Arguments {
    /// The cluster file [default: $HOVERCRAFT_CONFIG, or else cluster.ron].
    #[arg(long, global = true)]
    config: Option<PathBuf>,
    /// The trader's number.
    #[arg(long, global = true, default_value_t = 1)]
    trader: u32,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Place a limit order.
    Place(Place),
    /// Cancel a resting order.
    Cancel {
        /// The order's ID.
        id: u32,
    },
    /// Print the trader's fills and expiries, from the oldest one that is retained.
    Watch {
        /// Exit after this many events.
        #[arg(long)]
        count: Option<u64>,
    },
    /// Trade and check every reply and event, for `hovercraft-lab run --load`. Needs an empty book.
    Load,
}

#[derive(Args)]
struct Place {
    /// Whether to buy or to sell.
    #[arg(value_parser = ["buy", "sell"])]
    side: String,
    /// The quantity, a multiple of the lot size.
    quantity: u32,
    /// The worst acceptable price.
    #[arg(long)]
    price: u32,
    /// An ID that none of the trader's resting orders has.
    #[arg(long)]
    id: u32,
    /// Let the order expire after this many milliseconds.
    #[arg(long)]
    ttl_ms: Option<u32>,
}

fn main() -> Result<()> {
    disable_core_dumps();
    let Arguments { config, trader, command } = Arguments::parse();
    let config = config.or_else(|| std::env::var_os("HOVERCRAFT_CONFIG").map(PathBuf::from));
    let cluster = Cluster::load(&config.unwrap_or_else(|| "cluster.ron".into()))?;
    if cluster.groups[0].service == "book" {
        return compat::run(&cluster, trader, command);
    }
    let book = || connect(&cluster).map(OrderBookClient::new);
    match command {
        Command::Place(place) => print_resting(book()?.place(place.order(trader)).wait()?),
        Command::Cancel { id } => println!("{} cancelled", book()?.cancel(trader, id).wait()?),
        Command::Watch { count } => {
            let mut events = listen(&cluster, trader, Start::Oldest)?;
            for _ in 0..count.unwrap_or(u64::MAX) {
                let event = events.next(Duration::MAX)?.context("no event has arrived")?;
                print_notice(event.value)?;
            }
        }
        Command::Load => load::run(&cluster)?,
    }
    Ok(())
}

impl Place {
    fn order(&self, trader: u32) -> Order {
        let side = if self.side == "buy" { Side::Buy } else { Side::Sell };
        Order::new(trader, self.id, side, self.quantity, self.price).with_ttl_ms(self.ttl_ms)
    }
}

fn builder(cluster: &Cluster) -> ClientBuilder {
    Client::builder(cluster).connect_timeout(TIMEOUT).request_timeout(TIMEOUT)
}

/// Opens an ordered session, in which a cancel cannot overtake its order.
fn connect(cluster: &Cluster) -> Result<Client> {
    Ok(builder(cluster).ordered().connect()?)
}

fn listen(cluster: &Cluster, trader: u32, start: Start) -> Result<Events<OrderBook>> {
    let subscription = Subscription::<OrderBook>::new().key(trader.to_be_bytes()).start(start);
    Ok(subscription.listen(&builder(cluster))?)
}

fn print_resting(quantity: u32) {
    if quantity == 0 { println!("filled") } else { println!("{quantity} resting") }
}

fn print_notice(notice: Notice) -> Result<()> {
    let line = match notice {
        Notice::Filled { id, quantity, price } => {
            format!("order {id}: {quantity} filled at {price}")
        }
        Notice::Expired { id, quantity } => format!("order {id}: {quantity} expired"),
        other => format!("{other:?}"),
    };
    Ok(writeln!(std::io::stdout(), "{line}")?)
}
