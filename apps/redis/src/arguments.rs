//! Command-line arguments.

use std::path::PathBuf;
use std::time::Duration;

use app_common::proxy::parse_duration;
use clap::Parser;

/// A proxy that connects Redis clients (RESP2 and RESP3) to a cluster with `service: redis`.
///
/// Run one proxy next to each application, or on the nodes.
///
/// Exit status: 0 after SIGTERM or SIGINT, 1 if it cannot listen or reach the cluster, 2 for an invalid command line or
/// configuration.
#[derive(Clone, Debug, Parser)]
#[command(name = "hovercraft-redis", version)]
pub struct Arguments {
    /// Cluster configuration file. Default: the file named by HOVERCRAFT_CONFIG, else /etc/hovercraft/cluster.ron.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Name of the group. Default: the first group with the service redis.
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    /// Address to listen on. Port 0 selects a free port and prints it.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:6379")]
    pub listen: String,
    /// Require authentication. The first line of this file is the password for AUTH.
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// How long a command waits for an unresponsive cluster before the client gets CLUSTERDOWN.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_duration)]
    pub timeout: Duration,
    /// Maximum polling interval for messages and pushes made through other proxies, while a client is subscribed or
    /// blocked.
    #[arg(long, value_name = "TIME", default_value = "10ms", value_parser = parse_duration)]
    pub poll: Duration,
    /// Extract the RDB file from a snapshot written by `hovercraft-ctl snapshot save`, and exit.
    #[arg(long, num_args = 2, value_names = ["SNAPSHOT", "DUMP"], exclusive = true, action = clap::ArgAction::Set)]
    pub extract_rdb: Vec<PathBuf>,
}
