//! Options that select the protocol, and how requests are generated, sent and timed.

use core::net::SocketAddr;
use std::net::ToSocketAddrs as _;

use anyhow::{Context as _, bail, ensure};
use clap::{Args, ValueEnum};

use crate::cli::Arguments;
use crate::help;

/// The protocol of the servers.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
pub(crate) enum Protocol {
    /// R2P2 over UDP, to the cluster in --config.
    #[default]
    R2p2,
    /// The Redis protocol over TCP. The password, if any, is taken from REDISCLI_AUTH.
    Resp,
    /// Memcached's text protocol over TCP.
    Memcached,
}

/// Where the arrival of a reply is timed.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
pub(crate) enum TimestampChoice {
    /// In the NIC or the kernel where they offer it. A closed loop and --history use `user`.
    #[default]
    Auto,
    /// In lancet, when it reads the reply.
    User,
}

// A doc comment here would replace the program's description in the help.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Traffic {
    /// The protocol of the servers.
    #[arg(long, value_enum, default_value_t, help_heading = help::TCP)]
    pub(crate) protocol: Protocol,
    /// A TCP server. Repeat the option to spread the keys and the connections (--sessions) over several.
    #[arg(long, value_name = "HOST:PORT", conflicts_with_all = ["plain", "group", "history"])]
    #[arg(help_heading = help::TCP)]
    pub(crate) server: Vec<String>,
    /// TCP: send each request on any idle connection, to any server. This avoids a stalled connection or server, so the
    /// percentiles hide its stall. Several servers must share their data.
    #[arg(long, requires = "server", help_heading = help::TCP)]
    pub(crate) pool: bool,
    /// resp: follow each write with WAIT for this many replicas.
    #[arg(long, value_name = "REPLICAS", value_parser = clap::value_parser!(u8).range(1..))]
    #[arg(help_heading = help::TCP)]
    pub(crate) wait: Option<u8>,
    /// YCSB, Retwis and TCP: the Zipf exponent of the keys' popularity, from 0 (uniform) to 10. Default: 0.99 for
    /// ycsb-a to ycsb-f, 0.75 for Retwis, otherwise 0.
    #[arg(long, value_name = "EXPONENT", value_parser = parse_exponent)]
    #[arg(help_heading = help::WORKLOAD)]
    pub(crate) zipf: Option<f64>,
    /// YCSB: the longest scan in records. Default: 100 for ycsb-e, and 10 for redis-ycsber.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    #[arg(help_heading = help::WORKLOAD)]
    pub(crate) scan_max: Option<u32>,
    /// YCSB and TCP: write all --keys records before the measurement.
    #[arg(long, help_heading = help::WORKLOAD)]
    pub(crate) preload: bool,
    /// Send each request in its own datagram, or with its own write to a TCP connection.
    #[arg(long, help_heading = help::CLIENT)]
    pub(crate) no_batching: bool,
    /// Do not retry a request that the cluster refuses.
    #[arg(long, conflicts_with = "server", help_heading = help::CLIENT)]
    pub(crate) no_retry_refused: bool,
    /// Send reads outside the log. Any node answers them, and its state may be stale.
    #[arg(long, conflicts_with_all = ["server", "history"], help_heading = help::WORKLOAD)]
    pub(crate) stale_reads: bool,
    /// Send linearizable reads without a log entry. One node answers each, so their capacity grows with the nodes.
    #[arg(long, conflicts_with_all = ["server", "stale_reads"], help_heading = help::WORKLOAD)]
    pub(crate) read_index: bool,
    /// Where the arrival of a reply is timed. The report says which timestamps were used.
    #[arg(long, value_enum, default_value_t, help_heading = help::CLIENT)]
    pub(crate) timestamps: TimestampChoice,
    /// resp: the number of further writes that are pipelined with each write.
    #[arg(skip)]
    pub(crate) more_writes: u16,
    /// resp: whether to ignore `REDISCLI_AUTH`.
    #[arg(skip)]
    pub(crate) is_anonymous: bool,
}

impl Traffic {
    /// Checks that the options fit the protocol.
    pub(crate) fn check(&self, arguments: &Arguments) -> anyhow::Result<()> {
        let is_tcp = self.protocol != Protocol::R2p2;
        match (is_tcp, self.server.is_empty()) {
            (true, true) => bail!("this --protocol needs a server: add --server HOST:PORT"),
            (false, false) => bail!("--server needs --protocol resp or --protocol memcached"),
            _ => {}
        }
        let bypasses_kernel = arguments.dpdk.is_some() || arguments.xdp.is_some();
        ensure!(
            !(is_tcp && bypasses_kernel),
            "TCP uses the kernel's sockets: omit --dpdk and --xdp"
        );
        ensure!(
            self.wait.is_none() || self.protocol == Protocol::Resp,
            "--wait needs --protocol resp"
        );
        Ok(())
    }

    /// The address of each `--server`.
    pub(crate) fn servers(&self) -> anyhow::Result<Vec<SocketAddr>> {
        self.server.iter().map(|name| resolve(name).context("--server")).collect()
    }
}

/// Looks up `HOST:PORT`. An IPv4 address is preferred, because many servers do not listen on IPv6.
pub(crate) fn resolve(name: &str) -> anyhow::Result<SocketAddr> {
    let advice = || format!("{name:?} is not a known HOST:PORT");
    name.to_socket_addrs()
        .with_context(advice)?
        .min_by_key(SocketAddr::is_ipv6)
        .with_context(advice)
}

fn parse_exponent(text: &str) -> Result<f64, &'static str> {
    let exponent = text.parse().ok().filter(|exponent| (0.0..=10.0).contains(exponent));
    exponent.ok_or("write a number from 0 to 10, such as 0.99")
}
