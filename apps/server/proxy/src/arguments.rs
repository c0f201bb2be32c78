//! Command-line arguments.

use std::path::PathBuf;
use std::time::Duration;

use app_common::proxy::parse_duration;
use clap::Parser;

const EXAMPLES: &str = "\
Examples:
  hovercraft-proxy --listen 127.0.0.1:11211           # a server with one port
  hovercraft-proxy --listen 127.0.0.1:8080 --port 80  # one of the server's ports";

/// A proxy that connects TCP clients to a cluster with `service: server` (experimental).
///
/// Run one proxy next to each application. Start the server first, with `hovercraft-ctl server start`. Connections
/// survive the failure of nodes, but end with their proxy.
///
/// Exit status: 0 after SIGTERM or SIGINT, 1 if it cannot listen, reach the cluster or start the server, 2 for an
/// invalid command line or configuration.
#[derive(Clone, Debug, Parser)]
#[command(name = "hovercraft-proxy", version, after_help = EXAMPLES, max_term_width = stdio::help::WIDTH)]
#[non_exhaustive]
pub struct Arguments {
    /// Cluster configuration file. Default: the file named by HOVERCRAFT_CONFIG, else /etc/hovercraft/cluster.ron.
    #[arg(long, value_name = "FILE", help_heading = "Cluster")]
    pub config: Option<PathBuf>,
    /// Name of the group. Default: the first group with the service server.
    #[arg(long, value_name = "NAME", help_heading = "Cluster")]
    pub group: Option<String>,
    /// Address to listen on. Port 0 selects a free port and prints it.
    #[arg(long, value_name = "ADDRESS:PORT", help_heading = "Clients")]
    pub listen: String,
    /// Allow a --listen address that other hosts can reach. The proxy does not authenticate its clients, and the server
    /// sees them all as 127.0.0.1.
    #[arg(long, help_heading = "Clients")]
    pub allow_remote: bool,
    /// The server's port that clients are connected to. Default: the port of --listen if the server has it, else the
    /// server's first port.
    #[arg(long, value_name = "PORT", help_heading = "Clients")]
    pub port: Option<u16>,
    /// How long the proxy waits for the cluster when it starts. It waits longer while the nodes replay their logs or
    /// execute a slow entry.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_duration)]
    #[arg(help_heading = "Cluster")]
    pub timeout: Duration,
}
