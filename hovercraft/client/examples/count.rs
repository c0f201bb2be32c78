//! Increments a counter (`apps/counter`) a given number of times, with one future for each call, and then reads it.
//!
//! ```sh
//! cargo run -p hovercraft-client --example count -- cluster.ron 10000
//! ```

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use futures_executor::block_on;
use futures_util::stream::{self, StreamExt as _};
use hovercraft_client::{Client, Kind};
use hovercraft_config::Cluster;

fn main() -> Result<(), Box<dyn Error>> {
    hovercraft_config::disable_core_dumps();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [config, number] = &arguments[..] else { return Err("count CLUSTER.RON NUMBER".into()) };
    block_on(count(Path::new(config), number.parse()?))
}

async fn count(config: &Path, number: usize) -> Result<(), Box<dyn Error>> {
    let patience = Duration::from_secs(30);
    let builder = Client::builder(&Cluster::load(config)?);
    let client =
        builder.connect_timeout(patience).request_timeout(patience).connect_async().await?;
    let calls = stream::iter(0..number).map(|_| client.call(Kind::Write, b"add 1"));
    let mut ends = calls.buffer_unordered(64).enumerate();
    while let Some((place, end)) = ends.next().await {
        if let Err(error) = end {
            let executed = if error.may_have_been_executed() { "unknown" } else { "not executed" };
            eprintln!("count: {executed}: {error}");
        }
        if place + 1 == number / 2 {
            println!("half");
        }
    }
    let answer = client.call(Kind::Read, b"read").await?;
    println!("{}", String::from_utf8_lossy(&answer.body));
    Ok(())
}
