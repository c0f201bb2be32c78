//! The `hovercraft-proxy` binary. See the crate documentation.
#![forbid(unsafe_code)]

use std::net::ToSocketAddrs as _;
use std::process::ExitCode;

use app_common::proxy::{RETRY_MAX, find_group, is_temporary, listen, stop_flag};
use clap::Parser;
use hovercraft_client::{Client, ClientBuilder};
use hovercraft_config::{Cluster, cluster_file};
use hovercraft_proxy::Proxy;
use hovercraft_proxy::arguments::Arguments;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use stdio::eprintln;

const FAILED: u8 = 1;
const WRONG: u8 = 2;

fn main() -> ExitCode {
    hovercraft_config::disable_core_dumps();
    stdio::run(Arguments::try_parse(), WRONG, |arguments| {
        let ended = read(&arguments)
            .map_err(|error| {
                let status = if is_temporary(&error) { FAILED } else { WRONG };
                (error, status)
            })
            .and_then(|builder| serve(&arguments, builder).map_err(|error| (error, FAILED)));
        let Err((error, status)) = ended else { return ExitCode::SUCCESS };
        eprintln!("hovercraft-proxy: {error:#}");
        ExitCode::from(status)
    })
}

fn read(arguments: &Arguments) -> anyhow::Result<ClientBuilder> {
    check_listen(arguments)?;
    let cluster = Cluster::load(&cluster_file(arguments.config.as_deref())?)?;
    let group = find_group(&cluster, server_service::NAME, arguments.group.as_deref())?;
    Ok(Client::builder(&cluster)
        .group(group)
        .connect_timeout(arguments.timeout)
        .retry_max(RETRY_MAX))
}

/// Many servers trust a client on 127.0.0.1. An address that does not resolve is reported when the proxy listens.
fn check_listen(arguments: &Arguments) -> anyhow::Result<()> {
    let mut addresses = arguments.listen.to_socket_addrs().into_iter().flatten();
    anyhow::ensure!(
        arguments.allow_remote
            || addresses.all(|address| address.ip().to_canonical().is_loopback()),
        "--listen {}: other hosts could use the server, which would see them as 127.0.0.1. Listen on a loopback \
         address, or turn on the server's own authentication and add --allow-remote",
        arguments.listen
    );
    Ok(())
}

fn serve(arguments: &Arguments, builder: ClientBuilder) -> anyhow::Result<()> {
    // Each client takes a descriptor. If the limit stays low, the proxy says so when it is reached.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    // Listen first, so that early clients wait instead of being refused.
    let listener = listen(&arguments.listen)?;
    let address = listener.local_addr()?;
    let proxy = Proxy::connect(listener, builder, arguments.port)?;
    let stop = stop_flag()?;
    eprintln!("hovercraft-proxy: listening at {address}");
    Ok(proxy.run(&stop)?)
}
